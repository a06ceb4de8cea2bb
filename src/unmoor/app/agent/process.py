"""Wires up ``unmoor agent``: logind, API client, state file, metrics, logging, systemd."""

import asyncio
import gc
import signal
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress
from random import Random

import structlog
from prometheus_client import CollectorRegistry, Gauge, generate_latest

from unmoor import __version__
from unmoor.app.agent.options import AgentOptions
from unmoor.app.connect import connect
from unmoor.app.observability.logging import DEDUPE_HISTORY, ERROR_REPEAT_INTERVAL_S, Deduplicator
from unmoor.app.operator.probes import LOOPBACK, BoundPorts, ProbeHandlers, serve_probes
from unmoor.errors import Failure
from unmoor.host.drop_ins import DropIns
from unmoor.host.logind import INHIBITOR_NAME, DbusLogind
from unmoor.host.state_file import StateFile
from unmoor.host.systemd import SystemdNotifier
from unmoor.kube.client import ClientSettings, KubeApi
from unmoor.kube.config import loader as config_loader
from unmoor.kube.rest_config import ConfigError
from unmoor.lifecycle.shutdown.graceful import WITHDRAW_S, ShutdownState
from unmoor.lifecycle.shutdown.protocol import CALL_LIMIT_S, Log
from unmoor.policy.shutdown.config import Parsed
from unmoor.runtime.clock import SystemClock, monotonic_s
from unmoor.runtime.ports import PortError
from unmoor.runtime.shutdown.api_node import ApiNode
from unmoor.runtime.shutdown.driver import ShutdownDriver
from unmoor.runtime.shutdown.ports import LogindError, ShutdownPorts

KUBELET = "kubelet"
KUBELET_IS_ACTIVE = (
    "the kubelet holds an inhibitor lock, so its own shutdown manager is active and would "
    "terminate the same pods; remove the shutdown periods from the kubelet's configuration and "
    "restart it, or do not run the agent on this node"
)
INACTIVE = "inactive: no shutdown period is set, or feature gate GracefulNodeShutdown is off"
CLIENT_SETTINGS = ClientSettings(burst=600)
"""The client's rate limit allows a burst of two requests for each of 250 pods."""

log = structlog.get_logger()


class AgentTelemetry:
    """Writes the agent's log and exports the kubelet's two graceful shutdown gauges."""

    def __init__(self) -> None:
        self._registry, self._deduplicator = CollectorRegistry(), Deduplicator(DEDUPE_HISTORY)
        self._start, self._end = (
            Gauge(
                f"kubelet_graceful_shutdown_{edge}_time_seconds",
                f"Unix time of the {edge} of the last graceful shutdown; 0 if there is none.",
                registry=self._registry,
            )
            for edge in ("start", "end")
        )

    def set_gauges(self, start_s: int, end_s: int) -> None:
        """Set both gauges, in Unix seconds."""
        self._start.set(start_s)
        self._end.set(end_s)

    def log(self, line: Log) -> None:
        """Log one line; a repeated failure is logged once a minute."""
        if line.level == "info" or self._deduplicator.filter_new(
            line.message, (line.detail,), now_s=monotonic_s(), repeat_s=ERROR_REPEAT_INTERVAL_S
        ):
            fields = {"detail": line.detail} if line.detail else {}
            getattr(log, line.level)(line.message, **fields)

    async def scrape(self) -> bytes:
        return generate_latest(self._registry)


@asynccontextmanager
async def connect_logind(options: AgentOptions) -> AsyncIterator[DbusLogind]:
    """Open a short-lived logind connection with a timeout. Raises LogindError."""
    logind = DbusLogind(DropIns(options.host_root))
    try:
        async with asyncio.timeout(CALL_LIMIT_S):
            await logind.connect()
            yield logind
    except TimeoutError:
        raise LogindError(f"logind did not respond within {CALL_LIMIT_S:g} s") from None
    finally:
        logind.disconnect()


async def run(
    options: AgentOptions, parsed: Parsed, on_bound: Callable[[BoundPorts], None]
) -> None:
    """Run the agent until SIGTERM or SIGINT.

    Raises Failure if logind's inhibitor lock cannot be taken, or if the kubelet already holds one.
    """
    log.info("starting", version=__version__, node=options.node_name)
    for warning in parsed.warnings:
        log.warning("configuration warning", detail=warning)
    if parsed.config.is_active and KUBELET in await _list_lock_holders(options):
        await _withdraw(options)
        raise Failure(KUBELET_IS_ACTIVE)
    clock, telemetry, notifier = SystemClock(), AgentTelemetry(), SystemdNotifier()
    rest_config = config_loader.load(path=options.kubeconfig, context=options.context)
    api = KubeApi(rest_config, clock=clock, random=Random(), settings=CLIENT_SETTINGS)
    node = ApiNode(api, clock, options.node_name, log=telemetry.log, own_pod=options.own_pod)
    ports = ShutdownPorts(
        logind=DbusLogind(DropIns(options.host_root)),
        killer=node,
        node=node,
        store=StateFile(options.state_directory),
        telemetry=telemetry,
        clock=clock,
    )
    driver = ShutdownDriver(parsed.config, ports)
    handlers = ProbeHandlers(lambda: _not_ready_reason(driver, node), telemetry.scrape)
    port = options.metrics_port
    gc.freeze()  # A full garbage collection must not delay stopping the first pod.
    async with (
        api,
        serve_probes(
            handlers,
            address=LOOPBACK if options.address is None else options.address,
            metrics_port=port,
            health_port=port,
        ) as bound,
        asyncio.TaskGroup() as tasks,
    ):
        signalled = _watch_stop_signals()
        on_bound(bound)
        background = [
            tasks.create_task(node.run(driver, Random().random)),
            tasks.create_task(notifier.keep_alive(clock)),
            tasks.create_task(_report_status(options, driver, notifier)),
        ]
        await _wait_for_stop(signalled, driver, notifier)
        for task in background:
            task.cancel()
    log.info("stopped")


