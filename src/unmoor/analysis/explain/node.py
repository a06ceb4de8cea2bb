"""Explains whether a node can be disrupted, by running each method as the controller does.

Other nodes are not evaluated, and no multi-node search is run.
"""

from collections.abc import Iterator, Sequence
from datetime import datetime
from itertools import islice

from msgspec.structs import replace

from unmoor.analysis.diagnosis import eviction, gates, outage, partial_drains
from unmoor.analysis.diagnosis.focus import FocusedContext, has_details
from unmoor.analysis.diagnosis.schema import (
    Explanation,
    GateCheck,
    GateResult,
    GateSection,
    UnschedulablePod,
)
from unmoor.analysis.explain import placement, remedies, risks
from unmoor.analysis.explain.horizon import describe_horizon
from unmoor.analysis.plan.preferences import describe_extra_nodes
from unmoor.analysis.status.budget_remedy import correct_budget_remedy
from unmoor.drain.deadlines import forced_drain, rollout_deadline
from unmoor.drain.pdbs import leaders
from unmoor.engine.pods import replacement
from unmoor.engine.results import SchedulingResult
from unmoor.engine.scheduling.nodes import PodUsageCache
from unmoor.model import names, resources
from unmoor.model.core.node import Node
from unmoor.model.core.taint import Rank, is_soft_taint
from unmoor.model.formatting import format_cost, join_limited, pluralize
from unmoor.model.kinds import object_ref
from unmoor.model.moment import Moment, rfc3339
from unmoor.model.quantity import QuantityError
from unmoor.model.state.snapshot import View
from unmoor.policy.context.bill import read_bill
from unmoor.policy.context.concurrency import CommandLocks
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.cost.objective import allows_partial_drains
from unmoor.policy.cost.savings import NodePricer
from unmoor.policy.holds import budget_accounting, table
from unmoor.policy.holds.find import find_holds
from unmoor.policy.holds.types import Deadline, HoldContext
from unmoor.policy.methods import registry as methods_registry
from unmoor.policy.methods import repair, waiting
from unmoor.policy.modes import preconditions
from unmoor.policy.replacement import unknown_types
from unmoor.policy.schedules import domains, pace, pod_windows, windows
from unmoor.policy.selection import causes, eligibility
from unmoor.policy.types import (
    Candidate,
    CandidateResult,
    Command,
    Proposal,
    accept_candidate,
    to_verdict,
)
from unmoor.steps.verdict import EVENTUAL_METHODS, NOT_APPLICABLE_REASONS, Method, Reason, Verdict
lazy from unmoor.engine.removal.single_nodes import BlockingPod

MAX_DETAILED_PODS = 3
"""For this many unschedulable pods, the report lists the nodes on which they come closest to
fitting.
"""
WAITING_GATE = "waiting"
HORIZON_GATE = "horizon"
SIZE_GATE = "pod size"
_SIMULATED_GATES = frozenset({gates.PLACEMENT, gates.SAVING})


def explain_node(view: View, moment: Moment, node: Node) -> Explanation:
    """Explain a node. Outcomes: removable, waiting, stays, stays-alone, leaving, unmanaged."""
    if view.is_gone(node):
        checks = outage.explain_node_outage(view, moment, node)
        return Explanation(f"node/{node.name}", "leaving", outage.describe_gone(node), checks)
    ctx = FocusedContext(view, moment, [node])
    report = explain_in_context(ctx, node)
    if report.outcome != "unmanaged":
        method = _find_eventual_method(ctx, node) or Method.CONSOLIDATION
        report = replace(report, risks=risks.list_risks(view, moment, node, method))
    if (state := outage.get_outage_state(node)) is None:
        return report
    # The methods that do not apply would only distract from the outage.
    relevant = [gate for gate in report.because if gate.reason not in NOT_APPLICABLE_REASONS]
    triggers = [section.gates[0] for section in report.sections if section.method]
    answer = f"Node {node.name} {state.description}."
    if not triggers or any(gate.reason not in NOT_APPLICABLE_REASONS for gate in triggers):
        answer += f" {report.answer}"
    because = (*outage.explain_node_outage(view, moment, node), *relevant)
    return replace(report, answer=answer, because=because)


