"""The simulated cluster behind ``unmoor sim up``, with its API served over HTTP.

All components, including unmoor and API timestamps, share one clock that runs at ``--speed``. The
first minutes are fast-forwarded, so that machines have booted when the cluster is reported as up.
That warm-up ends at the host's current time, so at speed 1 both clocks agree afterwards.
"""

import asyncio
import errno
import os
from contextlib import AsyncExitStack, suppress
from datetime import datetime, timedelta
from pathlib import Path
from random import Random
from typing import Protocol

import msgspec

from unmoor.errors import Failure
from unmoor.model import kinds, names
from unmoor.model.config.settings import NAMESPACE
from unmoor.model.karpenter.api import KarpenterApi
from unmoor.policy.shutdown.controller_manager import ControllerManagerOptions
from unmoor.runtime.cache.informer import Informer
from unmoor.runtime.cache.store import Store
from unmoor.runtime.clock import SystemClock
from unmoor.runtime.operator import OperatorOptions
from unmoor.runtime.ports import ApiError, get_interruptions
from unmoor.runtime.recorder import EventRecorder
from unmoor.sim import paced_time
from unmoor.sim.apiserver import CONFORMANT
from unmoor.sim.demo.cost_report import CostReport, CostSum
from unmoor.sim.demo.timeline import KARPENTER, Timeline, TimelineEntry, unschedulable_message
from unmoor.sim.environment import ControllerProcess, Environment
from unmoor.sim.fault_catalog import FaultInjector
from unmoor.sim.http import HttpApiServer, RequestInfo
from unmoor.sim.http.server import ServingOptions
from unmoor.sim.karpenter.process import SimKarpenter
from unmoor.sim.manifests import seed
from unmoor.sim.manifests.reader import ManifestList, ManifestReport
from unmoor.sim.manifests.recorded_cloud import RecordedCloud
from unmoor.sim.sandbox import karpenter_dump
from unmoor.sim.sandbox.kubeconfig import KubeconfigFile
from unmoor.sim.webhook_process import WebhookProcess
from unmoor.snapshot.pricing import PricedCatalog

WARMUP_S = 120.0
"""Simulated seconds before the cluster is reported as up. The slowest machine boots in 75 s."""
KARPENTER_DUMP_WARMUP_S = 5.0
"""Loaded nodes need not boot, and Karpenter would consolidate them during a longer warm-up."""
HEALTH_CHECK_INTERVAL_S = 1.0
PORT_ERRNOS = (errno.EADDRINUSE, errno.EACCES)
"""A failure to listen with one of these errors is blamed on ``--port``, any other on ``--host``."""
PORT_REMEDY = "choose another port, or 0 for a free one"
HOST_REMEDY = "use an address of this host, or 0.0.0.0 for all"
UNMOOR_USER_AGENT = "unmoor"
"""Most writes with this user agent are not reported, since the timeline shows their results."""
FORCED_POD_DELETION = (UNMOOR_USER_AGENT, "delete", "pods")
"""Identifies unmoor's deletion of a pod at a drain deadline.

It is reported, because pods are normally evicted.
"""
SCHEDULER = "default-scheduler"
"""The source of FailedScheduling events."""
EVENT_SOURCES = {
    "FailedAttachVolume": "attachdetach-controller",
    "FailedCreate": "statefulset-controller",
    "ForceDetached": "attachdetach-controller",
    "TaintManagerEviction": "taint-eviction-controller",
}
"""The sources of other events, by reason."""
UNREPORTED_KINDS = ("Lease", "Event")
VERB_PHRASES = {
    "create": "creates",
    "update": "replaces",
    "patch": "patches",
    "delete": "deletes",
    "deletecollection": "deletes every",
}
WATCHED = (
    kinds.NODES,
    kinds.PODS,
    kinds.MACHINES,
    kinds.PROVISIONERS,
    kinds.DISRUPTIONS,
    kinds.INSTANCES,
)


