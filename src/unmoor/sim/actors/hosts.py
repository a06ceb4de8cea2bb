"""What happens to a simulated node that is rebooted or powered off in an orderly way?

A ``Host`` is the operating system under a hollow kubelet: logind, the shutdown manager's process
and its state file. It exists only for nodes that somebody configures or shuts down, from Python
(``world.host(name).reboot()``) or by annotations of the Node:

    sim.unmoor.dev/kubelet-config   a KubeletConfiguration, as YAML or JSON
    sim.unmoor.dev/shutdown         one of ``ACTIONS``; removed when it is taken

Must not: cut the power (``machines``), or know what a manager does with pods.
"""

from __future__ import annotations

import asyncio
import math
from collections import deque
from collections.abc import Callable, Coroutine
from random import Random
from typing import Literal, TypeAlias

import yaml
from msgspec.structs import replace

from unmoor.lifecycle.shutdown.protocol import Log, Notice, Record
from unmoor.model import names
from unmoor.model.kinds import INSTANCES
from unmoor.model.moment import Moment, earliest
from unmoor.model.node import Node
from unmoor.model.pod import Pod
from unmoor.policy.shutdown.config import Config, Parsed, parse
from unmoor.runtime.ports import Api
from unmoor.runtime.shutdown_api import ApiNode
from unmoor.runtime.shutdown_driver import ShutdownDriver
from unmoor.runtime.shutdown_ports import ShutdownPorts
from unmoor.sim.actors.actor import Seconds
from unmoor.sim.actors.kubelet_shutdown import Kubelets, KubeletShutdown
from unmoor.sim.logind import LogindClient, SimulatedLogind

KUBELET_CONFIG = f"{names.SIM_GROUP}/kubelet-config"
SHUTDOWN = f"{names.SIM_GROUP}/shutdown"
HALT_S = 2.0
"""From the end of logind's delay until the kubelet and the network are gone."""
LOG_LINES = 200

Agent: TypeAlias = Callable[[Config, ShutdownPorts], Coroutine[None, None, None]]
"""A process beside the kubelet. It replaces the ports ``node`` and ``killer`` by its own."""


def unmoor_agent(api: Api, node_name: str) -> Agent:
    """``unmoor agent`` for ``Host.configure``; ``api`` may have faults or witnesses in front."""

    async def run(config: Config, ports: ShutdownPorts) -> None:
        node = ApiNode(api, ports.clock, node_name, log=ports.telemetry.log)
        driver = ShutdownDriver(config, replace(ports, node=node, killer=node))
        await node.run(driver, Random(node_name).random)

    return run


class Records:
    """A manager's state file, gauges and log in memory: ports ``StateStore`` and ``Telemetry``."""

    def __init__(self) -> None:
        """Start empty."""
        self.stored = Record()
        self.gauges = (0, 0)
        self.lines: deque[Log] = deque(maxlen=LOG_LINES)

    async def load(self) -> Record:
        """Read the state file."""
        return self.stored

    async def save(self, record: Record) -> None:
        """Write the state file."""
        self.stored = record

    def set_gauges(self, start_s: int, end_s: int) -> None:
        """Keep both."""
        self.gauges = (start_s, end_s)

    def log(self, line: Log) -> None:
        """Keep the last lines."""
        self.lines.append(line)


