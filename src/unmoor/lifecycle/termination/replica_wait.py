"""Delays the eviction of pods that a workload cannot spare, such as its last ready replica.

``policy.pod_moves.last_replica`` decides which pods wait for another replica, and ``held_drains``
which ones stay even after that wait. This module times and reports it. The timers are in memory,
so a restart can lengthen a wait but never cuts it short.
"""

from __future__ import annotations

from collections.abc import Sequence
from datetime import datetime

import msgspec

from unmoor.lifecycle.effects import MetricSample
from unmoor.lifecycle.step import Step
from unmoor.lifecycle.termination import eviction
from unmoor.lifecycle.termination.eviction import Memory
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.disruption import MovedOwner
from unmoor.model.kinds import object_ref
from unmoor.model.moment import Moment
from unmoor.model.state.snapshot import View
from unmoor.policy.disruption.workloads import held_drains
from unmoor.policy.pod_moves import last_replica, workload_health
from unmoor.policy.pod_moves.last_replica import SETTING
from unmoor.policy.pod_moves.workload_health import Workload
from unmoor.policy.termination import reclaim
from unmoor.policy.termination.drain import DrainPlan
from unmoor.policy.verdict import EVENTUAL_METHODS, Method, Reason, Verdict


class VoluntaryDrain(msgspec.Struct, frozen=True):
    """A drain that can wait. ``left_s`` is the time until its deadline, if it has one.

    ``purpose`` is the disruption method for which the node is drained, or "" if there is none.
    """

    node: Node
    method: Method
    moved: Sequence[MovedOwner]
    left_s: float | None
    started: datetime | None = None
    purpose: str = ""

    @property
    def is_optional(self) -> bool:
        """No saving justifies an outage, so such a drain is cancelled or stalls instead."""
        return bool(self.purpose) and self.purpose not in EVENTUAL_METHODS


def keep_last_replicas(
    view: View, drain: VoluntaryDrain, plan: DrainPlan, memory: Memory, moment: Moment
) -> tuple[DrainPlan, Step[Memory]]:
    """Return the plan without the pods that must wait, and a step that reports them."""
    node, may_wait = drain.node, [p for p in plan.to_evict if _may_wait(view, drain, memory, p)]
    found = held_drains.find_held_pods(view, node, may_wait, drain.purpose, drain.moved, moment)
    held = {kept.pod.uid: kept for kept in found}
    kept_since, timed_out = dict(memory.kept_since), set(memory.wait_timed_out)
    waiting, verdicts, metrics = set[str](), list[Verdict](), list[MetricSample]()
    for pod in may_wait:
        if (kept := held.get(pod.uid)) and kept.failure:
            waiting.add(pod.uid)
            message = kept.rejection.message
            verdict = _report(drain, pod, kept.workload, Reason.PODS_CANNOT_START, message)
            verdicts.append(msgspec.structs.replace(verdict, is_warning=not kept.is_new))
            continue
        if (workload := last_replica.find_kept_workload(view, pod, drain.moved, moment)) is None:
            continue
        if pod.uid not in kept_since:
            kept_since[pod.uid] = moment.mono
            metrics.append(MetricSample("last_replica_waits_total"))
        if last_replica.is_replacement_delayed(view, workload, moment):
            kept_since[pod.uid] = moment.mono
        start = last_replica.get_start_time(view, pod, drain.moved)
        waited_s = moment.mono - kept_since[pod.uid]
        is_due = waited_s >= workload_health.get_timeout_s(view, SETTING, start.limit_s)
        if not is_due or kept or drain.is_optional:
            waiting.add(pod.uid)
            message = last_replica.describe_wait(view, pod, workload, start)
            verdict = _report(drain, pod, workload, Reason.LAST_REPLICA, message)
            verdicts.append(msgspec.structs.replace(verdict, is_warning=is_due))
        elif pod.uid not in timed_out:
            timed_out.add(pod.uid)
            limit = workload_health.describe_timeout(view, SETTING, start)
            verdicts.append(_report_timeout(drain, pod, workload, limit))
            metrics.append(MetricSample("last_replica_timeouts_total"))
    memory = msgspec.structs.replace(
        memory, kept_since=kept_since, wait_timed_out=frozenset(timed_out)
    )
    step = Step(memory=memory, verdicts=tuple(verdicts), metrics=tuple(metrics))
    due = tuple(pod for pod in plan.to_evict if pod.uid not in waiting)
    return msgspec.structs.replace(plan, to_evict=due), step


def _may_wait(view: View, drain: VoluntaryDrain, memory: Memory, pod: Pod) -> bool:
    """Pods that keep returning must be evicted together, so only an optional drain holds them."""
    is_urgent = drain.left_s is not None and drain.left_s <= pod.grace_s + reclaim.MARGIN_S
    return not is_urgent and (drain.is_optional or not eviction.is_returning(view, memory, pod))


def _report(
    drain: VoluntaryDrain, pod: Pod, workload: Workload, reason: Reason, message: str
) -> Verdict:
    return Verdict(
        subject=object_ref(drain.node),
        method=drain.method,
        reason=reason,
        message=message,
        evidence={"pod": "/".join(pod.key), "owner": str(workload), "setting": SETTING},
        event="AwaitingReadyReplica",
        is_warning=reason is not Reason.LAST_REPLICA,
        also_publish_on=(object_ref(pod),),
    )


def _report_timeout(drain: VoluntaryDrain, pod: Pod, workload: Workload, limit: str) -> Verdict:
    message = (
        f"evicting pod {'/'.join(pod.key)} although no other replica of {workload} became ready on "
        f"a node that stays within {limit}; check its other pods, raise {SETTING}, or add a PDB"
    )
    verdict = _report(drain, pod, workload, Reason.LAST_REPLICA_TIMEOUT, message)
    return msgspec.structs.replace(verdict, event="ReadyReplicaTimeout", is_blocking=False)
