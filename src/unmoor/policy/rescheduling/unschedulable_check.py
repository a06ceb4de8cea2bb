"""Rejects removals that pass bin packing but would leave a pod Pending in practice.

kube-scheduler binds one pod at a time. If pod A has a required affinity to pod B (its peer), the
scheduler may put B where A cannot follow, or fill the capacity next to B. Such removals are
simulated again with default scoring and without PreferNoSchedule (soft) taints, in clusters of up
to ``MAX_FULLY_SCORED_NODES`` nodes.

Three more cases are checked: a PDB may keep B on its cordoned node, a pending pod that the eviction
unblocks may take the capacity first, and a pod that tolerates every taint may be bound to a
NotReady node.

Consolidation's removals are simulated even if their pods have no affinity.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence

from msgspec.structs import replace

from unmoor.engine.cluster_state import StateNode
from unmoor.engine.kube_scheduler.cache import Cache
from unmoor.engine.kube_scheduler.schedule_one import (
    MAX_FULLY_SCORED_NODES,
)
from unmoor.engine.pods.affinity_terms import PodSelector, build_term
from unmoor.engine.pods.pod_info import build_required_pod_info
from unmoor.engine.pods.replacement import predict_replacement
from unmoor.model import kinds
from unmoor.model.core.meta import Key
from unmoor.model.core.pod import Pod
from unmoor.model.core.pod_spec import PodAffinityTerm
from unmoor.model.state.snapshot import View
from unmoor.policy.disruption.context import DisruptionContext
from unmoor.policy.disruption.simulation import SchedulingSimulation
from unmoor.policy.pods import has_ephemeral_volume, tolerates_cordon
from unmoor.policy.provisioning import pending_pods
from unmoor.policy.rescheduling import order_search
from unmoor.policy.rescheduling.drain_simulation import (
    Drain,
    DrainSimulation,
    PodBinder,
    SimulationResult,
    is_down,
    list_nodes,
    simulate_remainder,
    with_cordon,
    with_expected_nodes,
)
from unmoor.policy.rescheduling.order_search import OrderSearchMode
from unmoor.policy.termination import drain
from unmoor.policy.termination.eviction_waves import build_eviction_waves

_EVICTED_NODE = "evicted pods"
"""A name that no real node can have."""


def describe_unschedulable(ctx: DisruptionContext, request: Drain) -> str:
    """Return why a moved pod would stay Pending, or "".

    Unless the drain is cost-driven, a pod counts only if it also fits on no new machine.
    """
    view, simulation, request = ctx.view, ctx.simulation, replace(request, tainted=())
    if simulation is None:
        return ""
    moved = [
        predict_replacement(view, view.all(kinds.PODS)[key]) for key in request.plan.placements
    ]
    is_small = len(view.all(kinds.NODES)) <= MAX_FULLY_SCORED_NODES
    if is_small and (message := _check_pending_competitors(ctx, simulation, request, moved)):
        return message
    has_peers = any(map(_get_required_affinity, moved))
    if has_peers and (message := _check_affinity_deadlock(view, simulation, request)):
        return message
    result = order_search.simulate_best_order(ctx, request) if request.is_cost_driven else None
    if is_small and (has_peers or _may_bind_to_down_node(view, moved)):
        # These cases are simulated regardless of the pass's budget.
        forced = (
            result
            or order_search.find_best_order(
                DrainSimulation(ctx, with_expected_nodes(simulation, request)),
                request.plan.placements,
                OrderSearchMode.IF_UNSCHEDULABLE,
            ).result
        )
        if message := _check_separated_peers(simulation, request, forced):
            return message
        if forced.binder.on_down_node and view.settings.simulate_drains:
            return _describe_down_node(*min(forced.binder.on_down_node.items()))
    if result is None:
        return ""
    if result.unschedulable:
        return _describe_fragmentation(result.unschedulable[0])
    pinned = filter(has_ephemeral_volume, result.binder.returned)
    return next(map(_describe_pinned_volume, pinned), "")


def _may_bind_to_down_node(view: View, moved: Sequence[Pod]) -> bool:
    return any(map(tolerates_cordon, moved)) and any(map(is_down, view.all(kinds.NODES).values()))


def _describe_down_node(pod: Key, node: str) -> str:
    return (
        f"pod {'/'.join(pod)} would not start again: it tolerates the taints of the NotReady node "
        f"{node}, and kube-scheduler is expected to bind it there; repair or delete that node, or "
        "narrow the pod's tolerations"
    )


def _describe_fragmentation(pod: Pod) -> str:
    return (
        f"pod {'/'.join(pod.key)} would stay Pending: all pods fit when bin packed, but "
        "kube-scheduler is expected to leave no capacity for it in any eviction order that was "
        "tried; free capacity on ready nodes, or disable unmoor.simulateDrains if your scheduler "
        "bin packs"
    )


def _describe_pinned_volume(pod: Pod) -> str:
    """Explain that the pod's new volume would be provisioned for a node that is being drained."""
    return (
        f"pod {'/'.join(pod.key)} might stay Pending: it tolerates the cordon, so its new "
        "ephemeral volume is expected to be provisioned for a drained node; remove its toleration "
        "of node.kubernetes.io/unschedulable"
    )


