"""Scheduling simulations for the disruption methods.

Pending pods, pods on deleted nodes and pods that running commands move are placed first, and their
capacity is not available to others. No move is planned to nodes that are uninitialized, NotReady,
unhealthy, cordoned, in a zonal shift or unable to start pods, nor to in-flight NodeClaims. The
virtual pods of CapacityBuffers are placed last. Every query keeps room for them, but no result
moves them and ``state`` does not have them.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from functools import cached_property
from typing import NamedTuple

import msgspec

from unmoor.engine.cluster_state import ClusterState, Exclusions, NodeClaimTemplate, StateNode
from unmoor.engine.kube_scheduler.cache import SchedulerPodCache
from unmoor.engine.node_prices import NodePrices
from unmoor.engine.pods.replacement import predict_replacement
from unmoor.engine.reasons import FilterFailures
from unmoor.engine.results import NewNodeClaim, SchedulingResult
from unmoor.engine.scheduling.nodes import PodUsageCache
from unmoor.engine.snapshot.builder import ClusterStateBuilder
from unmoor.engine.solver import SolveInputs
from unmoor.model import resources
from unmoor.model.cloudprovider.types import InstanceType
from unmoor.model.core.meta import Key
from unmoor.model.core.pod import Pod
from unmoor.model.disruption import EvictionPriority
from unmoor.model.formatting import pluralize
from unmoor.model.message import Message, join_clauses
from unmoor.model.moment import Moment
from unmoor.model.names import ZONAL_SHIFT
from unmoor.model.resources import Resources
from unmoor.model.state import modes
from unmoor.model.state.snapshot import View
from unmoor.policy.context import buffer_placement, pending_claims, unsimulated
from unmoor.policy.context.buffer_placement import BufferDemand
from unmoor.policy.context.candidate_cache import CandidateCache
from unmoor.policy.context.work import WorkBudget
from unmoor.policy.provisioning import nomination, pool_rules
from unmoor.policy.provisioning.buffers import is_virtual
from unmoor.policy.provisioning.pending_pods import PendingPods
from unmoor.policy.provisioning.reservations import PendingMoves
from unmoor.policy.repair import node_health
lazy from unmoor.engine.removal.refusals import Refusals
lazy from unmoor.engine.removal.simulator import RemovalSimulator
lazy from unmoor.engine.removal.single_nodes import BlockingPod
lazy from unmoor.engine.trials.problem import Removable, TrialProblem

MAX_VIEW_LAG = 200_000
"""Caches built from a view that is more than this many changes old are dropped to free memory."""
MAX_POD_CACHE_LAG = 1_000
"""The same for the pod cache, which keeps deleted pods and nodes alive."""
MAX_LISTED_FAILURES = 5
"""Number of unschedulable pods named in a message."""


class NodeLoad(NamedTuple):
    """The requests of a node's reschedulable pods, and its free capacity. CPU in millicores."""

    used: Resources
    free: Resources
    is_schedulable: bool = True


class PodGroup(NamedTuple):
    """The pods of a node whose cheapest capacity has the same price per core."""

    core_price: float
    requests: Resources
    usd_per_h: float


class _CachedLoad(NamedTuple):
    """A node's load, valid as long as the StateNode object is the same.

    ``groups`` were priced with the launch options in ``priced_with``.
    """

    state_node: StateNode
    load: NodeLoad
    groups: tuple[PodGroup, ...] = ()
    priced_with: object = None


