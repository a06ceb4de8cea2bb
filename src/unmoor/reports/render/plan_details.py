"""The details of a plan, which follow its summary with ``--verbose`` and on the page."""

from collections import defaultdict
from collections.abc import Iterator

from unmoor.analysis.partial_drains import describe_partial_drain
from unmoor.analysis.plan.blockers import is_cooldown
from unmoor.analysis.plan.schema import (
    BudgetUse,
    PlanBlocker,
    PlanCommand,
    PlanDocument,
    PlanReplacement,
)
from unmoor.model.formatting import HOURS_PER_MONTH, format_monthly, pluralize
from unmoor.reports.render.plan_summary import list_costs
from unmoor.reports.render.plan_wording import (
    RISK_PHRASES,
    Entry,
    LabeledText,
    Section,
    describe_reason,
    describe_stay,
    format_approx_duration,
    format_blocker_saving,
    format_saving,
    group_rollouts,
    join_names,
    list_warnings,
    name_blocker,
)

COMMANDS_NOTE = "A command removes one or more nodes together, after launching any replacements."
ESTIMATES_NOTE = (
    "Commands after the first are estimates, because the cluster's own scheduler places the "
    "evicted pods."
)
KARPENTER_NOTE = (
    "The estimate for Karpenter applies its rules to the same input until they find nothing more: "
    "empty nodes first, then several nodes with at most one replacement, then one node at a time."
)
BOUND_METHODS = {"linear-program": "a linear program", "resources": "total resource requests"}
MAX_ALTERNATIVE_TYPES = 10


def list_details(plan: PlanDocument) -> list[Section]:
    """Return every section that has content."""
    commands = [Entry(describe_action(c), describe_command(plan, c, None)) for c in plan.commands]
    commands_note = f"{COMMANDS_NOTE} {ESTIMATES_NOTE}" if commands[1:] else COMMANDS_NOTE
    blockers = [describe_blocker(plan, blocker, None) for blocker in plan.blockers]
    sections = (
        Section("Commands, in order", commands_note, commands, is_numbered=True),
        *_list_rollouts(plan),
        Section("All blockers", describe_blocker_estimates(plan), blockers, is_numbered=True),
        _list_remaining_nodes(plan),
        Section("About the figures", "", [Entry(note) for note in list_figure_notes(plan)]),
        Section("Warnings", "", [Entry(warning) for warning in list_warnings(plan)]),
    )
    return [section for section in sections if section.entries]


def describe_action(command: PlanCommand) -> str:
    """Describe a command without naming its nodes."""
    nodes, new = pluralize(len(command.nodes), "node"), len(command.replacements)
    change = f"replace {nodes} with {pluralize(new, 'new node')}" if new else f"delete {nodes}"
    stage = f" {command.stage}" if command.stage else ""
    remark = " (estimate)" if command.is_estimate else ""
    return f"{command.method}{stage}: {change}{' (running)' if command.disruption else remark}"


def describe_command(
    plan: PlanDocument, command: PlanCommand, limit: int | None
) -> list[LabeledText]:
    """Describe a command in full, with at most ``limit`` entries per list (None: all)."""
    rows = [
        ("nodes", join_names(command.nodes, limit and limit * 4)),
        ("why", command.reason),
        ("price", _describe_price(plan, command)),
        ("time", _describe_time(command)),
    ]
    order = "evicts next" if command.partial_drains else "evicts first"
    lists = {
        "launches": [_describe_replacement(new) for new in command.replacements],
        "makes room": [*describe_partial_drains(command)],
        order: [f"{o.kind} {o.namespace}/{o.name}" for o in command.evict_first],
        "risks": [
            f"{RISK_PHRASES[risk.kind]} ({risk.pod}): {risk.message}" for risk in command.risks
        ],
        "budgets": [_describe_budget(budget) for budget in command.budgets],
        "moves": [f"{move.pod} -> {move.to}" for move in command.moves],
    }
    for label, texts in lists.items():
        shown = texts[:limit]
        rows += [("" if index else label, text) for index, text in enumerate(shown)]
        if omitted := len(texts) - len(shown):
            rows.append(("", f"and {omitted:,} more"))
    return rows


def describe_partial_drains(command: PlanCommand) -> Iterator[str]:
    for partial in command.partial_drains or ():
        yield describe_partial_drain(partial.node, partial.pods, partial.room_for)


def _describe_price(plan: PlanDocument, command: PlanCommand) -> str:
    text, lowest = format_saving(plan, command.saving_per_hour), command.worst_case_saving_per_hour
    if lowest is None or (worst := format_saving(plan, lowest)) == text:
        return text
    return f"{text}; in the most expensive zone, which explain and history assume, it {worst}"


def _describe_time(command: PlanCommand) -> str:
    duration = longest = format_approx_duration(command.duration_seconds)
    usual = format_approx_duration(command.usual_duration_seconds or command.duration_seconds)
    if usual != longest:
        duration = f"{usual}, or {longest} with whole grace periods"
    if command.disruption:
        return f"has started as disruption/{command.disruption}, and ends in {duration}"
    return f"starts {_describe_start(command)}, takes {duration}{_describe_bake(command)}"


def _describe_start(command: PlanCommand) -> str:
    start_s = command.start_seconds
    return f"after {format_approx_duration(start_s)}" if start_s else "now"


def _describe_bake(command: PlanCommand) -> str:
    bake_s = command.bake_seconds
    return f", then bakes for {format_approx_duration(bake_s)}" if bake_s else ""