class SandboxOptions(msgspec.Struct, frozen=True, kw_only=True):
    """Options of ``unmoor sim up``. ``cluster`` is the cluster name; ``port`` 0 picks a free port.

    ``has_controller`` runs unmoor in the cluster, ``has_webhook`` only its eviction webhook, and
    ``has_karpenter`` the model of Karpenter.
    """

    objects: ManifestList
    catalog: PricedCatalog
    manifest_report: ManifestReport = msgspec.field(default_factory=ManifestReport)
    cluster: str
    host: str
    port: int
    api: KarpenterApi = KarpenterApi.V1ALPHA5
    speed: float = 1.0
    seed: int = 1
    has_controller: bool = True
    has_karpenter: bool = False
    has_webhook: bool = False
    seeds_cluster_name: bool = True
    """Webhook mode does not read ``aws.clusterName``, so ``status`` would report it as ignored."""
    faults: tuple[str, ...] = ()
    controller_manager: ControllerManagerOptions = ControllerManagerOptions()


class SandboxNode(msgspec.Struct, frozen=True):
    """A node at the time the cluster is announced."""

    name: str
    zone: str
    instance_type: str
    is_ready: bool


class SandboxInfo(msgspec.Struct, frozen=True, kw_only=True):
    """The cluster at startup. ``node_claims`` counts the managed NodeClaims."""

    server: str
    kubeconfig: Path
    cluster: str
    nodes: tuple[SandboxNode, ...]
    pods: int
    node_claims: int = msgspec.field(name="machines")
    api: KarpenterApi
    prices: str
    speed: float
    has_controller: bool
    has_karpenter: bool
    has_webhook: bool
    node_pools: tuple[str, ...]


class SandboxSummary(msgspec.Struct, frozen=True, kw_only=True):
    """Totals since the cluster was announced. Times are in simulated seconds.

    ``nodes_removed`` names the most recent of the ``removed_count`` nodes. ``unused_node_claims``
    were launched but never ran a pod.
    """

    duration_s: float = msgspec.field(name="lasted_s")
    nodes: int
    removed_count: int = msgspec.field(name="nodes_gone")
    nodes_removed: tuple[str, ...]
    evictions: int
    blocked_evictions: int = msgspec.field(name="refusals")
    crashes: int
    cost: CostReport
    unused_node_claims: tuple[str, ...] = msgspec.field(name="unused")
    faults: dict[str, int]


class SandboxPrinter(Protocol):
    """Receives the sandbox's output."""

    def print_started(self, info: SandboxInfo) -> None:
        """Report that the cluster is ready."""
        ...

    def print_entry(self, entry: TimelineEntry, at: datetime) -> None:
        """Report one timeline entry; ``at`` is the cluster's time."""
        ...

    def print_summary(self, summary: SandboxSummary) -> None:
        """Report the final summary."""
        ...


