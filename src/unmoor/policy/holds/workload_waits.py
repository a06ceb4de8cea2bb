"""Gives each workload that keeps a node a wait of its own, and says when that wait is over.

At its end, the hold gives way only if ``drain.table`` would let the pod go.
"""

from collections.abc import Collection, Iterable, Iterator
from datetime import datetime

from msgspec.structs import replace

from unmoor.drain import decision, table
from unmoor.drain.clients import waits
from unmoor.drain.context import MoveContext
from unmoor.drain.deadlines import forced_drain
from unmoor.drain.facts import move_clock
from unmoor.drain.facts.floor import describe_workload
from unmoor.drain.facts.pod_facts import GivenFacts
from unmoor.drain.messages import rulings
from unmoor.drain.messages.rulings import Obstacle
from unmoor.drain.surges import surge, surge_eligibility
from unmoor.drain.table import MoveAction
from unmoor.drain.workloads.workload_health import StartFailure
from unmoor.model.core.meta import Key
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.disruption import Disruption
from unmoor.model.failures import FailureCause
from unmoor.model.kinds import PODS
from unmoor.model.message import join_clauses
from unmoor.model.moment import MIN_TIME
from unmoor.model.state.snapshot import View
from unmoor.policy import drains, max_wait
from unmoor.policy.context.candidate_cache import CandidateCache
from unmoor.policy.drift import rollout
from unmoor.policy.holds.types import HoldContext
from unmoor.policy.types import Candidate
from unmoor.steps.verdict import Hold, Reason

REASONS = decision.REPLICA_REASONS | {
    Reason.REPLICAS_LOST,
    Reason.SURGE_BLOCKED,
    Reason.SURGE_FAILED,
}
"""The holds that belong to the workload of their pod."""
_ROLLOUT_OBSTACLES = frozenset({Obstacle.HALT, Obstacle.CANARY})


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
    moves, workload = _build_context(ctx, node, hold, pod), describe_workload(view, pod)
    given = GivenFacts(earlier_failure=StartFailure(hold.cause))
    facts = decision.get_facts(moves, pod, given)
    obstacle, has_ended = rulings.find_obstacle(facts), table.has_wait_expired(facts)
    if obstacle is Obstacle.CANARY and _may_be_canary(view, node, hold):
        facts = decision.get_facts(moves, pod, given._replace(may_be_canary=True))
    if table.decide(facts).action is not MoveAction.KEEP:
        return None
    has_period = forced_drain.get_grace_period_s(view, node) is not None
    if obstacle is None or has_period:
        return max_wait.add_deadline(view, node, hold, now, workload, _get_restart(moves, pod))
    # A rollout may have passed its canary by the time that the wait ends.
    if obstacle in _ROLLOUT_OBSTACLES and not has_ended:
        limited = max_wait.add_deadline(view, node, hold, now, workload, _get_restart(moves, pod))
        if max_wait.LIMITED_BY not in limited.evidence:
            return limited
        return replace(limited, note=f"{limited.note}, if a canary has passed by then")
    return replace(hold, note=join_clauses(hold.note, obstacle.note))


def _build_context(ctx: HoldContext, node: Node, hold: Hold, pod: Pod) -> MoveContext:
    """A short patience would end every backoff at once, so only the announced wait ends those."""
    view, workload = ctx.view, describe_workload(ctx.view, pod)
    is_backoff = hold.reason not in decision.REPLICA_REASONS
    is_endless = is_backoff and not max_wait.has_timed_out(view, node, ctx.moment.wall, workload)
    drain = drains.build_drain(view, node, ctx.method, ctx.moment)
    return ctx.to_move_context(drain._replace(is_endless=is_endless))


def _get_restart(moves: MoveContext, pod: Pod) -> datetime:
    """A new replica restarts the patience, but does not put off a hard end."""
    if forced_drain.get_grace_period_s(moves.view, moves.drain.node) is not None:
        return MIN_TIME
    return move_clock.get_progress_time(moves.view, pod, moves.moment)


def _may_be_canary(view: View, node: Node, hold: Hold) -> bool:
    """If the workload keeps every node, only their other pods can test the template.

    Each node gets one such drain, in which the workload keeps its floor.
    """
    return hold.reason is not Reason.REPLICAS_LOST and not rollout.has_drained(view, node)


def had_ended(view: View, node: Node, pod: Pod, command: Disruption) -> bool:
    """Return whether the wait for the pod's workload was over when the command was created."""
    start = waits.get_start(node, describe_workload(view, pod))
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
        describe_workload(view, pod)
        for pod in view.pods_on(node.name)
        if pod.is_released
        or pod.uid in sharing
        or (pod.metadata.controller or pod).uid in kept
        or not successors.has_all_replicas(pod)
        or surge.list_failures(view, pod)
        or surge_eligibility.may_keep_node(view, pod)
    }
