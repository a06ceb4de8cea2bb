"""Builds the events that report a pod's move in its namespace.

``kubectl describe`` cannot show the events of a pod that is gone, so its workload gets one too. The
event recorder limits them for each workload, and those of overrides have a limit of their own.
"""

from unmoor.lifecycle.effects import Publish
from unmoor.model.core.meta import Ref
from unmoor.model.kinds import PODS
from unmoor.model.move_record import MoveKind, MoveRecord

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
    message += f"; {move.describe_overrides()}" if move.overridden else ""
    pod = Ref(PODS.kind, move.pod, move.namespace, move.uid)
    on_pod = Publish(regarding=pod, reason=POD_REASONS[action], message=message)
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