def _check_pending_competitors(
    ctx: DisruptionContext, simulation: SchedulingSimulation, request: Drain, moved: Sequence[Pod]
) -> str:
    """Return why a pod that is already pending would take a moved pod's place, or "".

    Pending pods that the cordon or eviction unblocks are ahead in the scheduling queue.
    """
    view = ctx.view
    competitors = _find_competitors(ctx, simulation, moved)
    if not competitors:
        return ""
    node_names, usage = request.node_names, ctx.usage
    state_nodes = list_nodes(simulation, request.plan).values()
    remaining = [node for node in state_nodes if node.name not in node_names]
    drained = [with_cordon(n) for n in state_nodes if n.name in node_names]
    # If a pending pod of the same workload takes the capacity after the eviction, the workload is
    # no worse off.
    owners = [pod.metadata.controller for pod in moved if not pod.is_unmanaged]
    other_workloads = [pod for pod in competitors if pod.metadata.controller not in owners]
    for nodes, pods in (([*remaining, *drained], competitors), (remaining, other_workloads)):
        binder = PodBinder(
            Cache.from_nodes(view, nodes, usage), Cache.from_nodes(view, nodes, usage), {}
        )
        binder.bind_all([pods])
        if not (bound := [pod for pod in pods if pod.key in binder.placements]):
            continue
        if unschedulable := simulate_remainder(simulation, request, binder).unschedulable:
            return (
                f"pod {'/'.join(min(unschedulable))} would stay Pending: pod "
                f"{'/'.join(bound[0].key)}, now Pending because of podAntiAffinity or topology "
                "spread, would be bound first and block it; relax that constraint, or remove the "
                "pending pods"
            )
    return ""


def _find_competitors(
    ctx: DisruptionContext, simulation: SchedulingSimulation, moved: Sequence[Pod]
) -> list[Pod]:
    """Return the unplaced pending pods that repel a moved pod or are repelled by one."""
    view = ctx.view
    pending = pending_pods.get_pending_pods(view, ctx.moment).unschedulable if moved else ()
    if not pending:
        return []
    placed = {pod.key for node in simulation.state.nodes for pod in node.pods}
    repelled = [selector for pod in moved for selector in _get_repelled_selectors(view, pod)]
    return [
        pod
        for pod in pending
        if pod.key not in placed
        and (
            any(selector.matches_pod(pod) for selector in repelled)
            or any(s.matches_pod(p) for s in _get_repelled_selectors(view, pod) for p in moved)
        )
    ]


def _get_repelled_selectors(view: View, pod: Pod) -> list[PodSelector]:
    """Return the selectors of the pod's required anti-affinity and hard topology spread."""
    info = build_required_pod_info(pod, view)
    return [
        *(term.pod_selector for term in info.pod_anti_affinity),
        *(term.pod_selector for term in info.spreads),
    ]