class SchedulingSimulation:
    """Answers repeated removal queries for one view. Not thread-safe."""

    def __init__(
        self,
        what_if: RemovalSimulator,
        types: Mapping[str, InstanceType],
        removed: Collection[str] = (),
        cached_loads: Mapping[str, _CachedLoad] = frozendict(),
        virtual_pods: Mapping[str, Collection[Pod]] = frozendict(),
    ) -> None:
        """``types`` includes unavailable instance types. ``removed`` nodes are absent in every
        query. ``cached_loads`` come from an earlier simulation. ``virtual_pods`` are those in
        ``what_if``, by node name.
        """
        self.virtual_pods = virtual_pods
        self.types = types
        self._prices = NodePrices(what_if.state.view, types)
        self._removed = frozenset(removed)
        self._what_if = what_if
        self._usage_cache = what_if.usage_cache
        self._state_nodes = {node.name: node for node in what_if.state.nodes}
        self.cached_loads = {
            name: cached
            for name, cached in cached_loads.items()
            if cached.state_node is self._state_nodes.get(name)
        }
        """The loads computed so far, by node name."""
        self._compared: tuple[object, bool] = None, False

    @property
    def simulation_count(self) -> int:
        """The number of queries so far that missed every cache."""
        return self._what_if.simulation_count

    @cached_property
    def state(self) -> ClusterState:
        """The simulated cluster state, with the pending pods already placed."""
        state, holders = self._what_if.state, self.virtual_pods
        return buffer_placement.remove_pods(state, holders) if holders else state

    @property
    def nominated_pods(self) -> dict[Key, str]:
        """The node on which capacity is reserved for each pending pod."""
        nodes = (node for node in self.state.nodes if node.is_node)
        return {p.key: node.name for node in nodes for p in node.pods if p.node_name != node.name}

    def with_removed(self, removed: Collection[str]) -> SchedulingSimulation:
        """Return a simulation in which these nodes are removed and their pods rescheduled."""
        return SchedulingSimulation(
            self._what_if, self.types, removed, self.cached_loads, self.virtual_pods
        )

    def with_cordoned(self, nodes: Collection[str]) -> SchedulingSimulation:
        """Return a simulation with these nodes cordoned, which changes only the filter masks."""
        if not nodes:
            return self
        return self.with_nodes(
            msgspec.structs.replace(n, is_cordoned=True) if n.name in nodes else n
            for n in self.state.nodes
        )

    def with_nodes(self, state_nodes: Iterable[StateNode]) -> SchedulingSimulation:
        """Return a simulation with these nodes instead."""
        state = msgspec.structs.replace(self.state, nodes=tuple(state_nodes))
        return self._derive(state, self.virtual_pods)

    def _derive(
        self, state: ClusterState, virtual_pods: Mapping[str, Collection[Pod]]
    ) -> SchedulingSimulation:
        what_if = self._what_if.with_state(_with_pods(state, virtual_pods))
        return SchedulingSimulation(
            what_if, self.types, self._removed, self.cached_loads, virtual_pods
        )

    @cached_property
    def _bare(self) -> SchedulingSimulation:
        return self._derive(self.state, {})

    def without_buffers(self) -> SchedulingSimulation:
        """Return a simulation in which real pods may take the room of CapacityBuffers."""
        return self._bare if self.virtual_pods else self

    def find_lost_room(self, nodes: Iterable[StateNode]) -> list[Key]:
        """Return the virtual pods that have room now, but would have none on just these nodes."""
        pods = [pod for held in self.virtual_pods.values() for pod in held]
        state = BufferDemand().prepare(msgspec.structs.replace(self.state, nodes=tuple(nodes)))
        placed = self._what_if.with_state(state).place_pending(pods)
        return [pod.key for pod in pods if pod.key not in placed]

    def with_template(self, template: NodeClaimTemplate) -> SchedulingSimulation:
        """Return a simulation in which a pool has this template."""
        others = (t for t in self.state.templates if t.node_pool != template.node_pool)
        return self.with_templates(sorted((template, *others), key=lambda t: t.sort_key))

    def with_templates(self, templates: Iterable[NodeClaimTemplate]) -> SchedulingSimulation:
        """Return a simulation with these templates instead."""
        state = msgspec.structs.replace(self.state, templates=tuple(templates))
        if state.templates == self.state.templates:
            return self
        return self._derive(state, self.virtual_pods)

    @cached_property
    def without_pool_rules(self) -> SchedulingSimulation | None:
        """A simulation in which pools keep only their resource limits; None if it is the same."""
        other = self.with_templates(map(pool_rules.remove_from_template, self.state.templates))
        return None if other is self else other

    def with_nominations(self, nominations: Mapping[Key, str]) -> SchedulingSimulation:
        """Return a simulation in which pods try these nodes first."""
        state = msgspec.structs.replace(self.state, nominations=nominations)
        return self._derive(state, self.virtual_pods)

    def simulate_removal(self, nodes: Collection[str]) -> SchedulingResult:
        """Simulate removing these nodes and rescheduling their pods by bin packing."""
        if not self._removed:
            return self._apply_min_values(self._what_if.simulate_removal(nodes))
        plan = self._what_if.simulate_removal([*nodes, *sorted(self._removed.difference(nodes))])
        by_name = self._state_nodes
        moved = {pod.key for name in self._removed if name in by_name for pod in by_name[name].pods}
        placements = {pod: target for pod, target in plan.placements.items() if pod not in moved}
        base = self._what_if.simulate_removal(sorted(self._removed))
        node_claims = _get_extra_node_claims(plan, base, moved)
        if self._removed.isdisjoint(nodes) and set(plan.unschedulable) <= set(base.unschedulable):
            # This removal is not the cause. Their own command may have left the type to Karpenter.
            plan = msgspec.structs.replace(plan, unschedulable={})
        return self._apply_min_values(
            msgspec.structs.replace(plan, placements=placements, node_claims=node_claims)
        )

    def _apply_min_values(self, plan: SchedulingResult) -> SchedulingResult:
        """Make each NodeClaim request enough instance types for its pool's ``minValues``."""
        if plan.node_claims and any(template.min_values for template in self.state.templates):
            templates = {template.node_pool: template for template in self.state.templates}
            claims = (
                pool_rules.apply_to_node_claim(m, templates[m.node_pool]) for m in plan.node_claims
            )
            plan = msgspec.structs.replace(plan, node_claims=tuple(claims))
        return self._separate(plan)

    def _separate(self, plan: SchedulingResult) -> SchedulingResult:
        return buffer_placement.separate_placements(plan) if self.virtual_pods else plan

    def simulate_spread_removal(self, nodes: Collection[str]) -> SchedulingResult:
        """Simulate the removal with each pod, largest first, on the node with the best score."""
        return self._separate(self._what_if.simulate_removal_with_scoring([*nodes, *self._removed]))

    def simulate_ordered_removal(
        self, nodes: Collection[str], evict_first: Iterable[EvictionPriority], seed: int = 0
    ) -> SchedulingResult:
        """Like ``simulate_spread_removal``, with some owners evicted first, and new NodeClaims of
        the most efficient types. ``seed`` orders equal pods.
        """
        batches = {owner.uid: owner.batch for owner in evict_first}
        return self._separate(
            self._what_if.simulate_ordered_removal([*nodes, *self._removed], batches, seed)
        )

    @cached_property
    def _launch_options(self) -> object:
        usable = (t for t in self._what_if.state.templates if t.max_node_claims != 0)
        return [(t.requirements, t.taints, t.types, t.daemon_overhead, t.limits) for t in usable]

    def list_pod_groups(self, node: str) -> tuple[PodGroup, ...]:
        """Return the node's displaced pods, with what they would cost on perfectly filled nodes."""
        self.get_load(node)
        if (cached := self.cached_loads.get(node)) is None:
            return ()
        if cached.priced_with is not self._launch_options:
            if not self._is_priced_alike(cached.priced_with):
                cached = cached._replace(groups=tuple(self._group_pods(node)))
            self.cached_loads[node] = cached._replace(priced_with=self._launch_options)
        return cached.groups

    def _is_priced_alike(self, options: object) -> bool:
        if self._compared[0] is not options:
            self._compared = options, options == self._launch_options
        return self._compared[1]

    def _group_pods(self, node: str) -> Iterator[PodGroup]:
        pricer, groups = self._what_if.pricer, dict[float, list[Pod]]()
        for pod in self.get_displaced_pods(node):
            groups.setdefault(pricer.get_core_price(pod), []).append(pod)
        for price, pods in groups.items():
            requests = resources.total(map(self.get_requests, pods))
            yield PodGroup(price, requests, pricer.estimate_cost(pods))

    def estimate_pod_cost(self, node: str) -> float:
        return sum(group.usd_per_h for group in self.list_pod_groups(node))

    def get_core_price(self, pod: Pod) -> float:
        """Return the lowest price of one core that a displaced pod may use, or infinity."""
        return self._what_if.pricer.get_core_price(pod)

    def get_template(self, node_pool: str) -> NodeClaimTemplate | None:
        return next((t for t in self.state.templates if t.node_pool == node_pool), None)

    def get_instance_types(self, node_pool: str) -> Mapping[str, InstanceType]:
        """Return the instance types by name, as resolved by this NodePool's node class."""
        template = self.get_template(node_pool)
        return template.resolved if template is not None and template.resolved else self.types

    def get_launch_options(
        self, node_pool: str
    ) -> tuple[NodeClaimTemplate, dict[str, InstanceType]]:
        """Return a planned NodeClaim's template, and the instance types as it would launch them."""
        template = self.get_template(node_pool)
        assert template is not None, node_pool
        types = dict(self.get_instance_types(node_pool))
        for it in template.types:
            has_extra = it.name in template.extra_overhead
            allocatable = types[it.name].allocatable if has_extra else None
            types[it.name] = (
                msgspec.structs.replace(it, allocatable=allocatable) if allocatable else it
            )
        return template, types

    def get_price(self, labels: Mapping[str, str]) -> float | None:
        """Return the price of a node with these labels, even if its offering is unavailable."""
        return self._prices.get(labels)

    def get_displaced_pods(self, node: str) -> list[Pod]:
        """Return the pods that need another node if this one is removed, nominated ones too."""
        pods = self._what_if.pods_to_reschedule((node,))
        return [p for p in pods if not is_virtual(p.key)] if node in self.virtual_pods else pods

    def list_virtual_requests(self, plan: SchedulingResult, target: str) -> list[Resources]:
        """Return the requests of each virtual pod that the plan puts on a node or NodeClaim."""
        pods = (pod for held in self.virtual_pods.values() for pod in held)
        return [self.get_requests(p) for p in pods if plan.virtual_placements.get(p.key) == target]

    def get_load(self, node: str) -> NodeLoad:
        if node not in self.cached_loads:
            if node not in self._state_nodes:
                return NodeLoad({}, {})
            self.cached_loads[node] = _CachedLoad(
                self._state_nodes[node], self._compute_load(self._state_nodes[node])
            )
        return self.cached_loads[node].load

    def get_requests(self, pod: Pod) -> Resources:
        """Return a pod's effective requests, with CPU in millicores."""
        return self._usage_cache.for_pod(pod)

    def _compute_load(self, node: StateNode) -> NodeLoad:
        used = resources.total(
            map(self.get_requests, self._what_if.pods_to_reschedule([node.name]))
        )
        return NodeLoad(
            used, self._usage_cache.for_node(node).free, is_schedulable=node.is_schedulable
        )

    def find_stranded(self, nodes: Iterable[str]) -> dict[str, float]:
        """Return the nodes that certainly cannot be deleted, even alone, each with a lower bound on
        the list price of its replacements: 0 if prices are unknown, infinite if there are none.
        """
        if self._removed:  # The pods may fit on the replacements of the removed nodes.
            return {}
        return {name: s.usd_per_h for name, s in self._what_if.find_stranded([*nodes]).items()}

    def find_unremovable(self, nodes: Iterable[str], work: WorkBudget) -> dict[str, BlockingPod]:
        """Return the nodes that certainly cannot be removed, even alone, each with a blocking pod.

        This is a quick check: other nodes may be unremovable too.
        """
        found = self._what_if.find_unremovable([*nodes], work.charge_if_spare)
        return {node: blocking for node, blocking in found.items() if not is_virtual(blocking.pod)}

    def build_trial_problem(
        self, removable: Sequence[Removable], avoided_zones: Collection[str], node_cost: float
    ) -> TrialProblem:
        return self._what_if.build_trial_problem(removable, avoided_zones, node_cost)

    def explain_launch(self, pod: Pod) -> FilterFailures:
        """Return why the closest NodePool has no node for the pod, whatever else is running."""
        return self._what_if.explain_launch(pod)

    def find_refusals(self, node: str, pod: Pod) -> Refusals | None:
        """Return why no other node takes this pod of the node; None if that is unknown."""
        return self._what_if.find_refusals({node, *self._removed}, pod)


