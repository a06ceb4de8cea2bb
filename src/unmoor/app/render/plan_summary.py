"""The wording of a plan, shared by the terminal and HTML renderers.

Commands are numbered from 1. The strings are plain text and may contain anything from the input, so
renderers must escape them.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from datetime import UTC

from unmoor.analysis.plan.blockers import BLOCKING_SETTINGS, is_cooldown
from unmoor.analysis.plan.schema import (
    BudgetUse,
    PlanBaseline,
    PlanBlocker,
    PlanCommand,
    PlanDocument,
    PlanIgnoredInput,
    PlanNode,
    PlanReplacement,
    PlanRisk,
    RiskKind,
)
from unmoor.model.config.aliases import IGNORED_KEYS
from unmoor.model.formatting import (
    HOURS_PER_MONTH,
    format_monthly,
    format_names,
    format_price_book,
    pluralize,
)
from unmoor.policy.disruption.savings import sum_usd
from unmoor.policy.methods.registry import METHODS
from unmoor.policy.verdict import NOT_APPLICABLE_REASONS, Method, Reason

LabeledText = tuple[str, str]
"""A label and its text."""

COMMANDS_NOTE = "A command removes one or more nodes together, after launching any replacements."
ESTIMATES_NOTE = (
    "Commands after the first are estimates: the cluster's own scheduler places the evicted pods."
)
UNSAFE_WARNING = (
    "NOT SAFE TO ACT ON: the input lacks data that could block these commands, so every saving is "
    "unverified."
)
ROLLOUT_LABELS = {
    spec.method: f"{spec.method.capitalize()} rollout" for spec in METHODS if spec.is_rolling
}
BLOCKING_REASONS = {
    Reason.PDB_BLOCKED,
    Reason.MULTIPLE_PDBS,
    Reason.BUDGET_EXHAUSTED,
    Reason.DO_NOT_EVICT,
    Reason.DO_NOT_DISRUPT,
    Reason.OTHER_SCHEDULER,
    Reason.REPLICAS_LOST,
    Reason.PAUSED,
    Reason.NODE_POOL_CONSTRAINT,
    Reason.CAPACITY_BUFFER,
    Reason.PODS_UNSCHEDULABLE,
}
"""Reasons for which a budget, an annotation or a pod blocks an otherwise eligible node."""
BLOCKER_PHRASES: dict[str, str] = {
    Reason.PDB_BLOCKED: "the PDB does not allow the evictions",
    Reason.MULTIPLE_PDBS: "more than one PDB selects a pod",
    Reason.BUDGET_EXHAUSTED: "the node disruption budget is used up",
    Reason.OTHER_SCHEDULER: "a pod uses a scheduler that is not simulated",
    Reason.REPLICAS_LOST: "pods that were evicted earlier have not come back",
    Reason.NOT_CONFIGURED: "consolidation is disabled",
    Reason.LOW_SAVINGS_OR_COOLDOWN: "a cooldown or a minimum saving applies",
}
"""Phrases for the reason codes that are unclear on their own."""
REASON_LABELS: dict[str, str] = {Reason.PDB_BLOCKED: "PDB", Reason.MULTIPLE_PDBS: "multiple PDBs"}
"""Shown in place of the codes that a reader would take for a node disruption budget."""
RISK_PHRASES: dict[str, str] = {
    RiskKind.SINGLE_REPLICA: "downtime of a single replica",
    RiskKind.JOB_FAILS: "Job fails",
    RiskKind.BARE_POD: "pod is not recreated",
    RiskKind.LONG_GRACE: "long grace period",
    RiskKind.CUT_OFF: "cut off by the drain deadline",
    RiskKind.FORCED: "deleted despite its PDB or annotation",
    RiskKind.VOLUME_MOVES: "volume is reattached",
    RiskKind.PREFERENCE_RELAXED: "scheduling preference not met",
    RiskKind.MAY_RETURN: "pod may return to the node",
    RiskKind.UNSCHEDULABLE: "unschedulable pod",
    RiskKind.MAY_STAY_PENDING: "pod may stay Pending",
    RiskKind.NOT_SIMULATED: "placement is not fully simulated",
    RiskKind.IDLE_RESERVATION: "capacity reservation becomes idle",
}
BOUND_METHODS = {"linear-program": "a linear program", "resources": "total resource requests"}


def join_names(names: Sequence[str], limit: int | None) -> str:
    """Join the first ``limit`` names, or all of them for None, and count the rest."""
    shown = names[:limit]
    omitted = len(names) - len(shown)
    return ", ".join(shown) + (f" and {omitted:,} more" if omitted else "")


def format_approx_duration(seconds: int) -> str:
    """Format a duration no more precisely than a plan can predict it."""
    hours, minutes = divmod(max(1, round(seconds / 60)), 60)
    days, hours = divmod(hours, 24)
    parts = [(days, "d"), (hours, "h"), (0 if days else minutes, "min")]
    return "about " + " ".join(f"{number} {unit}" for number, unit in parts if number)


def format_title(plan: PlanDocument) -> str:
    return (
        f"Plan for {plan.source or 'the cluster'} at {plan.at.astimezone(UTC):%Y-%m-%d %H:%M} UTC"
    )


def format_saving(
    plan: PlanDocument, usd_per_h: float | None, total_usd_per_h: float | None = None
) -> str:
    """Format a saving, or a cost if negative; with ``total_usd_per_h``, also as a share."""
    if usd_per_h is None:
        return "saving unknown (no price)"
    if not round(usd_per_h, 5):
        return "no change in cost"
    change = abs(usd_per_h)
    detail = f"{change / total_usd_per_h:.1%}" if total_usd_per_h else f"{change:,.4f} USD/h"
    amount = f"{format_monthly(change * HOURS_PER_MONTH)} ({detail})"
    if usd_per_h < 0:
        return f"costs an extra {amount}"
    return f"saves {amount}" if plan.is_safe else f"might save {amount}, unverified"


def format_headline(plan: PlanDocument) -> str:
    """Summarize the plan in one sentence, and flag prices from another region."""
    if isinstance(region := plan.substitute_price_region, str):
        return f"{_format_outcome(plan)} Uses {region} prices, not those of the cluster's region."
    return _format_outcome(plan)


def _format_outcome(plan: PlanDocument) -> str:
    before, after = plan.before, plan.after
    if not plan.commands:
        growth = f" and adds {after.nodes - before.nodes:,}" * (after.nodes > before.nodes)
        return f"No commands: the cluster keeps its {pluralize(before.nodes, 'node')}{growth}."
    savings = [c.saving_per_hour for c in plan.commands if c.saving_per_hour is not None]
    text = format_saving(plan, sum(savings) if savings else None, before.price_per_hour)
    if savings and len(savings) < len(plan.commands):
        text += (
            f", excluding {pluralize(len(plan.commands) - len(savings), 'command')} without a price"
        )
    estimate = " (estimate)" * any(c.is_estimate for c in plan.commands)
    nodes = f"from {before.nodes:,} to {pluralize(after.nodes, 'node')}"
    return f"{pluralize(len(plan.commands), 'command')}, {nodes}{estimate}: {text}."


def summarize(plan: PlanDocument) -> list[LabeledText]:
    """Return the summary rows: the first command, rollouts and the top blocker."""
    rows = [("What if", "; ".join(plan.what_if))] if plan.what_if else []
    rows += _what_if_rows(plan)
    if plan.commands:
        first = plan.commands[0]
        moves = sum(len(command.moves) for command in plan.commands)
        risks = sum(len(command.risks) for command in plan.commands)
        effort = f"{pluralize(moves, 'pod move')}, {pluralize(risks, 'risk')}"
        rows.append(("First", f"{format_names(first.nodes)} ({first.method})"))
        rows.append(("Duration", f"{format_approx_duration(_span_s(plan.commands))}, {effort}"))
    for label, commands in group_rollouts(plan).items():
        nodes = tuple(name for command in commands for name in command.nodes)
        size = f"{pluralize(len(nodes), 'node')} in {format_approx_duration(_span_s(commands))}"
        if not plan.is_complete and commands[-1] is plan.commands[-1]:
            size = f"the first {size}"
        rows.append((label, f"{size}, in this order: {format_names(nodes)}"))
    if not group_rollouts(plan) and any(flag.startswith("--image") for flag in plan.what_if):
        rows.append(("Rollout", "no node is replaced in this plan"))
    rows += _blocked_rollout_rows(plan)
    rows += _scale_up_rows(plan)
    if top := next((blocker for blocker in plan.blockers if not is_cooldown(blocker)), None):
        verb = "the fix saves " if plan.is_safe else "the fix might save "
        verb *= (top.saving_per_month or 0) > 0
        saving = describe_blocker_saving(plan, top)
        part = "the budgets of " if top.reason == Reason.BUDGET_EXHAUSTED else ""
        rows.append(("Top blocker", f"{part}{top.kind} {top.name}: {verb}{saving}"))
        rows.append(("Fix", top.remedy))
    rows.append(("End" if plan.is_complete else "Truncated", plan.end))
    return rows


def _what_if_rows(plan: PlanDocument) -> Iterator[LabeledText]:
    """Yield rows that compare a what-if plan with the plan without its edits.

    ``--at`` does not count as an edit.
    """
    keys = [flag.removeprefix("--set settings.").partition("=")[0] for flag in plan.what_if]
    if ignored := tuple(key for key in keys if key in IGNORED_KEYS):
        yield "No effect", f"unmoor ignores {format_names(ignored)}"
        if len(ignored) == len(keys):
            return
    if not isinstance(base := plan.baseline, PlanBaseline):
        if any(not flag.startswith("--at") for flag in plan.what_if):
            yield "Effect", "unknown, because this plan or its baseline is truncated"
        return
    old, new = base.after.price_per_hour, plan.after.price_per_hour
    if old is None or new is None or base.after.unpriced_nodes != plan.after.unpriced_nodes:
        baseline_end, change = pluralize(base.after.nodes, "node"), None
    else:
        baseline_end, change = format_monthly(old * HOURS_PER_MONTH), old - new
    text = (
        f"compared with the plan without the edit, which ends at {baseline_end}: "
        f"{format_saving(plan, change)}"
    )
    if extra_pods := base.more_pods_without_node:
        pods = pluralize(abs(extra_pods), "more pod" if extra_pods > 0 else "fewer pod")
        text += f"; leaves {pods} unschedulable"
    yield "Effect", text + "; a longer --wait may change that" * (not base.is_final)


def _scale_up_rows(plan: PlanDocument) -> Iterator[LabeledText]:
    if launched := [m for scale_up in plan.scale_ups for m in scale_up.launched]:
        price = format_saving(
            plan, sum_usd(m.price_per_hour and -m.price_per_hour for m in launched)
        )
        description = f"{pluralize(len(launched), 'node')}, in flight or needed by pending pods"
        yield "Scale-up", f"{description}: {price}; included in the final total, not in the saving"


def _blocked_rollout_rows(plan: PlanDocument) -> Iterator[LabeledText]:
    for method in ROLLOUT_LABELS:
        blocked = {
            node.name: f"{node.name} ({REASON_LABELS.get(skip.reason, skip.reason)})"
            for node in plan.nodes
            for skip in node.skip_reasons
            if skip.method == method and skip.reason in BLOCKING_REASONS
        }
        if blocked:
            due = f"{pluralize(len(blocked), 'node')} eligible for {method}"
            yield "Blocked", f"{due}: {format_names(tuple(blocked.values()))}"


def group_rollouts(plan: PlanDocument) -> dict[str, list[PlanCommand]]:
    """Group the rolling replacement commands, in order, by their label."""
    groups = {
        label: [command for command in plan.commands if command.method == method]
        for method, label in ROLLOUT_LABELS.items()
    }
    return {label: commands for label, commands in groups.items() if commands}


def _span_s(commands: Sequence[PlanCommand]) -> int:
    end_s = max(command.start_seconds + command.duration_seconds for command in commands)
    return end_s - min(command.start_seconds for command in commands)


def list_cautions(plan: PlanDocument) -> list[str]:
    """List the caveats that qualify the headline."""
    messages = [] if plan.is_safe else [UNSAFE_WARNING]
    if plan.unsafe_cause:
        messages.insert(0, f"Incomplete input: {plan.unsafe_cause}")
    if plan.controller != "unmoor":
        suffix = "No autoscaler" if plan.controller == "none" else plan.controller.capitalize()
        messages.append(f"{suffix} manages this cluster. This plan shows what unmoor would do.")
    for number, command in enumerate(plan.commands, 1):
        exhausted = tuple(budget.name for budget in command.budgets if budget.allowed <= 0)
        if exhausted and command.method == Method.TERMINATION:
            messages.append(
                f"Command {number} is blocked until {format_names(exhausted)} allows an eviction; "
                "its duration and saving assume no delay."
            )
    if unpriced := plan.before.unpriced_nodes:
        messages.append(
            f"Price unknown for {unpriced:,} of {pluralize(plan.before.nodes, 'node')}: they are "
            "excluded from the totals. Provide prices with --prices FILE."
        )
    return messages


def describe_bound(plan: PlanDocument) -> str:
    if plan.bound is None:
        return f"No lower bound is available. Prices: {format_price_book(plan.prices)}."
    monthly_bound = plan.bound.price_per_hour * HOURS_PER_MONTH
    text = (
        f"Lower bound: {format_monthly(monthly_bound)}, from "
        f"{BOUND_METHODS.get(plan.bound.how, plan.bound.how)}."
    )
    if (after := plan.after.price_per_month) is not None and after >= monthly_bound:
        text += f" The plan ends {format_monthly(after - monthly_bound)} above it."
    if plan.blockers:
        text += " Removing a blocker may lower the bound."
    if note := plan.bound.note.rstrip("."):
        text += f" {note[0].upper()}{note[1:]}."
    return f"{text} Prices: {format_price_book(plan.prices)}."


def describe_action(command: PlanCommand) -> str:
    """Describe a command without naming its nodes."""
    nodes, new = pluralize(len(command.nodes), "node"), len(command.replacements)
    change = f"replace {nodes} with {pluralize(new, 'new node')}" if new else f"delete {nodes}"
    stage = f" {command.stage}" if command.stage else ""
    return f"{command.method}{stage}: {change}{' (estimate)' * command.is_estimate}"


def describe_start(command: PlanCommand) -> str:
    return (
        f"after {format_approx_duration(command.start_seconds)}" if command.start_seconds else "now"
    )


def describe_bake(command: PlanCommand) -> str:
    bake_s = command.bake_seconds
    return f", then bakes for {format_approx_duration(bake_s)}" if bake_s else ""


def describe_command(
    plan: PlanDocument, command: PlanCommand, limit: int | None
) -> list[LabeledText]:
    """Describe a command in full, with at most ``limit`` entries per list (None: all)."""
    cost = f"{pluralize(len(command.moves), 'pod')}, disruption cost {command.disruption_cost:,.1f}"
    rows = [
        ("nodes", join_names(command.nodes, limit and limit * 4)),
        ("why", command.reason),
        ("price", format_saving(plan, command.saving_per_hour)),
        *_worst_case_rows(plan, command),
        (
            "time",
            (
                f"starts {describe_start(command)}, takes "
                f"{format_approx_duration(command.duration_seconds)}{describe_bake(command)}"
            ),
        ),
        ("disrupts", cost),
    ]
    lists = {
        "launches": [_describe_replacement(r, limit) for r in command.replacements],
        "evicts first": [f"{o.kind} {o.namespace}/{o.name}" for o in command.evict_first],
        "risks": [
            f"{RISK_PHRASES[risk.kind]}: {risk.pod}: {risk.message}" for risk in command.risks
        ],
        "budgets": [_describe_budget(budget) for budget in command.budgets],
        "moves": [f"{move.pod} -> {move.to}" for move in command.moves],
    }
    for label, texts in lists.items():
        shown = texts[:limit]
        rows += [("" if index else label, text) for index, text in enumerate(shown)]
        if omitted := len(texts) - len(shown):
            kinds = f": {describe_risk_kinds(command.risks[limit:])}" if label == "risks" else ""
            rows.append(("", f"and {omitted:,} more{kinds}"))
    return rows


def describe_risk_kinds(risks: Sequence[PlanRisk]) -> str:
    return ", ".join(sorted({RISK_PHRASES[risk.kind] for risk in risks}))


def _worst_case_rows(plan: PlanDocument, command: PlanCommand) -> Iterator[LabeledText]:
    amount = command.worst_case_saving_per_hour
    if amount is not None and (text := format_saving(plan, amount)) != format_saving(
        plan, command.saving_per_hour
    ):
        yield "", f"in the most expensive zone, as explain and history assume: {text}"


def _describe_replacement(new: PlanReplacement, limit: int | None) -> str:
    price = "price unknown" if new.price_per_hour is None else f"{new.price_per_hour:.4f} USD/h"
    attributes = ", ".join(
        filter(None, (*new.instance_types[:1], new.capacity_type, new.zone, price))
    )
    alternatives = join_names(new.instance_types[1:], limit)
    return f"{new.name}: {attributes}" + (f" (or {alternatives})" if alternatives else "")


def _describe_budget(budget: BudgetUse) -> str:
    suffix = ", so in batches" * (budget.used > budget.allowed > 0)
    return (
        f"{budget.kind} {budget.name}: {pluralize(budget.used, 'disruption')} needed, "
        f"{budget.allowed:,} allowed at a time{suffix}"
    )


def describe_blocker_estimates(plan: PlanDocument) -> str:
    """Explain the assumptions behind the blockers' savings."""
    text = "The additional saving from removing each blocker on its own"
    if any(map(is_cooldown, plan.blockers)):
        text = f"Cooldowns expire by themselves, so they rank below other savings. {text}"
    if all(blocker.is_replanned for blocker in plan.blockers):
        return f"{text}: the difference from a full plan without it, with the same --wait."
    if any(blocker.is_approximate for blocker in plan.blockers):
        return (
            f"{text}. Estimated as the price of its nodes less the cost of their pods on "
            "well-filled nodes. Unless the plan is truncated, --all-blockers gives the exact "
            "figure for removing it now."
        )
    return (
        f"{text}. Estimated by removing it after the last command, once workload cooldowns have "
        "expired, as with --wait 1h; a shorter wait may show less. Unless the plan is truncated, "
        "--all-blockers gives the exact figure for removing it now."
    )


