"""Selects the nodes that are due for replacement, and take no new pods while their work finishes.

Otherwise a stream of Jobs or of protected pods would keep a node for ever. A waiting node has a
NoSchedule taint until a command removes it. It uses no disruption budget, since its pods keep
running, but only ``unmoor.maxWaitingRatio`` of a pool's nodes wait at once. The nodes of a gang
count as one. One node that is due for repair waits in addition, since its deadline starts with the
taint and the cap must not put it off for ever.

A node starts to wait only if its pods are all that holds it. In particular, the taint must not send
pods to the nodes of a template that has halted its rollout. A node with a protected pod that is not
expected to end gets the taint only if it is due for repair.
"""

from collections.abc import Iterable, Iterator, Sequence
from itertools import islice
from math import ceil, inf
from typing import NamedTuple

from msgspec.structs import replace

from unmoor.drain.deadlines import forced_drain
from unmoor.drain.facts import pod_protection
from unmoor.model import names, resources
from unmoor.model.core import taint
from unmoor.model.core.node import Node
from unmoor.model.formatting import pluralize
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.kinds import NODES
from unmoor.model.moment import HOUR, Moment, rfc3339
from unmoor.model.quantity import QuantityError
from unmoor.model.state.snapshot import View
from unmoor.policy import do_not_disrupt, max_wait
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.drift import rollout
from unmoor.policy.holds import local_data, table
from unmoor.policy.holds.find import find_holds
from unmoor.policy.holds.types import HoldContext
from unmoor.policy.jobs import running_work
from unmoor.policy.methods import registry as methods_registry
from unmoor.policy.methods.registry import MethodSpec
from unmoor.policy.modes import observe_mode
from unmoor.policy.provisioning.resource_usage import compute_usage
from unmoor.policy.replacement import gangs, rolling_replacement
from unmoor.policy.schedules import allowed_times
from unmoor.policy.selection import eligibility
from unmoor.policy.types import Candidate, CandidateResult, CandidateScan
from unmoor.steps.verdict import EVENTUAL_METHODS, FORCING_METHODS, Ends, Reason, Verdict

SETTING = "unmoor.maxWaitingRatio"
MIN_HORIZON_S = 72 * HOUR
"""A protected pod is awaited for ``unmoor.maxWait``, but a short one must not starve its node."""
AWAITED_REASONS = frozenset({Reason.RUNNING_WORK, Reason.DO_NOT_EVICT})
_TOLERATED_REASONS = AWAITED_REASONS | {Reason.PDB_BLOCKED, Reason.NOMINATED}


class WaitingNode(NamedTuple):
    """``awaited`` is empty once the pods have finished and the node only awaits its command."""

    candidate: Candidate
    spec: MethodSpec
    awaited: tuple[Verdict, ...]


def select_nodes(ctx: DisruptionContext) -> dict[str, WaitingNode]:
    """Return the nodes that should have the taint, by name."""
    view, by_pool = ctx.view, dict[str, dict[str, WaitingNode]]()
    if view.settings.apply_only:
        return {}
    for spec in methods_registry.select_methods(EVENTUAL_METHODS):
        if not (view.settings.max_waiting_ratio or _is_cap_exempt(spec)):
            continue
        for found in _find_waiting(ctx, spec):
            node = found.candidate.node
            by_pool.setdefault(node.node_pool_name, {}).setdefault(node.name, found)
    selected: dict[str, WaitingNode] = {}
    for pool, waiting in by_pool.items():
        ordered = sorted(waiting, key=lambda name: _rank(ctx, waiting[name]))
        for first in islice((name for name in ordered if _is_cap_exempt(waiting[name].spec)), 1):
            selected[first] = waiting[first]
        for first in islice(
            (name for name in ordered if name not in selected), _get_cap(view, pool)
        ):
            # A gang's nodes go together, so they must also wait together.
            group = (first, *gangs.list_linked_nodes(ctx, waiting[first].candidate))
            selected |= {name: waiting[name] for name in group if name in waiting}
    return selected


def find_changes(
    ctx: DisruptionContext, verdicts: Iterable[Verdict] = ()
) -> tuple[list[WaitingNode], list[Node]]:
    """Return the nodes that must get the taint, and those that must lose it.

    ``verdicts`` are from this pass. A node whose pods turn out to fit nowhere else does not go, so
    it takes pods again. A node in a command keeps its taint, in case the command is cancelled.
    """
    stuck = {
        verdict.subject.name
        for verdict in verdicts
        if verdict.method in EVENTUAL_METHODS
        and verdict.reason in {Reason.PODS_UNSCHEDULABLE, Reason.NODE_POOL_CONSTRAINT}
    }
    selected = {
        n: found for n, found in select_nodes(ctx).items() if found.awaited or n not in stuck
    }
    stale = (n for n in ctx.candidate_cache.nodes if n.is_waiting and n.name not in selected)
    return (
        [found for found in selected.values() if not found.candidate.node.is_waiting],
        [node for node in stale if not (node.is_deleting or node.disruption)],
    )


