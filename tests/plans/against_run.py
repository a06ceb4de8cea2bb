"""A plan beside what the controller does with the same cluster, in virtual time."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from math import inf
from tempfile import NamedTemporaryFile
from typing import Any, NamedTuple

import msgspec

from unmoor.app.replay.world import Restored
from unmoor.app.survey import Survey, from_files
from unmoor.engine.scheduler.filtering import refusals_of
from unmoor.engine.scheduler.floor import Floor
from unmoor.engine.scheduler.placing import No
from unmoor.engine.wish import Wish
from unmoor.lifecycle.planning import document
from unmoor.lifecycle.planning.projection import Projection
from unmoor.lifecycle.planning.sequence import Scope, Sequence
from unmoor.model import kinds
from unmoor.model.base import key_of
from unmoor.model.disruption import Disruption
from unmoor.model.instance import price_at
from unmoor.model.moment import rfc3339
from unmoor.model.node import Node
from unmoor.model.observation import Answer, Asked
from unmoor.model.pod import Pod
from unmoor.model.snapshot import View
from unmoor.runtime.ports import Query
from unmoor.sim import virtual
from unmoor.sim.actors.scheduler import WAITING, Scheduler
from unmoor.sim.apiserver.storage import Entry

WARM_UP_S = 360
LIMIT_S = 3600
PATIENCE_S = 60
POLL_S = 5
TOLERANCE = 0.05
WAIT_S = 120
Slot = tuple[int, str]
"""A planned move: the number of its command, and its pod."""


class Act(NamedTuple):
    """What is compared of a command. ``replacements``: the Provisioner and types of each."""

    method: str
    nodes: frozenset[str]
    replacements: tuple[tuple[str, frozenset[str]], ...]


def act_of(method: str, nodes: Iterable[str], replacements: Iterable[Any]) -> Act:
    types = tuple((one.provisioner, frozenset(one.instance_types)) for one in replacements)
    return Act(method, frozenset(nodes), types)


@dataclass(frozen=True)
class Comparison:
    """Commands and the final price (USD/h), as planned and as run."""

    planned: list[Act]
    run: list[Act]
    planned_price: float
    run_price: float

    @property
    def is_equal(self) -> bool:
        """The price shows a command that was begun as planned and then cancelled."""
        return (self.planned, self.planned_price) == (self.run, self.run_price)

    @property
    def error(self) -> float:
        """The share by which the run ends above the plan."""
        return self.run_price / self.planned_price - 1 if self.planned_price else self.run_price


async def _dumped(world: Restored) -> Survey:
    """The cluster as it is now, by way of a dump, with the types that its cloud sells."""
    pages = [await world.api.list(one, Query()) for one in kinds.KINDS.values()]
    items = [world.server.get(kinds.ref_of(obj)) for page in pages for obj in page.items]
    about = {"takenAt": rfc3339(world.clock.wall())}
    with NamedTemporaryFile(suffix=".json", buffering=0) as file:
        file.write(msgspec.json.encode({"kind": "List", "unmoor": about, "items": items}))
        found = from_files([file.name])
    sold = Answer(found.moment, world.survey.types)
    found.store.record(Asked.INSTANCE_TYPES, found.store.identity.scheme, sold)
    return found


class Trial:
    """One dump under one controller.

    ``is_bound``: the scheduler binds as planned. ``is_warm``: the controller first runs for six
    minutes without disrupting, and the plan is made then; otherwise the controller has never seen
    the cluster, and starts when the plan is made. ``luck``: the seed of delays and new names.
    """

    def __init__(
        self, survey: Survey, *, is_bound: bool, is_warm: bool = True, luck: int = 1
    ) -> None:
        self.survey, self.is_bound, self.is_warm, self.luck = survey, is_bound, is_warm, luck
        self.plan: list[document.Command] = []
        self.arrivals: list[document.Arrival] = []
        self.commands: dict[str, Disruption] = {}
        self._node_of: dict[str, str] = {}
        self._nodes: dict[str, Node] = {}
        self._dumped: View | None = None

    def compare(self, scope: Scope = Scope(wait_s=WAIT_S)) -> Comparison:
        """Run for ``scope.steps`` commands, or until the controller has idled for its wait."""
        return virtual.run(self._play(scope))

    async def _play(self, scope: Scope) -> Comparison:
        quiet = {"unmoor.quietAfterStart": f"{WARM_UP_S - POLL_S}s"} if self.is_warm else {}
        world = self.world = Restored(self.survey, seed=self.luck, settings=quiet)
        if self.is_bound:
            world.scheduler = _AsPlanned(self)
        async with world:
            world.server.observers.append(self._written)
            unmoor = world.unmoor()
            if self.is_warm:
                await unmoor.start()
            await world.clock.sleep(WARM_UP_S - 1 if self.is_warm else 1)
            survey = await _dumped(world)
            self._dumped = survey.store
            projection = Projection(survey.store, survey.moment)
            projection.pass_time(1 if self.is_warm else 0)  # to the controller's next look
            sequence = Sequence(projection, scope)
            self.plan, self.arrivals = list(sequence), sequence.arrivals.seen
            if not self.is_warm:
                await unmoor.start()
            await self._until_idle(scope)
            unmoor.check()
            await unmoor.stop()
        alias = {node: name for name, node in self.replacement_nodes().items()}
        specs = [one.spec for one in self.commands.values()]
        return Comparison(
            [act_of(one.method, one.nodes, one.replacements) for one in self.plan],
            [
                act_of(one.method, (alias.get(n.name, n.name) for n in one.nodes), one.replacements)
                for one in specs
            ],
            self._price(sequence.world),
            self._price(world.stage.store),
        )

    async def _until_idle(self, scope: Scope) -> None:
        idle_s = 0
        while idle_s <= scope.wait_s and len(self.commands) < (scope.steps or inf):
            if self.world.clock.now().mono > LIMIT_S:
                raise TimeoutError("the controller does not come to rest")
            before = len(self.commands)
            await self.world.clock.sleep(POLL_S)
            is_busy = any(one.is_running for one in self.commands.values())
            idle_s = 0 if is_busy or len(self.commands) > before else idle_s + POLL_S

    def _written(self, resource: kinds.Resource[Any], entry: Entry) -> None:
        name = entry.obj["metadata"]["name"]
        if resource.kind == "Disruption" and not self.survey.store.disruption(name):
            self.commands[name] = msgspec.convert(entry.obj, Disruption)
        elif resource.kind == "Machine" and (node := entry.obj.get("status", {}).get("nodeName")):
            self._node_of[name] = node
        elif resource.kind == "Node" and self._dumped and not self._dumped.node(name):
            self._nodes[name] = msgspec.convert(entry.obj, Node)

    def replacement_nodes(self) -> dict[str, str]:
        """The real node of each replacement of the plan, by order; of an arrival, by offering."""
        planned = (new.name for one in self.plan for new in one.replacements)
        real = (new.name for one in self.commands.values() for new in one.spec.replacements)
        found = {a: self._node_of.get(b, b) for a, b in zip(planned, real, strict=False)}
        others = [one for one in self._nodes.values() if one.name not in found.values()]
        for new in (each for one in self.arrivals for each in one.launched):
            offering = {new.instance_types[0], new.zone, new.capacity_type, new.provisioner}
            for node in [one for one in others if offering <= {*one.metadata.labels.values()}][:1]:
                found[new.name] = node.name
                others.remove(node)
        return found

    def targets(self, pod: Pod) -> dict[Slot, str]:
        """Where the running command's plan puts this pod, and then its ReplicaSet's other pods."""
        origin, number = self.world.successors.origin, len(self.commands)
        moves = [move for one in self.plan[number - 1 : number] for move in one.moves]
        bound = (each for one in self.arrivals for each in one.bound)
        own = [one for one in moves if origin.get(key_of(one.pod)) == origin.get(pod.key, pod.key)]
        found = [(one.pod, one.to) for one in own]
        found += [(one.pod, one.to) for one in bound if key_of(one.pod) == pod.key and not own]
        if self._dumped and not self._dumped.get(kinds.PODS, pod.name, pod.namespace):
            pods = self._dumped.all(kinds.PODS)
            found += [(one.pod, one.to) for one in moves if _are_alike(pod, pods[key_of(one.pod)])]
        real = self.replacement_nodes()
        return {(number, name): real.get(to, to) for name, to in found}

    def _price(self, view: View) -> float:
        types = {one.name: one for one in self.survey.types}
        prices = (price_at(types, node.metadata.labels) or 0 for node in view.sorted(kinds.NODES))
        return round(sum(prices), 6)


def _are_alike(pod: Pod, other: Pod) -> bool:
    owner = pod.metadata.controller
    return owner is not None and owner.kind == "ReplicaSet" and owner == other.metadata.controller


class _AsPlanned(Scheduler):
    """A moved pod waits until the filters let it onto its planned node, for a minute at most.

    A budget may let pods go in another order than the plan's, in which that node is never legal.
    Pods of one ReplicaSet are interchangeable, so they may trade their planned places.
    """

    def __init__(self, trial: Trial) -> None:
        super().__init__(trial.world.stage)
        self._trial = trial
        self._held: dict[str, float] = {}
        self._taken: dict[Slot, str] = {}

    def choose(self, wish: Wish, floor: Floor) -> str | No:
        uid = wish.pod.uid
        targets = {
            slot: node
            for slot, node in self._trial.targets(wish.pod).items()
            if node in floor.sites and self._taken.get(slot, uid) == uid
        }
        now = self.stage.clock.now()
        own = super().choose(wish, floor)
        if isinstance(own, No) or not targets:
            return own
        if now.mono > self._held.setdefault(uid, now.mono) + PATIENCE_S:
            return own
        refusals = dict(zip(floor.sites, refusals_of(wish, floor), strict=True))
        for slot, node in targets.items():
            if not refusals[node]:
                self._taken[slot] = uid
                return node
        self.mark_at(WAITING, now.after(POLL_S))
        return No(len(floor.sites), problem="no planned node takes it")