class Sandbox:
    """One simulated cluster. Runs once, on a paced event loop, until cancelled."""

    def __init__(self, options: SandboxOptions, printer: SandboxPrinter) -> None:
        self._options, self._printer = options, printer
        self._host_clock = SystemClock()
        dump = options.objects if options.has_karpenter else []
        has_nodes = any(ref.kind == kinds.NODES.kind for ref, _ in dump)
        self._warmup_s = KARPENTER_DUMP_WARMUP_S if has_nodes else WARMUP_S
        self._env = Environment(
            options.seed,
            cloud=lambda api: RecordedCloud(api, options.catalog.types, dump),
            types=options.catalog.types_by_name,
            features=msgspec.structs.replace(CONFORMANT, karpenter_api=options.api),
            epoch=self._host_clock.now().wall - timedelta(seconds=self._warmup_s),
        )
        seed.make_provider_ref_optional(self._env.server)
        self._env.kubelets.images.is_throttled = True
        self._env.ctx.options = options.controller_manager
        self._store = Store()
        self._timeline = Timeline(
            self._env.clock,
            options.catalog.types_by_name,
            self._on_entry,
            KARPENTER if options.has_karpenter else "unmoor",
        )
        self._faults = FaultInjector(
            options.faults,
            self._env,
            Random(f"trouble/{options.seed}"),
            lambda text: self._timeline.add("fault", text),
        )
        self._up_at_s: float | None = None
        self._initial_cost = CostSum()
        self._warmup_entries: list[tuple[TimelineEntry, datetime]] = []
        """Entries from the warm-up, which are printed once the cluster is reported as up."""

    async def run(self, file: KubeconfigFile) -> None:
        """Serve until cancelled, and return after cleanup."""
        options, objects = self._options, self._options.objects
        if options.has_karpenter:
            objects = karpenter_dump.prepare(objects, self._env.epoch)
        with suppress(asyncio.CancelledError):
            await seed.seed_cluster(
                self._env.server,
                objects,
                cluster=options.cluster if options.seeds_cluster_name else "",
                report=options.manifest_report,
            )
            await self._serve(file)
        if self._up_at_s is not None:
            self._printer.print_summary(self._summarize(self._up_at_s))

    async def _serve(self, file: KubeconfigFile) -> None:
        env = self._env
        recorders = {
            component: EventRecorder(env.api, env.clock, component=component)
            for component in (SCHEDULER, *EVENT_SOURCES.values())
        }
        env.ctx.record_event = lambda event: recorders[
            EVENT_SOURCES.get(event.reason, SCHEDULER)
        ].publish(event, env.clock.wall())
        async with AsyncExitStack() as stack:
            server = await self._start_http_server(stack)
            await stack.enter_async_context(env)
            process = await self._start_controller(stack)
            async with asyncio.TaskGroup() as tasks:
                informer = Informer(env.api, self._store, env.clock, jitter=Random(0).random)
                self._store.subscribe(lambda _, old, new: self._timeline.on_change(old, new))
                tasks.create_task(
                    informer.run([kinds.served_as(r.kind, self._options.api) for r in WATCHED])
                )
                tasks.create_task(env.last())
                for recorder in recorders.values():
                    tasks.create_task(recorder.run())
                await self._warm_up()
                self._announce(server, file)
                tasks.create_task(self._faults.run())
                while True:
                    await env.clock.sleep(HEALTH_CHECK_INTERVAL_S)
                    if process is not None:
                        process.raise_if_crashed()

    async def _start_http_server(self, stack: AsyncExitStack) -> HttpApiServer:
        options = self._options
        settings = ServingOptions(
            host=options.host,
            port=options.port,
            names=(*ServingOptions().names, "127.0.0.1", "::1"),
            pace=options.speed,
            metrics=self._env.ctx.metrics,
            get_date=self._env.clock.wall,
        )
        server = HttpApiServer(self._env.server, after_write=self._on_request, settings=settings)
        try:
            return await stack.enter_async_context(server)
        except OSError as error:
            code = error.errno or 0  # Name resolution errors are negative.
            reason = os.strerror(code) if code > 0 else error.strerror
            flag, remedy = (
                ("--port", PORT_REMEDY) if code in PORT_ERRNOS else ("--host", HOST_REMEDY)
            )
            raise Failure(
                f"{flag}: cannot listen on {options.host}:{options.port}: {reason}; {remedy}"
            ) from None

    async def _start_controller(self, stack: AsyncExitStack) -> ControllerProcess | None:
        env, faults = self._env, self._faults
        process: ControllerProcess
        if self._options.has_karpenter:
            process = SimKarpenter(env, observers=[self._timeline.on_karpenter_step])
        elif self._options.has_webhook:
            process = WebhookProcess(env, observers=[self._timeline.on_step], has_lease=True)
        elif self._options.has_controller:
            process = faults.process = ControllerProcess(
                env,
                OperatorOptions(namespace=NAMESPACE),
                api=faults.wrap_api(env.api),
                cloud=faults.wrap_cloud(env.cloud),
                observers=[self._timeline.on_step],
            )
        else:
            return None
        process.interruptions = get_interruptions(env.cloud, env.clock)
        await process.start()
        stack.push_async_callback(process.stop)
        return process

    async def _warm_up(self) -> None:
        """Fast-forward through the warm-up, then align the cluster's clock with the host's."""
        loop, env = paced_time.get_running_loop(), self._env
        await env.clock.sleep(self._warmup_s)
        behind = self._host_clock.now().wall - env.clock.wall()
        loop.skip(max(behind.total_seconds(), 0.0))
        loop.speed = self._options.speed

    def _announce(self, server: HttpApiServer, file: KubeconfigFile) -> None:
        file.write(server.kubeconfig())
        self._up_at_s = self._timeline.at_s
        self._initial_cost = self._timeline.costs.hourly_cost()
        self._timeline.costs.reset(self._up_at_s)
        self._timeline.counts.clear()
        self._timeline.removed_at.clear()
        nodes = self._store.sorted(kinds.NODES)
        self._printer.print_started(
            SandboxInfo(
                server=server.url,
                kubeconfig=file.path,
                cluster=self._options.cluster,
                nodes=tuple(
                    SandboxNode(
                        node.name,
                        node.metadata.labels.get(names.ZONE, ""),
                        node.metadata.labels.get(names.INSTANCE_TYPE, ""),
                        node.is_ready,
                    )
                    for node in nodes
                ),
                pods=len(self._store.sorted(kinds.PODS)),
                api=self._options.api,
                node_claims=sum(
                    m.metadata.annotations.get(names.MANAGED_BY) == self._options.cluster
                    for m in self._store.sorted(kinds.NODE_CLAIMS)
                ),
                prices=self._options.catalog.prices,
                speed=self._options.speed,
                has_controller=self._options.has_controller,
                has_karpenter=self._options.has_karpenter,
                has_webhook=self._options.has_webhook,
                node_pools=tuple(pool.name for pool in self._store.sorted(kinds.NODE_POOLS)),
            )
        )
        for entry, wall in self._warmup_entries:
            self._print_entry(entry, wall, self._up_at_s)
        for pool in self._store.sorted(kinds.NODE_POOLS):
            if self._options.has_karpenter and pool.readiness_problem:
                text = f"{pool.display_name} launches no nodes: {pool.readiness_problem}"
                self._timeline.add(KARPENTER, text, is_warning=True)
        for pod in self._store.sorted(kinds.PODS):
            if unschedulable_message(pod):
                self._timeline.report_unschedulable(pod)

    def _summarize(self, up_at_s: float) -> SandboxSummary:
        timeline, costs = self._timeline, self._timeline.costs
        return SandboxSummary(
            duration_s=round(timeline.at_s - up_at_s, 1),
            nodes=len(self._store.sorted(kinds.NODES)),
            removed_count=timeline.counts["nodes removed"],
            nodes_removed=tuple(sorted(timeline.removed_at)),
            evictions=timeline.counts["evictions"],
            blocked_evictions=timeline.counts["blocked evictions"],
            crashes=timeline.counts["crashes"],
            cost=costs.report(self._options.catalog.prices, self._initial_cost, timeline.at_s),
            unused_node_claims=tuple(timeline.node_claim_usage.list_unused()),
            faults=self._faults.counts(),
        )

    # Output.

    def _on_entry(self, entry: TimelineEntry) -> None:
        """Print an entry. During the warm-up, keep only warnings and launches, for later."""
        wall = self._env.clock.wall()
        if self._up_at_s is not None:
            self._print_entry(entry, wall, self._up_at_s)
        elif entry.is_warning or entry.is_provisioning:
            self._warmup_entries.append((entry, wall))

    def _print_entry(self, entry: TimelineEntry, wall: datetime, up_at_s: float) -> None:
        """Print an entry with its time since the end of the warm-up, which may be negative."""
        shown = msgspec.structs.replace(entry, at_s=round(entry.at_s - up_at_s, 1))
        self._printer.print_entry(shown, wall)

    def _on_request(self, request: RequestInfo, error: ApiError | None) -> None:
        """Add an HTTP write request to the timeline."""
        if request.resource == "pods/eviction":
            self._timeline.report_eviction(
                _actor_name(request), f"{request.namespace}/{request.name}", error
            )
        elif (
            error is None
            and (request.user_agent, request.verb, request.resource) == FORCED_POD_DELETION
        ):
            text = f"deleted {request.namespace}/{request.name} to meet the drain deadline"
            self._timeline.add("unmoor", text, is_warning=True)
        elif (
            error is None
            and request.kind not in UNREPORTED_KINDS
            and request.user_agent != UNMOOR_USER_AGENT
        ):
            self._timeline.add(_actor_name(request), describe_request(request))


def _actor_name(request: RequestInfo) -> str:
    return "unmoor" if request.user_agent == UNMOOR_USER_AGENT else "you"


def describe_request(request: RequestInfo) -> str:
    """Describe a write request, as in ``kubectl deletes node i-1``."""
    name = "/".join(part for part in (request.namespace, request.name) if part)
    part = request.resource.partition("/")[2]
    prefix = f"the {part} of " if part else ""
    return (
        f"{request.user_agent or 'a client'} {VERB_PHRASES[request.verb]} "
        f"{prefix}{request.kind.lower()} {name}"
    ).strip()
