"""Simulates a drain with kube-scheduler's scoring, before the drain begins.

It predicts the node of each replacement pod. kube-scheduler binds one pod at a time, so a pod that
could run anywhere may take the only node that fits another. If pods stay Pending, their workloads
are moved to the front of the eviction order, and the drain is simulated again.
"""

from collections import deque
from collections.abc import Callable, Collection, Container, Iterable, Mapping, Sequence
from functools import partial
from typing import NamedTuple, cast

import msgspec
from msgspec.structs import replace

from unmoor.drain.deadlines import drain_deadline
from unmoor.drain.evictions import drain_plan
from unmoor.drain.pods import is_stateful, tolerates_cordon
from unmoor.engine.cluster_state import StateNode
from unmoor.engine.kube_scheduler.cache import Cache, SchedulerPodCache
from unmoor.engine.kube_scheduler.filter import feasible_nodes, filter_one_node
from unmoor.engine.kube_scheduler.schedule_one import (
    MAX_FULLY_SCORED_NODES,
    bind_until_stable,
    score_nodes,
)
from unmoor.engine.kube_scheduler.score import list_best, weighted_totals
from unmoor.engine.pods.affinity_terms import content_key
from unmoor.engine.pods.pod_info import PodInfo, without_empty_spread_selectors
from unmoor.engine.pods.replacement import predict_replacement
from unmoor.engine.reasons import Constraint, FilterFailure
from unmoor.engine.results import NewNodeClaim, SchedulingResult
from unmoor.engine.scheduling import filters
from unmoor.engine.scheduling.instance_selection import predict_launch
from unmoor.engine.scheduling.nodes import ExistingNode, pick_label_value
from unmoor.engine.scheduling.volume_starts import filter_volume_starts
from unmoor.engine.snapshot.state_node import NodeSources, build_state_node
from unmoor.model import kinds
from unmoor.model.core import taint
from unmoor.model.core.meta import Key
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.disruption import EvictionPriority, PartialDrain
from unmoor.model.label_aliases import add_aliases
from unmoor.model.resources import shortfall
from unmoor.model.state.modes import get_mode
from unmoor.model.state.snapshot import View
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.context.simulation import SchedulingSimulation
from unmoor.policy.context.work import PREDICTION_BUDGET, SCORE_COST
from unmoor.policy.rescheduling.eviction_order import (
    build_eviction_waves,
    make_batch_key,
)

SETUP_COST_PODS = 10
"""Setting up a simulation costs as much as binding this many pods."""
SETUP_COST_PER_POD = 0.5
"""It also costs this much for each pod of the cluster, which only matters in a large one."""


