"""Would the scheduler separate a moved pod from the moved peers that it requires?

The simulation proves that some placement exists. kube-scheduler binds one pod at a time, and may
put a peer where the pod that needs it by required affinity cannot follow. So such a removal is
played once more by the default scores, without steering taints, up to ``NODES_MAX`` nodes.

Must not: know any method, or simulate anything where no moved pod requires another.
"""

from __future__ import annotations

from collections.abc import Sequence

from msgspec.structs import replace

from unmoor.engine.plan import NewMachine
from unmoor.engine.pricing import expected_of
from unmoor.engine.scene import Place
from unmoor.engine.scheduler.floor import Floor, Usage
from unmoor.engine.selection import term_of
from unmoor.engine.sites import given_value
from unmoor.model import kinds, names
from unmoor.model.base import Key
from unmoor.model.pod import Pod
from unmoor.model.snapshot import View
from unmoor.policy.binding import NODES_MAX, Binding, waves_of
from unmoor.policy.look import Look
from unmoor.policy.removal import Refused, Removal
from unmoor.policy.simulation import Simulation
from unmoor.policy.verdict import Reason


def about(look: Look, removal: Removal, *, is_for_price: bool) -> Refused | None:
    """Say which pod would stay Pending away from its peer; None when none would.

    Unless the removal ``is_for_price``, a pod counts only if no new machine would take it either.
    """
    view, simulation = look.view, look.simulation
    if simulation is None or len(view.all(kinds.NODES)) > NODES_MAX:
        return None
    moved = [view.all(kinds.PODS)[key] for key in removal.plan.placements]
    if not any(_peers(view, pod, moved) for pod in moved):
        return None
    going, usage = [one.node.name for one in removal.nodes], Usage()
    new = [_expected(simulation, one) for one in removal.plan.machines]
    places = [*simulation.scene.places, *new]
    after = Floor.of(view, (one for one in places if one.name not in going), usage)
    binding = Binding(after, Floor.of(view, places, usage), {})
    left = binding.bind_all(waves_of(view, going, removal.plan.placements, is_by_size=is_for_price))
    bound = [pod for pod in moved if pod.key in binding.placements]
    stranded = {pod.key: peers[0] for pod in left if (peers := _peers(view, pod, bound))}
    if stranded and not is_for_price:
        then = (_with_bound(one, bound, binding) for one in places)
        refused = simulation.with_places(then).without(going).refused
        stranded = {pod: peer for pod, peer in stranded.items() if pod in refused}
    if not stranded:
        return None
    pod, peer = min(stranded.items())
    to = binding.placements[peer]
    message = (
        f"pod {'/'.join(pod)} would stay Pending: its required podAffinity selects pod "
        f"{'/'.join(peer)}, which kube-scheduler is expected to move to "
        f"{f'node {to}' if view.node(to) else 'a replacement'}, where it cannot follow; "
        "restrict both to nodes that take them together, or make the affinity preferred"
    )
    return Refused(Reason.NO_PLACE, message)


def _peers(view: View, pod: Pod, others: Sequence[Pod]) -> list[Key]:
    """Those of the others that a required affinity term of the pod selects."""
    affinity = pod.spec.affinity
    if affinity is None or affinity.pod_affinity is None:
        return []
    selections = (term_of(pod, one, view).selection for one in affinity.pod_affinity.required)
    return [one.key for each in selections for one in others if one is not pod and each.has(one)]


def _expected(simulation: Simulation, new: NewMachine) -> Place:
    """The empty replacement, as the offering that a cloud would pick."""
    template = next(one for one in simulation.scene.templates if one.provisioner == new.provisioner)
    types = {**simulation.types, **{one.name: one for one in template.types}}
    choice = expected_of((types[one] for one in new.instance_types), new.requirements)
    name = f"expected {new.name}"  # A later simulation numbers its own machines from 0 again.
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


def _with_bound(place: Place, bound: Sequence[Pod], binding: Binding) -> Place:
    staying = (pod for pod in place.pods if pod.key not in binding.placements)
    coming = (pod for pod in bound if binding.placements[pod.key] == place.name)
    return replace(place, pods=(*staying, *coming))