def explain_in_context(ctx: FocusedContext, node: Node) -> Explanation:
    return partial_drains.add_to_node(ctx.view, node, _explain_methods(ctx, node))


def _explain_methods(ctx: FocusedContext, node: Node) -> Explanation:
    common = _build_common_section(ctx, node)
    method = _find_eventual_method(ctx, node) or ""
    cluster = gates.build_cluster_section(ctx, method)
    explanation = Explanation(
        object=f"node/{node.name}",
        outcome="stays",
        answer=f"Node {node.name} stays.",
        because=common.failures,
        facts=_summarize(ctx, node),
        sections=(cluster, common),
    )
    candidate = ctx.candidate_cache.candidates.get(node.name)
    if candidate is None or not (node.is_initialized or _find_eventual_method(ctx, node)):
        return _explain_ineligible(ctx, node, explanation)
    # A running command only delays the node, so the methods are evaluated without its locks.
    ctx.locks = CommandLocks(ctx.view, (), ctx.moment)
    held = find_holds(HoldContext(ctx.view, ctx.moment), candidate, table.select("command-locks"))
    locked = to_verdict(candidate, Method.LIFECYCLE, held[0]) if held else None
    if locked is not None and not cluster.failures:
        gate = gates.build_gate(ctx, node, "concurrency", locked)
        cluster = replace(cluster, gates=(gate, *cluster.gates[1:]))
    specs = (
        s
        for s in methods_registry.METHODS
        if eligibility.select_nodes(ctx.candidate_cache, s.method)
    )
    proposals = [(spec, spec.propose(ctx)) for spec in specs]
    sections = [_build_method_section(ctx, candidate, spec, p) for spec, p in proposals]
    command = next((p.command for _, p in proposals if p.command is not None), None)
    if method and command is not None and command.method != method and not cluster.failures:
        cluster = gates.build_cluster_section(ctx, command.method)
    explanation = replace(explanation, sections=(cluster, common, *sections))
    if command is None:
        return _explain_blocked(ctx, node, explanation, sections)
    saving = command.saving_usd_per_h
    answer = f"Node {node.name} can be {'replaced' if command.replacements else 'removed'}"
    answer += f" by {command.method}" + (f", which saves {format_cost(saving)}" if saving else "")
    answer += (
        f", but must wait: {cluster.failures[0].summary}."
        if cluster.failures
        else ". Run unmoor plan to see the order."
    )
    passed = next(section.gates for section in sections if section.method == command.method)
    return replace(
        explanation,
        outcome="waiting" if cluster.failures else "removable",
        answer=answer,
        because=cluster.failures
        or (
            *(g for g in passed if g.name in {gates.TRIGGER, gates.PLACEMENT, HORIZON_GATE}),
            *(gate for gate in common.gates if gate.result is GateResult.INFO),
        ),
        moves=placement.describe_moves(ctx.view, command.plan),
    )


def _evaluate_node(
    ctx: DisruptionContext, node: Node, method: Method, should_disrupt: eligibility.ShouldDisrupt
) -> CandidateResult:
    scan = eligibility.scan_nodes(ctx.view, method, should_disrupt, ctx.moment, ctx.candidate_cache)
    return next(result for result in scan.results if result.verdict.subject.name == node.name)


def _always_disrupt(candidate: Candidate, _: Moment) -> Verdict:
    return accept_candidate(candidate, Method.LIFECYCLE, Reason.PLANNED, "selected for explain")


