"""Beside a kubelet, how is a pod deleted, and how long is what waited for? (R73)

Times are monotonic, durations in seconds.

Must not: know phases, or give a grace period of 0, which is a force deletion.
"""

from __future__ import annotations

import math
from collections.abc import Iterable

from unmoor.lifecycle.shutdown.protocol import RETRY_S, Value
from unmoor.model.moment import Moment, doubled_s, later
from unmoor.model.node import Node
from unmoor.model.pod import Pod
from unmoor.policy.shutdown import schedule

PODS_AT_ONCE = 16
"""Each needs a connection; a TLS handshake for every pod would delay the first deletion."""
TURN_S = 0.5
"""After this a pod no longer counts among them: a failing webhook must not hold up other pods."""
REASON_LEAST_S = 2.0
FIRST_PAUSE_S = 0.2
SLOW_LIMIT_S = 15.0
"""For a request that has timed out before: a webhook that is down takes 10 s by default."""
_TRANSIENT = (408, 409, 429)
"""Request Timeout, Conflict, Too Many Requests."""
_SERVER_ERROR = 500


class Timing(Value):
    """The grace period of one pod, which runs from ``began`` however late the request is sent."""

    began: float
    grace_s: int

    @property
    def reason_until(self) -> float:
        """Until when the deletion waits for the reason to be recorded."""
        return self.began + max(REASON_LEAST_S, self.grace_s / 4)

    def requested_s(self, pod: Pod, moment: Moment) -> int:
        """The grace period of a request that is sent now.

        The API server counts it from the pod's first deletion, and makes it 1 s if it is over.
        """
        left_s = max(self.grace_s - int(moment.mono - self.began), 1)
        if pod.gone_by is None:
            return left_s
        deleted_at = later(pod.gone_by, -(pod.metadata.deletion_grace_period_seconds or 0))
        return left_s + math.ceil(moment.since_s(deleted_at))


def begin(pod: Pod, override_s: int, moment: Moment) -> Timing:
    """Start the grace period of a pod to which its phase gives ``override_s``."""
    return Timing(moment.mono, schedule.effective_grace_s(pod, override_s))


def is_retried(code: int) -> bool:
    """True for an HTTP status after which the same request may succeed."""
    return code in _TRANSIENT or code >= _SERVER_ERROR


def pause_s(retries: int, retry_after_s: float | None) -> float:
    """The wait after a failure that follows so many retries; the server's ``Retry-After`` wins."""
    return retry_after_s or doubled_s(FIRST_PAUSE_S, retries, RETRY_S)


def volumes_kept(node: Node, terminated: Iterable[Pod], spared: Iterable[Pod]) -> int:
    """How many entries of ``status.volumesInUse`` stay for the pods that are not terminated.

    The agent may not read claims, so it counts. A claim that is not attached has no entry; in
    doubt the count is too low, which costs seconds, where one too high would cost six minutes.
    """
    kept = _attachable(spared)
    freed = _attachable(terminated) - kept
    return max(min(len(kept), len(node.status.volumes_in_use) - len(freed)), 0)


def _attachable(pods: Iterable[Pod]) -> set[tuple[str, str]]:
    found = set()
    for pod in pods:
        for one in pod.spec.volumes:
            disk = one.aws_elastic_block_store or one.gce_persistent_disk or one.iscsi or one.rbd
            if one.persistent_volume_claim:
                found.add((pod.namespace, one.persistent_volume_claim.claim_name))
            elif one.ephemeral or disk:
                found.add((pod.uid, one.name))
    return found
