"""Renders the history as text: the totals, a summary of each pool, and then the commands."""

from collections.abc import Iterator, Sequence

from unmoor.analysis.history import HistoryEntry, HistoryTotals
from unmoor.analysis.partial_drains import describe_partial_drain
from unmoor.analysis.plan.schema import PlanCommitments
from unmoor.analysis.pool_history import ObservedPool, PoolHistory
from unmoor.analysis.usage_report import UsageReport
from unmoor.model.disruption import NOT_RECOVERED, DisruptionPhase
from unmoor.model.duration import format_duration
from unmoor.model.formatting import format_cost, format_names, format_usd, pluralize
from unmoor.model.moment import rfc3339
from unmoor.policy.modes.observe_mode import ASSUMED_DURATION_S
from unmoor.reports.render.plan_wording import describe_reason
from unmoor.reports.render.reports import wrap
from unmoor.reports.render.usage_output import format_summary
from unmoor.reports.render.usage_wording import describe_end
from unmoor.steps.verdict import Reason

MAX_BLOCKERS = 4
TABLE_WIDTH = 80
REPLAY_HINT = (
    "An observer evicts no pods, so the measured evictions and downtime of its pools are not "
    "unmoor's. To compare both controllers on your own demand, run `unmoor sim replay --compare "
    "--demand prometheus --prometheus-url URL`."
)


def format_history(
    entries: Sequence[HistoryEntry],
    totals: HistoryTotals,
    pools: PoolHistory,
    commitments: PlanCommitments | None = None,
    measured: UsageReport | None = None,
) -> Iterator[str]:
    if not entries:
        yield "No commands are recorded. A running unmoor keeps each as a Disruption object."
        yield "Other drains have no command. `unmoor history --pods` lists their recent moves."
    for sentence in _format_totals(entries, totals, pools):
        yield from wrap("", sentence)
    if commitments is not None:
        yield from wrap(
            "",
            f"Commitments cost {format_usd(commitments.price_per_hour)} USD/h, of which "
            f"{format_usd(commitments.unused_per_hour)} USD/h is unused now.",
        )
    if pools.is_truncated:
        yield "Older commands may have been deleted; unmoor.disruptionHistoryLimit keeps more."
    if measured is not None:
        for pool in measured.pools:
            yield from ("", *format_summary(pool))
        end = (
            f"The record was last written at {rfc3339(measured.until)}. " if measured.until else ""
        )
        notes = [*describe_end(measured)] or [f"{end}`unmoor report` has the figures of each day."]
        yield from ("", *(line for note in notes for line in wrap("", note)))
    current = [pool for pool in pools.observed if not pool.has_ended]
    for observed in current:
        yield from _format_observed(observed)
    if current:
        yield from ("", *wrap("", REPLAY_HINT))
    if entries:
        yield from _format_commands(entries)


