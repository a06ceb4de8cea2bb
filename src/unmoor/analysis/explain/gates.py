"""Maps verdicts to gates: the named checks that ``unmoor explain`` lists for a node.

A node must pass every gate, such as "PDBs" or "savings", to be disrupted. Gates are unrelated to
feature gates. One fails exactly when the controller returned a verdict with one of its reasons.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from unmoor.analysis import surge_advice
from unmoor.analysis.explain import timing
from unmoor.analysis.explain.schema import GateCheck, GateResult, GateSection
from unmoor.lifecycle.node_claim.registration import initialization_blocker
from unmoor.model import names
from unmoor.model.core.node import Node
from unmoor.model.core.pdb import PodDisruptionBudget
from unmoor.model.core.pod import Pod
from unmoor.model.karpenter.api import PoolTerms
from unmoor.model.karpenter.node_claim import CLAIM_INITIALIZED
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.kinds import DISRUPTIONS
from unmoor.model.state.snapshot import View
from unmoor.model.validation import truncate_text
from unmoor.policy.disruption import concurrency
from unmoor.policy.disruption.context import DisruptionContext
from unmoor.policy.disruption.holds import budget_accounting, table
from unmoor.policy.disruption.holds.find import find_holds, find_open_breakers, get_exempt_methods
from unmoor.policy.disruption.holds.types import HoldContext
from unmoor.policy.disruption.schedules import budgets, drain_timing, pace, windows
from unmoor.policy.disruption.worth.removal import MIN_SAVINGS_SETTING
from unmoor.policy.termination import drain, pdb_advice, surge_eligibility
from unmoor.policy.verdict import Reason, Verdict


class GateSpec(NamedTuple):
    """A gate's name, its message on success, and the reasons that make it fail.

    In messages and remedies, ``{terms.noun}`` becomes what the user's cluster calls a pool of
    nodes: NodePool, Provisioner or node group.
    """

    name: str
    pass_message: str
    reasons: tuple[Reason, ...]


# The trigger gate checks whether a method applies to the node, for example because it drifted.
TRIGGER, PDBS, NODE_BUDGET = "trigger", "PDBs", "disruption budget"
PLACEMENT, SAVING, WORKLOADS = "placement", "savings", "workloads"
WORK, WINDOW = "running work", "maintenance window"
POD_WINDOWS, PACE, DOMAIN = "pod windows", "pace", "topology domain"

ELIGIBILITY = (
    GateSpec("managed", "it belongs to a {terms.noun}", (Reason.NOT_MANAGED, Reason.NO_NODE_CLAIM)),
    GateSpec("deletion", "it is not being removed", (Reason.BEING_DELETED, Reason.IN_DISRUPTION)),
    GateSpec("initialized", "it has finished starting", (Reason.NOT_INITIALIZED,)),
)
"""The gates that are checked first. The first one that fails ends the evaluation of a node."""
PROTECTION = (
    GateSpec("node annotation", "no annotation protects it", (Reason.DO_NOT_DISRUPT,)),
    GateSpec("labels", "no required label is missing", (Reason.LABEL_MISSING,)),
    GateSpec("pause", "it is not paused", (Reason.PAUSED,)),
    GateSpec(
        "configuration",
        "its {terms.noun} is valid",
        (Reason.NODE_POOL_MISSING, Reason.NODE_POOL_INVALID),
    ),
    GateSpec("shutdown", "it is not shutting down", (Reason.SHUTTING_DOWN,)),
    GateSpec("zonal shift", "its zone is not shifted", (Reason.ZONAL_SHIFT,)),
    GateSpec("nomination", "no pending pod is nominated to it", (Reason.NOMINATED,)),
    GateSpec(
        "cooldown",
        "no recent command excluded it",
        (Reason.MANUALLY_UNCORDONED, Reason.NODE_UPDATE_REJECTED),
    ),
    GateSpec("pod specs", "all of its pods can be read", (Reason.UNREADABLE_POD,)),
    GateSpec(PDBS, "no PodDisruptionBudget applies", (Reason.PDB_BLOCKED, Reason.MULTIPLE_PDBS)),
    GateSpec("pod annotations", "no annotation forbids eviction", (Reason.DO_NOT_EVICT,)),
    GateSpec(WORK, "no Job or gang keeps it", (Reason.RUNNING_WORK, Reason.GANG)),
    GateSpec("local volumes", "no local volume keeps it", (Reason.LOCAL_VOLUME,)),
    GateSpec(
        WORKLOADS,
        "its pods use a simulated scheduler, and their workloads can spare them",
        (
            Reason.OTHER_SCHEDULER,
            Reason.REPLICAS_LOST,
            Reason.PODS_CANNOT_START,
            Reason.LAST_REPLICA,
            Reason.RETURNING_PODS,
            Reason.SURGE_BLOCKED,
            Reason.SURGE_FAILED,
        ),
    ),
)
"""The gates that protect a node from every method. All are evaluated, so that no failure hides
another.
"""
PER_METHOD = (
    GateSpec("observe mode", "observe mode is off", (Reason.OBSERVED,)),
    GateSpec("zone outage", "no outage holds it", (Reason.ZONE_OUTAGE,)),
    GateSpec(POD_WINDOWS, "the windows of its pods allow it now", (Reason.POD_WINDOW,)),
    GateSpec(WINDOW, "the pool's windows allow it now", (Reason.OUTSIDE_WINDOW,)),
    GateSpec(PACE, "the pool's pace allows it now", (Reason.PACE,)),
    GateSpec(
        DOMAIN, "no other domain comes first", (Reason.OTHER_DOMAIN, Reason.DOMAIN_NOT_RECOVERED)
    ),
    GateSpec(NODE_BUDGET, "", (Reason.BUDGET_EXHAUSTED, Reason.CONCURRENCY_LIMIT)),
    GateSpec(
        PLACEMENT,
        "every pod can be rescheduled",
        (
            Reason.PODS_UNSCHEDULABLE,
            Reason.DESTINATION_STUCK,
            Reason.TYPES_UNKNOWN,
            Reason.NODE_POOL_CONSTRAINT,
            Reason.CAPACITY_BUFFER,
        ),
    ),
    GateSpec(
        SAVING,
        "it saves money",
        (
            Reason.TOO_MANY_REPLACEMENTS,
            Reason.PRICE_UNKNOWN,
            Reason.NOT_CHEAPER,
            Reason.SPOT_TO_SPOT,
            Reason.LOW_SAVINGS_OR_COOLDOWN,
        ),
    ),
    GateSpec(
        "backoff",
        "no recent attempt failed",
        (Reason.VALIDATION_BACKOFF, Reason.REPLACEMENT_FAILED),
    ),
)
"""The gates that each method checks, in order, on an unprotected node that it wants to disrupt."""

REMEDIES: Mapping[Reason, str] = {
    Reason.NO_NODE_CLAIM: "exactly one NodeClaim or Machine must have the node's providerID",
    Reason.NOT_INITIALIZED: ("if it cannot finish starting, remove it with kubectl delete node"),
    Reason.LABEL_MISSING: "add the label with kubectl label node",
    Reason.NODE_POOL_MISSING: (
        "recreate the {terms.noun}, or remove the node with kubectl delete node"
    ),
    Reason.SHUTTING_DOWN: "wait until it is back; if it already is, start its agent",
    Reason.NOMINATED: "wait until that pod is scheduled",
    Reason.OBSERVED: "remove that setting or annotation; unmoor history lists what was observed",
    Reason.CONCURRENCY_LIMIT: "raise that setting, or wait for the current disruptions to finish",
    Reason.OTHER_DOMAIN: "wait until that domain is done",
    Reason.NODE_POOL_CONSTRAINT: "relax that limit",
    Reason.TOO_MANY_DRIFTED: "undo the change, or raise that setting",
    Reason.TYPES_UNKNOWN: "provide instance types and prices with --prices",
    Reason.PRICE_UNKNOWN: "provide its price with --prices",
}
"""Remedies for verdicts whose message has none. See ``remedies`` for those that depend on pods."""


def get_remedy(reason: Reason, terms: PoolTerms) -> str:
    """Return the remedy for a reason, or "" if its messages include one."""
    return REMEDIES.get(reason, "").format(terms=terms)


def get_node_terms(ctx: DisruptionContext, node: Node) -> PoolTerms:
    """Return the wording for the node's kind of pool, even if the pool no longer exists."""
    source = ctx.view.node_pool(node.node_pool_name) or ctx.view.node_claim_for_node(node)
    return source.terms if source else ctx.view.identity.api.terms


