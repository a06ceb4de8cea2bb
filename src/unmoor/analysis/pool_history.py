"""Sums up the recorded commands by pool: what observing found, and what acting saved over time.

A command that spans several pools is shared among them by the price of its nodes in each. The
savings remain only for the released keys of ``history -o json``; people are shown the daily record.
"""

from collections.abc import Iterable, Iterator, Sequence
from datetime import UTC, datetime
from itertools import pairwise
from typing import NamedTuple

from msgspec.structs import replace

from unmoor.analysis import lasting_savings
from unmoor.analysis.history import USD_DIGITS, HistoryEntry, build_entries
from unmoor.analysis.kept_nodes import KeptNodes, group_kept_nodes
from unmoor.analysis.plan.schema import ReportStruct
from unmoor.drain.recovery import displaced_pods
from unmoor.lifecycle.disruption.cleanup import group_finished
from unmoor.lifecycle.provisioning import exclusions
from unmoor.model import names
from unmoor.model.disruption import Disruption, DisruptionPhase
from unmoor.model.formatting import parse_usd
from unmoor.model.kinds import DISRUPTIONS, NODE_POOLS
from unmoor.model.moment import Moment
from unmoor.model.state import pause
from unmoor.model.state.snapshot import View
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.context.simulation import is_reschedulable
from unmoor.policy.methods import registry as methods_registry
from unmoor.policy.modes import observe_mode
from unmoor.policy.modes.permission import is_handed_over

UNKNOWN_POOL = ""
"""The pool of a node that is gone, in a command that did not record pools."""
HOUR_S = 3600
DAY_S = 24 * HOUR_S
PERIODS_S = (HOUR_S, 6 * HOUR_S, DAY_S, 7 * DAY_S, 30 * DAY_S)
MAX_PERIODS = 12
"""Savings are grouped by the shortest period that gives at most this many rows."""


class ObservedPool(ReportStruct, kw_only=True):
    """What observing found in one pool, over the last ``seconds``.

    ``saved_usd`` is each command's predicted hourly saving times the hours for which it was valid.
    A command ends when Karpenter removes one of its nodes, so this is a saving over Karpenter.
    ``open_nodes`` would be removed now, which would save ``open_saving_per_hour`` and evict
    ``open_pods``.
    ``matched_nodes`` were removed by something else, on average ``matched_after_seconds`` later.
    ``executed`` commands were later run by unmoor itself, in whole or in part. ``has_ended``
    is set once unmoor acts on the pool.
    """

    pool: str
    seconds: float = 0.0
    commands: int = 0
    without_saving: int = 0
    saved_usd: float = 0.0
    open_nodes: int = 0
    open_saving_per_hour: float = 0.0
    open_pods: int = 0
    matched_nodes: int = 0
    matched_after_seconds: float | None = None
    executed: int = 0
    withdrawn: int = 0
    last_withdrawal: str = ""
    blockers: tuple[KeptNodes, ...] = ()
    has_ended: bool = False


class SavingsPeriod(ReportStruct):
    """The commands that succeeded in one period.

    ``total_per_hour`` is what was left, at its end, of their savings and all earlier ones.
    """

    start: datetime
    label: str
    nodes_removed: int
    saving_per_hour: float
    total_per_hour: float


class PoolSavings(ReportStruct):
    """The actual savings in one pool. Periods in which they did not change are left out.

    Nodes that were launched later have undone ``undone_per_hour`` of them, and ``saved_usd`` counts
    each saving until then. ``unknown_launches`` nodes lack the time or price to be subtracted.
    """

    pool: str
    commands: int
    saved_usd: float
    periods: tuple[SavingsPeriod, ...]
    undone_per_hour: float = 0.0
    unknown_launches: int = 0


class PoolHistory(ReportStruct):
    """The summaries of all pools. ``is_truncated`` means that older commands may be deleted."""

    observed: tuple[ObservedPool, ...] = ()
    savings: tuple[PoolSavings, ...] = ()
    is_truncated: bool = False

    @property
    def undone_per_hour(self) -> float:
        return _sum_usd(pool.undone_per_hour for pool in self.savings)


class _Part(NamedTuple):
    """A command's nodes in one pool, and the fraction of its saving that they account for."""

    command: Disruption
    entry: HistoryEntry
    nodes: tuple[str, ...]
    fraction: float

    @property
    def predicted_per_h(self) -> float:
        return (self.entry.predicted_saving_per_hour or 0.0) * self.fraction

    @property
    def actual_per_h(self) -> float:
        return (self.entry.real_saving_per_hour or 0.0) * self.fraction


