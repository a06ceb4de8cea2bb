"""The summary of a plan, which the terminal, Markdown and the page all show in the same order.

It gives the cost now and afterwards, what happens, which workloads would go down, and the fixes
that are worth most.
"""

from collections import Counter
from collections.abc import Iterator, Sequence
from datetime import UTC
from math import isclose
from typing import NamedTuple

from msgspec import UNSET

from unmoor.analysis.plan.blockers import is_cooldown
from unmoor.analysis.plan.schema import (
    Deletion,
    PlanBaseline,
    PlanBlocker,
    PlanCommand,
    PlanDocument,
    PlanOutcome,
    PlanRisk,
    PlanRollout,
    PlanTotals,
    RiskKind,
    list_workloads,
)
from unmoor.model.formatting import (
    HOURS_PER_MONTH,
    format_dollars,
    format_monthly,
    format_names,
    format_price_book,
    pluralize,
)
from unmoor.model.moment import MAX_TIME, rfc3339
from unmoor.model.names import DO_NOT_DISRUPT
from unmoor.policy.cost.savings import sum_usd
from unmoor.reports.render import plan_cautions, plan_comparison
from unmoor.reports.render.plan_wording import (
    RISK_PHRASES,
    ROLLING_METHODS,
    Entry,
    Section,
    describe_reason,
    describe_stay,
    format_approx_duration,
    format_blocker_amount,
    format_saving,
    group_rollouts,
    join_names,
    name_blocker,
    subtract_prices,
)
from unmoor.reports.render.rollout_wording import describe_blocker, describe_forecast
from unmoor.steps.verdict import Ends, Method, Reason

MAX_FIXES = 3
FLAGS_PER_NAME = 3
"""A shortened summary lists this many what-if options for each name that a list may have."""
COST_HEADERS = ("", "nodes", "USD a month", "pod moves", "workloads down")
OUTAGES: dict[str, tuple[str, str]] = {
    RiskKind.BARE_POD: (
        "has no controller, so it is not recreated",
        "have no controller, so they are not recreated",
    ),
    RiskKind.JOB_FAILS: ("fails when its pod is evicted", "fail when their pods are evicted"),
    RiskKind.STAYS_DOWN: (
        "goes down, because its last ready pod stays Pending",
        "go down, because their last ready pods stay Pending",
    ),
    RiskKind.UNSCHEDULABLE: ("has a pod that stays Pending", "have pods that stay Pending"),
    RiskKind.CANNOT_START: (
        "loses a pod that does not come back",
        "lose pods that do not come back",
    ),
    RiskKind.FORCED: (
        "loses a pod despite its PDB or annotation",
        "lose pods despite their PDBs or annotations",
    ),
    RiskKind.ALL_REPLICAS: ("loses all replicas at once", "lose all their replicas at once"),
    RiskKind.GANG_RESTARTS: ("restarts with its whole gang", "restart with their whole gangs"),
    RiskKind.WORK_LOST: (
        "loses running work and starts again",
        "lose running work and start again",
    ),
    RiskKind.SINGLE_REPLICA: (
        "goes down while its only ready pod moves",
        "go down while their only ready pods move",
    ),
}
"""The risks that take a workload down, worst first, each worded for one and for several."""
MOVES_NOTE = "To estimate Karpenter's pod moves, run `unmoor sim replay --compare`."
LONG_WAIT_S = 3600
"""The summary mentions a wait of this length before the first command."""
_EXPIRIES = {
    Deletion.EXPIRY: "expireAfter",
    Deletion.CAPACITY_BLOCK: "the end of a capacity block",
}


class CostRow(NamedTuple):
    """The cluster in one state, and the plan that leads to it."""

    label: str
    totals: PlanTotals
    outcome: PlanOutcome | None = None
    shows_moves: bool = True
    """False for Karpenter, whose estimate has too few; see ``plan_comparison``."""

    @property
    def cells(self) -> tuple[str, ...]:
        down = self.outcome.workloads_down if self.outcome else None
        price = self.totals.price_per_hour
        moves = f"{self.outcome.pod_moves:,}" if self.outcome else ""
        return (
            self.label,
            f"{self.totals.nodes:,}",
            "unknown" if price is None else format_dollars(price * HOURS_PER_MONTH),
            moves if self.shows_moves else "unknown",
            f"{len(down):,}" if isinstance(down, tuple) else "",
        )


