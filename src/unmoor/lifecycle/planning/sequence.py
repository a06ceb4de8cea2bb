"""Which commands come, one after the other? The controller's loop, on a projection (001:13-24).

Must not: choose a command other than by ``policy.methods``.
"""

from __future__ import annotations

from collections.abc import Iterator
from math import inf

import msgspec
from msgspec.structs import replace

from unmoor.engine.plan import Plan
from unmoor.lifecycle import doubtful
from unmoor.lifecycle.planning import commands, document
from unmoor.lifecycle.planning.arrivals import Arrivals
from unmoor.lifecycle.planning.caches import Caches
from unmoor.lifecycle.planning.destinations import Destinations
from unmoor.lifecycle.planning.projection import Projection
from unmoor.model.base import Key
from unmoor.model.disruption import DisruptedNode
from unmoor.model.duration import format_duration
from unmoor.model.kinds import NODES
from unmoor.model.node import Node
from unmoor.model.wording import counted
from unmoor.policy import brakes, candidates, methods, worth
from unmoor.policy.command import Command
from unmoor.policy.look import Look
from unmoor.policy.verdict import Method, Reason, Verdict

NODE_STEPS = 50_000
"""By default a plan has so many commands, divided by the nodes: each takes a look at them all."""
STEPS_LEAST = 10
WAIT_S = 900.0
ROUNDING_S = 0.05
"""Verdicts round the time left to a tenth of a second."""


class Scope(msgspec.Struct, frozen=True, kw_only=True):
    """What a plan is about; an empty set means all.

    ``steps``: so many commands at most; None: as many as the cluster's size allows. ``wait_s``: the
    plan goes on after an idle time up to this, as for an empty node's TTL. ``deleted``: nodes that
    a person deletes first. ``prices_all``: simulate every blocker, however long that takes.
    """

    steps: int | None = None
    methods: frozenset[str] = frozenset()
    provisioners: frozenset[str] = frozenset()
    nodes: frozenset[str] = frozenset()
    wait_s: float = WAIT_S
    deleted: tuple[str, ...] = ()
    prices_all: bool = False

    def has(self, node: Node) -> bool:
        """True when the node may go in this plan; any node may take pods."""
        is_named = not self.nodes or node.name in self.nodes
        return is_named and (not self.provisioners or node.provisioner_name in self.provisioners)