class PodBinder:
    """Binds the pods of one command, one at a time, as kube-scheduler would.

    ``after`` is the cluster without the drained nodes. ``during`` includes them and the
    PreferNoSchedule (soft) taints, and is used for scoring. ``variants`` maps each replacement's
    name to one node for each instance type that it may launch as.
    """

    def __init__(
        self,
        after: Cache,
        during: Cache,
        variants: Mapping[str, list[ExistingNode]],
        *,
        is_strict: bool = False,
    ) -> None:
        """The caches and variants are modified as pods are bound. With ``is_strict``, each move
        must also be valid in ``after``, which the scheduler does not check.
        """
        self._after, self._during, self._variants = after, during, variants
        self._is_strict = is_strict
        self._matches: dict[tuple[bytes, str], bool] = {}
        self._remaining = [
            name for name, node in after.nodes.items() if not node.state_node.is_marked_for_deletion
        ]
        self.is_valid_after_drain = True
        """False once a topology spread was satisfied only by counting the drained nodes."""
        self.placements: dict[Key, str] = {}
        self.relaxed: dict[Key, tuple[str, ...]] = {}
        self.awaiting_removal: dict[Key, str] = {}
        """Maps each pod that stays Pending until the drained nodes are gone to the topology key of
        the spread constraint that still counts them.
        """
        self.returned: list[Pod] = []
        """Pods that are first scheduled back onto a drained node."""
        self.on_down_node: dict[Key, str] = {}
        """Maps each pod that kube-scheduler may bind to a NotReady node to that node.
        ``placements`` gives a different node for it.
        """
        self.failed_volumes: dict[Key, tuple[str, FilterFailure]] = {}
        """The same for a node on which the pod's volumes would fail, with the cause."""

    def bind_all(
        self, waves: list[list[Pod]], get_batch: Callable[[Pod], tuple[int, int]] = lambda _: (0, 0)
    ) -> list[Pod]:
        """Bind the pods, one list of ``waves`` after the other, with retries. Return those that
        stay Pending.

        ``get_batch`` comes from :func:`make_batch_key`. A pod counts for topology spread on its old
        node until it is evicted.
        """
        waiting: list[Pod] = []
        batches = {pod.key: get_batch(pod) for wave in waves for pod in wave}
        for wave in waves:
            running = deque(sorted(wave, key=lambda pod: batches[pod.key]))
            for pod in wave:
                while running and batches[running[0].key] <= batches[pod.key]:
                    self._during.terminate(running.popleft())
                if is_stateful(pod):
                    self._during.finish(pod)
                if self._returns_to_drained_node(pod):
                    self.returned.append(pod)
                elif not self._bind(pod, is_early=True):
                    waiting.append(pod)
            waiting = bind_until_stable(waiting, self._bind)
        return (
            bind_until_stable([*waiting, *self.returned], self._bind) if self.returned else waiting
        )

    def _returns_to_drained_node(self, pod: Pod) -> bool:
        """Return whether the pod lands on a drained node and so is placed last.

        Also record if it may land on a NotReady node, since ties are broken at random.
        """
        if not tolerates_cordon(pod):
            return False
        info = self._during.get_pod_info(pod)
        if not (feasible := feasible_nodes(info, self._during)):
            return False
        best = list_best([n.name for n in feasible], score_nodes(info, feasible, self._during))
        after = self._after.nodes
        if down := [n for n in best if n in after and after[n].state_node.is_marked_for_deletion]:
            self.on_down_node[pod.key] = down[0]
        return best[0] not in after

    def _bind(self, pod: Pod, *, is_early: bool = False) -> bool:
        info = self._after.get_pod_info(pod)
        allowed = feasible_after = [n.name for n in feasible_nodes(info, self._after)]
        if is_early and self._depends_on_others(info):
            feasible_during = {node_info.name for node_info in feasible_nodes(info, self._during)}
            # Required affinity must still hold when the drained nodes are gone.
            eligible = feasible_after if self._is_strict or info.pod_affinity else self._remaining
            allowed = (
                [name for name in eligible if name in feasible_during] if feasible_during else []
            )
        if (node := self._select_node(info, allowed)) is None:
            return False
        if not is_early and info.spreads and not feasible_nodes(info, self._during):
            failures = filter_one_node(info, self._during, node)
            for failure in (f for f in failures if f.constraint is Constraint.SPREAD):
                self.awaiting_removal[pod.key] = failure.subject
        self.is_valid_after_drain &= node in feasible_after
        self.placements[pod.key] = node
        if relaxed := _get_relaxed_preferences(info, self._after, node):
            self.relaxed[pod.key] = relaxed
        self._after.assume(node, info)
        self._during.assume(node, info)
        for variant in self._variants.get(node, ()):
            variant.add_pod(info)
        return True

    def _depends_on_others(self, info: PodInfo) -> bool:
        """Return whether pods on the drained nodes can make other nodes infeasible."""
        is_repelled = any(self._during.pods.anti_affinity_terms.selecting(info.pod))
        return bool(info.pod_affinity or info.pod_anti_affinity or info.spreads or is_repelled)

    def _select_node(self, info: PodInfo, allowed: Iterable[str]) -> str | None:
        feasible = [self._during.nodes[name] for name in allowed]
        while feasible:
            totals = weighted_totals(score_nodes(info, feasible, self._during))
            best = feasible.pop(totals.argmax())
            variants = self._variants.get(best.name, ())
            if variants and not self._fits_variants(info, best.name):
                continue
            failures = (f for node in (best, *variants) for f in filter_volume_starts(info, node))
            if (failure := next(failures, None)) is None:
                return best.name
            self.failed_volumes.setdefault(info.pod.key, (best.name, failure))
        return None

    def _fits_variants(self, info: PodInfo, name: str) -> bool:
        """Return whether the pod fits every instance type that the replacement may launch as."""
        # Most pods have the same selectors and tolerations, so those are checked only once.
        variants, key = self._variants[name], (content_key(filters.pod_filter_inputs(info)), name)
        if key not in self._matches:
            self._matches[key] = not any(filters.filter_node(info, v.state_node) for v in variants)
        return self._matches[key] and not any(shortfall(info.requests, v.free) for v in variants)