def _check_affinity_deadlock(view: View, simulation: SchedulingSimulation, request: Drain) -> str:
    """Return why a PDB and a required pod affinity would deadlock the drain, or "".

    An evicted pod cannot be bound until the pod that it has affinity to has moved, but their PDB
    blocks that eviction until the first pod is ready.
    """
    waves = build_eviction_waves(
        view, request.node_names, request.plan.placements, largest_first=request.is_cost_driven
    )
    node_names, moved = set(request.node_names), [pod for wave in waves for pod in wave]
    state_nodes = list_nodes(simulation, request.plan)
    remaining = [node for name, node in state_nodes.items() if name not in node_names]
    covered: dict[Key, list[Pod]] = {}
    for pod in (pod for pod in moved if pod.is_ready and pod.node_name in node_names):
        for pdb in drain.get_pdbs(view, pod):
            covered.setdefault(pdb.key, []).append(pod)
    for key, pods in covered.items():
        allowed = max(view.all(kinds.PDBS)[key].status.disruptions_allowed, 1)
        # Pods that wait for the last one may exhaust the PDB before it is evicted.
        *earlier, last = pods
        while_blocked = [replace(state_nodes[last.node_name], pods=(last,)), *remaining]
        waiting = [
            pod.key
            for pod in earlier
            if _find_peers(view, pod, [last])
            and not _has_peers_in_domain(
                view, pod, state_nodes.get(request.plan.placements[pod.key]), while_blocked
            )
        ]
        if len(waiting) < allowed:
            continue
        stuck = _find_unschedulable(
            simulation, state_nodes.values(), node_names, [pod for pod in moved if pod is not last]
        )
        if len(waiting := [pod for pod in waiting if pod in stuck]) >= allowed:
            return (
                f"pod {'/'.join(waiting[0])} would stay Pending: its required podAffinity selects "
                f"pod {'/'.join(last.key)}, which PodDisruptionBudget {'/'.join(key)} would keep "
                f"on the cordoned node {last.node_name}; let the PDB allow {len(waiting) + 1} "
                "disruptions, or make the affinity preferred"
            )
    return ""


def _has_peers_in_domain(
    view: View, pod: Pod, target: StateNode | None, state_nodes: Sequence[StateNode]
) -> bool:
    """Return whether each required term matches a pod in the topology domain of ``target``."""
    if target is None:
        return False
    for term in _get_required_affinity(pod):
        key, selection = term.topology_key, build_term(pod, term, view).pod_selector
        in_domain = (n for n in state_nodes if n.labels.get(key) == target.labels.get(key))
        if not any(selection.matches_pod(other) for n in in_domain for other in n.pods):
            return False
    return True


def _find_unschedulable(
    simulation: SchedulingSimulation,
    original: Iterable[StateNode],
    node_names: Collection[str],
    evicted: Sequence[Pod],
) -> Collection[Key]:
    """Return the evicted pods that do not fit while the others remain on cordoned nodes.

    New machines do not count: provisioning assumes that those pods have left, and launches none.
    """
    keys = {pod.key for pod in evicted}
    nodes = [
        replace(n, is_cordoned=True, pods=tuple(pod for pod in n.pods if pod.key not in keys))
        if n.name in node_names
        else n
        for n in original
    ]
    nodes.append(StateNode(name=_EVICTED_NODE, labels={}, allocatable={}, pods=tuple(evicted)))
    outcome = simulation.with_nodes(nodes).simulate_removal([_EVICTED_NODE])
    return {*outcome.unschedulable, *(pod for machine in outcome.machines for pod in machine.pods)}


def _check_separated_peers(
    simulation: SchedulingSimulation, request: Drain, result: SimulationResult
) -> str:
    view, binder = simulation.state.view, result.binder
    unbound = [pod for pod in result.unschedulable if _get_required_affinity(pod)]
    bound = [pod for wave in result.waves for pod in wave if pod.key in binder.placements]
    separated = [pod for pod in unbound if request.is_cost_driven and _find_peers(view, pod, bound)]
    if unbound and not separated:
        unschedulable = simulate_remainder(simulation, request, binder).unschedulable
        separated = [pod for pod in unbound if pod.key in unschedulable]
    if not separated:
        return ""
    pod = min(separated, key=lambda pod: pod.key)
    prefix = f"pod {'/'.join(pod.key)} would stay Pending: its required podAffinity selects"
    if not (peers := _find_peers(view, pod, bound)):
        return (
            f"{prefix} pods on nodes that kube-scheduler is expected to fill with other moved pods "
            "first; free capacity there, or make the affinity preferred"
        )
    to = binder.placements[peers[0]]
    return (
        f"{prefix} pod {'/'.join(peers[0])}, which kube-scheduler is expected to move to "
        f"{f'node {to}' if view.node(to) else 'a replacement'}, where it cannot follow; restrict "
        "both to nodes that fit them together, or make the affinity preferred"
    )


def _get_required_affinity(pod: Pod) -> Sequence[PodAffinityTerm]:
    affinity = pod.spec.affinity
    return affinity.pod_affinity.required if affinity and affinity.pod_affinity else ()


def _find_peers(view: View, pod: Pod, others: Sequence[Pod]) -> list[Key]:
    """Return the other pods that a required affinity term of the pod selects."""
    selectors = (build_term(pod, term, view).pod_selector for term in _get_required_affinity(pod))
    return [p.key for s in selectors for p in others if p is not pod and s.matches_pod(p)]
