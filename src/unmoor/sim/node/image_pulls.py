"""The kubelet's limit on image pulls, which a drain onto a fresh node often exceeds.

EKS pulls images in parallel and keeps the kubelet's default limits. A pull over the limit is not
queued: it fails with ``ErrImagePull``, and is retried with a backoff.

A node counts as having a pod's image if another pod of the same controller runs there. A pod makes
only one pull, since those of its other containers would follow after the burst.
"""

from unmoor.model.core.pod import Pod
from unmoor.sim.controller import ControllerContext, Seconds

REGISTRY_BURST, REGISTRY_PULL_QPS = 10, 5.0
MAX_BACKOFF_S = 300.0
THROTTLED_REASON, THROTTLED_MESSAGE = "ErrImagePull", "pull QPS exceeded"


class ImagePuller:
    """Keeps a token bucket for each node. Every pull succeeds unless ``is_throttled`` is set."""

    def __init__(self, ctx: ControllerContext, retry_s: Seconds) -> None:
        self._ctx, self._retry_s = ctx, retry_s
        self.is_throttled = False
        self.failed_pulls = 0
        self._buckets: dict[str, tuple[float, float]] = {}
        """By node name, the tokens that the last pull left, and its time."""
        self._backoffs: dict[str, tuple[float, float]] = {}
        """By pod UID, the length of the current backoff, and its end."""

    def pull(self, pod: Pod, now_s: float) -> float | None:
        """Start to pull the pod's image. Return None if that works, or else when to try again."""
        backoff_s, retry_at = self._backoffs.get(pod.uid, (0.0, now_s))
        if now_s < retry_at:
            return retry_at
        if not self.is_throttled or self._has_image(pod) or self._take_token(pod.node_name, now_s):
            return None
        self.failed_pulls += 1
        first_s = self._ctx.random_delay_s("pull", pod.uid, self._retry_s)
        backoff_s = min(2 * backoff_s or first_s, MAX_BACKOFF_S)
        self._backoffs[pod.uid] = (backoff_s, now_s + backoff_s)
        return now_s + backoff_s

    def has_failed(self, pod: Pod) -> bool:
        return pod.uid in self._backoffs

    def forget_pod(self, pod: Pod) -> None:
        self._backoffs.pop(pod.uid, None)

    def forget_node(self, name: str) -> None:
        self._buckets.pop(name, None)

    def _has_image(self, pod: Pod) -> bool:
        owner = pod.metadata.controller
        return owner is not None and any(
            other.status.phase == "Running" and other.metadata.controller == owner
            for other in self._ctx.store.pods_on(pod.node_name)
        )

    def _take_token(self, node_name: str, now_s: float) -> bool:
        tokens, counted_at = self._buckets.get(node_name, (REGISTRY_BURST, now_s))
        tokens = min(tokens + (now_s - counted_at) * REGISTRY_PULL_QPS, REGISTRY_BURST)
        if tokens < 1:
            return False
        self._buckets[node_name] = (tokens - 1, now_s)
        return True