def _get_relaxed_preferences(required: PodInfo, cache: Cache, node: str) -> tuple[str, ...]:
    """Return the preferences that are relaxed, in order, until the pod fits the node."""
    is_tainted = bool(cache.nodes[node].state_node.taints)
    for relaxation in range(required.relaxation):
        info = cache.get_pod_info(required.pod, relaxation)
        is_certain = relaxation == required.relaxation - 1 and not is_tainted
        if is_certain or not filter_one_node(info, cache, node):
            return info.relaxed
    return required.relaxed


class Drain(msgspec.Struct, frozen=True):
    """The nodes to drain, in command order, and what to assume about the drain."""

    node_names: Sequence[str]
    plan: SchedulingResult = SchedulingResult()
    """The bin packing result. Without one, the replacements are ready nodes of the view."""
    is_cost_driven: bool = False
    """The largest pods are evicted first, unless a deadline is near."""
    has_command: bool = True
    """Whether a command runs the drain. Without one, as after ``kubectl delete node``, no workload
    can be evicted first.
    """
    ranks: Mapping[str, taint.Rank] = {}
    """The ranks of nodes during the drain. Other nodes keep the soft taints that they have."""
    launched: Container[str] = ()
    """Nodes in the view whose DaemonSet pods do not exist yet, so capacity stays reserved for
    them.
    """
    variants: Mapping[str, Sequence[StateNode]] = {}
    """Maps each replacement's name to one empty node per instance type that the cloud may pick, the
    expected type first.
    """
    usage: SchedulerPodCache | None = None
    """A pod cache to use instead of the DisruptionContext's."""
    is_repack: bool = False
    evict_first: tuple[EvictionPriority, ...] = ()
    """The owners to evict first, unless another order is better. ``predict_drain`` sets them."""
    is_forced: bool = False
    """The drain ends at a deadline, so a deadlock only delays it."""
    partial_drains: Sequence[PartialDrain] = ()
    """Those of their pods that have not left yet move before all others."""


class DrainSimulation:
    """The drain of some nodes, which can be run repeatedly in different orders."""

    def __init__(self, ctx: DisruptionContext, request: Drain) -> None:
        drained = frozenset(request.node_names)
        self.ctx, self.view, self.node_names = ctx, ctx.view, request.node_names
        # A drain deadline leaves no time for pods to wait for each other.
        is_deadline_near = any(_is_deadline_near(ctx, name) for name in self.node_names)
        self.is_order_fixed = is_deadline_near or not request.has_command
        self.largest_first = request.is_cost_driven and not is_deadline_near
        self.evict_first = () if is_deadline_near else request.evict_first
        self.run_count = 0
        self._runs = ctx.simulated_drains
        self._usage, self._variants = request.usage or ctx.usage, request.variants
        nodes = (n for n in ctx.required_simulation.state.nodes if n.is_node)
        # Ties go to the first node, and must not depend on the names of replacements.
        ordered = sorted(nodes, key=lambda n: n.name in request.launched)
        state_nodes = [_as_seen_by_scheduler(ctx.view, n, request.launched) for n in ordered]
        state_nodes += [variants[0] for variants in request.variants.values()]
        self._after = [n for n in state_nodes if n.name not in drained]
        self._during = [_as_during_drain(ctx.view, n, drained, request.ranks) for n in state_nodes]

    def run(
        self, waves: list[list[Pod]], *, is_reversed: bool = False, is_strict: bool = False
    ) -> SimulationResult:
        """Bind the pods in this order. With ``is_reversed``, the last node wins a tie.

        ``is_strict`` is passed to :class:`PodBinder`.
        """
        self.run_count += 1
        # A plan predicts the drain that the search has just checked, often with the same input.
        order = tuple(tuple(pod.key for pod in wave) for wave in waves)
        key = (tuple(self.node_names), order, self.largest_first, is_reversed, is_strict)
        nodes, known = (self._after, self._during, self._variants), self._runs.get(key)
        if known is None or known[0] != nodes:
            bind = partial(self._bind, is_reversed=is_reversed, is_strict=is_strict)
            result = bind(waves)
            # Before Kubernetes 1.38, a pod with an empty spread selector may land elsewhere, and
            # take the room of another. The cluster's version is unknown, so both must work.
            older = [[*map(without_empty_spread_selectors, wave)] for wave in waves]
            if not result.unschedulable and older != waves and (other := bind(older)).unschedulable:
                pods = {pod.key: pod for wave in waves for pod in wave}
                pending = [pods[pod.key] for pod in other.unschedulable]
                result = SimulationResult(other.binder, waves, pending)
            known = self._runs[key] = nodes, result
        return cast("SimulationResult", known[1])

    def bind_pending(self, pods: Iterable[Pod]) -> SchedulingResult:
        """Bind pods that are on no node, before any pod of the drained nodes is evicted."""
        cache = Cache.from_nodes(self.view, self._during, self._usage)
        placements, relaxed = dict[Key, str](), dict[Key, tuple[str, ...]]()

        def bind(pod: Pod) -> bool:
            info = cache.get_pod_info(pod)
            if not (feasible := feasible_nodes(info, cache)):
                return False
            best = list_best([n.name for n in feasible], score_nodes(info, feasible, cache))[0]
            if dropped := _get_relaxed_preferences(info, cache, best):
                relaxed[pod.key] = dropped
            placements[pod.key] = best
            cache.assume(best, info)
            return True

        pending = {pod.key: () for pod in bind_until_stable([*pods], bind)}
        return SchedulingResult(placements=placements, unschedulable=pending, relaxed=relaxed)

    def _bind(
        self, waves: list[list[Pod]], *, is_reversed: bool, is_strict: bool
    ) -> SimulationResult:
        view, step = self.view, -1 if is_reversed else 1
        empty = {
            name: [ExistingNode(node, view) for node in variants]
            for name, variants in self._variants.items()
        }
        after = Cache.from_nodes(view, self._after[::step], self._usage)
        during = Cache.from_nodes(view, self._during, self._usage)
        binder = PodBinder(after, during, empty, is_strict=is_strict)
        get_batch = make_batch_key(self.node_names, largest_first=self.largest_first)
        return SimulationResult(binder, waves, binder.bind_all(waves, get_batch))