def _format_totals(
    entries: Sequence[HistoryEntry], totals: HistoryTotals, pools: PoolHistory
) -> Iterator[str]:
    manual = [entry for entry in entries if entry.is_manual]
    entries = [entry for entry in entries if not entry.is_manual]
    moved_by_hand = sum(entry.pods_moved or 0 for entry in manual)
    observed = sum(entry.phase == DisruptionPhase.OBSERVED for entry in entries)
    finished = sum(DisruptionPhase(entry.phase).is_final for entry in entries)
    if finished:
        yield (
            f"{totals.succeeded} of {pluralize(finished, 'finished command')} succeeded: "
            f"{pluralize(totals.nodes_removed, 'node')} removed, "
            f"{pluralize(totals.pods_moved - moved_by_hand, 'pod')} moved."
        )
    if manual:
        yield f"{pluralize(len(manual), 'manual drain')} moved {pluralize(moved_by_hand, 'pod')}."
    if failed := [entry.name for entry in entries if entry.rollout_failure]:
        yield f"The health check of a rollout failed for {format_names(failed)}."
    if unrecovered := sum(entry.outcome == NOT_RECOVERED for entry in entries):
        yield f"The workloads that {pluralize(unrecovered, 'command')} moved have not recovered."
    if running := len(entries) - observed - finished:
        yield f"{pluralize(running, 'command')} {'is' if running == 1 else 'are'} still running."
    if observed:
        executed = sum(bool(entry.run_by) for entry in entries)
        result = f", of which unmoor later ran {executed:,}" if executed else " that did not run"
        yield f"Observe mode recorded {pluralize(observed, 'command')}{result}."
    timing = ", not counting later scale-ups" if pools.undone_per_hour else ""
    billed = [e for e in entries if e.phase == DisruptionPhase.SUCCEEDED and _has_bill(e)]
    if billed:
        on_bill = sum(entry.real_saving_per_hour or 0.0 for entry in billed)
        listed = sum(entry.list_saving_per_hour or 0.0 for entry in billed)
        yield (
            f"With commitments ({pluralize(len(billed), 'command')}): {format_usd(on_bill)} USD/h "
            f"saved on the bill, {format_usd(listed)} USD/h at list prices{timing}."
        )
    if totals.without_real_saving:
        yield (
            f"No actual saving is recorded for {pluralize(totals.without_real_saving, 'command')}."
        )
    if totals.compared:
        yield (
            f"Where a saving was predicted ({pluralize(totals.compared, 'command')}): "
            f"{format_usd(totals.compared_predicted_per_hour)} USD/h predicted, "
            f"{format_usd(totals.compared_real_per_hour)} USD/h actual{timing}."
        )


def _has_bill(entry: HistoryEntry) -> bool:
    return isinstance(entry.list_saving_per_hour, float) and entry.real_saving_per_hour is not None


def describe_observed(pool: ObservedPool) -> Iterator[str]:
    """Yield the sentences that sum up an observed pool. The live page shows them too."""
    name = _name_pool(pool.pool)
    if not pool.commands:
        yield f"In {name}, unmoor has found no node to remove."
        return
    effect = "saved" if pool.saved_usd >= 0 else "cost an extra"
    yield (
        f"In {name}, unmoor would have {effect} {abs(pool.saved_usd):,.2f} USD in the last "
        f"{_format_span(pool.seconds)}."
    )
    if pool.without_saving:
        yield f"That leaves out {pluralize(pool.without_saving, 'command')} with unknown prices."
    if pool.open_nodes and not pool.open_saving_per_hour:
        yield f"It would now remove or replace {pluralize(pool.open_nodes, 'node')}."
    elif pool.open_nodes:
        effect = "saves" if pool.open_saving_per_hour >= 0 else "costs an extra"
        yield (
            f"It would now remove or replace {pluralize(pool.open_nodes, 'node')}, which {effect} "
            f"{format_cost(abs(pool.open_saving_per_hour))}."
        )
    if pool.open_pods:
        yield f"That would evict {pluralize(pool.open_pods, 'pod')}."
    if pool.matched_after_seconds is None:
        yield "Karpenter has removed none of the nodes that unmoor chose."
    else:
        yield (
            f"Karpenter removed {pool.matched_nodes:,} of the nodes that unmoor chose, on average "
            f"{_format_span(pool.matched_after_seconds)} later."
        )
    if pool.executed:
        yield f"unmoor later ran {pluralize(pool.executed, 'observed command')}."
    if pool.withdrawn:
        cause = f" The last reason was: {pool.last_withdrawal}." if pool.last_withdrawal else ""
        yield f"unmoor withdrew {pluralize(pool.withdrawn, 'command')}.{cause}"


