"""The operating system under a simulated kubelet: logind, the shutdown manager and its state.

A host is created only when a node is configured or shut down, either from Python
(``env.host(name).reboot()``) or through Node annotations:

- ``sim.unmoor.dev/kubelet-config``: a KubeletConfiguration, as YAML or JSON
- ``sim.unmoor.dev/shutdown``: one of ``ACTIONS``; applied and removed once the host has started
"""

import asyncio
import math
from collections import deque
from collections.abc import Callable, Coroutine
from random import Random
from typing import Literal

import yaml
from msgspec.structs import replace

from unmoor.lifecycle.shutdown.protocol import Log, Notice, Record
from unmoor.model import names
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.kinds import INSTANCES
from unmoor.model.moment import Moment, earliest
from unmoor.policy.shutdown.config import Config, Parsed, parse
from unmoor.runtime.ports import Api
from unmoor.runtime.shutdown.api_node import ApiNode
from unmoor.runtime.shutdown.driver import ShutdownDriver
from unmoor.runtime.shutdown.ports import ShutdownPorts
from unmoor.sim.controller import Seconds
from unmoor.sim.node import kubelet_status
from unmoor.sim.node.kubelet_shutdown import KubeletOperations, KubeletShutdown
from unmoor.sim.node.logind import LogindClient, SimulatedLogind

KUBELET_CONFIG = f"{names.SIM_GROUP}/kubelet-config"
SHUTDOWN = f"{names.SIM_GROUP}/shutdown"
HALT_S = 2.0
"""Time from the end of logind's delay until the kubelet and the network are down."""
ACTION_POLL_S = 1.0
MAX_LOG_LINES = 200

type Agent = Callable[[Config, ShutdownPorts], Coroutine[None, None, None]]
"""A shutdown manager that runs next to the kubelet instead of inside it. It supplies its own
``node`` and ``killer`` ports.
"""


def unmoor_agent(api: Api, node_name: str) -> Agent:
    """Return ``unmoor agent`` in the form that ``SimHost.configure`` takes."""

    async def run(config: Config, ports: ShutdownPorts) -> None:
        node = ApiNode(api, ports.clock, node_name, log=ports.telemetry.log)
        driver = ShutdownDriver(config, replace(ports, node=node, killer=node))
        await node.run(driver, Random(node_name).random)

    return run


class InMemoryRecords:
    """In-memory ``StateStore`` and ``Telemetry`` ports for a shutdown manager."""

    def __init__(self) -> None:
        self.stored = Record()
        self.gauges = (0, 0)
        self.lines: deque[Log] = deque(maxlen=MAX_LOG_LINES)

    async def load(self) -> Record:
        return self.stored

    async def save(self, record: Record) -> None:
        self.stored = record

    def set_gauges(self, start_s: int, end_s: int) -> None:
        self.gauges = (start_s, end_s)

    def log(self, line: Log) -> None:
        self.lines.append(line)


