"""Decides whether a failed pull shows that an image can no longer be pulled.

Nodes cache images, so pods go on starting on old nodes long after an image has left its registry.
A failure therefore stands, for every pod with that image, until some node has pulled it since.
"""

from collections.abc import Iterable, Iterator
from datetime import datetime

from unmoor.drain.workloads.workload_health.pod_status import (
    get_failed_at,
    get_start_error,
    get_started_at,
    has_new_error,
)
from unmoor.model import kinds, names
from unmoor.model.core.pod import Pod
from unmoor.model.core.pod_spec import Container
from unmoor.model.moment import HOUR, MIN_TIME, Moment, add_seconds
from unmoor.model.state.snapshot import View

NEW_NODE_S = 1 * HOUR
"""A node that is older than a failure by more than this may have cached the image for a pod that
no longer exists.
"""


class ImagePulls:
    """Judges the failed pulls of one view."""

    def __init__(self, view: View, moment: Moment) -> None:
        self._view = view
        self._moment = moment
        self._is_disproved: dict[str, bool] = {}

    def find_failed(self, pod: Pod) -> Pod | None:
        """Return a pod of any owner whose lasting failure to pull would recur for this one."""
        failing = (p for image in pod.images for p in self._view.pods_failing_to_pull(image))
        lasting = (other for other in failing if not has_new_error(other, self._moment))
        # A pod with the pull policy Never has not asked the registry.
        tried = (other for other in lasting if get_start_error(other) != "ErrImageNeverPull")
        # Another namespace may merely lack the credentials, or the access to the registry.
        relevant = (p for p in tried if p.namespace == pod.namespace or _lacks_image(p))
        alike = (other for other in relevant if self._pulls_like(pod, other))
        return next((other for other in alike if not self.is_disproved(other)), None)

    def is_disproved(self, failed: Pod) -> bool:
        """Return whether the images that a pod cannot pull have been pulled since it failed."""
        if failed.uid not in self._is_disproved:
            images = failed.unpulled_images
            is_pulled = bool(images) and all(self._was_pulled(image, failed) for image in images)
            self._is_disproved[failed.uid] = is_pulled
        return self._is_disproved[failed.uid]

    def _pulls_like(self, pod: Pod, failed: Pod) -> bool:
        """Return whether the pod needs the same platform, and has no further credentials."""
        shared = failed.spec.image_pull_secrets if failed.namespace == pod.namespace else ()
        nodes = filter(None, map(self._view.node, (pod.node_name, failed.node_name)))
        architectures = {node.metadata.labels.get(names.ARCH) for node in nodes}
        return len(architectures) <= 1 and all(s in shared for s in pod.spec.image_pull_secrets)

    def _was_pulled(self, image: str, failed: Pod) -> bool:
        view = self._view
        failed_at = get_failed_at(failed)
        siblings = view.pods_owned_by((failed.metadata.controller or failed).uid)
        starts = self._list_starts(siblings, image, failed)
        if any(at > failed_at and c.image_pull_policy == "Always" for at, c in starts):
            return True
        oldest = add_seconds(failed_at, -NEW_NODE_S)
        new_nodes = (n.name for n in view.all(kinds.NODES).values() if n.created_at >= oldest)
        for name in (failed.node_name, *new_nodes):
            times = (at for at, _ in self._list_starts(view.pods_on(name), image, failed))
            if min(times, default=MIN_TIME) > failed_at:
                return True
        return False

    def _list_starts(
        self, pods: Iterable[Pod], image: str, failed: Pod
    ) -> Iterator[tuple[datetime, Container]]:
        for pod in pods:
            has_run = pod.status.phase in {"Running", "Succeeded"} and image in pod.images
            if has_run and not pod.unpulled_images and self._pulls_like(pod, failed):
                containers = (*pod.spec.init_containers, *pod.spec.containers)
                yield from ((get_started_at(pod), c) for c in containers if c.image == image)


def _lacks_image(pod: Pod) -> bool:
    statuses = (*pod.status.init_container_statuses, *pod.status.container_statuses)
    return any(s.state.waiting and s.state.waiting.is_image_missing for s in statuses)
