"""Orders evictions across the nodes of a command.

kube-scheduler spreads pods, which fragments free capacity, so a large pod that is evicted late may
not fit. Consolidation therefore evicts large pods first, on all its nodes, and smaller ones once
the replacements of the large ones are bound. Sizes are rounded to powers of two to keep the batches
few. Pods do not wait for a larger pod that is blocked by a PDB, needed by its workload,
unschedulable or slow, and after a timeout they do not wait at all. In a command with few nodes,
pods of equal size are evicted node by node.

In every method, the workloads listed in the command's ``status.evictFirst`` come first. Other pods
wait for theirs even while a PDB blocks them, but not once one of them is unschedulable.

A repack fills that list with ``order_workloads``. Pods that could run on cheap capacity, such as
spot, would take expensive capacity that was launched for others, and small pods would fragment it.
So the workloads that need the most expensive capacity go first, and among equals the largest.
Without a repack, a rollout that drains several nodes at once orders its workloads by price alone,
unless one of them is a gang. In a rollout, a pod waits only for as long as that does not prolong
the command; see ``critical_path``.

Once a PDB has refused evictions, they are retried node by node, so that nodes are emptied in turn.

``build_eviction_waves`` gives this order to the drain simulation, and ``apply_eviction_order``
enforces it on a running drain.
"""

from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import cache, partial
from itertools import takewhile
from math import inf, log

import msgspec

from unmoor.drain import decision
from unmoor.drain.context import MoveContext
from unmoor.drain.deadlines import drain_deadline, reclaim
from unmoor.drain.evictions import drain_plan
from unmoor.drain.evictions.drain_plan import DrainPlan, get_tier
from unmoor.drain.facts import batches, last_replica
from unmoor.drain.facts.availability import Availability
from unmoor.drain.facts.batches import get_batch_size
from unmoor.drain.pdbs import pdb_checks
from unmoor.drain.pods import has_ephemeral_volume, is_stateful, tolerates_cordon
from unmoor.drain.recovery import workload_recovery
from unmoor.drain.surges import surge_eligibility, surge_start
from unmoor.drain.table import MoveAction
from unmoor.drain.workloads.workload_health import Workload
from unmoor.engine.pods.requests import RequestsCache
from unmoor.engine.pods.size_class import MAX_SMALL_MILLICORES, size_class
from unmoor.model import kinds
from unmoor.model.core.meta import Key
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.disruption import Disruption, DisruptionPhase, EvictionPriority
from unmoor.model.moment import Moment
from unmoor.model.state.observations import Problem, ProblemKind, QueryKind
from unmoor.model.state.snapshot import View
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.context.simulation import SchedulingSimulation
from unmoor.policy.holds import held_drains
from unmoor.policy.rescheduling.critical_path import CriticalPath
from unmoor.policy.rescheduling.remaining_pods import (
    RemainingPods,
    get_pod_size,
    is_draining,
    is_unbound_replacement,
    is_workload,
    make_group_lookup,
)
from unmoor.steps.verdict import Method

ORDERING_TIMEOUT_S = 60.0
"""Pods stop waiting for each other this long after the nodes are deleted. If the command lists
workloads to evict first, the workload recovery timeout applies instead, if it is longer.
"""
MAX_SEQUENTIAL_NODES = 10
"""A command with more nodes evicts pods of equal size from all of them at once, since going node by
node takes one reconcile each.
"""
PRICE_STEP = 1.15
"""Pods whose cheapest capacity differs by about this factor are evicted separately."""
MAX_PRICE_STEPS = 4
SMALL_SIZE_CLASS = 2 * MAX_SMALL_MILLICORES.bit_length()
CONSTRAINED_LEAD = 3
"""A pod that may need room in one particular zone goes before other pods of twice its size."""
MAX_OWNERS = 1_000
"""Caps the list, which is stored in the Disruption. The other pods follow, largest first."""


