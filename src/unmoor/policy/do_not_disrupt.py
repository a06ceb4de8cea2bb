"""Annotations that protect a node from voluntary disruption.

| on | annotation | applies to |
|---|---|---|
| pod | ``karpenter.sh/do-not-evict: "true"`` | every node |
| pod | ``karpenter.sh/do-not-disrupt``: "true", or a duration from its start | every node |
| DaemonSet or static pod | the same | nodes of a NodePool |
| pod | cluster-autoscaler's ``safe-to-evict``: "false", "on-completion" | node groups |
| node | ``karpenter.sh/do-not-disrupt``: any value; in a NodePool "true" | every node |
| node | cluster-autoscaler's ``scale-down-disabled: "true"`` | node groups |

A NodePool's ``consolidateAfter`` also protects a node for a time after each pod event.
"""

from collections.abc import Iterable, Iterator
from datetime import datetime

from unmoor.drain.clients.waits import MAX_CLOCK_SKEW_S
from unmoor.drain.facts.pod_protection import ProtectedPod, check_do_not_disrupt, get_pod_protection
from unmoor.model import names
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.karpenter.api import Origin
from unmoor.model.karpenter.node_claim import CLAIM_INITIALIZED, NodeClaim
from unmoor.model.message import Message
from unmoor.model.moment import Moment, add_seconds, rfc3339
from unmoor.model.state.snapshot import View
from unmoor.policy.types import Candidate, reject_candidate
from unmoor.steps.verdict import Method, Reason, Verdict

POD_ANNOTATIONS = (names.DO_NOT_EVICT, names.DO_NOT_DISRUPT, names.SAFE_TO_EVICT)


def get_node_protection(node: Node, node_claim: NodeClaim) -> str:
    """Return the annotation that protects a node, "" when none does."""
    annotations, origin = node.metadata.annotations, node_claim.origin
    value = annotations.get(names.DO_NOT_DISRUPT)
    if value == names.TRUE or (value is not None and origin is not Origin.NODE_POOL):
        return names.DO_NOT_DISRUPT
    is_disabled = annotations.get(names.SCALE_DOWN_DISABLED) == names.TRUE
    return names.SCALE_DOWN_DISABLED if is_disabled and origin is Origin.NODE_GROUP else ""


def find_protected_pods(
    view: View, candidate: Candidate, workload_pods: Iterable[Pod], moment: Moment
) -> Iterator[ProtectedPod]:
    """Yield a node's protected pods.

    ``workload_pods`` are its pods that may block disruption. On a NodePool's node, DaemonSet and
    static pods are checked too.
    """
    origin = candidate.node_pool.origin
    annotated = (pod for pod in workload_pods if pod.metadata.annotations)
    yield from filter(None, (get_pod_protection(pod, moment, origin) for pod in annotated))
    if origin is Origin.NODE_POOL:
        for pod in view.pods_on(candidate.node.name):
            protected = check_do_not_disrupt(pod, moment)
            if protected and pod.is_daemon_or_static and not (pod.is_terminal or pod.is_deleting):
                yield protected


def get_last_pod_event(node_claim: NodeClaim) -> datetime | None:
    """Return the later of the claim's ``lastPodEventTime`` and its initialization."""
    times = node_claim.since(CLAIM_INITIALIZED), node_claim.status.last_pod_event_time
    return max(filter(None, times), default=None)


def get_last_pod_change(candidate: Candidate, moment: Moment) -> datetime | None:
    """Return the time from which ``consolidateAfter`` counts. A pod's start counts too."""
    latest = moment.plus(MAX_CLOCK_SKEW_S)
    starts = (pod.status.start_time for pod in candidate.pods)
    times = get_last_pod_event(candidate.node_claim), *(at for at in starts if at and at <= latest)
    return max(filter(None, times), default=None)


def check_consolidate_after(candidate: Candidate, method: Method, moment: Moment) -> Verdict | None:
    """Return a blocking verdict until the node's ``consolidateAfter`` has elapsed."""
    after = candidate.node_pool.spec.disruption.consolidate_after
    after_s = candidate.node_pool.consolidate_after_s or 0
    since = get_last_pod_change(candidate, moment) if after_s else None
    if since is None or moment.wall >= (until := add_seconds(since, after_s)):
        return None
    message = Message(
        f"the pods of node {candidate.node.name} changed less than consolidateAfter ({after}) ago",
        detail=f"skipped until {rfc3339(until)}",
    )
    left_s = (until - moment.wall).total_seconds()
    return reject_candidate(
        candidate, method, Reason.TTL_NOT_EXPIRED, message, left_s=left_s, until=rfc3339(until)
    )
