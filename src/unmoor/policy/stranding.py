"""Would the scheduler leave a moved pod Pending, although the simulation has a place for it?

The simulation proves that some placement exists. kube-scheduler binds one pod at a time, and may
put a peer where the pod that needs it by required affinity cannot follow, or fill the room beside
it. So such a removal is played once more by the default scores, without steering taints, up to
``NODES_MAX`` nodes. A PodDisruptionBudget may keep the peer on its cordoned node. And a pod that is
Pending only because of a moved pod may take its place first. What is only done for the price is
rehearsed whatever its pods require (``precedence``).

Must not: know any method.
"""

from __future__ import annotations

from collections.abc import Collection, Container, Iterable, Mapping, Sequence

from msgspec.structs import replace

from unmoor.engine.plan import NewMachine, Plan
from unmoor.engine.pricing import expected_of
from unmoor.engine.scene import Place
from unmoor.engine.scheduler.floor import Floor, Usage
from unmoor.engine.scheduler.placing import musts_of
from unmoor.engine.selection import Selection, term_of
from unmoor.engine.sites import given_value
from unmoor.model import kinds, names, taint
from unmoor.model.base import Key
from unmoor.model.pod import Pod
from unmoor.model.scheduling import PodAffinityTerm
from unmoor.model.snapshot import View
from unmoor.policy import drain, provisionable
from unmoor.policy.binding import NODES_MAX, Binding, waves_of
from unmoor.policy.look import Look
from unmoor.policy.precedence import Coming, Played, Rehearsal, Search, best_order
from unmoor.policy.removal import Refused, Removal
from unmoor.policy.simulation import Simulation
from unmoor.policy.verdict import Reason

SETUP_PODS = 10
"""To set a rehearsal up takes as long as to bind so many pods."""
_EVICTED = "evicted pods"
"""The name of a place that no node can have."""


def about(look: Look, removal: Removal, *, is_for_price: bool) -> Refused | None:
    """Say which pod would stay Pending, and why; None when none would.

    Unless the removal ``is_for_price``, a pod counts only if no new machine would take it either.
    """
    view, simulation = look.view, look.simulation
    if simulation is None:
        return None
    moved = [view.all(kinds.PODS)[key] for key in removal.plan.placements]
    is_small = len(view.all(kinds.NODES)) <= NODES_MAX
    if is_small and (why := _displaced(look, simulation, removal, moved)):
        return Refused(Reason.NO_PLACE, why)
    going, why = [one.node.name for one in removal.nodes], ""
    if any(map(_required, moved)):
        waves = waves_of(view, going, removal.plan.placements, is_by_size=is_for_price)
        why = _deadlocked(view, simulation, removal, [pod for wave in waves for pod in wave])
        if is_small and not why:
            why = _separated(view, simulation, removal, waves, is_for_price=is_for_price)
    if not why and is_for_price:
        why = _crowded_out(rehearsed(look, going, removal.plan, is_by_size=True))
    return Refused(Reason.NO_PLACE, why) if why else None


def rehearsed(
    look: Look,
    going: Sequence[str],
    plan: Plan,
    tainted: Container[str] = (),
    *,
    is_by_size: bool = False,
    is_of_each_type: bool = False,
) -> Played | None:
    """Play a command's drain in the best order that is found.

    None when it is off, above ``NODES_MAX`` nodes, when the look has rehearsed enough or takes
    nodes for gone. ``is_of_each_type``: a replacement gets a pod only if all of its types take it.
    """
    view, simulation = look.view, look.simulation if look.view.settings.rehearsal else None
    moved, nodes = (
        [view.all(kinds.PODS)[key] for key in plan.placements],
        len(view.all(kinds.NODES)),
    )
    cost = nodes * (len(moved) + SETUP_PODS)
    if (
        simulation is None
        or not moved
        or look.gone
        or nodes > NODES_MAX
        or cost > look.rehearsals_left
    ):
        return None
    variants = {
        expected_name(one): _variants(
            simulation, one, one.instance_types if is_of_each_type else ()
        )
        for one in plan.machines
    }
    rehearsal = Rehearsal(look, going, tainted, Usage(), Coming(variants=variants))
    order = best_order(rehearsal, moved, is_by_size=is_by_size, search=Search.IF_STRANDED)
    look.rehearsals_left -= cost * rehearsal.plays
    return order.played


def _variants(simulation: Simulation, new: NewMachine, types: Iterable[str]) -> list[Place]:
    each = (replace(new, instance_types=(name,)) for name in types)
    return [expected(simulation, one) for one in (new, *each)]


