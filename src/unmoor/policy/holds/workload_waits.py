"""Gives each workload that keeps a node a wait of its own, and says when that wait is over.

At its end, the hold gives way only if the table of ``late_pods`` would let the pod go.
"""

from collections.abc import Collection, Iterable, Iterator

from msgspec.structs import replace

from unmoor.model.core.meta import Key
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.disruption import Disruption
from unmoor.model.failures import FailureCause
from unmoor.model.kinds import PODS
from unmoor.model.message import join_clauses
from unmoor.model.state.snapshot import View
from unmoor.policy.context.candidate_cache import CandidateCache
from unmoor.policy.drain import max_wait
from unmoor.policy.drift import rollout
from unmoor.policy.holds.types import HoldContext
from unmoor.policy.pod_moves import decision, late_moves, surge, surge_eligibility
from unmoor.policy.pod_moves.late_pods import LateOutcome
from unmoor.policy.types import Candidate
from unmoor.policy.verdict import Hold, Reason

REASONS = decision.REPLICA_REASONS | {
    Reason.REPLICAS_LOST,
    Reason.SURGE_BLOCKED,
    Reason.SURGE_FAILED,
}
"""The holds that belong to the workload of their pod."""
_ROLLOUT_OUTCOMES = frozenset({LateOutcome.AWAIT_RESUME, LateOutcome.AWAIT_CANARY})


def limit(ctx: HoldContext, candidate: Candidate, holds: Iterable[Hold]) -> Iterator[Hold]:
    """Yield the holds with their deadlines, except those whose wait is over."""
    view = ctx.view
    for hold in holds:
        pod = view.all(PODS).get(hold.pods[0]) if hold.reason in REASONS and hold.pods else None
        if pod is None:
            yield from max_wait.limit(view, candidate.node, [hold], ctx.moment.wall)
        elif limited := _limit_for_workload(ctx, candidate, hold, pod):
            yield limited


def _limit_for_workload(
    ctx: HoldContext, candidate: Candidate, hold: Hold, pod: Pod
) -> Hold | None:
    view, node, now = ctx.view, candidate.node, ctx.moment.wall
    workload = late_moves.describe_workload(view, pod)
    wait_end = max_wait.get_end(view, node, now, workload)
    expected_end = wait_end or max_wait.get_expected_end(view, node)
    outcome = late_moves.forecast(ctx.build_move_context(candidate), pod, expected_end)
    # A rollout may have passed its canary by the time that the wait ends.
    if wait_end is None and (outcome.evicts or outcome in _ROLLOUT_OUTCOMES):
        limited = max_wait.add_deadline(view, node, hold, now, workload)
        if outcome.evicts or max_wait.LIMITED_BY not in limited.evidence:
            return limited
        return replace(limited, note=f"{limited.note}, if a canary has passed by then")
    if outcome.evicts or (outcome is LateOutcome.AWAIT_CANARY and _may_be_canary(view, node, hold)):
        return None
    return replace(hold, note=join_clauses(hold.note, outcome.note))


def _may_be_canary(view: View, node: Node, hold: Hold) -> bool:
    """If the workload keeps every node, only their other pods can test the template.

    Each node gets one such drain, in which the workload keeps its floor.
    """
    return hold.reason is not Reason.REPLICAS_LOST and not rollout.has_drained(view, node)


def had_ended(view: View, node: Node, pod: Pod, command: Disruption) -> bool:
    """Return whether the wait for the pod's workload was over when the command was created."""
    start = max_wait.get_start(node, late_moves.describe_workload(view, pod))
    deadline = max_wait.get_deadline(view, node, start)
    return deadline is not None and command.created_at >= deadline.replace(microsecond=0)


def find_pod_of(candidate: Candidate, owner_uids: Collection[str]) -> tuple[Key, ...]:
    """Return the key of one pod of these owners on the node, preferably a ready one."""
    owned = (p for p in candidate.pods if (p.metadata.controller or p).uid in owner_uids)
    return tuple(pod.key for pod in sorted(owned, key=lambda pod: not pod.is_ready)[:1])


def list_awaited_workloads(cache: CandidateCache, node: Node) -> set[str]:
    """Name the workloads on the node whose waits go on.

    A hold pauses for each new attempt, so a wait lasts until its workload is healthy, and has not
    cancelled a drain of this node.
    """
    view, successors = cache.view, cache.successors
    cancelled = view.failures(FailureCause.RECOVERY, node.uid)
    kept = {uid for command in cancelled for uid in command.status.excluded[node.name].owners}
    sharing = {pod.uid for pod, _ in successors.find_sharing_volumes(node)}
    return {
        late_moves.describe_workload(view, pod)
        for pod in view.pods_on(node.name)
        if pod.is_released
        or pod.uid in sharing
        or (pod.metadata.controller or pod).uid in kept
        or not successors.has_all_replicas(pod)
        or surge.list_failures(view, pod)
        or surge_eligibility.may_keep_node(view, pod)
    }