class Summary(NamedTuple):
    """The parts of a summary, in the order in which they are shown."""

    title: str
    headline: str
    comparison: str
    cautions: list[str]
    costs: list[CostRow]
    sections: list[Section]
    footer: str


def summarize(plan: PlanDocument, limit: int | None = None, max_fixes: int = MAX_FIXES) -> Summary:
    """Summarize a plan. ``limit`` shortens the lists of names and cautions; 0 only counts names."""
    time = f"{plan.at.astimezone(UTC):%Y-%m-%d %H:%M} UTC"
    events = (
        *_describe_commands(plan),
        *_describe_rollouts(plan),
        _describe_deadlines(plan),
        _describe_end(plan),
    )
    # A shortened summary keeps only the first estimates, so the longest one leads.
    estimates = sorted(plan.rollouts or (), key=lambda e: e.ends_at or MAX_TIME, reverse=True)
    sections = (
        Section("What if", describe_what_if(plan, limit)),
        _build_rollouts(estimates, limit),
        Section("What happens", " ".join(filter(None, events))),
        Section("Commitments", _describe_commitments(plan)),
        _build_outages(plan, limit),
        _build_fixes(plan, max_fixes),
    )
    return Summary(
        f"Plan for {plan.source or 'the cluster'} at {time}",
        format_headline(plan),
        _describe_running(plan)
        or plan_comparison.compare_with_karpenter(plan, is_brief=max_fixes < MAX_FIXES),
        plan_cautions.list_cautions(plan, 1 if limit == 0 else limit),
        list_costs(plan),
        [section for section in sections if section.text or section.entries],
        format_footer(plan),
    )


def _describe_running(plan: PlanDocument) -> str:
    if not (running := plan.running):
        return ""
    verb = "have" if running[1:] else "has"
    return (
        f"This includes all of {format_names(running)}, which {verb} already started. "
        "While a command runs, there is no comparison with Karpenter."
    )


def format_footer(plan: PlanDocument, *, is_brief: bool = False) -> str:
    note = "" if is_brief or all(row.shows_moves for row in list_costs(plan)) else f" {MOVES_NOTE}"
    return _describe_manager(plan) + _describe_prices(plan) + note


def _describe_manager(plan: PlanDocument) -> str:
    if plan.controller == "unmoor":
        return ""
    if plan.is_adopted:
        return "Every NodePool is adopted, so unmoor handles consolidation and drift. "
    manager = "No autoscaler" if plan.controller == "none" else plan.controller.capitalize()
    return f"{manager} manages this cluster. This plan shows what unmoor would do. "


def _describe_prices(plan: PlanDocument) -> str:
    text = f"Prices: {format_price_book(plan.prices)}."
    if not isinstance(part := plan.saving_at_estimates_per_hour, float):
        return text
    if isclose(part, sum(c.saving_per_hour or 0.0 for c in plan.commands), abs_tol=1e-4):
        return f"{text} The whole result rests on that estimate."
    return f"{text} The part that rests on that estimate {format_saving(plan, part)}."


def format_headline(plan: PlanDocument) -> str:
    """Say what the plan saves, and flag prices from another region."""
    if plan.commands:
        sentences = [_describe_saving(plan), _describe_net_saving(plan)]
    else:
        added = plan.after.nodes - plan.before.nodes
        sentences = [f"This plan removes no nodes{f' and adds {added:,}' if added > 0 else ''}."]
        if saving := _format_consolidation_saving(plan, _get_whole_price(plan)):
            sentences.append(f"Consolidation is off, and turning it on {saving}.")
    if isinstance(region := plan.substitute_price_region, str):
        sentences.append(f"The prices are those of {region}, not of the cluster's region.")
    return " ".join(filter(None, sentences))


def _get_whole_price(plan: PlanDocument) -> float | None:
    """Return the price now, unless it leaves out a node: a share of it would be too large."""
    return None if plan.before.unpriced_nodes else plan.before.price_per_hour


