"""Applies disruption budgets and concurrency limits to candidates.

A NodePool's budgets are based on its initialized nodes. Nodes that are deleted, in a command,
being rebooted by Karpenter or NotReady consume them. Nodes that are merely NotReady count neither
against the concurrency limits in the settings, nor against repair, which is there to replace them.
A node whose instance is terminating counts nowhere, as in Karpenter. A partly drained node counts
until its pods have moved.

Removing a node that serves no pods takes nothing more from its pool, so only a budget of zero keeps
it. Otherwise one dead node would use up a small budget and then be refused its own removal. That
exemption ends when the node recovers, so a command is checked again up to the drain of each node.
"""

from bisect import insort
from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from datetime import datetime
from functools import partial

import msgspec
from msgspec.structs import replace

from unmoor.drain.recovery import stall
from unmoor.model import names
from unmoor.model.core.meta import find_condition
from unmoor.model.core.node import Node
from unmoor.model.disruption import Disruption
from unmoor.model.formatting import format_names, pluralize
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.kinds import NODES
from unmoor.model.state import ownership
from unmoor.model.state.ownership import is_managed_node
from unmoor.model.state.snapshot import View
from unmoor.policy.budgets import budgets
from unmoor.policy.budgets.budgets import AllowedDisruptions
from unmoor.policy.context import concurrency
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.drift import rollout
from unmoor.policy.health import zone_outage
from unmoor.policy.holds import held_drains
from unmoor.policy.holds.types import HoldContext, Stage
from unmoor.policy.modes import observe_mode
from unmoor.policy.schedules import allowed_times
from unmoor.policy.schedules.drain_timing import find_in_other_domains
from unmoor.policy.shutdown.non_graceful import describe_lost_remedy, needs_rescue
from unmoor.policy.types import (
    Candidate,
    build_failure,
)
from unmoor.steps.verdict import Ends, Hold, Reason, Scope

RULE = "budgets"
_build = partial(Hold, omits_remedy=True, has_event=False, scope=Scope.POOL, rule=RULE)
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


def check_cluster(ctx: HoldContext) -> Iterator[Hold]:
    if ctx.view.settings.max_disrupted_nodes is not None:
        yield from filter(None, [_get_tracker(ctx).check_limits()])


def check_pool(ctx: HoldContext, pool: NodePool, reason: str) -> Iterator[Hold]:
    yield from filter(None, [_get_tracker(ctx).check(pool, reason)])


def check_node(ctx: HoldContext, candidate: Candidate) -> Iterator[Hold]:
    """A proposal checks each node by itself, whereas the nodes of a command share the budgets."""
    if (command := ctx.command) is None:
        pool, reason = candidate.node_pool, ctx.get_reason(candidate)
        if not _is_limited(ctx.state, [candidate]):
            return
        is_free = is_exempt(ctx.state, candidate)
        key = (check_node, pool.name, reason, is_free)
        hold = ctx.get_cached(key, lambda: _get_tracker(ctx).check(pool, reason, is_free=is_free))
    elif ctx.stage is not Stage.EVICTION or _has_recovered(command, candidate.node):
        hold = ctx.get_cached(check_node, lambda: _check_command(ctx, command)).get(
            candidate.node.uid
        )
    else:
        return
    if hold:
        yield hold


def admit(
    ctx: HoldContext,
    ordered: Sequence[Candidate],
    selected: Iterable[Candidate] = (),
    ignored: Collection[str] = (),
) -> Iterator[tuple[Candidate, Hold]]:
    """Let the nodes consume budgets in turn, after the ``selected``. Yield each one that cannot."""
    if not _is_limited(ctx.state, ordered):
        return
    tracker = _BudgetTracker(ctx.state, selected, ignored=ignored)
    for candidate in ordered:
        try:
            is_free = is_exempt(ctx.state, candidate)
            hold = tracker.check(candidate.node_pool, ctx.get_reason(candidate), is_free=is_free)
        except Exception as error:  # noqa: BLE001 - as in find_holds
            hold = build_failure(RULE, Scope.POOL, error)
        if hold:
            yield candidate, hold
        else:
            tracker.consume(candidate)


def _get_tracker(ctx: HoldContext) -> _BudgetTracker:
    return ctx.get_cached(_BudgetTracker, lambda: _BudgetTracker(ctx.state))


def _has_recovered(command: Disruption, node: Node) -> bool:
    """A drain that has begun goes on, unless its node needed no budget and has since recovered."""
    changed_at, since = node.ready_changed_at, command.status.phase_since
    return bool(node.is_ready and changed_at and since and changed_at > since)


