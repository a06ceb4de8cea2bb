"""Renders the report of one replay as text."""

from collections.abc import Iterator, Sequence
from datetime import timedelta
from math import ceil

from unmoor.model.formatting import (
    format_names,
    format_price_book,
    format_usd,
    format_usd_per_h,
    pluralize,
)
from unmoor.sim.replay.report import PriceSample, ReplayReport
from unmoor.sim.replay.rollout import describe_rollout
from unmoor.snapshot.types import ClusterSnapshot

MAX_EXAMPLES_SHOWN = 3
MAX_SAMPLES_SHOWN = 12


def _format_series(samples: Sequence[PriceSample]) -> Iterator[str]:
    """Yield a table of evenly spaced samples, with the first and the last."""
    stride = ceil((len(samples) - 1) / MAX_SAMPLES_SHOWN)
    yield f"\n{'TIME':>8}  {'NODES':>6}  {'PRICE':>14}  {'SPENT':>12}  EVICTIONS"
    for sample in (*samples[: -1 : max(stride, 1)], samples[-1]):
        minutes, seconds = divmod(sample.at_seconds, 60)
        at = f"{minutes // 60}:{minutes % 60:02}:{seconds:02}"
        yield (
            f"{at:>8}  {sample.nodes:>6,}  {format_usd_per_h(sample.price_per_hour):>14}  "
            f"{_format_spent(sample.spent):>12}  {sample.evictions:>9,}"
        )


def _format_spent(usd: float | None) -> str:
    return "unknown" if usd is None else f"{format_usd(usd)} USD"


def _format_cost_details(report: ReplayReport) -> Iterator[str]:
    stats = report.stats
    if stats.spent_at_estimates:
        yield (
            f"  estimated     {_format_spent(stats.spent_at_estimates)} of the spend and "
            f"{-stats.saving_at_estimates_per_hour + 0.0:+.4g} USD/h of the change in price (spot)"
        )
    if bill := report.bill:
        yield (
            f"  bill          {format_usd_per_h(bill.per_hour_before)} -> "
            f"{format_usd_per_h(bill.per_hour_after)} with commitments; "
            f"{_format_spent(bill.spent)} spent, {_format_spent(bill.unused)} of it unused"
        )


def _format_scenario(report: ReplayReport, snapshot: ClusterSnapshot) -> Iterator[str]:
    scenario, rollout = report.scenario, report.rollout
    origin = f" of {snapshot.source}" if scenario.trace else ""
    if not (rollout and scenario.rollout):
        noun = "recorded replica change" if report.demand else "churn event"
        events = pluralize(report.stats.churn_events, "event" if scenario.trace else noun)
        yield f"\nAfter {scenario.hours:g} h{origin} with {events}:"
        return
    length = timedelta(seconds=report.price_series[-1].at_seconds)
    yield f"\nAfter {length}{origin} with {describe_rollout(scenario.rollout)}:"
    state = f"done at {timedelta(seconds=rollout.rollout_seconds)}"
    if left := rollout.drifted_nodes_after:
        state = f"{pluralize(left, 'node')} left drifted"
    yield f"  rollout       {state}; {pluralize(rollout.workloads_down, 'workload')} went down"
    if lost := rollout.stateful_set_majorities_lost:
        yield f"  majorities    lost by {pluralize(lost, 'StatefulSet')}"
    if rollout.recovery_seconds:
        yield f"  recovery      still down for {rollout.recovery_seconds:,} s after the revert"


def format_report(report: ReplayReport, snapshot: ClusterSnapshot) -> Iterator[str]:
    for command in report.commands:
        at = timedelta(seconds=command.at_seconds)
        yield (
            f"{at}  {command.action} {format_names(command.nodes)}: {command.reason} "
            f"({command.phase})"
        )
    if omitted := report.stats.commands - len(report.commands):
        yield f"and {pluralize(omitted, 'more command')}"
    yield from _format_series(report.price_series)
    stats = report.stats
    before = format_usd_per_h(stats.price_per_hour_before)
    after = format_usd_per_h(stats.price_per_hour_after)
    spent = _format_spent(stats.spent)
    mode = "beside a model of Karpenter" if report.scenario.mode == "beside" else "standalone"
    yield from _format_scenario(report, snapshot)
    yield f"  mode          {mode}"
    yield (
        f"  nodes         {stats.nodes_before:,} -> {stats.nodes_after:,}, "
        f"{stats.launched_nodes:,} launched, {stats.node_hours:,.2f} node hours"
    )
    yield f"  price         {before} -> {after}"
    yield f"  spent         {spent} (prices: {format_price_book(snapshot.prices)})"
    yield from _format_cost_details(report)
    last_end = timedelta(seconds=stats.last_command_end_seconds)
    yield (
        f"  commands      {stats.commands:,}, {stats.unfinished_commands:,} unfinished"
        + (f"; the last ended at {last_end}" if last_end else "")
    )
    yield f"  evictions     {stats.evictions:,}, at most {stats.max_evictions_per_pod} per pod"
    yield (
        f"  downtime      {stats.single_replica_downtime_seconds:,} s of single-replica workloads, "
        f"{stats.multi_replica_downtime_seconds:,} s of multi-replica workloads"
    )
    yield (
        f"  provisioned   {pluralize(stats.provisioned_nodes, 'node')} outside commands, "
        f"{stats.unplanned_nodes:,} unplanned (for evicted pods)"
    )
    if writes := stats.ranking_writes_per_node_hour:
        yield f"  soft taints   {writes:g} writes per node and hour"
    yield f"  pending pods  {stats.pending_pods_before:,} -> {stats.pending_pods_after:,}"
    if (share := stats.mean_single_node_workload_share) is not None:
        yield f"  on one node   {share:.0%} of the replicated workloads, on average"
    if (share := stats.mean_single_zone_workload_share) is not None:
        yield f"  in one zone   {share:.0%} of the replicated workloads, on average"
    yield f"\nViolations: {sum(report.violation_counts.values()) or 'none'}"
    for kind, count in report.violation_counts.items():
        if count:
            yield f"  {kind}: {count:,}"
            violations = [v for v in report.violations if v.kind is kind]
            for v in violations[:MAX_EXAMPLES_SHOWN]:
                yield (f"    {timedelta(seconds=v.at_seconds)}  {v.pod}: {v.message}")
    yield from (f"note: {line}" for line in report.warnings)
