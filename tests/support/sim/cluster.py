"""An embedded cluster in virtual time that runs only the controllers a test names."""

import asyncio
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager
from random import Random
from typing import Any

from tests.support.builders import node_manifest
from tests.support.virtual_time import until
from unmoor.cloud.catalog.instance_types import ec2_types
from unmoor.cloud.simulated.provider import SimulatedCloud
from unmoor.model import kinds
from unmoor.model.core.meta import JSON, Ref
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.kinds import Resource, to_core
from unmoor.runtime.ports import Api, ApiError, DeleteOptions, Query
from unmoor.sim import virtual_time
from unmoor.sim.apiserver import LENIENT, ApiServer, ServerFeatures
from unmoor.sim.apiserver.client import DirectApi
from unmoor.sim.controller import ControllerContext, SimController
from unmoor.sim.node.kubelet import HOLLOW_LABEL

TYPES_BY_NAME = {instance_type.name: instance_type for instance_type in ec2_types()}
DEFAULT_TIMEOUT_S = 3600.0


class Cluster:
    """Actions and queries for a controller test."""

    def __init__(
        self,
        seed: int = 0,
        wrap: Callable[[Api, virtual_time.VirtualClock], Api] | None = None,
        *,
        workers: int = 1,
        features: ServerFeatures = LENIENT,
    ) -> None:
        self.clock = virtual_time.VirtualClock()
        self.server = ApiServer(clock=self.clock.wall, seed=seed, features=features)
        self.api: Api = DirectApi(self.server)
        wrapped = wrap(self.api, self.clock) if wrap else self.api
        self.ctx = ControllerContext(wrapped, self.clock, Random(seed), workers=workers)
        self.cloud = SimulatedCloud(self.api)

    @asynccontextmanager
    async def run_controllers(self, *controllers: SimController) -> AsyncIterator[None]:
        """Run these controllers; a crash is re-raised on exit."""
        task = asyncio.create_task(self.ctx.run(controllers))
        try:
            yield
        finally:
            task.cancel()
            (result,) = await asyncio.gather(task, return_exceptions=True)
        if isinstance(result, Exception):
            raise result

    @property
    def now_s(self) -> float:
        return self.clock.now().mono

    async def wait(self, seconds: float) -> None:
        """Let virtual time pass."""
        await self.clock.sleep(seconds)

    async def until(self, probe: Callable[[], Any], within_s: float = DEFAULT_TIMEOUT_S) -> Any:
        """Wait until ``probe`` is truthy, and return its value."""
        return await until(self.server, probe, within_s)

    async def create(self, resource: Resource[Any], name: str, spec: JSON, **metadata: Any) -> JSON:
        namespace = "default" if resource.is_namespaced else ""
        meta = {"name": name, **({"namespace": namespace} if namespace else {}), **metadata}
        body = {"apiVersion": resource.api_version, "kind": resource.kind, "metadata": meta}
        return await self.api.create(resource.ref(name, namespace), {**body, "spec": spec})

    async def add_node(self, name: str, cpu: str = "4", **labels: str) -> None:
        """Create a ready hollow node."""
        capacity = {"cpu": cpu, "memory": "16Gi", "pods": "20"}
        meta = {"labels": {HOLLOW_LABEL: "true", **labels}}
        ready = [{"type": "Ready", "status": "True"}]
        body = node_manifest(name, meta, capacity=capacity, conditions=ready)
        await self.api.create(kinds.NODES.ref(name), body)
        # The server adds the not-ready taint to every new node.
        await self.patch(kinds.NODES.ref(name), {"spec": {"taints": None}})

    async def add_pod(self, name: str, node: str = "", app: str = "", **options: Any) -> None:
        template = pod_template(app or name, **options)
        spec = {**template["spec"], **({"nodeName": node} if node else {})}
        await self.create(kinds.PODS, name, spec, **template["metadata"])

    async def patch(self, ref: Ref, body: JSON, subresource: str = "") -> None:
        await self.api.patch(ref, body, subresource=subresource)

    async def delete(self, ref: Ref, grace_s: int | None = None) -> None:
        await self.api.delete(ref, DeleteOptions(grace_s=grace_s))

    def find(self, ref: Ref) -> JSON | None:
        try:
            return self.server.get(ref)
        except ApiError:
            return None

    def status(self, resource: Resource[Any], name: str) -> JSON:
        namespace = "default" if resource.is_namespaced else ""
        status: JSON = (self.find(resource.ref(name, namespace)) or {}).get("status") or {}
        return status

    def node(self, name: str) -> Node | None:
        return self.ctx.store.node(name)

    def pod(self, name: str) -> Pod | None:
        return self.ctx.store.get(kinds.PODS, name, "default")

    def pods(self, app: str = "") -> Sequence[Pod]:
        return [
            pod
            for pod in self.ctx.store.sorted(kinds.PODS)
            if not app or pod.metadata.labels.get("app") == app
        ]

    def running(self, app: str) -> list[str]:
        return [pod.name for pod in self.pods(app) if pod.is_ready and not pod.is_deleting]

    async def list_objects(self, resource: Resource[Any], labels: str = "") -> Sequence[Any]:
        return tuple(map(to_core, (await self.api.list(resource, Query(labels=labels))).items))


def pod_template(
    app: str, *, cpu: str = "100m", annotations: dict[str, str] | None = None, **spec: Any
) -> JSON:
    container = {
        "name": "main",
        "image": "none",
        "resources": {"requests": {"cpu": cpu, "memory": "64Mi"}},
    }
    return {
        "metadata": {"labels": {"app": app}, "annotations": annotations or {}},
        "spec": {"containers": [container], **spec},
    }


def workload(app: str, replicas: int | None = None, **template: Any) -> JSON:
    """The spec of a Deployment, ReplicaSet, StatefulSet or DaemonSet."""
    spec: JSON = {
        "selector": {"matchLabels": {"app": app}},
        "template": pod_template(app, **template),
    }
    return spec if replicas is None else {**spec, "replicas": replicas}
