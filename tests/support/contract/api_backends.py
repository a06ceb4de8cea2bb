"""Backends and helpers for the Kubernetes API contract tests.

A backend is an ``Api``, and tests never check which one they have: `direct` is the embedded server
in process, `http` is the same over HTTPS, and `real` is kube-apiserver. A test that fails on `real`
is wrong by definition.
"""

import asyncio
import contextlib
import functools
import itertools
import random
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Iterator
from contextlib import AbstractAsyncContextManager as Opened
from datetime import UTC, datetime
from typing import Any

import pytest

from tests.support.builders import V1ALPHA5_KINDS, node_manifest, pod_manifest
from tests.support.controlplane import ControlPlane
from tests.support.real_time import TIMEOUT_S, eventually
from unmoor.kube.auth.types import Secret, TokenAuth
from unmoor.kube.client import KubeApi
from unmoor.kube.config import loader as config_loader
from unmoor.kube.rest_config import RestConfig
from unmoor.model.core.meta import JSON, Ref
from unmoor.model.crds.definitions import all_crds
from unmoor.model.kinds import (
    CONFIG_MAPS,
    INSTANCES,
    KINDS,
    MACHINES,
    NAMESPACES,
    NODES,
    PDBS,
    PODS,
    Resource,
)
from unmoor.runtime.clock import SystemClock
from unmoor.runtime.ports import Api, ApiError, DeleteOptions, ObjectChange, Query, WatchEvent
from unmoor.sim.apiserver import CONFORMANT, ApiServer
from unmoor.sim.apiserver.client import DirectApi
from unmoor.sim.controller import ControllerContext
from unmoor.sim.controllers.garbage_collector import GarbageCollector
from unmoor.sim.controllers.namespace import NamespaceController
from unmoor.sim.http import HttpApiServer

type Backend = Callable[[], Opened[Api]]

BACKENDS = ["direct", "http", pytest.param("real", marks=pytest.mark.e2e)]


TEMPLATE: JSON = {
    "metadata": {"labels": {"app": "web"}},
    "spec": {"containers": [{"name": "main", "image": "img:1"}]},
}
WORKLOAD: JSON = {"selector": {"matchLabels": {"app": "web"}}, "template": TEMPLATE}


# Backends


def wall() -> datetime:
    """Use real time, so that all backends report plausible timestamps."""
    return datetime.now(UTC)  # noqa: TID251  # the server needs a real clock


@contextlib.asynccontextmanager
async def direct() -> AsyncIterator[Api]:
    """The embedded server, in process."""
    yield DirectApi(ApiServer(wall, seed=1, features=CONFORMANT))


@contextlib.asynccontextmanager
async def http() -> AsyncIterator[Api]:
    """The embedded server over HTTPS."""
    async with HttpApiServer(ApiServer(wall, seed=1, features=CONFORMANT)) as http_server:
        rest_config = RestConfig(
            server=http_server.url,
            auth=TokenAuth(Secret(http_server.token)),
            ca_data=http_server.ca_pem,
        )
        async with KubeApi(rest_config, clock=SystemClock(), random=random.Random(1)) as api:
            yield api


def with_garbage_collector(backend: Backend) -> Backend:
    """Add the simulated garbage collector and namespace controller to a backend."""

    @contextlib.asynccontextmanager
    async def opened() -> AsyncIterator[Api]:
        async with backend() as api:
            controller_ctx = ControllerContext(api, SystemClock(), random.Random(1))
            tasks = [
                asyncio.create_task(
                    GarbageCollector(api, SystemClock(), resources=V1ALPHA5_KINDS.values()).run()
                ),
                asyncio.create_task(controller_ctx.run([NamespaceController(controller_ctx)])),
            ]
            try:
                yield api
            finally:
                for task in tasks:
                    task.cancel()
                await asyncio.gather(*tasks, return_exceptions=True)

    return opened


EMBEDDED: dict[str, Backend] = {"direct": direct, "http": http}


def real(plane: ControlPlane) -> Backend:
    """A real API server over HTTPS."""

    @contextlib.asynccontextmanager
    async def opened() -> AsyncIterator[Api]:
        rest_config = config_loader.load(path=str(plane.kubeconfig))
        async with KubeApi(rest_config, clock=SystemClock(), random=random.Random(1)) as api:
            yield api

    return opened


