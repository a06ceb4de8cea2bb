"""The building blocks and phrases that a plan's summary and details share.

Commands are numbered from 1. The strings are plain text and may contain anything from the input, so
renderers must escape them.
"""

import re
from collections.abc import Sequence
from typing import NamedTuple

from unmoor.analysis.plan.schema import (
    PlanBlocker,
    PlanCommand,
    PlanDocument,
    PlanNode,
    RiskKind,
)
from unmoor.model.formatting import CENTS_BELOW_USD, HOURS_PER_MONTH, format_monthly
from unmoor.model.validation import describe_input_problem
from unmoor.policy.holds import table
from unmoor.policy.methods.registry import METHODS
from unmoor.steps.verdict import NOT_APPLICABLE_REASONS, Reason

LabeledText = tuple[str, str]
"""A label and its text."""


class Entry(NamedTuple):
    """An item of a list, with labeled rows below it."""

    text: str
    rows: Sequence[LabeledText] = ()


class Section(NamedTuple):
    """A heading, a paragraph and a list, which every renderer draws in that order."""

    heading: str
    text: str = ""
    entries: Sequence[Entry] = ()
    is_numbered: bool = False


class Stay(NamedTuple):
    """Why a node is kept: a clause that can follow "because", and the details.

    ``summary`` is a shorter form of the message, if it has one.
    """

    phrase: str
    message: str
    summary: str | None = None