class SimulationCache:
    """Keeps simulation state between passes. Dropping it only costs time."""

    def __init__(
        self, builder: ClusterStateBuilder | None = None, usage_cache: PodUsageCache | None = None
    ) -> None:
        """``builder`` and ``usage_cache`` may be shared with other users in the same thread."""
        self._builder = builder or ClusterStateBuilder()
        self.usage_cache = usage_cache
        self._pod_cache: tuple[int, SchedulerPodCache] | None = None
        """The cache for predicted drains, with the version of the first view that used it."""
        self._pending_what_if: RemovalSimulator | None = None
        self._buffer_what_if: RemovalSimulator | None = None
        self._last: _CachedSimulation | None = None
        self._first_pass_at: float | None = None
        self._candidate_cache: CandidateCache | None = None
        self.trial_history: dict[bool, object] = {}
        """What the trials have learned in the last searches, by whether the pass is observing."""
        self.placed_pending: frozenset[Key] = frozenset()
        """The pending pods that fit on a node or a new NodeClaim in the last simulation."""
        self.turns: dict[str, int] = {}
        """When each node last had its turn at the reserve of a pass. Later turns are higher."""

    def get_first_pass_time(self, moment: Moment) -> float:
        """Return the monotonic time of the first call."""
        if self._first_pass_at is None:
            self._first_pass_at = moment.mono
        return self._first_pass_at

    def drop_stale_views(self, view: View) -> None:
        """Drop caches built from old views, which keep outdated versions of objects in memory."""
        if self._pod_cache and self._pod_cache[0] < view.version - MAX_POD_CACHE_LAG:
            self._pod_cache = None
        oldest = view.version - MAX_VIEW_LAG
        if self._candidate_cache is not None and self._candidate_cache.view.version < oldest:
            self._candidate_cache = None
        if self._last is not None and self._last.what_if.state.view.version < oldest:
            self._builder, self._pending_what_if, self._last = ClusterStateBuilder(), None, None
            self._buffer_what_if = None

    def get_pod_cache(self, view: View) -> SchedulerPodCache:
        if isinstance(self.usage_cache, SchedulerPodCache):
            return self.usage_cache
        if not view.memos.is_frozen:
            return SchedulerPodCache()
        self._pod_cache = self._pod_cache or (view.version, SchedulerPodCache())
        return self._pod_cache[1]

    def get_candidate_cache(self, view: View, moment: Moment) -> CandidateCache:
        """Return the candidate cache for this view, reusing entries of the previous one."""
        self._candidate_cache = CandidateCache(view, moment, self._candidate_cache, index_pods=True)
        return self._candidate_cache

    def get_simulation(
        self,
        view: View,
        instance_types: tuple[InstanceType, ...],
        pending: PendingPods = PendingPods(),
        exclusions: Exclusions = Exclusions(),
        moves: PendingMoves = PendingMoves(),
        overdue: Collection[str] = (),
    ) -> SchedulingSimulation:
        """Return the simulation for this view, with ``pending`` and ``moves`` placed first.

        Unavailable offerings in ``instance_types`` must already be marked. What is not simulated
        about the pods of ``overdue`` nodes is approximated.
        """
        known = {pod.key for pod in pending.pods}
        moving = (pod for pod in moves.pods if pod.key not in known)
        pending = PendingPods(pending.unschedulable, (*pending.displaced, *moving))
        displaced = [pod.key for pod in pending.displaced if pod.node_name]
        state = self._builder.build(
            view, instance_types, rescheduling=displaced, exclusions=exclusions
        )
        state = _with_pool_rules(_close_nodes(state, moves.sources), moves.sources)
        state = unsimulated.approximate_pods(state, overdue)
        if pending.pods:
            nominations = nomination.get_nominations(view, state, pending.pods)
            nominations = moves.get_nominations(state) | nominations
            state = msgspec.structs.replace(state, nominations=nominations)
        last, self._last = self._last, None  # If this fails midway, the state is not reused.
        demand = buffer_placement.find_demand(view)
        closed = moves.replacements.union(node_health.list_unhealthy(view))
        if (
            last is None
            or last.demand != demand
            or last.closed != closed
            or not last.inputs.matches(state, pending.pods)
        ):
            cached_loads = {} if last is None else last.simulation.cached_loads
            what_if, virtual_pods = self._update_with_pending(
                state, pending, None if last is None else last.what_if, closed, demand
            )
            simulation = SchedulingSimulation(
                what_if,
                {it.name: it for it in instance_types},
                cached_loads=cached_loads,
                virtual_pods=virtual_pods,
            )
        else:
            what_if, simulation = last.what_if, last.simulation
        self._last = _CachedSimulation(
            SolveInputs(state, pending.pods), what_if, simulation, closed, demand
        )
        return simulation

    def _update_with_pending(
        self,
        state: ClusterState,
        pending: PendingPods,
        previous: RemovalSimulator | None,
        closed: Collection[str],
        demand: BufferDemand,
    ) -> tuple[RemovalSimulator, dict[str, list[Pod]]]:
        """Place the pending pods. After that, the ``closed`` nodes accept no others.

        Then place the virtual pods, and return them too, by node name.
        """
        solver, self._pending_what_if = self._pending_what_if, None
        self.placed_pending = frozenset()
        if pending.pods:
            solver = _create_or_update(
                solver, state, previous.usage_cache if previous else self.usage_cache
            )
            placed = _place_pods(solver, pending.pods)
            self.placed_pending = frozenset(pod.key for pods in placed.values() for pod in pods)
            state = _with_pods(state, placed)
            state = _with_pods(state, pending_claims.assign_to_unhealthy(state, placed))
            self._pending_what_if = solver
        state = _exclude_unready(_close_nodes(state, closed))
        usage_cache = solver.usage_cache if solver else self.usage_cache
        virtual_pods: dict[str, list[Pod]] = {}
        placer, self._buffer_what_if = self._buffer_what_if, None
        if demand.pods:
            placer = _create_or_update(placer, demand.prepare(state), usage_cache)
            virtual_pods, self._buffer_what_if = _place_pods(placer, demand.pods), placer
        return _create_or_update(
            previous, _with_pods(state, virtual_pods), usage_cache
        ), virtual_pods


