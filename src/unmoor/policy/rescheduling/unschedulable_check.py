"""Rejects removals that pass bin packing but would leave a pod Pending in practice.

kube-scheduler binds one pod at a time. If pod A has a required affinity to pod B (its peer), the
scheduler may put B where A cannot follow, or fill the capacity next to B. Such removals are
simulated again with default scoring and the soft taints of the ranking.

So are removals in which a pod that tolerates every taint may be bound to a NotReady node, or return
and create a volume, and those of pods that no new NodeClaim could take. A pending pod that the
eviction unblocks may take the capacity first. These checks run in a cluster of any size.

Consolidation is also refused if a pod is expected on a node where its volume finds no attachment
slot, or its mount pod no room. kube-scheduler considers neither.

In small clusters, all of consolidation's removals are simulated.
"""

from collections.abc import Collection, Iterator, Sequence
from typing import NamedTuple

from unmoor.drain.pdbs import pdb_checks
from unmoor.drain.pods import has_ephemeral_volume, tolerates_cordon
from unmoor.drain.workloads.pod_constraints import get_required_affinity
from unmoor.engine.kube_scheduler.cache import Cache
from unmoor.engine.kube_scheduler.schedule_one import MAX_FULLY_SCORED_NODES
from unmoor.engine.pods.affinity_terms import PodIndex, PodSelector, build_term
from unmoor.engine.pods.pod_info import build_required_pod_info
from unmoor.engine.pods.replacement import predict_replacement
from unmoor.engine.pods.volumes import get_volume_requirements
from unmoor.engine.reasons import FilterFailure
from unmoor.model import kinds, names
from unmoor.model.core import taint
from unmoor.model.core.meta import Key
from unmoor.model.core.pod import Pod
from unmoor.model.message import Message
from unmoor.model.requirement import Requirements
from unmoor.model.state.snapshot import View
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.context.simulation import SchedulingSimulation
from unmoor.policy.rescheduling.drain_simulation import (
    Drain,
    DrainSimulation,
    PodBinder,
    SimulationResult,
    as_drained,
    find_best_order,
    is_down,
    list_nodes,
    simulate_best_order,
    simulate_remainder,
    with_expected_nodes,
)


class PendingRisk(NamedTuple):
    """Moved pods that would stay Pending, and why one of them would."""

    message: Message
    pods: Collection[Key]


def find_pending_risk(ctx: DisruptionContext, request: Drain) -> PendingRisk | None:
    """Return the moved pods that would stay Pending, if any.

    Unless the drain is cost-driven, a pod counts only if it also fits on no new NodeClaim.
    """
    view, simulation = ctx.view, ctx.simulation
    if simulation is None:
        return None
    moved = _list_moved(view, request)
    if risk := _check_pending_competitors(ctx, simulation, request, moved):
        return risk
    result = simulate_best_order(ctx, request) if request.is_cost_driven else None
    if result is None and not list_pods_to_simulate(ctx, request):
        return None
    forced = result
    if forced is None:
        drain_sim = DrainSimulation(ctx, with_expected_nodes(simulation, request))
        forced = find_best_order(drain_sim, request.plan.placements).result
    risk = _check_separated_peers(simulation, request, forced)
    if risk or not view.settings.simulate_drains:
        return risk
    if on_down_node := forced.binder.on_down_node:
        return PendingRisk(_explain_down_node(*min(on_down_node.items())), on_down_node)
    if request.is_cost_driven and (failed := forced.binder.failed_volumes):
        return PendingRisk(_explain_failed_volume(min(failed), *failed[min(failed)]), failed)
    returned = forced.binder.returned if request.is_cost_driven else ()
    stuck = [p for p in forced.unschedulable if result is not None or _needs_existing_node(ctx, p)]
    pods = stuck or list(filter(has_ephemeral_volume, returned))
    explain = _explain_fragmentation if stuck else _explain_pinned_volume
    return PendingRisk(explain(pods[0]), [pod.key for pod in pods]) if pods else None


def _list_moved(view: View, request: Drain) -> list[Pod]:
    return [predict_replacement(view, view.all(kinds.PODS)[key]) for key in request.plan.placements]


