"""Decides whether room can be expected for a new pod that is unschedulable.

An autoscaler shows its reaction to such a pod only with an event. Events of pods are too many to
watch, so a drain that waits for room lists those of the one pod.
"""

from collections.abc import Iterable

from unmoor.drain.context import MoveContext
from unmoor.drain.facts import patience
from unmoor.drain.facts.floor import get_workload_floor
from unmoor.model.config.settings import CORDON_WAIT
from unmoor.model.core.pod import Pod
from unmoor.model.kinds import NODE_CLAIMS, object_ref
from unmoor.model.memo import memoize
from unmoor.model.moment import MINUTE, Moment
from unmoor.model.state.observations import QueryKind
from unmoor.model.state.snapshot import View
from unmoor.steps.effects import Observe

REACTION_S = 45.0
"""cluster-autoscaler and Karpenter react to an unschedulable pod within about ten seconds."""
MAX_JOIN_S = 15 * MINUTE
"""Both give up on a node that has not joined by then."""
POLL_S = 10.0
_REACTIONS = frozenset({"TriggeredScaleUp", "Nominated"})


def is_ruled_out(ctx: MoveContext, pod: Pod) -> bool:
    """A user who has set the patience knows how long room takes, so that value applies as it is."""
    view, moment = ctx.view, ctx.moment
    if view.settings.is_set(CORDON_WAIT) or (pending := _find_unschedulable(view, pod)) is None:
        return False
    starts = (pending.created_at, patience.get_start(ctx, pod) or moment.wall)
    if any(moment.is_recent(start, REACTION_S) for start in starts):
        return False
    is_preempting = bool(pending.status.nominated_node_name)
    return not (is_preempting or _has_reaction(view, pending) or _is_node_joining(view, moment))


def list_queries(ctx: MoveContext, pods: Iterable[Pod]) -> tuple[Observe, ...]:
    """Return the queries for the events of the new pods for which these pods wait."""
    if not ctx.drain.may_return:
        return ()
    queries = {}
    for pending in filter(None, (_find_unschedulable(ctx.view, pod) for pod in pods)):
        seen = ctx.view.observation(QueryKind.POD_EVENTS, pending.uid)
        if seen is None or ctx.moment.mono >= seen.retry_at(POLL_S):
            ref = object_ref(pending)
            queries[ref] = Observe(kind=QueryKind.POD_EVENTS, subject=pending.uid, ref=ref)
    return tuple(queries.values())


def _find_unschedulable(view: View, pod: Pod) -> Pod | None:
    """Return the newest pod of the pod's workload that fits on no node."""
    floor = get_workload_floor(view, pod)
    unready = floor.workload.list_unready(view) if floor else ()
    pending = (other for other in unready if other.is_unschedulable and not other.is_deleting)
    return max(pending, key=lambda other: (other.created_at, other.name), default=None)


def _has_reaction(view: View, pending: Pod) -> bool:
    """If the events cannot be listed, an autoscaler may have reacted."""
    seen = view.observation(QueryKind.POD_EVENTS, pending.uid)
    return seen is not None and (seen.result is None or not _REACTIONS.isdisjoint(seen.result))


@memoize()
def _is_node_joining(view: View, moment: Moment) -> bool:
    claims = (claim for claim in view.all(NODE_CLAIMS).values() if not claim.is_initialized)
    if any(moment.is_recent(claim.created_at, MAX_JOIN_S) for claim in claims):
        return True
    return any(
        not node.is_ready or moment.is_recent(node.ready_changed_at, REACTION_S)
        for node in view.present_nodes()
        if moment.is_recent(node.created_at, MAX_JOIN_S)
    )
