"""Explains whether a pod blocks its node's removal and where it would move, or why it is
pending.
"""

from collections.abc import Iterator

from msgspec.structs import replace

from unmoor.analysis.diagnosis import eviction, gates, outage, partial_drains
from unmoor.analysis.diagnosis.causes import build_cause_gate
from unmoor.analysis.diagnosis.fixes import describe_fix
from unmoor.analysis.diagnosis.focus import FocusedContext
from unmoor.analysis.diagnosis.pending import PendingCauses, simulate_provisioning
from unmoor.analysis.diagnosis.schema import Explanation, GateCheck, GateResult, GateSection
from unmoor.analysis.explain import placement
from unmoor.analysis.explain.node import explain_in_context
from unmoor.drain import pods
from unmoor.drain.deadlines import forced_drain, rollout_deadline
from unmoor.engine.pods import replacement
from unmoor.engine.reasons import group_by_destination
from unmoor.engine.results import SchedulingResult
from unmoor.engine.scheduling.nodes import PodUsageCache
from unmoor.model import device_resources, names, resources
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.duration import format_duration
from unmoor.model.formatting import join_limited
from unmoor.model.kinds import NODES
from unmoor.model.moment import Moment
from unmoor.model.state.snapshot import View
from unmoor.policy import do_not_disrupt
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.forecast.blockers import list_blockers
from unmoor.policy.forecast.node_holds import list_due_nodes
from unmoor.policy.holds import protected_pods, replicas, table
from unmoor.policy.holds.find import find_holds
from unmoor.policy.holds.types import Deadline, HoldContext
from unmoor.policy.jobs import job_failure, running_work, waiting_taint
from unmoor.policy.provisioning import pending_pods
from unmoor.policy.replacement import static_replacement
from unmoor.policy.selection import causes
from unmoor.policy.types import to_verdict
from unmoor.steps.verdict import Method, Reason

_SUMMARIES = {
    "movable": "can be evicted and does not block its node",
    "blocking": "blocks the removal of its node",
    "released": "has been released from its ReplicaSet by a surge",
    "ignored": "does not block its node and would not be moved",
    "placeable": "is pending and can be scheduled",
    "unplaceable": "is pending and fits on no node",
    "not-provisioned": "is pending, and no node is launched for it",
    "stuck": "is stuck on a node that is down",
    "orphaned": "is bound to a node that is not in the input",
}


def explain_pod(view: View, moment: Moment, pod: Pod) -> Explanation:
    """Explain a pod, bound or pending. The package's docstring lists the outcomes."""
    if not pod.node_name:
        return _explain_pending(view, moment, pod)
    node = view.node(pod.node_name)
    if node is None:
        return _build_explanation(
            view, pod, "orphaned", [GateCheck("node", GateResult.REFUSE, pod.node_name)]
        )
    if because := outage.explain_pod_outage(view, moment, node, pod):
        return replace(_build_explanation(view, pod, "stuck", []), because=because, sections=())
    ctx = FocusedContext(view, moment, [node])
    node_summary = explain_in_context(ctx, node).answer
    if pod.is_released and not (pod.is_deleting or pod.is_terminal):
        # It would not be moved, because its ReplicaSet creates its replacement regardless.
        checks = [eviction.build_surge_gate(ctx, pod), eviction.build_pdb_gate(view, pod)]
        explanation = _build_explanation(view, pod, "released", checks)
    else:
        explanation = partial_drains.add_to_pod(view, pod, _explain_eviction(ctx, node, pod))
    return replace(explanation, facts=explanation.facts | {"node": node_summary})


