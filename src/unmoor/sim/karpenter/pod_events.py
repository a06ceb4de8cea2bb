"""Records the pod events from which Karpenter counts a node's ``consolidateAfter``.

A pod causes one when it is bound, when it begins to terminate, and when it exits. Unlike unmoor,
Karpenter drops an event that comes within ten seconds of the recorded one.
"""

from datetime import datetime
from typing import NamedTuple

from unmoor.lifecycle.node_claim.pod_events import MIN_WRITE_INTERVAL_S, update_claim
from unmoor.model.moment import Moment
from unmoor.model.state.snapshot import View
from unmoor.steps.step import Step


class Memory(NamedTuple):
    """Whether each running pod is terminating, by UID, and the last event that was not dropped."""

    pods: dict[str, bool]
    event_at: datetime | None


def reconcile(view: View, key: str, memory: Memory | None, moment: Moment) -> Step[Memory]:
    if (claim := view.node_claim(key)) is None or claim.is_deleting:
        return Step()
    pods = {
        pod.uid: pod.is_deleting
        for node in view.nodes_by_provider_id(claim.provider_id)
        for pod in view.pods_on(node.name)
        if not (pod.is_daemon_or_static or pod.is_terminal)
    }
    known_pods, event_at = memory or Memory(pods, claim.status.last_pod_event_time)
    if pods != known_pods and not moment.is_recent(event_at, MIN_WRITE_INTERVAL_S):
        event_at = moment.wall.replace(microsecond=0)
    return update_claim(view, claim, event_at, Memory(pods, event_at), moment)