def summarize(
    view: View,
    commands: Sequence[Disruption],
    moment: Moment,
    since: datetime | None = None,
    node: str = "",
) -> PoolHistory:
    """Sum up ``commands``, which are sorted oldest first. Time before ``since`` is not counted.

    With ``node``, only its commands count, and they bear only their share of later launches.
    """
    observed: dict[str, list[_Part]] = {}
    succeeded: dict[str, list[_Part]] = {}
    for command, entry in zip(commands, build_entries(view, commands), strict=True):
        has_succeeded = command.phase is DisruptionPhase.SUCCEEDED and not command.is_manual_drain
        if includes_node(command, node) if command.is_observed else has_succeeded:
            for pool, part in _split_by_pool(view, command, entry):
                (observed if command.is_observed else succeeded).setdefault(pool, []).append(part)
    kept = max(map(len, group_finished(view)), default=0)
    launched = lasting_savings.list_scale_up_nodes(view) if succeeded else []
    return PoolHistory(
        observed=tuple(
            _sum_observed(view, pool, observed[pool], moment.wall, since)
            for pool in sorted(observed)
        ),
        savings=tuple(
            _sum_savings(
                pool, succeeded[pool], [n for n in launched if n.pool == pool], moment.wall, node
            )
            for pool in sorted(succeeded)
            if any(includes_node(part.command, node) for part in succeeded[pool])
        ),
        is_truncated=kept > 0 and kept >= view.settings.disruption_history_limit,
    )


def _is_still_observed(view: View, name: str) -> bool:
    """Return whether the observed commands of a pool describe the present."""
    if (pool := view.node_pool(name)) is None or view.settings.observe:
        return True
    if pause.has_observe_annotation(pool):
        return True
    own = (c for c in view.all(DISRUPTIONS).values() if name in c.spec.node_pools)
    latest = max(own, key=lambda command: command.sort_key, default=None)
    return not is_handed_over(pool) and (latest is None or latest.is_observed)


def _count_displaced(view: View, command: Disruption, pool: str) -> int:
    """Count the pods that would make room, in the first of the pools that would lose a node."""
    shrinking = (name for name, share in command.spec.node_pools.items() if share.nodes)
    is_first = pool == min(shrinking, default=pool)
    return len(displaced_pods.list_to_evict(view, command.partial_drains)) if is_first else 0


def includes_node(command: Disruption, node: str) -> bool:
    """Return whether the command includes the named node. An empty name matches every command."""
    refs = (*command.spec.nodes, *(drain.node for drain in command.spec.partial_drains))
    is_drained = command.is_manual_drain and command.spec.summary == node
    return not node or is_drained or any(ref.name == node for ref in refs)


def add_blockers(history: PoolHistory, view: View, moment: Moment) -> PoolHistory:
    """Add why each observed pool's other nodes are kept now, which takes one disruption pass.

    An observed pool in which everything is blocked has no command, and is added here.
    """
    by_name = {summary.pool: summary for summary in history.observed}
    pools = view.sorted(NODE_POOLS)
    observed = {pool.name for pool in pools if pause.has_observe_annotation(pool)}
    adopted = {pool.name for pool in pools if is_handed_over(pool)} - observed
    has_observer = any(names.OBSERVER in c.metadata.labels for c in view.all(DISRUPTIONS).values())
    if by_name and (has_observer or not observed):
        # A process with --observe covers every pool that no controller acts on.
        acted_on = {summary.pool for summary in history.savings}
        observed |= {pool.name for pool in pools} - adopted - acted_on
    if not (observed or by_name):
        return history
    observer = view.freeze()
    observer.identity = replace(view.identity, is_observing=True)
    ctx = DisruptionContext(
        observer,
        moment,
        exclusions=exclusions.find_exclusions(observer, {}, moment),
        observed_removals=observe_mode.get_assumed_removed(observer),
    )
    verdicts = (v for spec in methods_registry.METHODS for v in spec.propose(ctx).verdicts)
    kept = group_kept_nodes(view, verdicts)
    summaries = (
        replace(by_name.get(name) or ObservedPool(pool=name), blockers=tuple(kept.get(name, ())))
        for name in sorted(observed | by_name.keys())
    )
    return replace(history, observed=tuple(summaries))


def _split_by_pool(
    view: View, command: Disruption, entry: HistoryEntry
) -> Iterator[tuple[str, _Part]]:
    shares = command.spec.node_pools
    recorded = {name: pool for pool, share in shares.items() for name in share.nodes}
    by_pool: dict[str, list[str]] = {}
    for ref in command.nodes:
        node = view.node(ref.name)
        pool = recorded.get(ref.name) or (node.node_pool_name if node else UNKNOWN_POOL)
        by_pool.setdefault(pool, []).append(ref.name)
    weights = {
        pool: parse_usd(shares[pool].price_usd_per_hour) or 0.0 if pool in shares else 0.0
        for pool in by_pool
    }
    if min(weights.values(), default=0.0) <= 0:
        weights = {pool: len(nodes) for pool, nodes in by_pool.items()}
    total = sum(weights.values())
    for pool, nodes in by_pool.items():
        yield pool, _Part(command, entry, tuple(nodes), weights[pool] / total)