def _check_command(ctx: HoldContext, command: Disruption) -> dict[str, Hold]:
    """Return a hold, by UID, for each of the command's nodes that budgets no longer allow.

    Its other nodes consume budgets first, unless it has excluded them.
    """
    view = ctx.view
    nodes = [
        c
        for c in ctx.nodes
        if _has_recovered(command, c.node) or not held_drains.has_begun(view, command, c.node)
    ]
    if mixed := find_in_other_domains(nodes, ctx.method):  # An empty node may have gained a pod.
        held = {
            uid: _build(v.reason, v.message, "", Ends.SOON, scope=Scope.NODE)
            for uid, v in mixed.items()
        }
    else:
        own = {candidate.node.name for candidate in nodes}.union(command.status.excluded)
        marked = view.nodes_in(command.name) if command.name else ()
        ignored = {node.name for node in marked if node.name in own}
        ignored.update(drain.node.name for drain in command.partial_drains)
        held = {c.node.uid: hold for c, hold in admit(ctx, nodes, ignored=ignored)}
    may_wait = bool(held) and ctx.stage is Stage.LAUNCHING and _is_freed_soon(view, command)
    return {uid: replace(hold, may_wait=may_wait) for uid, hold in held.items()}


def _is_freed_soon(view: View, command: Disruption) -> bool:
    """Return whether a node of the command's pools is being removed, as after an interruption.

    Waiting for that is better than throwing ready replacements away. A node that another command
    has only marked is not waited for, since that command may be waiting for this one.
    """
    pools = {node.node_pool_name for node in stall.list_remaining_nodes(view, command)}
    members = (node for node in view.present_nodes() if node.node_pool_name in pools)
    return any(
        ownership.is_being_removed(view, node)
        or node.has_drain_signal
        or node.has_taint(names.KARPENTER_DISRUPTED)
        for node in members
    )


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
    return allowed_times.get_next_allowed_time(
        candidate.node_pool, reason, nodes or 1, in_use, ctx.moment.wall
    )


def describe_use(ctx: DisruptionContext, node_pool: str, reason: str) -> str:
    """Count and name the nodes that consume a NodePool's budgets."""
    consumers = _count_nodes(ctx).for_reason(reason).consumers[node_pool]
    return f"{len(consumers)} disrupted now" + (f": {format_names(consumers)}" if consumers else "")


def list_not_ready(ctx: DisruptionContext, node_pool: str) -> list[str]:
    """Return the nodes that consume a NodePool's budgets although nothing is removing them."""
    return _count_nodes(ctx).not_ready[node_pool]


def describe_not_ready(view: View, node_names: Sequence[str]) -> str:
    """Name the NotReady nodes that consume a budget, and the remedy."""
    lost = next((node for node in map(view.node, node_names) if node and needs_rescue(node)), None)
    if len(node_names) == 1:
        (name,) = node_names
        remedy = f"repair it, or run kubectl delete node {name}"
        return f"node {name} is NotReady, so {describe_lost_remedy(lost) if lost else remedy}"
    remedy = f"start with {lost.name}: {describe_lost_remedy(lost)}" if lost else ""
    return f"nodes {format_names(node_names)} are NotReady, so {remedy or 'repair or delete them'}"


def is_free_to_remove(candidate: Candidate) -> bool:
    """Return whether the node already counts as unavailable, or never provided any capacity."""
    return not candidate.node.is_ready or not (candidate.node.is_initialized or candidate.pods)


