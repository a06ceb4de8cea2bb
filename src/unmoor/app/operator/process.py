"""Wires up ``unmoor run``: API and cloud clients, controller, probes, logs, metrics, systemd."""

import asyncio
import importlib
from collections.abc import Callable
from contextlib import AbstractAsyncContextManager, AsyncExitStack
from random import Random
from typing import Any

import msgspec
import structlog

from unmoor import __version__
from unmoor.app.connect import check_served, connect, detect_api
from unmoor.app.karpenter import check_stopped, fail_when_started
from unmoor.app.observability.cloud_metrics import MeteredCloud
from unmoor.app.observability.logging import LogObserver, log_move
from unmoor.app.observability.metrics import Metrics
from unmoor.app.observability.pod_startup import PodStartupObserver
from unmoor.app.observability.pool_log import PoolLog, log_pools
from unmoor.app.operator.beside import BesideOptions
from unmoor.app.operator.beside_startup import check_crds, log_handover, suggest_beside_mode
from unmoor.app.operator.crd_check import check_disruption_crd
from unmoor.app.operator.initial_settings import log_misplaced_settings, read_initial_settings
from unmoor.app.operator.live_prices import LiveCatalog
from unmoor.app.operator.permissions import WritePermissions, list_writes
from unmoor.app.operator.probes import ALL_INTERFACES, BoundPorts, ProbeHandlers, serve_probes
from unmoor.app.operator.prometheus import PrometheusClient
from unmoor.app.operator.readiness import ReadinessLog
from unmoor.app.signals import STOP_TIMEOUT_S
from unmoor.app.ui.server import serve_ui
from unmoor.app.webhook.server import WebhookOptions, WebhookServer
from unmoor.cloud.plugins import CloudContext, CloudFactory
from unmoor.errors import Failure
from unmoor.host.systemd import SystemdNotifier
from unmoor.kube.client import KubeApi
from unmoor.model import cel_library, kinds, names
from unmoor.model.cloudprovider.pricing import PriceBook
from unmoor.model.config import settings
from unmoor.model.config.settings import Settings
from unmoor.model.formatting import join_limited
from unmoor.model.karpenter.api import KarpenterApi
from unmoor.model.karpenter.node_class import NodeClass
from unmoor.model.kinds import Resource
from unmoor.model.state.managed_by import check_cluster_name, has_managed_by_annotation
from unmoor.model.state.snapshot import View
from unmoor.runtime.clock import SystemClock
from unmoor.runtime.gc_tuning import GcTuner, pause_gc_until_synced
from unmoor.runtime.leader_election import (
    LEASE_NAME,
    OBSERVER_LEASE_NAME,
    RESCUE_LEASE_NAME,
    LeaseTimes,
)
from unmoor.runtime.operator import (
    RESCUE_MODE_KINDS,
    WATCHED_KINDS,
    WEBHOOK_MODE_KINDS,
    OnLeadership,
    Operator,
    OperatorOptions,
    OperatorPorts,
)
from unmoor.runtime.ports import (
    Api,
    Clock,
    Cloud,
    CloudError,
    Fencing,
    get_interruptions,
    get_status_checks,
)
from unmoor.runtime.reconcile.executor import ThreadExecutor
from unmoor.runtime.reconcile.moves import subscribe_moves
from unmoor.runtime.reconcile.registry import select_reconcilers
from unmoor.runtime.recorder import EventRecorder

REQUIRED_CRDS: tuple[Resource[Any], ...] = (
    kinds.PROVISIONERS,
    kinds.NODE_TEMPLATES,
    kinds.MACHINES,
    kinds.DISRUPTIONS,
)
"""The kinds that ``unmoor crds`` installs."""
SETUP_RETRY_S = 3.0
DEFERRED_MODULES = ("unmoor.engine.binpacking.scheduler", "unmoor.engine.removal.simulator")
"""The modules with native libraries that steps import on first use, to keep other commands fast."""

log = structlog.get_logger()