def _get_verdict_remedy(ctx: DisruptionContext, node: Node, verdict: Verdict) -> str:
    pool = ctx.view.node_pool(node.node_pool_name)
    if verdict.reason is Reason.BUDGET_EXHAUSTED and pool is not None:
        # A verdict with an event already names the NotReady nodes.
        return _get_budget_remedy(ctx, pool, names_nodes=not verdict.event)
    if verdict.reason is Reason.OUTSIDE_WINDOW and pool is not None:
        return _get_window_remedy(pool)
    if verdict.reason is Reason.PACE and verdict.evidence.keys() & {"disruption", "until"}:
        return f"wait, or shorten {pace.FIELD}"
    if verdict.reason is Reason.POD_WINDOW and verdict.evidence.get(drain_timing.HAS_OPENING):
        return f"wait, or edit {windows.FIELD} of {verdict.evidence[drain_timing.WINDOWS_OF]}"
    if verdict.reason is Reason.LOW_SAVINGS_OR_COOLDOWN:
        if not (setting := verdict.evidence.get("setting")):
            return "relax that setting"
        return "" if setting == MIN_SAVINGS_SETTING else f"lower {setting}"
    return get_remedy(verdict.reason, get_node_terms(ctx, node))


def _get_budget_remedy(ctx: DisruptionContext, pool: NodePool, *, names_nodes: bool = True) -> str:
    if budgets.parse_budgets(pool)[1]:
        return ""  # The message says how to correct the budget.
    not_ready = budget_accounting.list_not_ready(ctx, pool.name) if names_nodes else []
    note = f"; {budget_accounting.describe_not_ready(not_ready)}" if not_ready else ""
    return f"raise the budget in {pool.terms.budgets}{note}"


