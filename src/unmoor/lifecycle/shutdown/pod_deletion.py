"""Grace periods, retries and limits for the node agent's pod deletions.

Times are monotonic, durations in seconds. The grace period is never 0, which would be a force
deletion.
"""

import math
from collections.abc import Iterable

from unmoor.lifecycle.shutdown.protocol import RETRY_S, FrozenValue
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.moment import Moment, add_seconds, exponential_delay_s
from unmoor.policy.shutdown import schedule

MAX_CONCURRENT_PODS = 16
"""Each pod in progress needs a connection, and a TLS handshake per pod would delay the first
deletion.
"""
SLOT_TIMEOUT_S = 0.5
"""After this long, a pod stops counting towards MAX_CONCURRENT_PODS, so that a failing webhook does
not hold up other pods.
"""
MIN_REASON_WAIT_S = 2.0
MIN_BACKOFF_S = 0.2
SLOW_REQUEST_TIMEOUT_S = 15.0
"""The timeout for a request that has timed out before. It exceeds a webhook's default of 10 s."""
_TRANSIENT = (408, 409, 429)
"""These are Request Timeout, Conflict and Too Many Requests."""
_SERVER_ERROR = 500


class PodGracePeriod(FrozenValue):
    """A pod's grace period, which runs from ``started_at`` however late the request is sent."""

    started_at: float
    grace_s: int

    @property
    def reason_until(self) -> float:
        """Until when the deletion waits for the shutdown reason to be written to the pod's
        status.
        """
        # The wait takes a quarter of the grace period, which leaves the rest to the pod.
        return self.started_at + max(MIN_REASON_WAIT_S, self.grace_s / 4)

    def requested_s(self, pod: Pod, moment: Moment) -> int:
        """Return the grace period to put in a delete request that is sent now.

        The API server counts it from the pod's first deletion, and makes it 1 s if it has already
        run out.
        """
        left_s = max(self.grace_s - int(moment.mono - self.started_at), 1)
        if pod.gone_by is None:
            return left_s
        deleted_at = add_seconds(pod.gone_by, -(pod.metadata.deletion_grace_period_seconds or 0))
        return left_s + math.ceil(moment.since_s(deleted_at))


def begin(pod: Pod, override_s: int, moment: Moment) -> PodGracePeriod:
    return PodGracePeriod(moment.mono, schedule.get_effective_grace_s(pod, override_s))


def is_retryable(code: int) -> bool:
    return code in _TRANSIENT or code >= _SERVER_ERROR


def backoff_s(retries: int, retry_after_s: float | None) -> float:
    return retry_after_s or exponential_delay_s(MIN_BACKOFF_S, retries, RETRY_S)


def count_remaining_volumes(node: Node, terminated: Iterable[Pod], spared: Iterable[Pod]) -> int:
    """Count the ``status.volumesInUse`` entries that belong to pods that keep running.

    The agent may not read PVCs, so it cannot match entries to pods by name, and an unattached PVC
    has no entry. The count errs low, which only makes the shutdown wait a few seconds longer. Too
    high a count would leave a volume mounted, and Kubernetes takes six minutes to force-detach it.
    """
    kept = _attachable_volumes(spared)
    freed = _attachable_volumes(terminated) - kept
    return max(min(len(kept), len(node.status.volumes_in_use) - len(freed)), 0)


def _attachable_volumes(pods: Iterable[Pod]) -> set[tuple[str, str]]:
    volumes = set()
    for pod in pods:
        for volume in pod.spec.volumes:
            disk = (
                volume.aws_elastic_block_store
                or volume.gce_persistent_disk
                or volume.iscsi
                or volume.rbd
            )
            if volume.persistent_volume_claim:
                volumes.add((pod.namespace, volume.persistent_volume_claim.claim_name))
            elif volume.ephemeral or disk:
                volumes.add((pod.uid, volume.name))
    return volumes
