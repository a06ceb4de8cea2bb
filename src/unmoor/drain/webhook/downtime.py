"""Measures the downtime that follows an eviction which a workload could not spare.

The webhook admits such an eviction with ``--observe``, and when its table gives way. The times are
in memory, so a change of leader ends the measurement. The metrics rise with every step, and the
event follows at the end.
"""

from typing import NamedTuple

from unmoor.drain.facts.availability import ADMITTED_S
from unmoor.drain.facts.floor import compute_floor
from unmoor.drain.pdbs.pdb_checks import get_pdbs
from unmoor.drain.surges import surge
from unmoor.drain.workloads import deployments, workload_health
from unmoor.drain.workloads.workload_health import Workload
from unmoor.drain.workloads.workload_health.resolution import resolve_controller
from unmoor.model import kinds
from unmoor.model.core.meta import Ref
from unmoor.model.core.pod import Pod
from unmoor.model.duration import format_duration
from unmoor.model.moment import HOUR, Moment
from unmoor.model.state.observations import QueryKind
from unmoor.model.state.snapshot import View
from unmoor.steps.effects import MetricSample
from unmoor.steps.step import Step, join, report_step
from unmoor.steps.verdict import Method, Reason, Verdict

MAX_MEASURED_S = HOUR
POLL_S = 1.0


class Loss(NamedTuple):
    """A workload that loses a pod, the ready pods that it should keep, and the event's object."""

    workload: Workload
    floor: int
    subject: Ref


class Memory(NamedTuple):
    """The measurement up to the last step, and what that step saw."""

    at: float
    ready: int
    below_floor_s: float = 0.0
    down_s: float = 0.0


def find_loss(view: View, pod: Pod) -> Loss | None:
    adopter = surge.find_adopter(view, pod) if pod.is_released else None
    workload = resolve_controller(view, adopter) if adopter else None
    if (workload := workload or workload_health.get_workload(view, pod)) is None:
        return None
    floor = min(compute_floor(workload, get_pdbs(view, pod)), count_ready(view, workload))
    stateful_set = view.get(kinds.STATEFUL_SETS, workload.name, workload.namespace)
    if stateful_set and stateful_set.uid not in workload.controller_uids:
        stateful_set = None
    owner = deployments.get_deployment(view, pod) or stateful_set or pod
    return Loss(workload, floor, kinds.object_ref(owner))


def count_ready(view: View, workload: Workload) -> int:
    """A released pod serves although its workload no longer owns it."""
    deployment = view.get(kinds.DEPLOYMENTS, workload.name, workload.namespace)
    if deployment is not None and workload.can_surge:
        return surge.count_serving_with_released(view, deployment)
    return workload.count_serving(view)


def reconcile(view: View, key: str, memory: Memory | None, moment: Moment) -> Step[Memory]:
    """Follow the workload named ``key`` until it has reached its floor again."""
    seen = view.observation(QueryKind.EVICTION_BELOW_FLOOR, key)
    if seen is None or not isinstance(loss := seen.result, Loss):
        return Step()
    ready = count_ready(view, loss.workload)
    earlier = memory or Memory(moment.mono, ready)
    elapsed_s = moment.mono - earlier.at
    below_floor_s = elapsed_s if earlier.ready < loss.floor else 0.0
    down_s = 0.0 if earlier.ready else elapsed_s
    now = Memory(moment.mono, ready, earlier.below_floor_s + below_floor_s, earlier.down_s + down_s)
    metrics = (
        MetricSample("webhook_below_floor_seconds_total", value=below_floor_s),
        MetricSample("webhook_downtime_seconds_total", value=down_s),
    )
    is_below = ready < loss.floor and moment.mono < seen.at.after(MAX_MEASURED_S)
    # The view may not show the admitted eviction yet.
    awaits_eviction = not now.below_floor_s and moment.mono < seen.at.after(ADMITTED_S)
    if is_below or awaits_eviction:
        return Step(memory=now, wake_at=moment.after(POLL_S), metrics=metrics)
    return join(_report(loss, now), Step(metrics=metrics)) if now.below_floor_s else Step()


def _report(loss: Loss, measured: Memory) -> Step[Memory]:
    below, down = (format_duration(round(s)) for s in (measured.below_floor_s, measured.down_s))
    message = f"after an eviction, {loss.workload} was below its floor of {loss.floor} for {below}"
    if measured.down_s:
        message += f", and had no ready pod for {down}"
    if measured.ready < loss.floor:
        message += "; it has not recovered, so check its pods"
    verdict = Verdict(
        subject=loss.subject,
        method=Method.EVICTION,
        reason=Reason.EVICTION_NOT_HELD,
        message=message,
        event="EvictionDowntime",
        is_warning=True,
        is_blocking=False,
    )
    return report_step(verdict)