def _get_window_remedy(pool: NodePool) -> str:
    is_invalid = bool(windows.parse_windows(pool)[1])  # The message then has the remedy.
    return "" if is_invalid else f"wait, or edit {windows.FIELD}"


def describe_initialization(view: View, node: Node) -> str:
    """Return what a node that is not initialized is waiting for."""
    if (claim := view.node_claim_for_node(node)) is None:
        return "it has no NodeClaim"
    # The condition comes from the controller that initializes the node, which may be Karpenter.
    condition = claim.condition(CLAIM_INITIALIZED)
    is_pending = (
        condition and not condition.is_true and condition.reason != "AwaitingReconciliation"
    )
    if condition and is_pending and condition.message:
        return truncate_text(condition.message)
    blocker = initialization_blocker(view, claim, node)
    return blocker[1] if blocker else f"it is ready, but lacks the label {names.INITIALIZED}"


def add_pdb_remedy(
    gate: GateCheck, view: View, pod: Pod, pdb: PodDisruptionBudget, *, offers_surge: bool = True
) -> GateCheck:
    """Give the fix a line of its own. An event has only one text, so the message ends with it."""
    remedy = pdb_advice.get_remedy(view, pod, pdb)
    cause, has_remedy, alternatives = gate.message.partition(f"; {remedy}")
    if not has_remedy:
        return gate
    refusal, option = surge_advice.advise_on_pdb(view, pod, pdb) if offers_surge else ("", "")
    return replace(gate, message=cause + refusal, remedy=remedy + option + alternatives)


