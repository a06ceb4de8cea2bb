"""Finds the Ready nodes on which pods cannot start.

A node is blamed if the pods of several workloads fail there, and no pod has started there since.
A pod that is stuck before its first container always counts. Any other failure may be the
workload's own, so it counts only if the same thing works on another node.
"""

from unmoor.drain.workloads.workload_health import injected_containers
from unmoor.drain.workloads.workload_health.image_pulls import ImagePulls
from unmoor.drain.workloads.workload_health.opt_out import is_opted_out
from unmoor.drain.workloads.workload_health.pod_status import (
    CRASH_LOOP,
    MIN_FAILING_S,
    TEMPLATE_ERRORS,
    get_failed_at,
    get_start_error,
    get_started_at,
    get_unready_s,
    has_failed_late,
    keeps_crashing,
)
from unmoor.drain.workloads.workload_health.replicas import is_reliable
from unmoor.drain.workloads.workload_health.start_time import get_start_time
from unmoor.engine.pods.replacement import get_owner
from unmoor.engine.pods.volumes import get_volume_requirements
from unmoor.model.core.pod import Pod
from unmoor.model.formatting import format_names
from unmoor.model.moment import Moment
from unmoor.model.state.snapshot import View

MIN_STUCK_WORKLOADS = 2
"""If the new pods of this many workloads are stuck on one node, the node is the likely cause."""
STUCK_NODE_REMEDY = "see the events of those pods, or replace the node with unmoor replace"
_WORKLOAD_ERRORS = TEMPLATE_ERRORS | {CRASH_LOOP}


class StuckNodes:
    """Finds the nodes on which new pods cannot start, in one view."""

    def __init__(self, view: View, moment: Moment) -> None:
        self._view = view
        self._moment = moment
        self._pulls = ImagePulls(view, moment)
        self._evidence: dict[str, list[Pod]] = {}
        self._limits_s: dict[str, float] = {}
        self._working_nodes: dict[str, set[str]] = {}

    def find_all(self) -> dict[str, str]:
        """Return the Ready nodes on which new pods cannot start, each with the evidence."""
        found = {}
        for name in self._view.nodes_with_unhealthy_pods(MIN_STUCK_WORKLOADS):
            node = self._view.node(name)
            if node is None or not node.is_ready:
                continue
            if stuck := ["/".join(pod.key) for pod in self._list_evidence(name)]:
                found[name] = (
                    f"the new pods of {len(stuck)} workloads cannot start there "
                    f"({format_names(stuck)})"
                )
        return found

    def is_at_fault(self, pod: Pod) -> bool:
        """Return whether the pod fails because of its node, so it would start elsewhere.

        If a database is down, the new pods of its clients also crash while their old ones serve.
        So a crash is excused only if a DaemonSet fails on that node too, or if it is in an injected
        container that a younger pod has passed.
        """
        if (error := get_start_error(pod)) in TEMPLATE_ERRORS:
            return self._pulls.is_disproved(pod)
        if _lacks_slot(self._view, pod) or injected_containers.is_disproved(self._view, pod):
            return True
        node = self._view.node(pod.node_name)
        if node is None or not node.is_ready:
            return error != CRASH_LOOP
        is_pending = pod.status.phase == "Pending" and error != CRASH_LOOP
        return any(
            other.is_daemon or (is_pending and _has_no_container(other))
            for other in self._list_evidence(node.name)
        )

    def _list_evidence(self, node_name: str) -> list[Pod]:
        """Return one pod of each workload that fails because of the node, if there are several."""
        if node_name not in self._evidence:
            pods = filter(self._counts_against_node, self._view.pods_on(node_name))
            found = [*{_get_workload_uid(self._view, pod): pod for pod in pods}.values()]
            self._evidence[node_name] = found if len(found) >= MIN_STUCK_WORKLOADS else []
        return self._evidence[node_name]

    def _counts_against_node(self, pod: Pod) -> bool:
        if not self._is_failing(pod) or self._has_later_start(pod):
            return False
        if get_start_error(pod) in TEMPLATE_ERRORS:
            return self._pulls.is_disproved(pod)
        if _has_no_container(pod):
            return True
        is_elsewhere = any(name != pod.node_name for name in self._find_working_nodes(pod))
        return is_elsewhere and not is_opted_out(self._view, pod)

    def _is_failing(self, pod: Pod) -> bool:
        """Return whether the pod has had time to start, and crashes or has never become ready."""
        moment = self._moment
        if pod.is_deleting or pod.is_terminal:
            return False
        if moment.since_s(get_started_at(pod)) < MIN_FAILING_S:
            return False
        if get_start_error(pod) in _WORKLOAD_ERRORS or keeps_crashing(pod, moment):
            return True
        if (unready_s := get_unready_s(pod, moment)) < MIN_FAILING_S:
            return False
        if (uid := _get_owner_uid(pod)) not in self._limits_s:
            self._limits_s[uid] = get_start_time(self._view, pod).limit_s
        is_start = bool(get_start_error(pod)) or not has_failed_late(pod)
        return is_start and unready_s >= self._limits_s[uid]

    def _has_later_start(self, failed: Pod) -> bool:
        """Return whether a newer pod has got further on the same node.

        A pod on the host's network proves nothing, since it needs no IP address.
        """
        moment = self._moment
        since = failed.created_at
        if has_failed_late(failed) and get_unready_s(failed, moment) >= MIN_FAILING_S:
            since = get_failed_at(failed)
        pods = (pod for pod in self._view.pods_on(failed.node_name) if pod.created_at > since)
        newer = (pod for pod in pods if not (pod.spec.host_network or pod.is_deleting))
        if _has_no_container(failed):
            return any(pod.status.phase == "Running" for pod in newer)
        return any(pod.is_ready and not keeps_crashing(pod, moment) for pod in newer)

    def _find_working_nodes(self, pod: Pod) -> set[str]:
        """Return where the pod's siblings work, unless as many fail on nodes that start pods."""
        if (uid := _get_owner_uid(pod)) not in self._working_nodes:
            siblings = self._view.pods_owned_by(uid)
            working = [p.node_name for p in siblings if is_reliable(self._view, p, self._moment)]
            failing = sum(self._is_failing(p) and self._has_later_start(p) for p in siblings)
            self._working_nodes[uid] = set(working if len(working) > failing else ())
        return self._working_nodes[uid]


def _has_no_container(pod: Pod) -> bool:
    """Return whether the kubelet has started no container, and does not blame the workload."""
    containers = (*pod.status.init_container_statuses, *pod.status.container_statuses)
    is_waiting = pod.status.phase == "Pending" and all(c.state.waiting for c in containers)
    return is_waiting and get_start_error(pod) not in _WORKLOAD_ERRORS


def _lacks_slot(view: View, pod: Pod) -> bool:
    """Return whether the pod waits for a volume that its node has no slot for."""
    needs = get_volume_requirements(pod, view) if _has_no_container(pod) else ()
    return any(pod.node_name in need.full_nodes for need in needs)


def _get_owner_uid(pod: Pod) -> str:
    return (pod.metadata.controller or pod).uid


def _get_workload_uid(view: View, pod: Pod) -> str:
    """The revisions of a Deployment, or the runs of a CronJob, may well fail for one reason."""
    owner = get_owner(view, pod)
    parent = owner.metadata.controller if owner else None
    return parent.uid if parent else _get_owner_uid(pod)
