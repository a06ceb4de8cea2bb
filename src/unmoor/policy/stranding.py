"""Would the scheduler leave a moved pod Pending, although the simulation has a place for it?

The simulation proves that some placement exists. kube-scheduler binds one pod at a time, and may
put a peer where the pod that needs it by required affinity cannot follow, or fill the room beside
it. So such a removal is played once more by the default scores, without steering taints, up to
``NODES_MAX`` nodes. A PodDisruptionBudget may keep the peer on its cordoned node. And a pod that is
Pending only because of a moved pod may take its place first. One that tolerates every taint may be
bound to a node that is down. What is only done for the price is rehearsed whatever its pods require
(``precedence``).

Must not: know any method.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence

from msgspec.structs import replace

from unmoor.engine.scene import Place
from unmoor.engine.scheduler.floor import Floor
from unmoor.engine.scheduler.placing import musts_of
from unmoor.engine.selection import Selection, term_of
from unmoor.model import kinds
from unmoor.model.base import Key
from unmoor.model.pod import Pod
from unmoor.model.scheduling import PodAffinityTerm
from unmoor.model.snapshot import View
from unmoor.policy import drain, precedence, provisionable
from unmoor.policy.binding import NODES_MAX, Binding, has_new_claim, waves_of
from unmoor.policy.look import Look
from unmoor.policy.pods import may_return
from unmoor.policy.precedence import Search
from unmoor.policy.rehearsal import (
    Played,
    Rehearsal,
    cordoned,
    expected,
    is_down,
    once_bound,
    replacements,
)
from unmoor.policy.removal import Refused, Removal
from unmoor.policy.simulation import Simulation
from unmoor.policy.verdict import Reason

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
    going, plan = [one.node.name for one in removal.nodes], removal.plan
    has_peers = any(map(_required, moved))
    if has_peers:
        waves = waves_of(view, going, plan.placements, is_by_size=is_for_price)
        if why := _deadlocked(view, simulation, removal, [pod for wave in waves for pod in wave]):
            return Refused(Reason.NO_PLACE, why)
    played = precedence.of_plan(look, going, plan, is_by_size=True) if is_for_price else None
    if is_small and (has_peers or _may_be_lost(view, moved)):
        anyway = played or _played(look, simulation, removal, is_by_size=is_for_price)
        if why := _separated(simulation, removal, anyway, is_for_price=is_for_price):
            return Refused(Reason.NO_PLACE, why)
        if anyway.binding.lost and view.settings.rehearsal:
            return Refused(Reason.NO_PLACE, _lost(*min(anyway.binding.lost.items())))
    if played is not None and played.left:
        return Refused(Reason.NO_PLACE, _crowded_out(played.left[0]))
    if tied := next(filter(has_new_claim, played.binding.returned if played else ()), None):
        return Refused(Reason.NO_PLACE, _tied_down(tied))
    return None


def _played(look: Look, simulation: Simulation, removal: Removal, *, is_by_size: bool) -> Played:
    """Whatever the look has spent; with ``unmoor.rehearsal`` off, in the usual order."""
    going, coming = [one.node.name for one in removal.nodes], replacements(simulation, removal.plan)
    rehearsal = Rehearsal(look, going, (), look.usage, coming, is_by_size=is_by_size)
    return precedence.best_order(rehearsal, removal.plan.placements, Search.IF_STRANDED).played


def _may_be_lost(view: View, moved: Sequence[Pod]) -> bool:
    return any(map(may_return, moved)) and any(map(is_down, view.all(kinds.NODES).values()))


def _lost(pod: Key, node: str) -> str:
    return (
        f"pod {'/'.join(pod)} would not start again: it tolerates the taints of node {node}, which "
        "is not Ready, and kube-scheduler is expected to bind it there; repair or delete that "
        "node, or narrow the pod's tolerations"
    )


def _crowded_out(pod: Pod) -> str:
    return (
        f"pod {'/'.join(pod.key)} would stay Pending: all pods fit if they are packed, "
        "but kube-scheduler, which binds one at a time, is expected to leave it no place in any "
        "order of eviction that was tried; more free room on nodes that are up would allow this, "
        "or unmoor.rehearsal off if your scheduler packs"
    )


def _tied_down(pod: Pod) -> str:
    """A volume is made where the scheduler means to bind its pod, also on a node that goes."""
    return (
        f"pod {'/'.join(pod.key)} might stay Pending: it tolerates the cordon, so "
        "kube-scheduler is expected to have its new ephemeral volume made for a node that "
        "goes; remove its toleration of node.kubernetes.io/unschedulable"
    )


def _displaced(look: Look, simulation: Simulation, removal: Removal, moved: Sequence[Pod]) -> str:
    """Pending pods that the cordon or the eviction lets in are ahead in the scheduler's queue."""
    view = look.view
    rivals = _rivals(look, simulation, moved)
    if not rivals:
        return ""
    going, usage = [one.node.name for one in removal.nodes], look.usage
    places = [
        *simulation.scene.places,
        *(expected(simulation, one) for one in removal.plan.machines),
    ]
    staying = [one for one in places if one.name not in going]
    closed = [cordoned(one) for one in places if one.name in going]
    # A sibling that takes the place after the eviction leaves its workload as it was.
    owners = [pod.metadata.controller for pod in moved if not pod.is_naked]
    strangers = [pod for pod in rivals if pod.metadata.controller not in owners]
    for nodes, pods in (([*staying, *closed], rivals), (staying, strangers)):
        binding = Binding(Floor.of(view, nodes, usage), Floor.of(view, nodes, usage), {})
        binding.bind_all([pods])
        if not (bound := [pod for pod in pods if pod.key in binding.placements]):
            continue
        if refused := once_bound(simulation, removal.plan, binding).without(going).refused:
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
    simulation: Simulation, removal: Removal, played: Played, *, is_for_price: bool
) -> str:
    view, binding = simulation.scene.view, played.binding
    left = [pod for pod in played.left if _required(pod)]
    bound = [pod for wave in played.waves for pod in wave if pod.key in binding.placements]
    stranded = [pod for pod in left if is_for_price and _peers(view, pod, bound)]
    if left and not stranded:
        then = once_bound(simulation, removal.plan, binding)
        refused = then.without([one.node.name for one in removal.nodes]).refused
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