def _explain_pdb(ctx: DisruptionContext, node: Node, gate: GateCheck) -> GateCheck:
    view, cache = ctx.view, ctx.candidate_cache
    explained = (
        add_pdb_remedy(gate, view, pod, pdb)
        for pod in cache.get_counted_pods(node.name)
        for pdb in cache.get_pdbs(pod)
        if "/".join(pdb.key) == gate.evidence.get("budget") and drain.is_pdb_exhausted(pdb, pod)
        if not surge_eligibility.passes_pdb(view, pod, pdb)
    )
    return next(explained, gate)


def build_gate(ctx: DisruptionContext, node: Node, name: str, verdict: Verdict) -> GateCheck:
    message = verdict.cause or verdict.message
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
    )
    return _explain_pdb(ctx, node, gate) if verdict.reason is Reason.PDB_BLOCKED else gate


def evaluate_gates(
    ctx: DisruptionContext,
    node: Node,
    specs: Sequence[GateSpec],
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
        matching = [verdict for verdict in failures if verdict.reason in spec.reasons]
        if matching:
            yield from (build_gate(ctx, node, spec.name, verdict) for verdict in matching)
            is_evaluated = is_evaluated and not stop_on_failure
        elif is_evaluated:
            yield GateCheck(spec.name, GateResult.PASS, spec.pass_message)
        else:
            yield GateCheck(spec.name, GateResult.SKIP)


def build_cluster_section(ctx: DisruptionContext, method: str = "") -> GateSection:
    """Return the gates of the whole cluster: a running command and circuit breakers."""
    blockers = concurrency.find_start_blockers(ctx.view)
    passed = f"no other disruption is {'in the way' if ctx.other_commands else 'running'}"
    running = [
        GateCheck(
            "concurrency",
            GateResult.REFUSE,
            blockers[disruption.name],
            str(Reason.COMMAND_RUNNING),
            f"wait, or see unmoor explain disruption/{disruption.name}",
            since=disruption.metadata.creation_timestamp,
        )
        for disruption in ctx.view.sorted(DISRUPTIONS)
        if disruption.name in blockers
    ] or [GateCheck("concurrency", GateResult.PASS, passed)]
    breakers = [
        GateCheck(
            "circuit breakers",
            GateResult.INFO if method in exempt else GateResult.REFUSE,
            breaker.message + (f"; this does not hold {method}" if method in exempt else ""),
            str(Reason.CIRCUIT_BREAKER_OPEN),
            until=breaker.until,
        )
        for breaker in (
            *find_open_breakers(ctx.view, ctx.moment),
            *find_holds(HoldContext.for_pass(ctx), None, table.select("apply-only")),
        )
        for exempt in [get_exempt_methods(ctx.view, [breaker])]
    ] or [GateCheck("circuit breakers", GateResult.PASS, "no circuit breaker is open")]
    return GateSection("Cluster", (*running, *breakers))


def build_budget_gate(ctx: DisruptionContext, node_pool: NodePool, reason: str) -> GateCheck:
    """Return a check of whether the NodePool's budgets allow disrupting another node for
    ``reason``.
    """
    nodes, disrupting = budget_accounting.get_budget_counts(ctx, node_pool.name, reason)
    now = ctx.moment.wall
    budget = budgets.get_allowed(node_pool, reason, nodes, now).message
    use = budget_accounting.describe_use(ctx, node_pool.name, reason)
    message = f"{budget}; {use}" if budget else "no budget applies now"
    until = budgets.get_next_allowed_time(node_pool, reason, nodes, disrupting, now)
    if until == now:
        return GateCheck(reason, GateResult.PASS, message)
    if closed := windows.explain_closed(node_pool, reason, now):
        cause, remedy = str(Reason.OUTSIDE_WINDOW), _get_window_remedy(node_pool)
        return GateCheck(reason, GateResult.REFUSE, closed, cause, remedy, until=until)
    return GateCheck(
        reason,
        GateResult.REFUSE,
        message,
        str(Reason.BUDGET_EXHAUSTED),
        _get_budget_remedy(ctx, node_pool, names_nodes=reason != budgets.UNHEALTHY),
        until=until,
    )