REASON_PHRASES: dict[str, str] = {
    Reason.NOT_EXPIRED: "the node has not expired",
    Reason.NOT_DRIFTED: "the node has not drifted",
    Reason.NOT_EMPTY: "the node is not empty",
    Reason.HEALTHY: "the node needs no repair",
    Reason.NOT_MANAGED: "the node is not in a pool that unmoor manages",
    Reason.NO_NODE_CLAIM: "the node has no NodeClaim",
    Reason.NOT_INITIALIZED: "the node is not initialized",
    Reason.BEING_DELETED: "the node is already being deleted",
    Reason.IN_DISRUPTION: "the node is already being disrupted",
    Reason.LABEL_MISSING: "the node lacks a required label",
    Reason.NODE_POOL_MISSING: "the node's pool does not exist",
    Reason.NODE_POOL_INVALID: "the node's pool is invalid",
    Reason.SHUTTING_DOWN: "the node is shutting down",
    Reason.ZONAL_SHIFT: "a zonal shift is in progress",
    Reason.ZONE_OUTAGE: "a zone is down",
    Reason.NOMINATED: "pending pods are about to be scheduled there",
    Reason.DO_NOT_DISRUPT: "an annotation protects the node",
    Reason.DO_NOT_CONSOLIDATE: "an annotation forbids consolidation",
    Reason.DO_NOT_EVICT: "an annotation protects a pod",
    Reason.RUNNING_WORK: "an eviction would lose running work",
    Reason.GANG: "the pods of a gang stay together",
    Reason.PDB_BLOCKED: "a PDB does not allow the evictions",
    Reason.NO_SWITCHOVER: "a leader did not switch over",
    Reason.MULTIPLE_PDBS: "more than one PDB selects a pod",
    Reason.BUDGET_EXHAUSTED: "the node disruption budget is used up",
    Reason.OUTSIDE_WINDOW: "no maintenance window is open",
    Reason.POD_WINDOW: "the window of a pod is not open",
    Reason.PACE: "the pace of the pool allows no drain yet",
    Reason.OTHER_DOMAIN: "drains stay in another topology domain",
    Reason.DOMAIN_NOT_RECOVERED: "pods that were moved in another topology domain are not ready",
    Reason.CONCURRENCY_LIMIT: "a limit on concurrent disruptions is reached",
    Reason.CIRCUIT_BREAKER_OPEN: "the alert query or a circuit breaker holds disruption",
    Reason.PAUSED: "disruption is paused",
    Reason.OBSERVED: "unmoor only observes",
    Reason.SURGE_BLOCKED: "a pod cannot surge yet",
    Reason.SURGE_FAILED: "the surge of a pod has failed",
    Reason.OTHER_SCHEDULER: "a pod uses a scheduler that is not simulated",
    Reason.UNREADABLE_POD: "a pod cannot be read",
    Reason.REPLICAS_LOST: "pods that were evicted earlier have not come back",
    Reason.LOCAL_VOLUME: "the data of a local volume would be lost",
    Reason.PODS_CANNOT_START: "a pod would not come back after an eviction",
    Reason.MAX_UNAVAILABLE: "a workload has too few pods available to spare one",
    Reason.LAST_REPLICA: "a pod is the last serving replica of its workload",
    Reason.RETURNING_PODS: "all replicas of a workload could return to the node",
    Reason.NODE_POOL_CONSTRAINT: "a limit of the pool would be broken",
    Reason.CAPACITY_BUFFER: "a CapacityBuffer needs the room",
    Reason.NOT_CONFIGURED: "consolidation is off",
    Reason.TTL_NOT_EXPIRED: "the delay before consolidation has not passed",
    Reason.MANUALLY_UNCORDONED: "a user has uncordoned the node during a command",
    Reason.NODE_UPDATE_REJECTED: "the API server has rejected an update of the node",
    Reason.REPLACEMENT_FAILED: "an earlier replacement has failed",
    Reason.VALIDATION_BACKOFF: "an earlier command was recently cancelled",
    Reason.FAULT_RECENT: "the fault is too recent for a repair",
    Reason.REPAIR_INVALID: "an annotation for repair is invalid",
    Reason.DO_NOT_REPAIR: "an annotation keeps the node from being repaired",
    Reason.REPAIR_QUEUED: "another node of the pool is being repaired",
    Reason.REPAIR_OUTAGE: "too many nodes are unhealthy for a repair",
    Reason.REPAIR_HALTED: "repair has halted",
    Reason.TOO_MANY_DRIFTED: "too many nodes of the pool have drifted",
    Reason.REPLACEMENT_DRIFTED: "an earlier replacement has drifted too",
    Reason.OTHER_CONTROLLER: "another controller has marked the node",
    Reason.DRIFTED_TARGET: "pods would return to a drifted node",
    Reason.ROLLOUT_WAITING: "a rollout is waiting",
    Reason.ROLLOUT_ORDER: "an earlier pool rolls first",
    Reason.ROLLOUT_ORDER_INVALID: "the order of the pools is invalid",
    Reason.OTHER_POOL_HALTED: "the rollout of another pool has halted",
    Reason.ROLLOUT_HALTED: "a rollout has halted",
    Reason.PODS_UNSCHEDULABLE: "a pod would fit nowhere else",
    Reason.DESTINATION_STUCK: "a node with room cannot start pods",
    Reason.TOO_MANY_REPLACEMENTS: "the pods would need several new nodes",
    Reason.NOT_CHEAPER: "no replacement is cheaper",
    Reason.PRICE_UNKNOWN: "the price is unknown",
    Reason.SPOT_TO_SPOT: "the rules for replacing spot nodes are not met",
    Reason.LOW_SAVINGS_OR_COOLDOWN: "the saving is too small, or the pods have just moved",
    Reason.AWAITING_NEXT_COMMAND: "the plan ends too early",
}
"""Why a node stays, as a clause that can follow "because". Only JSON has the reason codes."""
RISK_PHRASES: dict[str, str] = {
    RiskKind.DATA_LOST: "data of a local volume is lost",
    RiskKind.STAYS_DOWN: "workload goes down and stays down",
    RiskKind.SINGLE_REPLICA: "downtime of a single replica",
    RiskKind.ALL_REPLICAS: "downtime of all replicas",
    RiskKind.MAJORITY_LOST: "loss of a majority",
    RiskKind.MISSES_TURN: "evicted at the deadline, before its turn",
    RiskKind.CANNOT_START: "pod does not come back",
    RiskKind.JOB_FAILS: "Job fails",
    RiskKind.WORK_LOST: "running work starts again",
    RiskKind.GANG_RESTARTS: "gang restarts",
    RiskKind.BARE_POD: "pod is not recreated",
    RiskKind.LONG_GRACE: "long grace period",
    RiskKind.CUT_OFF: "cut off by the drain deadline",
    RiskKind.FORCED: "deleted despite its PDB or annotation",
    RiskKind.VOLUME_MOVES: "volume is reattached",
    RiskKind.PREFERENCE_RELAXED: "scheduling preference not met",
    RiskKind.MAY_RETURN: "pod may return to the node",
    RiskKind.UNSCHEDULABLE: "unschedulable pod",
    RiskKind.MAY_STAY_PENDING: "pod may stay Pending",
    RiskKind.PREFERENCE_ADDS_NODES: "scheduling preference adds nodes",
    RiskKind.NOT_SIMULATED: "placement is not fully simulated",
    RiskKind.IDLE_RESERVATION: "capacity reservation becomes idle",
    RiskKind.NEW_ARCHITECTURE: "image may not run on the new CPU architecture",
}
ROLLING_METHODS = tuple(spec.method for spec in METHODS if spec.is_rolling)


def escape_unprintable(text: str) -> str:
    """Spell out control characters, which could move the cursor or reverse the following text."""
    if text.isprintable():
        return text
    return "".join(char if char.isprintable() else ascii(char)[1:-1] for char in text)


def join_names(names: Sequence[str], limit: int | None) -> str:
    """Join the first ``limit`` names, or all of them for None, and count the rest."""
    shown = names[:limit]
    omitted = len(names) - len(shown)
    return ", ".join(shown) + (f" and {omitted:,} more" if omitted else "")


def shorten(text: str, max_chars: int | None) -> str:
    """Keep the sentences that fit, and at least the first. A semicolon can end one too."""
    if max_chars is None or len(text) <= max_chars:
        return text
    heads = (text[: match.start()] for match in re.finditer(r"[.;] ", text))
    whole = [h for h in heads if h.count("(") <= h.count(")") and not h.count('"') % 2]
    fitting = [head for head in whole if len(head) < max_chars] or whole[:1]
    return f"{fitting[-1]}." if fitting else text