def _explain_eviction(ctx: FocusedContext, node: Node, pod: Pod) -> Explanation:
    view, moment = ctx.view, ctx.moment
    drain_class = pods.classify_pod(pod, moment, pods.get_stuck_timeouts(view))
    checks = [
        GateCheck("kind", GateResult.INFO, drain_class.description),
        _build_annotation_gate(ctx, node, pod, drain_class),
    ]
    checks += _work_gates(ctx, node, pod)
    plan = SchedulingResult()
    if drain_class.is_evicted:
        checks.append(eviction.build_pdb_gate(view, pod, offers_surge=True))
        checks += _workload_gates(ctx, node, pod)
        checks += eviction.list_floor_gates(view, pod)
        if pod.metadata.controller and not pod.runs_to_completion:
            checks.append(eviction.build_start_gate(view, pod))
        plan = _simulate_move(ctx, pod)
        if pod.is_bare:
            message = "it has no controller, so it is not recreated after eviction"
            checks.append(GateCheck(gates.PLACEMENT, GateResult.INFO, message))
        if failure := job_failure.describe_job_failure(view, pod):
            remedy = job_failure.get_remedy(view, pod)
            checks.append(GateCheck(gates.PLACEMENT, GateResult.INFO, failure, remedy=remedy))
        checks += _placement_gates(view, plan, pod)
        if size := replacement.describe_template_size(view, pod):
            remedy = replacement.TEMPLATE_SIZE_REMEDY
            checks.append(GateCheck(gates.PLACEMENT, GateResult.INFO, size, remedy=remedy))
        needs_new_node = any(pod.key in node_claim.pods for node_claim in plan.node_claims)
        simulation = ctx.simulation if needs_new_node else None
        if simulation and (refusals := simulation.find_refusals(node.name, pod)):
            message = causes.describe_refusals(refusals)
            checks.append(GateCheck(gates.PLACEMENT, GateResult.INFO, message))
    checks += _list_other_holds(ctx, node, pod, {gate.reason for gate in checks})
    checks, deadline_gates = _apply_rollout_deadline(ctx, node, pod, checks)
    outcome = "movable" if drain_class.is_evicted else "ignored"
    if any(gate.result is GateResult.REFUSE for gate in checks):
        outcome = "blocking"
    is_overridden = any(gate.reason in table.list_reasons(Deadline.GRACE_PERIOD) for gate in checks)
    if is_overridden and forced_drain.get_grace_period_s(view, node) is not None:
        message = f"expiration and drift go ahead: {forced_drain.describe(view, node)}"
        checks.append(GateCheck("drain deadline", GateResult.INFO, message))
    explanation = _build_explanation(view, pod, outcome, checks, plan)
    return replace(explanation, because=(*explanation.because, *deadline_gates))


def _apply_rollout_deadline(
    ctx: DisruptionContext, node: Node, pod: Pod, checks: list[GateCheck]
) -> tuple[list[GateCheck], list[GateCheck]]:
    """Return the checks under the node's deadline, and what that deadline does to the pod."""
    if rollout_deadline.get_deadline(ctx.view, node) is None:
        return checks, []
    blockers = list_blockers(ctx, list_due_nodes(ctx, Method.DRIFT, ())).values()
    found = next((b for blocking in blockers for b in blocking if b.pod.key == pod.key), None)
    if found is None or not (
        effect := found.hold.cause if found.has_given_way else found.hold.note
    ):
        return checks, []
    gate = GateCheck("deadline", GateResult.INFO, effect)
    return [*map(_mark_overridden, checks)] if found.has_given_way else checks, [gate]


def _mark_overridden(gate: GateCheck) -> GateCheck:
    if gate.result is GateResult.REFUSE and gate.reason in table.list_reasons(Deadline.ROLLOUT):
        return GateCheck(gate.name, GateResult.INFO, gate.message, gate.reason)
    return gate


def _build_annotation_gate(
    ctx: DisruptionContext, node: Node, pod: Pod, drain_class: pods.PodDrainClass
) -> GateCheck:
    candidate, name = ctx.candidate_cache.candidates.get(node.name), "pod annotations"
    if candidate is None:
        return GateCheck(name, GateResult.SKIP)
    blocking = [pod] if drain_class.is_evicted else []
    for protected in do_not_disrupt.find_protected_pods(ctx.view, candidate, blocking, ctx.moment):
        if protected.pod.key == pod.key:
            message = f'it has the annotation "{protected.annotation}"'
            reason = str(Reason.DO_NOT_EVICT)
            return GateCheck(
                name, GateResult.REFUSE, message, reason, protected.remedy, until=protected.until
            )
    return GateCheck(name, GateResult.PASS, "no annotation forbids its eviction")


def _work_gates(ctx: DisruptionContext, node: Node, pod: Pod) -> Iterator[GateCheck]:
    if (candidate := ctx.candidate_cache.candidates.get(node.name)) is not None:
        for hold in protected_pods.check_work(HoldContext.for_pass(ctx), candidate):
            if pod.key in hold.pods:
                verdict = to_verdict(candidate, Method.LIFECYCLE, hold)
                yield gates.build_gate(ctx, node, gates.WORK, verdict)
    if problem := running_work.describe_malformed_cost(pod):
        remedy = running_work.RESTART_COST_REMEDY
        yield GateCheck(gates.WORK, GateResult.INFO, problem, remedy=remedy)
    elif usd := running_work.get_restart_cost_usd(pod):
        message = f"consolidation counts its restart cost of {usd:g} USD against the saving"
        yield GateCheck(gates.WORK, GateResult.INFO, message)


def _list_other_holds(
    ctx: DisruptionContext, node: Node, pod: Pod, shown: set[str]
) -> Iterator[GateCheck]:
    """Yield the holds for the pod's sake whose rules have no gate of their own in this report."""
    if (candidate := ctx.candidate_cache.candidates.get(node.name)) is not None:
        for hold in find_holds(HoldContext.for_pass(ctx), candidate, table.RULES):
            if pod.key in hold.pods and hold.reason not in shown:
                yield gates.build_hold_gate(table.get_rule(hold.rule).gate.name, hold)


