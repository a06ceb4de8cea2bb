"""Maps verdicts to gates: the named checks that ``unmoor explain`` lists for a node.

A node must pass every gate, such as "PDBs" or "savings", to be disrupted. Gates are unrelated to
feature gates. The table of holds names the gate of each rule. This module adds only those for
what is decided outside the table: a node's eligibility, the fit of its pods and the savings.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence

from msgspec.structs import replace

from unmoor.analysis import surge_advice
from unmoor.analysis.diagnosis import timing
from unmoor.analysis.diagnosis.schema import GateCheck, GateResult, GateSection
from unmoor.lifecycle.node_claim.registration import initialization_blocker
from unmoor.model import names
from unmoor.model.core.node import Node
from unmoor.model.core.pdb import PodDisruptionBudget
from unmoor.model.core.pod import Pod
from unmoor.model.karpenter.api import PoolTerms
from unmoor.model.karpenter.node_claim import AWAITING_RECONCILIATION, CLAIM_INITIALIZED
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.message import Message
from unmoor.model.state.snapshot import View
from unmoor.model.validation import truncate_text
from unmoor.policy.budgets import budgets
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.cost.removal import MIN_SAVINGS_SETTING
from unmoor.policy.holds import budget_accounting, table
from unmoor.policy.holds.find import find_holds
from unmoor.policy.holds.types import Gate, HoldContext, Rule
from unmoor.policy.schedules import allowed_times, windows
from unmoor.steps.verdict import Hold, Reason, Verdict

# The trigger gate checks whether a method applies to the node, for example because it drifted.
TRIGGER, PDBS, NODE_BUDGET = "trigger", "PDBs", "disruption budget"
PLACEMENT, SAVING, WORKLOADS = "placement", "savings", "workloads"
WORK, WINDOW = "running work", "maintenance window"
POD_WINDOWS, PACE, DOMAIN = "pod windows", "pace", "topology domain"
SAFEGUARD, CONCURRENCY = "safeguard", "concurrency"

ELIGIBILITY = (
    Gate("managed", "it belongs to a {terms.noun}"),
    Gate("deletion", "it is not being removed"),
    Gate("initialized", "it has finished starting"),
)
"""The gates that are checked first. The first one that fails ends the evaluation of a node."""
_SEARCH = (
    Gate(PLACEMENT, "every pod can be rescheduled"),
    Gate(SAVING, "it saves money"),
    Gate("backoff", "no recent attempt failed"),
)
_GATES: Mapping[str, str] = {
    Reason.NO_NODE_CLAIM: "managed",
    Reason.BEING_DELETED: "deletion",
    Reason.IN_DISRUPTION: "deletion",
    Reason.NOT_INITIALIZED: "initialized",
    Reason.NODE_POOL_MISSING: "configuration",
    Reason.REPLICAS_LOST: WORKLOADS,
    Reason.RETURNING_PODS: WORKLOADS,
    Reason.SURGE_FAILED: WORKLOADS,
    Reason.PODS_UNSCHEDULABLE: PLACEMENT,
    Reason.DESTINATION_STUCK: PLACEMENT,
    Reason.DRIFTED_TARGET: PLACEMENT,
    Reason.TYPES_UNKNOWN: PLACEMENT,
    Reason.NODE_POOL_CONSTRAINT: PLACEMENT,
    Reason.CAPACITY_BUFFER: PLACEMENT,
    Reason.TOO_MANY_REPLACEMENTS: SAVING,
    Reason.PRICE_UNKNOWN: SAVING,
    Reason.NOT_CHEAPER: SAVING,
    Reason.SPOT_TO_SPOT: SAVING,
    Reason.LOW_SAVINGS_OR_COOLDOWN: SAVING,
    Reason.VALIDATION_BACKOFF: "backoff",
    Reason.REPLACEMENT_FAILED: "backoff",
}
"""The gate of each reason that is given outside the table, or by several of its rules."""
REMEDIES: Mapping[Reason, str] = {
    Reason.NO_NODE_CLAIM: "exactly one NodeClaim or Machine must have the node's providerID",
    Reason.NOT_INITIALIZED: "if it cannot finish starting, remove it with kubectl delete node",
    Reason.LABEL_MISSING: "add the label with kubectl label node",
    Reason.NODE_POOL_MISSING: (
        "recreate the {terms.noun}, or remove the node with kubectl delete node"
    ),
    Reason.OTHER_DOMAIN: "wait until that domain is done",
    Reason.NODE_POOL_CONSTRAINT: "relax that limit",
    Reason.TYPES_UNKNOWN: "provide instance types and prices with --prices",
    Reason.PRICE_UNKNOWN: "provide its price with --prices",
}
"""Remedies for verdicts from outside the table. See ``remedies`` for those that depend on pods."""


def _list_gates(rules: Iterable[Rule], without: Iterable[Gate] = ()) -> list[Gate]:
    skipped = {SAFEGUARD, *(gate.name for gate in without)}
    return [*{r.gate.name: r.gate for r in rules if r.gate.name not in skipped}.values()]


def list_protections() -> list[Gate]:
    """Return the gates of every method. All are evaluated, so that no failure hides another."""
    return _list_gates(table.PROTECTIONS, _SEARCH)


def list_method_gates() -> list[Gate]:
    """Return the gates that a method checks, in order, on an unprotected node."""
    earlier = (*ELIGIBILITY, *_list_gates(table.START + table.BREAKERS))
    return [*_list_gates(table.TURNS + table.BUDGETS, earlier), *_SEARCH]


def get_display_name(rule_name: str) -> str:
    """Return what people read for a rule: the name of its gate, unless other causes share that."""
    shared = {SAFEGUARD, *(gate.name for gate in (*ELIGIBILITY, *_SEARCH))}
    gate = next((rule.gate.name for rule in table.RULES if rule.name == rule_name), SAFEGUARD)
    has_own_gate = gate not in shared and sum(r.gate.name == gate for r in table.RULES) == 1
    return gate if has_own_gate else rule_name


def find_rule(reason: str) -> Rule | None:
    return next((rule for rule in table.RULES if reason in rule.reasons), None)


def get_gate_name(verdict: Verdict) -> str:
    if verdict.reason in _GATES:
        return _GATES[verdict.reason]
    hold = verdict.hold
    rule = table.get_rule(hold.rule) if hold and hold.rule else find_rule(verdict.reason)
    return rule.gate.name if rule else SAFEGUARD


def build_refusal(name: str, message: Message, reason: str = "") -> GateCheck:
    """Return a failed check whose message includes the remedy."""
    return GateCheck(name, GateResult.REFUSE, str(message), reason, summary=message.cause)


def build_hold_gate(name: str, hold: Hold) -> GateCheck:
    return GateCheck(
        name,
        GateResult.REFUSE,
        hold.full_cause,
        str(hold.reason),
        hold.remedy,
        until=hold.until,
        summary=hold.cause,
    )


def get_node_terms(ctx: DisruptionContext, node: Node) -> PoolTerms:
    """Return the wording for the node's kind of pool, even if the pool no longer exists."""
    source = ctx.view.node_pool(node.node_pool_name) or ctx.view.node_claim_for_node(node)
    return source.terms if source else ctx.view.identity.api.terms