def _format_observed(pool: ObservedPool) -> Iterator[str]:
    first, *rest = describe_observed(pool)
    yield from ("", *wrap("", first))
    for sentence in rest:
        yield from wrap("  ", sentence)
    if pool.blockers:
        yield "  Why it keeps other nodes now:"
    for group in pool.blockers[:MAX_BLOCKERS]:
        subject = f"{pluralize(group.nodes, 'node')} {'stays' if group.nodes == 1 else 'stay'}"
        reason, node_names = describe_reason(group.reason), format_names(group.node_names)
        yield from wrap("  - ", f"{subject} because {reason}: {node_names}.")
        yield from wrap("    ", f"{'For example' if group.nodes > 1 else 'Cause'}: {group.example}")
    if omitted := pool.blockers[MAX_BLOCKERS:]:
        yield f"  - {pluralize(len(omitted), 'more reason')}, which -o json lists"
    if pool.open_nodes and any(group.reason == Reason.BUDGET_EXHAUSTED for group in pool.blockers):
        span = format_duration(ASSUMED_DURATION_S)
        yield f"  An observed command frees its budget after {span}, so more may follow."


def _format_commands(entries: Sequence[HistoryEntry]) -> Iterator[str]:
    header = ("NAME", "PHASE", "TOOK", "NODES", "PODS", "PREDICTED", "ACTUAL")
    heading, *rows = format_table([header, *map(_build_row, entries)])
    yield from ("", heading)
    for entry, row in zip(entries, rows, strict=True):
        yield row
        for note in _list_notes(entry):
            yield from wrap("  ", note)
    yield "PODS: moved (predicted). Savings in USD/h. More: unmoor explain disruption/NAME"


def _list_notes(entry: HistoryEntry) -> Iterator[str]:
    """Yield the lines below a command's row. Any of them may be empty."""
    started = f"started {rfc3339(entry.started_at)}" if entry.started_at else ""
    yield ", ".join(filter(None, (entry.outcome, started, _name_nodes(entry))))
    yield entry.message
    for limit, count in (entry.overrides or {}).items():
        yield f"forced: {limit} overrode the protections of {pluralize(count, 'pod')}"
    if entry.drained_by:
        yield f"a user had drained it before: {format_names(entry.drained_by)}"
    if entry.stalled:
        yield f"stalled: {entry.stalled.message}"
    if entry.rollout_failure:
        yield f"failed the rollout's health check: {entry.rollout_failure}"
    for drain in entry.partial_drains or ():
        yield f"its plan {describe_partial_drain(drain.node, drain.pods, drain.room_for)}"
    if pods := format_names(entry.unplaced_pods):
        yield f"a node launched for {pods} would not be counted in ACTUAL"


def _name_nodes(entry: HistoryEntry) -> str:
    if not entry.pools:
        return format_names(entry.nodes)
    noun = "pool" if len(entry.pools) == 1 else "pools"
    return f"{noun} {format_names(entry.pools)}: {format_names(entry.nodes)}"


def _build_row(entry: HistoryEntry) -> tuple[str, ...]:
    savings = (entry.predicted_saving_per_hour, entry.real_saving_per_hour)
    nodes, moved = len(entry.nodes), "-" if entry.pods_moved is None else str(entry.pods_moved)
    return (
        entry.name,
        "Manual" if entry.is_manual else entry.phase,
        "-" if entry.duration_seconds is None else format_duration(round(entry.duration_seconds)),
        f"{nodes - len(entry.left_out)} of {nodes}" if entry.left_out else str(nodes),
        moved if entry.is_manual else f"{moved} ({entry.predicted_pods_moved})",
        *("-" if amount is None else format_usd(amount) for amount in savings),
    )


def format_table(rows: Sequence[Sequence[str]]) -> Iterator[str]:
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    gap = "  " if sum(widths) + 2 * (len(widths) - 1) <= TABLE_WIDTH else " "
    return (gap.join(map(str.ljust, row, widths, strict=False)).rstrip() for row in rows)


def _name_pool(name: str) -> str:
    return f"pool {name}" if name else "pools that were not recorded"


def _format_span(seconds: float) -> str:
    """Round to seconds below a minute, and to minutes above."""
    return format_duration(round(seconds) if seconds < 60 else round(seconds / 60) * 60)  # noqa: PLR2004
