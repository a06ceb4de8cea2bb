"""A command's drain, played by kube-scheduler's default scores before it begins (ADR 0026).

Must not: know any method, or choose the order of eviction (``precedence``).
"""

from __future__ import annotations

from collections.abc import Container, Mapping, Sequence
from types import MappingProxyType
from typing import NamedTuple

from msgspec.structs import replace

from unmoor.engine.places import Sources, made_of
from unmoor.engine.plan import NewMachine, Plan
from unmoor.engine.pricing import expected_of
from unmoor.engine.scene import Place
from unmoor.engine.scheduler.floor import Floor, Usage
from unmoor.engine.sites import Standing, given_value
from unmoor.model import kinds, names, taint
from unmoor.model.node import Node
from unmoor.model.pod import Pod
from unmoor.model.snapshot import View
from unmoor.policy import drain
from unmoor.policy.binding import Binding, batches_of
from unmoor.policy.look import Look
from unmoor.policy.simulation import Simulation


class Coming(NamedTuple):
    """What a plan adds to the nodes of a view.

    ``launched``: nodes of the view that have no DaemonSet pods yet. ``variants``: each replacement
    of the command by its name, empty, as each type that the cloud may pick; the expected one first.
    """

    launched: Container[str] = ()
    variants: Mapping[str, Sequence[Place]] = MappingProxyType({})


class Rehearsal:
    """The drain of some nodes, to be played in any order, any number of times."""

    def __init__(
        self,
        look: Look,
        going: Sequence[str],
        tainted: Container[str],
        usage: Usage,
        coming: Coming = Coming(),
        *,
        is_by_size: bool,
    ) -> None:
        """``tainted``: the nodes that bear the steering taint meanwhile.

        ``is_by_size``: the command evicts the largest pods first, if it has the time.
        """
        assert look.simulation is not None, "without a simulation nothing is rehearsed"
        self.view, self.going = look.view, going
        self.is_hurried = any(_is_hurried(look, name) for name in going)
        """A drain deadline leaves no time for pods to wait for each other."""
        self.is_by_size = is_by_size and not self.is_hurried
        self.plays = 0
        self._usage, self._variants = usage, coming.variants
        nodes = (one for one in look.simulation.scene.places if one.is_node)
        # Ties go to the first, and must not depend on how replacements are named.
        there = sorted(nodes, key=lambda one: one.name in coming.launched)
        places = [_schedulable(look.view, one, coming.launched) for one in there]
        places += [some[0] for some in coming.variants.values()]
        self._after = [one for one in places if one.name not in going]
        self._during = [_during_drain(look.view, one, going, tainted) for one in places]

    def play(
        self, waves: list[list[Pod]], *, is_reversed: bool = False, is_strict: bool = False
    ) -> Played:
        """Bind the pods in this order. ``is_reversed``: the last of equal nodes wins a tie.

        ``is_strict``: as for a :class:`Binding`.
        """
        self.plays += 1
        view, step = self.view, -1 if is_reversed else 1
        empty = {
            name: [Standing(one, view) for one in some] for name, some in self._variants.items()
        }
        after = Floor.of(view, self._after[::step], self._usage)
        during = Floor.of(view, self._during, self._usage)
        bound = Binding(after, during, empty, is_strict=is_strict)
        return Played(
            bound, waves, bound.bind_all(waves, batches_of(self.going, is_by_size=self.is_by_size))
        )


class Played(NamedTuple):
    """Where pods were bound when they came in ``waves``, and who was ``left`` without a node."""

    binding: Binding
    waves: list[list[Pod]]
    left: list[Pod]


def replacements(simulation: Simulation, plan: Plan, *, is_of_each_type: bool = False) -> Coming:
    """Return a plan's machines as the expected offering, and if asked as each of their types."""

    def variants(new: NewMachine) -> list[Place]:
        types = new.instance_types if is_of_each_type else ()
        each = (replace(new, instance_types=(name,)) for name in types)
        return [expected(simulation, one) for one in (new, *each)]

    return Coming(variants={expected_name(one): variants(one) for one in plan.machines})


def expected_name(new: NewMachine) -> str:
    """Name a replacement as a place: a later simulation numbers its own machines from 0 again."""
    return f"expected {new.name}"


def expected(simulation: Simulation, new: NewMachine) -> Place:
    """Return the empty replacement, as the offering that a cloud would pick."""
    template = next(one for one in simulation.scene.templates if one.provisioner == new.provisioner)
    types = {**simulation.types_for(new.provisioner), **{one.name: one for one in template.types}}
    choice = expected_of((types[one] for one in new.instance_types), new.requirements)
    name = expected_name(new)
    labels = {
        **{one.key: value for one in new.requirements if (value := given_value(one))},
        **new.requirements.labels(),
        **choice.labels_on(name),
    }
    return Place(
        name=name,
        labels=names.with_aliases(labels),
        taints=template.taints,
        allocatable=choice.type.allocatable,
        reserved=template.daemons,
        held=template.held,
        volume_room=template.volume_limits.for_type(choice.type),
    )


def once_bound(simulation: Simulation, plan: Plan, bound: Binding) -> Simulation:
    """Return the simulation with the plan's machines up, and the pods where they were bound."""
    view, placed = simulation.scene.view, bound.placements
    places = (*simulation.scene.places, *(expected(simulation, one) for one in plan.machines))
    coming: dict[str, list[Pod]] = {}
    for key, to in placed.items():
        coming.setdefault(to, []).append(view.all(kinds.PODS)[key])
    return simulation.with_places(
        replace(
            one,
            pods=(*(pod for pod in one.pods if pod.key not in placed), *coming.get(one.name, ())),
        )
        for one in places
    )


def cordoned(place: Place) -> Place:
    """Return the place as kube-scheduler sees it after a cordon."""
    return replace(place, is_cordoned=True, taints=(*place.taints, taint.CORDON))


def _is_hurried(look: Look, name: str) -> bool:
    view, node = look.view, look.view.node(name)
    if node is None:
        return False
    return drain.is_hurried(view, view.pods_on(name), drain.allowed_s(view, node, look.moment))


def is_down(node: Node) -> bool:
    """True for a node that stays and is not Ready: it takes tolerant pods, and starts none."""
    return not (node.is_ready or node.is_deleting)


def _during_drain(
    view: View, place: Place, going: Container[str], tainted: Container[str]
) -> Place:
    if (node := view.node(place.name)) is not None and is_down(node) and node.name not in going:
        place = replace(place, is_going=False, taints=node.spec.taints)
    if not place.is_up and any(not pod.node_name for pod in place.pods):
        # Room that is kept for pending pods counts for no spread and no affinity yet.
        place = replace(place, pods=tuple(pod for pod in place.pods if pod.node_name))
    if place.name in going:
        return cordoned(place)
    is_tainted = place.name in tainted
    return replace(place, taints=(*place.taints, taint.GOING_SOON)) if is_tainted else place


def _schedulable(view: View, place: Place, launched: Container[str]) -> Place:
    """As the scheduler sees it: a Ready node takes pods before it is initialized, and no room is
    kept for DaemonSet pods that are missing.
    """
    node = view.node(place.name)
    if node is None or place.name in launched:
        return place
    if not place.is_initialized and node.is_ready and not node.is_deleting:
        as_it_is = made_of(Sources(node, None, ()), ()).place
        place = replace(
            place,
            is_going=False,
            labels=as_it_is.labels,
            allocatable=as_it_is.allocatable if place.allocatable else {},
            taints=node.spec.taints,
        )
    return replace(place, reserved={}) if place.reserved else place
