"""One ``unmoor agent``, assembled: logind, API client, state file, metrics, log, systemd.

Must not: decide what a shutdown does (``lifecycle.shutdown``).
"""

from __future__ import annotations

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
from unmoor.app.cli.command import Failure
from unmoor.app.cluster import connected
from unmoor.app.logs import OTHERS_KEPT, REPORTED_AGAIN_S
from unmoor.app.told import Told
from unmoor.app.web import Answers, Bound, serving
from unmoor.host.drop_ins import DropIns
from unmoor.host.logind import WHO, DbusLogind
from unmoor.host.state_file import StateFile
from unmoor.host.systemd import Notifier
from unmoor.kube import config as kubeconfig
from unmoor.kube.access import ConfigError
from unmoor.kube.client import ClientSettings, KubeApi
from unmoor.lifecycle.shutdown.graceful import WITHDRAW_S, State
from unmoor.lifecycle.shutdown.protocol import CALL_LIMIT_S, Log
from unmoor.policy.shutdown.config import Parsed
from unmoor.runtime.clock import SystemClock, monotonic_s
from unmoor.runtime.ports import PortError
from unmoor.runtime.shutdown_api import ApiNode
from unmoor.runtime.shutdown_driver import ShutdownDriver
from unmoor.runtime.shutdown_ports import LogindError, ShutdownPorts

KUBELET = "kubelet"
KUBELET_IS_ACTIVE = (
    "the kubelet holds an inhibitor lock, so its own shutdown manager is active and would "
    "terminate the same pods; remove the shutdown periods from the kubelet's configuration and "
    "restart it, or do not run the agent on this node"
)
INACTIVE = "inactive: no shutdown period is set, or feature gate GracefulNodeShutdown is off"
CLIENT = ClientSettings(burst=600)
"""Two requests for each of 250 pods are not throttled."""

log = structlog.get_logger()


class AgentTelemetry:
    """The port ``Telemetry``: the kubelet's two gauges (R24), and the log."""

    def __init__(self) -> None:
        """Both gauges start at 0."""
        self._registry, self._told = CollectorRegistry(), Told(OTHERS_KEPT)
        self._start, self._end = (
            Gauge(
                f"kubelet_graceful_shutdown_{which}_time_seconds",
                f"Unix time of the {which} of the last graceful shutdown; 0 if there is none.",
                registry=self._registry,
            )
            for which in ("start", "end")
        )

    def set_gauges(self, start_s: int, end_s: int) -> None:
        """Set both, in Unix seconds."""
        self._start.set(start_s)
        self._end.set(end_s)

    def log(self, line: Log) -> None:
        """Write one line; a failure that repeats is written once a minute."""
        if line.level == "info" or self._told.news(
            line.message, (line.detail,), now_s=monotonic_s(), again_s=REPORTED_AGAIN_S
        ):
            fields = {"detail": line.detail} if line.detail else {}
            getattr(log, line.level)(line.message, **fields)

    async def scrape(self) -> bytes:
        """The body of ``/metrics``."""
        return generate_latest(self._registry)


@asynccontextmanager
async def asking_logind(options: AgentOptions) -> AsyncIterator[DbusLogind]:
    """A connection for a few calls, limited in time. Raises LogindError."""
    logind = DbusLogind(DropIns(options.host_root))
    try:
        async with asyncio.timeout(CALL_LIMIT_S):
            await logind.connect()
            yield logind
    except TimeoutError:
        raise LogindError(f"logind did not answer within {CALL_LIMIT_S:g} s") from None
    finally:
        logind.disconnect()


async def run(options: AgentOptions, parsed: Parsed, on_bound: Callable[[Bound], None]) -> None:
    """Run until told to stop. Raises Failure if the lock cannot or should not be taken."""
    log.info("starting", version=__version__, node=options.node_name)
    for warning in parsed.warnings:
        log.warning("doubtful configuration", detail=warning)
    if parsed.config.is_active and KUBELET in await _lock_holders(options):
        await _withdraw(options)
        raise Failure(KUBELET_IS_ACTIVE)
    clock, telemetry, notifier = SystemClock(), AgentTelemetry(), Notifier()
    chosen = kubeconfig.load(path=options.kubeconfig, context=options.context)
    api = KubeApi(chosen, clock=clock, random=Random(), settings=CLIENT)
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
    answers, port = (
        Answers(lambda: _not_ready(driver, node), telemetry.scrape),
        options.metrics_port,
    )
    gc.freeze()  # a full collection must not delay the first kill
    async with (
        api,
        serving(answers, address=options.address, metrics_port=port, health_port=port) as bound,
        asyncio.TaskGroup() as tasks,
    ):
        on_bound(bound)
        background = [
            tasks.create_task(node.run(driver, Random().random)),
            tasks.create_task(notifier.keep_alive(clock)),
            tasks.create_task(_report(options, driver, notifier)),
        ]
        await _until_stopped(driver, notifier)
        for task in background:
            task.cancel()
    log.info("stopped")


