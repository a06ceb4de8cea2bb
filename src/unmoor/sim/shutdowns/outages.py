"""What befalls the nodes of a shutdown world, and what do people do about it?

Outages overlap, and often hit the node of the previous one: races need two things at once.

Must not: judge.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from contextlib import suppress
from random import Random

from unmoor.model import names
from unmoor.model.base import JSON
from unmoor.model.kinds import NODES
from unmoor.runtime.ports import ApiError, DeleteOptions
from unmoor.sim import truth as true
from unmoor.sim.mischief import Crew
from unmoor.sim.person import ref_of
from unmoor.sim.shutdowns.checkers import FORCE_DETACH_S, ShutdownCheckers
from unmoor.sim.shutdowns.fencing import FaultyFencing
from unmoor.sim.shutdowns.managers import UNHEARD_S, Manager
from unmoor.sim.shutdowns.truth import is_true, taints

LONG_PARTITION_EVERY = 6
WATCH_S = 120
"""How long a power-on waits for its awkward moment."""


class Outages:
    """The outages of one world. ``log``: (time, node, what happened)."""

    def __init__(self, crew: Crew, checkers: ShutdownCheckers) -> None:
        """Nothing happens before ``run``."""
        self.managers: dict[str, Manager] = {}
        self.log: list[tuple[float, str, str]] = []
        self.overridden: set[str] = set()
        """Nodes whose out-of-service taint a person has set or removed."""
        self.fencing = FaultyFencing(crew, self._power_on)
        self._crew, self._world = crew, crew.world
        self._checkers, self._truth = checkers, checkers.truth
        self._dice = Random(f"outages/{crew.draw.seed}")
        self._seen: set[str] = set()
        self._tasks = asyncio.TaskGroup()

    async def run(self) -> None:
        """Let outages happen until cancelled."""
        dice, name = self._dice, ""
        outages = (self._power_cut, self._zone, self._partition, self._shutdown, self._disturb)
        weights = [dice.randint(1, most) for most in (10, 1, 5, 14, 2)]
        pause_s = dice.choice((60.0, 120.0, 200.0))
        async with self._tasks:
            if self._crew.draw.seed % LONG_PARTITION_EVERY == 0:
                await self._outlast_force_detach()
            while True:
                self._install()
                await self._world.clock.sleep(dice.expovariate(1 / pause_s))
                nodes = [true.name(one) for one in self._truth.all("Node")]
                busy = [pod["spec"].get("nodeName") for pod in self._truth.all("Pod")]
                if nodes and (name not in nodes or dice.randrange(3)):
                    (name,) = dice.choices(nodes, [1 + busy.count(one) for one in nodes])
                if nodes:
                    self._start(dice.choices(outages, weights)[0](name))

    def calm(self) -> None:
        """End partitions and the faults of agents and fencing. Machines that are off stay off."""
        self.fencing.is_calm = True
        for name, manager in self.managers.items():
            manager.api.calm()
            self._connect(name)

    async def repair(self) -> None:
        """Power every machine on, and have people remove their own taints."""
        for instance in list(self._truth.all("Instance")):
            if instance["spec"].get("poweredOff"):
                await self._power_on(true.name(instance))
        for name in sorted(self.overridden):
            if manual := self._checkers.machines.manual_taints(self._node(name)):
                await self._edit_taints(name, manual, [])

    def _install(self) -> None:
        """Most new nodes get a shutdown manager."""
        for name in map(true.name, self._truth.all("Node")):
            if name not in self._seen and self._dice.randrange(6):
                manager = self.managers[name] = Manager(self._crew, self._checkers, name)
                self._note(name, f"manager in {manager.mode}")
            self._seen.add(name)

    def _start(self, outage: Coroutine[None, None, None]) -> None:
        self._tasks.create_task(outage, name="outage")

    def _node(self, name: str) -> JSON | None:
        return self._truth.get("Node", name)

    def _note(self, name: str, what: str) -> None:
        self.log.append((self._truth.time_s(), name, what))

    async def _pause(self, *most_s: float) -> None:
        await self._world.clock.sleep(self._dice.uniform(0.0, self._dice.choice(most_s)))

    # Power and network.

    async def power_off(self, name: str) -> None:
        """Cut the power of the machine of that name."""
        self._note(name, "power cut")
        with suppress(ApiError):  # the cloud has forgotten the machine
            await self._world.machines.power_off(name)

    async def _power_cut(self, name: str) -> None:
        await self.power_off(name)
        await self._stay_off(name)

    async def _stay_off(self, name: str) -> None:
        """Until any time, or just when the node is found to be lost, or is tainted."""
        if self._dice.randrange(4) == 0:
            self._start(self._intervene(name))
        cues: tuple[Callable[[JSON | None], object], ...] = (
            lambda node: not is_true(node, "Ready"),
            taints,
        )
        if self._dice.randrange(2):
            await self._pause(60.0, 300.0, 1200.0)
        else:
            cue = self._dice.choice(cues)
            for _ in range(WATCH_S):
                await self._world.clock.sleep(1.0)
                if cue(self._node(name)):
                    break
        await self._power_on(name)
        if self._dice.randrange(4) == 0:
            await self._pause(60.0)
            await self._partition(name)

    async def _power_on(self, name: str) -> None:
        self._note(name, "power on")
        with suppress(ApiError):
            await self._world.machines.power_on(name)

    async def _zone(self, name: str) -> None:
        self._note(name, "zone lost")
        zones = {true.name(one): one["spec"]["zone"] for one in self._truth.all("Instance")}
        outage = self._power_cut if self._dice.randrange(4) else self._partition
        for other, zone in zones.items():
            if zone == zones.get(name):
                self._start(outage(other))

    async def _partition(self, name: str) -> None:
        for_s = self._dice.uniform(10.0, self._dice.choice((200.0, 900.0)))
        self._note(name, "partition")
        self._world.kubelets.crash(name, for_s)
        if name in self.managers:
            self.managers[name].partition(is_cut=True)
        if self._dice.randrange(2):
            self._start(self._intervene(name))
        await self._world.clock.sleep(for_s)
        self._connect(name)

    async def _outlast_force_detach(self) -> None:
        """A partition that no other outage cuts short: by chance, few reach Kubernetes' timeout."""
        await self._world.clock.sleep(60.0)
        mounted, for_s = self._checkers.machines.mounted, FORCE_DETACH_S + 60.0
        if name := next((one for one, volumes in mounted.items() if volumes), None):
            self._note(name, "partition")
            self._world.kubelets.crash(name, for_s)
            self._note(name, "manual force deletion")
            await self._force_delete(name)
            await self._world.clock.sleep(for_s)

    def _connect(self, name: str) -> None:
        self._note(name, "connected")
        self._world.kubelets.crash(name, 0.0)
        if name in self.managers:
            self.managers[name].partition(is_cut=False)

    # Graceful shutdowns.

    async def _shutdown(self, name: str) -> None:
        if self._node(name) is None:
            return
        host, is_reboot = self._world.host(name), bool(self._dice.randrange(3))
        if name in self.managers:
            self.managers[name].note_signal()
        self._note(name, "reboot" if is_reboot else "power-off")
        (host.reboot if is_reboot else host.power_off)()
        if not is_reboot:
            self._start(self._stay_off(name))
        if self._dice.randrange(3):
            await self._pause(1.0, 10.0, 30.0)
        else:  # the lock is released, and the machine has not halted yet
            await host.logind.going_down.wait()
        if self._dice.randrange(3) == 0:
            await self._disturb(name)
            await self._pause(3.0)
        if self._dice.randrange(3) == 0 and host.logind.is_preparing:
            self._note(name, "cancel")
            host.cancel()
            if self._dice.randrange(3) == 0:
                await self._pause(1.0, 30.0)
                await self._shutdown(name)

    async def _disturb(self, name: str) -> None:
        if name in self.managers:
            host, is_bus = self.managers[name].host, bool(self._dice.randrange(2))
            self._note(name, "bus lost" if is_bus else "agent restart")
            (host.drop_bus if is_bus else host.restart_agent)(
                self._dice.choice((0.5, 5.0, UNHEARD_S))
            )

    # People, who do not check that the machine is off.

    async def _intervene(self, name: str) -> None:
        await self._pause(180.0)
        what = self._dice.choice(("taint", "taint", "untaint", "force deletion"))
        self._note(name, f"manual {what}")
        if what == "force deletion":
            await self._force_delete(name)
            return
        if what == "taint":  # as `kubectl taint --overwrite` does
            effect = self._dice.choice(("NoExecute", "NoExecute", "NoSchedule"))
            taint = {"key": names.OUT_OF_SERVICE, "value": "nodeshutdown", "effect": effect}
            same = [one for one in taints(self._node(name)) if one["effect"] == effect]
            await self._edit_taints(name, same, [taint])
            await self._pause(120.0, 900.0)
            self._note(name, "manual untaint")
        await self._edit_taints(name, taints(self._node(name)), [])

    async def _force_delete(self, name: str) -> None:
        for pod in self._truth.pods_on(name):
            self._checkers.forced_by_hand.add(true.uid(pod))
            with suppress(ApiError):
                await self._world.api.delete(ref_of(pod), DeleteOptions(grace_s=0))

    async def _edit_taints(self, name: str, removed: list[JSON], added: list[JSON]) -> None:
        if (node := self._node(name)) is not None and (removed or added):
            self.overridden.add(name)
            kept = [one for one in node["spec"].get("taints") or () if one not in removed]
            await self._world.api.patch(NODES.ref(name), {"spec": {"taints": kept + added or None}})