def _find_eventual_method(ctx: DisruptionContext, node: Node) -> Method | None:
    """Return the first of repair, expiration and drift that applies to an evaluated node."""
    candidate = ctx.candidate_cache.candidates.get(node.name)
    for spec in methods_registry.select_methods(EVENTUAL_METHODS):
        if candidate is not None and not spec.should_disrupt(candidate, ctx.moment).is_blocking:
            return spec.method
    return None


def _mark_overridden(
    ctx: DisruptionContext, node: Node, gate: GateCheck, method: Method
) -> GateCheck:
    """Turn a failure that does not stop this method into a note."""
    rule = gates.find_rule(gate.reason)
    if gate.reason == Reason.NOT_INITIALIZED:
        message = f"it never initialized, which does not stop {method}"
    elif rule is None or method not in rule.methods:
        message = f"{gate.message}; this does not hold {method}"
    elif gate.reason == Reason.PDB_BLOCKED and (note := _describe_switchover(ctx, node, method)):
        message = note
    elif Deadline.ROLLOUT in rule.yields_to and rollout_deadline.is_enforced(ctx.view, node):
        message = f"{gate.message}; {method} goes ahead, because of {Deadline.ROLLOUT}"
    elif Deadline.GRACE_PERIOD not in rule.yields_to and node.name in ctx.overdue_nodes:
        message = f"{gate.message}; {method} goes ahead, because the node's wait is over"
    elif gate.reason == Reason.GANG:
        message = f"it has a pod of a gang, whose due nodes {method} replaces together"
    else:
        message = f"{gate.message}; {method} goes ahead: {forced_drain.describe(ctx.view, node)}"
    return replace(gate, result=GateResult.INFO, message=message, remedy="", summary="")


def _describe_switchover(ctx: DisruptionContext, node: Node, method: Method) -> str:
    found = leaders.list_leaders(ctx.view, ctx.view.pods_on(node.name), method)
    if not found or forced_drain.is_forced(ctx.view, node, method, ctx.moment.wall):
        return ""
    return f"{method} cordons the node, and waits for the switchover of {found[0].describe()}"


def _build_common_section(ctx: DisruptionContext, node: Node) -> GateSection:
    failures = _evaluate_node(ctx, node, Method.LIFECYCLE, _always_disrupt).verdicts
    overridden = set[str]()
    if method := _find_eventual_method(ctx, node):
        binding = _evaluate_node(ctx, node, method, _always_disrupt).verdicts
        overridden |= {v.reason for v in failures if v.is_blocking} - {v.reason for v in binding}
        failures = (*(v for v in failures if v.reason in overridden), *binding)
    pdb_summary = eviction.describe_allowed_evictions(
        ctx.view, ctx.candidate_cache.get_counted_pods(node.name)
    )
    terms = gates.get_node_terms(ctx, node)
    eligibility_specs, specs = (
        [
            spec._replace(
                passes=pdb_summary if spec.name == gates.PDBS else spec.passes.format(terms=terms)
            )
            for spec in group
        ]
        for group in (gates.ELIGIBILITY, gates.list_protections())
    )
    is_eligible = node.name in ctx.candidate_cache.candidates and (
        node.is_initialized or bool(method)
    )
    eligibility = gates.evaluate_gates(ctx, node, eligibility_specs, failures, stop_on_failure=True)
    protections = gates.evaluate_gates(
        ctx, node, specs, failures, stop_on_failure=False, is_evaluated=is_eligible
    )
    checks = (
        _mark_overridden(ctx, node, gate, method) if method and gate.reason in overridden else gate
        for gate in (*eligibility, *protections)
    )
    state = waiting.describe_state(ctx, node) if method else ""
    notes = [GateCheck(WAITING_GATE, GateResult.INFO, state)] if state else []
    if not (node.is_deleting or node.has_drain_signal):  # Otherwise the drain's section has them.
        notes += [replace(g, result=GateResult.INFO) for g in eviction.list_surge_gates(ctx, node)]
    notes += eviction.list_start_gates(ctx, node)
    return GateSection("Node (all methods)", (*checks, *notes, *_list_size_notes(ctx, node)))


