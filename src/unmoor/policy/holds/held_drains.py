"""Applies the decision on a pod's move to a command's nodes, which can stay until deleted."""

from collections import Counter
from collections.abc import Iterator

from unmoor.drain import decision, pods
from unmoor.drain.context import MoveContext, NodeDrain
from unmoor.drain.deadlines import drain_deadline, forced_drain
from unmoor.drain.deadlines.rollout_deadline import is_still_protected
from unmoor.drain.facts import (
    availability,
    batches,
    last_replica,
    leaving_nodes,
    load_balancers,
    voluntary_drain,
)
from unmoor.drain.facts.floor import get_floor_if_limiting
from unmoor.drain.pdbs import leaders, pdb_advice, pdb_bypass, pdb_checks
from unmoor.drain.pod_move import PodMove
from unmoor.drain.surges import optional_surge, surge, surge_failure
from unmoor.drain.table import MoveAction
from unmoor.drain.workloads import workload_health
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.disruption import Disruption, DisruptionPhase
from unmoor.model.kinds import PDBS
from unmoor.model.message import join_clauses
from unmoor.model.moment import Moment
from unmoor.model.state.snapshot import View
from unmoor.policy import drains
from unmoor.policy.schedules import drain_timing
from unmoor.steps.verdict import Method, Reason, Verdict


def build_drain(view: View, command: Disruption, node: Node, moment: Moment) -> NodeDrain:
    deadline = forced_drain.get_deadline(view, node)
    return drains.build_drain(view, node, command.spec.method, moment, command)._replace(
        started=command.status.phase_since or moment.wall,
        moved=command.moved,
        left_s=deadline.get_remaining_s(moment.wall),
        max_grace_s=deadline.max_grace_s,
    )


def build_context(view: View, command: Disruption, node: Node, moment: Moment) -> MoveContext:
    return MoveContext(view, build_drain(view, command, node, moment), moment)


def list_moves(ctx: MoveContext) -> Iterator[tuple[Pod, PodMove]]:
    """Decide on each pod that the drain has yet to evict, as if it were the next."""
    for pod in ctx.view.pods_on(ctx.drain.node.name):
        if not (pod.is_deleting or pod.is_terminal or pod.is_daemon_or_static):
            yield pod, decision.decide(ctx, pod)


def check_surges(view: View, command: Disruption, node: Node, moment: Moment) -> Verdict | None:
    """Return a verdict if a failed surge cancels the node's drain, even a forced one."""
    if voluntary_drain.get_draining_command(view, node) is None:
        return None
    ctx = build_context(view, command, node, moment)
    running = (pod for pod in view.pods_on(node.name) if not pod.is_deleting)
    failing = (pod for pod in running if decision.get_facts(ctx, pod).surge_has_failed)
    moves = ((pod, decision.decide(ctx, pod)) for pod in failing)
    timed_out = ((pod, move) for pod, move in moves if move.action is MoveAction.KEEP)
    failed = [(pod, move) for pod, move in timed_out if move.reason is Reason.SURGE_FAILED]
    if not failed:
        return None
    kept, cause = [pod for pod, _ in failed], join_clauses(failed[0][1].cause, failed[0][1].note)
    return surge_failure.build_failure_verdict(view, node, kept, Method.TERMINATION, cause)


def can_cancel(view: View, command: Disruption, node: Node, moment: Moment) -> bool:
    """Return whether the node's drain is not forced, and nothing else removes the node."""
    method, since = command.spec.method, command.status.phase_since or moment.wall
    return not (
        forced_drain.is_forced(view, node, method, since) or leaving_nodes.is_leaving(view, node)
    )


def delays_deletion(view: View, command: Disruption, node: Node, moment: Moment) -> bool:
    """Return whether the node is drained before its deletion, so that a pod can still keep it.

    A deleted node cannot stay, and usually waits for nothing but a last replica.
    """
    ctx = build_context(view, command, node, moment)
    # A pod with a long grace period leaves early, which must not end the waits of its neighbours.
    if ctx.is_leaving or (ctx.drain.left_s is not None and ctx.drain.left_s <= 0):
        return False
    is_cancellable = can_cancel(view, command, node, moment)
    if is_cancellable and _may_need_to_wait(view, command, node, moment):
        return True
    if is_cancellable and leaders.list_leaders(view, view.pods_on(node.name), command.spec.method):
        return True
    is_due = _must_start_deadline(view, command, node, moment)
    for pod, move in list_moves(ctx):
        is_kept = move.reason in {Reason.LAST_REPLICA, Reason.PODS_CANNOT_START}
        if pod.is_released or (is_kept and is_cancellable and move.action is not MoveAction.EVICT):
            return True
        if availability.has_returned(pod, command):
            continue
        floor = decision.get_facts(ctx, pod).floor
        is_limited = floor and (floor.may_wait or optional_surge.may_be_needed(view, pod, floor))
        may_wait = is_limited and not ctx.drain.must_stop_waiting(pod)
        if not is_due and (may_wait or not (is_kept or move.action is MoveAction.EVICT)):
            return True
    # The deletion takes the node out of its load balancers, so its targets go first.
    return not is_due and any(
        not _is_new(pod, command) for pod in list_reachable_targets(view, node)
    )