def _describe_saving(plan: PlanDocument) -> str:
    savings = [c.saving_per_hour for c in plan.commands if c.saving_per_hour is not None]
    before, after = plan.before.price_per_hour, plan.after.price_per_hour
    saving = sum(savings) if savings else None
    if saving and before and after is not None and isclose(before - after, saving, abs_tol=1e-3):
        saving = subtract_prices(before, after)
    text = f"This plan {format_saving(plan, saving, _get_whole_price(plan))}"
    if savings and (unpriced := len(plan.commands) - len(savings)):
        text += f", not counting {pluralize(unpriced, 'command')} without a price"
    risks = [risk for command in plan.commands for risk in command.risks]
    if not (lost := [risk.pod for risk in risks if risk.kind == RiskKind.DATA_LOST]):
        return f"{text}."
    text += f", but it destroys the data of {pluralize(len(lost), 'local volume')}."
    if pending := {r.pod for r in risks if r.kind == RiskKind.UNSCHEDULABLE}.intersection(lost):
        text += f" It leaves {pluralize(len(pending), 'pod')} Pending, so the cost may rise again."
    return text


def _describe_net_saving(plan: PlanDocument) -> str:
    """A node that Karpenter or a user removes counts as saved, even if another replaces it."""
    before, after = plan.before.price_per_hour, plan.after.price_per_hour
    count = sum(len(scale_up.launched) for scale_up in plan.scale_ups)
    is_running = any(command.deletion is Deletion.RUNNING for command in plan.commands)
    if not (count and is_running) or before is None or after is None:
        return ""
    net = format_saving(plan, subtract_prices(before, after))
    return f"Counting {pluralize(count, 'node')} being launched, it {net}."


def _format_consolidation_saving(plan: PlanDocument, total: float | None = None) -> str:
    """Return what turning consolidation on saves, as a predicate, or "" if it saves nothing."""
    if not (enabled := plan.with_consolidation):
        return ""
    saving, after = plan.consolidation_saving, plan.after.price_per_hour
    fewer_nodes = plan.after.nodes - enabled.outcome.after.nodes
    if saving is not None and after is not None and round(saving, 5) > 0:
        text = format_saving(plan, subtract_prices(after, after - saving), total)
    elif plan.after.unpriced_nodes and fewer_nodes > 0:
        text = f"{'saves' if plan.is_safe else 'might save'} {pluralize(fewer_nodes, 'node')}"
    else:
        return ""
    return text if enabled.outcome.is_complete else f"{text} or more"


def name_start(plan: PlanDocument) -> str:
    """Name the state from which the plan counts its saving."""
    if not plan.running:
        return "Now"
    return f"Before the running {'commands' if plan.running[1:] else 'command'}"


def list_costs(plan: PlanDocument) -> list[CostRow]:
    """List the cluster's cost now, after the plan, and in each comparison."""
    after = "After this plan" if plan.is_safe else "After this plan (unverified)"
    rows = [CostRow(name_start(plan), plan.before)]
    if plan.commands or plan.scale_ups:
        rows.append(CostRow(after, plan.after, plan_comparison.build_outcome(plan)))
    outcomes = [("Karpenter alone", plan.karpenter_estimate, ["estimate"])]
    if (enabled := plan.with_consolidation) and _format_consolidation_saving(plan):
        outcomes.append(("This plan with consolidation on", enabled.outcome, []))
        outcomes.append(("Karpenter with it on", enabled.karpenter_estimate, ["estimate"]))
    for label, outcome, remarks in outcomes:
        if isinstance(outcome, PlanOutcome):
            remark = ", ".join(remarks if outcome.is_complete else [*remarks, "cut short"])
            text = f"{label} ({remark})" if remark else label
            rows.append(CostRow(text, outcome.after, outcome, shows_moves=not remarks))
    return rows


def _describe_commitments(plan: PlanDocument) -> str:
    if not (before := plan.before.commitments):
        return ""
    if not before.price_per_hour and before.list_price_per_hour == plan.before.price_per_hour:
        return ""  # No commitment counts, and a caution says why.

    def monthly(usd_per_h: float) -> str:
        return format_monthly(usd_per_h * HOURS_PER_MONTH)

    text = (
        "Costs and savings are those on the bill. Savings Plans and Reserved Instances cost "
        f"{monthly(before.price_per_hour)}, of which {monthly(before.unused_per_hour)} is unused"
    )
    if not (plan.commands and (after := plan.after.commitments)):
        return f"{text}."
    return (
        f"{text} now and {monthly(after.unused_per_hour)} after this plan. At list prices the "
        f"nodes would cost {monthly(before.list_price_per_hour)} now and "
        f"{monthly(after.list_price_per_hour)} afterwards."
    )