def _workload_gates(ctx: DisruptionContext, node: Node, pod: Pod) -> Iterator[GateCheck]:
    if (candidate := ctx.candidate_cache.candidates.get(node.name)) is None:
        return
    holds, alone = HoldContext.for_pass(ctx), replace(candidate, pods=(pod,))
    for hold in (*protected_pods.check_schedulers(holds, alone), *replicas.check(holds, alone)):
        verdict = to_verdict(candidate, Method.LIFECYCLE, hold)
        yield gates.build_gate(ctx, node, gates.WORKLOADS, verdict)


def _simulate_move(ctx: DisruptionContext, pod: Pod) -> SchedulingResult:
    if pod in pending_pods.list_displaced_pods(ctx.view, ctx.moment):
        return simulate_provisioning(ctx.view, ctx.moment)
    if ctx.simulation is None:
        return SchedulingResult()
    if candidate := ctx.candidate_cache.candidates.get(pod.node_name):
        return static_replacement.simulate_removal(ctx, candidate)
    return ctx.simulation.simulate_removal([pod.node_name])


def _explain_pending(view: View, moment: Moment, pod: Pod) -> Explanation:
    name, since = "unschedulable", pod.metadata.creation_timestamp
    if message := pending_pods.check_provisionable(view, pod):
        gate = GateCheck(name, GateResult.REFUSE, message, str(Reason.NOT_PROVISIONABLE))
        return _build_explanation(view, pod, "not-provisioned", [gate])
    pending = PendingCauses(view, moment)
    plan = pending.plan
    first = GateCheck(name, GateResult.PASS, "the scheduler marked it Unschedulable", since=since)
    if pod.key not in plan.placements:
        for node in view.sorted(NODES):
            if node.is_waiting and waiting_taint.find_excluded_pods(view, node, [pod], moment):
                message = (
                    f"it can run only on node {node.name}, so the controller relaxes that node's "
                    f"taint {names.WAITING} until the pod is bound"
                )
                gate = GateCheck(gates.PLACEMENT, GateResult.PASS, message)
                return _build_explanation(view, pod, "placeable", [first, gate])
    checks = [first, *_placement_gates(view, plan, pod)]
    outcome = "placeable" if pod.key in plan.placements else "unplaceable"
    if cause := pending.find_launch_failure(pod):
        checks.insert(1, build_cause_gate("launch", cause))
        outcome = "not-provisioned" if pod.key in plan.placements else outcome
    return _build_explanation(view, pod, outcome, checks, plan)


def _placement_gates(view: View, plan: SchedulingResult, pod: Pod) -> Iterator[GateCheck]:
    if to := placement.describe_moves(view, plan).get("/".join(pod.key)):
        yield GateCheck(gates.PLACEMENT, GateResult.PASS, f"it would be scheduled to {to}")
        for preference in plan.relaxed.get(pod.key, ()):
            yield GateCheck("preference", GateResult.INFO, f"relaxed: {preference}")
    elif pod.key in set(plan.unschedulable):
        fix = describe_fix(view, group_by_destination(plan.unschedulable[pod.key]))
        yield GateCheck(
            gates.PLACEMENT,
            GateResult.REFUSE,
            f"it fits on no {'other ' if pod.node_name else ''}node, existing or new",
            str(Reason.PODS_UNSCHEDULABLE),
            fix and f"to fit it {fix}",
        )


def _build_explanation(
    view: View,
    pod: Pod,
    outcome: str,
    checks: list[GateCheck],
    plan: SchedulingResult = SchedulingResult(),
) -> Explanation:
    name, owner = "/".join(pod.key), pod.metadata.controller
    section = GateSection("Pod", tuple(checks))
    used = sorted(device_resources.summarize(PodUsageCache().for_pod(pod)).items())
    requests = (f"{key} {resources.humanize(key, n)}" for key, n in used if key != resources.PODS)
    return Explanation(
        object=f"pod/{name}",
        outcome=outcome,
        answer=f"Pod {name} {_SUMMARIES[outcome]}.",
        because=section.failures
        or tuple(gate for gate in checks if gate.name == gates.PLACEMENT)
        or section.gates[:1],
        facts={
            "owner": f"{owner.qualified_kind} {owner.name}" if owner else "none",
            "requests": join_limited(requests) or "none",
            "grace": f"{format_duration(pod.grace_s)}",
        },
        sections=(section,),
        unplaced=(placement.explain_unschedulable(view, plan, pod.key),)
        if pod.key in set(plan.unschedulable)
        else (),
    )
