"""Explains a NodePool: whether it can launch, its budgets, and verdicts for its nodes.

Removals are not simulated; ``explain node`` and ``plan`` do that.
"""

from collections.abc import Iterator, Sequence
from datetime import datetime

from msgspec.structs import replace

from unmoor.analysis.diagnosis import gates, launches
from unmoor.analysis.diagnosis.causes import build_cause_gate
from unmoor.analysis.diagnosis.focus import FocusedContext
from unmoor.analysis.diagnosis.schema import Explanation, GateCheck, GateResult, GateSection
from unmoor.analysis.explain import calendar
from unmoor.analysis.status.budget_remedy import correct_budget_remedy
from unmoor.analysis.status.groups import describe_cause, summarize_holds
from unmoor.analysis.status.limits import describe_usage
from unmoor.engine.cluster_state import NodeClaimTemplate
from unmoor.engine.limits import RemainingLimits, get_usage
from unmoor.engine.reasons import rank_limit_failures
from unmoor.model.core.node import Node
from unmoor.model.duration import format_duration
from unmoor.model.formatting import format_cost, format_names, join_limited, pluralize
from unmoor.model.karpenter.node_claim import CLAIM_DRIFTED
from unmoor.model.karpenter.node_pool import NodePool, validate
from unmoor.model.karpenter.unknown_values import explain_holds
from unmoor.model.moment import MAX_TIME, Moment
from unmoor.model.state.snapshot import View
from unmoor.policy.budgets import budgets
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.cost.savings import NodePricer
from unmoor.policy.forecast.estimate import estimate_drift
from unmoor.policy.holds import table
from unmoor.policy.holds.find import find_holds
from unmoor.policy.holds.types import HoldContext
from unmoor.policy.methods import registry as methods_registry
from unmoor.policy.replacement import unknown_types
from unmoor.policy.schedules import annotation_errors, domains, pace, windows
from unmoor.policy.selection import eligibility
from unmoor.steps.verdict import Hold, Reason

_DETAILED = {Reason.NODE_POOL_INVALID, Reason.BUDGET_EXHAUSTED, Reason.OUTSIDE_WINDOW, Reason.PACE}


def explain_node_pool(view: View, moment: Moment, node_pool: NodePool) -> Explanation:
    """Explain a NodePool. The outcome is ``active``, or ``restricted`` if any check fails."""
    nodes = [node for node in view.present_nodes() if node.node_pool_name == node_pool.name]
    ctx = FocusedContext(view, moment, nodes)
    # An outage restricts only replacements, and not the launches for pending pods.
    launch_gates = _launch_gates(ctx.without_outages() if ctx.outages else ctx, node_pool)
    launching = GateSection("Launching nodes", tuple(launch_gates))
    sections = (
        gates.build_cluster_section(ctx),
        launching,
        GateSection("Removing nodes", (*_disruption_gates(ctx, node_pool),)),
        *calendar.build_calendar(node_pool, moment.wall),
        *calendar.build_pod_calendars(view, node_pool, nodes, moment.wall),
    )
    method_sections = [
        _build_method_section(ctx, nodes, spec)
        for spec in methods_registry.METHODS
        if not nodes or eligibility.select_nodes(ctx.candidate_cache, spec.method)
    ]
    eligible = join_limited(
        f"{gate.evidence['nodes']} for {section.method}"
        for section in method_sections
        for gate in section.gates
        if gate.result is GateResult.PASS
    )
    because = tuple(gate for section in sections for gate in section.failures)
    answer = (
        f"{node_pool.terms.kind} {node_pool.name} has {pluralize(len(nodes), 'node')} and "
        f"{'cannot' if launching.failures else 'can'} launch more. Candidates for removal: "
    )
    answer += f"{eligible}; unmoor plan shows which can be removed." if eligible else "none."
    if not (eligible or node_pool.is_consolidation_enabled):
        answer += " It does not consolidate underutilized nodes."
    return Explanation(
        object=node_pool.display_ref,
        outcome="restricted" if because else "active",
        answer=_describe_hold(ctx, node_pool) + answer,
        because=because,
        facts={
            "cost": format_cost(NodePricer(view).get_total_price(nodes)),
            "weight": str(node_pool.weight),
            "requirements": join_limited(map(str, node_pool.requirements)) or "none",
            "taints": join_limited(map(str, node_pool.spec.template.spec.taints)) or "none",
        }
        | _describe_jitter(view, node_pool)
        | _describe_rollout(ctx, node_pool),
        sections=(*sections, *method_sections),
    )


