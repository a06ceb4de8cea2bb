"""Delays the eviction of a workload's last ready replica, for a limited time.

``policy.termination.last_replica`` decides which pods wait. This module times and reports the wait.
The timers are in memory, so a restart can lengthen a wait but never cuts it short.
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
from unmoor.policy.termination import last_replica, reclaim
from unmoor.policy.termination.drain import DrainPlan
from unmoor.policy.termination.last_replica import SETTING
from unmoor.policy.verdict import Method, Reason, Verdict
from unmoor.policy.workload_health import Workload


class VoluntaryDrain(msgspec.Struct, frozen=True):
    """A drain that can wait. ``left_s`` is the time until its deadline, if it has one."""

    node: Node
    method: Method
    moved: Sequence[MovedOwner]
    left_s: float | None
    started: datetime | None = None


def keep_last_replicas(
    view: View, drain: VoluntaryDrain, plan: DrainPlan, memory: Memory, moment: Moment
) -> tuple[DrainPlan, Step[Memory]]:
    """Return the plan without the pods that must wait, and a step that reports them.

    Pods that keep returning to the node do not wait, since they must be evicted together.
    """
    wait_s = view.settings.last_replica_wait_s
    if wait_s is None:
        return plan, Step(memory=memory)
    kept_since, timed_out = dict(memory.kept_since), set(memory.wait_timed_out)
    due, verdicts, metrics = [], [], []
    for pod in plan.to_evict:
        is_urgent = drain.left_s is not None and drain.left_s <= pod.grace_s + reclaim.MARGIN_S
        is_exempt = is_urgent or eviction.is_returning(view, memory, pod)
        workload = None if is_exempt else last_replica.find_kept_workload(view, pod, drain.moved)
        if workload is None:
            due.append(pod)
            continue
        if pod.uid not in kept_since:
            kept_since[pod.uid] = moment.mono
            metrics.append(MetricSample("last_replica_waits_total"))
        if moment.mono < kept_since[pod.uid] + wait_s:
            verdicts.append(_waiting_verdict(drain, pod, workload, wait_s))
            continue
        due.append(pod)
        if pod.uid not in timed_out:
            timed_out.add(pod.uid)
            verdicts.append(_timeout_verdict(drain, pod, workload, wait_s))
            metrics.append(MetricSample("last_replica_timeouts_total"))
    memory = msgspec.structs.replace(
        memory, kept_since=kept_since, wait_timed_out=frozenset(timed_out)
    )
    step = Step(memory=memory, verdicts=tuple(verdicts), metrics=tuple(metrics))
    return msgspec.structs.replace(plan, to_evict=tuple(due)), step


def _waiting_verdict(drain: VoluntaryDrain, pod: Pod, workload: Workload, wait_s: float) -> Verdict:
    return Verdict(
        subject=object_ref(drain.node),
        method=drain.method,
        reason=Reason.LAST_REPLICA,
        message=last_replica.describe_wait(pod, workload, wait_s),
        evidence={"pod": "/".join(pod.key), "owner": str(workload), "setting": SETTING},
        event="AwaitingReadyReplica",
        also_publish_on=(object_ref(pod),),
    )


def _timeout_verdict(drain: VoluntaryDrain, pod: Pod, workload: Workload, wait_s: float) -> Verdict:
    return Verdict(
        subject=object_ref(drain.node),
        method=drain.method,
        reason=Reason.LAST_REPLICA_TIMEOUT,
        message=(
            f"evicting pod {pod.namespace}/{pod.name} although no other replica of {workload} "
            f"became ready on a node that stays within {wait_s:g}s; check its other pods, raise "
            f"{SETTING}, or add a PDB"
        ),
        evidence={"pod": "/".join(pod.key), "owner": str(workload), "setting": SETTING},
        event="ReadyReplicaTimeout",
        is_warning=True,
        is_blocking=False,
        also_publish_on=(object_ref(pod),),
    )