class RunOptions(msgspec.Struct, frozen=True, kw_only=True):
    """The command-line options of ``unmoor run``.

    ``observe`` records decisions without acting on them. ``provider`` connects to the cloud named
    ``cloud``. ``price_book`` replaces its prices, and ``price_warning`` is logged at startup.
    """

    kubeconfig: str = ""
    context: str = ""
    cloud: str = "none"
    provider: CloudFactory | None = None
    fencing: Fencing | None = None
    prometheus: PrometheusClient = PrometheusClient()
    cluster_name: str = ""
    namespace: str = settings.NAMESPACE
    settings_name: str = settings.CONFIG_MAP_NAME
    identity: str = "unmoor"
    has_lease: bool = True
    observe: bool = False
    wait_for_setup: bool = False
    address: str | None = None
    metrics_port: int = 8000
    health_port: int = 8081
    ui_port: int | None = None
    webhook: WebhookOptions | None = None
    price_book: PriceBook | None = None
    price_warning: str = ""
    api: KarpenterApi | None = None
    """The version of Karpenter's API. None detects it."""
    mode: str = "standalone"
    beside: BesideOptions | None = None
    """Set with ``--mode beside``."""
    watched: tuple[Resource[Any], ...] = WATCHED_KINDS

    @property
    def is_rescue_only(self) -> bool:
        return self.mode == "rescue"

    @property
    def is_webhook_only(self) -> bool:
        return self.mode == "webhook"

    @property
    def has_webhook(self) -> bool:
        return self.webhook is not None

    @property
    def price_source(self) -> str:
        if self.beside:
            return self.beside.describe(self.cloud)
        return self.price_book.full_name if self.price_book else self.cloud

    @property
    def replaces_karpenter(self) -> bool:
        """Whether this process does Karpenter's work, so that the two must not run together."""
        return self.api is KarpenterApi.V1 and not (
            self.observe or self.beside or self.is_rescue_only or self.is_webhook_only
        )


class _LiveSettings:
    """Gives the cloud provider the current settings, cluster name and node classes.

    The provider is connected before the controller exists, so the initial values apply until
    ``view`` is set.
    """

    def __init__(self, initial: Settings, cluster: str) -> None:
        self.view: View | None = None
        self._initial = initial
        self._cluster = cluster or initial.aws.cluster_name

    def settings(self) -> Settings:
        return self._initial if self.view is None else self.view.settings

    def cluster(self) -> str:
        return self._cluster if self.view is None else self.view.identity.cluster

    def node_classes(self) -> list[NodeClass]:
        return [] if self.view is None else self.view.sorted(kinds.NODE_CLASSES)


def import_deferred_modules() -> None:
    """Raise ImportError now, since a controller whose steps all crash would still be ready."""
    for name in DEFERRED_MODULES:
        importlib.import_module(name)
    if cel_library.is_installed():
        importlib.import_module("cel")
    else:
        message = "without the CEL library, a step fails if it needs a device selector or a formula"
        log.warning(message, remedy=cel_library.REMEDY)


async def run(options: RunOptions, on_bound: Callable[[BoundPorts], None]) -> None:
    """Run until cancelled. ``on_bound`` receives the bound ports."""
    clock, notifier = SystemClock(), SystemdNotifier()
    metrics, log_observer, pool_log = Metrics(clock), LogObserver(clock), PoolLog()
    async with AsyncExitStack() as stack:
        api = await stack.enter_async_context(connect(options.kubeconfig, options.context, clock))
        api.clock_skew.on_skew = log_observer.log_clock_skew
        options, initial_settings = await _await_setup(api, clock, options)
        recorder = EventRecorder(api, clock, instance=options.identity)
        live = _LiveSettings(initial_settings, options.cluster_name)
        cloud = await _connect_cloud(stack, options, live, api, clock)
        status_checks = get_status_checks(cloud)
        catalog = options.beside and LiveCatalog(api, clock, options.beside, cloud)
        cloud, gc_tuner = catalog or cloud, GcTuner()
        readiness = ReadinessLog(lambda: _not_ready_reason(controller, permissions, webhook))
        controller: Operator = Operator(
            OperatorPorts(
                api=api,
                clock=clock,
                executor=ThreadExecutor(gc_tuner=gc_tuner),
                urgent_executor=ThreadExecutor("unmoor-provisioning", gc_tuner),
                search_executor=ThreadExecutor("unmoor-search", gc_tuner),
                interruptions=get_interruptions(cloud, clock),
                status_checks=status_checks,
                recorder=recorder,
                cloud=cloud and MeteredCloud(cloud, metrics, clock),
                fencing=options.fencing,
                prometheus=options.prometheus,
                jitter=Random().random,
            ),
            _build_operator_options(options, initial_settings),
            observers=(log_observer, pool_log, metrics),
            report=log_observer.log_informer_error,
            on_leadership=_make_leadership_callback(
                notifier, readiness, "observing" if options.observe else "leading"
            ),
            on_lease_problem=log_observer.log_lease_error,
        )
        webhook = WebhookServer(controller, options.webhook) if options.webhook else None
        if catalog is not None:
            _follow_prices(stack, catalog, controller)
        live.view = log_observer.view = pool_log.view = controller.store
        log_observer.trace = controller.trace
        subscribe_moves(controller.store, log_move)
        _attach_metrics(metrics, controller, webhook)
        _log_startup(options, controller)
        if options.observe and options.api is KarpenterApi.V1 and options.mode == "standalone":
            await suggest_beside_mode(api, clock)
        permissions = WritePermissions(api, clock, list_writes(controller.options))
        _annotate_lease(controller, options, catalog, webhook, permissions)
        await asyncio.gather(
            permissions.review(),
            log_misplaced_settings(api, options.namespace, options.settings_name),
        )
        scrape_executor = ThreadExecutor("unmoor-metrics")
        handlers = ProbeHandlers(readiness.get_problem, lambda: metrics.scrape(scrape_executor))
        async with _serve_probes(handlers, options) as bound:
            ports = await _start_ui(stack, options, controller, bound)
            on_bound(await _start_webhook(stack, options, webhook, ports))
            await _run_controller(controller, recorder, notifier, permissions, readiness, options)