def _list_size_notes(ctx: DisruptionContext, node: Node) -> Iterator[GateCheck]:
    pods = ctx.candidate_cache.get_counted_pods(node.name)
    sizes = ((pod, replacement.describe_template_size(ctx.view, pod)) for pod in pods)
    for pod, size in islice(((pod, size) for pod, size in sizes if size), MAX_DETAILED_PODS):
        message = f"pod {'/'.join(pod.key)}: {size}"
        yield GateCheck(
            SIZE_GATE, GateResult.INFO, message, remedy=replacement.TEMPLATE_SIZE_REMEDY
        )


def _explain_ineligible(ctx: DisruptionContext, node: Node, report: Explanation) -> Explanation:
    reasons = {gate.reason for gate in report.because}
    if node.is_deleting or node.has_drain_signal:
        drain = eviction.build_drain_section(ctx, node)
        because = (*report.because, *drain.failures)
        report = replace(report, because=because, sections=(*report.sections, drain))
    if node.is_deleting or reasons & {Reason.BEING_DELETED, Reason.IN_DISRUPTION}:
        command = ctx.view.disruption(node.disruption)  # Karpenter's removals have none.
        suffix = f": see unmoor explain disruption/{command.name}" if command else "."
        if blocker := eviction.find_drain_blocker(ctx, node):
            suffix = f", but its drain is stuck: {blocker.summary}."
            others = (gate for gate in report.because if gate.message != blocker.message)
            report = replace(report, because=(blocker, *others))
        return replace(
            report, outcome="leaving", answer=f"Node {node.name} is being removed{suffix}"
        )
    if reasons & {Reason.NOT_MANAGED, Reason.NO_NODE_CLAIM}:
        answer = f"Node {node.name} stays: unmoor does not manage it."
        return replace(report, outcome="unmanaged", answer=answer)
    if Reason.NOT_INITIALIZED in reasons:
        return _explain_uninitialized(ctx, node, report)
    blockers = join_limited(dict.fromkeys(gate.name for gate in report.because))
    return replace(report, answer=f"Node {node.name} stays: every method is blocked ({blockers}).")


def _explain_uninitialized(ctx: DisruptionContext, node: Node, report: Explanation) -> Explanation:
    """Say that the node is starting, and when it becomes due for repair if it does not finish."""
    report = replace(report, answer=f"Node {node.name} stays: it has not finished starting.")
    view = ctx.view
    claim, pool = view.node_claim_for_node(node), view.node_pool(node.node_pool_name)
    if not (claim and pool) or preconditions.check_disruption(view, pool):
        return report
    verdict = repair.should_disrupt(Candidate(node, claim, pool, ()), ctx.moment)
    if verdict.reason in NOT_APPLICABLE_REASONS:
        return report
    gate = gates.build_gate(ctx, node, str(Method.REPAIR), verdict)
    answer = report.answer
    if verdict.reason is Reason.FAULT_RECENT:
        due_at = datetime.fromisoformat(str(verdict.evidence["until"]))
        gate = replace(gate, until=due_at)
        answer += f" Unless it recovers, it is due for repair at {rfc3339(due_at)}."
    return replace(report, answer=answer, because=(*report.because, gate))


def _build_method_section(
    ctx: DisruptionContext,
    candidate: Candidate,
    spec: methods_registry.MethodSpec,
    proposal: Proposal,
) -> GateSection:
    checks = tuple(
        correct_budget_remedy(ctx, candidate.node_pool, spec.budget_reason(candidate), gate)
        for gate in _method_gates(ctx, candidate, spec, proposal)
    )
    return GateSection(f"Method: {spec.method}", checks, str(spec.method))