class Host:
    """One node's operating system. Any request may come at any time; a pointless one is ignored."""

    def __init__(self, kubelets: Kubelets, name: str, boot_s: Seconds) -> None:
        """Up, with graceful shutdown off."""
        self.name = name
        self.config = Config()
        self.logind = SimulatedLogind()
        """Of this boot. ``logind.lock()`` is another program's delay lock."""
        self.records = Records()
        self.pods = KubeletShutdown(kubelets, name)
        self.boots = 0
        self._kubelets = kubelets
        self._stage = kubelets.stage
        self._boot_s = boot_s
        self._agent: Agent | None = None
        self._driver: ShutdownDriver | None = None
        self._process: asyncio.Task[None] | None = None
        self._starts_at = 0.0
        self._goal: Literal["reboot", "poweroff"] = "reboot"
        self._halts_at: float | None = None
        self._boots_at: float | None = None
        """None while it is up, infinity while it waits for power."""
        self._wants_power: bool | None = None
        self._annotation: str | None = None

    @property
    def is_up(self) -> bool:
        """False from the halt, or a power cut, until it has booted."""
        return self._boots_at is None

    @property
    def holds_ready(self) -> bool:
        """True while the kubelet shuts down, or has just started and does not know yet."""
        return self._driver is not None and self._driver.state.marks.wanted is not False

    def handles(self, pod: Pod) -> bool:
        """True when ``pods.play`` is to play this pod."""
        is_shutting_down = self._driver is not None and self._driver.state.is_shutting_down
        return self.pods.handles(pod, is_shutting_down=is_shutting_down)

    # Requests.

    def configure(self, config: Config, agent: Agent | None = None) -> None:
        """Restart the manager with this configuration: in the kubelet, or as ``agent`` beside it.

        It has its lock within a second; a shutdown requested sooner is not delayed.
        """
        self.config, self._agent = config, agent
        self._stop_process()
        self._wake()

    def reboot(self) -> None:
        """``systemctl reboot``. The cloud sees the machine running throughout."""
        self._request("reboot")

    def power_off(self) -> None:
        """``systemctl poweroff``. The machine's Instance, if it has one, becomes Stopped."""
        self._request("poweroff")

    def power_on(self) -> None:
        """Start a machine that is off."""
        if not self.is_up:
            self._wants_power = True
            self._wake()

    def cancel(self) -> None:
        """Call off the shutdown, unless the machine has halted."""
        self._halts_at = None
        self.logind.cancel()

    def restart_agent(self, after_s: float = 1.0) -> None:
        """Kill the manager's process, which frees its lock, and start it again later."""
        self._stop_process()
        self._starts_at = self._stage.clock.now().after(after_s)
        if self._agent is None:
            self._kubelets.crash(self.name, after_s)
        self._wake()

    def drop_bus(self, for_s: float = 1.0) -> None:
        """Restart the system bus."""
        self.logind.drop_bus(for_s)

    def _request(self, goal: Literal["reboot", "poweroff"]) -> None:
        if self.is_up and not self.logind.is_preparing:
            self._goal = goal
            self.logind.on_going_down = self._wake
            self.logind.request_shutdown()

    def _wake(self) -> None:
        self._kubelets.mark(("node", self.name))

    # What follows from them.

    async def play(self, node: Node, moment: Moment, tasks: asyncio.TaskGroup) -> float | None:
        """Halt, boot, start or stop the manager, obey annotations; return when to look again."""
        await self._read_config(node)
        await self._play_power(node, moment)
        may_run = self.is_up if self._agent else self._kubelets.plays(self.name)
        if not may_run:
            self._stop_process()
        elif self._process is None and moment.mono >= self._starts_at:
            self._process = tasks.create_task(self._start_process(), name=f"agent {self.name}")
            self._starts_at = moment.mono
        # An action that comes with the configuration waits until the manager has its lock.
        acts_at = self._starts_at + 1.0 if SHUTDOWN in node.metadata.annotations else None
        if acts_at is not None and moment.mono >= acts_at:
            await self._take_action(node)
        times = (self._halts_at, self._boots_at, self._starts_at, acts_at)
        return earliest(*(at for at in times if at is not None and moment.mono < at < math.inf))

    def halt(self) -> None:
        """End every process. Only the drop-in and the state file survive."""
        self._stop_process()
        self._kubelets.mounts.forget(self.name)
        self.logind = self.logind.rebooted()
        self._halts_at, self._boots_at = None, math.inf

    async def _play_power(self, node: Node, moment: Moment) -> None:
        if self.logind.going_down.is_set() and self._halts_at is None:
            self._halts_at = moment.after(HALT_S)
        if self._halts_at is not None and moment.mono >= self._halts_at:
            self.halt()
            if self._goal == "poweroff":
                self._wants_power = False
        if not await self._has_power():
            self.halt()
        elif self._boots_at == math.inf:
            who = f"{node.uid}/{self.boots}"
            self._boots_at = moment.after(self._stage.draw("reboot", who, self._boot_s))
        if self._boots_at is not None and moment.mono >= self._boots_at:
            body = {"status": {"nodeInfo": {"bootID": f"{node.uid}-{self.boots + 1}"}}}
            await self._stage.patch(node, body, subresource="status")
            self.boots += 1
            self._boots_at = None
            self._kubelets.crash(self.name, 0.0)  # it looks at everything anew, as after a crash

    async def _has_power(self) -> bool:
        instance = self._stage.store.get(INSTANCES, self.name)
        wanted = self._wants_power
        if instance is None:
            return wanted is not False and self._kubelets.has_machine(self.name)
        if wanted is not None:
            await self._stage.patch(instance, {"spec": {"poweredOff": not wanted}})
            if self._wants_power is wanted:
                self._wants_power = None
        is_off = instance.spec.is_powered_off if wanted is None else not wanted
        return not is_off and self._kubelets.has_machine(self.name)

    def _start_process(self) -> Coroutine[None, None, None]:
        ports = ShutdownPorts(
            logind=LogindClient(self.logind),
            killer=self.pods,
            node=self.pods,
            store=self.records,
            telemetry=self.records,
            clock=self._stage.clock,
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
            parsed = Parsed(errors=(f"write YAML or JSON: {error}",))
        self.configure(parsed.config, self._agent)
        for problem in (*parsed.errors, *parsed.warnings):
            await self._warn(f"{KUBELET_CONFIG}: {problem}")

    async def _take_action(self, node: Node) -> None:
        word = node.metadata.annotations[SHUTDOWN]
        body = {"metadata": {"annotations": {SHUTDOWN: None}}}
        await self._stage.patch(node, body, seen="this version")
        if word in ACTIONS:
            ACTIONS[word](self)
        else:
            await self._warn(f"{SHUTDOWN}: {word!r} is unknown: write one of {', '.join(ACTIONS)}")

    async def _warn(self, message: str) -> None:
        await self.pods.publish(Notice("Warning", "ShutdownAnnotation", message))


ACTIONS: dict[str, Callable[[Host], None]] = {
    "reboot": Host.reboot,
    "poweroff": Host.power_off,
    "poweron": Host.power_on,
    "cancel": Host.cancel,
    "restart-agent": Host.restart_agent,
    "drop-bus": Host.drop_bus,
}


class Hosts(dict[str, Host]):
    """The hosts by node name; indexing makes one, ``get`` does not."""

    def __init__(self, kubelets: Kubelets, boot_s: Seconds) -> None:
        """There is none yet."""
        self.tasks = asyncio.TaskGroup()
        """The managers' processes; entered by the kubelets for as long as they play."""
        self._kubelets = kubelets
        self._boot_s = boot_s

    def __missing__(self, name: str) -> Host:
        return self.setdefault(name, Host(self._kubelets, name, self._boot_s))

    async def play(self, name: str, moment: Moment) -> float | None:
        """Play the host of a node that has one, or asks for one."""
        node = self._kubelets.stage.store.node(name)
        if node is None:
            return None
        asks = SHUTDOWN in node.metadata.annotations or KUBELET_CONFIG in node.metadata.annotations
        if name in self or (asks and self._kubelets.has_machine(name)):
            return await self[name].play(node, moment, self.tasks)
        return None

    def forget(self, name: str) -> None:
        """The node is gone."""
        if name in self:
            self.pop(name).halt()
