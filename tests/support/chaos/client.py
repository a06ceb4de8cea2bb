"""unmoor's client, informer and store behind a faulty network."""

import asyncio
import contextlib
import gc
from collections.abc import AsyncIterator, Callable
from random import Random
from typing import Any

import msgspec

from tests.support.chaos.faults import FaultSchedule
from tests.support.chaos.gateway import Gateway
from tests.support.chaos.tcp_proxy import TcpProxy
from unmoor.kube.auth.types import Secret, TokenAuth
from unmoor.kube.client import ClientSettings, KubeApi
from unmoor.kube.rest_config import RestConfig
from unmoor.model.config.timing import Timing
from unmoor.model.kinds import CONFIG_MAPS, NODES, PODS, Resource
from unmoor.runtime.cache.informer import Informer
from unmoor.runtime.cache.store import Store
from unmoor.runtime.clock import SystemClock
from unmoor.runtime.ports import Api, Query

type Kinds = tuple[Resource[Any], ...]
WATCHED_KINDS: Kinds = (NODES, PODS, CONFIG_MAPS)
NAMESPACE = "default"
QUERIES = {"Pod": Query(namespace=NAMESPACE), "ConfigMap": Query(namespace=NAMESPACE)}
SHORT_TIMEOUTS = ClientSettings(
    timeout_s=0.6,
    watch_s=4.0,
    watch_grace_s=1.0,
    rate_per_s=1e4,
    max_response_bytes=2**21,
    max_line_bytes=2**21,
)
FAST_TIMING = Timing(watch_backoff_s=0.01, max_watch_backoff_s=0.2, watch_idle_timeout_s=0.6)
LONG_TIMEOUTS = msgspec.structs.replace(SHORT_TIMEOUTS, timeout_s=20.0)
RELAXED_TIMING = msgspec.structs.replace(FAST_TIMING, watch_idle_timeout_s=5.0)
CONVERGENCE_TIMEOUT_S = 120.0
"""Time for the store to converge after the last fault; generous, for a loaded machine."""

HANDSHAKE_ERROR_MESSAGE = "Error on transport creation for incoming connection"
"""asyncio's message for an aborted TLS handshake at the gateway."""
TASK_EXIT_TIMEOUT_S = 30.0


type Versions = dict[str, dict[str, str]]


class Endpoint:
    """A server's port and credentials."""

    def __init__(self, port: int, ca_pem: str, token: str) -> None:
        self.port, self.ca_pem, self.token = port, ca_pem, token


class ChaosClient:
    """The API-facing part of one controller process."""

    def __init__(self, api: KubeApi, tcp_proxy: TcpProxy, gateway: Gateway, kinds: Kinds) -> None:
        self.api, self.tcp_proxy, self.gateway, self._kinds = api, tcp_proxy, gateway, kinds
        self._timing = FAST_TIMING
        self.store = Store()
        self.clock = SystemClock()
        self.problems: list[str] = []
        self.changed = asyncio.Event()
        self.store.subscribe(lambda _kind, _old, _new: self.changed.set())
        self.informer = Informer(
            api,
            self.store,
            self.clock,
            jitter=Random(1).random,
            report=lambda resource, problem: self.problems.append(f"{resource.plural}: {problem}"),
            timing=lambda: self._timing,
        )

    def relax_timeouts(self) -> None:
        """Use long timeouts once faults have stopped, to tolerate a loaded machine."""
        self.api._settings = LONG_TIMEOUTS
        self._timing = RELAXED_TIMING

    async def wait_until(
        self, predicate: Callable[[], bool], timeout_s: float = CONVERGENCE_TIMEOUT_S
    ) -> None:
        """Wait until the predicate holds, checking after each store change."""
        async with asyncio.timeout(timeout_s):
            while not predicate():
                self.changed.clear()
                await self.changed.wait()

    async def wait_until_equal(self, expected: Versions) -> None:
        """Wait until the store matches ``expected``, or fail with the differences."""
        try:
            await self.wait_until(
                lambda: all(
                    expected[kind] == cached for kind, cached in self.cached_versions().items()
                )
            )
        except TimeoutError:
            actual = self.cached_versions()
            mismatches = {
                kind: (cached, expected[kind])
                for kind, cached in actual.items()
                if cached != expected[kind]
            }
            recent_problems = "\n".join(self.problems[-20:])
            raise AssertionError(
                f"not equal after {CONVERGENCE_TIMEOUT_S:g} s of calm: {mismatches}\n"
                f"{recent_problems}"
            ) from None

    def cached_versions(self) -> Versions:
        """Return each cached object's UID and resourceVersion, by kind and name."""
        return {
            kind.kind: {
                "/".join(key): f"{obj.uid} {obj.metadata.resource_version}"
                for key, obj in self.store.all(kind).items()
            }
            for kind in self._kinds
        }


async def list_server_versions(api: Api) -> Versions:
    """Return each object's UID and resourceVersion on the server."""
    versions: Versions = {}
    for kind in WATCHED_KINDS:
        page = await api.list(kind, QUERIES.get(kind.kind, Query()))
        assert page.undecodable == ()
        versions[kind.kind] = {
            "/".join(obj.key): f"{obj.uid} {obj.metadata.resource_version}" for obj in page.items
        }
    return versions


@contextlib.asynccontextmanager
async def connect_with_faults(
    endpoint: Endpoint, schedule: FaultSchedule, kinds: Kinds = WATCHED_KINDS
) -> AsyncIterator[ChaosClient]:
    """Run a client and its informer behind the fault-injecting proxies."""
    async with (
        Gateway(endpoint.port, endpoint.ca_pem, schedule) as gateway,
        TcpProxy(gateway.port, schedule.on_connection, gateway.untrusted_port) as tcp_proxy,
    ):
        config = RestConfig(
            server=f"https://127.0.0.1:{tcp_proxy.port}",
            auth=TokenAuth(Secret(endpoint.token)),
            ca_data=gateway.ca_pem,
        )
        api = KubeApi(config, clock=SystemClock(), random=Random(1), settings=SHORT_TIMEOUTS)
        async with api:
            client = ChaosClient(api, tcp_proxy, gateway, kinds)
            informer_task = asyncio.create_task(client.informer.run(kinds, QUERIES))
            try:
                yield client
            finally:
                informer_task.cancel()
                (result,) = await asyncio.gather(informer_task, return_exceptions=True)
            assert isinstance(result, asyncio.CancelledError), result
            connector = api._session.connector if api._session is not None else None
            assert connector is None or not connector._acquired, "a request is still open"


@contextlib.asynccontextmanager
async def assert_no_leaks() -> AsyncIterator[None]:
    """Assert that no task leaks and no exception goes unhandled."""
    loop = asyncio.get_running_loop()
    before = asyncio.all_tasks()
    unhandled: list[dict[str, Any]] = []

    def record_error(_: object, context: dict[str, Any]) -> None:
        if context["message"] != HANDSHAKE_ERROR_MESSAGE:
            unhandled.append(context)

    loop.set_exception_handler(record_error)
    try:
        yield
        leaked = asyncio.all_tasks() - before
        if leaked:
            _, leaked = await asyncio.wait(leaked, timeout=TASK_EXIT_TIMEOUT_S)
        gc.collect()
    finally:
        loop.set_exception_handler(None)
    assert leaked == set()
    assert unhandled == [], unhandled