class SimulationResult(NamedTuple):
    """The bindings for pods evicted in ``waves``, and the pods that stay Pending."""

    binder: PodBinder
    waves: list[list[Pod]]
    unschedulable: list[Pod]


def with_expected_nodes(
    simulation: SchedulingSimulation, request: Drain, *, check_all_types: bool = False
) -> Drain:
    """Return the request with a node for each planned NodeClaim, of the offering that the cloud is
    expected to pick.

    With ``check_all_types``, also add a variant for each of the NodeClaim's instance types.
    """

    def variants(node_claim: NewNodeClaim) -> list[StateNode]:
        types = node_claim.instance_types if check_all_types else ()
        per_type = (replace(node_claim, instance_types=(name,)) for name in types)
        return [build_expected_node(simulation, option) for option in (node_claim, *per_type)]

    by_name = {
        get_expected_name(node_claim): variants(node_claim)
        for node_claim in request.plan.node_claims
    }
    return replace(request, variants=by_name)


def get_expected_name(node_claim: NewNodeClaim) -> str:
    """Return a node name for a planned NodeClaim that cannot clash with the NodeClaims of a later
    simulation.
    """
    return f"expected {node_claim.name}"


def build_expected_node(simulation: SchedulingSimulation, node_claim: NewNodeClaim) -> StateNode:
    """Return the empty replacement, as the offering that the cloud would pick."""
    template, types = simulation.get_launch_options(node_claim.node_pool)
    choice = predict_launch((types[n] for n in node_claim.instance_types), node_claim.requirements)
    name = get_expected_name(node_claim)
    labels = {
        **{req.key: value for req in node_claim.requirements if (value := pick_label_value(req))},
        **node_claim.requirements.labels(),
        **choice.node_labels(name),
    }
    return StateNode(
        name=name,
        labels=add_aliases(labels, simulation.state.view.label_aliases),
        taints=template.taints,
        allocatable=choice.type.allocatable,
        daemon_reserved=template.add_extra_overhead(template.daemon_overhead, (choice.type.name,)),
        exclusive_resources=template.exclusive_resources,
        volume_limits=template.volume_limits.for_type(choice.type),
    )


def list_nodes(simulation: SchedulingSimulation, plan: SchedulingResult) -> dict[str, StateNode]:
    """Return the existing and the expected nodes, by their names in the plan."""
    expected = {
        node_claim.name: build_expected_node(simulation, node_claim)
        for node_claim in plan.node_claims
    }
    return {state_node.name: state_node for state_node in simulation.state.nodes} | expected


