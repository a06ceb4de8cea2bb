"""One seed, one shutdown world, and what must finally hold in it.

The calm has three parts. While machines that are off stay off, the automation must taint their
nodes and free their stateful pods. Then all are powered on: stateful pods run, locks are held, and
no mark is left. Last, one machine loses power for good, because the first part may have had none.

Must not: know any adapter, or import policy or lifecycle.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Coroutine, Iterable, Iterator, Mapping
from functools import cached_property

from unmoor.model import names
from unmoor.model.base import Ref
from unmoor.model.instance import InstanceType
from unmoor.model.kinds import NODES, PODS
from unmoor.runtime.ports import Api, Cloud
from unmoor.sim import truth as true
from unmoor.sim import virtual
from unmoor.sim.apiserver import Manners
from unmoor.sim.checkers import Breach
from unmoor.sim.draws import APPS
from unmoor.sim.mischief import Meddling
from unmoor.sim.shutdowns import draws
from unmoor.sim.shutdowns.checkers import ShutdownCheckers
from unmoor.sim.shutdowns.outages import Outages
from unmoor.sim.shutdowns.truth import is_true, phase, taints
from unmoor.sim.swarm import LOOK_S, Run, SeedResult

HALTED_S = 90.0
"""By then a shutdown that was under way has ended."""
UNLOCKED_S = 90.0
"""Enough for a manager's restart, a loss of the bus, and the back-off after both."""
RESCUE_LIMIT_S = 900.0
"""Enough for a hung watch to be given up, a toleration of 5 minutes, and the back-offs."""


def run_shutdown_seed(
    seed: int, hours: float, *, cloud: Callable[[Api], Cloud], types: Mapping[str, InstanceType]
) -> SeedResult:
    """Live through one seed: ``hours`` of outages and faults, then the calm."""
    drawn = draws.draw(seed, sorted(types))

    async def play() -> SeedResult:
        return await _ShutdownRun(drawn, hours * 3600.0, cloud, types, Meddling()).play()

    return virtual.run(play())


