"""Applies disruption budgets and concurrency limits to candidates.

It also filters candidates by observe mode: a disruption pass covers either the nodes that are
really disrupted or those that are only observed, never both. Nodes that a running command locks
are filtered too, as are nodes with pods while their pool's rollout waits or is halted, and nodes
that ``drain_timing`` holds. While a zone is down, no node is removed to save money.

A NodePool's budgets are based on its initialized nodes. Nodes that are deleted, in a command,
being rebooted by Karpenter or NotReady consume them. Nodes that are merely NotReady count neither
against the concurrency limits in the settings, nor against repair, which is there to replace them.
A node whose instance is terminating counts nowhere, as in Karpenter.

Removing a node that serves no pods takes nothing more from its pool, so only a budget of zero keeps
it. Otherwise one dead node would use up a small budget and then be refused its own removal. That
exemption ends when the node recovers, so a command is checked again up to the drain of each node.
"""

from __future__ import annotations

from bisect import insort
from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from datetime import datetime

import msgspec

from unmoor.model import names
from unmoor.model.core.meta import find_condition
from unmoor.model.disruption import Disruption
from unmoor.model.formatting import format_names, pluralize
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.kinds import NODES
from unmoor.policy import observe_mode
from unmoor.policy.disruption.context import DisruptionContext
from unmoor.policy.disruption.health import rollout, zone_outage
from unmoor.policy.disruption.schedules import budgets
from unmoor.policy.disruption.schedules.budgets import AllowedDisruptions
from unmoor.policy.disruption.schedules.drain_timing import find_in_other_domains
from unmoor.policy.disruption.types import (
    Candidate,
    CandidateScan,
    RemovalRejection,
    block_candidate,
    reject_candidate,
)
from unmoor.policy.ownership import is_managed_node
from unmoor.policy.verdict import EVENTUAL_METHODS, Method, Reason, Verdict

CLUSTER_LIMIT_KEY = "unmoor.maxDisruptedNodes"
NODE_POOL_LIMIT_KEY = "unmoor.maxDisruptedNodesPerProvisioner"
RECOVERY_S = 300.0
"""The pods of a NotReady node may still be serving. By default, Kubernetes evicts them after this
long.
"""


class _NodeCounts(msgspec.Struct):
    """Per NodePool: initialized nodes, those that consume budgets, and those being removed.

    ``consumers`` names the nodes that consume budgets, and ``not_ready`` those among them that do
    so only because they are NotReady.
    """

    nodes: Counter[str]
    unavailable: Counter[str]
    disrupting: Counter[str]
    consumers: defaultdict[str, list[str]]
    not_ready: defaultdict[str, list[str]]

    def for_reason(self, reason: str) -> _NodeCounts:
        if reason != budgets.UNHEALTHY:
            return self
        consumers = defaultdict(list)
        for pool, node_names in self.consumers.items():
            consumers[pool] = [name for name in node_names if name not in self.not_ready[pool]]
        return _NodeCounts(
            self.nodes, self.disrupting, self.disrupting, consumers, defaultdict(list)
        )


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
    scan, eligible = _filter_available(ctx, scan, ordered, lambda _: reason)
    if not ctx.follows_karpenter:
        scan, eligible = _exclude(scan, eligible, find_in_other_domains(eligible, scan.method))
    scan, eligible = _filter_job_limits(ctx, scan, eligible)
    if not _is_limited(ctx, eligible):
        return scan, eligible
    blocked = _BudgetTracker(ctx, already_selected).admit(eligible, scan.method, lambda _: reason)
    return _exclude(scan, eligible, blocked)


