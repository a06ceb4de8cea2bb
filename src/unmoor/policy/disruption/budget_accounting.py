"""Applies disruption budgets and concurrency limits to candidates.

It also filters candidates by observe mode: a disruption pass covers either the nodes that are
really disrupted or those that are only observed, never both. Nodes that a running command locks
are filtered too, as are nodes with pods while their pool's rollout waits or is halted.

A NodePool's budgets are based on its initialized nodes. Nodes that are deleted, in a command or
NotReady consume them, whatever the cause. The concurrency limits in the settings count the same
nodes, except those that are merely NotReady.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Sequence

import msgspec

from unmoor.model import names
from unmoor.model.core.node import Node
from unmoor.model.disruption import Disruption
from unmoor.model.formatting import pluralize
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.kinds import NODES
from unmoor.model.state.snapshot import View
from unmoor.policy import observe_mode
from unmoor.policy.disruption import budgets
from unmoor.policy.disruption.budgets import AllowedDisruptions
from unmoor.policy.disruption.context import DisruptionContext
from unmoor.policy.disruption.types import Candidate, CandidateScan, reject_candidate
from unmoor.policy.ownership import is_managed_node
from unmoor.policy.verdict import Method, Reason, Verdict

CLUSTER_LIMIT_KEY = "unmoor.maxDisruptedNodes"
NODE_POOL_LIMIT_KEY = "unmoor.maxDisruptedNodesPerProvisioner"


class _NodeCounts(msgspec.Struct):
    """Per NodePool: initialized nodes, those that consume budgets, and those being removed."""

    nodes: Counter[str]
    unavailable: Counter[str]
    disrupting: Counter[str]


def select_within_budgets(
    ctx: DisruptionContext,
    scan: CandidateScan,
    ordered: Sequence[Candidate],
    reason: str,
    already_selected: Iterable[Candidate] = (),
) -> tuple[CandidateScan, tuple[Candidate, ...]]:
    """Select, in order, the nodes that budgets allow together. The others get a blocking verdict.

    ``reason`` is a reason that budgets can list, such as ``Drifted``. The ``already_selected``
    nodes may join the same command, so they consume budgets first.
    """
    scan, eligible = _filter_available(ctx, scan, ordered)
    if not _is_limited(ctx, eligible):
        return scan, eligible
    tracker = _BudgetTracker(ctx, already_selected)
    selected, blocked = [], {}
    for candidate in eligible:
        if verdict := tracker.check(candidate, scan.method, reason):
            blocked[candidate.node.uid] = verdict
        else:
            tracker.consume(candidate)
            selected.append(candidate)
    return scan.with_verdicts(blocked), tuple(selected)


def filter_individually_allowed(
    ctx: DisruptionContext,
    scan: CandidateScan,
    ordered: Sequence[Candidate],
    get_reason: Callable[[Candidate], str],
) -> tuple[CandidateScan, tuple[Candidate, ...]]:
    """Return the nodes that budgets allow individually. The others get a verdict.

    No budget is consumed, so a node that cannot be removed does not block another.
    """
    scan, eligible = _filter_available(ctx, scan, ordered)
    if not _is_limited(ctx, eligible):
        return scan, eligible
    tracker = _BudgetTracker(ctx)
    blocked = {
        candidate.node.uid: verdict
        for candidate in eligible
        if (verdict := tracker.check(candidate, scan.method, get_reason(candidate))) is not None
    }
    return scan.with_verdicts(blocked), tuple(c for c in eligible if c.node.uid not in blocked)


def find_over_budget(
    ctx: DisruptionContext,
    command: Disruption,
    nodes: Sequence[Candidate],
    method: Method,
    get_reason: Callable[[Candidate], str],
) -> tuple[Verdict, ...]:
    """Return verdicts for the command's nodes that budgets or other commands no longer allow."""
    locked = tuple(filter(None, (ctx.locks.check(candidate, method) for candidate in nodes)))
    if locked or not _is_limited(ctx, nodes):
        return locked
    tracker, blocked = _BudgetTracker(ctx, running=command.name), []
    for candidate in nodes:
        if verdict := tracker.check(candidate, method, get_reason(candidate)):
            blocked.append(verdict)
        else:
            tracker.consume(candidate)
    return tuple(blocked)


def get_allowed_disruptions(
    ctx: DisruptionContext, nodes: Sequence[Candidate], get_reason: Callable[[Candidate], str]
) -> dict[str, int]:
    """Return the allowed disruptions for each of these nodes' NodePools with a budget."""
    if not _is_limited(ctx, nodes):
        return {}
    tracker, allowed = _BudgetTracker(ctx), dict[str, int]()
    for node in nodes:
        if (remaining := tracker.get_remaining(node.node_pool, get_reason(node))) is not None:
            allowed[node.node_pool.name] = max(remaining, allowed.get(node.node_pool.name, 0))
    return allowed


def get_budget_counts(ctx: DisruptionContext, node_pool: str) -> tuple[int, int]:
    """Return a NodePool's node count and how many of them consume its budgets."""
    totals = _count_nodes(ctx)
    return totals.nodes[node_pool], totals.unavailable[node_pool]