class _ShutdownRun(Run):
    _may_interrupt = False
    _manners = Manners(tracks_node_managers=True)

    @cached_property
    def _rules(self) -> ShutdownCheckers:
        return ShutdownCheckers(self._truth, self._witness, self._allowances, self._draw.settings)

    @cached_property
    def _outages(self) -> Outages:
        return Outages(self._crew, self._rules)

    def _new_checkers(self) -> ShutdownCheckers:
        return self._rules

    async def _raise_cluster(self) -> None:
        if draws.has_fencing(self._draw.seed):
            for member in self._crew.members:
                member.process.fencing = self._outages.fencing
                member.cloud.is_silent_when_stopped = draws.needs_fencing(self._draw.seed)
        await self._people.apply(*draws.classes())
        await super()._raise_cluster()

    def _acts(self, end_s: float) -> dict[str, Coroutine[None, None, None]]:
        return {
            **super()._acts(end_s),
            "outages": self._outages.run(),
            "locks": self._watch_locks(),
        }

    async def _watch_locks(self) -> None:
        """Not only in the calm: the next reboot would hide a lock that was never taken again."""
        since: dict[str, float] = {}
        while True:
            await self._world.clock.sleep(LOOK_S)
            for name, manager in self._outages.managers.items():
                logind, now_s = manager.host.logind, self._time_s()
                is_up = manager.host.is_up and self._world.kubelets.plays(name)
                if logind.locks or logind.is_preparing or not is_up:
                    since.pop(name, None)
                elif now_s - since.setdefault(name, now_s) > UNLOCKED_S:
                    message = f"node {name} has had no inhibitor lock for {UNLOCKED_S:g} s"
                    self._checkers.breach("the-lock-is-held-again", message, NODES.ref(name))

    async def _calm(self) -> None:
        await super()._calm()
        self._outages.calm()
        await self._world.clock.sleep(HALTED_S)
        if self._is_automated:
            await self._await_rescues()
        await self._outages.repair()

    async def _settle(self) -> None:
        await super()._settle()
        nodes = self._our_nodes()
        if nodes and self._is_automated and not self._checkers.breaches:
            name = max(nodes, key=lambda one: len(self._stateful_pods(one)))
            self._outages.overridden.clear()  # every mark is gone, so the automation is in charge
            await self._outages.power_off(name)
            await self._until(lambda: self._is_stopped(name), HALTED_S)
            await self._await_rescues()
            if taints(self._truth.get("Node", name)):
                self._rules.count("tainted after the last power cut")

    @property
    def _is_automated(self) -> bool:
        return self._draw.settings[draws.AUTOMATION] == "true"

    def _our_nodes(self) -> list[str]:
        return [true.name(one) for one in self._truth.all("Node") if self._truth.is_ours(one)]

    def _is_stopped(self, name: str) -> bool:
        return phase(self._truth.get("Instance", name)) == "Stopped"

    def _stateful_pods(self, name: str) -> list[str]:
        return [
            true.name(pod)
            for pod in self._truth.pods_on(name)
            if true.controller_of(pod).get("kind") == "StatefulSet"
        ]

    async def _await_rescues(self) -> None:
        await self._until(lambda: not any(self._unrescued()), RESCUE_LIMIT_S)
        for rule, message, ref in self._unrescued():
            self._checkers.breach(rule, message, ref)

    def _unrescued(self) -> Iterator[tuple[str, str, Ref]]:
        """What is left to do for stopped machines, except where a person has taken over (R75)."""
        for name in filter(self._is_stopped, self._our_nodes()):
            if name in self._outages.overridden:
                continue
            ref = NODES.ref(name)
            if not taints(self._truth.get("Node", name)):
                yield "dead-nodes-are-tainted", f"node {name} is powered off and not tainted", ref
            for pod in self._stateful_pods(name):
                message = f"pod {pod} is still bound to {name}, which is powered off"
                yield "stateful-pods-leave-dead-nodes", message, ref

    def _unsettled(self) -> list[tuple[str, str, Ref]]:
        return [*self._unsettled_nodes(), *super()._unsettled(), *self._missing_pods()]

    def _unsettled_nodes(self) -> Iterator[tuple[str, str, Ref]]:
        for node in self._truth.all("Node"):
            name, ref = true.name(node), NODES.ref(true.name(node))
            marks = {
                "the out-of-service taint": bool(taints(node)),
                "the taint's record": names.OUT_OF_SERVICE_RECORD in true.marks_of(node),
                "the agent's taint": bool(taints(node, names.SHUTTING_DOWN)),
                "the agent's condition": is_true(node, "ShuttingDown"),
            }
            if not is_true(node, "Ready"):
                yield "nodes-are-ready-again", f"node {name} is not Ready", ref
            elif left := ", ".join(what for what, is_there in marks.items() if is_there):
                yield "no-mark-on-a-healthy-node", f"node {name} still has {left}", ref
            manager = self._outages.managers.get(name)
            if manager is not None and (locks := len(manager.host.logind.locks)) != 1:
                yield "the-lock-is-held-again", f"node {name} has {locks} inhibitor locks", ref

    def _missing_pods(self) -> Iterator[tuple[str, str, Ref]]:
        """A pod may stay unscheduled where limits forbid a machine: ``pods-find-a-place`` knows."""
        for owner in self._truth.all("StatefulSet"):
            for ordinal in range(owner["spec"]["replicas"]):
                name = f"{true.name(owner)}-{ordinal}"
                pod = self._truth.get("Pod", name, APPS)
                is_up = pod is not None and is_true(pod, "Ready") and not true.is_deleting(pod)
                if not is_up and not (pod and true.has_found_no_place(pod)):
                    yield (
                        "stateful-pods-run-again",
                        f"pod {name} is not Ready",
                        PODS.ref(name, APPS),
                    )

    def _faults(self) -> Mapping[str, int]:
        outages = Counter(what for _, _, what in self._outages.log if what in draws.OUTAGES)
        return {**super()._faults(), **outages}

    def _preface(self, breach: Breach) -> Iterable[str]:
        yield from super()._preface(breach)
        keys = self._keys_of(breach.about)
        for at_s, node, what in self._outages.log:
            if node in keys or not keys:
                yield f"  t={at_s:.1f}s {node}: {what}"
        for node, manager in self._outages.managers.items():
            for line in manager.host.records.lines if node in keys else ():
                yield f"  {node} logged: {line.message} {line.detail}"
