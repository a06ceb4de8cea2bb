"""Makes a command wait for the switchover of a leader, and backs off if none comes.

The first attempt launches its replacements, begins the drain and then requests the switchover, so
the operator finds room for whatever it restarts. The other pods stay meanwhile, since the node may
stay too. After an unanswered request, later attempts ask before they launch anything.
"""

from collections.abc import Iterator, Sequence
from datetime import datetime

from unmoor.drain.pdbs import leaders
from unmoor.drain.pdbs.leaders import LeaderPod
from unmoor.model.core.node import Node
from unmoor.model.disruption import Disruption, DisruptionPhase
from unmoor.model.duration import format_duration
from unmoor.model.failures import FailureCause
from unmoor.model.moment import MINUTE, add_seconds, rfc3339
from unmoor.model.state.snapshot import View
from unmoor.policy import backoffs
from unmoor.policy.holds.types import HoldContext
from unmoor.policy.types import Candidate
from unmoor.steps.verdict import Ends, Hold, Reason

TIMEOUT_S = 5 * MINUTE
"""A drain waits this long after its request, or after a standby has last moved."""
MAX_WAIT_S = 30 * MINUTE
"""The wait ends even if a standby keeps restarting."""
RETRY_TIMEOUT_S = 2 * MINUTE
"""No other command starts while a retry waits. A later switchover still frees the node."""
REMEDY = (
    "check that the leader's operator is running, and that it does not wait for its "
    "maintenanceWindows or for the removal of its node_readiness_label; or switch over by hand"
)


def check(ctx: HoldContext, candidate: Candidate) -> Iterator[Hold]:
    view, node, command = ctx.view, candidate.node, ctx.command
    if command is None:
        yield from _check_backoff(ctx, candidate)
        return
    if not (awaited := list_awaited(view, command, node)):
        return
    leader, since = awaited[0], leaders.get_request_time(node)
    until = since and _get_deadline(command, since, awaited)
    if since and until and ctx.moment.wall >= until:
        waited = format_duration(round((until - since).total_seconds()))
        cause = f"no switchover moved {leader.describe()} within {waited} of the request"
        yield Hold(
            Reason.NO_SWITCHOVER, cause, REMEDY, Ends.WITH_CAUSE, is_warning=True, may_wait=False
        )
        return
    kept = candidate.pods if _can_keep_pods(view, node, awaited) else [each.pod for each in awaited]
    cause = f"{leader.describe()} has not switched over yet"
    pods = tuple(pod.key for pod in kept)
    yield Hold(Reason.AWAITING_SWITCHOVER, cause, "", Ends.SOON, until, pods=pods)


def list_awaited(view: View, command: Disruption, node: Node) -> list[LeaderPod]:
    """Return the node's leaders if the command waits for their switchover in its current phase."""
    if not command.name or node.disruption != command.name:
        return []
    is_draining = command.phase is DisruptionPhase.DELETING
    is_retry = command.phase is DisruptionPhase.PENDING and bool(_list_failures(view, node))
    if not (is_draining or is_retry):
        return []
    found = leaders.list_leaders(view, view.pods_on(node.name), command.spec.method)
    return found if is_draining or not _has_standby_to_move(view, found) else []


def _can_keep_pods(view: View, node: Node, awaited: Sequence[LeaderPod]) -> bool:
    """The pods of a node that is not ready are safer elsewhere, whether or not the node stays."""
    return node.is_ready and not _has_standby_to_move(view, awaited)


def _has_standby_to_move(view: View, awaited: Sequence[LeaderPod]) -> bool:
    """An operator promotes no standby on a cordoned node, so the drains must go on until then."""
    nodes = (view.node(pod.node_name) for leader in awaited for pod in leader.standbys)
    return any(node.disruption for node in nodes if node)


def _get_deadline(command: Disruption, since: datetime, awaited: Sequence[LeaderPod]) -> datetime:
    if command.phase is DisruptionPhase.PENDING:
        return add_seconds(since, RETRY_TIMEOUT_S)
    moves = (
        time
        for leader in awaited
        for pod in leader.standbys
        for time in (pod.metadata.creation_timestamp, pod.ready_changed_at)
    )
    last_move = max([since, *filter(None, moves)])
    return min(add_seconds(last_move, TIMEOUT_S), add_seconds(since, MAX_WAIT_S))


def _list_failures(view: View, node: Node) -> list[Disruption]:
    return sorted(view.failures(FailureCause.SWITCHOVER, node.uid), key=lambda c: c.sort_key)


def _check_backoff(ctx: HoldContext, candidate: Candidate) -> Iterator[Hold]:
    """The hold ends as soon as the node has no leader, as after a switchover by hand."""
    view = ctx.view
    if not (failed := _list_failures(view, candidate.node)):
        return
    until = backoffs.get_retry_time(view, FailureCause.SWITCHOVER, failed, ctx.moment)
    if until and (found := leaders.list_leaders(view, candidate.pods, ctx.method)):
        # The next attempt fails too unless something changes, so its time is not the end.
        yield Hold(
            Reason.NO_SWITCHOVER,
            f"no switchover moved {found[0].describe()} during disruption {failed[-1].name}",
            REMEDY,
            Ends.WITH_CAUSE,
            evidence={"disruption": failed[-1].name},
            pods=(found[0].pod.key,),
            detail=f"skipped until {rfc3339(until)}",
        )
