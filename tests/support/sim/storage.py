"""Setup for attachable volumes and the out-of-service taint, on any API server.

Also an API that records requests and can fail them.
"""

import asyncio
from collections.abc import AsyncIterator
from typing import Any

from tests.support.sim.cluster import Cluster
from unmoor.model import kinds, names
from unmoor.model.core.meta import JSON, Ref
from unmoor.policy.shutdown.controller_manager import ControllerManagerOptions
from unmoor.runtime.ports import Api, ApiError
from unmoor.sim import fixtures
from unmoor.sim.apiserver import ApiServer
from unmoor.sim.apiserver.client import DirectApi
from unmoor.sim.controller import CONFLICT
from unmoor.sim.node.kubelet import HOLLOW_LABEL
from unmoor.steps.effects import Publish

FOREVER_S = 1e7


class RecordingApi(DirectApi):
    """``failing``: status codes by (verb, kind). ``stalled``: kinds whose watches hang."""

    def __init__(self, server: ApiServer) -> None:
        super().__init__(server)
        self.requests: list[tuple[str, Ref]] = []
        self.failing: dict[tuple[str, str], int] = {}
        self.stalled: set[str] = set()

    def names(self, verb: str, kind: str) -> list[str]:
        """Return the object names of the successful requests, in order."""
        return [
            ref.name
            for request_verb, ref in self.requests
            if (request_verb, ref.kind) == (verb, kind)
        ]

    def _record(self, verb: str, ref: Ref) -> Ref:
        if code := self.failing.get((verb, ref.kind)):
            raise ApiError(code, "Injected", "injected")
        self.requests.append((verb, ref))
        return ref

    async def get(self, ref: Ref) -> JSON:
        return await super().get(self._record("get", ref))

    async def create(self, ref: Ref, body: JSON, **options: Any) -> JSON:
        return await super().create(self._record("create", ref), body, **options)

    async def patch(self, ref: Ref, body: Any, **options: Any) -> JSON:
        return await super().patch(self._record("patch", ref), body, **options)

    async def delete(self, ref: Ref, *args: Any, **options: Any) -> JSON:
        return await super().delete(self._record("delete", ref), *args, **options)

    async def watch(self, resource: Any, *args: Any, **options: Any) -> AsyncIterator[Any]:
        async for event in super().watch(resource, *args, **options):
            if resource.kind in self.stalled:
                await asyncio.Event().wait()
            yield event


class RecordedCluster(Cluster):
    """Records the controllers' requests (``sent``) and events. ``options`` are their flags."""

    def __init__(self, **options: Any) -> None:
        super().__init__(wrap=lambda *_: RecordingApi(self.server))
        assert isinstance(self.ctx.api, RecordingApi)
        self.sent = self.ctx.api
        self.events: list[Publish] = []
        self.ctx.record_event = self.events.append
        self.ctx.options = ControllerManagerOptions(**options)

    def counts_by_reason(self, metric: str) -> dict[str, int]:
        """Return a counter's values by its last label, ``reason``."""
        return {
            series.split('"')[-2]: count
            for series, count in self.ctx.metrics.items()
            if series.startswith(metric)
        }

    def attached_to(self) -> list[str]:
        """The node of each VolumeAttachment."""
        return sorted(
            attachment["spec"]["nodeName"]
            for attachment in self.server.list(kinds.ATTACHMENTS).items
        )

    async def set_ready(self, node: str, status: str | None) -> None:
        conditions = [{"type": "Ready", "status": status}] if status else None
        await self.patch(kinds.NODES.ref(node), {"status": {"conditions": conditions}}, "status")


async def add_node(api: Api, name: str, **labels: str) -> None:
    """A ready hollow node with the CSI driver, whose volumes the controller manages."""
    managed = {names.CONTROLLER_MANAGED_ATTACH: "true"}
    ref, body = fixtures.manifest(
        kinds.NODES, name, labels={HOLLOW_LABEL: "true", **labels}, annotations=managed
    )
    capacity = {"cpu": "4", "memory": "16Gi", "pods": "20"}
    ready = [{"type": "Ready", "status": "True"}]
    await api.create(
        ref, body | {"status": {"capacity": capacity, "allocatable": capacity, "conditions": ready}}
    )
    drivers = [{"name": fixtures.CSI_DRIVER, "nodeID": name}]
    await api.create(*fixtures.manifest(kinds.CSI_NODES, name, {"drivers": drivers}))


async def add_volume(api: Api, name: str, claim: str, mode: str = "ReadWriteOnce") -> None:
    """A CSI volume, and a claim in ``default`` that names it."""
    size, common = {"storage": "1Gi"}, {"accessModes": [mode], "storageClassName": ""}
    csi = {"driver": fixtures.CSI_DRIVER, "volumeHandle": f"vol-{name}"}
    await api.create(
        *fixtures.manifest(kinds.VOLUMES, name, {**common, "capacity": size, "csi": csi})
    )
    spec = {**common, "volumeName": name, "resources": {"requests": size}}
    await api.create(*fixtures.manifest(kinds.PVCS, claim, spec, "default"))


async def set_taint(api: Api, name: str, effect: str | None, value: str = "nodeshutdown") -> None:
    """Add the out-of-service taint with an effect, or remove it."""
    node = await api.get(kinds.NODES.ref(name))
    taints = [
        taint for taint in node["spec"].get("taints", ()) if taint["key"] != names.OUT_OF_SERVICE
    ]
    if effect:
        taints.append({"key": names.OUT_OF_SERVICE, "value": value, "effect": effect})
    precondition = {"resourceVersion": node["metadata"]["resourceVersion"]}
    try:
        await api.patch(
            kinds.NODES.ref(name), {"metadata": precondition, "spec": {"taints": taints}}
        )
    except ApiError as error:
        if error.code != CONFLICT:
            raise
        await set_taint(api, name, effect, value)