def _method_gates(
    ctx: DisruptionContext,
    candidate: Candidate,
    spec: methods_registry.MethodSpec,
    proposal: Proposal,
) -> Iterator[GateCheck]:
    node, trigger = candidate.node, spec.should_disrupt(candidate, ctx.moment)
    failures = [v for v in proposal.verdicts if v.subject == object_ref(node) and v.is_blocking]
    if trigger.reason is Reason.FAULT_RECENT:  # The proposal also says what may come first.
        trigger = next((v for v in failures if v.reason is trigger.reason), trigger)
    yield gates.build_gate(ctx, node, gates.TRIGGER, trigger)
    if trigger.is_blocking:
        return
    scanned = _evaluate_node(ctx, node, spec.method, spec.should_disrupt)
    # The search can give the reason of a protection too, as for a gang whose other nodes are held.
    protections = () if scanned.candidate else gates.list_protections()
    listed = {gate.name for gate in (*protections, *gates.list_method_gates())}
    unlisted = [verdict for verdict in failures if gates.get_gate_name(verdict) not in listed]
    for verdict in unlisted:
        name = (
            gates.get_gate_name(verdict) if verdict.hold and verdict.hold.rule else gates.SAFEGUARD
        )
        yield gates.build_gate(ctx, node, name, verdict)
    is_evaluated = not unlisted and scanned.candidate is not None
    budget = gates.build_budget_gate(ctx, candidate.node_pool, spec.budget_reason(candidate))
    note = (
        "; removing this node takes nothing more from it"
        if budget_accounting.is_free_to_remove(candidate)
        else ""
    )
    passes = {gates.NODE_BUDGET: budget.message + note} | _get_pass_messages(
        ctx.view, proposal.command
    )
    is_used = {
        gates.POD_WINDOWS: any(pod_windows.get_source(ctx.view, pod) for pod in candidate.pods),
        gates.WINDOW: windows.has_windows(candidate.node_pool),
        gates.PACE: pace.has_pace(candidate.node_pool),
        gates.DOMAIN: bool(domains.get_key(candidate.node_pool)),
    }
    specs = [
        gate._replace(passes=passes.get(gate.name, gate.passes))
        for gate in gates.list_method_gates()
        if spec.is_cost_driven or gate.name != gates.SAVING
        if is_used.get(gate.name, True) or gate.name in map(gates.get_gate_name, failures)
    ]
    for gate in gates.evaluate_gates(
        ctx, node, specs, failures, stop_on_failure=True, is_evaluated=is_evaluated
    ):
        is_simulated = gate.name in _SIMULATED_GATES and gate.result is GateResult.REFUSE
        yield _add_details(ctx, candidate, spec, gate) if is_simulated else gate
        is_valued = gate.name == gates.SAVING and gate.result is not GateResult.SKIP
        if is_valued and (horizon := describe_horizon(ctx, candidate)):
            yield GateCheck(HORIZON_GATE, GateResult.INFO, horizon)


def _add_details(
    ctx: DisruptionContext, candidate: Candidate, spec: methods_registry.MethodSpec, gate: GateCheck
) -> GateCheck:
    """Add the remedies to a gate that the simulation failed, and the prices to a savings gate."""
    options = remedies.list_remedies(ctx, candidate, is_cost_driven=spec.is_cost_driven)
    distinct = dict.fromkeys(filter(None, (gate.remedy, *options)))
    gate = replace(gate, remedy="; or ".join(distinct))
    if gate.name != gates.SAVING or ctx.simulation is None:
        return gate
    needed = _describe_plan(ctx.view, ctx.simulation.simulate_removal([candidate.node.name]))
    price = _describe_cost(ctx, candidate.node)
    message = f"{gate.message}. Node cost: {price}. If the node were removed, {needed}"
    if extra := describe_extra_nodes(ctx, [candidate.node.name]):
        message += f"; {extra[1]}"
    return replace(gate, message=message)