def simulate_remainder(
    simulation: SchedulingSimulation, request: Drain, binder: PodBinder
) -> SchedulingResult:
    """Bin pack the pods that ``binder`` did not bind, assuming that the replacements are ready and
    the other pods are bound.
    """
    nodes = list_bound_nodes(simulation, request, binder)
    return simulation.with_nodes(nodes).simulate_removal(request.node_names)


def list_bound_nodes(
    simulation: SchedulingSimulation, request: Drain, binder: PodBinder
) -> list[StateNode]:
    """Return the existing and the expected nodes, with each pod where ``binder`` has bound it."""
    view, placed = simulation.state.view, binder.placements
    incoming: dict[str, list[Pod]] = {}
    for key, to in placed.items():
        incoming.setdefault(to, []).append(predict_replacement(view, view.all(kinds.PODS)[key]))
    return [
        replace(
            node,
            pods=(*(p for p in node.pods if p.key not in placed), *incoming.get(node.name, ())),
        )
        for node in list_nodes(simulation, request.plan).values()
    ]


def as_drained(view: View, state: StateNode) -> StateNode:
    """Return the node as a command marks it: cordoned, or beside Karpenter only tainted.

    The difference matters to a pod that tolerates just one of the two taints.
    """
    taints = get_mode(view.identity).drain_taints
    node = view.node(state.name)  # ``state`` also counts unmoor's taint as a cordon.
    is_cordoned = taint.CORDON in taints or (node is not None and node.spec.unschedulable)
    return replace(state, is_cordoned=is_cordoned, taints=(*state.taints, *taints))


def _is_deadline_near(ctx: DisruptionContext, name: str) -> bool:
    view, node = ctx.view, ctx.view.node(name)
    if node is None:
        return False
    return drain_deadline.is_deadline_near(
        view, view.pods_on(name), drain_deadline.get_allowed_duration_s(view, node, ctx.moment)
    )


def is_down(node: Node) -> bool:
    """Return whether a node is NotReady and not deleted. Pods bound to it never start."""
    return not (node.is_ready or node.is_deleting)


def _as_during_drain(
    view: View, state: StateNode, drained: Container[str], ranks: Mapping[str, taint.Rank]
) -> StateNode:
    if (node := view.node(state.name)) is not None and is_down(node) and node.name not in drained:
        state = replace(state, is_marked_for_deletion=False, taints=node.spec.taints)
    if not state.is_up and any(not pod.node_name for pod in state.pods):
        # Capacity reserved for pending pods does not count for spread or affinity yet.
        state = replace(state, pods=tuple(pod for pod in state.pods if pod.node_name))
    if state.name in drained:
        return as_drained(view, state)
    rank = ranks.get(state.name, node.rank if node else None)
    return replace(state, taints=taint.with_rank(state.taints, rank)) if rank else state


def _as_seen_by_scheduler(view: View, state_node: StateNode, launched: Container[str]) -> StateNode:
    """Return the node as kube-scheduler sees it.

    A Ready node accepts pods before it is initialized, and nothing is reserved for missing
    DaemonSet pods.
    """
    node = view.node(state_node.name)
    if node is None or state_node.name in launched:
        return state_node
    if not state_node.is_initialized and node.is_ready and not node.is_deleting:
        actual = build_state_node(NodeSources(node, None, ()), ()).state_node
        state_node = replace(
            state_node,
            is_marked_for_deletion=False,
            labels=actual.labels,
            allocatable=actual.allocatable if state_node.allocatable else {},
            taints=node.spec.taints,
        )
    return replace(state_node, daemon_reserved={}) if state_node.daemon_reserved else state_node


class EvictionOrder(NamedTuple):
    """The owners to evict first, the simulated result, and the pods that may stay Pending."""

    evict_first: tuple[EvictionPriority, ...]
    result: SimulationResult
    unschedulable: tuple[Pod, ...]


