"""Finds the *partners* of a StatefulSet: those that must not lack a pod while it moves one.

They have the same controller, or the same labels for the name and the instance of an application.
Labels are weaker evidence of a shared quorum, so such a partner does not hold a drain for ever.
"""

from unmoor.drain.context import MoveContext
from unmoor.drain.facts import availability
from unmoor.drain.workloads import workload_health
from unmoor.drain.workloads.workload_health import Workload
from unmoor.drain.workloads.workload_health.resolution import have_same_controller
from unmoor.engine.pods.replacement import get_owner
from unmoor.model.core.pod import Pod
from unmoor.model.moment import MINUTE, add_seconds

BROKEN_S = 10 * MINUTE


def list_with_partners(ctx: MoveContext, workload: Workload) -> list[Workload]:
    """Return the workload, and then the partners that can hold it."""
    partners = workload_health.list_partners(ctx.view, workload)
    are_single = all(each.desired == 1 for each in (workload, *partners))
    return [
        workload,
        *(
            partner
            for partner in partners
            if not _is_out_of_service(ctx, partner, are_single=are_single)
            or have_same_controller(ctx.view, workload, partner)
        ),
    ]


def _is_out_of_service(ctx: MoveContext, partner: Workload, *, are_single: bool) -> bool:
    """Single replicas are rarely a quorum, and one without room may have to await the node."""
    view = ctx.view
    unready = [pod for pod in partner.list_unready(view) if not pod.is_terminal]
    if not unready or not all(
        _is_broken(ctx, pod) or (are_single and pod.is_unschedulable) for pod in unready
    ):
        return False
    return not any(
        pod in ctx.evicting or availability.is_being_evicted(view, pod, ctx.moment)
        for pod in partner.list_serving(view)
    )


def _is_broken(ctx: MoveContext, pod: Pod) -> bool:
    """A pod that was created during the drain may be the successor of one that it evicted.

    One without room may be left from an earlier drain, unless it is as old as its StatefulSet.
    """
    if pod.is_deleting or (ctx.drain.started and pod.created_at >= ctx.drain.started):
        return False
    owner = get_owner(ctx.view, pod) or pod
    if pod.is_unschedulable and pod.created_at > add_seconds(owner.created_at, BROKEN_S):
        return False
    return ctx.moment.since_s(workload_health.get_failed_at(pod)) >= BROKEN_S