def _describe_cost(ctx: DisruptionContext, node: Node) -> str:
    price, bill = NodePricer(ctx.view).get_price(node), read_bill(ctx.view, ctx.moment.wall)
    if price is None or bill is None or (billed := bill.get_saving([node])) >= round(price, 9):
        return format_cost(price)
    return f"{format_cost(price)} at list price; {format_cost(billed)} beyond commitments"


def _get_pass_messages(view: View, command: Command | None) -> dict[str, str]:
    if command is None:
        return {}
    return {
        gates.PLACEMENT: _describe_plan(view, command.plan),
        gates.SAVING: format_cost(command.saving_usd_per_h),
    }


def _describe_plan(view: View, plan: SchedulingResult) -> str:
    existing = len(plan.placements) - sum(len(node_claim.pods) for node_claim in plan.node_claims)
    parts = [f"{pluralize(existing, 'pod')} would move to existing nodes"] if existing else []
    parts += [
        (f"{pluralize(len(m.pods), 'pod')} would need {placement.describe_node_claim(view, m)}")
        for m in plan.node_claims
    ]
    return join_limited(parts) or "no pod would need rescheduling"


def _explain_blocked(
    ctx: DisruptionContext, node: Node, report: Explanation, sections: Sequence[GateSection]
) -> Explanation:
    triggered = [section for section in sections if section.gates[0].result is GateResult.PASS]
    method_failures = [
        replace(gate, name=s.method) for s in triggered or sections for gate in s.failures
    ]
    if not triggered:
        waits = (gate for gate in method_failures if gate.reason not in NOT_APPLICABLE_REASONS)
        # Consolidation comes last, and is the method that would take a healthy node.
        cause = next(waits, method_failures[-1]).summary
        answer = f"Node {node.name} stays: no disruption method applies to it now ({cause})."
        return replace(report, answer=answer, because=(*method_failures, *report.because))
    failed_gates = {gate.name for gate in triggered[0].failures}
    # One protected pod stands for all, so that the headline stays short.
    failures = reversed((*triggered[0].failures, *report.because))
    first = {(gate.name, gate.reason): gate for gate in failures}
    blockers = join_limited(sorted({*map(_name_blocker, first.values())}))
    answer = f"Node {node.name} stays: {triggered[0].method} is blocked ({blockers})."
    is_low = any(gate.reason == Reason.LOW_SAVINGS_OR_COOLDOWN for gate in method_failures)
    noted = {WAITING_GATE, HORIZON_GATE} if is_low else {WAITING_GATE}
    if failed_gates & _SIMULATED_GATES:
        noted.add(SIZE_GATE)
    notes = (g for section in report.sections for g in section.gates if g.name in noted)
    report = replace(report, answer=answer, because=(*report.because, *method_failures, *notes))
    blocking = _find_blocking_pod(ctx, node, triggered[0].method)
    # An invalid pool launches nothing, so its pods may well fit once it is corrected.
    is_invalid = any(gate.reason == Reason.NODE_POOL_INVALID for gate in report.because)
    if blocking and not (is_invalid or failed_gates & _SIMULATED_GATES):
        cause = causes.reject_blocking_pod(ctx, node.name, blocking).message
        return _drop_remedies(report, f"the node would stay even without that, because {cause}")
    multi_node = {str(spec.method) for spec in methods_registry.METHODS if spec.is_cost_driven}
    if any(
        section.method in multi_node
        and gate.name == gates.PLACEMENT
        and gate.result is not GateResult.SKIP
        for section in triggered
        for gate in section.gates
    ):
        cause = method_failures[-1].summary if method_failures else blockers
        answer = _describe_staying_alone(ctx, node, cause)
        report = replace(
            report, outcome="stays-alone", answer=report.answer if blocking else answer
        )
    if not failed_gates & _SIMULATED_GATES or ctx.simulation is None:
        return report
    plan = ctx.simulation.simulate_removal([node.name])
    limit = MAX_DETAILED_PODS if has_details(ctx.view) else 0
    detailed = (
        placement.explain_unschedulable(ctx.view, plan, key)
        for key in islice(plan.unschedulable, limit)
    )
    others = (UnschedulablePod("/".join(key)) for key in islice(plan.unschedulable, limit, None))
    return replace(
        report, moves=placement.describe_moves(ctx.view, plan), unplaced=(*detailed, *others)
    )