def _get_verdict_remedy(ctx: DisruptionContext, node: Node, verdict: Verdict) -> str:
    pool = ctx.view.node_pool(node.node_pool_name)
    if verdict.reason is Reason.BUDGET_EXHAUSTED and pool is not None:
        # A verdict with an event already names the NotReady nodes.
        return _get_budget_remedy(ctx, pool, names_nodes=not verdict.event)
    if (hold := verdict.hold) is not None:
        return hold.remedy if hold.omits_remedy else ""
    if verdict.reason is Reason.LOW_SAVINGS_OR_COOLDOWN:
        if not (setting := verdict.evidence.get("setting")):
            return verdict.report_remedy
        return "" if setting == MIN_SAVINGS_SETTING else f"lower {setting}"
    return REMEDIES.get(verdict.reason, "").format(terms=get_node_terms(ctx, node))


def _get_budget_remedy(ctx: DisruptionContext, pool: NodePool, *, names_nodes: bool = True) -> str:
    if budgets.parse_budgets(pool)[1]:
        return ""  # The message says how to correct the budget.
    not_ready = budget_accounting.list_not_ready(ctx, pool.name) if names_nodes else []
    first = f"{budget_accounting.describe_not_ready(ctx.view, not_ready)}; or " if not_ready else ""
    return f"{first}raise the budget in {pool.terms.budgets}"


def describe_initialization(view: View, node: Node) -> str:
    """Return what a node that is not initialized is waiting for."""
    if (claim := view.node_claim_for_node(node)) is None:
        return "it has no NodeClaim"
    # The condition comes from the controller that initializes the node, which may be Karpenter.
    condition = claim.condition(CLAIM_INITIALIZED)
    is_pending = condition and not condition.is_true and condition.reason != AWAITING_RECONCILIATION
    if condition and is_pending and condition.message:
        return truncate_text(condition.message)
    blocker = initialization_blocker(view, claim, node)
    return blocker[1] if blocker else f"it is ready, but lacks the label {names.INITIALIZED}"


def add_surge_advice(gate: GateCheck, view: View, pod: Pod, pdb: PodDisruptionBudget) -> GateCheck:
    """Offer a surge for a pod that an exhausted PDB keeps, or say why it cannot have one."""
    refusal, option = surge_advice.advise_on_pdb(view, pod, pdb)
    return replace(gate, message=gate.message + refusal, remedy=gate.remedy + option)


