"""Selects the nodes whose deadline must be announced, and the waits that have lost their cause.

A workload's wait ends when the workload has recovered. The wait for the node's other causes lasts
for as long as the node is due. A pause restarts all of them, because a paused node takes new work.
"""

from collections.abc import Iterable, Iterator, Sequence

from unmoor.drain.clients import waits
from unmoor.drain.clients.waits import Wait
from unmoor.drain.deadlines import forced_drain, rollout_deadline
from unmoor.model import names
from unmoor.model.core.meta import with_meta
from unmoor.model.core.node import Node
from unmoor.model.moment import Moment, rfc3339
from unmoor.model.state import pause
from unmoor.model.state.ownership import is_being_removed
from unmoor.model.state.snapshot import View
from unmoor.policy import max_wait
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.drift import rollout
from unmoor.policy.holds import deadline_ends, deadline_schedule, rollout_order, workload_waits
from unmoor.policy.methods import registry as methods_registry
from unmoor.policy.methods import waiting
from unmoor.policy.modes import observe_mode, preconditions
from unmoor.policy.types import Candidate, CandidateResult
from unmoor.steps.verdict import EVENTUAL_METHODS, Method, Reason, Verdict

_PROTECTIONS = frozenset({Reason.DO_NOT_DISRUPT, Reason.DO_NOT_EVICT})


def find_started(
    ctx: DisruptionContext, verdicts: Iterable[Verdict]
) -> list[tuple[Node, list[Verdict]]]:
    """Return the nodes that start to wait, each with this pass's first verdict for each cause."""
    limited = [verdict for verdict in verdicts if max_wait.LIMITED_BY in verdict.evidence]
    candidates = ctx.candidate_cache.candidates
    started: dict[str, list[Verdict]] = {}
    for spec in methods_registry.select_methods(EVENTUAL_METHODS):
        by_node: dict[str, dict[str, Verdict]] = {}
        for verdict in (verdict for verdict in limited if verdict.method is spec.method):
            name = verdict.subject.name
            if _must_announce(ctx, candidates[name], verdict):
                by_node.setdefault(name, {}).setdefault(_get_cause(verdict), verdict)
        found = {name: [*by_cause.values()] for name, by_cause in by_node.items()}
        results = [CandidateResult(first, candidates[name]) for name, (first, *_) in found.items()]
        for name in waiting.screen(ctx, spec, results):
            started.setdefault(name, found[name])
    return [(candidates[name].node, found) for name, found in started.items()]


def _get_cause(verdict: Verdict) -> str:
    return str(verdict.evidence[max_wait.CAUSE])


def _must_announce(ctx: DisruptionContext, candidate: Candidate, verdict: Verdict) -> bool:
    # A terminationGracePeriod can be short, so for running work it starts only with the taint
    # that keeps new work away. The event of that taint announces the deadline.
    has_period = verdict.evidence[max_wait.LIMITED_BY] != max_wait.SETTING
    node = candidate.node
    cause = _get_cause(verdict)
    is_stored = cause in waits.read(node) and waits.get_valid_start(node, ctx.moment.wall, cause)
    return not (
        (has_period and verdict.reason is Reason.RUNNING_WORK)
        or is_stored
        or _is_paused(ctx, node)
        or observe_mode.get_observe_reason(ctx.view, verdict.method, candidate.node_pool)
    )


def find_kept(verdicts: Sequence[Verdict]) -> dict[str, Verdict]:
    """Return the nodes that a local volume keeps without a deadline, each with a verdict for that.

    A user who has protected a node already knows that it stays.
    """
    protected = {v.subject.name for v in verdicts if v.reason in _PROTECTIONS}
    kept = (v for v in reversed(verdicts) if max_wait.KEPT_CLAIM in v.evidence)
    return {v.subject.name: v for v in kept if v.subject.name not in protected}


def find_stale(ctx: DisruptionContext) -> Iterator[tuple[Node, dict[str, str | None]]]:
    """Yield the nodes with waits that have lost their cause, and the annotations without those."""
    for node in ctx.candidate_cache.nodes:
        if not (announced := waits.read_announced(node)) or node.is_deleting:
            continue
        lasting = set(announced)
        has_limit = max_wait.get_limit_s(ctx.view, node) is not None
        if not has_limit or not _is_due(ctx, node) or _is_paused(ctx, node):
            lasting = set()
        elif not node.disruption:
            awaited = workload_waits.list_awaited_workloads(ctx.candidate_cache, node)
            lasting &= {waits.NODE, waits.ANY, *awaited}
        if stale := announced.keys() - lasting:
            kept = {cause: wait for cause, wait in waits.read(node).items() if cause not in stale}
            yield node, waits.build_annotations(node, kept)