def describe_what_if(plan: PlanDocument, limit: int | None = None) -> str:
    """Name a what-if plan's edits, and compare it with the plan without them.

    ``--at`` does not count as an edit.
    """
    if not plan.what_if:
        return ""
    has_edits = any(not flag.startswith("--at") for flag in plan.what_if)
    sentences = [_describe_effect(plan)] if has_edits else []
    flags = " ".join(plan.what_if[: None if limit is None else limit * FLAGS_PER_NAME])
    if limit is not None and (omitted := plan.what_if[limit * FLAGS_PER_NAME :]):
        count = pluralize(len(omitted), "more option" if flags else "option")
        flags = f"{flags} and {count}" if flags else f"the {count} that you gave."
    # The flags come last, because they can be long enough to be left out.
    return " ".join((*sentences, f"The plan assumes: {flags}"))


def _describe_effect(plan: PlanDocument) -> str:
    if not (base := plan.baseline):
        cause = "the plan without it did not finish" if plan.is_complete else "a plan is cut short"
        return f"The effect of the edit is unknown, because {cause}."
    old, new = base.after.price_per_hour, plan.after.price_per_hour
    if old is None or new is None or base.after.unpriced_nodes != plan.after.unpriced_nodes:
        baseline_end, change = pluralize(base.after.nodes, "node"), None
    else:
        baseline_end, change = format_monthly(old * HOURS_PER_MONTH), subtract_prices(old, new)
    text = (
        f"Without the edit the plan ends at {baseline_end}, so the edit "
        f"{format_saving(plan, change)}."
    )
    text += _describe_nodes_and_moves(plan, base)
    if extra_pods := base.more_pods_without_node:
        pods = pluralize(abs(extra_pods), "more pod" if extra_pods > 0 else "fewer pod")
        text += f" It leaves {pods} unschedulable."
    return text + ("" if base.is_final else " A longer --wait may change that.")


def _describe_nodes_and_moves(plan: PlanDocument, base: PlanBaseline) -> str:
    changes, moves = [], plan_comparison.build_outcome(plan).pod_moves
    if plan.after.nodes != base.after.nodes:
        nodes = pluralize(plan.after.nodes, "node")
        changes.append(f"ends with {nodes} instead of {base.after.nodes:,}")
    if base.pod_moves not in {UNSET, moves}:
        changes.append(f"moves {pluralize(moves, 'pod')} instead of {base.pod_moves:,}")
    return f" With it, the plan {', and '.join(changes)}." if changes else ""


def _describe_commands(plan: PlanDocument) -> Iterator[str]:
    if commands := plan.commands:
        removed = pluralize(sum(len(command.nodes) for command in commands), "node")
        launched = sum(len(command.replacements) for command in commands)
        start_s = min(command.start_seconds for command in commands)
        wait = (
            f", after waiting {format_approx_duration(start_s)}" if start_s >= LONG_WAIT_S else ""
        )
        by_karpenter = {Deletion.STATUS_CHECK, *_EXPIRIES}
        subject = "This plan" if any(c.deletion in by_karpenter for c in commands) else "unmoor"
        yield (
            f"{subject} removes {removed}{f' and launches {launched:,}' if launched else ''}, in "
            f"{pluralize(len(commands), 'command')}{_describe_span(plan, commands, 'over')}{wait}."
        )
        moves = Counter(move.pod for command in commands for move in command.moves)
        total = sum(not pod.is_fixed for node in plan.nodes for pod in node.pods)
        repeated = sum(count > 1 for count in moves.values())
        again = f", {repeated:,} of them more than once" if repeated else ""
        moved = f"It moves {len(moves):,} of {pluralize(total, 'pod')}{again}."
        yield moved if moves else "No pod moves."
        if count := len({p for c in commands for d in c.partial_drains or () for p in d.pods}):
            verb = "leaves a node that stays" if count == 1 else "leave nodes that stay"
            yield f"Of these, {count:,} {verb}, to make room for others."
    else:
        yield from _describe_stays(plan)
    if new := [node for scale_up in plan.scale_ups for node in scale_up.launched]:
        price = format_saving(plan, sum_usd(n.price_per_hour and -n.price_per_hour for n in new))
        yield (
            f"A scale-up adds {pluralize(len(new), 'node')}, in flight or needed by pending pods. "
            f"It {price}, which counts in the final cost but not in the saving."
        )