def has_waiting_nodes(view: View) -> bool:
    return any(node.is_waiting for node in view.all(NODES).values())


def with_taint(node: Node, moment: Moment | None) -> Node:
    """Return the node as it starts to wait at ``moment``, or stops to if that is None."""
    taints = tuple(t for t in node.spec.taints if t.key != names.WAITING)
    if moment is not None:
        taints += (replace(taint.WAITING, time_added=moment.wall.replace(microsecond=0)),)
    return replace(node, spec=replace(node.spec, taints=taints))


def _is_cap_exempt(spec: MethodSpec) -> bool:
    """A method that takes one node of a pool at a time may have that node wait beyond the cap."""
    return spec.rolling_method is not None and spec.rolling_method.is_serial


def _get_cap(view: View, pool: str) -> int:
    nodes = len(view.present_node_claims(pool))
    # Rounding first keeps a product such as 0.07 * 100, which is just above 7, from becoming 8.
    return ceil(round(view.settings.max_waiting_ratio * nodes, 6))


def _find_waiting(ctx: DisruptionContext, spec: MethodSpec) -> Iterator[WaitingNode]:
    assert spec.rolling_method is not None, spec.method
    cache, found, results = ctx.candidate_cache, dict[str, WaitingNode](), []
    condition = spec.rolling_method.condition
    for node in eligibility.select_nodes(cache, spec.method):
        claim = cache.get_node_claim(node)
        if claim is None or (condition and not claim.has(condition)):
            continue
        result = eligibility.evaluate_node(cache, node, spec.method, spec.should_disrupt)
        blockers = [verdict for verdict in result.verdicts if verdict.is_blocking]
        awaited = tuple(verdict for verdict in blockers if verdict.reason in AWAITED_REASONS)
        is_tolerated = all(
            verdict.reason in _TOLERATED_REASONS
            or max_wait.LIMITED_BY in verdict.evidence
            or local_data.ENDS_WITH_WORK in verdict.evidence
            for verdict in blockers
        )
        if is_tolerated and (awaited or node.is_waiting):
            waiting = WaitingNode(cache.candidates[node.name], spec, awaited)
            if _may_wait(ctx, waiting):
                found[node.name] = waiting
                results.append(CandidateResult(result.verdict, waiting.candidate))
    yield from (found[name] for name in screen(ctx, spec, results))


def screen(
    ctx: DisruptionContext, spec: MethodSpec, results: Iterable[CandidateResult]
) -> list[str]:
    """Name the candidates for which the method as a whole is not on hold.

    A node that only waits for another command counts, or its own wait would restart.
    """
    scan = CandidateScan(spec.method, tuple(results))
    screened = spec.screen(ctx, scan).results if scan.results else ()
    kept = (r for r in screened if r.candidate or r.verdict.reason is Reason.REPAIR_QUEUED)
    return [result.verdict.subject.name for result in kept]


def _may_wait(ctx: DisruptionContext, found: WaitingNode) -> bool:
    view, now = ctx.view, ctx.moment.wall
    node, pool = found.candidate.node, found.candidate.node_pool
    if not running_work.is_enabled(view, pool):
        return False
    if observe_mode.get_observe_reason(view, found.spec.method, pool):
        return False
    is_halted = (state := ctx.rollouts.get(pool.name)) and state.stage is rollout.Stage.HALTED
    if is_halted and not rollout.passes_halt(found.spec.method, found.candidate):
        return False
    # The taint cannot bring such a removal closer, and would only leave the node idle. New pods are
    # still kept off an unhealthy node, provided that its pool can make up for the capacity.
    is_unhealthy = found.spec.method not in FORCING_METHODS
    if _is_open_ended(ctx, found) and not (is_unhealthy and _can_grow(view, pool, node)):
        return False
    nodes, reason = len(view.present_node_claims(pool.name)), found.spec.budget_reason
    allowed_at = allowed_times.get_next_allowed_time(pool, reason(found.candidate), nodes, 0, now)
    if allowed_at is None or node.is_waiting:
        return allowed_at is not None
    holds = HoldContext.for_pass(ctx, found.spec.method)
    closed = find_holds(holds, found.candidate, table.select("pod-windows"))
    # Windows that are never open together must not keep the node's wait from starting.
    return allowed_at <= now and all(hold.ends is not Ends.AT_TIME for hold in closed)