def _sum_observed(
    view: View, pool: str, parts: Sequence[_Part], now: datetime, since: datetime | None
) -> ObservedPool:
    def get_start(part: _Part) -> datetime:
        return max(part.entry.started_at or now, since or part.entry.started_at or now)

    # If the observer has stopped, an open command's nodes may have gone at an unknown time.
    current = [
        part
        for part in parts
        if part.command.is_active_observation and all(map(view.node, part.entry.nodes))
    ]
    ended = [part for part in parts if part.command.is_finished]
    delays_s = [part.entry.duration_seconds or 0.0 for part in ended for _ in _list_matched(part)]
    withdrawn = [p.command for p in ended if not (p.command.is_matched or p.entry.run_by)]
    return ObservedPool(
        pool=pool,
        seconds=_count_seconds(min(map(get_start, parts)), now),
        commands=len(parts),
        without_saving=sum(part.entry.predicted_saving_per_hour is None for part in parts),
        saved_usd=_sum_usd(
            part.predicted_per_h
            * _count_seconds(get_start(part), part.entry.finished_at or now)
            / HOUR_S
            for part in (*ended, *current)
        ),
        open_nodes=sum(len(part.nodes) for part in current),
        open_saving_per_hour=_sum_usd(part.predicted_per_h for part in current),
        open_pods=sum(
            is_reschedulable(pod) for p in current for name in p.nodes for pod in view.pods_on(name)
        )
        + sum(_count_displaced(view, part.command, pool) for part in current),
        matched_nodes=len(delays_s),
        matched_after_seconds=sum(delays_s) / len(delays_s) if delays_s else None,
        executed=sum(bool(part.entry.run_by) for part in ended),
        withdrawn=len(withdrawn),
        last_withdrawal=withdrawn[-1].status.cause if withdrawn else "",
        has_ended=not _is_still_observed(view, pool),
    )


def _list_matched(part: _Part) -> list[str]:
    return [name for name in part.nodes if name in part.command.status.matched_nodes]


def _sum_savings(
    pool: str,
    parts: Sequence[_Part],
    nodes: Sequence[lasting_savings.ScaleUpNode],
    now: datetime,
    node: str,
) -> PoolSavings:
    savings = [
        lasting_savings.CommandSaving(
            part.entry.started_at or now,
            part.entry.finished_at or now,
            part.actual_per_h,
            includes_node(part.command, node),
        )
        for part in parts
    ]
    totals = lasting_savings.compute_totals(savings, nodes)
    parts = [part for part in parts if includes_node(part.command, node)]
    return PoolSavings(
        pool=pool,
        commands=len(parts),
        saved_usd=_sum_usd(
            total * _count_seconds(start, end) / HOUR_S
            for (start, total), (end, _) in pairwise([*totals, (now, 0.0)])
        ),
        periods=tuple(_group_by_period(parts, totals, now)),
        undone_per_hour=_sum_usd((*(part.actual_per_h for part in parts), -totals[-1][1])),
        unknown_launches=lasting_savings.count_unknown(savings, nodes),
    )


def _group_by_period(
    parts: Sequence[_Part], totals: Sequence[tuple[datetime, float]], now: datetime
) -> Iterator[SavingsPeriod]:
    span_s = _count_seconds(totals[0][0], totals[-1][0])
    period_s = next((s for s in PERIODS_S if span_s <= s * (MAX_PERIODS - 1)), PERIODS_S[-1])

    def get_start(at: datetime) -> datetime:
        return datetime.fromtimestamp(max(at.timestamp(), 0) // period_s * period_s, UTC)

    for start, total in {get_start(at): total for at, total in totals}.items():
        group = [part for part in parts if get_start(part.entry.finished_at or now) == start]
        yield SavingsPeriod(
            start=start,
            label=f"{start:%Y-%m-%d %H:%M}" if period_s < DAY_S else f"{start:%Y-%m-%d}",
            nodes_removed=sum(len(part.nodes) for part in group),
            saving_per_hour=_sum_usd(part.actual_per_h for part in group),
            total_per_hour=round(total, USD_DIGITS),
        )


def _count_seconds(start: datetime, end: datetime) -> float:
    return max((end - start).total_seconds(), 0.0)


def _sum_usd(amounts: Iterable[float]) -> float:
    return round(sum(amounts, 0.0), USD_DIGITS) + 0.0  # Adding zero turns -0.0 into 0.0.
