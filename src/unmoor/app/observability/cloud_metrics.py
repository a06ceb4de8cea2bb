"""A cloud provider wrapper that records call durations and errors."""

from collections.abc import Awaitable

from unmoor.app.observability.metrics import Metrics
from unmoor.model.cloudprovider.types import CloudInstance, InstanceType, LaunchRequest
from unmoor.model.karpenter.discovery import Selection, SelectorTerms
from unmoor.runtime.ports import Clock, Cloud, CloudError, Unreachable

CONTROLLER = "unmoor"
"""The value of the ``controller`` label.

Karpenter sets it to the calling controller, but unmoor makes all cloud calls from one place.
"""


class MeteredCloud:
    """Forwards every call unchanged and records its duration."""

    def __init__(self, cloud: Cloud, metrics: Metrics, clock: Clock) -> None:
        self.scheme = cloud.scheme
        self._cloud = cloud
        self._metrics = metrics
        self._clock = clock

    async def create(self, request: LaunchRequest) -> CloudInstance:
        return await self._measure("Create", self._cloud.create(request))

    async def get(self, provider_id: str) -> CloudInstance:
        return await self._measure("Get", self._cloud.get(provider_id))

    async def list(self, cluster: str) -> tuple[CloudInstance, ...]:
        return await self._measure("List", self._cloud.list(cluster))

    async def terminate(self, provider_id: str) -> None:
        await self._measure("Delete", self._cloud.terminate(provider_id))

    async def instance_types(self) -> tuple[InstanceType, ...]:
        return await self._measure("GetInstanceTypes", self._cloud.instance_types())

    async def discover(self, terms: SelectorTerms) -> Selection:
        return await self._measure("Discover", self._cloud.discover(terms))

    async def _measure[T](self, method: str, call: Awaitable[T]) -> T:
        labels = {"controller": CONTROLLER, "method": method, "provider": self.scheme}
        started_s = self._clock.now().mono
        try:
            return await call
        except (CloudError, Unreachable) as error:
            kind = error.kind if isinstance(error, CloudError) else "unreachable"
            self._metrics.observe("cloudprovider_errors_total", {**labels, "error": kind})
            raise
        finally:
            duration_s = self._clock.now().mono - started_s
            self._metrics.observe("cloudprovider_duration_seconds", labels, duration_s)
