"""Finds the pods that the taint of a waiting node keeps from running at all.

The work that the node waits for may need such a pod, as a pipeline needs its next task.

These are the missing pods of DaemonSets, the pods that a hostname, a pod affinity or a local volume
ties to the node, and any other that fits there and has found no node for ``PENDING_TIMEOUT_S``.
"""

from collections.abc import Iterable, Iterator

from msgspec.structs import replace

from unmoor.drain.workloads.pod_constraints import get_required_affinity
from unmoor.engine.kube_scheduler.cache import Cache, SchedulerPodCache
from unmoor.engine.kube_scheduler.filter import filter_one_node
from unmoor.engine.pods import volumes
from unmoor.engine.scheduling.filters import filter_daemon_pod
from unmoor.engine.snapshot.state_node import NodeSources, build_state_node
from unmoor.model import names
from unmoor.model.core import taint
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.core.workload import DAEMON_TOLERATIONS, DaemonSet
from unmoor.model.kinds import DAEMON_SETS
from unmoor.model.moment import MINUTE, Moment
from unmoor.model.state.snapshot import View

PENDING_TIMEOUT_S = 10 * MINUTE
"""A pod that has got no new node in this time is taken to have no other place."""


def with_effect(node: Node, effect: str) -> Node:
    taints = taint.with_waiting_effect(node.spec.taints, effect)
    return replace(node, spec=replace(node.spec, taints=taints))


def find_missing_daemon_sets(view: View, node: Node) -> Iterator[DaemonSet]:
    """Yield the DaemonSets that have no pod on the node only because it waits."""
    if node.is_deleting or node.disruption:
        return
    present = {owner.uid for pod in view.pods_on(node.name) if (owner := pod.metadata.controller)}
    closed, opened = (with_effect(node, e) for e in (taint.NO_SCHEDULE, taint.PREFER_NO_SCHEDULE))
    for daemon_set in view.sorted(DAEMON_SETS):
        if daemon_set.uid in present or daemon_set.is_deleting:
            continue
        spec = daemon_set.spec.template.spec
        pod = Pod(spec=replace(spec, tolerations=(*spec.tolerations, *DAEMON_TOLERATIONS)))
        if filter_daemon_pod(pod, closed) and not filter_daemon_pod(pod, opened):
            yield daemon_set


def find_excluded_pods(view: View, node: Node, pending: Iterable[Pod], moment: Moment) -> list[Pod]:
    """Return those unschedulable pods that can run only on the node, and would fit there."""
    stranded = [
        pod
        for pod in pending
        if not (pod.is_deleting or taint.tolerates_all(pod.spec.tolerations, (taint.WAITING,)))
        if _needs_existing_node(view, pod) or moment.since_s(pod.created_at) >= PENDING_TIMEOUT_S
    ]
    if not (stranded and node.is_waiting) or node.is_deleting or node.disruption:
        return []
    others = tuple(t for t in node.spec.taints if t.key != names.WAITING)
    opened = replace(node, spec=replace(node.spec, taints=others))
    state = build_state_node(NodeSources(opened, None, view.pods_on(node.name)), ()).state_node
    cache = Cache.from_nodes(view, [state], SchedulerPodCache())
    return [p for p in stranded if not filter_one_node(cache.get_pod_info(p), cache, node.name)]


def _needs_existing_node(view: View, pod: Pod) -> bool:
    """Return whether the pod is tied to a host, by its name, by a pod there or by a volume."""
    affinity = pod.spec.affinity.node_affinity if pod.spec.affinity else None
    terms = affinity.required.node_selector_terms if affinity and affinity.required else ()
    return (
        names.HOSTNAME in pod.spec.node_selector
        or volumes.selects_hosts(terms)
        or any(term.topology_key == names.HOSTNAME for term in get_required_affinity(pod))
        or bool(volumes.list_local_claims(pod, view))
    )