def describe_blocker_saving(plan: PlanDocument, blocker: PlanBlocker) -> str:
    """Describe the additional saving from removing only this blocker."""
    if blocker.saving_per_month is None:
        return "saving unknown (no price)"
    if blocker.saving_per_month < 0:
        return (
            f"no saving: without it the plan ends {format_monthly(-blocker.saving_per_month)} "
            "higher"
        )
    if blocker.saving_per_month == 0:
        return f"{'probably ' if blocker.is_approximate else ''}no saving by itself"
    bound = "about " if blocker.is_approximate else "" if blocker.is_simulated else "at most "
    amount = f"{bound}{format_monthly(blocker.saving_per_month)}"
    if blocker.is_approximate:
        amount += " (estimated from prices)"
    elif blocker.is_simulated and not blocker.is_replanned:
        amount += " (estimated with --wait 1h)"
    elif not blocker.is_simulated:
        amount += " (not simulated: the price of its nodes)"
    return amount if plan.is_safe else f"{amount} (unverified)"


def pick_stay_reason(node: PlanNode) -> LabeledText:
    """Return the most informative reason why a node is kept, and its message.

    If the message names a blocking setting, that setting is appended to the reason.
    """
    relevant = [
        s for s in node.skip_reasons if s.reason not in NOT_APPLICABLE_REASONS
    ] or node.skip_reasons[-1:]
    if not relevant:
        return "not-reached", "the plan ended before this node was evaluated"
    reason, message = relevant[0].reason, relevant[0].message
    setting = next((f", {key}" for key in BLOCKING_SETTINGS if key in message), "")
    return REASON_LABELS.get(reason, reason) + setting, message


def describe_skipped_input(skipped: PlanIgnoredInput) -> str:
    return ": ".join(
        filter(None, (skipped.file, skipped.position, skipped.object, skipped.problem))
    )