class _CachedSimulation(NamedTuple):
    inputs: SolveInputs
    what_if: RemovalSimulator
    simulation: SchedulingSimulation
    closed: frozenset[str]
    demand: BufferDemand


def _create_or_update(
    previous: RemovalSimulator | None, state: ClusterState, usage_cache: PodUsageCache | None
) -> RemovalSimulator:
    if previous is None:
        needs_room = is_active_workload if state.view.identity.plans_bare_pods else is_reschedulable
        return RemovalSimulator(state, needs_room, usage_cache=usage_cache)
    previous.update(state)
    return previous


def is_reschedulable(pod: Pod) -> bool:
    """Return whether eviction creates a replacement pod. Bare pods get none."""
    return not (pod.is_daemon_or_static or pod.is_terminal or pod.is_deleting or pod.is_unmanaged)


def is_active_workload(pod: Pod) -> bool:
    """Return whether Karpenter plans room for the pod before it removes its node."""
    return not (pod.is_daemon_or_static or pod.is_terminal or pod.is_deleting)


def _place_pods(solver: RemovalSimulator, pods: Sequence[Pod]) -> dict[str, list[Pod]]:
    """Return the pods that fit, by the name of their node or NodeClaim."""
    placements, placed = solver.place_pending(pods), dict[str, list[Pod]]()
    for pod in pods:
        if pod.key in placements:
            replacement = predict_replacement(solver.state.view, pod)
            placed.setdefault(placements[pod.key], []).append(replacement)
    return placed


