"""Node outages in a shutdown run, and users' reactions to them.

Outages overlap and often hit the same node as the previous one, to provoke races.
"""

import asyncio
from collections.abc import Callable, Coroutine
from contextlib import suppress
from random import Random

from tests.invariants.ground_truth import has_condition, name_of, uid_of
from tests.swarm.chaos import ChaosRunner
from tests.swarm.shutdown.fencing import FaultyFencing
from tests.swarm.shutdown.invariants import FORCE_DETACH_S, ShutdownInvariantChecker, get_taints
from tests.swarm.shutdown.managers import MAX_DOWNTIME_S, MonitoredShutdownManager
from tests.swarm.user_actions import name_ref
from unmoor.model import names
from unmoor.model.core.meta import JSON
from unmoor.model.kinds import NODES
from unmoor.runtime.ports import ApiError, DeleteOptions

LONG_PARTITION_EVERY = 6
TRIGGER_TIMEOUT_S = 120
"""The longest that a machine is kept off while waiting for its node to become unready or
tainted.
"""


class OutageInjector:
    """Injects the outages of one run. ``log`` holds (time, node, event)."""

    def __init__(self, chaos: ChaosRunner, checker: ShutdownInvariantChecker) -> None:
        self.managers: dict[str, MonitoredShutdownManager] = {}
        self.log: list[tuple[float, str, str]] = []
        self.overridden: set[str] = set()
        """Nodes whose out-of-service taint a user has added or removed."""
        self.fencing = FaultyFencing(chaos, self._power_on)
        self._chaos, self._env = chaos, chaos.env
        self._checker, self._truth = checker, checker.truth
        self._rng = Random(f"outages/{chaos.scenario.seed}")
        self._seen: set[str] = set()
        self._tasks = asyncio.TaskGroup()

    async def run(self) -> None:
        rng, name = self._rng, ""
        outages = (
            self._power_cut,
            self._zone_outage,
            self._partition,
            self._shutdown,
            self._disrupt_manager,
        )
        weights = [rng.randint(1, max_weight) for max_weight in (10, 1, 5, 14, 2)]
        pause_s = rng.choice((60.0, 120.0, 200.0))
        async with self._tasks:
            if self._chaos.scenario.seed % LONG_PARTITION_EVERY == 0:
                await self._outlast_force_detach()
            while True:
                self._install_managers()
                await self._env.clock.sleep(rng.expovariate(1 / pause_s))
                nodes = [name_of(node) for node in self._truth.all("Node")]
                busy = [pod["spec"].get("nodeName") for pod in self._truth.all("Pod")]
                if nodes and (name not in nodes or rng.randrange(3)):
                    (name,) = rng.choices(nodes, [1 + busy.count(node) for node in nodes])
                if nodes:
                    self._start(rng.choices(outages, weights)[0](name))

    def disable_faults(self) -> None:
        """End partitions and the faults of agents and fencing. Machines that are off stay off."""
        self.fencing.faults_disabled = True
        for name, manager in self.managers.items():
            manager.api.disable_faults()
            self._connect(name)

    async def repair(self) -> None:
        """Power on every machine and remove the users' taints."""
        for instance in list(self._truth.all("Instance")):
            if instance["spec"].get("poweredOff"):
                await self._power_on(name_of(instance))
        for name in sorted(self.overridden):
            if manual := self._checker.machines.manual_taints(self._node(name)):
                await self._edit_taints(name, manual, [])

    def _install_managers(self) -> None:
        """Install a shutdown manager on most of the nodes that are new since the last call."""
        for name in map(name_of, self._truth.all("Node")):
            if name not in self._seen and self._rng.randrange(6):
                manager = self.managers[name] = MonitoredShutdownManager(
                    self._chaos, self._checker, name
                )
                self._log_event(name, f"manager in {manager.mode}")
            self._seen.add(name)

    def _start(self, outage: Coroutine[None, None, None]) -> None:
        self._tasks.create_task(outage, name="outage")

    def _node(self, name: str) -> JSON | None:
        return self._truth.get("Node", name)

    def _log_event(self, name: str, event: str) -> None:
        self.log.append((self._truth.time_s(), name, event))

    async def _pause(self, *max_s: float) -> None:
        await self._env.clock.sleep(self._rng.uniform(0.0, self._rng.choice(max_s)))

    # Power and network.

    async def power_off(self, name: str) -> None:
        self._log_event(name, "power cut")
        with suppress(ApiError):  # The Instance is gone.
            await self._env.machines.power_off(name)

    async def _power_cut(self, name: str) -> None:
        await self.power_off(name)
        await self._stay_off(name)

    async def _stay_off(self, name: str) -> None:
        """Power on after a random time, or just as the node becomes unready or is tainted."""
        if self._rng.randrange(4) == 0:
            self._start(self._intervene(name))
        triggers: tuple[Callable[[JSON | None], object], ...] = (
            lambda node: not has_condition(node, "Ready"),
            get_taints,
        )
        if self._rng.randrange(2):
            await self._pause(60.0, 300.0, 1200.0)
        else:
            trigger = self._rng.choice(triggers)
            for _ in range(TRIGGER_TIMEOUT_S):
                await self._env.clock.sleep(1.0)
                if trigger(self._node(name)):
                    break
        await self._power_on(name)
        if self._rng.randrange(4) == 0:
            await self._pause(60.0)
            await self._partition(name)

    async def _power_on(self, name: str) -> None:
        self._log_event(name, "power on")
        with suppress(ApiError):
            await self._env.machines.power_on(name)

    async def _zone_outage(self, name: str) -> None:
        self._log_event(name, "zone lost")
        zones = {name_of(i): i["spec"]["zone"] for i in self._truth.all("Instance")}
        outage = self._power_cut if self._rng.randrange(4) else self._partition
        for other, zone in zones.items():
            if zone == zones.get(name):
                self._start(outage(other))

    async def _partition(self, name: str) -> None:
        for_s = self._rng.uniform(10.0, self._rng.choice((200.0, 900.0)))
        self._log_event(name, "partition")
        self._env.kubelets.crash(name, for_s)
        if name in self.managers:
            self.managers[name].partition(is_cut=True)
        if self._rng.randrange(2):
            self._start(self._intervene(name))
        await self._env.clock.sleep(for_s)
        self._connect(name)

    async def _outlast_force_detach(self) -> None:
        """Partition a node that has mounted volumes for longer than the force detach timeout, and
        force delete its pods. Random partitions rarely last that long.
        """
        await self._env.clock.sleep(60.0)
        mounted, for_s = self._checker.machines.mounted, FORCE_DETACH_S + 60.0
        if name := next((node_name for node_name, volumes in mounted.items() if volumes), None):
            self._log_event(name, "partition")
            self._env.kubelets.crash(name, for_s)
            self._log_event(name, "manual force deletion")
            await self._force_delete(name)
            await self._env.clock.sleep(for_s)

    def _connect(self, name: str) -> None:
        self._log_event(name, "connected")
        self._env.kubelets.crash(name, 0.0)
        if name in self.managers:
            self.managers[name].partition(is_cut=False)

    # Graceful shutdowns.

    async def _shutdown(self, name: str) -> None:
        if self._node(name) is None:
            return
        host, is_reboot = self._env.host(name), bool(self._rng.randrange(3))
        if name in self.managers:
            self.managers[name].record_signal()
        self._log_event(name, "reboot" if is_reboot else "power-off")
        (host.reboot if is_reboot else host.power_off)()
        if not is_reboot:
            self._start(self._stay_off(name))
        if self._rng.randrange(3):
            await self._pause(1.0, 10.0, 30.0)
        else:  # The lock is released, and the machine has not halted yet.
            await host.logind.going_down.wait()
        if self._rng.randrange(3) == 0:
            await self._disrupt_manager(name)
            await self._pause(3.0)
        if self._rng.randrange(3) == 0 and host.logind.is_preparing:
            self._log_event(name, "cancel")
            host.cancel()
            if self._rng.randrange(3) == 0:
                await self._pause(1.0, 30.0)
                await self._shutdown(name)

    async def _disrupt_manager(self, name: str) -> None:
        if name in self.managers:
            host, is_bus = self.managers[name].host, bool(self._rng.randrange(2))
            self._log_event(name, "bus lost" if is_bus else "agent restart")
            (host.drop_bus if is_bus else host.restart_agent)(
                self._rng.choice((0.5, 5.0, MAX_DOWNTIME_S))
            )

    # User actions. Users do not check that the machine is off.

    async def _intervene(self, name: str) -> None:
        await self._pause(180.0)
        event = self._rng.choice(("taint", "taint", "untaint", "force deletion"))
        self._log_event(name, f"manual {event}")
        if event == "force deletion":
            await self._force_delete(name)
            return
        if event == "taint":  # This is what `kubectl taint --overwrite` does.
            effect = self._rng.choice(("NoExecute", "NoExecute", "NoSchedule"))
            taint = {"key": names.OUT_OF_SERVICE, "value": "nodeshutdown", "effect": effect}
            same = [t for t in get_taints(self._node(name)) if t["effect"] == effect]
            await self._edit_taints(name, same, [taint])
            await self._pause(120.0, 900.0)
            self._log_event(name, "manual untaint")
        await self._edit_taints(name, get_taints(self._node(name)), [])

    async def _force_delete(self, name: str) -> None:
        for pod in self._truth.pods_on(name):
            self._checker.user_force_deleted.add(uid_of(pod))
            with suppress(ApiError):
                await self._env.api.delete(name_ref(pod), DeleteOptions(grace_s=0))

    async def _edit_taints(self, name: str, removed: list[JSON], added: list[JSON]) -> None:
        if (node := self._node(name)) is not None and (removed or added):
            self.overridden.add(name)
            kept = [taint for taint in node["spec"].get("taints") or () if taint not in removed]
            await self._env.api.patch(NODES.ref(name), {"spec": {"taints": kept + added or None}})
