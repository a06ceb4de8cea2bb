"""Where will kube-scheduler put the pods that a command evicts? (ADR 0021)

A command's own placements prove that there is room: they pack. The scheduler spreads, and that
decides which nodes can go next. So the pods are placed again by its default scores, in the order of
their eviction, with the steering taints that the controller would set.

Must not: change which nodes go or which machines come, or leave a placed pod without a node.
"""

from __future__ import annotations

import msgspec
from msgspec.structs import replace

from unmoor.engine.daemons import Daemons
from unmoor.engine.places import Sources, made_of
from unmoor.engine.plan import NewMachine
from unmoor.engine.scene import Place
from unmoor.engine.scheduler.floor import Usage
from unmoor.lifecycle import commitment
from unmoor.lifecycle.planning.projection import Projection
from unmoor.model import kinds, names, resources, taint
from unmoor.model.base import Key, with_meta
from unmoor.model.disruption import Disruption, Precedence
from unmoor.model.node import Node
from unmoor.model.snapshot import View
from unmoor.policy import methods, precedence, steering
from unmoor.policy.binding import Binding
from unmoor.policy.command import Command
from unmoor.policy.look import Look
from unmoor.policy.rehearsal import Coming, Played, Rehearsal
from unmoor.policy.simulation import Simulation


class Destinations:
    """Predicts for the commands of one sequence, in their order."""

    def __init__(self, world: Projection, usage: Usage, *, is_on: bool = True) -> None:
        """``world`` is only read. Unless it ``is_on``, every command stays as it is."""
        self._world, self._is_on = world, is_on
        self._usage = usage
        self._tainted = {node.name for node in steering.marked(world)}
        self.stranded: frozenset[Key] = frozenset()
        """The pods of the last command that may find no node by the scores."""
        self.first: tuple[Precedence, ...] = ()
        """Whose pods the last command evicts before the others."""

    def predicted(self, command: Command, look: Look) -> Command:
        """Return the command with its pods where the scheduler would put them.

        ``look``: the one that proposed it. The command is returned as it is in a cluster of more
        than ``precedence.NODES_MAX`` nodes, and when one of its pods finds no node in any attempt.
        """
        self.stranded, self.first = frozenset(), ()
        if not self._is_on or len(self._world.all(kinds.NODES)) > precedence.NODES_MAX:
            return command
        world = Projection(self._world, self._world.moment)
        self._steer(world, command)
        if not command.plan.placements or (simulation := look.simulation) is None:
            return command
        come = world.carry_out(command, 0) if command.replacements else {}
        variants = {
            come[one.name].name: _variants(world, simulation, one, come[one.name])
            for one in command.replacements
        }
        going = [one.name for one in command.nodes]
        rows, coming = methods.rows({command.method}), Coming(world.launched, variants)
        is_by_size = any(row.is_for_price for row in rows)
        rehearsal = Rehearsal(
            look, going, self._tainted, self._usage, coming, is_by_size=is_by_size
        )
        search = precedence.Search.IF_AT_RISK if rows else precedence.Search.NEVER
        order = precedence.best_order(rehearsal, command.plan.placements, search)
        self.stranded, self.first = frozenset(pod.key for pod in order.stranded), order.first
        if (binding := _complete(rehearsal, order.played)) is None:
            return command
        machines = {node.name: name for name, node in come.items()}
        placements = {pod: machines.get(to, to) for pod, to in binding.placements.items()}
        plan = replace(command.plan, placements=placements, given_up=binding.given_up)
        return replace(command, plan=plan)

    def _steer(self, world: Projection, command: Command) -> None:
        """Find the nodes that are tainted during this command; those of the last are preferred."""
        if not (world.settings.steering and methods.rows({command.method})):
            return
        for node in world.sorted(kinds.NODES):
            if node.is_going_soon != (node.name in self._tainted):
                others = tuple(one for one in node.spec.taints if not taint.is_going_soon(one))
                taints = others if node.is_going_soon else (*others, taint.GOING_SOON)
                world.put(replace(node, spec=replace(node.spec, taints=taints)))
        written = msgspec.convert(commitment.commit(world, command, world.moment).body, Disruption)
        self._tainted = {node.name for node in steering.soon(world, written, world.moment)}


def _complete(rehearsal: Rehearsal, played: Played) -> Binding | None:
    """A node for every pod, if need be in an order that no drain has; None when none is found.

    Each move is legal without the drained nodes too, so that it can be checked on its own.
    """
    if not played.binding.is_legal_after:
        played = rehearsal.play(played.waves, is_strict=True)
    for _ in range(1, precedence.attempts_for(rehearsal.view, sum(map(len, played.waves)))):
        if not played.left:
            break
        keys = {pod.key for pod in played.left}
        others = ([pod for pod in wave if pod.key not in keys] for wave in played.waves)
        played = rehearsal.play([played.left, *others], is_strict=True)
    return None if played.left else played.binding


def _variants(view: View, simulation: Simulation, new: NewMachine, node: Node) -> list[Place]:
    """The empty replacement as each type that the cloud may pick; the expected one first."""
    template = next(one for one in simulation.scene.templates if one.provisioner == new.provisioner)
    types = {**simulation.types_for(new.provisioner), **{one.name: one for one in template.types}}
    expected, daemons = types[node.metadata.labels[names.INSTANCE_TYPE]], Daemons(view).all
    common = {k: v for k, v in node.metadata.labels.items() if k not in expected.labels}
    found = []
    for name in dict.fromkeys((expected.name, *new.instance_types)):
        labels = {**common, **types[name].labels, names.INSTANCE_TYPE: name}
        status = replace(node.status, allocatable=resources.render(types[name].allocatable))
        variant = with_meta(replace(node, status=status), labels=names.with_aliases(labels))
        place = made_of(Sources(variant, None, ()), daemons).place
        found.append(replace(place, volume_room=template.volume_limits.for_type(types[name])))
    return found