async def uninstall(options: AgentOptions, warn: Callable[[str], None]) -> list[str]:
    """Remove the drop-in, the state file and the agent's Node changes; list what was removed."""
    if INHIBITOR_NAME in await _list_lock_holders(options):
        raise Failure("an agent is running: first run `systemctl disable --now unmoor-agent`")
    drop_ins, state = DropIns(options.host_root), StateFile(options.state_directory).path
    clock = SystemClock()
    try:
        state.unlink(missing_ok=True)
        had_drop_in = drop_ins.remove()
    except OSError as error:
        raise Failure(f"{error.filename}: {error.strerror}; remove it as root") from None
    if had_drop_in:
        async with connect_logind(options) as logind:
            await logind.reload()
    files, name = [str(drop_ins.ours), str(state)], options.node_name
    async with connect(options.kubeconfig, options.context, clock) as api:
        if await ApiNode(api, clock, name, log=AgentTelemetry().log).uninstall():
            return [*files, f"the agent's changes to node/{name}"]
    # This is not an error, because the Node may already have been deleted.
    warn(f"node/{name} not found: if the Node has another name, run this again with --node-name")
    return files


async def _withdraw(options: AgentOptions) -> None:
    """Try once to undo what the last shutdown changed on the Node, before refusing to start."""
    clock = SystemClock()
    try:
        async with connect_logind(options) as logind:
            if await logind.is_preparing():
                return
        async with (
            asyncio.timeout(WITHDRAW_S),
            connect(options.kubeconfig, options.context, clock) as api,
        ):
            await ApiNode(api, clock, options.node_name, log=AgentTelemetry().log).withdraw()
    except (ConfigError, Failure, PortError, TimeoutError) as error:
        reason = str(error) or "timed out"
        log.warning("Failed to update the node", detail=f"{reason}; run `unmoor agent --uninstall`")


async def _list_lock_holders(options: AgentOptions) -> list[str]:
    with suppress(LogindError):  # The next logind call reports the error.
        async with connect_logind(options) as logind:
            return await logind.lock_holders()
    return []


def _watch_stop_signals() -> asyncio.Event:
    signalled = asyncio.Event()
    for signum in (signal.SIGTERM, signal.SIGINT):
        asyncio.get_running_loop().add_signal_handler(signum, signalled.set)
    return signalled


async def _wait_for_stop(
    signalled: asyncio.Event, driver: ShutdownDriver, notifier: SystemdNotifier
) -> None:
    """Wait for SIGTERM or SIGINT, then for any shutdown in progress to finish."""
    await signalled.wait()
    notifier.stopping()
    if not _is_idle(driver.state):
        log.info("finishing the shutdown before stopping")
        link = driver.state.logind
        notifier.extend_timeout(max(link.limit_s, link.requested_s) + WITHDRAW_S + CALL_LIMIT_S)
    await driver.prepare_exit()


async def _report_status(
    options: AgentOptions, driver: ShutdownDriver, notifier: SystemdNotifier
) -> None:
    if error := await driver.started():
        await driver.prepare_exit()
        raise Failure(error)
    notifier.ready()
    last_status = ""

    def has_status_changed(state: ShutdownState) -> bool:
        return _describe_status(state) != last_status

    while True:
        await driver.until(has_status_changed)
        last_status = _describe_status(driver.state)
        log.info(last_status)
        notifier.status(last_status)
        # At boot, the kubelet may have taken its lock after the startup check.
        if not _is_idle(driver.state) and KUBELET in await _list_lock_holders(options):
            log.warning("two shutdown managers are active", detail=KUBELET_IS_ACTIVE)


def _is_idle(state: ShutdownState) -> bool:
    return state.is_finished or not state.is_shutting_down


def _describe_status(state: ShutdownState) -> str:
    if state.is_shutting_down:
        return "phases finished, lock released" if state.is_finished else "terminating pods"
    if not state.config.is_active:
        return INACTIVE
    return "waiting for logind" if state.logind.error or state.logind.lock is None else "lock held"


def _not_ready_reason(driver: ShutdownDriver, node: ApiNode) -> str:
    if driver.state.is_starting or driver.state.logind.error:
        return driver.state.logind.error or "waiting for logind"
    is_synced = node.synced.is_set() and node.is_registered
    return "" if is_synced else "waiting for the Node and its pods to sync"