def order_workloads(
    simulation: SchedulingSimulation, node_names: Iterable[str], *, by_size: bool = True
) -> tuple[EvictionPriority, ...]:
    """Return the owners to evict first. Small pods that can use the cheapest capacity go last."""
    pods = {
        owner.uid: (owner, pod)
        for name in sorted(node_names)
        for pod in simulation.get_displaced_pods(name)
        if (owner := pod.metadata.controller) and pod.node_name == name
        if not (drain_plan.get_tier(pod) or tolerates_cordon(pod))
    }
    prices = [simulation.get_core_price(pod) for _, pod in pods.values()]
    lowest = min(prices, default=inf)
    keys = {}
    for (uid, (_, pod)), price in zip(pods.items(), prices, strict=True):
        # This counts the factors of PRICE_STEP between the pod's price and the lowest one.
        steps = log(price / lowest, PRICE_STEP) if price < inf else inf
        size = size_class(pod, simulation.get_requests(pod))
        if pod.spec.topology_spread_constraints or pod.spec.affinity:
            size = max(size, SMALL_SIZE_CLASS) + CONSTRAINED_LEAD
        key = (round(min(steps, MAX_PRICE_STEPS)), size if by_size else 0)
        if key != (0, 0):
            keys[uid] = key
    batches = {key: batch for batch, key in enumerate(sorted(set(keys.values()), reverse=True))}
    priorities = [
        EvictionPriority(owner.qualified_kind, pod.namespace, owner.name, uid, batches[keys[uid]])
        for uid, (owner, pod) in pods.items()
        if uid in keys
    ]
    return tuple(sorted(priorities, key=lambda p: (p.batch, p.namespace, p.name))[:MAX_OWNERS])