def find_enforcements(ctx: DisruptionContext) -> Iterator[tuple[Node, str | None]]:
    """Yield the nodes whose protections give way now, each with its rollout's deadline.

    A node comes with None if they apply again, as after a pause, a halt or a later deadline.
    """
    view, now = ctx.view, ctx.moment.wall
    times = {} if ctx.follows_karpenter else deadline_schedule.get_times(view, ctx.moment)
    for node in ctx.candidate_cache.nodes:
        is_marked = names.ENFORCED_DEADLINE in node.metadata.annotations
        is_round_due = node.name in times and times[node.name] <= now
        if not (is_marked or is_round_due):
            continue
        applies = _is_due(ctx, node) and not _is_paused(ctx, node) and _may_drift_act(ctx, node)
        if applies and rollout_deadline.is_enforced(view, node):
            continue
        deadline = rollout_deadline.get_deadline(view, node)
        if deadline and applies and is_round_due:
            yield node, rfc3339(deadline)
        elif is_marked and not is_being_removed(view, node):
            yield node, None


def _may_drift_act(ctx: DisruptionContext, node: Node) -> bool:
    view, pool = ctx.view, ctx.view.node_pool(node.node_pool_name)
    if pool is None or view.settings.drift_enabled is False or view.settings.apply_only:
        return False
    is_observed = observe_mode.get_observe_reason(view, Method.DRIFT, pool)
    waits = not node.disruption and rollout_order.find_hold(ctx, pool)
    return not (is_observed or waits or rollout.find_halt(view, pool, ctx.moment))


def _is_paused(ctx: DisruptionContext, node: Node) -> bool:
    pool = ctx.view.node_pool(node.node_pool_name)
    return bool(pause.explain_pause(ctx.view, node, pool, ctx.moment))


def _is_due(ctx: DisruptionContext, node: Node) -> bool:
    view = ctx.view
    claim, pool = ctx.candidate_cache.get_node_claim(node), view.node_pool(node.node_pool_name)
    if claim is None or pool is None or preconditions.check_disruption(view, pool):
        return False
    return any(
        not spec.should_disrupt(Candidate(node, claim, pool), ctx.moment).is_blocking
        for spec in methods_registry.select_methods(EVENTUAL_METHODS)
    )


def build_annotations(
    node: Node, verdicts: Iterable[Verdict], moment: Moment
) -> dict[str, str | None]:
    """Return the changes that start the waits for the causes of these verdicts."""
    now = moment.wall.replace(microsecond=0)
    # The wait that an earlier release stored without a cause now gets these causes.
    kept = {c: wait for c, wait in waits.read(node).items() if c != waits.ANY or wait.asked_at}
    causes = map(_get_cause, verdicts)
    started = {cause: Wait(waits.get_valid_start(node, now, cause) or now) for cause in causes}
    return waits.build_annotations(node, kept | started)


def with_start(node: Node, verdicts: Iterable[Verdict], moment: Moment) -> Node:
    changed = node.metadata.annotations | build_annotations(node, verdicts, moment)
    return with_meta(node, annotations={k: v for k, v in changed.items() if v is not None})


def with_enforcement(node: Node, deadline: str | None) -> Node:
    others = {k: v for k, v in node.metadata.annotations.items() if k != names.ENFORCED_DEADLINE}
    added = {names.ENFORCED_DEADLINE: deadline} if deadline else {}
    return with_meta(node, annotations=others | added)


def describe_deadline(view: View, node: Node, verdict: Verdict, moment: Moment) -> str:
    """Return the announcement for a node that starts to wait now."""
    start = waits.get_valid_start(node, moment.wall, _get_cause(verdict)) or moment.wall
    deadline = max_wait.get_deadline(view, node, start) or moment.wall
    if gives_way_at := verdict.evidence.get(deadline_ends.GIVES_WAY_AT):
        return f"{verdict.method} waits for node {node.name} until {gives_way_at}: {verdict.body}"
    windows = "its pool's windows" if verdict.reason is Reason.POD_WINDOW else "windows"
    action = "replaces it"
    has_period = forced_drain.get_grace_period_s(view, node) is not None
    if not has_period and _get_cause(verdict) != waits.NODE:
        action = f"lets one pod of {_get_cause(verdict)} go below its floor"
    return (
        f"{verdict.method} waits for node {node.name} until {rfc3339(deadline)}, and then {action} "
        f"within budgets, {windows} and PDBs: {verdict.body}"
    )
