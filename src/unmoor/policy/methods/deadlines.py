"""Selects the nodes whose deadline must be announced, and those whose wait has lost its cause.

The start of a wait stays on the node for as long as the node is due, so that one cause after
another cannot prolong it. Only a pause restarts the wait, because a paused node takes new work.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence

from unmoor.model import names
from unmoor.model.core.meta import with_meta
from unmoor.model.core.node import Node
from unmoor.model.moment import Moment, rfc3339
from unmoor.model.state.snapshot import View
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.drain import max_wait
from unmoor.policy.methods import registry as methods_registry
from unmoor.policy.methods import waiting
from unmoor.policy.modes import observe_mode, pause
from unmoor.policy.modes.modes import get_mode
from unmoor.policy.types import Candidate, CandidateResult
from unmoor.policy.verdict import EVENTUAL_METHODS, Reason, Verdict

_PROTECTIONS = frozenset({Reason.DO_NOT_DISRUPT, Reason.DO_NOT_EVICT})


def find_started(ctx: DisruptionContext, verdicts: Iterable[Verdict]) -> list[tuple[Node, Verdict]]:
    """Return the nodes that start to wait, each with the first of this pass's verdicts for that."""
    limited = [verdict for verdict in verdicts if max_wait.LIMITED_BY in verdict.evidence]
    started: dict[str, tuple[Node, Verdict]] = {}
    for spec in methods_registry.select_methods(EVENTUAL_METHODS):
        results: dict[str, CandidateResult] = {}
        for verdict in (verdict for verdict in limited if verdict.method is spec.method):
            candidate = ctx.candidate_cache.candidates[verdict.subject.name]
            if _must_announce(ctx, candidate, verdict):
                results.setdefault(candidate.node.name, CandidateResult(verdict, candidate))
        for name in waiting.screen(ctx, spec, results.values()):
            node = ctx.candidate_cache.candidates[name].node
            started.setdefault(name, (node, results[name].verdict))
    return [*started.values()]


def _must_announce(ctx: DisruptionContext, candidate: Candidate, verdict: Verdict) -> bool:
    # A terminationGracePeriod can be short, so for running work it starts only with the taint
    # that keeps new work away. The event of that taint announces the deadline.
    has_period = verdict.evidence[max_wait.LIMITED_BY] != max_wait.SETTING
    return not (
        (has_period and verdict.reason is Reason.RUNNING_WORK)
        or max_wait.get_valid_start(candidate.node, ctx.moment.wall)
        or _is_paused(ctx, candidate.node)
        or observe_mode.get_observe_reason(ctx.view, verdict.method, candidate.node_pool)
    )


def find_kept(verdicts: Sequence[Verdict]) -> dict[str, Verdict]:
    """Return the nodes that a local volume keeps without a deadline, each with a verdict for that.

    A user who has protected a node already knows that it stays.
    """
    protected = {v.subject.name for v in verdicts if v.reason in _PROTECTIONS}
    kept = (v for v in reversed(verdicts) if max_wait.KEPT_CLAIM in v.evidence)
    return {v.subject.name: v for v in kept if v.subject.name not in protected}


def find_stale(ctx: DisruptionContext) -> Iterator[Node]:
    """Yield the nodes that have the start of a wait, but are paused, not due or without a limit."""
    for node in ctx.candidate_cache.nodes:
        if names.WAITING_SINCE not in node.metadata.annotations or node.is_deleting:
            continue
        has_limit = max_wait.get_limit_s(ctx.view, node) is not None
        if not has_limit or not _is_due(ctx, node) or _is_paused(ctx, node):
            yield node


def _is_paused(ctx: DisruptionContext, node: Node) -> bool:
    pool = ctx.view.node_pool(node.node_pool_name)
    return bool(pause.explain_pause(ctx.view, node, pool, ctx.moment))


def _is_due(ctx: DisruptionContext, node: Node) -> bool:
    view = ctx.view
    claim, pool = ctx.candidate_cache.get_node_claim(node), view.node_pool(node.node_pool_name)
    if claim is None or pool is None or get_mode(view.identity).check_disruption(view, pool):
        return False
    return any(
        not spec.should_disrupt(Candidate(node, claim, pool), ctx.moment).is_blocking
        for spec in methods_registry.select_methods(EVENTUAL_METHODS)
    )


def with_start(node: Node, moment: Moment) -> Node:
    start = {names.WAITING_SINCE: rfc3339(moment.wall)}
    return with_meta(node, annotations=node.metadata.annotations | start)


def describe_deadline(view: View, node: Node, verdict: Verdict, moment: Moment) -> str:
    """Return the announcement for a node that starts to wait now."""
    deadline = max_wait.get_deadline(view, node, moment.wall) or moment.wall
    windows = "its pool's windows" if verdict.reason is Reason.POD_WINDOW else "windows"
    return (
        f"{verdict.method} waits for node {node.name} until {rfc3339(deadline)}, and then replaces "
        f"it within budgets, {windows} and PDBs: {verdict.body}"
    )