class SimHost:
    """One node's operating system. Requests that do not apply to its state are ignored."""

    def __init__(self, kubelets: KubeletOperations, name: str, boot_s: Seconds) -> None:
        """Create a running host with graceful shutdown disabled."""
        self.name = name
        self.config = Config()
        self.logind = SimulatedLogind()
        """The current boot's logind. ``logind.lock()`` simulates another program's delay lock."""
        self.records = InMemoryRecords()
        self.pods = KubeletShutdown(kubelets, name)
        self.boots = 0
        self._kubelets = kubelets
        self._ctx = kubelets.ctx
        self._boot_s = boot_s
        self._agent: Agent | None = None
        self._driver: ShutdownDriver | None = None
        self._process: asyncio.Task[None] | None = None
        self._starts_at = 0.0
        self._goal: Literal["reboot", "poweroff"] = "reboot"
        self._halts_at: float | None = None
        self._boots_at: float | None = None
        """When the boot in progress completes: None while the host is up, infinity while it has no
        power.
        """
        self._desired_power: bool | None = None
        self._annotation: str | None = None

    @property
    def is_up(self) -> bool:
        """False from a halt or power loss until the next boot completes."""
        return self._boots_at is None

    @property
    def blocks_ready(self) -> bool:
        """True while the kubelet is shutting down, or has not yet determined that it is not."""
        return self._driver is not None and self._driver.state.marks.desired is not False

    @property
    def _is_starting(self) -> bool:
        """True while a shutdown would be ignored or not delayed, because the host is booting or the
        kubelet has yet to take its inhibitor lock.
        """
        if self._boots_at is not None:
            return self._boots_at < math.inf
        return self._driver is not None and self._driver.state.is_starting

    def handles(self, pod: Pod) -> bool:
        """Return whether ``pods.sync`` is responsible for this pod."""
        is_shutting_down = self._driver is not None and self._driver.state.is_shutting_down
        return self.pods.handles(pod, is_shutting_down=is_shutting_down)

    # Requests.

    def configure(self, config: Config, agent: Agent | None = None) -> None:
        """Restart the shutdown manager with this config, in the kubelet or as ``agent``.

        The manager takes its inhibitor lock within a second, and cannot delay a shutdown that
        begins before then.
        """
        self.config, self._agent = config, agent
        self._stop_process()
        self._enqueue()

    def reboot(self) -> None:
        """Run ``systemctl reboot``. The cloud reports the instance as running throughout."""
        self._request("reboot")

    def power_off(self) -> None:
        """Run ``systemctl poweroff``. The node's Instance, if any, becomes Stopped."""
        self._request("poweroff")

    def power_on(self) -> None:
        if not self.is_up:
            self._desired_power = True
            self._enqueue()

    def cancel(self) -> None:
        """Cancel the shutdown, unless the host has already halted."""
        self._halts_at = None
        self.logind.cancel()

    def restart_agent(self, after_s: float = 1.0) -> None:
        """Kill the shutdown manager, which frees its inhibitor lock, and restart it after
        ``after_s``.
        """
        self._stop_process()
        self._starts_at = self._ctx.clock.now().after(after_s)
        if self._agent is None:
            self._kubelets.crash(self.name, after_s)
        self._enqueue()

    def drop_bus(self, for_s: float = 1.0) -> None:
        """Restart the system bus."""
        self.logind.drop_bus(for_s)

    def _request(self, goal: Literal["reboot", "poweroff"]) -> None:
        if self.is_up and not self.logind.is_preparing:
            self._goal = goal
            self.logind.on_going_down = self._enqueue
            self.logind.request_shutdown()

    def _enqueue(self) -> None:
        self._kubelets.enqueue(("node", self.name))

    # Reconciliation.

    async def sync(self, node: Node, moment: Moment, tasks: asyncio.TaskGroup) -> float | None:
        """Halt, boot, run the manager and apply annotations; return when to requeue."""
        await self._read_config(node)
        await self._sync_power(node, moment)
        may_run = self.is_up if self._agent else self._kubelets.is_running(self.name)
        if not may_run:
            self._stop_process()
        elif self._process is None and moment.mono >= self._starts_at:
            self._process = tasks.create_task(self._start_process(), name=f"agent {self.name}")
            self._starts_at = moment.mono
        action_at = (
            self._starts_at + ACTION_POLL_S if SHUTDOWN in node.metadata.annotations else None
        )
        if action_at is not None and moment.mono >= action_at:
            if self._is_starting:
                action_at = moment.after(ACTION_POLL_S)
            else:
                await self._apply_action(node)
        times = (self._halts_at, self._boots_at, self._starts_at, action_at)
        return earliest(*(at for at in times if at is not None and moment.mono < at < math.inf))

    def halt(self) -> None:
        """End every process. Only logind's configuration and the shutdown manager's state file
        survive.
        """
        self._stop_process()
        self._kubelets.mounts.forget(self.name)
        self.logind = self.logind.rebooted()
        self._halts_at, self._boots_at = None, math.inf

    async def _sync_power(self, node: Node, moment: Moment) -> None:
        if self.logind.going_down.is_set() and self._halts_at is None:
            self._halts_at = moment.after(HALT_S)
        if self._halts_at is not None and moment.mono >= self._halts_at:
            self.halt()
            if self._goal == "poweroff":
                self._desired_power = False
        if not await self._has_power():
            self.halt()
        elif self._boots_at == math.inf:
            subject = f"{node.uid}/{self.boots}"
            self._boots_at = moment.after(self._ctx.random_delay_s("reboot", subject, self._boot_s))
        if self._boots_at is not None and moment.mono >= self._boots_at:
            body = {"status": {"nodeInfo": {"bootID": f"{node.uid}-{self.boots + 1}"}}}
            await self._ctx.patch(node, body, subresource="status")
            await self._restart_pods(moment)
            self.boots += 1
            self._boots_at = None
            self._kubelets.crash(self.name, 0.0)  # Resync everything, as after a kubelet restart.

    async def _restart_pods(self, moment: Moment) -> None:
        """Report the pods as unready, until the kubelet has started their containers again."""
        body = kubelet_status.pod_unready_patch(moment.wall)
        for pod in self._ctx.store.pods_on(self.name):
            if pod.is_ready and not pod.is_deleting:
                await self._ctx.patch(pod, body, how="strategic", subresource="status")

    async def _has_power(self) -> bool:
        instance = self._ctx.store.get(INSTANCES, self.name)
        desired = self._desired_power
        if instance is None:
            return desired is not False and self._kubelets.has_power(self.name)
        if desired is not None:
            await self._ctx.patch(instance, {"spec": {"poweredOff": not desired}})
            if self._desired_power is desired:
                self._desired_power = None
        is_off = instance.spec.is_powered_off if desired is None else not desired
        return not is_off and self._kubelets.has_power(self.name)

    def _start_process(self) -> Coroutine[None, None, None]:
        ports = ShutdownPorts(
            logind=LogindClient(self.logind),
            killer=self.pods,
            node=self.pods,
            store=self.records,
            telemetry=self.records,
            clock=self._ctx.clock,
        )
        if self._agent is not None:
            return self._agent(self.config, ports)
        self._driver = ShutdownDriver(self.config, ports)
        return self._driver.run()

    def _stop_process(self) -> None:
        if self._process is not None:
            self._process.cancel()
        self._process = self._driver = None

    async def _read_config(self, node: Node) -> None:
        text = node.metadata.annotations.get(KUBELET_CONFIG)
        if text == self._annotation:
            return
        self._annotation = text
        try:
            parsed = parse(yaml.safe_load(text or ""))
        except Exception as error:  # noqa: BLE001 - PyYAML's constructors raise errors of any type
            parsed = Parsed(errors=(f"not valid YAML or JSON: {error}",))
        self.configure(parsed.config, self._agent)
        for problem in (*parsed.errors, *parsed.warnings):
            await self._warn(f"{KUBELET_CONFIG}: {problem}")

    async def _apply_action(self, node: Node) -> None:
        action = node.metadata.annotations[SHUTDOWN]
        body = {"metadata": {"annotations": {SHUTDOWN: None}}}
        await self._ctx.patch(node, body, precondition="this version")
        if action == "reboot" and not self.is_up:
            await self._warn(f"{SHUTDOWN}: the node is off and cannot reboot; use poweron")
        elif action == "reboot" and not self.config.is_active:
            await self._warn(
                f"{SHUTDOWN}: this reboot is not graceful, and may end before the node is "
                f"NotReady; set shutdownGracePeriod in {KUBELET_CONFIG}"
            )
        if action in ACTIONS:
            ACTIONS[action](self)
        else:
            await self._warn(
                f"{SHUTDOWN}: unknown action {action!r}; use one of {', '.join(ACTIONS)}"
            )

    async def _warn(self, message: str) -> None:
        await self.pods.publish(Notice("Warning", "ShutdownAnnotation", message))