def _crowded_out(played: Played | None) -> str:
    if played is None or not played.left:
        return ""
    return (
        f"pod {'/'.join(played.left[0].key)} would stay Pending: all pods fit if they are packed, "
        "but kube-scheduler, which binds one at a time, is expected to leave it no place in any "
        "order of eviction that was tried; more free room on nodes that are up would allow this, "
        "or unmoor.rehearsal off if your scheduler packs"
    )


def _displaced(look: Look, simulation: Simulation, removal: Removal, moved: Sequence[Pod]) -> str:
    """Pending pods that the cordon or the eviction lets in are ahead in the scheduler's queue."""
    view = look.view
    rivals = _rivals(look, simulation, moved)
    if not rivals:
        return ""
    going, usage = [one.node.name for one in removal.nodes], Usage()
    places = [
        *simulation.scene.places,
        *(expected(simulation, one) for one in removal.plan.machines),
    ]
    staying = [one for one in places if one.name not in going]
    cordoned = [
        replace(one, is_cordoned=True, taints=(*one.taints, taint.CORDON))
        for one in places
        if one.name in going
    ]
    # A sibling that takes the place after the eviction leaves its workload as it was.
    owners = [pod.metadata.controller for pod in moved if not pod.is_naked]
    strangers = [pod for pod in rivals if pod.metadata.controller not in owners]
    for nodes, pods in (([*staying, *cordoned], rivals), (staying, strangers)):
        binding = Binding(Floor.of(view, nodes, usage), Floor.of(view, nodes, usage), {})
        binding.bind_all([pods])
        if not (bound := [pod for pod in pods if pod.key in binding.placements]):
            continue
        then = simulation.with_places(with_bound(one, bound, binding) for one in places)
        if refused := then.without(going).refused:
            return (
                f"pod {'/'.join(min(refused))} would stay Pending: pod {'/'.join(bound[0].key)}, "
                "which podAntiAffinity or topology spread keeps Pending now, would be bound first "
                "and leave it no place; relax that constraint, or remove the pending pods"
            )
    return ""


def _rivals(look: Look, simulation: Simulation, moved: Sequence[Pod]) -> list[Pod]:
    """The pending pods without a place that exclude a moved pod, or are excluded by one."""
    view = look.view
    pending = provisionable.find(view, look.moment).pending if moved else ()
    if not pending:
        return []
    placed = {pod.key for one in simulation.scene.places for pod in one.pods}
    avoided = [one for pod in moved for one in _avoided(view, pod)]
    return [
        pod
        for pod in pending
        if pod.key not in placed
        and (
            any(one.has(pod) for one in avoided)
            or any(one.has(other) for one in _avoided(view, pod) for other in moved)
        )
    ]


def _avoided(view: View, pod: Pod) -> list[Selection]:
    """Whom its required anti-affinity and its hard topology spread count."""
    wish = musts_of(pod, view)
    return [*(one.selection for one in wish.apart), *(one.selection for one in wish.spreads)]


def _deadlocked(view: View, simulation: Simulation, removal: Removal, moved: Sequence[Pod]) -> str:
    """A budget lets no peer go until a successor is ready, and none is bound before its peer."""
    going = {one.node.name for one in removal.nodes}
    places = {one.name: one for one in simulation.scene.places}
    places |= {one.name: expected(simulation, one) for one in removal.plan.machines}
    covered: dict[Key, list[Pod]] = {}
    for pod in (one for one in moved if one.is_ready and one.node_name in going):
        for budget in drain.budgets_over(view, pod):
            covered.setdefault(budget.key, []).append(pod)
    for key, pods in covered.items():
        allowed = max(view.all(kinds.BUDGETS)[key].status.disruptions_allowed, 1)
        # Those that wait for the last one may have used up the budget before its turn.
        *earlier, last = pods
        waiting = [
            pod.key
            for pod in earlier
            if _peers(view, pod, [last])
            and not _has_peers_at(
                view,
                pod,
                places.get(removal.plan.placements[pod.key]),
                _meanwhile(places, going, last),
            )
        ]
        if len(waiting) < allowed:
            continue
        stuck = _refused(
            simulation, places.values(), going, [pod for pod in moved if pod is not last]
        )
        if len(waiting := [pod for pod in waiting if pod in stuck]) >= allowed:
            return (
                f"pod {'/'.join(waiting[0])} would stay Pending: its required podAffinity selects "
                f"pod {'/'.join(last.key)}, which PodDisruptionBudget {'/'.join(key)} would keep "
                f"on the cordoned node {last.node_name} meanwhile; let the budget allow "
                f"{len(waiting) + 1} disruptions, or make the affinity preferred"
            )
    return ""