def _describe_stays(plan: PlanDocument) -> Iterator[str]:
    """Give the two most common reasons why nodes stay, and the cause on one of those nodes."""
    nodes = [node for node in plan.nodes if not node.is_new]
    excluded = {n.name: n.excluded_by for n in nodes if n.excluded_by in {"--node", "--nodepool"}}
    stays = {node.name: describe_stay(node) for node in nodes if node.name not in excluded}
    common = Counter(stay.phrase for stay in stays.values()).most_common(2)
    for phrase, count in common:
        verb = "stays" if count == 1 else "stay"
        yield f"{pluralize(count, 'node')} {verb} because {phrase}."
        if phrase == common[0][0] and not _format_consolidation_saving(plan):
            name = next(name for name, stay in stays.items() if stay.phrase == phrase)
            cause = stays[name].summary or stays[name].message
            yield f"{'That' if count == 1 else 'One of them'} is node {name} ({cause})."
    for option, count in Counter(excluded.values()).items():
        yield f"The option {option} excludes {pluralize(count, 'node')}."


def _describe_estimate(estimate: PlanRollout) -> str:
    nodes = pluralize(estimate.nodes + estimate.blocked_nodes, "node")
    if estimate.ends_at and estimate.blocked_nodes:
        left_out = pluralize(estimate.blocked_nodes, "blocked node")
        nodes = f"{pluralize(estimate.nodes, 'node')}, without {left_out}"
    text = f"The whole rollout of {estimate.pool} ({nodes}) {estimate.message}."
    if larger := estimate.larger_budget:
        text += f" {larger.message[0].upper()}{larger.message[1:]}."
    if deadline := estimate.deadline:
        text += f" Its deadline, {rfc3339(deadline.at)}, {describe_forecast(deadline)}."
    return text


def _build_rollouts(estimates: Sequence[PlanRollout], limit: int | None) -> Section:
    """List what is in the way of each deadline, and then the workloads that keep nodes."""
    entries = [
        Entry(f"In the way of {estimate.pool}: {obstacle.message}.", [("Fix", obstacle.remedy)])
        for estimate in estimates
        if estimate.deadline
        for obstacle in estimate.deadline.obstacles
    ]
    entries += (
        Entry(f"In namespace {workload.namespace}, {describe_blocker(workload)}")
        for estimate in estimates
        for workload in estimate.blockers or ()
    )
    if limit is not None and (more := len(entries[limit + 1 :])):
        entries[limit + 1 :] = [Entry(f"Add -v to see {more:,} more.")]
    return Section("Rollout", " ".join(map(_describe_estimate, estimates)), entries)


def _describe_rollouts(plan: PlanDocument) -> Iterator[str]:
    for command in plan.commands:
        if command.deletion is Deletion.STATUS_CHECK:
            yield f"No repair protects the pods of {format_names(command.nodes)}: {command.reason}."
    for deletion, end in _EXPIRIES.items():
        if expired := [n for c in plan.commands if c.deletion is deletion for n in c.nodes]:
            yield f"Karpenter deletes {format_names(expired)} at {end}, before any replacement."
    rollouts = group_rollouts(plan)
    for method, commands in rollouts.items():
        nodes = [name for command in commands for name in command.nodes]
        is_partial = not plan.is_complete and commands[-1] is plan.commands[-1]
        yield (
            f"{method.capitalize()} removes {'the first ' if is_partial else ''}"
            f"{pluralize(len(nodes), 'node')}{_describe_span(plan, commands, 'in')}, starting with "
            f"{nodes[0]}."
        )
    replaced = {name for commands in rollouts.values() for c in commands for name in c.nodes}
    if not plan.rollouts and len({n.node_pool for n in plan.nodes if n.name in replaced}) > 1:
        yield "The controller works on several pools at once, so it may be faster."
    if not rollouts and any(flag.startswith("--image") for flag in plan.what_if):
        yield "The new image replaces no node in this plan."
    # The estimated end of a rollout includes the holds that end by themselves.
    waits = {
        (Method.DRIFT, estimate.pool.rpartition(" ")[2], ends)
        for estimate in plan.rollouts or ()
        for ends in (Ends.SOON, Ends.AT_TIME)
        if estimate.ends_at
    }
    for rolling_method in ROLLING_METHODS:
        blocked = {
            node.name: skip.reason
            for node in plan.nodes
            for skip in node.skip_reasons
            if skip.method == rolling_method
            and skip.ends
            and (skip.method, node.node_pool, skip.ends) not in waits
        }
        if blocked:
            name, reason = next(iter(blocked.items()))
            yield (
                f"{rolling_method.capitalize()} is blocked on {pluralize(len(blocked), 'node')}"
                f"{', such as' if len(blocked) > 1 else ','} {name}, where "
                f"{describe_reason(reason)}."
            )


