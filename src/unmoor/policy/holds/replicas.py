"""Holds the nodes of a workload that cannot spare a ready pod."""

from collections.abc import Iterator
from functools import partial

from unmoor.drain import decision
from unmoor.drain.context import MoveContext
from unmoor.drain.facts import failing_successors, last_replica
from unmoor.drain.facts.floor import describe_workload
from unmoor.drain.facts.pod_facts import GivenFacts
from unmoor.drain.messages import rulings
from unmoor.drain.pod_move import PodMove
from unmoor.drain.table import MoveAction
from unmoor.drain.workloads.workload_health import StartFailure
from unmoor.model.core.pod import Pod
from unmoor.model.karpenter.node_claim import CLAIM_DRIFTED
from unmoor.model.moment import Moment
from unmoor.model.state.snapshot import View
from unmoor.policy.drift import rollout
from unmoor.policy.holds.types import HoldContext
from unmoor.policy.types import Candidate
from unmoor.steps.verdict import Ends, Hold, Reason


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
        move = _decide(ctx, moves, pod)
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


def _decide(ctx: HoldContext, moves: MoveContext, pod: Pod) -> PodMove:
    view, given = ctx.view, GivenFacts(earlier_failure=_find_rollout_failure(ctx, moves, pod))
    move = decision.decide(moves, pod, given)
    failure = moves.successors.get_failure(pod) if move.reason is Reason.PODS_CANNOT_START else None
    if failure and failure.pull_node:
        return rulings.explain_failure(move, view, pod, name_halted_pool(view, failure, ctx.moment))
    return move


def _find_rollout_failure(ctx: HoldContext, moves: MoveContext, pod: Pod) -> StartFailure | None:
    """A rollout goes on despite one failing workload, but leaves its pods."""
    view = ctx.view
    pool = view.node_pool(moves.drain.node.node_pool_name)
    if pool is None or not failing_successors.may_keep(moves, pod):
        return None
    find_failing = partial(rollout.find_failing_workloads, view, pool, ctx.moment)
    failing = ctx.get_cached((_find_rollout_failure, pool.name), find_failing)
    cause = failing.get(describe_workload(view, pod))
    return StartFailure(cause) if cause else None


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
