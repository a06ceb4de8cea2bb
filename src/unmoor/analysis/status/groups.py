"""Groups the holds of many nodes, and orders the groups by their importance."""

from collections.abc import Iterator, Mapping, Sequence
from math import inf
from typing import NamedTuple

from msgspec.structs import replace

from unmoor.analysis.diagnosis.failure import RolloutFailure
from unmoor.analysis.status import limits
from unmoor.analysis.status.budget_remedy import get_incident_remedy
from unmoor.analysis.status.schema import HoldGroup
from unmoor.analysis.surge_advice import offer_surges
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.message import mentions
from unmoor.model.moment import MAX_TIME
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.forecast.node_holds import NodeHolds, list_node_holds, may_last
from unmoor.policy.holds import pauses, table
from unmoor.policy.holds.find import find_holds
from unmoor.policy.holds.types import HoldContext
from unmoor.policy.methods.registry import METHODS
from unmoor.steps.verdict import EVENTUAL_METHODS, Ends, Hold, Reason, Scope

FAILED_REPLACEMENTS = "failed-replacements"


class _Entry(NamedTuple):
    """A hold against one method. ``node`` is "" for the pool as a whole."""

    hold: Hold
    method: str
    pool: str
    node: str = ""


class HoldSummary(NamedTuple):
    """The results for each node and method, and their groups, the most important first."""

    nodes: Sequence[NodeHolds]
    groups: tuple[HoldGroup, ...]

    @property
    def free(self) -> list[NodeHolds]:
        """The results without a hold, in the order of the methods."""
        return [found for found in self.nodes if not found.holds]

    def find_main_cause(self) -> HoldGroup | None:
        """Return the group that best explains why nothing happens, if any does.

        A few protected nodes do not, as long as consolidation may still take others.
        """
        has_free = bool(self.free)
        for group in self.groups:
            is_major = group.scope != Scope.NODE or EVENTUAL_METHODS.intersection(group.methods)
            if not has_free or (is_major and group.nodes) or group.rule == FAILED_REPLACEMENTS:
                return group
        return None


def summarize_holds(
    ctx: DisruptionContext,
    pools: Sequence[NodePool],
    started_at: float = -inf,
    failures: Mapping[str, RolloutFailure] = {},
    broken_nodes: Mapping[str, str] = {},
) -> HoldSummary:
    """Both mappings are by pool. ``broken_nodes`` names a node that is down or does not drain."""
    names = {pool.name for pool in pools}
    nodes = [
        limits.add_hold(ctx, offer_surges(ctx, found))
        for spec in METHODS
        for found in list_node_holds(ctx, spec.method, started_at)
        if found.candidate.node_pool.name in names
    ]
    entries = [
        _Entry(hold, found.method, found.candidate.node_pool.name, found.candidate.node.name)
        for found in nodes
        for hold in found.holds
    ]
    entries += _list_pool_entries(ctx, pools, started_at)
    # The table reports only the narrowest pause, but the user has to end each of them.
    for pause in pauses.check_cluster(HoldContext.for_pass(ctx)):
        paused = [entry for entry in entries if entry.hold.reason is Reason.PAUSED]
        entries += (e._replace(hold=replace(pause, rule=e.hold.rule)) for e in paused)
    grouped: dict[tuple[object, ...], list[_Entry]] = {}
    for entry in entries:
        hold = _correct(entry.hold, failures.get(entry.pool), broken_nodes.get(entry.pool))
        is_pool_pause = hold.reason is Reason.PAUSED and hold.scope is Scope.POOL
        key = hold.rule, hold.reason, hold.scope, hold.ends, is_pool_pause and entry.pool
        grouped.setdefault(key, []).append(entry._replace(hold=hold))
    return HoldSummary(nodes, tuple(map(_build_group, sorted(grouped.values(), key=_rank))))


def _correct(hold: Hold, failure: RolloutFailure | None, broken_node: str | None) -> Hold:
    """A budget that an incident uses up is not freed soon, and raising it is no remedy."""
    is_budget = hold.reason in {Reason.BUDGET_EXHAUSTED, Reason.CONCURRENCY_LIMIT}
    remedy = get_incident_remedy(failure, broken_node)
    if is_budget and hold.ends in {Ends.SOON, Ends.WITH_CAUSE} and remedy:
        return replace(hold, detail="", remedy=remedy, ends=Ends.WITH_CAUSE)
    return failure.correct(hold) if failure else hold


def _list_pool_entries(
    ctx: DisruptionContext, pools: Sequence[NodePool], started_at: float
) -> Iterator[_Entry]:
    """Yield the holds of whole pools, since a pause matters even while no node is due."""
    for spec in METHODS:
        context = HoldContext.for_pass(ctx, spec.method)
        context.started_at = started_at
        for pool in pools:
            holds = find_holds(context, pool, table.RULES)
            yield from (_Entry(h, spec.method, pool.name) for h in holds if h.ends is not Ends.SOON)
    # Only a search shows which nodes need a replacement from such a pool.
    for pool in pools:
        if failed := ctx.pool_backoffs.get(pool.name):
            is_open = failed.is_breaker_open
            hold = Hold(
                Reason.CIRCUIT_BREAKER_OPEN if is_open else Reason.REPLACEMENT_FAILED,
                failed.parts.cause,
                f"see unmoor explain disruption/{failed.failures[-1].name}",
                Ends.WITH_CAUSE,
                detail=failed.parts.detail,
                scope=Scope.POOL,
                rule=FAILED_REPLACEMENTS,
            )
            yield _Entry(hold, "", pool.name)


def _rank(entries: Sequence[_Entry]) -> tuple[int, ...]:
    """A wide hold comes first, since no narrower remedy helps while it lasts.

    Then come the holds against nodes that must be replaced, before those that only cost money.
    """
    hold, held = entries[0].hold, [entry for entry in entries if entry.node]
    return (
        not held and hold.rule != FAILED_REPLACEMENTS,
        hold.ends is Ends.SOON,
        [*Scope].index(hold.scope or Scope.NODE),
        not any(entry.method in EVENTUAL_METHODS for entry in held),
        not may_last(hold),
        -len({entry.node for entry in held}),
    )


def _build_group(entries: Sequence[_Entry]) -> HoldGroup:
    held = [entry for entry in entries if entry.node] or entries
    held = sorted(held, key=lambda e: (e.method not in EVENTUAL_METHODS, e.hold.until or MAX_TIME))
    first, methods = held[0].hold, {entry.method for entry in held}
    return HoldGroup(
        rule=first.rule or str(first.reason),
        reason=str(first.reason),
        scope=str(first.scope),
        cause=first.full_cause,
        summary=first.cause,
        remedy=first.remedy,
        ends=str(first.ends),
        until=first.until,
        methods=tuple(str(spec.method) for spec in METHODS if spec.method in methods),
        pools=tuple(dict.fromkeys(entry.pool for entry in (*held, *entries))),
        nodes=tuple(dict.fromkeys(entry.node for entry in held if entry.node)),
        is_example=any(
            (e.hold.cause, e.hold.detail) != (first.cause, first.detail) for e in entries
        ),
    )


def describe_cause(group: HoldGroup) -> str:
    """Return the cause in one clause for a headline."""
    cause = group.summary
    if group.scope == Scope.CLUSTER:
        return cause
    if group.scope == Scope.NODE:
        node = f"node {group.nodes[0]}"
        return cause if mentions(cause, node) else f"on {node}, {cause}"
    return cause if mentions(cause, group.pools[0]) else f"in pool {group.pools[0]}, {cause}"