def _is_served(plane: ControlPlane, crd: JSON) -> bool:
    """An Established CRD is served only once its storage is ready."""
    name = crd["metadata"]["name"]
    return plane.kubectl("get", name, check=False).returncode == 0


@contextlib.contextmanager
def real_plane(*, collects_garbage: bool = False) -> Iterator[ControlPlane]:
    """Start a real API server with unmoor's CRDs, optionally with garbage collection."""
    controller_flags = ["--controllers=garbage-collector-controller,namespace-controller"]
    with ControlPlane(
        components=(), extra_args={"kube-controller-manager": controller_flags}
    ) as plane:
        plane.create(*all_crds())
        plane.wait_for_crds()
        for crd in all_crds():
            eventually("served kind", functools.partial(_is_served, plane, crd))
        if collects_garbage:  # It discovers kinds at startup and then every 30 s.
            plane.start_component("kube-controller-manager")
        yield plane


# Test environment

_numbers = itertools.count(1)


class ApiEnv:
    """A namespace and label unique to one test, since tests share a server."""

    def __init__(self, api: Api) -> None:
        self.api = api
        self.suffix = f"c{next(_numbers)}"
        self.namespace = f"ns-{self.suffix}"
        self.labels = {"case": self.suffix}
        self.query = Query(labels=f"case={self.suffix}")

    async def create_namespace(self) -> None:
        await self.create(NAMESPACES, {"metadata": {"name": self.namespace}})

    def name(self, stem: str) -> str:
        """Return a cluster-scoped name unique to this test."""
        return f"{stem}-{self.suffix}"

    def ref(self, resource: Resource[Any], name: str) -> Ref:
        return resource.ref(name, self.namespace if resource.is_namespaced else "")

    async def create(self, resource: Resource[Any], body: JSON, *, dry_run: bool = False) -> JSON:
        body = {"apiVersion": resource.api_version, "kind": resource.kind, **body}
        ref = self.ref(resource, body["metadata"].get("name", ""))
        return await self.api.create(ref, body, dry_run=dry_run)

    async def node(self, stem: str = "node", **parts: Any) -> Ref:
        meta = {"name": self.name(stem), "labels": self.labels, **parts.pop("metadata", {})}
        await self.create(NODES, node_manifest(meta["name"], meta) | parts)
        return NODES.ref(meta["name"])

    async def config_map(self, name: str = "config", **meta: Any) -> Ref:
        labels = self.labels
        body = {"metadata": {"name": name, "labels": labels, **meta}, "data": {"a": "1"}}
        await self.create(CONFIG_MAPS, body)
        return self.ref(CONFIG_MAPS, name)

    async def node_claim(self, stem: str = "machine", **parts: Any) -> Ref:
        meta = {"name": self.name(stem), "labels": self.labels, **parts.pop("metadata", {})}
        await self.create(MACHINES, {"metadata": meta, "spec": parts.pop("spec", {}), **parts})
        return MACHINES.ref(meta["name"])

    async def instance(self, stem: str, **parts: Any) -> Ref:
        meta: JSON = {"name": self.name(stem), "labels": self.labels}
        await self.create(INSTANCES, {"metadata": meta, **parts})
        return INSTANCES.ref(meta["name"])

    async def pod(self, name: str = "pod", *, phase: str = "", **parts: Any) -> Ref:
        """Create a pod. With a phase it is also bound, and Ready if Running."""
        meta = {"labels": self.labels, **parts.pop("metadata", {})}
        body = pod_manifest(name, meta, on="somewhere" if phase else "", **parts.pop("spec", {}))
        await self.create(PODS, body)
        ref = self.ref(PODS, name)
        if phase:
            ready = "True" if phase == "Running" else "False"
            conditions = [{"type": "Ready", "status": ready}]
            await self.set_status(ref, {"phase": phase, "conditions": conditions})
        return ref

    async def pdb(self, name: str = "budget", *, lag: bool = False, **parts: Any) -> Ref:
        """Create a PDB over this test's pods, with a status as the controller would write."""
        spec = {"minAvailable": 1, "selector": {"matchLabels": self.labels}}
        spec |= parts.pop("spec", {})
        created = await self.create(PDBS, {"metadata": {"name": name}, "spec": spec})
        ref = self.ref(PDBS, name)
        counts = {"disruptionsAllowed": 1, "currentHealthy": 2, "desiredHealthy": 1}
        generation = 0 if lag else created["metadata"]["generation"]
        status = {"observedGeneration": generation, "expectedPods": 2, **counts, **parts}
        await self.set_status(ref, status)
        return ref

    async def set_status(self, ref: Ref, status: JSON) -> JSON:
        return await self.api.patch(ref, {"status": status}, subresource="status")

    async def evict(self, pod: Ref, **options: Any) -> JSON:
        body: JSON = {"apiVersion": "policy/v1", "kind": "Eviction"}
        body["metadata"] = {"name": pod.name, "namespace": pod.namespace}
        dry_run = options.pop("dry_run", False)
        if options:
            body["deleteOptions"] = options
        return await self.api.create(pod, body, subresource="eviction", dry_run=dry_run)

    async def bind(self, pod: Ref, node: str, **meta: Any) -> JSON:
        body = {
            "apiVersion": "v1",
            "kind": "Binding",
            "metadata": {"name": pod.name, **meta},
            "target": {"kind": "Node", "name": node},
        }
        return await self.api.create(pod, body, subresource="binding")

    async def delete(self, ref: Ref, **options: Any) -> JSON:
        return await self.api.delete(ref, DeleteOptions(**options))


