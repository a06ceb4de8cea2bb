"""Where will kube-scheduler put the pods that a command evicts? (ADR 0021)

A command's own placements prove that there is room: they pack. The scheduler spreads, and that
decides which nodes can go next. So the pods are placed again by its default scores, in the order of
their eviction, with the steering taints that the controller would set.

Must not: change which nodes go or which machines come, or leave a placed pod without a node.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping

import msgspec
from msgspec.structs import replace

from unmoor.engine import judge
from unmoor.engine.daemons import Daemons
from unmoor.engine.places import Sources, made_of
from unmoor.engine.plan import NewMachine
from unmoor.engine.scene import Place
from unmoor.engine.scheduler.filtering import refusals_of
from unmoor.engine.scheduler.floor import Floor, Usage
from unmoor.engine.scheduler.placing import musts_of, scores_of
from unmoor.engine.scheduler.scoring import best_of
from unmoor.engine.sites import Standing
from unmoor.engine.wish import Wish, wish_of
from unmoor.lifecycle import commitment
from unmoor.lifecycle.planning.projection import Projection
from unmoor.model import kinds, names, resources, taint
from unmoor.model.base import Key, with_meta
from unmoor.model.disruption import Disruption
from unmoor.model.node import Node
from unmoor.model.pod import Pod
from unmoor.model.snapshot import View
from unmoor.policy import drain, largest_first, methods, steering
from unmoor.policy.command import Command
from unmoor.policy.look import Look
from unmoor.policy.simulation import Simulation

NODES_MAX = 100
"""Of more nodes kube-scheduler may score only a part, and a dump does not tell which
(its ``percentageOfNodesToScore``)."""


class Destinations:
    """Predicts for the commands of one sequence, in their order."""

    def __init__(self, world: Projection, *, is_on: bool = True) -> None:
        """``world`` is only read. Unless it ``is_on``, every command stays as it is."""
        self._world, self._is_on = world, is_on
        self._usage = Usage()
        self._tainted = {node.name for node in steering.marked(world)}

    def predicted(self, command: Command, look: Look) -> Command:
        """Return the command with its pods where the scheduler would put them.

        ``look``: the one that proposed it. The command is returned as it is in a cluster of more
        than ``NODES_MAX`` nodes, and when one of its pods would find no node this way.
        """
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
        going = {one.name for one in command.nodes}
        # Ties go to the first, and must not depend on how replacements are named.
        places = sorted(simulation.scene.places, key=lambda one: one.name in world.launched)
        places += [some[0].place for some in variants.values()]
        after = Floor.of(look.view, (one for one in places if one.name not in going), self._usage)
        during = Floor.of(look.view, map(self._steered, places), self._usage)
        binding = _Binding(after, during, variants)
        if not binding.bind_all(_waves(look.view, command)):
            return command
        machines = {node.name: name for name, node in come.items()}
        placements = {pod: machines.get(to, to) for pod, to in binding.placements.items()}
        plan = replace(command.plan, placements=placements, given_up=binding.given_up)
        return replace(command, plan=plan)

    def _steered(self, place: Place) -> Place:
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


def _variants(view: View, simulation: Simulation, new: NewMachine, node: Node) -> list[Standing]:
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
        found.append(Standing(made_of(Sources(variant, None, ()), daemons).place, view))
    return found


def _waves(view: View, command: Command) -> list[list[Pod]]:
    """The pods by drain tier and turn of their budget, in the order in which successors come."""
    is_by_size = any(row.is_for_price for row in methods.rows({command.method}))
    nodes = {one.name: at for at, one in enumerate(command.nodes)}

    def rank(pod: Pod) -> tuple[int, bool, int, Key]:
        size = largest_first.size_of(pod) if is_by_size else 0
        # The first attempt fails for lack of the new claim, and smaller pods do not wait then.
        if any(one.ephemeral for one in pod.spec.volumes):
            return (0, True, -size, pod.key)
        owner = pod.metadata.controller
        waits_for_old = owner is not None and owner.kind == kinds.STATEFUL_SETS.kind
        return (-size, waits_for_old, nodes.get(pod.node_name, -1), pod.key)

    pods = sorted((view.all(kinds.PODS)[key] for key in command.plan.placements), key=rank)
    evicted = Counter[Key]()
    waves: dict[tuple[int, int], list[Pod]] = {}
    for pod in pods:
        turn = 0
        for budget in drain.budgets_over(view, pod):
            turn = evicted[budget.key] // max(budget.status.disruptions_allowed, 1)
            evicted[budget.key] += 1
        waves.setdefault((drain.tier_of(pod), turn), []).append(pod)
    return [waves[key] for key in sorted(waves)]


class _Binding:
    """The pods of one command, bound one after the other.

    ``after``: without the nodes that go; a move must be legal there. ``during``: what is scored,
    with their pods and the steering taints. ``variants``: of each replacement, by its name.
    """

    def __init__(self, after: Floor, during: Floor, variants: Mapping[str, list[Standing]]) -> None:
        self._after, self._during, self._variants = after, during, variants
        self.placements: dict[Key, str] = {}
        self.given_up: dict[Key, tuple[str, ...]] = {}

    def bind_all(self, waves: list[list[Pod]]) -> bool:
        """Return whether each pod has found a node; one without is tried again after the rest."""
        waiting: list[Pod] = []
        for wave in waves:
            for pod in wave:
                self._during.terminate(pod)
            waiting += wave
            while len(left := [pod for pod in waiting if not self._bind(pod)]) < len(waiting):
                waiting = left
        return not waiting

    def _bind(self, pod: Pod) -> bool:
        wish = musts_of(pod, self._after.view)
        if (node := self._best(wish)) is None:
            return False
        self.placements[pod.key] = node
        if lost := _given_up(wish, self._after, node):
            self.given_up[pod.key] = lost
        self._after.take(node, wish)
        self._during.take(node, wish)
        for variant in self._variants.get(node, ()):
            variant.put(wish)
        return True

    def _best(self, wish: Wish) -> str | None:
        refusals = zip(self._after.sites, refusals_of(wish, self._after), strict=True)
        feasible = [self._during.sites[name] for name, against in refusals if not against]
        while feasible:
            scores = scores_of(wish, feasible, self._during)
            best = feasible.pop(best_of(range(len(feasible)), scores))
            if not any(
                judge.room_refusals(wish.requests, one.free) or judge.node_refusals(wish, one.place)
                for one in self._variants.get(best.name, ())
            ):
                return best.name
        return None


def _given_up(musts: Wish, floor: Floor, node: str) -> tuple[str, ...]:
    """The preferences that the pod drops, in the engine's order, until the node takes it."""
    at = list(floor.sites).index(node)
    is_tainted = bool(floor.sites[node].place.taints)
    for level in range(musts.level):
        wish = wish_of(musts.pod, floor.view, level, has_soft_taints=True)
        is_certain = level == musts.level - 1 and not is_tainted
        if is_certain or not refusals_of(wish, floor)[at]:
            return wish.given_up
    return musts.given_up