def simulate_best_order(
    ctx: DisruptionContext, request: Drain, *, check_all_types: bool = False
) -> SimulationResult | None:
    """Simulate a command's drain in the best order found.

    Return None if drain simulation is disabled, the cluster exceeds ``MAX_FULLY_SCORED_NODES``,
    the pass has too little work left, or observe mode assumes that some nodes are removed. With
    ``check_all_types``, a pod must fit on every instance type of its replacement.
    """
    nodes, plan = len(ctx.view.all(kinds.NODES)), request.plan
    cost = SCORE_COST * nodes * (len(plan.placements) + SETUP_COST_PODS)
    is_enabled = ctx.view.settings.simulate_drains and plan.placements and not ctx.assumed_removed
    if (
        not is_enabled
        or nodes > MAX_FULLY_SCORED_NODES
        or not ctx.work.can_predict(cost)
        or not ctx.simulation
    ):
        return None
    drain_sim = DrainSimulation(
        ctx, with_expected_nodes(ctx.simulation, request, check_all_types=check_all_types)
    )
    result = find_best_order(drain_sim, plan.placements).result
    ctx.work.charge_prediction(cost * drain_sim.run_count)
    return result


def find_best_order(
    drain_sim: DrainSimulation, moved: Collection[Key], *, check_ties: bool = False
) -> EvictionOrder:
    """Return the order that leaves the fewest pods Pending. The earliest wins a tie.

    With ``check_ties``, other orders are also tried if a pod would stay Pending only after an
    unlucky tie-break.
    """
    view, largest_first = drain_sim.view, drain_sim.largest_first
    attempts = 1 if drain_sim.is_order_fixed else get_max_attempts(view, len(moved))
    # Ties between nodes, and between pods evicted together, are broken at random.
    is_small = attempts > 1 and len(view.all(kinds.NODES)) <= MAX_FULLY_SCORED_NODES
    priorities = drain_sim.evict_first
    tried: list[EvictionOrder] = []
    while len(tried) < attempts:
        waves = partial(
            build_eviction_waves,
            drain_sim.ctx,
            drain_sim.node_names,
            moved,
            largest_first=largest_first,
            priorities=priorities,
        )
        result = drain_sim.run(waves())
        if not (check_ties or result.unschedulable):
            return EvictionOrder(priorities, result, ())
        unschedulable = {pod.key: pod for pod in result.unschedulable}
        if is_small:
            reversed_result = drain_sim.run(waves(is_reversed=True), is_reversed=True)
            unschedulable |= {pod.key: pod for pod in reversed_result.unschedulable}
        tried.append(EvictionOrder(priorities, result, tuple(unschedulable.values())))
        priorities = _promote_owners(priorities, tried[-1].unschedulable)
        is_stuck = has_stalled([len(order.unschedulable) for order in tried])
        if is_stuck or any(priorities == order.evict_first for order in tried):
            break
    return min(tried, key=lambda order: (len(order.result.unschedulable), len(order.unschedulable)))


def has_stalled(pending_counts: Sequence[int]) -> bool:
    """Return whether three orders in a row have left no fewer pods Pending than an earlier one."""
    return min(pending_counts) in pending_counts[:-3]


def get_max_attempts(view: View, pods: int) -> int:
    """Return how many orders the budget of work allows for this many pods, at least 1."""
    if pods <= 1 or not view.settings.simulate_drains:
        return 1
    setup_cost = SETUP_COST_PER_POD * len(view.all(kinds.PODS))
    cost = setup_cost + SCORE_COST * len(view.all(kinds.NODES)) * (pods + SETUP_COST_PODS)
    return max(int(PREDICTION_BUDGET / cost), 1)


def _promote_owners(
    priorities: tuple[EvictionPriority, ...], unschedulable: Sequence[Pod]
) -> tuple[EvictionPriority, ...]:
    """Return the priorities with the owners of the ``unschedulable`` pods moved to the front.

    Critical pods are not promoted, since they always go last. Nor are pods that tolerate the
    cordon, since they may keep returning.
    """
    promoted = {
        owner.uid: EvictionPriority(
            kind=owner.qualified_kind, namespace=pod.namespace, name=owner.name, uid=owner.uid
        )
        for pod in unschedulable
        if (owner := pod.metadata.controller)
        and not (drain_plan.get_tier(pod) or tolerates_cordon(pod))
    }
    others = [priority for priority in priorities if priority.uid not in promoted]
    if not promoted:
        return priorities
    groups = sorted({priority.batch for priority in others})
    demoted = (replace(priority, batch=groups.index(priority.batch) + 1) for priority in others)
    return (*(promoted[uid] for uid in sorted(promoted)), *demoted)