def filter_individually_allowed(
    ctx: DisruptionContext,
    scan: CandidateScan,
    ordered: Sequence[Candidate],
    get_reason: Callable[[Candidate], str],
) -> tuple[CandidateScan, tuple[Candidate, ...]]:
    """Return the nodes that budgets allow individually. The others get a verdict.

    No budget is consumed, so a node that cannot be removed does not block another.
    """
    scan, eligible = _filter_available(ctx, scan, ordered, get_reason)
    if not _is_limited(ctx, eligible):
        return scan, eligible
    tracker = _BudgetTracker(ctx)
    blocked = {
        candidate.node.uid: verdict
        for candidate in eligible
        if (verdict := tracker.check(candidate, scan.method, get_reason(candidate))) is not None
    }
    return _exclude(scan, eligible, blocked)


def find_over_budget(
    ctx: DisruptionContext,
    command: Disruption,
    nodes: Sequence[Candidate],
    method: Method,
    get_reason: Callable[[Candidate], str],
) -> tuple[Verdict, ...]:
    """Return verdicts for those of the command's ``nodes`` that budgets no longer allow.

    Its other nodes consume budgets first, unless it has excluded them.
    """
    if mixed := find_in_other_domains(nodes, method):  # An empty node may have gained a pod.
        return tuple(mixed.values())
    if not _is_limited(ctx, nodes):
        return ()
    own = {candidate.node.name for candidate in nodes}.union(command.status.excluded)
    marked = ctx.view.nodes_in(command.name) if command.name else ()
    tracker = _BudgetTracker(ctx, ignored={n.name for n in marked if n.name in own})
    return tuple(tracker.admit(nodes, method, get_reason).values())


def get_allowed_disruptions(
    ctx: DisruptionContext, nodes: Sequence[Candidate], get_reason: Callable[[Candidate], str]
) -> dict[str, int]:
    """Return the allowed disruptions for each of these nodes' NodePools with a budget."""
    if not _is_limited(ctx, nodes):
        return {}
    tracker, allowed = _BudgetTracker(ctx), dict[str, int]()
    for node in nodes:
        reason = get_reason(node)
        if (limit := tracker.get_allowed(node.node_pool, reason).max_nodes) is not None:
            remaining = limit - tracker.counts.for_reason(reason).unavailable[node.node_pool.name]
            allowed[node.node_pool.name] = max(remaining, allowed.get(node.node_pool.name, 0))
    return allowed


def get_budget_counts(ctx: DisruptionContext, node_pool: str, reason: str = "") -> tuple[int, int]:
    """Return a NodePool's node count and how many of them consume its budgets."""
    totals = _count_nodes(ctx).for_reason(reason)
    return totals.nodes[node_pool], totals.unavailable[node_pool]


def get_next_allowed_time(
    ctx: DisruptionContext, candidate: Candidate, reason: str
) -> datetime | None:
    """Return when the budgets next allow removing the node if no other node changes, or None."""
    nodes, in_use = get_budget_counts(ctx, candidate.node_pool.name, reason)
    in_use = 0 if is_exempt(ctx, candidate) else in_use
    return budgets.get_next_allowed_time(
        candidate.node_pool, reason, nodes or 1, in_use, ctx.moment.wall
    )


def describe_use(ctx: DisruptionContext, node_pool: str, reason: str) -> str:
    """Count and name the nodes that consume a NodePool's budgets."""
    consumers = _count_nodes(ctx).for_reason(reason).consumers[node_pool]
    return f"{len(consumers)} disrupted now" + (f": {format_names(consumers)}" if consumers else "")


def list_not_ready(ctx: DisruptionContext, node_pool: str) -> list[str]:
    """Return the nodes that consume a NodePool's budgets although nothing is removing them."""
    return _count_nodes(ctx).not_ready[node_pool]


def describe_not_ready(node_names: Sequence[str]) -> str:
    """Name the NotReady nodes that consume a budget, and the remedy."""
    if len(node_names) == 1:
        (name,) = node_names
        return f"node {name} is NotReady, so repair it, or run kubectl delete node {name}"
    return f"nodes {format_names(node_names)} are NotReady, so repair or delete them"


def is_free_to_remove(candidate: Candidate) -> bool:
    """Return whether the node already counts as unavailable, or never provided any capacity."""
    return not candidate.node.is_ready or not (candidate.node.is_initialized or candidate.pods)