def list_pods_to_simulate(ctx: DisruptionContext, request: Drain) -> list[Pod]:
    """Return the moved pods that could stay Pending for good.

    If there are any, the drain is simulated whatever the size of the cluster and the work left in
    the pass.
    """
    view = ctx.view
    is_small = len(view.all(kinds.NODES)) <= MAX_FULLY_SCORED_NODES
    down = [node for node in view.all(kinds.NODES).values() if is_down(node)]

    def depends_on_scoring(pod: Pod) -> bool:
        if tolerates_cordon(pod) and (
            (request.is_cost_driven and has_ephemeral_volume(pod))
            or any(taint.tolerates_all(pod.spec.tolerations, node.spec.taints) for node in down)
        ):
            return True
        needs = get_volume_requirements(pod, view) if request.is_cost_driven else ()
        if any(need.may_fail_after_binding for need in needs):
            return True
        return bool(pdb_checks.get_pdbs(view, pod)) and _needs_existing_node(ctx, pod)

    return [
        pod
        for pod in _list_moved(view, request)
        if (get_required_affinity(pod) and (is_small or not _can_follow_peers(ctx, pod)))
        or (view.settings.simulate_drains and depends_on_scoring(pod))
    ]


def _can_follow_peers(ctx: DisruptionContext, pod: Pod) -> bool:
    """Return whether a new NodeClaim could take the pod in whichever zone its peers move to."""
    info, terms = ctx.usage.get_pod_info(pod, ctx.view), get_required_affinity(pod)
    repelling = (term for term in info.pod_anti_affinity if term.key != names.HOSTNAME)
    if len(terms) > 1 or terms[0].topology_key != names.ZONE or info.spreads or any(repelling):
        return False
    options = [option.get(names.ZONE) for option in _list_launch_options(ctx, pod)]
    return all(any(option.allows(zone) for option in options) for zone in ctx.zones)


def _needs_existing_node(ctx: DisruptionContext, pod: Pod) -> bool:
    return not any(True for _ in _list_launch_options(ctx, pod))


def _list_launch_options(ctx: DisruptionContext, pod: Pod) -> Iterator[Requirements]:
    """Yield the requirements of each kind of new NodeClaim whose labels and taints suit the pod."""
    info = ctx.usage.get_pod_info(pod, ctx.view)
    for template in ctx.required_simulation.state.templates:
        if template.problem or not taint.tolerates_all(info.tolerations, template.taints):
            continue
        for required in info.alternatives:
            if template.requirements.is_compatible(required, undefined=names.PROVIDER_LABELS):
                yield template.requirements.intersection(required)


def _explain_failed_volume(pod: Key, node: str, failure: FilterFailure) -> Message:
    return Message(
        f"pod {'/'.join(pod)} would not start again: kube-scheduler is expected to bind it to "
        f"node {node} ({failure.subject}: {failure.message})",
        "cordon that node, or move some of its pods away",
    )


def _explain_down_node(pod: Key, node: str) -> Message:
    return Message(
        f"pod {'/'.join(pod)} would not start again: it tolerates the taints of the NotReady node "
        f"{node}, and kube-scheduler is expected to bind it there",
        "repair or delete that node, or narrow the pod's tolerations",
    )


def _explain_fragmentation(pod: Pod) -> Message:
    return Message(
        f"pod {'/'.join(pod.key)} would stay Pending: all pods fit when bin packed, but "
        "kube-scheduler is expected to leave no capacity for it in any eviction order that was "
        "tried",
        "free capacity on ready nodes, or set unmoor.schedulerScoring if your scheduler bin packs",
    )


def _explain_pinned_volume(pod: Pod) -> Message:
    """Explain that the pod's new volume would be provisioned for a node that is being drained."""
    return Message(
        f"pod {'/'.join(pod.key)} might stay Pending: it tolerates the cordon, so its new "
        "ephemeral volume is expected to be provisioned for a drained node",
        "remove its toleration of node.kubernetes.io/unschedulable",
    )