def _explain_pdb(ctx: DisruptionContext, node: Node, gate: GateCheck, block: Message) -> GateCheck:
    """Give the remedy a line of its own, since the surge advice makes it long."""
    blocked = surge_advice.find_blocked_pod(ctx, node.name, gate.evidence.get("budget"))
    if blocked is None:
        return gate
    gate = replace(gate, message=block.cause, remedy=block.remedy)
    return add_surge_advice(gate, ctx.view, *blocked)


def build_gate(ctx: DisruptionContext, node: Node, name: str, verdict: Verdict) -> GateCheck:
    message = verdict.body
    if verdict.reason is Reason.NOT_INITIALIZED and verdict.subject.name == node.name:
        message += f": {describe_initialization(ctx.view, node)}"
    gate = GateCheck(
        name=name,
        result=GateResult.REFUSE if verdict.is_blocking else GateResult.PASS,
        message=message,
        reason=str(verdict.reason),
        remedy=_get_verdict_remedy(ctx, node, verdict),
        since=timing.get_start_time(ctx, node, verdict),
        until=timing.get_end_time(ctx, node, verdict),
        evidence=verdict.evidence,
        summary=verdict.cause,
    )
    if verdict.parts and verdict.hold and verdict.hold.is_pdb_exhausted:
        return _explain_pdb(ctx, node, gate, verdict.parts)
    return gate


def evaluate_gates(
    ctx: DisruptionContext,
    node: Node,
    specs: Sequence[Gate],
    failures: Sequence[Verdict],
    *,
    stop_on_failure: bool,
    is_evaluated: bool = True,
) -> Iterator[GateCheck]:
    """Yield the failures of each gate, or one passing result if it has none.

    A gate without failures is reported as skipped if the controller never evaluated it: when
    ``is_evaluated`` is false, or after an earlier failure with ``stop_on_failure``.
    """
    for spec in specs:
        matching = [verdict for verdict in failures if get_gate_name(verdict) == spec.name]
        if matching:
            yield from (build_gate(ctx, node, spec.name, verdict) for verdict in matching)
            is_evaluated = is_evaluated and not stop_on_failure
        elif is_evaluated:
            yield GateCheck(spec.name, GateResult.PASS, spec.passes)
        else:
            yield GateCheck(spec.name, GateResult.SKIP)


def build_cluster_section(ctx: DisruptionContext, method: str = "") -> GateSection:
    """Return the gates of the whole cluster: a running command and circuit breakers."""
    rules, checks = table.START + table.BREAKERS, list[GateCheck]()
    holds = find_holds(HoldContext.for_pass(ctx), None, rules)
    for name, passes in _list_gates(rules):
        own = [hold for hold in holds if table.get_rule(hold.rule).gate.name == name]
        checks += (_build_cluster_gate(ctx, name, hold, method) for hold in own)
        checks += [] if own else [GateCheck(name, GateResult.PASS, passes)]
    return GateSection("Cluster", tuple(checks))


def _build_cluster_gate(ctx: DisruptionContext, name: str, hold: Hold, method: str) -> GateCheck:
    gate = build_hold_gate(name, hold)
    if method and method not in table.get_rule(hold.rule).methods:
        message = f"{gate.message}; this does not hold {method}"
        return replace(gate, result=GateResult.INFO, message=message, remedy="")
    command = ctx.view.disruption(str(hold.evidence.get("disruption", "")))
    return replace(gate, since=command.metadata.creation_timestamp) if command else gate


def build_budget_gate(ctx: DisruptionContext, node_pool: NodePool, reason: str) -> GateCheck:
    """Return a check of whether the NodePool's budgets allow disrupting another node for
    ``reason``.
    """
    nodes, disrupting = budget_accounting.get_budget_counts(ctx, node_pool.name, reason)
    now = ctx.moment.wall
    budget = budgets.get_allowed(node_pool, reason, nodes, now)
    use = budget_accounting.describe_use(ctx, node_pool.name, reason)
    message = f"{budget.message}; {use}" if budget.message else "no budget applies now"
    until = allowed_times.get_next_allowed_time(node_pool, reason, nodes, disrupting, now)
    if until == now:
        return GateCheck(reason, GateResult.PASS, message)
    if closed := windows.explain_closed(node_pool, reason, now):
        gate = build_refusal(reason, closed, str(Reason.OUTSIDE_WINDOW))
        remedy = "" if closed.remedy else f"wait, or edit {windows.FIELD}"
        return replace(gate, remedy=remedy, until=until)
    return GateCheck(
        reason,
        GateResult.REFUSE,
        message,
        str(Reason.BUDGET_EXHAUSTED),
        _get_budget_remedy(ctx, node_pool, names_nodes=reason != budgets.UNHEALTHY),
        until=until,
        summary=budget.parts.cause,
    )