ACTIONS: dict[str, Callable[[SimHost], None]] = {
    "reboot": SimHost.reboot,
    "poweroff": SimHost.power_off,
    "poweron": SimHost.power_on,
    "cancel": SimHost.cancel,
    "restart-agent": SimHost.restart_agent,
    "drop-bus": SimHost.drop_bus,
}


class HostRegistry(dict[str, SimHost]):
    """Hosts by node name. Indexing creates one; ``get`` does not."""

    def __init__(self, kubelets: KubeletOperations, boot_s: Seconds) -> None:
        self.tasks = asyncio.TaskGroup()
        """The shutdown managers' tasks; the kubelets keep this group open while they run."""
        self._kubelets = kubelets
        self._boot_s = boot_s

    def __missing__(self, name: str) -> SimHost:
        return self.setdefault(name, SimHost(self._kubelets, name, self._boot_s))

    async def sync(self, name: str, moment: Moment) -> float | None:
        """Sync a node's host, creating it if the node has one of the annotations."""
        node = self._kubelets.ctx.store.node(name)
        if node is None:
            return None
        is_requested = (
            SHUTDOWN in node.metadata.annotations or KUBELET_CONFIG in node.metadata.annotations
        )
        if name in self or (is_requested and self._kubelets.has_power(name)):
            return await self[name].sync(node, moment, self.tasks)
        return None

    def forget(self, name: str) -> None:
        """Halt and drop the host of a deleted node."""
        if name in self:
            self.pop(name).halt()