def format_approx_duration(seconds: int) -> str:
    """Format a duration no more precisely than a plan can predict it."""
    hours, minutes = divmod(max(1, round(seconds / 60)), 60)
    days, hours = divmod(hours, 24)
    parts = [(days, "d"), (hours, "h"), (0 if days else minutes, "min")]
    return "about " + " ".join(f"{number} {unit}" for number, unit in parts if number)


def subtract_prices(old_usd_per_h: float, new_usd_per_h: float) -> float:
    """Return the difference in USD per hour, such that the printed monthly figures add up."""
    old, new = old_usd_per_h * HOURS_PER_MONTH, new_usd_per_h * HOURS_PER_MONTH
    is_in_cents = min(abs(old - new), new or old) < CENTS_BELOW_USD
    return (old - new if is_in_cents else round(old) - round(new)) / HOURS_PER_MONTH


def format_saving(
    plan: PlanDocument, usd_per_h: float | None, total_usd_per_h: float | None = None
) -> str:
    """Format a saving, or a cost if negative, as a predicate; with a total, also as its share."""
    if usd_per_h is None:
        return "saves an unknown amount" if plan.is_safe else "might save an unknown amount"
    if not round(usd_per_h, 5):
        return "does not change the cost"
    change = abs(usd_per_h)
    share = ""
    if total_usd_per_h:
        # A saving is rounded to whole dollars, which can put it above the total.
        share = f" ({abs(min(usd_per_h / total_usd_per_h, 1.0)):.1%})"
    amount = f"{format_monthly(change * HOURS_PER_MONTH)}{share}"
    if usd_per_h < 0:
        return f"costs an extra {amount}"
    return f"saves {amount}" if plan.is_safe else f"might save {amount}, unverified"


def describe_reason(reason: str) -> str:
    summaries = (rule.summary.replace("`", "") for rule in table.RULES if reason in rule.reasons)
    return REASON_PHRASES.get(reason) or next(summaries, "another rule applies")


def name_blocker(blocker: PlanBlocker) -> str:
    part = "The budget of " if blocker.reason == Reason.BUDGET_EXHAUSTED else ""
    return f"{part}{blocker.kind} {blocker.name}"


def format_blocker_saving(plan: PlanDocument, blocker: PlanBlocker) -> str:
    """Format the additional saving from removing only this blocker, as a predicate."""
    saving = blocker.saving_per_hour
    if blocker.is_replanned and saving and (after := plan.after.price_per_hour):
        return format_saving(plan, subtract_prices(after, after - saving))
    if saving is None or blocker.saving_per_month is None:
        return format_saving(plan, None)
    if blocker.saving_per_month <= 0:
        return f"would {'probably ' if blocker.is_approximate else ''}save nothing by itself"
    amount = format_blocker_amount(plan, blocker)
    return f"saves {amount}" if plan.is_safe else f"might save {amount}, unverified"


def format_blocker_amount(plan: PlanDocument, blocker: PlanBlocker) -> str:
    """Format a blocker's saving with its precision, or return "" if it is unknown."""
    if blocker.saving_per_hour is None or blocker.saving_per_month is None:
        return ""
    if blocker.is_replanned and (after := plan.after.price_per_hour):
        saving = subtract_prices(after, after - blocker.saving_per_hour)
        return format_monthly(saving * HOURS_PER_MONTH)
    precision = "about" if blocker.is_approximate or blocker.is_simulated else "at most"
    return f"{precision} {format_monthly(blocker.saving_per_month)}"


def describe_stay(node: PlanNode) -> Stay:
    """Return the most informative reason why a node is kept."""
    if node.excluded_by == "--method":
        return Stay(
            "none of the methods in --method applies", "the other methods were not evaluated"
        )
    if isinstance(option := node.excluded_by, str):
        return Stay(f"{option} excludes the node", "the plan does not evaluate it")
    if not node.skip_reasons:
        message = "the plan ended before this node was evaluated"
        return Stay(describe_reason(Reason.AWAITING_NEXT_COMMAND), message)
    relevant = (skip for skip in node.skip_reasons if skip.reason not in NOT_APPLICABLE_REASONS)
    skip = next(relevant, node.skip_reasons[-1])
    is_off = skip.reason == Reason.NOT_CONFIGURED
    phrase = f"{skip.method} is off" if is_off else describe_reason(skip.reason)
    return Stay(phrase, skip.message, skip.summary or None)


def group_rollouts(plan: PlanDocument) -> dict[str, list[PlanCommand]]:
    """Group the rolling replacement commands, in order, by their method."""
    groups = {m: [c for c in plan.commands if c.method == m] for m in map(str, ROLLING_METHODS)}
    return {method: commands for method, commands in groups.items() if commands}


def list_warnings(plan: PlanDocument) -> list[str]:
    """List the warnings about the input, and the problems in its parts."""
    skipped = (
        describe_input_problem(part.file, part.position, part.object, part.problem)
        for part in plan.left_out
        if f"{part.object}: {part.problem}" not in plan.warnings
    )
    return [*plan.warnings, *skipped]
