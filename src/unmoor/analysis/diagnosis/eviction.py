"""Explains how PodDisruptionBudgets affect a pod, and what a drain is waiting for."""

from collections.abc import Iterable, Iterator

from msgspec.structs import replace

from unmoor.analysis import released_pods, surge_advice
from unmoor.analysis.diagnosis import gates, timing
from unmoor.analysis.diagnosis.causes import RETRY_S, find_warning
from unmoor.analysis.diagnosis.schema import GateCheck, GateResult, GateSection
from unmoor.drain import decision, pods
from unmoor.drain.deadlines import drain_deadline, forced_drain, reclaim
from unmoor.drain.evictions import drain_plan
from unmoor.drain.evictions.events import (
    FAILED_DRAINING,
    STALLED_S,
    STRICT_PDB_STALLED_S,
    describe_eviction_priority,
    describe_stuck_pod,
)
from unmoor.drain.facts import voluntary_drain
from unmoor.drain.facts.batches import count_optional_surges, get_batch_size
from unmoor.drain.facts.floor import get_floor_if_limiting
from unmoor.drain.facts.pod_protection import check_do_not_disrupt, get_pod_protection
from unmoor.drain.pdbs import pdb_checks
from unmoor.drain.surges import surge, surge_eligibility, surge_failure
from unmoor.drain.table import MoveAction
from unmoor.drain.workloads import deployments, workload_health
from unmoor.lifecycle.termination import volume_detach
from unmoor.lifecycle.termination.node_phase import get_drain_options
from unmoor.model import names
from unmoor.model.config.settings import LAST_REPLICA_WAIT, RECOVERY_TIMEOUT
from unmoor.model.core.meta import Key
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.formatting import join_limited, pluralize
from unmoor.model.state.modes import STANDALONE, get_mode
from unmoor.model.state.snapshot import View
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.holds import held_drains
from unmoor.policy.rescheduling import eviction_order
from unmoor.steps.verdict import Reason, name_row

REFUSED_S = RETRY_S / 2
"""A refused eviction is a problem after this long. It has been retried many times by then."""


def describe_allowed_evictions(view: View, selected: Iterable[Pod]) -> str:
    """Describe what each PDB allows, for pods that none of them blocks."""
    pairs = [(pdb, pod) for pod in selected for pdb in pdb_checks.get_pdbs(view, pod)]
    pdbs = {pdb.key: pdb for pdb, _ in pairs}
    consumed = {pdb.key for pdb, pod in pairs if pdb.is_consumed_by(pod)}
    surging = {
        pdb.key
        for pdb, pod in pairs
        if pdb_checks.is_pdb_exhausted(pdb, pod) and surge_eligibility.passes_pdb(view, pod, pdb)
    }

    def describe(key: Key) -> str:
        if key in surging:
            return _describe_surge(key)
        if key in consumed:
            allowed = pluralize(pdbs[key].status.disruptions_allowed, "eviction")
            return f"{'/'.join(key)} allows {allowed}"
        return f"{'/'.join(key)} allows evicting pods that are not ready"

    return join_limited(map(describe, sorted(pdbs))) or "no PodDisruptionBudget applies"


def _describe_surge(pdb: Key) -> str:
    return f"{'/'.join(pdb)} allows the eviction once the pod's replacement is ready (surge)"


def _may_still_surge(view: View, pod: Pod) -> bool:
    """On a deleted node, a pod surges only if unmoor itself drains the node for a command."""
    node = view.node(pod.node_name)
    if node is None or pod.is_released or not node.is_deleting:
        return True
    is_standalone = get_mode(view.identity) is STANDALONE
    return is_standalone and voluntary_drain.get_draining_command(view, node) is not None