class Sequence:
    """Iterate once to carry the commands out on ``world``; the attributes then say how it ended."""

    def __init__(
        self,
        world: Projection,
        scope: Scope,
        caches: Caches | None = None,
        *,
        is_scored: bool = True,
    ) -> None:
        """Plan nothing yet. ``caches``: those of a sequence on a similar world, to save time.

        ``is_scored``: moved pods land by the scheduler's scores; otherwise they are packed.
        """
        self.world, self.scope = world, scope
        self.end = ""
        self.is_complete = False
        self.is_final = False
        """It is complete, and no longer wait would change that."""
        self.verdicts: tuple[Verdict, ...] = ()
        """What the methods say of the nodes that are left."""
        self.caches = caches or Caches()
        self._destinations = Destinations(world, self.caches.usage, is_on=is_scored)
        self.arrivals = Arrivals(world, self.caches)
        self._guests: dict[Key, str] = {}

    def __iter__(self) -> Iterator[document.Command]:
        """Yield each command when it has been carried out."""
        world, began = self.world, self.world.moment
        steps = self.scope.steps
        if steps is None:
            steps = max(NODE_STEPS // max(len(world.all(NODES)), 1), STEPS_LEAST)
        self.arrivals.admit_ready()
        for number in range(steps):
            command = self._deletion() if self.scope.deleted and not number else self._next(number)
            if command is None:
                return
            start_s = world.moment.mono - began.mono
            is_estimate = bool(number or self.arrivals.seen)
            done = commands.carried_out(world, command, start_s, is_estimate=is_estimate)
            risks = (*commands.stranded_risks(done, self._destinations.stranded), *done.risks)
            reserved, first = _reserved(self._guests, command, done), self._destinations.first
            yield replace(done, risks=risks, reserved=reserved, evict_first=first)
        self._stop(f"stopped after {counted(steps, 'command')}; more may pay: raise --steps")

    def _look(self) -> Look:
        view, moment = self.world.freeze(), self.world.moment
        self.caches.simulator.rests.clear()
        look = Look(view, moment, self.caches.simulator, doubtful.doubts(view, {}, moment))
        look.roster.narrow(self.scope.has)
        return look

    def _next(self, number: int) -> Command | None:
        if held := brakes.why(self.world, -inf, self.world.moment):
            self._stop(f"no node is made to go now: {'; '.join(held)}")
            return None
        idle_s = 0.0
        while True:
            # The first look is at the cluster as it is, like the controller's.
            is_first = not (number or idle_s)
            if not is_first:
                self.arrivals.admit(number)
            look = self._look()
            proposal = methods.propose(look, self.scope.methods)
            if proposal.command is not None:
                self._guests = _guests(look)
                return self._destinations.predicted(proposal.command, look)
            has_changed = is_first and self.arrivals.admit(number)
            arrival_s = 0.0 if has_changed else self.arrivals.next_s
            wait_s = _next_look_s(look, proposal.verdicts, arrival_s)
            if (idle_s := idle_s + wait_s) > self.scope.wait_s:
                break
            self.world.pass_time(wait_s)
        self.is_complete, self.verdicts, self.end = True, proposal.verdicts, "nothing more pays"
        self.is_final = idle_s == inf
        if not self.is_final:
            minutes = format_duration(-(-idle_s // 60) * 60)
            self.end += f" for the next {minutes}; raise --wait to plan beyond that"
        return None

    def _stop(self, why: str) -> None:
        """End early; what keeps nodes is found without any simulation."""
        look = self._look()
        found = (
            candidates.find(look.view, row.method, row.wants, look.moment, look.roster)
            for row in methods.rows(self.scope.methods)
        )
        self.verdicts = tuple(one for some in found for of in some.judged for one in of.verdicts)
        self.end = why

    def _deletion(self) -> Command:
        """R17: a deleted node goes whatever protects it, and whether its pods find room or not."""
        nodes = []
        for node in filter(None, map(self.world.node, self.scope.deleted)):
            machine = self.world.machine_of(node)
            behind = (machine.name, machine.uid) if machine else ()
            nodes.append(DisruptedNode(node.name, node.uid, *behind))
        look = self._look()
        simulation = look.simulation
        self._guests = _guests(look)
        command = Command(
            method=Method.TERMINATION,
            reason="deleted by a person",
            nodes=tuple(nodes),
            plan=simulation.without(self.scope.deleted).plan if simulation else Plan(),
        )
        return self._destinations.predicted(command, look)


def _guests(look: Look) -> dict[Key, str]:
    """Where the look's simulation, if it needed one, has put the pods that wait for a node."""
    return look.simulation.guests if look.is_simulated and look.simulation else {}


def _reserved(
    guests: dict[Key, str], command: Command, done: document.Command
) -> tuple[document.Binding, ...]:
    pairs = zip(command.replacements, done.replacements, strict=True)
    called = {planned.name: one.name for planned, one in pairs}
    places = {key: command.plan.placements.get(key, at) for key, at in guests.items()}
    return tuple(
        document.Binding("/".join(key), called.get(at, at))
        for key, at in places.items()
        if done.moves and at not in done.nodes
    )


def _next_look_s(look: Look, verdicts: tuple[Verdict, ...], arrival_s: float) -> float:
    """Seconds until the first look after a timer's end or an arrival; infinite without either."""
    left = [float(one.evidence["left_s"]) for one in verdicts if one.reason is Reason.TTL_RUNNING]
    if any(one.reason is Reason.NOT_WORTH_IT for one in verdicts):
        left += [(one.until - look.moment.wall).total_seconds() for one in worth.moved(look)]
    if arrival_s < inf:
        left.append(arrival_s)
    poll_s = max(look.view.settings.cadence.deprovisioning_poll_s, 1.0)
    return look.moment.tick_s(poll_s, min(left) - ROUNDING_S) if left else inf