async def uninstall(options: AgentOptions) -> list[str]:
    """Remove the drop-in, the state file and what is on the Node; return what is gone now."""
    if WHO in await _lock_holders(options):
        raise Failure("an agent is running: first run `systemctl disable --now unmoor-agent`")
    drop_ins, state = DropIns(options.host_root), StateFile(options.state_directory).path
    clock = SystemClock()
    try:
        state.unlink(missing_ok=True)
        had_drop_in = drop_ins.remove()
    except OSError as error:
        raise Failure(f"{error.filename}: {error.strerror}; remove it as root") from None
    if had_drop_in:
        async with asking_logind(options) as logind:
            await logind.reload()
    async with connected(options.kubeconfig, options.context, clock) as api:
        await ApiNode(api, clock, options.node_name, log=AgentTelemetry().log).uninstall()
    return [str(drop_ins.ours), str(state), f"the agent's marks on node/{options.node_name}"]


async def _withdraw(options: AgentOptions) -> None:
    """Try once to remove the marks of the last shutdown, for an agent that will not run."""
    clock = SystemClock()
    try:
        async with asking_logind(options) as logind:
            if await logind.is_preparing():
                return
        async with (
            asyncio.timeout(WITHDRAW_S),
            connected(options.kubeconfig, options.context, clock) as api,
        ):
            await ApiNode(api, clock, options.node_name, log=AgentTelemetry().log).withdraw()
    except (ConfigError, Failure, PortError, TimeoutError) as error:
        why = str(error) or "no answer in time"
        log.warning("Failed to update the node", detail=f"{why}; run `unmoor agent --uninstall`")


async def _lock_holders(options: AgentOptions) -> list[str]:
    with suppress(LogindError):  # whoever needs logind next says why it is not there
        async with asking_logind(options) as logind:
            return await logind.lock_holders()
    return []


async def _until_stopped(driver: ShutdownDriver, notifier: Notifier) -> None:
    """Wait for SIGTERM or SIGINT, and then for the end of a shutdown under way."""
    told = asyncio.Event()
    for number in (signal.SIGTERM, signal.SIGINT):
        asyncio.get_running_loop().add_signal_handler(number, told.set)
    await told.wait()
    notifier.stopping()
    if not _is_idle(driver.state):
        log.info("finishing the shutdown before stopping")
        link = driver.state.link
        notifier.extend_timeout(max(link.limit_s, link.requested_s) + WITHDRAW_S + CALL_LIMIT_S)
    await driver.prepare_exit()


async def _report(options: AgentOptions, driver: ShutdownDriver, notifier: Notifier) -> None:
    if error := await driver.started():
        await driver.prepare_exit()
        raise Failure(error)
    notifier.ready()
    said = ""

    def has_news(state: State) -> bool:
        return _status(state) != said

    while True:
        await driver.until(has_news)
        said = _status(driver.state)
        log.info(said)
        notifier.status(said)
        # At boot the kubelet may have taken its lock after we looked.
        if not _is_idle(driver.state) and KUBELET in await _lock_holders(options):
            log.warning("two shutdown managers are active", detail=KUBELET_IS_ACTIVE)


def _is_idle(state: State) -> bool:
    return state.is_finished or not state.is_shutting_down


def _status(state: State) -> str:
    if state.is_shutting_down:
        return "phases finished, lock released" if state.is_finished else "terminating pods"
    if not state.config.is_active:
        return INACTIVE
    return "waiting for logind" if state.link.error or state.link.lock is None else "lock held"


def _not_ready(driver: ShutdownDriver, node: ApiNode) -> str:
    if driver.state.is_starting or driver.state.link.error:
        return driver.state.link.error or "waiting for logind"
    is_known = node.synced.is_set() and node.is_registered
    return "" if is_known else "waiting for the Node and the list of its pods"