async def _await_setup(
    api: KubeApi, clock: Clock, options: RunOptions
) -> tuple[RunOptions, Settings]:
    """Check the cluster and read the settings.

    With ``wait_for_setup`` a Failure is logged once, and ``/readyz`` reports it until it is fixed.
    """
    problems: list[str] = []
    handlers = ProbeHandlers(lambda: problems[-1], lambda: asyncio.sleep(0, b""))
    async with AsyncExitStack() as stack:
        while True:
            try:
                checked = await _check_cluster(api, clock, options)
                if kinds.DISRUPTIONS in checked.watched:
                    await check_disruption_crd(api)
                return checked, await read_initial_settings(
                    api, options.namespace, options.settings_name
                )
            except Failure as failure:
                if not options.wait_for_setup:
                    raise
                problem = failure.message
            if problem not in problems[-1:]:
                log.error("cannot start yet", problem=problem)
                problems.append(problem)
                if len(problems) == 1:
                    await stack.enter_async_context(_serve_probes(handlers, options))
            await clock.sleep(SETUP_RETRY_S)


def _serve_probes(
    handlers: ProbeHandlers, options: RunOptions
) -> AbstractAsyncContextManager[BoundPorts]:
    return serve_probes(
        handlers,
        address=ALL_INTERFACES if options.address is None else options.address,
        metrics_port=options.metrics_port,
        health_port=options.health_port,
    )


async def _check_cluster(api: Api, clock: Clock, options: RunOptions) -> RunOptions:
    """Return the options with the API version set. Raises Failure if unmoor cannot run here."""
    if options.is_rescue_only:
        return msgspec.structs.replace(options, api=KarpenterApi.V1, watched=RESCUE_MODE_KINDS)
    if options.is_webhook_only:
        return msgspec.structs.replace(options, api=KarpenterApi.V1, watched=WEBHOOK_MODE_KINDS)
    if options.beside:
        unserved = await check_crds(api)
        watched = tuple(r for r in WATCHED_KINDS if kinds.stored_kind(r.kind) not in unserved)
        return msgspec.structs.replace(options, api=KarpenterApi.V1, watched=watched)
    version = options.api or await detect_api(api)
    options = msgspec.structs.replace(options, api=version)
    if options.replaces_karpenter:
        await check_stopped(api, clock)
    await check_served(api, (kinds.served_as(r.kind, version) for r in _required_kinds(options)))
    return options


def _build_operator_options(options: RunOptions, initial_settings: Settings) -> OperatorOptions:
    assert options.api is not None
    return OperatorOptions(
        identity=options.identity,
        namespace=options.namespace,
        settings_name=options.settings_name,
        cluster=options.cluster_name,
        lease=_lease_times(initial_settings) if options.has_lease else None,
        settings=initial_settings,
        is_observing=options.observe,
        api=options.api,
        watched=options.watched,
        is_beside=options.beside is not None,
        is_rescue_only=options.is_rescue_only,
        has_webhook=options.has_webhook,
        is_webhook_only=options.is_webhook_only,
        lease_name=_lease_name(options),
    )