def _with_pods(state: ClusterState, pods: Mapping[str, Collection[Pod]]) -> ClusterState:
    """Return the state with these further pods on its nodes, ignoring new NodeClaims."""
    if not pods:
        return state
    state_nodes = tuple(
        msgspec.structs.replace(n, pods=(*n.pods, *pods[n.name])) if n.name in pods else n
        for n in state.nodes
    )
    return msgspec.structs.replace(state, nodes=state_nodes)


def _with_pool_rules(state: ClusterState, leaving: Collection[str]) -> ClusterState:
    """Return the state with every rule that takes part in choosing a replacement's pool."""
    view = state.view
    overlaps = modes.get_mode(view.identity).limits_count_old_nodes
    templates = (
        pool_rules.apply_to_template(view, template, () if overlaps else leaving)
        for template in state.templates
    )
    if overlaps:
        templates = (msgspec.structs.replace(t, counts_removed=bool(t.limits)) for t in templates)
    return msgspec.structs.replace(state, templates=tuple(templates))


def _close_nodes(state: ClusterState, names: Collection[str]) -> ClusterState:
    """Return the state in which these nodes accept no pods."""
    if not names:
        return state
    state_nodes = tuple(
        msgspec.structs.replace(n, is_marked_for_deletion=True) if n.name in names else n
        for n in state.nodes
    )
    return msgspec.structs.replace(state, nodes=state_nodes)