def list_holds(view: View, moment: Moment, pool: NodePool) -> tuple[GateCheck, ...]:
    """Return the failed checks that keep the pool's nodes, whatever runs on them."""
    ctx = FocusedContext(view, moment, ())
    checks = (*gates.build_cluster_section(ctx).gates, *_disruption_gates(ctx, pool))
    failed = (check for check in checks if check.result is GateResult.REFUSE)
    # A budget in percent allows nothing in an empty pool, but holds no node either.
    has_nodes = any(node.node_pool_name == pool.name for node in view.present_nodes())
    return tuple(check for check in failed if has_nodes or check.reason != Reason.BUDGET_EXHAUSTED)


def _describe_rollout(ctx: DisruptionContext, pool: NodePool) -> dict[str, str]:
    claims = ctx.view.present_node_claims(pool.name)
    if not any(claim.has(CLAIM_DRIFTED) for claim in claims):
        return {}
    # Other pools count too if they share its topology key.
    estimate = estimate_drift(DisruptionContext(ctx.view, ctx.moment)).get(pool.name)
    if estimate is None or not estimate.nodes:
        return {}
    nodes = pluralize(estimate.nodes, "drifted node")
    if estimate.ends_at and launches.find_replacement_failure(ctx.view, ctx.moment, pool):
        return {"rollout": f"replacing {nodes} has no known end, since the pool gets no new nodes"}
    return {"rollout": f"replacing {nodes} {estimate.describe(ctx.moment.wall)}"}


def _control_gates(ctx: DisruptionContext, pool: NodePool) -> Iterator[GateCheck]:
    """Yield the state of the pool's topology key and of each of its paces."""
    view, now = ctx.view, ctx.moment.wall
    if key := domains.get_key(pool):
        holds = domains.find_holds(view, key, now)
        message = f"drains stay in one {key} at a time, and none is running"
        if holds:
            message = f"drains stay in {holds[0].value} ({key}) for {holds[0].command.name}"
        yield GateCheck(gates.DOMAIN, GateResult.INFO, message)
    paces, errors = pace.parse_paces(pool)
    if errors and (invalid := pace.check(view, pool, budgets.DRIFTED, now)):
        yield GateCheck(gates.PACE, GateResult.REFUSE, invalid.message, str(invalid.reason))
    for item in paces:
        wait = pace.find_wait(view, pool, item.reasons[0], now)
        message = f"{format_duration(item.interval_s)} between drains for {', '.join(item.reasons)}"
        if wait is None:
            yield GateCheck(gates.PACE, GateResult.PASS, message)
        else:
            message += f"; the last one is {wait.command.name}"
            yield GateCheck(gates.PACE, GateResult.INFO, message, until=wait.until)


def _describe_jitter(view: View, pool: NodePool) -> dict[str, str]:
    if not (jitter_s := int(view.settings.expiration_jitter * (pool.expire_after_s or 0))):
        return {}
    early = format_duration(jitter_s)
    return {"jitter": f"nodes expire up to {early} early (unmoor.expirationJitter)"}


def build_limits_gate(template: NodeClaimTemplate) -> GateCheck:
    """Return whether the limits allow a NodeClaim of any permitted instance type."""
    remaining = RemainingLimits(
        node_pool=template.node_pool, amounts=template.remaining, limits=template.limits
    )
    used = describe_usage(template)
    if min(
        (remaining.check(get_usage(it.capacity)) for it in template.types),
        key=rank_limit_failures,
        default=(),
    ):
        message = f"no allowed instance type fits within its limits: {used} in use"
        return GateCheck(
            "limits", GateResult.REFUSE, message, remedy=f"raise {template.terms.limits}"
        )
    return GateCheck("limits", GateResult.PASS, f"{used} in use" if used else "none are set")


