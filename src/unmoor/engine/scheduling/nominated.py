"""Pending pods that kube-scheduler has nominated to a node, usually after preempting others.

When a pod of the same or a lower priority is checked against that node, the nominated pods count as
running there, but they satisfy no pod affinity. A pod whose topology spread would count one of them
avoids the node whatever the skew, which is stricter than kube-scheduler.
"""

from collections.abc import Iterator

import msgspec

from unmoor.engine.pods.exclusive_resources import find_conflicts
from unmoor.engine.pods.pod_info import PodInfo
from unmoor.engine.reasons import Constraint, FilterFailure, FilterFailures
from unmoor.engine.scheduling import filters
from unmoor.engine.scheduling.nodes import ExistingNode
from unmoor.model.formatting import format_names


def filter_nominated(info: PodInfo, node: ExistingNode) -> FilterFailures:
    """Return the failures of a pod that would fit the node without its nominated pods."""
    if not node.nominated:
        return ()
    priority = info.pod.spec.priority or 0
    placed = {(pod.key, pod.uid) for pod in (info.pod, *node.pods)}
    nominees = [
        other
        for other in node.nominated
        if (other.pod.spec.priority or 0) >= priority
        and (other.pod.key, other.pod.uid) not in placed
    ]
    if not nominees:
        return ()
    node = node.copy()
    for nominee in nominees:
        node.add_pod(nominee)
    # Check only the resources that the pod requests. Others may be overcommitted, since pods that
    # are being preempted still count.
    free = {name: node.free.get(name, 0) for name, amount in info.requests.items() if amount}
    failures = (
        *filters.filter_volume_limits(info.volumes, node.attached, node.state_node.volume_limits),
        *find_conflicts(info.exclusive_resources, node.exclusive_resources),
        *filters.filter_resources(info.requests, free),
        *(failure for nominee in nominees for failure in _filter_pair(info, nominee, node)),
    )
    pods = format_names(tuple("/".join(nominee.pod.key) for nominee in nominees))
    note = f"kube-scheduler has nominated {pods} to this node"
    return tuple(
        msgspec.structs.replace(failure, message=f"{failure.message} ({note})")
        for failure in dict.fromkeys(failures)
    )


def _filter_pair(info: PodInfo, nominee: PodInfo, node: ExistingNode) -> Iterator[FilterFailure]:
    # Anti-affinity is symmetric: a term of either pod keeps the two apart.
    for owner, other in ((info, nominee), (nominee, info)):
        for term in owner.pod_anti_affinity:
            if node.domains(term.key) and term.pod_selector.matches_pod(other.pod):
                yield FilterFailure(
                    Constraint.POD_ANTI_AFFINITY, term.key, "conflicts with a nominated pod"
                )
    for spread in info.spreads:
        if spread.is_hard and spread.counts(nominee.pod):
            message = "a nominated pod matches the constraint, so maxSkew may be exceeded"
            yield FilterFailure(Constraint.SPREAD, spread.key, message)
    if info.pod.namespace == nominee.pod.namespace:
        claims = {need.claim for need in nominee.volumes if need.is_exclusive}
        for need in info.volumes:
            if need.is_exclusive and need.claim in claims:
                yield FilterFailure(Constraint.VOLUME, need.claim, "the claim is ReadWriteOncePod")