def _is_open_ended(ctx: DisruptionContext, found: WaitingNode) -> bool:
    """Return whether a protected pod is not expected to finish, such as one of a Deployment."""
    candidate = found.candidate
    running = (pod for pod in candidate.pods if not pod.is_deleting)
    return bool(found.awaited) and any(
        not _is_expected_to_end(ctx, protected)
        for protected in do_not_disrupt.find_protected_pods(
            ctx.view, candidate, running, ctx.moment
        )
    )


def _is_expected_to_end(ctx: DisruptionContext, protected: pod_protection.ProtectedPod) -> bool:
    """A notebook or a streaming job can look like a Job and never end, so age counts too."""
    limit_s, pod = ctx.view.settings.max_wait_s, protected.pod
    horizon_s = inf if limit_s is None else max(limit_s, MIN_HORIZON_S)
    if protected.until and (protected.until - ctx.moment.wall).total_seconds() <= horizon_s:
        return True
    age_s = ctx.moment.since_s(pod.status.start_time or pod.created_at)
    return pod.runs_to_completion and age_s <= horizon_s


def _can_grow(view: View, pool: NodePool, node: Node) -> bool:
    if pool.is_static or not pool.spec.limits:
        return not pool.is_static
    usage = compute_usage(view, pool.name)
    try:
        limits, size = map(resources.parse_resources, (pool.limits, node.status.capacity))
    except QuantityError:
        return False
    has_room = all(usage.capacity.get(n, 0) + size.get(n, 0) <= limits[n] for n in limits)
    return has_room and (pool.max_nodes is None or usage.nodes < pool.max_nodes)


def _rank(ctx: DisruptionContext, found: WaitingNode) -> tuple[object, ...]:
    """Put first the nodes whose wait ends, so that the others cannot use up the cap for ever."""
    node, rolling = found.candidate.node, found.spec.rolling_method
    assert rolling is not None, found.spec.method
    return (
        _is_open_ended(ctx, found),
        forced_drain.get_grace_period_s(ctx.view, node) is None,
        not node.is_waiting,
        rolling_replacement.get_sort_key(node, found.candidate.node_claim, rolling),
    )


def describe_start(view: View, found: WaitingNode, moment: Moment) -> str:
    end = _describe_end(view, with_taint(found.candidate.node, moment))
    return (
        f"node {found.candidate.node.name} takes no new pods, and {found.spec.method} removes it "
        f"when its running work has finished{end}: {found.awaited[0].cause}"
    )


def describe_state(ctx: DisruptionContext, node: Node) -> str:
    """Return whether a node takes new pods while it waits, or "" if it does not wait."""
    view, found = ctx.view, select_nodes(ctx).get(node.name)
    if node.is_waiting:
        since = running_work.get_tainted_since(node)
        return (
            f"the taint {names.WAITING} has kept new pods away"
            f"{f' since {rfc3339(since)}' if since else ''}, and the node goes when its running "
            f"work has finished{_describe_end(view, node)}"
        )
    if found is None:
        return ""
    others = _list_waiting(view, node.node_pool_name)
    has_exempt = any(_is_due_for_exempt_method(ctx, found.candidate.node_pool, n) for n in others)
    is_exempt = _is_cap_exempt(found.spec) and not has_exempt
    if is_exempt or len(others) - has_exempt < _get_cap(view, node.node_pool_name):
        return f"it is due to get the taint {names.WAITING}, which keeps new pods away"
    return (
        f"it still takes new pods, because its pool already has "
        f"{pluralize(len(others), 'waiting node')}; raise {SETTING} to let more wait at once"
    )


def _is_due_for_exempt_method(ctx: DisruptionContext, pool: NodePool, node: Node) -> bool:
    claim = ctx.view.node_claim_for_node(node)
    return claim is not None and any(
        not spec.should_disrupt(Candidate(node, claim, pool, ()), ctx.moment).is_blocking
        for spec in filter(_is_cap_exempt, methods_registry.METHODS)
    )


def _list_waiting(view: View, pool: str) -> Sequence[Node]:
    nodes = (node for node in view.all(NODES).values() if node.is_waiting)
    return [n for n in nodes if n.node_pool_name == pool and not (n.is_deleting or n.disruption)]


def _describe_end(view: View, node: Node) -> str:
    end = running_work.get_wait_end(view, node)
    return f", or at {rfc3339(end)} at the latest" if end else ""
