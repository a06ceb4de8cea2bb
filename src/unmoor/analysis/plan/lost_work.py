"""Describes the running work that a command waits for, interrupts or cuts off."""

from collections.abc import Iterable, Iterator, Sequence

from unmoor.analysis.plan.forced_drains import HeldPod
from unmoor.analysis.plan.projection import Projection
from unmoor.analysis.plan.schema import PlanRisk, RiskKind
from unmoor.drain import pods
from unmoor.drain.deadlines import drain_deadline, forced_drain
from unmoor.drain.workloads import pod_groups
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.duration import format_duration
from unmoor.model.formatting import pluralize
from unmoor.policy.jobs import running_work
from unmoor.policy.types import Command

LONG_GRACE_S = 300


def find_awaited_pods(
    view: Projection, command: Command, nodes: Iterable[Node]
) -> Iterator[HeldPod]:
    """Yield the pods that are already terminating, and the work that a forced drain waits for."""
    work, moment = running_work.RunningWork(view, view.moment), view.moment
    for node in nodes:
        counted = pods.filter_counted(
            view.pods_on(node.name), moment, pods.get_stuck_timeouts(view)
        )
        yield from (_describe_terminating(view, node, pod) for pod in counted if pod.is_deleting)
        if forced_drain.is_forced(view, node, command.method, view.moment.wall) and any(
            work.find_holds(node, counted, command.method)
        ):
            yield HeldPod(
                max(drain_deadline.get_allowed_duration_s(view, node, moment) or 0, 0), None
            )


def _describe_terminating(view: Projection, node: Node, pod: Pod) -> HeldPod:
    name, now = "/".join(pod.key), view.moment.wall
    left_s = max(((pod.stops_by or now) - now).total_seconds(), 0.0)
    message = f"it is terminating with {format_duration(round(left_s))} of its grace period left"
    if cut_s := running_work.get_cut_off_s(view, node, pod, view.moment):
        message += f", and the drain deadline ends it {format_duration(round(cut_s))} early"
        return HeldPod(left_s - cut_s, PlanRisk(RiskKind.CUT_OFF, name, message))
    risk = PlanRisk(RiskKind.LONG_GRACE, name, f"{message}, and the drain waits")
    return HeldPod(left_s, risk if left_s >= LONG_GRACE_S else None)


def describe_restart(view: Projection, pod: Pod) -> str:
    age_s = (
        round(max(view.moment.since_s(pod.status.start_time), 0)) if pod.status.start_time else 0
    )
    lost = f"{format_duration(age_s)} of work" if age_s else "its work"
    return f"it runs to completion, so it loses {lost} and starts again"


def find_broken_gangs(view: Projection, evicted: Sequence[Pod]) -> Iterator[PlanRisk]:
    """Yield one risk for each gang that loses a pod."""
    work = running_work.RunningWork(view, view.moment)
    by_gang: dict[pod_groups.Gang, list[Pod]] = {}
    for pod in evicted:
        if (gang := pod_groups.get_group(pod)) and work.list_members(pod):
            by_gang.setdefault(gang, []).append(pod)
    for gang, lost in by_gang.items():
        size = pluralize(len(work.list_members(lost[0])), "pod")
        message = f"{gang} loses {len(lost)} of its {size}, so all of them may restart"
        yield PlanRisk(RiskKind.GANG_RESTARTS, "/".join(lost[0].key), message)
