"""Builds the events that report a pod's move in its namespace.

``kubectl describe`` cannot show the events of a pod that is gone, so its workload gets one too. The
event recorder limits them for each workload, and those of overrides have a limit of their own.
The pod's event also has the whole record in an annotation, from which ``history --pods`` reads it.
"""

import msgspec

from unmoor.model import names
from unmoor.model.cluster import Event
from unmoor.model.core.meta import Ref
from unmoor.model.kinds import PODS
from unmoor.model.message import join_clauses
from unmoor.model.move_record import MoveKind, MoveRecord
from unmoor.steps.effects import Publish

POD_MOVED = "PodMoved"
POD_REASONS = {
    MoveKind.EVICTED: "Evicted",
    MoveKind.SURGED: "Evicted",
    MoveKind.DELETED: "Deleted",
    MoveKind.LEFT_TO_KARPENTER: "LeftToKarpenter",
}
_VERBS = {
    MoveKind.EVICTED: "evicted from node {}",
    MoveKind.SURGED: "evicted from node {} after a surge",
    MoveKind.DELETED: "deleted from node {}",
    MoveKind.LEFT_TO_KARPENTER: "left for Karpenter to remove from node {}",
}


def build_events(move: MoveRecord) -> tuple[Publish, ...]:
    action = MoveKind(move.action)
    message = f"{_VERBS[action].format(move.node)}: {move.cause}"
    message += f" ({move.command})" if move.command else ""
    message = join_clauses(message, move.describe_request(), move.describe_overrides())
    pod = Ref(PODS.kind, move.pod, move.namespace, move.uid)
    record = frozendict({names.MOVE: msgspec.json.encode(move).decode()})
    on_pod = Publish(regarding=pod, reason=POD_REASONS[action], message=message, annotations=record)
    if not move.workload:
        return (on_pod,)
    kind, _, name = move.workload.partition("/")
    on_workload = Publish(
        regarding=Ref(kind, name, move.namespace, move.workload_uid),
        reason=POD_MOVED,
        message=f"pod {move.pod} was {message}",
        is_warning=bool(move.overridden),
    )
    return on_pod, on_workload


def read_record(event: Event) -> MoveRecord | None:
    """Return the record of a pod's event, if it has a valid one.

    Any user of a namespace may create events there, so none can speak for another namespace.
    """
    try:
        move = msgspec.json.decode(event.metadata.annotations.get(names.MOVE, ""), type=MoveRecord)
    except msgspec.DecodeError:
        return None
    is_valid = move.namespace == event.namespace and move.moved_at.tzinfo and move.pod
    return move if is_valid else None
