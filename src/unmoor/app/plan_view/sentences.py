"""What is said about a plan? The same words in the terminal and on the page.

Commands are numbered from 1 here. The strings are plain text and may hold anything that the input
held: whoever shows them escapes them.

Must not: lay anything out.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from datetime import UTC

from unmoor.lifecycle.planning import document
from unmoor.lifecycle.planning.blockers import LIFTED_SETTINGS, lapses
from unmoor.lifecycle.planning.document import Command, Plan
from unmoor.model.money import HOURS_PER_MONTH, monthly
from unmoor.model.wording import counted, named
from unmoor.policy.costs import total
from unmoor.policy.methods import METHODS
from unmoor.policy.verdict import Method, Reason

Row = tuple[str, str]
"""A label and its text."""

ESTIMATES = (
    "Commands after the first are estimates: the cluster's own scheduler places the moved pods."
)
UNSAFE = (
    "NOT SAFE TO ACT ON: the input lacks something that could forbid these commands,"
    " so every saving is unverified."
)
ROLLS = {row.method: f"{row.method.capitalize()} roll" for row in METHODS if row.is_roll}
ROUTINE = {Reason.NOT_CONFIGURED, Reason.NOT_EMPTY, Reason.NOT_EXPIRED, Reason.NOT_DRIFTED}
"""Reasons that only say that a method has nothing to do with a node."""
HOLDING = {
    Reason.BUDGET,
    Reason.TWO_BUDGETS,
    Reason.BUDGET_SPENT,
    Reason.DO_NOT_EVICT,
    Reason.DO_NOT_DISRUPT,
    Reason.PAUSED,
    Reason.POOL_BOUND,
}
"""Reasons by which a budget or an annotation keeps a node that a method wants."""
BOUNDS = {"linear-program": "a linear program", "resources": "the plain resource bound"}


def some(names: Sequence[str], limit: int | None) -> str:
    """Join the first ``limit`` names, or all of them for None, and count the rest."""
    shown = names[:limit]
    more = len(names) - len(shown)
    return ", ".join(shown) + (f" and {more:,} more" if more else "")


def roughly(seconds: int) -> str:
    """Write a duration no more exactly than a plan knows it."""
    hours, minutes = divmod(max(1, round(seconds / 60)), 60)
    days, hours = divmod(hours, 24)
    parts = [(days, "d"), (hours, "h"), (0 if days else minutes, "min")]
    return "about " + " ".join(f"{number} {unit}" for number, unit in parts if number)


def title(plan: Plan) -> str:
    """Say which cluster the plan is for, and at which moment."""
    return (
        f"Plan for {plan.source or 'the cluster'} at {plan.at.astimezone(UTC):%Y-%m-%d %H:%M} UTC"
    )


def saving(plan: Plan, usd_per_h: float | None, of_usd_per_h: float | None = None) -> str:
    """Say what a change of price comes to, also as a share if given of what; negative: a cost."""
    if usd_per_h is None:
        return "saving unknown (no price)"
    if not round(usd_per_h, 5):
        return "no change in price"
    change = abs(usd_per_h)
    also = f"{change / of_usd_per_h:.1%}" if of_usd_per_h else f"{change:,.4f} USD/h"
    amount = f"{monthly(change * HOURS_PER_MONTH)} ({also})"
    if usd_per_h < 0:
        return f"costs an extra {amount}"
    return f"saves {amount}" if plan.is_safe else f"might save {amount}, unverified"


def headline(plan: Plan) -> str:
    """Give the whole plan in one sentence, and flag prices from another region."""
    if isinstance(region := plan.substitute_price_region, str):
        return f"{_outcome(plan)} Uses {region} prices, not those of the cluster's region."
    return _outcome(plan)


def _outcome(plan: Plan) -> str:
    before, after = plan.before, plan.after
    if not plan.commands:
        more = f" and gets {after.nodes - before.nodes:,} more" * (after.nodes > before.nodes)
        return f"No command: the cluster keeps its {counted(before.nodes, 'node')}{more}."
    known = [one.saving_per_hour for one in plan.commands if one.saving_per_hour is not None]
    text = saving(plan, sum(known) if known else None, before.price_per_hour)
    if known and len(known) < len(plan.commands):
        text += f", not counting {counted(len(plan.commands) - len(known), 'command')} of no price"
    estimate = " (estimate)" * any(one.is_estimate for one in plan.commands)
    nodes = f"from {before.nodes:,} to {counted(after.nodes, 'node')}"
    return f"{counted(len(plan.commands), 'command')}, {nodes}{estimate}: {text}."


def answers(plan: Plan) -> list[Row]:
    """Answer what people ask first: what goes, what rolls, and what stands in the way."""
    rows = [("What if", "; ".join(plan.what_if))] if plan.what_if else []
    rows += _effect(plan)
    if plan.commands:
        first = plan.commands[0]
        moves = sum(len(one.moves) for one in plan.commands)
        risks = sum(len(one.risks) for one in plan.commands)
        effort = f"{counted(moves, 'pod move')}, {counted(risks, 'risk note')}"
        rows.append(("Goes first", f"{named(first.nodes)} ({first.method})"))
        rows.append(("Takes", f"{roughly(_span_s(plan.commands))}, {effort}"))
    for label, commands in rolls(plan).items():
        nodes = tuple(name for one in commands for name in one.nodes)
        size = f"{counted(len(nodes), 'node')} in {roughly(_span_s(commands))}"
        if not plan.is_complete and commands[-1] is plan.commands[-1]:
            size = f"the first {size}"
        rows.append((label, f"{size}, in this order: {named(nodes)}"))
    if not rolls(plan) and any(one.startswith("--image") for one in plan.what_if):
        rows.append(("Roll", "no node rolls in this plan"))
    rows += _held_back(plan)
    rows += _arriving(plan)
    if top := next((one for one in plan.blockers if not lapses(one)), None):
        if_lifted = " if lifted" * ((top.saving_per_month or 0) > 0)
        rows.append(("Top blocker", f"{top.kind} {top.name}: {worth(plan, top)}{if_lifted}"))
        rows.append(("To lift it", top.remedy))
    rows.append(("Ends" if plan.is_complete else "Cut short", plan.end))
    return rows


def _effect(plan: Plan) -> Iterator[Row]:
    """What the edits of a what-if change in the end; ``--at`` is no edit."""
    if not isinstance(base := plan.baseline, document.Baseline):
        if any(not one.startswith("--at") for one in plan.what_if):
            yield "Its effect", "not known, as this plan or the one without the edit is cut short"
        return
    old, new = base.after.price_per_hour, plan.after.price_per_hour
    if old is None or new is None or base.after.unpriced_nodes != plan.after.unpriced_nodes:
        ends, change = counted(base.after.nodes, "node"), None
    else:
        ends, change = monthly(old * HOURS_PER_MONTH), old - new
    text = f"against the same plan without the edit, which ends at {ends}: {saving(plan, change)}"
    if more := base.more_pods_without_node:
        pods = counted(abs(more), "more pod" if more > 0 else "fewer pod")
        text += f"; leaves {pods} without a node"
    yield "Its effect", text + "; a longer --wait may change that" * (not base.is_final)


def _arriving(plan: Plan) -> Iterator[Row]:
    if new := [each for one in plan.arrivals for each in one.launched]:
        price = saving(plan, total(one.price_per_hour and -one.price_per_hour for one in new))
        what = f"{counted(len(new), 'node')}, starting now or needed by pending pods"
        yield "Comes anyway", f"{what}: {price}; counted in the total after, not in the saving"


def _held_back(plan: Plan) -> Iterator[Row]:
    for method in ROLLS:
        held = {
            node.name: f"{node.name} ({one.reason})"
            for node in plan.nodes
            for one in node.stays
            if one.method == method and one.reason in HOLDING
        }
        if held:
            due = f"{counted(len(held), 'node')} due for {method}"
            yield "Held back", f"{due}: {named(tuple(held.values()))}"


def rolls(plan: Plan) -> dict[str, list[Command]]:
    """Group the commands that renew nodes, in their order, under what the roll is called."""
    found = {
        label: [one for one in plan.commands if one.method == method]
        for method, label in ROLLS.items()
    }
    return {label: commands for label, commands in found.items() if commands}


def _span_s(commands: Sequence[Command]) -> int:
    end_s = max(one.start_seconds + one.duration_seconds for one in commands)
    return end_s - min(one.start_seconds for one in commands)


def cautions(plan: Plan) -> list[str]:
    """List what a reader must know before believing the headline."""
    found = [] if plan.is_safe else [UNSAFE]
    if plan.controller != "unmoor":
        other = "" if plan.controller == "none" else f": {plan.controller} does"
        found.append(f"This predicts unmoor, which does not run this cluster{other}.")
    for number, command in enumerate(plan.commands, 1):
        closed = tuple(one.name for one in command.budgets if one.allowed <= 0)
        if closed and command.method == Method.TERMINATION:
            found.append(
                f"Command {number} hangs until {named(closed)} allows an eviction; its time and"
                " saving assume that this is so at once."
            )
    if unpriced := plan.before.unpriced_nodes:
        found.append(
            f"Price unknown for {unpriced:,} of {counted(plan.before.nodes, 'node')}:"
            " totals leave them out. Give a price book with --prices FILE."
        )
    return found


def bound(plan: Plan) -> str:
    """Say how the lower bound was found, and how far above it the plan ends."""
    if plan.bound is None:
        return f"There is no lower bound. Prices: {plan.prices}."
    least = plan.bound.price_per_hour * HOURS_PER_MONTH
    text = f"Lower bound: {monthly(least)}, by {BOUNDS.get(plan.bound.how, plan.bound.how)}."
    if (after := plan.after.price_per_month) is not None and after >= least:
        text += f" The plan ends {monthly(after - least)} above it."
    if plan.blockers:
        text += " Lifting a blocker may lower the bound."
    if note := plan.bound.note.rstrip("."):
        text += f" {note[0].upper()}{note[1:]}."
    return f"{text} Prices: {plan.prices}."


def action(command: Command) -> str:
    """Say what a command does, without names."""
    nodes, new = counted(len(command.nodes), "node"), len(command.replacements)
    what = f"replace {nodes} with {new:,}" if new else f"delete {nodes}"
    return f"{command.method}: {what}{' (estimate)' * command.is_estimate}"


def start(command: Command) -> str:
    """Say when a command starts."""
    return f"after {roughly(command.start_seconds)}" if command.start_seconds else "now"


def details(plan: Plan, command: Command, limit: int | None) -> list[Row]:
    """Tell all about a command, with at most ``limit`` entries in each list; None for all."""
    cost = f"{counted(len(command.moves), 'pod')}, disruption cost {command.disruption_cost:,.1f}"
    rows = [
        ("nodes", some(command.nodes, limit and limit * 4)),
        ("why", command.reason),
        ("price", saving(plan, command.saving_per_hour)),
        *_at_dearest(plan, command),
        ("time", f"starts {start(command)}, takes {roughly(command.duration_seconds)}"),
        ("disrupts", cost),
    ]
    lists = {
        "launches": [_replacement(one, limit) for one in command.replacements],
        "first out": [f"{one.kind} {one.namespace}/{one.name}" for one in command.evict_first],
        "risks": [f"{one.kind}: {one.pod}: {one.message}" for one in command.risks],
        "budgets": [_budget(one) for one in command.budgets],
        "moves": [f"{one.pod} -> {one.to}" for one in command.moves],
    }
    for label, texts in lists.items():
        shown = texts[:limit]
        rows += [("" if number else label, text) for number, text in enumerate(shown)]
        if more := len(texts) - len(shown):
            kinds = sorted({one.kind for one in command.risks[limit:] if label == "risks"})
            rows.append(("", f"and {more:,} more" + (f": {', '.join(kinds)}" if kinds else "")))
    return rows


def _at_dearest(plan: Plan, command: Command) -> Iterator[Row]:
    amount = command.saving_at_dearest_per_hour
    if amount is not None and (text := saving(plan, amount)) != saving(
        plan, command.saving_per_hour
    ):
        yield "", f"in the dearest zone, which explain and history assume: {text}"


def _replacement(one: document.Replacement, limit: int | None) -> str:
    price = "price unknown" if one.price_per_hour is None else f"{one.price_per_hour:.4f} USD/h"
    facts = ", ".join(filter(None, (*one.instance_types[:1], one.capacity_type, one.zone, price)))
    others = some(one.instance_types[1:], limit)
    return f"{one.name}: {facts}" + (f" (or {others})" if others else "")


def _budget(one: document.BudgetUse) -> str:
    turns = ", so in turns" * (one.used > one.allowed > 0)
    return f"{one.kind} {one.name}: uses {one.used:,}, allows {one.allowed:,} at once{turns}"


def about_blockers(plan: Plan) -> str:
    """Say under which conditions the blockers' savings hold."""
    text = "What lifting each one alone would save on top of this plan"
    if all(one.is_replanned for one in plan.blockers):
        return f"{text}: the difference to a whole plan without it, with the same --wait."
    return (
        f"{text}. Estimated by lifting it after the last command, once moved workloads may move"
        " again, as with --wait 1h; a shorter wait may show less. If the plan is not cut short,"
        " --all-blockers gives the exact figure for lifting it now."
    )