def _launch_gates(ctx: DisruptionContext, pool: NodePool) -> Iterator[GateCheck]:
    if errors := validate(pool) or explain_holds(pool):
        reason = str(Reason.NODE_POOL_INVALID)
        yield from (GateCheck("configuration", GateResult.REFUSE, str(e), reason) for e in errors)
        return
    yield GateCheck("configuration", GateResult.PASS, "it is valid")
    templates = ctx.simulation.state.templates if ctx.simulation else ()
    template = next((template for template in templates if template.node_pool == pool.name), None)
    if template is None:
        message = "it is being deleted" if pool.is_deleting else "no instance types are known"
        yield GateCheck(
            "deletion", GateResult.REFUSE, message, since=pool.metadata.deletion_timestamp
        )
        return
    is_unusable = template.problem and not unknown_types.may_have_newer_types(ctx, pool.name)
    known = template.problem or f"{pluralize(len(template.types), 'type')} allowed and available"
    gap = unknown_types.describe_gap(ctx, pool.name)
    yield GateCheck(
        "instance types",
        GateResult.REFUSE if is_unusable else GateResult.PASS,
        f"{known}; {gap}" if gap else known,
        until=datetime.fromisoformat(template.retry_at) if template.retry_at else None,
    )
    if hold := template.hold:
        result = GateResult.INFO if hold.allows_probe else GateResult.REFUSE
        yield GateCheck("launch hold", result, hold.message)
    # A pool that is not ready has no instance types, which has been said above.
    if not template.problem and (cause := launches.find_launch_failure(ctx.view, ctx.moment, pool)):
        yield build_cause_gate("launches", cause)
    yield build_limits_gate(template)


def _list_hold_gates(ctx: DisruptionContext, pool: NodePool) -> Iterator[GateCheck]:
    """Yield the holds of the whole pool, except those that another gate shows in more detail."""
    rules = tuple(rule for rule in table.RULES if rule not in table.START + table.BREAKERS)
    holds: dict[str, Hold] = {}
    for spec in methods_registry.METHODS:
        context = HoldContext.for_pass(ctx, spec.method)
        for hold in (*find_holds(context, pool, rules), *find_holds(context, None, rules)):
            holds.setdefault(hold.full_cause, hold)
    for hold in (hold for hold in holds.values() if hold.reason not in _DETAILED):
        name = table.get_rule(hold.rule).gate.name
        yield gates.build_hold_gate(hold.rule if name == gates.SAFEGUARD else name, hold)


def _describe_hold(ctx: DisruptionContext, pool: NodePool) -> str:
    if group := summarize_holds(ctx, [pool]).find_main_cause():
        subject = pluralize(len(group.nodes), "node") if group.nodes else "the pool"
        return f"A hold keeps {subject}: {describe_cause(group)}. "
    return ""


def _disruption_gates(ctx: DisruptionContext, pool: NodePool) -> Iterator[GateCheck]:
    yield from (
        GateCheck("annotation", GateResult.INFO, str(error))
        for error in annotation_errors.validate_annotations(pool)
    )
    checks = [*_list_hold_gates(ctx, pool)]
    if not any(gate.name == "pause" for gate in checks):
        yield GateCheck("pause", GateResult.PASS, "it is not paused")
    yield from checks
    if (state := ctx.rollouts.get(pool.name)) and not state.rejection:
        yield GateCheck("rollout", GateResult.PASS, f"its next command is a {state.stage}")
    yield from _control_gates(ctx, pool)
    for kind in budgets.list_reasons(pool):
        gate = correct_budget_remedy(ctx, pool, kind, gates.build_budget_gate(ctx, pool, kind))
        if windows.parse_windows(pool)[1]:
            yield replace(gate, name=gates.WINDOW)  # The error is the same for every reason.
            return
        noun = "window" if gate.reason == Reason.OUTSIDE_WINDOW else "budget"
        yield replace(gate, name=f"{noun} {kind}")


def _build_method_section(
    ctx: DisruptionContext, nodes: Sequence[Node], spec: methods_registry.MethodSpec
) -> GateSection:
    """Group the method's verdicts by reason, and return a section with one line per group.

    Each line shows the message of the node whose verdict expires first.
    """
    nodes_by_name = {node.name: node for node in nodes}
    groups: dict[Reason, dict[str, GateCheck]] = {}
    for result in eligibility.scan_nodes(
        ctx.view, spec.method, spec.should_disrupt, ctx.moment, ctx.candidate_cache
    ).results:
        for verdict in result.verdicts:
            if (node := nodes_by_name.get(verdict.subject.name)) is not None:
                gate = gates.build_gate(ctx, node, "", verdict)
                groups.setdefault(verdict.reason, {}).setdefault(node.name, gate)
    checks = []
    for group in sorted(groups.values(), key=len, reverse=True):
        order = tuple(n for _, n in sorted((g.until or MAX_TIME, n) for n, g in group.items()))
        first = group[order[0]]
        checks.append(
            replace(
                first,
                name=f"{len(order):,} of {pluralize(len(nodes), 'node')}",
                message=first.message
                + (f" ({format_names(order)})" if len(order) < len(nodes) else ""),
                evidence={"nodes": len(order), "names": ",".join(order)},
            )
        )
    return GateSection(f"Method: {spec.method}", tuple(checks), str(spec.method))
