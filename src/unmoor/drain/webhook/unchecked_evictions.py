"""Reports the evictions that took a workload below its floor without an answer from the table.

The API server admits an eviction if it cannot reach the webhook. It does not ask about excluded
namespaces and exempt users, and the webhook admits everything from a node that has opted out.
"""

from unmoor.drain.clients import drainers
from unmoor.drain.evictions import floor_losses
from unmoor.drain.facts.floor import get_workload_floor
from unmoor.drain.webhook import downtime, held_drains
from unmoor.model.core.pod import Pod
from unmoor.model.kinds import object_ref
from unmoor.model.state.snapshot import View
from unmoor.steps.step import Step, join, report_step
from unmoor.steps.verdict import Method, Reason, Verdict


def report(view: View, pod: Pod) -> Step[None]:
    """``pod`` is as it was before its eviction, which the view already shows."""
    node, floor = view.node(pod.node_name), get_workload_floor(view, pod)
    if not (pod.is_ready and node and floor and held_drains.is_drained_by_client(view, node)):
        return Step()
    if (ready := downtime.count_ready(view, floor.workload)) >= floor.pods:
        return Step()
    cause = (
        "its node has opted out of the webhook"
        if drainers.is_opted_out(node)
        else "the webhook was unreachable, had no leader, or leaves out its namespace or its client"
    )
    verdict = Verdict(
        subject=object_ref(pod),
        method=Method.EVICTION,
        reason=Reason.EVICTION_NOT_HELD,
        message=(
            f"the eviction of pod {'/'.join(pod.key)} left {floor.workload} below its floor of "
            f"{floor.pods}, with {ready} ready; it was not checked, because {cause}"
        ),
        event=floor_losses.EVENT,
        is_warning=True,
        is_blocking=False,
    )
    is_expected = floor_losses.goes_down_in_update(view, pod, floor.workload)
    metrics = () if is_expected else floor_losses.count(view, pod)
    return join(report_step(verdict), Step(metrics=metrics))