def _check_pending_competitors(
    ctx: DisruptionContext, simulation: SchedulingSimulation, request: Drain, moved: Sequence[Pod]
) -> PendingRisk | None:
    """Return the moved pods whose place a pod that is already pending would take.

    Pending pods that the cordon or eviction unblocks are ahead in the scheduling queue.
    """
    view = ctx.view
    competitors = _find_competitors(ctx, moved)
    if not competitors:
        return None
    node_names, usage = frozenset(request.node_names), ctx.usage
    state_nodes = list_nodes(simulation, request.plan).values()
    remaining = [node for node in state_nodes if node.name not in node_names]
    drained = [as_drained(view, n) for n in state_nodes if n.name in node_names]
    # If a pending pod of the same workload takes the capacity after the eviction, the workload is
    # no worse off.
    owners = {pod.metadata.controller for pod in moved if not pod.is_unmanaged}
    other_workloads = [pod for pod in competitors if pod.metadata.controller not in owners]
    for nodes, pods in (([*remaining, *drained], competitors), (remaining, other_workloads)):
        binder = PodBinder(
            Cache.from_nodes(view, nodes, usage), Cache.from_nodes(view, nodes, usage), {}
        )
        binder.bind_all([pods])
        if not (bound := [pod for pod in pods if pod.key in binder.placements]):
            continue
        if unschedulable := set(simulate_remainder(simulation, request, binder).unschedulable):
            message = Message(
                f"pod {'/'.join(min(unschedulable))} would stay Pending: pod "
                f"{'/'.join(bound[0].key)}, now Pending because of podAntiAffinity or topology "
                "spread, would be bound first and block it",
                "relax that constraint, or remove the pending pods",
            )
            return PendingRisk(message, unschedulable)
    return None


def _find_competitors(ctx: DisruptionContext, moved: Sequence[Pod]) -> list[Pod]:
    """Return the unplaced pending pods that repel a moved pod or are repelled by one."""
    if not (moved and ctx.unplaced_pods):
        return []
    repelled = {s.content: s for pod in moved for s in _get_repelled_selectors(ctx.view, pod)}
    pending = PodIndex(ctx.unplaced_pods)
    keys = {pod.key for selector in repelled.values() for pod in pending.select(selector)}
    moving = PodIndex(moved)
    return [
        pod
        for pod in ctx.unplaced_pods
        if pod.key in keys
        or any(any(moving.select(s)) for s in _get_repelled_selectors(ctx.view, pod))
    ]


def _get_repelled_selectors(view: View, pod: Pod) -> list[PodSelector]:
    """Return the selectors of the pod's required anti-affinity and hard topology spread."""
    if not (pod.spec.affinity or pod.spec.topology_spread_constraints):
        return []
    info = build_required_pod_info(pod, view)
    return [
        *(term.pod_selector for term in info.pod_anti_affinity),
        *(term.pod_selector for term in info.spreads),
    ]


def _check_separated_peers(
    simulation: SchedulingSimulation, request: Drain, result: SimulationResult
) -> PendingRisk | None:
    view, binder = simulation.state.view, result.binder
    unbound = [pod for pod in result.unschedulable if get_required_affinity(pod)]
    bound = [pod for wave in result.waves for pod in wave if pod.key in binder.placements]
    separated = [pod for pod in unbound if request.is_cost_driven and _find_peers(view, pod, bound)]
    if unbound and not separated:
        unschedulable = set(simulate_remainder(simulation, request, binder).unschedulable)
        separated = [pod for pod in unbound if pod.key in unschedulable]
    if not separated:
        return None
    message = _explain_separation(view, min(separated, key=lambda pod: pod.key), bound, binder)
    return PendingRisk(message, [pod.key for pod in separated])


def _explain_separation(view: View, pod: Pod, bound: Sequence[Pod], binder: PodBinder) -> Message:
    prefix = f"pod {'/'.join(pod.key)} would stay Pending: its required podAffinity selects"
    if not (peers := _find_peers(view, pod, bound)):
        return Message(
            f"{prefix} pods on nodes that kube-scheduler is expected to fill with other moved pods "
            "first",
            "free capacity there, or make the affinity preferred",
        )
    to = binder.placements[peers[0]]
    return Message(
        f"{prefix} pod {'/'.join(peers[0])}, which kube-scheduler is expected to move to "
        f"{f'node {to}' if view.node(to) else 'a replacement'}, where it cannot follow",
        "restrict both to nodes that fit them together, or make the affinity preferred",
    )


def _find_peers(view: View, pod: Pod, others: Sequence[Pod]) -> list[Key]:
    """Return the other pods that a required affinity term of the pod selects."""
    selectors = (build_term(pod, term, view).pod_selector for term in get_required_affinity(pod))
    return [p.key for s in selectors for p in others if p is not pod and s.matches_pod(p)]
