"""Corrects the forecast of a deadline for failing nodes and launches, which no hold shows."""

from msgspec.structs import replace

from unmoor.analysis.diagnosis.failure import find_failure
from unmoor.analysis.diagnosis.launches import find_replacement_failure
from unmoor.analysis.plan.build import PlanDraft
from unmoor.analysis.plan.schema import DeadlineObstacle, DeadlineStatus, PlanRollout
from unmoor.drain.deadlines import rollout_deadline
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.kinds import NODE_POOLS
from unmoor.model.moment import Moment
from unmoor.model.state.snapshot import View
from unmoor.policy.forecast.estimate import Control


def correct_deadline(
    view: View, moment: Moment, pool: NodePool, deadline: DeadlineStatus
) -> DeadlineStatus:
    if not deadline.is_met:
        return deadline
    failure = find_failure(view, moment, pool) or find_replacement_failure(view, moment, pool)
    if failure is None:
        return deadline
    nodes = (node for node in view.present_nodes() if node.node_pool_name == pool.name)
    late = sorted(node.name for node in nodes if rollout_deadline.get_deadline(view, node))
    obstacle = DeadlineObstacle(Control.HALT, failure.cause, failure.remedy)
    return replace(deadline, is_met=False, late_nodes=tuple(late), obstacles=(obstacle,))


def correct_plan(draft: PlanDraft) -> PlanDraft:
    """The plan itself assumes that every replacement succeeds."""
    if not draft.document.rollouts:
        return draft
    view = draft.initial.with_running_commands().freeze()
    pools = {pool.display_name: pool for pool in view.sorted(NODE_POOLS)}

    def correct(found: PlanRollout) -> PlanRollout:
        if not found.deadline:
            return found
        deadline = correct_deadline(view, draft.initial.moment, pools[found.pool], found.deadline)
        return replace(found, deadline=deadline)

    rollouts = tuple(map(correct, draft.document.rollouts))
    return draft._replace(document=replace(draft.document, rollouts=rollouts))
