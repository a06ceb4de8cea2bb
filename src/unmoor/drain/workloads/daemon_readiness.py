"""Finds the DaemonSets that work on the old nodes of a command, but not yet on a replacement.

A node is Ready without them. Other pods depend on a node-critical one, such as the CNI plugin of a
mesh, and a pod that starts before it may lose traffic or crash until it is deleted. A node is also
Ready if its subnet has no addresses left, which only a pod on the pod network can show.
"""

from collections.abc import Iterable

from unmoor.drain.workloads import workload_health
from unmoor.engine.snapshot.daemon_overhead import (
    DaemonSamples,
    DaemonSetTracker,
    list_missing_pods,
)
from unmoor.model import names
from unmoor.model.core.meta import OwnerReference, find_condition
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.memo import memoize
from unmoor.model.state.snapshot import View


def list_unready_critical(
    view: View, old_nodes: Iterable[Node], replacement: Node
) -> list[OwnerReference]:
    pods = (pod for node in old_nodes for pod in view.pods_on(node.name))
    critical = (pod for pod in pods if pod.spec.priority_class_name == names.SYSTEM_NODE_CRITICAL)
    readiness = get_readiness(view, critical, replacement)
    return [owner for owner, is_ready in readiness if not is_ready]


def find_without_sandbox(
    view: View, old_nodes: Iterable[Node], replacement: Node
) -> OwnerReference | None:
    """Return a DaemonSet on the pod network, unless the replacement has given any pod a sandbox."""
    if any(map(_has_network_sandbox, view.pods_on(replacement.name))):
        return None
    pods = (pod for node in old_nodes for pod in view.pods_on(node.name))
    readiness = get_readiness(view, (pod for pod in pods if not pod.spec.host_network), replacement)
    return next((owner for owner, _ in readiness), None)


def _has_network_sandbox(pod: Pod) -> bool:
    """The condition is set before any image is pulled, so a slow DaemonSet delays nothing."""
    condition = find_condition(pod.status.conditions, "PodReadyToStartContainers")
    has_sandbox = pod.status.phase == "Running" or bool(condition and condition.is_true)
    return has_sandbox and not pod.spec.host_network


def get_readiness(
    view: View, old_pods: Iterable[Pod], replacement: Node
) -> list[tuple[OwnerReference, bool]]:
    """Return the DaemonSets of these pods, each with whether the replacement has a ready pod.

    One is left out if none of these pods works, if it opts out, or if it selects other nodes.
    """
    working = {
        owner.uid: owner
        for pod in old_pods
        if pod.is_daemon and (owner := pod.metadata.controller)
        if workload_health.is_serving(view, pod) and not workload_health.is_opted_out(view, pod)
    }
    present = view.pods_on(replacement.name)
    expected = _get_owner_uids(present)
    if working.keys() - expected:
        expected |= _get_owner_uids(list_missing_pods(_get_samples(view), replacement, present))
    ready = _get_owner_uids(pod for pod in present if pod.is_ready and not pod.is_deleting)
    return [(owner, uid in ready) for uid, owner in working.items() if uid in expected]


def _get_owner_uids(pods: Iterable[Pod]) -> set[str]:
    return {(pod.metadata.controller or pod).uid for pod in pods}


@memoize()
def _get_samples(view: View) -> DaemonSamples:
    return DaemonSetTracker(view).samples
