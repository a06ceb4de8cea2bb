"""Describes the deadline and the blockers of a rollout, for a plan and for ``rollout status``."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from datetime import datetime

from unmoor.analysis.plan import deadline_obstacles
from unmoor.analysis.plan.schema import (
    BlockerPod,
    BlockerWorkload,
    DeadlineStatus,
)
from unmoor.analysis.surge_advice import offer_surges
from unmoor.drain.deadlines import rollout_deadline
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.moment import add_seconds
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.forecast import deadlines
from unmoor.policy.forecast.blockers import BlockingPod, list_blockers
from unmoor.policy.forecast.estimate import RolloutEstimate
from unmoor.policy.forecast.node_holds import NodeHolds, index_holds, list_due_nodes, may_last
from unmoor.policy.methods import drift
from unmoor.policy.replacement.rolling_replacement import find_unremovable
from unmoor.steps.verdict import Hold, Method, Scope, Verdict


def list_drifted_nodes(ctx: DisruptionContext, verdicts: Iterable[Verdict]) -> list[NodeHolds]:
    """Return the drifted nodes with their holds, and with what a search's ``verdicts`` add.

    A search skips the nodes that wait for a canary or a budget. Those that have a deadline get its
    quick check here, so that a pod which fits nowhere is known before its turn.
    """
    candidates = ctx.candidate_cache.candidates.values()
    urgent = [c for c in candidates if rollout_deadline.get_deadline(ctx.view, c.node)]
    unremovable = find_unremovable(ctx, drift.ROLLING_METHOD, urgent)
    return list_due_nodes(ctx, Method.DRIFT, (*unremovable.values(), *verdicts))


def describe_deadline(
    ctx: DisruptionContext, pool: NodePool, due: Iterable[NodeHolds], estimate: RolloutEstimate
) -> DeadlineStatus | None:
    """Return None if no node of the pool has a deadline."""
    if (found := deadlines.forecast(ctx, estimate)) is None:
        return None
    if not found.late:
        return DeadlineStatus(found.at, True, (), ())
    obstacles = deadline_obstacles.find_obstacles(ctx, pool, index_holds(due), found.late)
    return DeadlineStatus(found.at, False, found.late, tuple(obstacles))


def describe_blockers(
    ctx: DisruptionContext,
    pool: NodePool,
    due: Iterable[NodeHolds],
    estimate: RolloutEstimate | None,
) -> Iterator[BlockerWorkload]:
    """Yield the workloads that keep the pool's drifted nodes, in the order of their namespaces."""
    own = [offer_surges(ctx, node) for node in due if node.candidate.node_pool.name == pool.name]
    held, in_pool = (
        index_holds(own),
        {n.name for n in ctx.candidate_cache.nodes if n.node_pool_name == pool.name},
    )
    for workload, blocking in list_blockers(ctx, own).items():
        pods = tuple(
            _describe_pod(found, _find_move(ctx, found, held, estimate))
            for found in blocking
            if found.method is Method.DRIFT and found.pod.node_name in in_pool
        )
        if pods:
            kind, _, key = workload.partition(" ")
            namespace, _, name = key.partition("/")
            moves = [pod.moves_at for pod in pods if pod.moves_at]
            moves_at = min(moves) if len(moves) == len(pods) else None
            yield BlockerWorkload(namespace, kind, name, moves_at, pods)


def _describe_pod(found: BlockingPod, moves_at: datetime | None) -> BlockerPod:
    hold = found.hold
    return BlockerPod(
        name=found.pod.name,
        node=found.pod.node_name,
        reason=hold.reason,
        message=hold.full_cause,
        remedy=hold.remedy,
        protected_until=hold.until and hold.until.replace(microsecond=0),
        limited_by=found.limited_by,
        moves_at=moves_at and moves_at.replace(microsecond=0),
    )


def _find_move(
    ctx: DisruptionContext,
    found: BlockingPod,
    held: Mapping[str, Sequence[Hold]],
    estimate: RolloutEstimate | None,
) -> datetime | None:
    """Return when the last hold of the pod's node has ended and its turn has come."""
    holds = (found.hold, *held.get(found.pod.node_name, ()))
    if any(may_last(hold) and not (hold.until and hold.scope is Scope.NODE) for hold in holds):
        return None
    ends = [hold.until for hold in holds if hold.until]
    if estimate and (turn := estimate.turns.get(found.pod.node_name)):
        ends.append(add_seconds(ctx.moment.wall, turn.start_s))
    return max(ends, default=None)
