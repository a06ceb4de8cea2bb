"""Node and pod status patches for a graceful shutdown.

The texts are the kubelet's, and tools compare them literally. All patches are strategic merge
patches for the ``status`` subresource.
"""

from datetime import datetime

from unmoor.model.core.meta import JSON, find_condition
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.moment import rfc3339

NOT_READY_REASON = "KubeletNotReady"
NOT_READY_MESSAGE = "node is shutting down"
TERMINATED_REASON = "Terminated"
TERMINATED_MESSAGE = "Pod was terminated in response to imminent node shutdown."
DISRUPTION_REASON = "TerminationByKubelet"
REJECTED_REASON = "NodeShutdown"
REJECTED_MESSAGE = "Pod was rejected as the node is shutting down."
REJECTED_STATUS_MESSAGE = f"Pod was rejected: {REJECTED_MESSAGE}"


def is_announced_by_kubelet(node: Node) -> bool:
    ready = find_condition(node.status.conditions, "Ready")
    return ready is not None and NOT_READY_MESSAGE in ready.message


def not_ready(now: datetime) -> JSON:
    """The node's Ready condition during a shutdown."""
    ready = {
        "type": "Ready",
        "status": "False",
        "reason": NOT_READY_REASON,
        "message": NOT_READY_MESSAGE,
        "lastHeartbeatTime": rfc3339(now),
        "lastTransitionTime": rfc3339(now),
    }
    return {"status": {"conditions": [ready]}}


def rejected() -> JSON:
    """Return the status of a pod rejected at admission during a shutdown.

    No toleration, priority or owner exempts a pod.
    """
    status = {"phase": "Failed", "reason": REJECTED_REASON, "message": REJECTED_STATUS_MESSAGE}
    return {"status": status}


def stopping(pod: Pod, now: datetime) -> JSON:
    """Mark a pod that was sent SIGTERM as not ready, so that Services stop sending traffic."""
    return {"status": {"conditions": [_build_condition(pod, "Ready", "False", now)]}}


def disrupted(pod: Pod, now: datetime) -> JSON:
    """Set the reason, message and DisruptionTarget condition of a pod, but not its phase."""
    target = _build_condition(pod, "DisruptionTarget", "True", now)
    target |= {"reason": DISRUPTION_REASON, "message": TERMINATED_MESSAGE}
    status = {"reason": TERMINATED_REASON, "message": TERMINATED_MESSAGE, "conditions": [target]}
    return {"status": status}


def is_disrupted(pod: Pod) -> bool:
    target = find_condition(pod.status.conditions, "DisruptionTarget")
    return target is not None and target.message == TERMINATED_MESSAGE


def undisrupted() -> JSON:
    """Return a patch that undoes ``disrupted``, for a pod that keeps running after a cancelled
    shutdown or a reboot.
    """
    target = {"type": "DisruptionTarget", "$patch": "delete"}
    return {"status": {"reason": None, "message": None, "conditions": [target]}}


def terminated(pod: Pod, now: datetime) -> JSON:
    """Return the final status of a stopped pod: not ready, and Failed unless it succeeded."""
    status = disrupted(pod, now)["status"]
    status["phase"] = "Succeeded" if pod.status.phase == "Succeeded" else "Failed"
    for kind in ("Ready", "ContainersReady", "PodReadyToStartContainers"):
        status["conditions"].append(_build_condition(pod, kind, "False", now))
    return {"status": status}


def _build_condition(pod: Pod, kind: str, status: str, now: datetime) -> JSON:
    condition = {"type": kind, "status": status}
    before = find_condition(pod.status.conditions, kind)
    if before is None or before.status != status:
        condition["lastTransitionTime"] = rfc3339(now)
    return condition