def _find_blocking_pod(ctx: DisruptionContext, node: Node, method: str) -> BlockingPod | None:
    """Return a pod that fits nowhere. A node that must go may get a type that is not known."""
    found = ctx.simulation.find_unremovable([node.name], ctx.work) if ctx.simulation else {}
    if (blocking := found.get(node.name)) and method in EVENTUAL_METHODS:
        return None if unknown_types.may_fit(ctx, node.name, blocking.pod) else blocking
    return blocking


def _describe_staying_alone(ctx: DisruptionContext, node: Node, cause: str) -> str:
    pool = ctx.view.node_pool(node.node_pool_name)
    may_make_room = pool and allows_partial_drains(ctx.view, pool)
    making_room = " or making room elsewhere" if may_make_room else ""
    return (
        f"Node {node.name} stays, unless multi-node consolidation{making_room} can remove it "
        f"(unmoor plan checks that). By itself it is blocked: {cause}."
    )


def _name_blocker(gate: GateCheck) -> str:
    is_specific = gate.name == gates.SAFEGUARD or gate.reason == Reason.DO_NOT_EVICT
    return gate.summary if is_specific else gate.name


def _drop_remedies(report: Explanation, message: str) -> Explanation:
    """Replace the remedies with a message on why they would not help."""
    sections = tuple(
        replace(section, gates=tuple(replace(gate, remedy="") for gate in section.gates))
        if section.method
        else section
        for section in report.sections
    )
    because = (replace(gate, remedy="") for gate in report.because)
    note = GateCheck(gates.PLACEMENT, GateResult.INFO, message)
    return replace(report, because=(*because, note), sections=sections)


def _summarize(ctx: DisruptionContext, node: Node) -> dict[str, str]:
    labels = map(node.metadata.labels.get, (names.INSTANCE_TYPE, names.CAPACITY_TYPE, names.ZONE))
    node_pods = [pod for pod in ctx.view.pods_on(node.name) if not pod.is_terminal]
    used = resources.total(map(PodUsageCache().for_pod, node_pods))
    try:
        allocatable = resources.parse_resources(node.status.allocatable)
    except QuantityError:
        allocatable = {}
    return {
        "instance": join_limited(filter(None, labels)) or "unknown",
        "owner": f"{gates.get_node_terms(ctx, node).noun} {node.node_pool_name}"
        if node.node_pool_name
        else "none",
        "state": ("Ready" if node.is_ready else "NotReady")
        + (", cordoned" if node.is_cordoned else ""),
        "cost": _describe_cost(ctx, node),
        "pods": (
            f"{len(node_pods)}, of which {len(ctx.candidate_cache.get_counted_pods(node.name))} "
            "would be evicted"
        ),
        "requested": join_limited(
            resources.format_usage(name, used.get(name, 0), allocatable.get(name, 0))
            + (f" ({used.get(name, 0) / allocatable[name]:.0%})" if allocatable.get(name) else "")
            for name in (resources.CPU, resources.MEMORY)
        ),
        **_describe_soft_taints(node),
    }


def _describe_soft_taints(node: Node) -> dict[str, str]:
    if not node.rank:
        return {}
    keys = join_limited(t.key for t in node.spec.taints if is_soft_taint(t))
    better = "nodes that will stay" if node.rank is Rank.GOING_SOON else "cheaper nodes"
    return {"soft taints": f"{keys}: new pods try {better} first"}