def worth(plan: Plan, blocker: document.Blocker) -> str:
    """Say what lifting this blocker alone would save on top of the plan."""
    if blocker.saving_per_month is None:
        return "saving unknown (no price)"
    if blocker.saving_per_month < 0:
        return (
            f"no saving: with it lifted the plan ends {monthly(-blocker.saving_per_month)} higher"
        )
    if blocker.saving_per_month == 0:
        return "no saving by itself"
    amount = f"{'' if blocker.is_simulated else 'at most '}{monthly(blocker.saving_per_month)}"
    if blocker.is_simulated and not blocker.is_replanned:
        amount += " (estimate for --wait 1h)"
    elif not blocker.is_simulated:
        amount += " (not simulated: the price of its nodes)"
    return amount if plan.is_safe else f"{amount} (unverified)"


def why_stays(node: document.Node) -> Row:
    """Choose the reason, with its setting, and the message that best tell why a node stays."""
    telling = [one for one in node.stays if one.reason not in ROUTINE] or node.stays[-1:]
    if not telling:
        return "not-reached", "the plan ended before it decided on this node"
    reason, message = telling[0].reason, telling[0].message
    setting = next((f", {key}" for key in LIFTED_SETTINGS if key in message), "")
    return reason + setting, message


def left_out(one: document.LeftOut) -> str:
    """Say which part of the input was not used, and why."""
    return ": ".join(filter(None, (one.file, one.position, one.object, one.problem)))