def _describe_deadlines(plan: PlanDocument) -> str:
    ends = {
        node.name: max(deadlines)
        for node in plan.nodes
        if (deadlines := [skip.deadline for skip in node.skip_reasons if skip.deadline])
    }
    if not ends:
        return ""
    first = min(ends, key=ends.__getitem__)
    others = f", and {pluralize(len(ends) - 1, 'more node')} will follow" if len(ends) > 1 else ""
    time = f"{ends[first].astimezone(UTC):%Y-%m-%d %H:%M} UTC"
    return f"The wait of node {first} ends at {time} at the latest{others}."


def _describe_end(plan: PlanDocument) -> str:
    """Say why a complete plan ends. One that is cut short has a caution instead."""
    if not plan.is_complete or not (plan.commands or plan.end_detail):
        return ""
    known = " at the known prices" if plan.before.unpriced_nodes else ""
    end = f"no further savings{known}{plan.end_detail or ''}"
    return f"{'After that there' if plan.commands else 'There'} are {end}."


def _describe_span(plan: PlanDocument, commands: Sequence[PlanCommand], preposition: str) -> str:
    """Say how long the commands take, or return "" if the estimates of the rollouts say so.

    A plan runs one command at a time, while the controller works on several pools at once.
    """
    if plan.rollouts and any(command.method == Method.DRIFT for command in commands):
        return ""
    end_s = max(command.start_seconds + command.duration_seconds for command in commands)
    start_s = min(command.start_seconds for command in commands)
    return f" {preposition} {format_approx_duration(end_s - start_s)}"


def _build_outages(plan: PlanDocument, limit: int | None) -> Section:
    heading = "Workloads that would go down"
    risks: Sequence[PlanRisk] = [risk for command in plan.commands for risk in command.risks]
    if not plan.commands:
        if not (plan.with_consolidation and _format_consolidation_saving(plan)):
            return Section(heading)
        heading, risks = f"{heading} with consolidation on", plan.with_consolidation.risks
    entries, listed = [*_describe_lost_data(risks, limit)], set[str]()
    for kind, (singular, plural) in OUTAGES.items():
        if names := [name for name in list_workloads(risks, {kind}) if name not in listed]:
            listed.update(names)
            counted = f"{pluralize(len(names), 'workload')} {plural if names[1:] else singular}"
            if limit == 0:
                entries.append(Entry(f"{counted}."))
            else:
                several = f"{counted}: {join_names(names, limit)}."
                entries.append(Entry(several if names[1:] else f"{names[0]} {singular}."))
    if limit != 0 and list_workloads(risks, {RiskKind.BARE_POD}):
        entries.append(Entry(f"To keep a bare pod, annotate it with {DO_NOT_DISRUPT}=true."))
    if surging := list_workloads(risk for risk in risks if risk.can_surge):
        action = "set unmoor.surge to all, which starts the new pod first"
        entries.append(Entry(f"To keep {len(surging):,} of them running, {action}."))
    if quorums := list_workloads(risks, {RiskKind.MAJORITY_LOST}):
        owners = (
            pluralize(len(quorums), "StatefulSet") if limit == 0 else join_names(quorums, limit)
        )
        verb = "loses its" if len(quorums) == 1 else "lose their"
        entries.append(Entry(f"{owners} {verb} majority of ready replicas."))
    entries += _compare_outages(plan, limit)
    others = [
        f"{phrase} ({pluralize(count, 'pod')})"
        for kind, phrase in RISK_PHRASES.items()
        if kind not in {*OUTAGES, RiskKind.DATA_LOST, RiskKind.MAJORITY_LOST}
        and (count := len({r.pod for r in risks if r.kind == kind}))
    ]
    if others:
        entries.append(Entry(f"Other risks: {join_names(others, 1 if limit == 0 else limit)}."))
    return Section(heading, "" if listed else "No workload loses its last ready pod.", entries)