# Assertions and waits


async def expect_api_error(call: Any) -> ApiError:
    """Await a call that must fail, and return its error."""
    with pytest.raises(ApiError) as caught:
        await call
    return caught.value


def causes(error: ApiError) -> list[tuple[str, str]]:
    """Return each cause's reason and field, without kube-apiserver's duplicates."""
    entries = error.status.get("details", {}).get("causes", [])
    return list(
        dict.fromkeys((cause.get("reason", ""), cause.get("field", "")) for cause in entries)
    )


async def exists(api: Api, ref: Ref) -> bool:
    return bool((await api.list(KINDS[ref.kind].raw(), query_for(ref))).items)


def query_for(ref: Ref) -> Query:
    return Query(namespace=ref.namespace, fields=f"metadata.name={ref.name}")


@contextlib.asynccontextmanager
async def watching[T](
    api: Api, resource: Resource[T], query: Query, since: str
) -> AsyncIterator[AsyncIterator[WatchEvent[T]]]:
    """Open a watch that is closed on exit."""
    events = api.watch(resource, query, since=since)
    assert isinstance(events, AsyncGenerator)
    async with contextlib.aclosing(events), asyncio.timeout(TIMEOUT_S):
        yield events


async def collect_changes(
    env: ApiEnv, resource: Resource[Any], *, since: str, count: int, query: Query | None = None
) -> list[tuple[str, JSON]]:
    """Return the next ``count`` changes from a watch."""
    changes: list[tuple[str, JSON]] = []
    effective_query = query if query is not None else env.query
    async with watching(env.api, resource.raw(), effective_query, since) as events:
        async for event in events:
            if isinstance(event, ObjectChange):
                changes.append((event.type, event.object))
            if len(changes) == count:
                break
    return changes


async def get_list_version(env: ApiEnv, resource: Resource[Any]) -> str:
    page = await env.api.list(resource.raw(), env.query)
    return page.resource_version


async def wait_until_deleted(api: Api, ref: Ref) -> None:
    resource, query = KINDS[ref.kind].raw(), query_for(ref)
    page = await api.list(resource, query)
    if page.items:
        async with watching(api, resource, query, page.resource_version) as events:
            async for event in events:
                if isinstance(event, ObjectChange) and event.type == "DELETED":
                    break


async def wait_for_object(api: Api, ref: Ref, predicate: Callable[[JSON], bool]) -> JSON:
    """Wait until the object satisfies the predicate, and return it."""
    resource, query = KINDS[ref.kind].raw(), query_for(ref)
    page = await api.list(resource, query)
    if predicate(page.items[0]):
        return page.items[0]
    async with watching(api, resource, query, page.resource_version) as events:
        async for event in events:
            if isinstance(event, ObjectChange) and predicate(event.object):
                return event.object
    raise AssertionError(f"the watch of {ref} ended")