def _meanwhile(places: Mapping[str, Place], going: Collection[str], last: Pod) -> list[Place]:
    """Where peers are for certain while ``last`` waits for its turn."""
    staying = (one for name, one in places.items() if name not in going)
    return [replace(places[last.node_name], pods=(last,)), *staying]


def _has_peers_at(view: View, pod: Pod, to: Place | None, places: Sequence[Place]) -> bool:
    """Each required term selects a pod of these places in the domain of ``to``."""
    if to is None:
        return False
    for term in _required(pod):
        key, selection = term.topology_key, term_of(pod, term, view).selection
        near = (one for one in places if one.labels.get(key) == to.labels.get(key))
        if not any(selection.has(other) for one in near for other in one.pods):
            return False
    return True


def _refused(
    simulation: Simulation, before: Iterable[Place], going: Collection[str], evicted: Sequence[Pod]
) -> Collection[Key]:
    """Those that find no place while the other pods are still on the cordoned nodes.

    A new machine does not count: provisioning plans as if those pods had left, and orders none.
    """
    keys = {pod.key for pod in evicted}
    places = [
        replace(one, is_cordoned=True, pods=tuple(pod for pod in one.pods if pod.key not in keys))
        if one.name in going
        else one
        for one in before
    ]
    places.append(Place(name=_EVICTED, labels={}, allocatable={}, pods=tuple(evicted)))
    outcome = simulation.with_places(places).without([_EVICTED])
    return {*outcome.refused, *(pod for one in outcome.machines for pod in one.pods)}


def _separated(
    view: View,
    simulation: Simulation,
    removal: Removal,
    waves: list[list[Pod]],
    *,
    is_for_price: bool,
) -> str:
    going, usage = [one.node.name for one in removal.nodes], Usage()
    new = [expected(simulation, one) for one in removal.plan.machines]
    places = [*simulation.scene.places, *new]
    after = Floor.of(view, (one for one in places if one.name not in going), usage)
    binding = Binding(after, Floor.of(view, places, usage), {})
    left = [pod for pod in binding.bind_all(waves) if _required(pod)]
    bound = [pod for wave in waves for pod in wave if pod.key in binding.placements]
    stranded = [pod for pod in left if is_for_price and _peers(view, pod, bound)]
    if left and not stranded:
        then = (with_bound(one, bound, binding) for one in places)
        refused = simulation.with_places(then).without(going).refused
        stranded = [pod for pod in left if pod.key in refused]
    if not stranded:
        return ""
    pod = min(stranded, key=lambda one: one.key)
    pending = f"pod {'/'.join(pod.key)} would stay Pending: its required podAffinity selects"
    if not (peers := _peers(view, pod, bound)):
        return (
            f"{pending} pods on nodes that kube-scheduler is expected to fill with other moved "
            "pods first; make room there, or make the affinity preferred"
        )
    to = binding.placements[peers[0]]
    return (
        f"{pending} pod {'/'.join(peers[0])}, which kube-scheduler is expected to move to "
        f"{f'node {to}' if view.node(to) else 'a replacement'}, where it cannot follow; "
        "restrict both to nodes that take them together, or make the affinity preferred"
    )


def _required(pod: Pod) -> Sequence[PodAffinityTerm]:
    affinity = pod.spec.affinity
    return affinity.pod_affinity.required if affinity and affinity.pod_affinity else ()


def _peers(view: View, pod: Pod, others: Sequence[Pod]) -> list[Key]:
    """Those of the others that a required affinity term of the pod selects."""
    selections = (term_of(pod, one, view).selection for one in _required(pod))
    return [one.key for each in selections for one in others if one is not pod and each.has(one)]


def expected_name(new: NewMachine) -> str:
    """Name a replacement as a place: a later simulation numbers its own machines from 0 again."""
    return f"expected {new.name}"


def expected(simulation: Simulation, new: NewMachine) -> Place:
    """Return the empty replacement, as the offering that a cloud would pick."""
    template = next(one for one in simulation.scene.templates if one.provisioner == new.provisioner)
    types = {**simulation.types, **{one.name: one for one in template.types}}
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
    )


def with_bound(place: Place, bound: Sequence[Pod], binding: Binding) -> Place:
    """Return the place once these pods have left their nodes for those of the binding."""
    staying = (pod for pod in place.pods if pod.key not in binding.placements)
    coming = (pod for pod in bound if binding.placements[pod.key] == place.name)
    return replace(place, pods=(*staying, *coming))