def _compare_outages(plan: PlanDocument, limit: int | None) -> list[Entry]:
    # The estimate must assume the same pools as the plan's own list of outages.
    is_comparable = bool(plan.commands) == bool(plan.karpenter_estimate)
    if limit == 0 or not is_comparable or not (outcomes := plan_comparison.find_outcomes(plan)):
        return []
    return [
        Entry(f"Only {controller} would take down {join_names(down, limit)}.")
        for controller, down in outcomes.find_differing_outages().items()
    ]


def _describe_lost_data(risks: Sequence[PlanRisk], limit: int | None) -> list[Entry]:
    if not (names := list_workloads(risks, {RiskKind.DATA_LOST})):
        return []
    owners = pluralize(len(names), "workload") if limit == 0 else join_names(names, limit)
    entries = [Entry(f"The data on local volumes of {owners} is lost.")]
    if up := sorted({r.workload for r in risks if r.ready_replicas} - {*list_workloads(risks)}):
        owners = pluralize(len(up), "workload") if limit == 0 else join_names(up, limit)
        entries.append(Entry(f"The other replicas of {owners} keep running."))
    return entries


def _build_fixes(plan: PlanDocument, max_fixes: int) -> Section:
    """List the blockers whose removal saves most.

    A cooldown ends by itself, and a pause is deliberate, so neither needs a fix.
    """
    enabled, saving = plan.with_consolidation, _format_consolidation_saving(plan)
    is_replanned = bool(saving or (enabled and enabled.outcome.is_complete))
    fixes = [
        (blocker.saving_per_hour or 0.0, _describe_fix(plan, blocker))
        for blocker in plan.blockers
        if (blocker.saving_per_month is None or blocker.saving_per_month > 0)
        and not is_cooldown(blocker)
        and blocker.reason != Reason.PAUSED
        and not (is_replanned and blocker.reason == Reason.NOT_CONFIGURED)
    ]
    if saving:
        pools = [blocker for blocker in plan.blockers if blocker.reason == Reason.NOT_CONFIGURED]
        text = (
            f"Turning consolidation on in {format_names([name_blocker(pool) for pool in pools])} "
            f"{saving}. To see that plan, add --consolidate."
        )
        amount = plan.consolidation_saving or 0.0
        position = next((i for i, fix in enumerate(fixes) if fix[0] < amount), len(fixes))
        fixes.insert(position, (amount, text))
    entries = [Entry(text) for _, text in fixes[:max_fixes]]
    note = "Each saving is on top of this plan, for that fix alone." if entries[1:] else ""
    is_paused = any(blocker.reason == Reason.PAUSED for blocker in plan.blockers)
    if not (fixes or is_paused) and not all(map(is_cooldown, plan.blockers)):
        known = " at the known prices" if plan.before.unpriced_nodes else ""
        note = f"Removing any one blocker would save nothing more{known}."
    return Section("Fixes worth most", note, entries, is_numbered=True)


def _describe_fix(plan: PlanDocument, blocker: PlanBlocker) -> str:
    """Return one sentence with the cause, and one with the action."""
    is_own = blocker.kind == "Node" and blocker.nodes == (blocker.name,)
    effect = "is protected" if is_own else f"blocks {pluralize(len(blocker.nodes), 'node')}"
    amount = format_blocker_amount(plan, blocker)
    goal = f"save {amount}{'' if plan.is_safe else ' (unverified)'}" if amount else "change that"
    return f"{name_blocker(blocker)} {effect}. To {goal}, {blocker.remedy}."
