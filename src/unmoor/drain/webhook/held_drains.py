"""Lists the drains that the webhook holds, with their causes, for ``status`` and the alerts."""

from collections.abc import Iterable, Iterator
from datetime import datetime
from typing import NamedTuple

from unmoor.drain import decision
from unmoor.drain.clients import drainers, waits
from unmoor.drain.clients.drainers import Drainer
from unmoor.drain.context import MoveContext
from unmoor.drain.facts import move_clock
from unmoor.drain.facts.floor import get_workload_floor
from unmoor.drain.messages import floors
from unmoor.drain.pdbs.pdb_checks import explain_pdb_block, get_pdbs, is_eviction_blocked
from unmoor.drain.table import MoveAction
from unmoor.drain.webhook import answer
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.message import Message
from unmoor.model.moment import Moment
from unmoor.model.state.snapshot import View
from unmoor.steps.verdict import Reason, name_row

_IGNORE_FLOORS = "accept the downtime with `unmoor drain --ignore-floors`"


class HeldDrain(NamedTuple):
    """A node whose client waits, its hard end if it has one, and the pods that are still on it.

    The ``held`` pods are those whose workloads the client is waiting for.
    """

    node: Node
    drainer: Drainer
    since: datetime
    until: datetime | None
    pods: tuple[Pod, ...]
    held: tuple[Pod, ...]


def list_held(view: View, moment: Moment) -> Iterator[HeldDrain]:
    """A node keeps its waits after a drain has emptied it, until it is uncordoned."""
    for node in view.present_nodes():
        active = {
            cause: wait
            for cause, wait in drainers.get_waits(view, node).items()
            if wait.is_held and wait.is_active(moment.wall)
        }
        if not active or (drainer := drainers.find_drainer(view, node)) is None:
            continue
        since = min(wait.since for wait in active.values())
        until = drainers.get_limits(view, node, since).hard_end
        pods = tuple(
            pod
            for pod in sorted(view.pods_on(node.name), key=lambda pod: pod.key)
            if not (pod.is_terminal or pod.is_deleting or pod.is_daemon_or_static)
        )
        held = tuple(p for p in pods if waits.ANY in active or _get_wait_key(view, p) in active)
        if held and (until is None or moment.wall < until):
            yield HeldDrain(node, drainer, since, until, pods, held)


def _get_wait_key(view: View, pod: Pod) -> str:
    floor = get_workload_floor(view, pod)
    return str(floor.workload) if floor else ""


def get_idle_s(view: View, drain: HeldDrain, moment: Moment) -> float:
    """Return the longest time for which a held workload has made no progress.

    A PDB's refusal restarts the patience, but is no progress.
    """
    stored = drainers.get_waits(view, drain.node)

    def get_progress_time(pod: Pod) -> datetime:
        wait = stored.get(_get_wait_key(view, pod))
        since = wait.since if wait else drain.since
        return max(since, move_clock.get_progress_time(view, pod, moment))

    return moment.since_s(min(map(get_progress_time, drain.held)))


def explain(ctx: MoveContext, drain: HeldDrain, *, has_webhook: bool) -> list[tuple[Pod, Message]]:
    """Say why each workload holds the drain. Those that need a user come first.

    Without the webhook, the client is ``unmoor drain``, which evicts a pod as soon as it may go.
    """
    view = ctx.view
    pods = pick_one_per_workload(view, drain.held)
    if not has_webhook:
        pods = [pod for pod in pods if is_eviction_blocked(view, pod) or not _may_go(ctx, pod)]
    found = ((pod, *_explain_pod(ctx, pod, has_webhook=has_webhook)) for pod in pods)
    return [(pod, message) for pod, _, message in sorted(found, key=lambda entry: not entry[1])]


def pick_one_per_workload(view: View, pods: Iterable[Pod]) -> list[Pod]:
    """The other pods of a workload wait for the one that is surging."""
    picked: dict[str, Pod] = {}
    for pod in sorted(pods, key=lambda pod: (not pod.is_released, not pod.is_ready)):
        picked.setdefault(_get_wait_key(view, pod), pod)
    return [*picked.values()]


def _explain_pod(ctx: MoveContext, pod: Pod, *, has_webhook: bool) -> tuple[bool, Message]:
    """Return whether the pod's wait needs a user, and its cause and remedy."""
    view, move = ctx.view, decision.decide(ctx, pod)
    is_allowed = move.action is MoveAction.EVICT
    is_left_to_pdb = is_allowed or (move.reason is Reason.PDB_BLOCKED and not move.remedy)
    if is_left_to_pdb and is_eviction_blocked(view, pod):
        return True, explain_pdb_block(view, pod, get_pdbs(view, pod))
    if is_allowed:
        cause = f"pod {'/'.join(pod.key)} may go at the client's next attempt"
        return False, Message(cause, "keep retrying")
    is_stuck = move.action is MoveAction.KEEP or bool(floors.describe_problem(ctx, pod))
    cause = name_row(answer.describe_hold(ctx, pod, move), move.row)
    escape = drainers.describe_opt_out(view, ctx.drain.node, pod) if has_webhook else _IGNORE_FLOORS
    return is_stuck, Message(cause, answer.describe_remedy(ctx, pod, move, escape))


def _may_go(ctx: MoveContext, pod: Pod) -> bool:
    return decision.decide(ctx, pod).action is MoveAction.EVICT


def is_drained_by_client(view: View, node: Node) -> bool:
    """Return whether the node has the sign of another client's drain, even if it has opted out."""
    if drainers.is_opted_out(node):
        return node.is_cordoned_or_tainted and not (node.disruption or node.is_unreachable)
    return drainers.find_drainer(view, node) not in {None, Drainer.COMMAND}


def list_stuck_pods(view: View, moment: Moment) -> Iterator[Pod]:
    """Yield the pods that outlast their grace period on a drained node, whose client waits."""
    for node in view.present_nodes():
        if not is_drained_by_client(view, node):
            continue
        for pod in view.pods_on(node.name):
            is_late = pod.is_deleting and moment.since_s(pod.stops_by) >= move_clock.FAILURE_GRACE_S
            if is_late and not pod.is_daemon_or_static:
                yield pod