def _exclude_unready(state: ClusterState) -> ClusterState:
    """Exclude nodes that cannot serve a pod immediately, whatever the pod tolerates."""
    unready = {
        n.name for n in state.nodes if not n.is_up or any(t.key == ZONAL_SHIFT for t in n.taints)
    }
    return msgspec.structs.replace(_close_nodes(state, unready), in_flight=(), nominations={})


def _get_extra_node_claims(
    plan: SchedulingResult, base: SchedulingResult, already_moved: Collection[Key]
) -> tuple[NewNodeClaim, ...]:
    """Return the NodeClaims that ``plan`` needs in addition to those of ``base``.

    ``base`` removes only the nodes that are already assumed removed, whose needs are not charged to
    this removal. The NodeClaims returned are those with the most pods that are not
    ``already_moved``.
    """
    price = base.price_usd_per_h
    is_same_price = price is not None and plan.price_usd_per_h == price
    if is_same_price and len(plan.node_claims) <= len(base.node_claims):
        return ()
    counts = {m.name: sum(pod not in already_moved for pod in m.pods) for m in plan.node_claims}
    ranked = sorted(counts, key=lambda name: (-counts[name], name))
    chosen = frozenset(ranked[: max(len(plan.node_claims) - len(base.node_claims), 1)])
    return tuple(node_claim for node_claim in plan.node_claims if node_claim.name in chosen)


def diagnose(plan: SchedulingResult) -> Message:
    """Return why pods are unschedulable, with the first as the cause. This is expensive."""
    unschedulable = list(plan.unschedulable)
    messages = [
        ": ".join([f"pod {'/'.join(pod)}", *map(str, plan.unschedulable[pod][:1])])
        for pod in unschedulable[:MAX_LISTED_FAILURES]
    ]
    if more := len(unschedulable) - len(messages):
        messages[-1] += f" and {pluralize(more, 'other')}"
    first, *others = messages or [""]
    return Message(first, detail=join_clauses(*others))
