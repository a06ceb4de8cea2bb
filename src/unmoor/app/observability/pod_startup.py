"""Measures the time from a pod's creation until it first becomes ready."""

from typing import Any

from unmoor.app.observability.metrics import Metrics
from unmoor.model.core.pod import Pod
from unmoor.model.kinds import PODS
from unmoor.runtime.ports import Clock

METRIC = "pods_startup_time_seconds"


class PodStartupObserver:
    """Listens to the store and times the startup of pods that were first seen as Pending."""

    def __init__(self, metrics: Metrics, clock: Clock) -> None:
        self._metrics = metrics
        self._clock = clock
        self._starting: set[str] = set()
        """The UIDs of the pods that have not been ready yet."""

    def __call__(self, kind: str, old: Any | None, new: Any | None) -> None:
        if kind != PODS.kind:
            return
        if old is not None and (new is None or new.uid != old.uid):
            self._starting.discard(old.uid)
        if new is not None:
            self._on_pod_change(new, is_new=old is None)

    def _on_pod_change(self, pod: Pod, *, is_new: bool) -> None:
        if is_new and pod.status.phase == "Pending":
            self._starting.add(pod.uid)
        elif pod.uid in self._starting and (pod.is_ready or pod.is_terminal):
            self._starting.discard(pod.uid)
            created = pod.metadata.creation_timestamp
            if pod.is_ready and created is not None:
                duration_s = (self._clock.now().wall - created).total_seconds()
                self._metrics.observe(METRIC, {}, max(duration_s, 0.0))  # The clocks may differ.