class _BudgetTracker:
    def __init__(
        self, ctx: DisruptionContext, selected: Iterable[Candidate] = (), *, running: str = ""
    ) -> None:
        self._ctx = ctx
        self._counts = _count_nodes(ctx, running)
        self._allowed_cache: dict[tuple[str, str], AllowedDisruptions] = {}
        for candidate in selected:
            self.consume(candidate)

    def check(self, candidate: Candidate, method: Method, reason: str) -> Verdict | None:
        settings, name = self._ctx.view.settings, candidate.node_pool.name
        counts = self._counts
        allowed = self._get_allowed(candidate.node_pool, reason)
        if allowed.max_nodes is not None and counts.unavailable[name] >= allowed.max_nodes:
            in_use = f"; {counts.unavailable[name]} disrupted now" if allowed.max_nodes else ""
            return reject_candidate(
                candidate, method, Reason.BUDGET_EXHAUSTED, allowed.message + in_use
            )
        limits = (
            (
                settings.max_disrupted_nodes_per_provisioner,
                counts.disrupting[name],
                f" of {name}",
                NODE_POOL_LIMIT_KEY,
            ),
            (settings.max_disrupted_nodes, counts.disrupting.total(), "", CLUSTER_LIMIT_KEY),
        )
        for limit, disrupting, scope, key in limits:
            if limit is not None and disrupting >= limit:
                message = f"{key} allows disrupting {pluralize(limit, 'node')}{scope} at once"
                message += f"; {disrupting} disrupted now" if limit else ""
                return reject_candidate(
                    candidate, method, Reason.CONCURRENCY_LIMIT, message, setting=key
                )
        return None

    def get_remaining(self, node_pool: NodePool, reason: str) -> int | None:
        """Return the remaining budget, or None if it is unlimited."""
        limit = self._get_allowed(node_pool, reason).max_nodes
        return None if limit is None else limit - self._counts.unavailable[node_pool.name]

    def consume(self, candidate: Candidate) -> None:
        self._counts.unavailable[candidate.node_pool.name] += 1
        self._counts.disrupting[candidate.node_pool.name] += 1

    def _get_allowed(self, node_pool: NodePool, reason: str) -> AllowedDisruptions:
        key = (node_pool.name, reason)
        if key not in self._allowed_cache:
            nodes, now = self._counts.nodes[node_pool.name], self._ctx.moment.wall
            self._allowed_cache[key] = budgets.get_allowed(node_pool, reason, nodes, now)
        return self._allowed_cache[key]


def _is_limited(ctx: DisruptionContext, ordered: Iterable[Candidate]) -> bool:
    settings = ctx.view.settings
    if (settings.max_disrupted_nodes, settings.max_disrupted_nodes_per_provisioner) != (None, None):
        return True
    return any(budgets.has_budgets(candidate.node_pool) for candidate in ordered)


def _filter_available(
    ctx: DisruptionContext, scan: CandidateScan, ordered: Sequence[Candidate]
) -> tuple[CandidateScan, tuple[Candidate, ...]]:
    excluded = {
        c.node.uid: verdict
        for c in ordered
        if (
            verdict := _check_mode(ctx, scan, c)
            or _check_rollout(ctx, scan, c)
            or ctx.locks.check(c, scan.method)
        )
    }
    eligible = tuple(candidate for candidate in ordered if candidate.node.uid not in excluded)
    return scan.with_verdicts(excluded) if excluded else scan, eligible


def _check_rollout(
    ctx: DisruptionContext, scan: CandidateScan, candidate: Candidate
) -> Verdict | None:
    needs_capacity = candidate.pods or candidate.node_pool.is_static
    state = ctx.rollouts.get(candidate.node_pool.name) if needs_capacity else None
    if state is None or (held := state.rejection) is None:
        return None
    return reject_candidate(candidate, scan.method, held.reason, held.message, **held.evidence)


def _check_mode(
    ctx: DisruptionContext, scan: CandidateScan, candidate: Candidate
) -> Verdict | None:
    """Return a verdict if the node is in observe mode and this pass is not, or the reverse.

    An observing pass also rejects nodes that are already part of an observed command.
    """
    if ctx.is_observing and candidate.node.name in ctx.assumed_removed:
        message = f"node {candidate.node.name} is already part of an observed command"
        return reject_candidate(candidate, scan.method, Reason.OBSERVED, message)
    reason = observe_mode.get_observe_reason(ctx.view, scan.method, candidate.node_pool)
    if bool(reason) is ctx.is_observing:
        return None
    message = (
        f"node {candidate.node.name} is only observed: {reason}" if reason else "it is not observed"
    )
    evidence = {"setting": observe_mode.SETTING} if scan.method in ctx.view.settings.observe else {}
    return reject_candidate(candidate, scan.method, Reason.OBSERVED, message, **evidence)


def _count_nodes(ctx: DisruptionContext, running: str = "") -> _NodeCounts:
    """Count nodes, ignoring disruptions by the command named ``running``."""
    view, totals = ctx.view, _NodeCounts(Counter(), Counter(), Counter())
    for node in _list_managed_nodes(view):
        node_pool = node.node_pool_name
        totals.nodes[node_pool] += 1
        node_claim = view.node_claim_for_node(node)
        is_disrupting = node.is_deleting or (node_claim is not None and node_claim.is_deleting)
        is_disrupting = is_disrupting or node.name in ctx.assumed_removed or bool(node.disruption)
        is_disrupting = is_disrupting or node.has_taint(names.KARPENTER_DISRUPTED)
        is_in_command = bool(running) and node.disruption == running
        if is_disrupting and not is_in_command:
            totals.disrupting[node_pool] += 1
        if (is_disrupting or not node.is_ready) and not is_in_command:
            totals.unavailable[node_pool] += 1
    return totals


def _list_managed_nodes(view: View) -> Iterable[Node]:
    return (n for n in view.all(NODES).values() if n.is_initialized and is_managed_node(view, n))
