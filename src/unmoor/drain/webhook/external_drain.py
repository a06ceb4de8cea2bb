"""Describes a drain that another client runs, from its requests and from the marks on its node."""

from unmoor.drain.clients import drainers, waits
from unmoor.drain.clients.drainers import Drainer
from unmoor.drain.context import MoveContext, NodeDrain
from unmoor.model.core.pod import Pod
from unmoor.model.moment import Moment
from unmoor.model.state.observations import QueryKind
from unmoor.model.state.snapshot import View

GIVE_UP_S = 30.0
"""A client has given up on a pod after this long. Cluster API retries slowest, every 20 seconds."""


def build_context(view: View, drain: NodeDrain, moment: Moment, username: str = "") -> MoveContext:
    """Add the client's waits and this user's limits to a drain that has not started."""
    node = drain.node
    current = waits.resume(drainers.get_waits(view, node), moment.wall)
    since = min((wait.since for wait in current.values()), default=moment.wall)
    limits = drainers.get_limits(view, node, since, username)
    drain = drain._replace(
        started=since,
        left_s=(limits.hard_end - moment.wall).total_seconds() if limits.hard_end else None,
        max_grace_s=limits.max_grace_s,
        client_patience=limits.patience,
        waits=current,
        may_return=drainers.find_drainer_for_user(view, node, username) is Drainer.CORDON,
    )
    return MoveContext(view, drain, moment)


def is_awaited(view: View, pod: Pod, moment: Moment) -> bool:
    """Return whether a client that was refused is still trying to evict the pod."""
    if (refusal := view.observation(QueryKind.REFUSED_EVICTION, pod.uid)) is None:
        return False
    admission = view.observation(QueryKind.ADMITTED_EVICTION, pod.uid) or refusal
    return moment.mono < max(refusal.at.mono, admission.at.mono) + GIVE_UP_S
