"""Which annotations keep a node from voluntary disruption, and until when?

| on | annotation | counts for |
|---|---|---|
| pod | ``karpenter.sh/do-not-evict: "true"`` | every node |
| pod | ``karpenter.sh/do-not-disrupt``: "true", or a duration from its start | every node |
| DaemonSet or static pod | the same | nodes of a NodePool |
| pod | cluster-autoscaler's ``safe-to-evict``: "false", "on-completion" | nodes of a node group |
| node | ``karpenter.sh/do-not-disrupt``: any value; in a NodePool "true" | every node |
| node | cluster-autoscaler's ``scale-down-disabled: "true"`` | nodes of a node group |

A NodePool's ``consolidateAfter`` is here as well: it protects for a time after each pod event.

Must not: look at disruption budgets.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextlib import suppress
from datetime import datetime

import msgspec

from unmoor.model import duration, names
from unmoor.model.machine import MACHINE_INITIALIZED, Machine
from unmoor.model.moment import Moment, later, rfc3339, utc
from unmoor.model.node import Node
from unmoor.model.pod import Pod
from unmoor.model.snapshot import View
from unmoor.policy.command import Candidate, refused
from unmoor.policy.verdict import Method, Reason, Verdict

POD_ANNOTATIONS = (names.DO_NOT_EVICT, names.DO_NOT_DISRUPT, names.SAFE_TO_EVICT)


class Protected(msgspec.Struct, frozen=True):
    """A pod, the annotation that protects it, and when that lapses (None: never)."""

    pod: Pod
    annotation: str
    until: datetime | None = None

    @property
    def remedy(self) -> str:
        """What ends the protection."""
        lapse = f", or wait until {rfc3339(self.until)}" if self.until else ""
        return f"remove it to allow this{lapse}"


def of_node(node: Node, machine: Machine) -> str:
    """Return the annotation that protects a node, "" when none does."""
    annotations, origin = node.metadata.annotations, machine.converted_from
    value = annotations.get(names.DO_NOT_DISRUPT)
    if value == names.TRUE or (value is not None and origin != names.FROM_NODE_POOL):
        return names.DO_NOT_DISRUPT
    is_disabled = annotations.get(names.SCALE_DOWN_DISABLED) == names.TRUE
    return names.SCALE_DOWN_DISABLED if is_disabled and origin == names.FROM_NODE_GROUP else ""


def of_pod(pod: Pod, moment: Moment, converted_from: str = "") -> Protected | None:
    """Return what protects a workload pod now. ``converted_from``: of its node's Provisioner."""
    if pod.is_do_not_evict:
        return Protected(pod, names.DO_NOT_EVICT)
    safe = pod.metadata.annotations.get(names.SAFE_TO_EVICT)
    if converted_from == names.FROM_NODE_GROUP and safe in {names.FALSE, "on-completion"}:
        return Protected(pod, names.SAFE_TO_EVICT)
    return _do_not_disrupt(pod, moment)


def of_pods(
    view: View, candidate: Candidate, blocking: Iterable[Pod], moment: Moment
) -> Iterator[Protected]:
    """Yield the protected pods of a node. ``blocking``: its pods that may block (``pods``)."""
    origin = candidate.provisioner.converted_from
    annotated = (pod for pod in blocking if pod.metadata.annotations)
    yield from filter(None, (of_pod(pod, moment, origin) for pod in annotated))
    if origin == names.FROM_NODE_POOL:
        for pod in view.pods_on(candidate.node.name):
            found = _do_not_disrupt(pod, moment)
            if found and pod.is_of_its_node and not (pod.is_terminal or pod.is_deleting):
                yield found


def is_timed(pod: Pod) -> bool:
    """True when the pod's protection may depend on the time."""
    return pod.metadata.annotations.get(names.DO_NOT_DISRUPT, names.TRUE) != names.TRUE


def _do_not_disrupt(pod: Pod, moment: Moment) -> Protected | None:
    """Spec 2.3, v1: a value that is neither "true" nor a positive duration is ignored."""
    value = pod.metadata.annotations.get(names.DO_NOT_DISRUPT)
    if value is None or (value != names.TRUE and _seconds(value) <= 0):
        return None
    if value == names.TRUE or pod.status.start_time is None:
        return Protected(pod, names.DO_NOT_DISRUPT)
    until = later(pod.status.start_time, _seconds(value))
    return Protected(pod, names.DO_NOT_DISRUPT, until) if moment.wall < until else None


def last_pod_event(machine: Machine, pods: Iterable[Pod] = ()) -> datetime | None:
    """Return the latest of the recorded pod event, the initialization and these pods' starts."""
    times = [machine.since(MACHINE_INITIALIZED), *(pod.status.start_time for pod in pods)]
    with suppress(KeyError, ValueError):
        times.append(
            utc(datetime.fromisoformat(machine.metadata.annotations[names.LAST_POD_EVENT]))
        )
    return max(filter(None, times), default=None)


def consolidate_after(candidate: Candidate, method: Method, moment: Moment) -> Verdict | None:
    """Return a refusal while ``consolidateAfter`` is running for a node, else None."""
    after = candidate.provisioner.metadata.annotations.get(names.CONSOLIDATE_AFTER, "")
    since = last_pod_event(candidate.machine, candidate.pods) if after else None
    if since is None or moment.wall >= (until := later(since, _seconds(after))):
        return None
    message = (
        f"the pods of node {candidate.node.name} changed less than consolidateAfter ({after}) "
        f"ago; it is left alone until {rfc3339(until)}"
    )
    left_s = (until - moment.wall).total_seconds()
    return refused(candidate, method, Reason.TTL_RUNNING, message, left_s=left_s)


def _seconds(text: str) -> float:
    try:
        return duration.parse(text)
    except duration.DurationError:
        return 0.0
