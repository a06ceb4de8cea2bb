"""Holds the nodes of a workload that cannot spare a ready pod."""

from collections.abc import Iterator
from functools import partial

from unmoor.model.core.pod import Pod
from unmoor.model.karpenter.node_claim import CLAIM_DRIFTED
from unmoor.model.moment import Moment
from unmoor.model.state.snapshot import View
from unmoor.policy.drift import rollout
from unmoor.policy.holds.types import HoldContext
from unmoor.policy.pod_moves import (
    decision,
    failing_successors,
    last_replica,
)
from unmoor.policy.pod_moves.floor import describe_workload
from unmoor.policy.pod_moves.types import (
    MoveAction,
    MoveContext,
    PodMove,
)
from unmoor.policy.types import Candidate
from unmoor.policy.verdict import Ends, Hold, Reason
from unmoor.policy.workloads import workload_health
from unmoor.policy.workloads.workload_health import StartFailure, Workload


def check(ctx: HoldContext, candidate: Candidate) -> Iterator[Hold]:
    """Report each workload that cannot spare its pods on the node, once."""
    settings = ctx.view.settings
    if not settings.checks_workload_health and settings.last_replica_wait_s is None:
        return  # No workload has a floor, and no failure keeps a pod.
    cache, moves = ctx.cache, ctx.build_move_context(candidate)
    if not moves.sharing_volumes and cache.has_complete_owners(candidate.node.name):
        return
    reported = set[str]()
    for pod in candidate.pods:
        if cache.successors.has_all_replicas(pod) and pod.uid not in moves.sharing_volumes:
            continue
        workload = last_replica.get_protected_workload(ctx.view, pod)
        if workload is None or not reported.isdisjoint(workload.controller_uids):
            continue
        move = _apply_rollouts(ctx, moves, pod, workload)
        if (
            move.action is MoveAction.KEEP
            and move.reason
            and move.reason is not Reason.SURGE_BLOCKED
        ):
            reported.update(workload.controller_uids)
            yield Hold(
                move.reason,
                move.cause,
                move.remedy,
                Ends.WITH_CAUSE,
                evidence={"pod": "/".join(pod.key), "owner": str(workload)},
                pods=(pod.key,),
                # Another replica may become ready while the replacements launch.
                may_wait=not move.is_warning,
            )


def _apply_rollouts(ctx: HoldContext, moves: MoveContext, pod: Pod, workload: Workload) -> PodMove:
    """Decide on the pod. A rollout goes on despite one failing workload, but leaves its pods."""
    view, move = ctx.view, decision.decide_before_drain(moves, pod)
    if move.reason is Reason.PODS_CANNOT_START:
        if (failure := moves.successors.get_failure(pod)) and failure.pull_node:
            return failing_successors.keep(
                pod, workload, name_halted_pool(view, failure, ctx.moment)
            )
        return move
    pool = view.node_pool(moves.drain.node.node_pool_name)
    if not (
        pool and workload_health.is_serving(view, pod) and failing_successors.may_keep(moves, pod)
    ):
        return move
    find_failing = partial(rollout.find_failing_workloads, view, pool, ctx.moment)
    failing = ctx.get_cached((_apply_rollouts, pool.name), find_failing)
    cause = failing.get(describe_workload(view, pod))
    return failing_successors.keep(pod, workload, StartFailure(cause)) if cause else move


def name_halted_pool(view: View, failure: StartFailure, moment: Moment) -> StartFailure:
    """Point to the template if an image cannot be pulled on a new node of a halted rollout.

    The pod is kept all the same. An image that has left its registry also fails only on new nodes,
    and halts a rollout in the same way.
    """
    node = view.node(failure.pull_node)
    claim = view.node_claim_for_node(node) if node else None
    if claim is None or claim.has(CLAIM_DRIFTED):
        return failure
    pool = view.node_pool(claim.node_pool_name)
    if pool is None or not rollout.find_halt(view, pool, moment):
        return failure
    return failure._replace(
        cause=f"{failure.cause} on the new node {failure.pull_node} of {pool.display_name}, "
        "whose rollout is halted",
        remedy=f"fix the template of {pool.display_ref} if its new nodes cannot pull images; "
        f"otherwise {failure.remedy}",
    )