def is_exempt(ctx: DisruptionContext, candidate: Candidate) -> bool:
    """Return whether the node may go although other nodes have used up the budget."""
    if not is_free_to_remove(candidate):
        return False
    ready = find_condition(candidate.node.status.conditions, "Ready")
    is_recent = ready is not None and ctx.moment.is_recent(ready.last_transition_time, RECOVERY_S)
    # The nodes of a zone that is down come back together, possibly in the middle of their drain.
    return not (
        candidate.pods and (is_recent or zone_outage.get_zone(candidate.node) in ctx.outages)
    )


class _BudgetTracker:
    def __init__(
        self,
        ctx: DisruptionContext,
        selected: Iterable[Candidate] = (),
        *,
        ignored: Collection[str] = (),
    ) -> None:
        self._ctx = ctx
        self.counts = _count_nodes(ctx, ignored)
        self._allowed_cache: dict[tuple[str, str], AllowedDisruptions] = {}
        for candidate in selected:
            self._consume(candidate)

    def check(self, candidate: Candidate, method: Method, reason: str) -> Verdict | None:
        settings, name = self._ctx.view.settings, candidate.node_pool.name
        counts = self.counts.for_reason(reason)
        allowed = self.get_allowed(candidate.node_pool, reason)
        in_use = 0 if is_exempt(self._ctx, candidate) else counts.unavailable[name]
        if allowed.max_nodes is not None and in_use >= allowed.max_nodes:
            return self._build_exhausted_verdict(candidate, method, allowed, counts)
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

    def admit(
        self, ordered: Iterable[Candidate], method: Method, get_reason: Callable[[Candidate], str]
    ) -> dict[str, Verdict]:
        """Let the nodes consume budgets in turn. Return a verdict, by UID, for each that cannot."""
        blocked = {}
        for candidate in ordered:
            if verdict := self.check(candidate, method, get_reason(candidate)):
                blocked[candidate.node.uid] = verdict
            else:
                self._consume(candidate)
        return blocked

    def _consume(self, candidate: Candidate) -> None:
        self.counts.unavailable[candidate.node_pool.name] += not is_free_to_remove(candidate)
        self.counts.disrupting[candidate.node_pool.name] += 1

    def _build_exhausted_verdict(
        self, candidate: Candidate, method: Method, allowed: AllowedDisruptions, counts: _NodeCounts
    ) -> Verdict:
        """Name the nodes that use the budget. If waiting does not help, publish an event."""
        name, reason = candidate.node_pool.name, Reason.BUDGET_EXHAUSTED
        if not allowed.max_nodes:
            return reject_candidate(candidate, method, reason, allowed.message)
        message = f"{allowed.message}; {counts.unavailable[name]} disrupted now"
        if len(not_ready := counts.not_ready[name]) >= allowed.max_nodes:
            message += f"; {describe_not_ready(not_ready)}"
            return block_candidate(candidate, method, RemovalRejection(reason, message))
        if consumers := counts.consumers[name]:
            message += f", including {format_names(consumers)}"
        return reject_candidate(candidate, method, reason, message)

    def get_allowed(self, node_pool: NodePool, reason: str) -> AllowedDisruptions:
        key = (node_pool.name, reason)
        if key not in self._allowed_cache:
            # A percentage must also allow a removal in a pool none of whose nodes is initialized.
            nodes, now = self.counts.nodes[node_pool.name] or 1, self._ctx.moment.wall
            self._allowed_cache[key] = budgets.get_allowed(node_pool, reason, nodes, now)
        return self._allowed_cache[key]


def _is_limited(ctx: DisruptionContext, ordered: Iterable[Candidate]) -> bool:
    settings = ctx.view.settings
    if (settings.max_disrupted_nodes, settings.max_disrupted_nodes_per_provisioner) != (None, None):
        return True
    return any(budgets.has_budgets(candidate.node_pool) for candidate in ordered)