def _describe_replacement(new: PlanReplacement) -> str:
    if new.has_unknown_type:
        return f"{new.name} in pool {new.node_pool}: a type of Karpenter's choice, price unknown"
    hourly = new.price_per_hour
    price = "price unknown" if hourly is None else format_monthly(hourly * HOURS_PER_MONTH)
    attributes = ", ".join(
        filter(None, (*new.instance_types[:1], new.capacity_type, new.zone, price))
    )
    others = join_names(new.instance_types[1:], MAX_ALTERNATIVE_TYPES)
    return f"{new.name} in pool {new.node_pool}: {attributes}{f' (or {others})' if others else ''}"


def _describe_budget(budget: BudgetUse) -> str:
    if budget.needs_surge:
        return f"{budget.kind} {budget.name}: allows the eviction once the new pod is ready (surge)"
    if budget.needs_switchover:
        return f"{budget.kind} {budget.name}: allows the eviction after the leader's switchover"
    suffix = ", so in batches" if budget.used > budget.allowed > 0 else ""
    return (
        f"{budget.kind} {budget.name}: {pluralize(budget.used, 'disruption')} needed, "
        f"{budget.allowed:,} allowed at a time{suffix}"
    )


def _list_rollouts(plan: PlanDocument) -> Iterator[Section]:
    for method, commands in group_rollouts(plan).items():
        entries = [
            Entry(
                f"{_describe_start(command)}{f', {command.stage}' if command.stage else ''}: "
                f"{join_names(command.nodes, None)}{_describe_bake(command)}"
            )
            for command in commands
        ]
        yield Section(f"{method.capitalize()} rollout, in order", "", entries)


def describe_blocker(plan: PlanDocument, blocker: PlanBlocker, limit: int | None) -> Entry:
    """Describe a blocker. One whose removal changes nothing gets the next obstacle, not a fix."""
    action = "waiting" if is_cooldown(blocker) else "the fix"
    rows = [
        ("why", describe_reason(blocker.reason)),
        ("blocks", join_names(blocker.nodes, limit)),
        ("but", blocker.next_obstacle) if blocker.next_obstacle else ("fix", blocker.remedy),
    ]
    return Entry(f"{name_blocker(blocker)}: {action} {format_blocker_saving(plan, blocker)}", rows)


def describe_blocker_estimates(plan: PlanDocument) -> str:
    """Explain the assumptions behind the blockers' savings."""
    sentences = ["Each saving is on top of this plan, for removing that blocker alone."]
    estimated = [b for b in plan.blockers if b.saving_per_hour and not b.is_replanned]
    if any(blocker.is_approximate for blocker in estimated):
        sentences.append(
            'A figure with "about" is the price of the blocked nodes, less what their pods would '
            "cost on well-filled nodes."
        )
    elif any(blocker.is_simulated for blocker in estimated):
        sentences.append(
            'A figure with "about" is simulated after the last command, and may need --wait 1h to '
            "show in a plan."
        )
    if any(not (blocker.is_simulated or blocker.is_approximate) for blocker in estimated):
        sentences.append('A figure with "at most" is the whole price of the blocked nodes.')
    if estimated and plan.is_complete:
        sentences.append("For exact figures, add --all-blockers.")
    if any(map(is_cooldown, plan.blockers)):
        sentences.append("A cooldown is listed after the fixes, because it ends by itself.")
    return " ".join(sentences)


def _list_remaining_nodes(plan: PlanDocument) -> Section:
    groups: dict[str, dict[str, list[str]]] = defaultdict(lambda: defaultdict(list))
    for node in plan.nodes:
        if node.removed_by is None and not node.is_new:
            stay = describe_stay(node)
            groups[stay.phrase][stay.message].append(node.name)
    sizes = {phrase: sum(map(len, group.values())) for phrase, group in groups.items()}
    entries = [
        Entry(
            f"{pluralize(sizes[phrase], 'node')}, because {phrase}",
            [("", f"{', '.join(names)}: {message}") for message, names in groups[phrase].items()],
        )
        for phrase in sorted(sizes, key=lambda phrase: -sizes[phrase])
    ]
    note = "These reasons hold when the plan ends. For the present, run unmoor explain node/NAME."
    return Section("Why the remaining nodes are kept", note, entries)


def list_figure_notes(plan: PlanDocument) -> list[str]:
    """Explain the estimate for Karpenter, and give the lower bound."""
    enabled = plan.with_consolidation
    has_estimate = plan.karpenter_estimate or (enabled and enabled.karpenter_estimate)
    notes = (KARPENTER_NOTE if has_estimate else "", _describe_bound(plan))
    return [*filter(None, notes), f"A month is {HOURS_PER_MONTH} hours."]


def _describe_bound(plan: PlanDocument) -> str:
    """Describe the lower bound, unless the report shows a way below it.

    The bound assumes that protected nodes stay and that only consolidation acts, so it says nothing
    about a cluster in which a fix or a rollout matters more.
    """
    if plan.bound is None or (after := plan.after.price_per_hour) is None:
        return ""
    prices = [row.totals.price_per_hour or 0.0 for row in list_costs(plan)]
    prices += [after - (blocker.saving_per_hour or 0.0) for blocker in plan.blockers]
    if min(prices) < plan.bound.price_per_hour:
        return ""
    note = plan.bound.note.rstrip(".")
    return (
        "While annotations and pools stay as they are, no consolidation can end below "
        f"{format_monthly(plan.bound.price_per_hour * HOURS_PER_MONTH)}. This lower bound comes "
        f"from {BOUND_METHODS.get(plan.bound.how, plan.bound.how)}, and may be out of reach."
        + (f" {note[0].upper()}{note[1:]}." if note else "")
    )