def _annotate_lease(
    controller: Operator,
    options: RunOptions,
    catalog: LiveCatalog | None,
    webhook: WebhookServer | None,
    permissions: WritePermissions,
) -> None:
    """Publish what ``unmoor status`` cannot read from any other object."""

    def get_annotations() -> dict[str, str | None]:
        configured = {names.MODE: options.mode, names.PRICE_SOURCE: options.price_source}
        status = {names.WEBHOOK_STATUS: webhook.self_check.status if webhook else None}
        status |= controller.get_lease_annotations(permissions.problem)
        return {**configured, **status, **(catalog.get_lease_annotations() if catalog else {})}

    if controller.leader is not None:
        controller.leader.get_annotations = get_annotations


def _follow_prices(stack: AsyncExitStack, catalog: LiveCatalog, controller: Operator) -> None:
    async def follow() -> None:
        await controller.informer.wait_synced()
        await catalog.run()

    async def stop() -> None:
        task.cancel()
        await asyncio.wait([task])

    catalog.attach(controller.store, controller.ports.executor)
    task = asyncio.create_task(follow())
    stack.push_async_callback(stop)


def _attach_metrics(metrics: Metrics, controller: Operator, webhook: WebhookServer | None) -> None:
    metrics.view, metrics.worker_counts = controller.store, controller.loop.worker_usage
    if controller.leader is not None:
        metrics.is_leader = controller.leader.may_act
    if webhook is not None:
        metrics.is_webhook_unreachable = lambda: webhook.self_check.is_failing
    controller.store.subscribe(PodStartupObserver(metrics, controller.ports.clock))


async def _start_ui(
    stack: AsyncExitStack, options: RunOptions, controller: Operator, bound: BoundPorts
) -> BoundPorts:
    """Serve the page if ``--ui-port`` is set, and return the ports including its own."""
    if options.ui_port is None:
        return bound
    port = await stack.enter_async_context(
        serve_ui(controller, options.ui_port, options.price_source)
    )
    return msgspec.structs.replace(bound, ui_port=port)


async def _start_webhook(
    stack: AsyncExitStack, options: RunOptions, webhook: WebhookServer | None, bound: BoundPorts
) -> BoundPorts:
    if webhook is None:
        return bound
    port = await stack.enter_async_context(webhook.serve(options.address))
    return msgspec.structs.replace(bound, webhook_port=port)


async def _run_controller(
    controller: Operator,
    recorder: EventRecorder,
    notifier: SystemdNotifier,
    permissions: WritePermissions,
    readiness: ReadinessLog,
    options: RunOptions,
) -> None:
    reconcilers = select_reconcilers(controller.store.identity)
    try:
        async with asyncio.TaskGroup() as tasks:
            if options.replaces_karpenter:
                tasks.create_task(fail_when_started(controller.ports.api, controller.ports.clock))
            tasks.create_task(recorder.run())
            tasks.create_task(permissions.run())
            tasks.create_task(readiness.run(controller.ports.clock))
            tasks.create_task(notifier.keep_alive(controller.ports.clock))
            tasks.create_task(pause_gc_until_synced(controller.informer))
            tasks.create_task(_log_cluster_state(controller, options))
            await controller.run(reconcilers)
    except* Failure as failures:
        raise failures.exceptions[0] from None
    finally:
        notifier.stopping()
        log.info("stopped")


def _make_leadership_callback(
    notifier: SystemdNotifier, readiness: ReadinessLog, leader_status: str
) -> OnLeadership:
    """Return a callback that reports the end of startup once, and every change of leadership."""
    has_started = False

    def announce(is_leader: bool) -> None:  # noqa: FBT001 - a state, not an option
        nonlocal has_started
        if not has_started:
            has_started = True
            readiness.update()
            notifier.ready()
        message = leader_status if is_leader else "waiting for the lease"
        log.info(message)
        notifier.status(message)

    return announce