def needs_floors_after_deletion(
    view: View, command: Disruption, node: Node, moment: Moment
) -> bool:
    """A PDB that enforces a floor does not delay the deletion, but it can be removed later."""
    guarded = (
        p for p in view.pods_on(node.name) if not p.is_deleting and pdb_checks.get_pdbs(view, p)
    )
    floors = filter(None, (get_floor_if_limiting(view, pod) for pod in guarded))
    return any(floor.pods > 1 for floor in floors) or _must_start_deadline(
        view, command, node, moment
    )


def _must_start_deadline(view: View, command: Disruption, node: Node, moment: Moment) -> bool:
    """A drain deadline counts from the deletion, so a stalled drain must not put that off."""
    if not (command.stall and can_cancel(view, command, node, moment)):
        return False
    return drain_deadline.get_allowed_duration_s(view, node, moment) is not None


def list_reachable_targets(view: View, node: Node) -> list[Pod]:
    """Return the replicas that clients could no longer reach if the node left load balancers."""
    return [
        pod
        for pod in view.pods_on(node.name)
        if load_balancers.is_local_target(view, pod) and not load_balancers.is_excluded(node)
        if workload_health.is_serving(view, pod) and not last_replica.was_evicted(view, pod)
        if pod.is_released or last_replica.get_protected_workload(view, pod)
    ]


def may_leave_load_balancers(view: View, command: Disruption, node: Node, moment: Moment) -> bool:
    """Return whether all the node's targets could be evicted now, without any downtime."""
    if not (targets := list_reachable_targets(view, node)):
        return True
    windowed = drain_timing.list_windowed_pods(view, command, node, moment.wall)
    if any(cause and pod in targets for pod, cause in windowed) or _exceeds_pdb(view, targets):
        return False
    ctx = build_context(view, command, node, moment)
    for pod in targets:
        if is_still_protected(view, pod, moment) or batches.goes_down(view, pod):
            return False
        if decision.decide(ctx, pod).action is not MoveAction.EVICT:
            return False
        ctx.evicting.append(pod)
    return True


def _exceeds_pdb(view: View, evicted: list[Pod]) -> bool:
    """Return whether these evictions exceed a PDB.

    A PDB that selects only a leader is ignored, because its operator fails over only after the
    drain is announced.
    """
    used = Counter(
        pdb.key
        for pod in evicted
        for pdb in pdb_checks.get_consumed_pdbs(view, pod)
        if not (pdb_advice.selects_leader(view, pod, pdb) or pdb_bypass.is_allowed(view, pod))
    )
    return any(
        count > view.all(PDBS)[key].status.disruptions_allowed for key, count in used.items()
    )


def _may_need_to_wait(view: View, command: Disruption, node: Node, moment: Moment) -> bool:
    """Return whether a pod's window or another domain could still stop the drain.

    Such a wait must come before the deletion, or a user could not end it by deleting the node.
    """
    windowed = drain_timing.list_windowed_pods(view, command, node, moment.wall)
    # A pod that keeps returning to the cordoned node would otherwise be evicted without end.
    if any(cause or not _is_new(pod, command) for pod, cause in windowed):
        return True
    if drain_timing.get_command_domain(view, command, node, moment.wall) is None:
        return False
    left = pods.filter_evictable(view.pods_on(node.name), moment, pods.get_stuck_timeouts(view))
    return any(not (pod.is_deleting or _is_new(pod, command)) for pod in left)


def _is_new(pod: Pod, command: Disruption) -> bool:
    """Return whether the pod was created during the command's drain."""
    created_at, since = pod.metadata.creation_timestamp, command.status.phase_since
    is_draining = command.phase is DisruptionPhase.DELETING
    return bool(is_draining and created_at and since and created_at >= since.replace(microsecond=0))


def has_begun(view: View, command: Disruption, node: Node) -> bool:
    is_draining = node.has_drain_signal or bool(surge.list_released(view, node.name))
    return command.phase is DisruptionPhase.DELETING and is_draining