def build_pdb_gate(view: View, pod: Pod, *, offers_surge: bool = False) -> GateCheck:
    """Return whether the pod's PDBs allow its eviction, directly or after a surge."""
    pdbs = pdb_checks.get_pdbs(view, pod)
    if not pdb_checks.is_blocked_by_pdbs(pod, pdbs):
        return GateCheck(gates.PDBS, GateResult.PASS, describe_allowed_evictions(view, [pod]))
    may_surge = _may_still_surge(view, pod)
    if may_surge and len(pdbs) == 1 and surge_eligibility.passes_pdb(view, pod, pdbs[0]):
        return GateCheck(gates.PDBS, GateResult.PASS, _describe_surge(pdbs[0].key))
    block = pdb_checks.explain_pdb_block(view, pod, pdbs)
    if len(pdbs) > 1:
        return gates.build_refusal(gates.PDBS, block, str(Reason.MULTIPLE_PDBS))
    gate = gates.build_refusal(gates.PDBS, block, str(Reason.PDB_BLOCKED))
    gate = replace(gate, since=timing.get_exhausted_since(pdbs[0]))
    if pdb_checks.explain_outdated_status(pdbs[0], pod) is None:
        gate = replace(gate, message=block.cause, remedy=block.remedy)
        if offers_surge and may_surge:
            gate = gates.add_surge_advice(gate, view, pod, pdbs[0])
    return gate if may_surge else _offer_restart(view, pod, gate)


def _offer_restart(view: View, pod: Pod, gate: GateCheck) -> GateCheck:
    """With a ``maxUnavailable`` of zero, a restart starts the new pod first, despite any PDB."""
    if surge_eligibility.will_surge(view, pod):
        gate = replace(gate, message=f"{gate.message}; no pod surges on a deleted node")
    deployment = deployments.get_deployment(view, pod)
    is_strict = all(pdb.needs_all_pods for pdb in pdb_checks.get_pdbs(view, pod))
    if not (deployment and is_strict and gate.remedy and surge_advice.can_offer(view, pod)):
        return gate
    annotation, _ = surge_eligibility.get_annotation(view, pod) or (None, "")
    if deployment.spec.max_unavailable or annotation == names.FALSE:
        return gate
    restart = f"kubectl rollout restart -n {pod.namespace} deploy/{deployment.name}"
    return replace(gate, remedy=f"{gate.remedy}, or move the pod with `{restart}`")


def build_drain_section(ctx: DisruptionContext, node: Node) -> GateSection:
    """List everything that the node's drain is still waiting for."""
    return GateSection(f"Drain of {node.name}", tuple(_drain_gates(ctx, node)))


def list_surge_gates(ctx: DisruptionContext, node: Node) -> list[GateCheck]:
    return [build_surge_gate(ctx, pod) for pod in surge.list_released(ctx.view, node.name)]


def build_surge_gate(ctx: DisruptionContext, pod: Pod) -> GateCheck:
    """Return what a released pod is waiting for."""
    view = ctx.view
    if message := released_pods.describe_abandonment(view, pod, ctx.moment):
        message += "; no rollout or scale-down affects the pod"
        remedy = released_pods.describe_remedy(view, pod)
    elif surge.is_replaced(view, pod):
        message = f"pod {'/'.join(pod.key)} is replaced, and only its eviction remains"
        remedy = "if it stays, see its events, and check that unmoor is still running"
    elif problem := surge_failure.describe_problem(view, pod, ctx.moment):
        message = problem
        remedy = surge_failure.describe_remedy(view, pod)
    else:
        message, remedy = surge.describe_wait(pod), ""
    return GateCheck("surge", GateResult.REFUSE, message, str(Reason.SURGING), remedy)


def _list_waiting_pods(
    ctx: DisruptionContext, node: Node, waiting: Iterable[Pod]
) -> Iterator[GateCheck]:
    view = ctx.view
    if (command := voluntary_drain.get_draining_command(view, node)) is None:
        return
    moves = held_drains.build_context(view, command, node, ctx.moment)
    for pod in (pod for pod in waiting if not pod.is_released):
        move = decision.decide(moves, pod)
        is_blocked = pdb_checks.is_eviction_blocked(view, pod)
        has_pdb_gate = is_blocked and move.reason is Reason.PDB_BLOCKED
        if move.action is not MoveAction.EVICT and move.reason and not has_pdb_gate:
            gate = "last replica" if move.reason is Reason.LAST_REPLICA else gates.WORKLOADS
            message = name_row(move.message, move.row)
            yield GateCheck(gate, GateResult.REFUSE, message, str(move.reason))