def _filter_available(
    ctx: DisruptionContext,
    scan: CandidateScan,
    ordered: Sequence[Candidate],
    get_reason: Callable[[Candidate], str],
) -> tuple[CandidateScan, tuple[Candidate, ...]]:
    is_optional = ordered and scan.method not in EVENTUAL_METHODS
    outage = zone_outage.explain_hold(ctx.outages) if is_optional else None
    timing = None if ctx.follows_karpenter else ctx.drain_timing

    excluded = {
        c.node.uid: verdict
        for c in ordered
        if (
            verdict := _check_mode(ctx, scan, c)
            or (block_candidate(c, scan.method, outage) if outage else None)
            or (timing and timing.check(c, scan.method, get_reason(c)))
            or _check_rollout(ctx, scan, c)
            or ctx.locks.check(c, scan.method)
        )
    }
    return _exclude(scan, ordered, excluded)


def _filter_job_limits(
    ctx: DisruptionContext, scan: CandidateScan, ordered: tuple[Candidate, ...]
) -> tuple[CandidateScan, tuple[Candidate, ...]]:
    """The nodes of a command share the retries that a Job has left."""
    cache = ctx.candidate_cache
    work = ((candidate, cache.get_work_pods(candidate.node.name)) for candidate in ordered)
    excluded = {
        candidate.node.uid: reject_candidate(candidate, scan.method, Reason.RUNNING_WORK, message)
        for candidate, message in cache.running_work.find_over_job_limits(work)
    }
    return _exclude(scan, ordered, excluded)


def _exclude(
    scan: CandidateScan, ordered: Sequence[Candidate], verdicts: Mapping[str, Verdict]
) -> tuple[CandidateScan, tuple[Candidate, ...]]:
    remaining = tuple(candidate for candidate in ordered if candidate.node.uid not in verdicts)
    return scan.with_verdicts(verdicts), remaining


def _check_rollout(
    ctx: DisruptionContext, scan: CandidateScan, candidate: Candidate
) -> Verdict | None:
    needs_capacity = candidate.pods or candidate.node_pool.is_static
    state = ctx.rollouts.get(candidate.node_pool.name) if needs_capacity else None
    if state is None or (held := state.rejection) is None:
        return None
    if state.stage is rollout.Stage.HALTED and rollout.passes_halt(scan.method, candidate):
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


def _count_nodes(ctx: DisruptionContext, ignored: Collection[str] = ()) -> _NodeCounts:
    """Count nodes. Those named in ``ignored`` do not count as being disrupted."""
    view, observed = ctx.view, ctx.assumed_removed
    if observed:
        observed &= observe_mode.get_assumed_draining(view, ctx.moment)
    totals = _NodeCounts(Counter(), Counter(), Counter(), defaultdict(list), defaultdict(list))
    for node in view.all(NODES).values():
        node_claim = view.node_claim_for_node(node)
        if node_claim is not None and node_claim.is_gone:
            continue
        is_rebooting = node_claim is not None and node_claim.is_rebooting(ctx.moment)
        is_counted = node.is_initialized or node.disruption or is_rebooting
        if not is_counted or not is_managed_node(view, node):
            continue  # A node that is not initialized counts only while it is being disrupted.
        node_pool = node.node_pool_name
        totals.nodes[node_pool] += node.is_initialized
        is_disrupting = node.is_deleting or (node_claim is not None and node_claim.is_deleting)
        is_disrupting = is_disrupting or node.name in observed or bool(node.disruption)
        is_disrupting = is_disrupting or is_rebooting or node.has_taint(names.KARPENTER_DISRUPTED)
        is_disrupting = is_disrupting and node.name not in ignored
        totals.disrupting[node_pool] += is_disrupting
        if is_disrupting or (node.is_initialized and not node.is_ready):
            totals.unavailable[node_pool] += 1
            insort(totals.consumers[node_pool], node.name)
            if not is_disrupting:
                insort(totals.not_ready[node_pool], node.name)
    return totals