def build_eviction_waves(
    ctx: DisruptionContext,
    node_names: Sequence[str],
    moved: Iterable[Key],
    *,
    largest_first: bool,
    priorities: Iterable[EvictionPriority] = (),
    is_reversed: bool = False,
) -> list[list[Pod]]:
    """Group pods into waves, in the order in which they are rescheduled.

    Critical pods come last, and owners in ``priorities`` first. Pods that exceed what their PDB
    or workload allows at once go into later waves, and so does a last ready replica.
    ``node_names`` is in command order. ``is_reversed`` reverses pods whose order is arbitrary.
    """
    view, nodes = ctx.view, {name: index for index, name in enumerate(node_names)}
    get_group = make_group_lookup(priorities)
    pods = [view.all(kinds.PODS)[key] for key in moved]
    requests = RequestsCache()
    order = {
        pod.key: (-get_pod_size(pod, requests) if largest_first else 0, _get_creation_delay(pod))
        for pod in pods
    }

    groups = {pod.key: get_group(pod) for pod in pods}
    # A pod that goes down waits for the surges of its node, which therefore take its turn.
    turns: dict[str, tuple[float, int]] = {}
    for pod in (pod for pod in pods if batches.goes_down(view, pod)):
        turn = groups[pod.key], order[pod.key][0]
        turns[pod.node_name] = min(turn, turns.get(pod.node_name, turn))
    neighbours = (pod for pod in pods if pod.node_name in turns)
    for pod in (pod for pod in neighbours if surge_eligibility.will_surge(view, pod)):
        groups[pod.key], size = min(turns[pod.node_name], (groups[pod.key], order[pod.key][0]))
        order[pod.key] = size, -1

    def rank(pod: Pod) -> tuple[object, ...]:
        return (order[pod.key], nodes.get(pod.node_name, -1), -(pod.spec.priority or 0), pod.key)

    evicted = Counter[tuple[float, Key]]()
    waves: dict[tuple[int, float, int], list[Pod]] = {}
    kept = last_replica.predict_kept_pods(view, node_names, pods, ctx.moment)
    for pod in sorted(pods, key=lambda pod: (pod.uid in kept, rank(pod))):
        group, batch = groups[pod.key], 0
        for pdb in pdb_checks.get_consumed_pdbs(view, pod):
            batch = evicted[group, pdb.key] // max(pdb.status.disruptions_allowed, 1)
            evicted[group, pdb.key] += 1
        # Other pods wait for the workloads in ``priorities``, so their batches need no simulation.
        limit = get_batch_size(view, pod) if group == inf else None
        if limit and (owner := pod.metadata.controller):
            batch = max(batch, evicted[group, ("", owner.uid)] // limit)
            evicted[group, ("", owner.uid)] += 1
        batch = max(batch, int(pod.uid in kept))
        waves.setdefault((drain_plan.get_tier(pod), group, batch), []).append(pod)
    if is_reversed:
        for (_, _, batch), wave in waves.items():
            wave.reverse()
            if not batch:  # Later batches start whenever a PDB recovers, regardless of size.
                wave.sort(key=lambda pod: order[pod.key])
    return [waves[key] for key in sorted(waves)]


def make_batch_key(
    node_names: Sequence[str], *, largest_first: bool
) -> Callable[[Pod], tuple[int, int]]:
    """Return a sort key for the evictions within a wave. Lower keys go first, and equal keys
    together.
    """
    if not largest_first:
        return lambda _: (0, 0)
    requests = RequestsCache()
    nodes = {n: i for i, n in enumerate(node_names) if len(node_names) <= MAX_SEQUENTIAL_NODES}
    return lambda pod: (-get_pod_size(pod, requests), nodes.get(pod.node_name, 0))


def _get_creation_delay(pod: Pod) -> int:
    """Among pods evicted together, those with a lower value are rescheduled first."""
    return 2 if is_stateful(pod) else int(has_ephemeral_volume(pod))


def apply_eviction_order(
    view: View, node: Node, plan: DrainPlan, moment: Moment, left_s: float | None
) -> DrainPlan:
    """Return the node's drain plan without the pods that must wait for others.

    ``left_s`` is the time until the drain deadline. If that is near, no pod waits.
    """
    command = view.disruption(node.disruption)
    if command is None or not plan.to_evict:
        return plan
    if drain_deadline.is_deadline_near(view, view.pods_on(node.name), left_s):
        return plan
    plan = _leave_pdbs_to_earlier_nodes(view, command, node, plan, moment)
    if not _is_ordering_active(view, command, moment):
        return plan
    remaining = view.get_cache(command, RemainingPods)
    remaining.update(view)
    moving = (o for o in remaining.list_moving_owners() if not _is_stuck(view, command, o, moment))
    priority_owner = next(moving, None)
    group = inf if priority_owner is None else priority_owner.batch
    waiting = {pod.uid: pod for pod in plan.to_evict if remaining.get_group(pod) > group}
    if priority_owner and waiting and command.spec.method != Method.CONSOLIDATION:
        path, awaited = view.get_cache(command, CriticalPath), (priority_owner, *moving)
        for pod in path.select(view, remaining, awaited, waiting.values()):
            del waiting[pod.uid]
    due = [pod for pod in plan.to_evict if pod.uid not in waiting]
    waiting_for = priority_owner if len(due) < len(plan.to_evict) else None
    is_kept = _make_kept_check(view, command, moment)
    is_awaited = partial(_is_awaited, view, is_kept, moment)
    if command.spec.method == Method.CONSOLIDATION and (
        workloads := [pod for pod in due if not get_tier(pod)]
    ):
        sizes = {pod.uid: remaining.get_size(pod) for pod in workloads}
        min_size: float = min(sizes.values())
        larger = filter(is_awaited, remaining.list_largest_first(group, larger_than=min_size))
        min_size = next(map(remaining.get_size, larger), min_size)
        since_s = moment.since_s(command.status.phase_since) - view.settings.load_balancer_wait_s
        if since_s < ORDERING_TIMEOUT_S:
            min_size = max(min_size, remaining.get_recreated_size(group))
        # A pod of the same size on an earlier node goes first.
        taken = set()
        if min_size <= max(sizes.values()):
            taken = {
                remaining.get_size(pod)
                for pod in _list_earlier_pods(view, node)
                if remaining.get_group(pod) <= group and not is_kept(pod)
            }
        ready_uids = {uid for uid, size in sizes.items() if size >= min_size and size not in taken}
        due = [pod for pod in due if pod.uid in ready_uids or get_tier(pod)]
    # Critical pods go last across all nodes of the command: the others may depend on them.
    elsewhere = (p.node_name != node.name and is_awaited(p) for p in remaining.list_largest_first())
    if any(map(get_tier, due)) and any(elsewhere):
        due = [pod for pod in due if not get_tier(pod)]
    return msgspec.structs.replace(plan, to_evict=tuple(due), waiting_for=waiting_for)


def _leave_pdbs_to_earlier_nodes(
    view: View, command: Disruption, node: Node, plan: DrainPlan, moment: Moment
) -> DrainPlan:
    """Hold back retries while pods of the same owner on earlier nodes need all that a PDB allows.

    If all nodes competed for it, each would keep some pods, and be paid for, until the very end.
    Only pods whose eviction is still being retried are waited for.
    """
    # An eviction that has not been tried for two of the longest backoffs is no longer retried.
    retry_s = 2 * view.settings.timing.max_eviction_backoff_s

    def is_retried(pod: Pod) -> bool:
        observation = view.observation(QueryKind.EVICTION, pod.uid)
        if pod.is_deleting or observation is None or observation.problem is None:
            return False
        is_recent = moment.mono < observation.at.after(retry_s)
        return is_recent and observation.problem.kind is ProblemKind.TOO_MANY_REQUESTS

    retried = [pod for pod in plan.to_evict if is_retried(pod) and not tolerates_cordon(pod)]
    if not retried or command.stall or command.phase is not DisruptionPhase.DELETING:
        return plan
    earlier = set(takewhile(node.name.__ne__, (ref.name for ref in command.nodes)))

    @cache
    def count_ahead(owner_uid: str) -> int:
        return sum(p.node_name in earlier and is_retried(p) for p in view.pods_owned_by(owner_uid))

    held = {
        pod.uid
        for pod in retried
        if (owner := pod.metadata.controller)
        for pdb in pdb_checks.get_consumed_pdbs(view, pod)
        if 0 < pdb.status.disruptions_allowed <= count_ahead(owner.uid)
    }
    due = tuple(pod for pod in plan.to_evict if pod.uid not in held)
    return msgspec.structs.replace(plan, to_evict=due)


def get_adjacent_nodes(view: View, name: str) -> tuple[list[str], list[str]]:
    """Return the command's deleted nodes that come before this node, and those that come after it.

    Pods of equal size are evicted in that node order. Both lists are empty if no such order
    applies.
    """
    node = view.node(name)
    command = view.disruption(node.disruption) if node is not None else None
    if (
        command is None
        or len(command.nodes) > MAX_SEQUENTIAL_NODES
        or command.spec.method != Method.CONSOLIDATION
    ):
        return [], []
    deleting = {member.name for member in view.nodes_in(command.name) if is_draining(member)}
    order = [ref.name for ref in command.nodes if ref.name in deleting]
    if name not in order:
        return [], []
    return order[: order.index(name)], order[order.index(name) + 1 :]


def _list_earlier_pods(view: View, node: Node) -> Iterator[Pod]:
    for pod in (p for name in get_adjacent_nodes(view, node.name)[0] for p in view.pods_on(name)):
        if is_workload(pod) and not (
            pod.is_deleting or tolerates_cordon(pod) or _is_still_rejected(view, pod)
        ):
            yield pod


def is_queued(view: View, pod: Pod, moment: Moment) -> bool:
    """Return whether the pod is waiting its turn for eviction by a command that has already found
    room for it.
    """
    node = view.node(pod.node_name)
    if node is None or reclaim.get_reclaim_time(view, node) is not None:
        return False
    command = view.disruption(node.disruption)
    return command is not None and command.is_running and _is_ordering_active(view, command, moment)


def _is_ordering_active(view: View, command: Disruption, moment: Moment) -> bool:
    """Return whether the command's evictions must still follow an order.

    This compares the local clock with a server timestamp. At worst, clock skew disables the
    ordering.
    """
    since, priorities = command.status.phase_since, command.status.evict_first
    if not (priorities or command.spec.method == Method.CONSOLIDATION):
        return False
    if command.phase is not DisruptionPhase.DELETING or since is None or since > moment.wall:
        return False
    limit_s = (
        max(workload_recovery.get_timeout_s(view, command.moved), ORDERING_TIMEOUT_S)
        if priorities
        else ORDERING_TIMEOUT_S
    )
    return moment.since_s(since) < view.settings.load_balancer_wait_s + limit_s


def _is_stuck(view: View, command: Disruption, owner: EvictionPriority, moment: Moment) -> bool:
    """Return whether a replacement pod of this owner is unschedulable.

    A new pod is briefly unschedulable while its PVC is created or the old pod terminates.
    """
    retry_s = view.settings.timing.unschedulable_timeout_s
    return any(
        pod.is_unschedulable and not moment.is_recent(pod.metadata.creation_timestamp, retry_s)
        for pod in view.pods_owned_by(owner.uid)
        if is_unbound_replacement(command, pod)
    )


def _is_awaited(view: View, is_kept: Callable[[Pod], bool], moment: Moment, pod: Pod) -> bool:
    """Return whether other pods wait for this remaining pod."""
    if not pod.node_name:
        is_moving = _is_being_scheduled(view, pod, moment)
    else:
        is_moving = pod.is_deleting or _get_eviction_problem(view, pod) is None
    return is_moving and not is_kept(pod)


def _make_kept_check(view: View, command: Disruption, moment: Moment) -> Callable[[Pod], bool]:
    """Return a test for the pods that their workloads cannot spare now."""
    availabilities: dict[Workload, Availability] = {}

    @cache
    def get_context(name: str) -> MoveContext:
        ctx = held_drains.build_context(view, command, view.all(kinds.NODES)["", name], moment)
        ctx.availabilities = availabilities
        return ctx

    def is_kept(pod: Pod) -> bool:
        if pod.is_deleting or view.node(pod.node_name) is None:
            return False
        move = decision.decide(get_context(pod.node_name), pod)
        if move.action is MoveAction.SURGE:
            return not surge_start.may_release(view, pod, (), moment)
        return move.reason in decision.REPLICA_REASONS

    return is_kept


def _is_being_scheduled(view: View, pod: Pod, moment: Moment) -> bool:
    if pod.is_deleting or pod.is_gated:
        return False
    if not pod.is_unschedulable:
        return True
    # The pod is unschedulable until its PVC is created.
    retry_s = view.settings.timing.unschedulable_timeout_s
    return has_ephemeral_volume(pod) and moment.is_recent(pod.metadata.creation_timestamp, retry_s)


def _get_eviction_problem(view: View, pod: Pod) -> Problem | None:
    observation = view.observation(QueryKind.EVICTION, pod.uid)
    return None if observation is None else observation.problem


def _is_still_rejected(view: View, pod: Pod) -> bool:
    """Return whether the pod's eviction was rejected, other than by a PDB that now allows it.

    Once its PDB allows the eviction, only pods of the same size wait for this pod, since they may
    share that PDB.
    """
    if (problem := _get_eviction_problem(view, pod)) is None:
        return False
    pdbs = pdb_checks.get_pdbs(view, pod)
    is_pdb_rejection = bool(pdbs) and problem.kind is ProblemKind.TOO_MANY_REQUESTS
    return not is_pdb_rejection or pdb_checks.is_blocked_by_pdbs(pod, pdbs)