def list_floor_gates(view: View, pod: Pod) -> Iterator[GateCheck]:
    """Say how many pods of the workload a command keeps available, and how the pods move."""
    if (floor := get_floor_if_limiting(view, pod)) is None:
        return
    batch = get_batch_size(view, pod) or 1
    surges = surge_eligibility.will_surge(view, pod)
    kept = floor.replicas if surges else floor.replicas - batch
    how = "surge" if surges else "are evicted"
    message = (
        f"{floor.workload} keeps {kept} of its {floor.replicas} pods available, and they {how} "
        f"up to {batch} at a time"
    )
    if more := count_optional_surges(view, pod):
        message += f", while up to {more} more may surge"
    yield GateCheck("floor", GateResult.INFO, message)


def build_start_gate(view: View, pod: Pod) -> GateCheck:
    """Return for how long a command would wait for the pod's successor."""
    start = workload_health.get_start_time(view, pod)
    limit = workload_health.describe_timeout(view, RECOVERY_TIMEOUT, start)
    message = f"a command waits up to {limit} for the successor of pod {'/'.join(pod.key)}"
    if view.settings.last_replica_wait_s is not None:
        wait = workload_health.describe_timeout(view, LAST_REPLICA_WAIT, start)
        message += f", and a last replica waits up to {wait}"
    return GateCheck("start time", GateResult.INFO, message)


def list_start_gates(ctx: DisruptionContext, node: Node) -> Iterator[GateCheck]:
    """Say if the node cannot start pods, and which of its pods needs more than the usual wait."""
    view = ctx.view
    if cause := ctx.stuck_nodes.get(node.name):
        remedy = workload_health.STUCK_NODE_REMEDY
        message = f"no pod is moved to it, because {cause}"
        yield GateCheck("new pods", GateResult.INFO, message, remedy=remedy)
    node_pods = ctx.candidate_cache.get_counted_pods(node.name)
    limits = {p.key: workload_health.get_start_time(view, p).limit_s for p in node_pods}
    slowest = max(node_pods, key=lambda pod: limits[pod.key], default=None)
    if slowest and limits[slowest.key] > workload_health.MIN_FAILING_S:
        yield build_start_gate(view, slowest)


def _plan_drain(
    ctx: DisruptionContext, node: Node
) -> tuple[drain_plan.DrainPlan, drain_deadline.DrainDeadline]:
    view = ctx.view
    deadline = drain_deadline.find_deadline(view, node)
    if deadline.at is None:
        deadline = forced_drain.get_deadline(view, node)
    node_pods, timeouts = view.pods_on(node.name), pods.get_stuck_timeouts(view)
    return drain_plan.plan_drain(
        node_pods, ctx.moment, timeouts=timeouts, deadline=deadline
    ), deadline


def _list_pod_blockers(ctx: DisruptionContext, node: Node, pod: Pod) -> Iterator[GateCheck]:
    view, options = ctx.view, get_drain_options(ctx.view, node)
    is_reclaimed = reclaim.get_remaining_s(view, node, ctx.moment) is not None
    if (options.is_node_claim or options.is_forced) and not is_reclaimed:
        get_protection = get_pod_protection if options.is_forced else check_do_not_disrupt
        if kept := get_protection(pod, ctx.moment):
            name, reason = "pod annotations", str(Reason.DO_NOT_EVICT)
            message = f'pod {"/".join(pod.key)} has the annotation "{kept.annotation}"'
            yield GateCheck(name, GateResult.REFUSE, message, reason, kept.remedy, until=kept.until)
    if (gate := build_pdb_gate(view, pod)).result is GateResult.REFUSE:
        yield gate


def _find_refused_eviction(ctx: DisruptionContext, node: Node) -> GateCheck | None:
    """Quote an error that has lasted. Until a drain counts as stalled, only its events show one."""
    view, moment = ctx.view, ctx.moment
    # An error that goes on is published again as soon as its event is no duplicate any more.
    max_age_s = view.settings.timing.event_dedupe_ttl_s + REFUSED_S
    for pod in view.pods_on(node.name):
        event = find_warning(view, pod)
        if event is None or event.reason != FAILED_DRAINING or pod.is_deleting:
            continue
        is_lasting = moment.since_s(event.first_timestamp) >= REFUSED_S
        is_current = moment.is_recent(event.last_seen_at, max_age_s)
        if is_lasting and is_current and not any(_list_pod_blockers(ctx, node, pod)):
            remedy = (
                'check that the controller may "create" pods/eviction, and that no admission '
                "webhook or policy rejects evictions"
            )
            reason = str(Reason.EVICTION_REJECTED)
            return GateCheck("drain", GateResult.REFUSE, event.message, reason, remedy)
    return None


