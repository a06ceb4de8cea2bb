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
from unmoor.engine.scheduler.floor import Floor, Usage
from unmoor.engine.sites import Standing
from unmoor.lifecycle import commitment
from unmoor.lifecycle.planning.projection import Projection
from unmoor.model import kinds, names, resources, taint
from unmoor.model.base import Key, with_meta
from unmoor.model.disruption import Disruption
from unmoor.model.node import Node
from unmoor.model.snapshot import View
from unmoor.policy import methods, steering
from unmoor.policy.binding import Binding, waves_of
from unmoor.policy.command import Command
from unmoor.policy.look import Look
from unmoor.policy.simulation import Simulation

NODES_MAX = 500
"""Scoring each pod on more nodes would take longer than the rest of the plan."""
ATTEMPTS = 4
"""Pods that found no node by the scores are placed first in the next attempt."""


class Destinations:
    """Predicts for the commands of one sequence, in their order."""

    def __init__(self, world: Projection, usage: Usage, *, is_on: bool = True) -> None:
        """``world`` is only read. Unless it ``is_on``, every command stays as it is."""
        self._world, self._is_on = world, is_on
        self._usage = usage
        self._tainted = {node.name for node in steering.marked(world)}
        self.stranded: frozenset[Key] = frozenset()
        """The pods of the last command that found no node by the scores."""

    def predicted(self, command: Command, look: Look) -> Command:
        """Return the command with its pods where the scheduler would put them.

        ``look``: the one that proposed it. The command is returned as it is in a cluster of more
        than ``NODES_MAX`` nodes, and when one of its pods finds no node in any attempt.
        """
        self.stranded = frozenset()
        if not self._is_on or len(self._world.all(kinds.NODES)) > NODES_MAX:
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
        # Ties go to the first, and must not depend on how replacements are named.
        places = sorted(simulation.scene.places, key=lambda one: one.name in world.launched)
        places = [_schedulable(look.view, one) for one in places]
        places += [some[0] for some in variants.values()]
        is_by_size = any(row.is_for_price for row in methods.rows({command.method}))
        waves = waves_of(look.view, going, command.plan.placements, is_by_size=is_by_size)
        for _ in range(ATTEMPTS):
            after = Floor.of(
                look.view, (one for one in places if one.name not in going), self._usage
            )
            during = Floor.of(look.view, map(self._scored, places), self._usage)
            empty = {
                name: [Standing(one, world) for one in some] for name, some in variants.items()
            }
            binding = Binding(after, during, empty)
            if not (left := binding.bind_all(waves)):
                break
            keys = frozenset(pod.key for pod in left)
            self.stranded = self.stranded or keys
            waves = [left, *([pod for pod in wave if pod.key not in keys] for wave in waves)]
        else:
            return command
        machines = {node.name: name for name, node in come.items()}
        placements = {pod: machines.get(to, to) for pod, to in binding.placements.items()}
        plan = replace(command.plan, placements=placements, given_up=binding.given_up)
        return replace(command, plan=plan)

    def _scored(self, place: Place) -> Place:
        """With the steering taint. DaemonSet pods that a node of the input lacks do not count."""
        if self._world.node(place.name) and place.name not in self._world.launched:
            place = replace(place, reserved={})
        is_tainted = place.name in self._tainted
        return replace(place, taints=(*place.taints, taint.GOING_SOON)) if is_tainted else place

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


def _schedulable(view: View, place: Place) -> Place:
    """The controller does not count on a Ready node that is not initialized; the scheduler does."""
    node = view.node(place.name)
    if node is None or place.is_initialized or not node.is_ready or node.is_deleting:
        return place
    as_it_is = made_of(Sources(node, None, ()), ()).place
    return replace(
        place,
        is_going=False,
        labels=as_it_is.labels,
        allocatable=as_it_is.allocatable if place.allocatable else {},
        taints=node.spec.taints,
    )


def _variants(view: View, simulation: Simulation, new: NewMachine, node: Node) -> list[Place]:
    """The empty replacement as each type that the cloud may pick; the expected one first."""
    template = next(one for one in simulation.scene.templates if one.provisioner == new.provisioner)
    types = {**simulation.types, **{one.name: one for one in template.types}}
    expected, daemons = types[node.metadata.labels[names.INSTANCE_TYPE]], Daemons(view).all
    common = {k: v for k, v in node.metadata.labels.items() if k not in expected.labels}
    found = []
    for name in dict.fromkeys((expected.name, *new.instance_types)):
        labels = {**common, **types[name].labels, names.INSTANCE_TYPE: name}
        status = replace(node.status, allocatable=resources.render(types[name].allocatable))
        variant = with_meta(replace(node, status=status), labels=names.with_aliases(labels))
        found.append(made_of(Sources(variant, None, ()), daemons).place)
    return found
