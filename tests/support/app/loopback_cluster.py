"""A small simulated cluster served over loopback HTTP, with injectable API failures.

``serve_cluster`` keeps it running with controllers, for a command in a subprocess.
``LoopbackCluster.run`` serves only the API, for the duration of one command in this process.
"""

import asyncio
import json
import sys
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager, suppress
from datetime import datetime
from pathlib import Path
from random import Random
from typing import Any

from click.testing import CliRunner, Result

from tests.support.builders import node_manifest
from unmoor.app.cli import main
from unmoor.cloud.catalog.instance_types import ec2_types
from unmoor.model import names
from unmoor.model.core.meta import Ref
from unmoor.model.karpenter.api import KarpenterApi
from unmoor.model.kinds import KINDS
from unmoor.model.state.snapshot import OperatorIdentity
from unmoor.runtime.clock import SystemClock
from unmoor.runtime.ports import ApiError, Query
from unmoor.sim.apiserver.client import DirectApi
from unmoor.sim.apiserver.options import ServerFeatures
from unmoor.sim.apiserver.server import ApiServer
from unmoor.sim.components import all_components
from unmoor.sim.controller import ControllerContext
from unmoor.sim.http import HttpApiServer, RequestInfo
from unmoor.sim.http.server import ServingOptions
from unmoor.sim.node.instances import InstanceController, InstanceDelays
from unmoor.sim.node.kubelet import HOLLOW_LABEL, HollowKubelets, KubeletDelays

UNMOOR = Path(sys.executable).with_name("unmoor")
FAST_KUBELET_DELAYS = KubeletDelays(
    boot_s=(0.1, 0.1), ready_s=(0.1, 0.1), start_s=(0.05, 0.1), stop_s=(0.1, 0.2)
)


class LoopbackCluster:
    """An API server, its kubeconfig and a direct client for the test."""

    def __init__(
        self, directory: Path, api: str = "v1", *, now: datetime | None = None, **features: Any
    ) -> None:
        """``now`` stops the server's clock at that time."""
        clock = SystemClock()
        self.clock = clock
        self.server = ApiServer(
            clock=lambda: now or clock.now().wall,
            features=ServerFeatures(karpenter_api=api, **features),
        )
        self.api = DirectApi(self.server)
        self.kubeconfig = directory / "kubeconfig"
        self.unserved_kinds: set[str] = set()
        self.forbidden: set[tuple[str, str]] = set()
        """Forbidden (verb, kind) pairs."""
        self.hanging_kinds: set[str] = set()
        """Kinds whose requests never get a response."""
        self.hanging_requests = 0
        self.requests: set[RequestInfo] = set()
        """The RBAC attributes of every request."""
        self.on_request: Callable[[RequestInfo], Awaitable[object]] | None = None
        """Runs before each request, and may refuse it."""
        self.before_patch: list[Callable[[], Awaitable[object]]] = []
        """Each patch first removes and runs the last of these."""

    async def intercept(self, request: RequestInfo) -> None:
        """Record the request and apply the configured failure."""
        self.requests.add(request)
        if request.kind in self.hanging_kinds:
            self.hanging_requests += 1
            await asyncio.Event().wait()
        if request.kind in self.unserved_kinds:
            raise ApiError(404, "NotFound", "the server could not find the requested resource")
        if (request.verb, request.kind) in self.forbidden:
            raise ApiError(403, "Forbidden", f"you may not {request.verb} {request.resource}")
        if self.on_request is not None:
            await self.on_request(request)
        if request.verb == "patch" and self.before_patch:
            await self.before_patch.pop()()

    @asynccontextmanager
    async def serve(self, **options: Any) -> AsyncIterator[None]:
        """Serve the API on loopback, and write the kubeconfig."""
        settings = ServingOptions(**options)
        async with HttpApiServer(
            self.server, before_request=self.intercept, settings=settings
        ) as http_server:
            self.kubeconfig.write_text(json.dumps(http_server.kubeconfig()))
            yield

    async def run(self, *args: str, **options: Any) -> Result:
        """Run one command of unmoor against this server."""
        async with self.serve(**options):
            arguments = [*args, f"--kubeconfig={self.kubeconfig}"]
            return await asyncio.to_thread(CliRunner().invoke, main, arguments)

    async def create_node(self, name: str) -> None:
        labels = {HOLLOW_LABEL: names.TRUE, names.INSTANCE_TYPE: "m5.large"}
        await self.api.create(Ref("Node", name), node_manifest(name, {"labels": labels}))

    async def create_node_claim(self, name: str, *, cluster_name: str) -> None:
        """Create a Machine, and the Provisioner "default" if it is missing."""
        if ("", "default") not in self.server.store.tables["Provisioner"].objects:
            spec: dict[str, Any] = {"providerRef": {"name": "any"}}
            node_pool = {"metadata": {"name": "default"}, "spec": spec}
            await self.api.create(Ref("Provisioner", "default"), node_pool)
        types = {"key": names.INSTANCE_TYPE, "operator": "In", "values": ["m5.large"]}
        meta = {
            "name": name,
            "labels": {names.PROVISIONER_NAME: "default"},
            "annotations": {names.MANAGED_BY: cluster_name},
        }
        body = {
            "metadata": meta,
            "spec": {"machineTemplateRef": {"name": "any"}, "requirements": [types]},
        }
        await self.api.create(Ref("Machine", name), body)

    async def create_deployment(
        self,
        name: str,
        replicas: int,
        available: int | None = None,
        volumes: Sequence[dict[str, Any]] = (),
    ) -> None:
        labels = {"app": name}
        await self.api.create(
            Ref("Deployment", name, namespace="default"),
            {
                "metadata": {"name": name, "namespace": "default"},
                "spec": {
                    "replicas": replicas,
                    "selector": {"matchLabels": labels},
                    "template": {
                        "metadata": {"labels": labels},
                        "spec": {
                            "containers": [{"name": "c", "image": "c"}],
                            "volumes": [*volumes],
                        },
                    },
                },
            },
        )
        if available is not None:
            await self.api.create(
                Ref("PodDisruptionBudget", name, namespace="default"),
                {
                    "metadata": {"name": name, "namespace": "default"},
                    "spec": {"minAvailable": available, "selector": {"matchLabels": labels}},
                },
            )

    def running_pods(self, node: str) -> list[str]:
        pods = self.server.list(KINDS["Pod"], Query(fields=f"spec.nodeName={node}")).items
        return [
            p["metadata"]["name"] for p in pods if p.get("status", {}).get("phase") == "Running"
        ]


@asynccontextmanager
async def serve_cluster(directory: Path, api: str = "v1alpha5") -> AsyncIterator[LoopbackCluster]:
    """Serve a cluster with a scheduler, controllers and hollow kubelets on loopback."""
    loopback = LoopbackCluster(directory, api)
    context = ControllerContext(loopback.api, loopback.clock, Random(0))
    context.store.identity = OperatorIdentity(api=KarpenterApi(api))
    types = {instance_type.name: instance_type for instance_type in ec2_types()}
    node_claims = InstanceController(
        context, InstanceDelays(launch_s=(0.1, 0.1), shut_down_s=(0.1, 0.1))
    )
    components = all_components(
        node_claims, HollowKubelets(context, types, FAST_KUBELET_DELAYS), loopback.server.resources
    )
    async with loopback.serve():
        components_task = asyncio.create_task(context.run(components))
        try:
            yield loopback
        finally:
            components_task.cancel()
            with suppress(asyncio.CancelledError):
                await components_task