def find_drain_blocker(ctx: DisruptionContext, node: Node) -> GateCheck | None:
    """Return what keeps a drain from finishing, or None while it is only waiting as usual."""
    view, deleted_at = ctx.view, node.metadata.deletion_timestamp
    command = view.disruption(node.disruption) if node.disruption else None
    is_stalled = bool(command and command.stall)
    age_s = ctx.moment.since_s(deleted_at) if deleted_at else 0.0
    # The age is unknown if the cluster's clock is ahead, as in a simulation that runs faster.
    is_ahead = deleted_at is not None and deleted_at > ctx.moment.wall
    if (command or deleted_at) and (refusal := _find_refused_eviction(ctx, node)):
        return refusal
    is_early = not (is_stalled or is_ahead) and age_s < STRICT_PDB_STALLED_S
    if is_early and (command or not deleted_at):
        return None
    plan, deadline = _plan_drain(ctx, node)
    # A command measures its own progress. In any other drain, a pod that is stopping shows it.
    is_late = age_s >= STALLED_S and not (command or any(p.is_deleting for p in plan.waiting))
    for pod in (pod for pod in plan.waiting if not pod.is_deleting):
        # With a number as minAvailable, a PDB may need all its pods only until one is recreated.
        is_strict = any(
            pdb.needs_all_pods and not (is_early and isinstance(pdb.spec.min_available, int))
            for pdb in pdb_checks.get_pdbs(view, pod)
        )
        for gate in _list_pod_blockers(ctx, node, pod):
            if is_stalled or is_late or is_strict or gate.reason != Reason.PDB_BLOCKED:
                ends = [at for at in (gate.until, deadline.at) if at]
                return replace(gate, until=min(ends, default=None))
    if not is_late:
        return None
    if plan.waiting:
        message = f"pod {'/'.join(plan.waiting[0].key)} has not been evicted"
    elif volumes := volume_detach.pending_volumes(view, node):
        message = f"its volumes are still attached ({join_limited(volumes)})"
    else:
        message = f"its finalizers remain ({join_limited(node.metadata.finalizers)})"
    remedy = (
        f"see the events in `kubectl describe node {node.name}`, and check that the controllers "
        "of its finalizers are running"
    )
    return GateCheck("drain", GateResult.REFUSE, message, remedy=remedy)


def _drain_gates(ctx: DisruptionContext, node: Node) -> Iterator[GateCheck]:
    view = ctx.view
    plan, deadline = _plan_drain(ctx, node)
    yield GateCheck(
        "remaining pods",
        GateResult.REFUSE if plan.waiting else GateResult.PASS,
        join_limited("/".join(pod.key) for pod in plan.waiting) or "none",
        until=deadline.at if plan.waiting else None,
    )
    left_s = deadline.get_remaining_s(ctx.moment.wall)
    if owner := eviction_order.apply_eviction_order(
        view, node, plan, ctx.moment, left_s
    ).waiting_for:
        yield GateCheck("eviction order", GateResult.REFUSE, describe_eviction_priority(owner))
    for pod in plan.waiting:
        if pod.is_deleting:
            yield GateCheck("terminating", GateResult.INFO, "/".join(pod.key), until=pod.stops_by)
        else:
            yield from _list_pod_blockers(ctx, node, pod)
    yield from list_surge_gates(ctx, node)
    yield from _list_waiting_pods(ctx, node, plan.waiting)
    for unreadable in view.unreadable_pods_on(node.name):
        yield gates.build_refusal("pod specs", pods.explain_unreadable(*unreadable))
    yield from (GateCheck("stuck", GateResult.INFO, describe_stuck_pod(pod)) for pod in plan.stuck)
    if not plan.waiting and (volumes := volume_detach.pending_volumes(view, node)):
        yield GateCheck("volumes", GateResult.REFUSE, f"still attached: {join_limited(volumes)}")
    yield GateCheck("finalizers", GateResult.INFO, join_limited(node.metadata.finalizers) or "none")