def _log_startup(options: RunOptions, controller: Operator) -> None:
    cluster = controller.store.identity.cluster
    log.info(
        "starting",
        version=__version__,
        cluster=cluster,
        cloud=options.cloud,
        api=str(options.api),
        mode=options.mode,
        prices=options.price_source,
        settings=f"{options.namespace}/{options.settings_name}",
        identity=options.identity,
        lease=f"{options.namespace}/{_lease_name(options)}" if options.has_lease else "none",
    )
    if options.observe:
        log.warning("observe mode: no node, pod or instance is modified", remedy="omit --observe")
    if options.beside or options.is_rescue_only or options.is_webhook_only:
        return
    if not cluster:
        log.warning(
            "no cluster name is set, so no node is managed",
            remedy="use --cluster-name, or set aws.clusterName in the settings",
        )
    if options.cloud == "none":
        log.warning(
            "no cloud provider is set, so no node is managed",
            remedy="start with --cloud aws or simulated",
        )
    if options.price_warning:
        log.warning("some prices were ignored", problem=options.price_warning)


async def _log_cluster_state(controller: Operator, options: RunOptions) -> None:
    await controller.informer.wait_synced()
    if options.is_webhook_only:
        return
    log_pools(controller.store)
    if options.is_rescue_only:
        _log_unprotected_nodes(controller.store)
        return
    if options.beside:
        log_handover(controller.store)
        return
    if problem := check_cluster_name(controller.store):
        log.warning(
            "no node is managed under this cluster name",
            problem=problem,
            remedy="check --cluster-name, or aws.clusterName in the settings",
        )
    cluster, claims = controller.store.identity.cluster, controller.store.all(kinds.NODE_CLAIMS)
    unmanaged = sum(not claim.managed_by for claim in claims.values())
    if options.replaces_karpenter and cluster and unmanaged:
        log.warning(
            "some NodeClaims have not been taken over, so their nodes are not managed",
            count=unmanaged,
            remedy=f"kubectl annotate nodeclaims --all {names.MANAGED_BY}={cluster}",
        )


def _log_unprotected_nodes(view: View) -> None:
    if not view.settings.out_of_service:
        log.warning("no node will be tainted", remedy='set unmoor.outOfService to "true"')
    if unmanaged := [
        node.name
        for node in view.sorted(kinds.NODES)
        if not has_managed_by_annotation(node.metadata.annotations, view.identity)
    ]:
        log.warning(
            "some nodes are not managed, and will not be rescued",
            count=len(unmanaged),
            nodes=join_limited(unmanaged),
            remedy="kubectl annotate --overwrite node NAME "
            f"{names.MANAGED_BY}={view.identity.cluster}",
        )


def _not_ready_reason(
    controller: Operator, permissions: WritePermissions, webhook: WebhookServer | None
) -> str:
    if missing := controller.missing_permissions:
        return missing
    if controller.leader is not None and controller.leader.is_forbidden:
        return "forbidden to acquire or renew the leader lease"
    if not controller.is_ready:
        return "waiting for caches to sync"
    return permissions.problem or (webhook.problem if webhook else "")


def _required_kinds(options: RunOptions) -> tuple[Resource[Any], ...]:
    return (*REQUIRED_CRDS, kinds.INSTANCES) if options.cloud == "simulated" else REQUIRED_CRDS


async def _connect_cloud(
    stack: AsyncExitStack, options: RunOptions, live: _LiveSettings, api: Api, clock: Clock
) -> Cloud | None:
    if options.provider is None:
        return None
    context = CloudContext(
        clock=clock,
        settings=live.settings,
        cluster=live.cluster,
        node_classes=live.node_classes,
        api=api,
        price_book=options.price_book,
    )
    try:
        return await stack.enter_async_context(options.provider(context))
    except CloudError as error:
        raise Failure(f"--cloud {options.cloud}: {error.message}") from None


def _lease_name(options: RunOptions) -> str:
    if options.observe:
        return OBSERVER_LEASE_NAME
    if options.is_webhook_only:
        return names.WEBHOOK_LEASE
    return RESCUE_LEASE_NAME if options.is_rescue_only else LEASE_NAME


def _lease_times(initial_settings: Settings) -> LeaseTimes:
    timing = initial_settings.timing
    return LeaseTimes(
        duration_s=timing.lease_duration_s,
        renew_deadline_s=timing.lease_renew_timeout_s,
        retry_s=timing.lease_retry_interval_s,
        release_s=STOP_TIMEOUT_S / 2,
    )