def is_exempt(ctx: DisruptionContext, candidate: Candidate) -> bool:
    """Return whether the node may go although other nodes have used up the budget."""
    # The drains that use up the budget may be waiting for the very pods that are down on it.
    is_all_down = bool(candidate.pods) and not any(pod.is_ready for pod in candidate.pods)
    if is_all_down and rollout.is_bad_node(ctx.view, candidate.node):
        return True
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
        self._view, self._now = ctx.view, ctx.moment.wall
        counts = _count_nodes(ctx, ignored) if ignored else ctx.get_cached(_count_nodes)
        self.counts = replace(
            counts, unavailable=counts.unavailable.copy(), disrupting=counts.disrupting.copy()
        )
        self._allowed_cache: dict[tuple[str, str], AllowedDisruptions] = {}
        self._ends = ctx.get_cached(_new_end_cache)
        for candidate in selected:
            self.consume(candidate)

    def check(self, pool: NodePool, reason: str, *, is_free: bool = False) -> Hold | None:
        """Check for one more node. With ``is_free``, only a budget of zero holds it."""
        counts, allowed = self.counts.for_reason(reason), self.get_allowed(pool, reason)
        in_use = 0 if is_free else counts.unavailable[pool.name]
        if allowed.max_nodes is not None and in_use >= allowed.max_nodes:
            return self._build_exhausted(pool, reason, counts, in_use)
        return self.check_limits(pool.name)

    def check_limits(self, pool: str = "") -> Hold | None:
        settings, disrupting, nodes = self._view.settings, self.counts.disrupting, self.counts.nodes
        per_pool = settings.max_disrupted_nodes_per_provisioner if pool else None
        overall = settings.max_disrupted_nodes
        for key, value, size, count, scope in (
            (NODE_POOL_LIMIT_KEY, per_pool, nodes[pool], disrupting[pool], Scope.POOL),
            (CLUSTER_LIMIT_KEY, overall, nodes.total(), disrupting.total(), Scope.CLUSTER),
        ):
            if count >= (limit := budgets.scale_setting(value, size)):
                share = f" ({value})" if isinstance(value, str) else ""
                of = f" of {pool}" if scope is Scope.POOL else ""
                cause = (
                    f"{key}{share} allows disrupting {pluralize(int(limit), 'node')}{of} at once"
                )
                remedy, ends = "raise that setting", Ends.BY_USER
                if limit:
                    remedy, ends = (
                        f"{remedy}, or wait for the current disruptions to finish",
                        Ends.SOON,
                    )
                return _build(
                    Reason.CONCURRENCY_LIMIT,
                    cause,
                    remedy,
                    ends,
                    evidence={"setting": key},
                    detail=f"{count} disrupted now" if limit else "",
                    scope=scope,
                )
        return None

    def consume(self, candidate: Candidate) -> None:
        self.counts.unavailable[candidate.node_pool.name] += not is_free_to_remove(candidate)
        self.counts.disrupting[candidate.node_pool.name] += 1

    def _build_exhausted(
        self, pool: NodePool, reason: str, counts: _NodeCounts, in_use: int
    ) -> Hold:
        """Name the nodes that use the budget. If waiting does not help, publish an event."""
        name, allowed = pool.name, self.get_allowed(pool, reason)
        if (key := (name, reason, in_use)) not in self._ends:
            self._ends[key] = allowed_times.get_next_allowed_time(
                pool, reason, counts.nodes[name] or 1, in_use, self._now
            )
        build = partial(_build, Reason.BUDGET_EXHAUSTED, until=self._ends[key])
        remedy = f"raise the budget in {pool.terms.budgets}"
        cause = allowed.parts.cause
        if not allowed.max_nodes:
            ends = Ends.AT_TIME if self._ends[key] else Ends.BY_USER
            if correction := allowed.parts.remedy:  # The budget is invalid.
                return build(cause, correction, ends, omits_remedy=False)
            return build(cause, remedy, ends)
        detail = f"{counts.unavailable[name]} disrupted now"
        if len(not_ready := counts.not_ready[name]) >= allowed.max_nodes:
            detail += f"; {describe_not_ready(self._view, not_ready)}"
            return build(cause, remedy, Ends.WITH_CAUSE, detail=detail, has_event=True)
        if consumers := counts.consumers[name]:
            detail += f", including {format_names(consumers)}"
        return build(cause, remedy, Ends.SOON, detail=detail)

    def get_allowed(self, node_pool: NodePool, reason: str) -> AllowedDisruptions:
        key = (node_pool.name, reason)
        if key not in self._allowed_cache:
            # A percentage must also allow a removal in a pool none of whose nodes is initialized.
            nodes, now = self.counts.nodes[node_pool.name] or 1, self._now
            self._allowed_cache[key] = budgets.get_allowed(node_pool, reason, nodes, now)
        return self._allowed_cache[key]


def _new_end_cache(_: DisruptionContext) -> dict[tuple[str, str, int], datetime | None]:
    return {}


def _is_limited(ctx: DisruptionContext, ordered: Iterable[Candidate]) -> bool:
    settings = ctx.view.settings
    if (settings.max_disrupted_nodes, settings.max_disrupted_nodes_per_provisioner) != (None, None):
        return True
    return any(budgets.has_budgets(candidate.node_pool) for candidate in ordered)


def _count_nodes(ctx: DisruptionContext, ignored: Collection[str] = ()) -> _NodeCounts:
    """Count nodes. Those named in ``ignored`` do not count as being disrupted."""
    view, observed = ctx.view, ctx.assumed_removed
    if observed:
        observed &= observe_mode.get_assumed_draining(view, ctx.moment)
    started = (
        c for c in view.disruptions_with_partial_drains() if concurrency.has_started(view, c)
    )
    partly_drained = {drain.node.uid for command in started for drain in command.partial_drains}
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
        is_disrupting = (is_disrupting or node.uid in partly_drained) and node.name not in ignored
        totals.disrupting[node_pool] += is_disrupting
        if is_disrupting or (node.is_initialized and not node.is_ready):
            totals.unavailable[node_pool] += 1
            insort(totals.consumers[node_pool], node.name)
            if not is_disrupting:
                insort(totals.not_ready[node_pool], node.name)
    return totals
