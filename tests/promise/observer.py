"""Watches a cluster as plain JSON, and measures what each workload went through."""

import asyncio
from collections import defaultdict
from dataclasses import dataclass, field
from datetime import datetime
from typing import NamedTuple

from unmoor.model import kinds, names
from unmoor.runtime.ports import ObjectChange


class Change(NamedTuple):
    version: int
    at: float
    kind: str
    body: dict
    is_removal: bool = False


@dataclass(frozen=True)
class Loss:
    """A change to a node or to one of its pods, after which fewer pods were available."""

    available: int
    ready: int
    after_s: float = 0.0
    node: str = ""
    drained_for_s: float = 0.0
    has_returned_pod: bool = False
    """A pod was bound to the node although that was cordoned or tainted."""


@dataclass
class Measurement:
    fewest_available: int
    fewest_ready: int
    losses: list[Loss] = field(default_factory=list)
    most_evictions: int = 0
    """Of one pod from one node, together with the pods that replaced it."""
    has_finished: bool = True
    duration_s: float = 0.0
    due_for_s: float = 0.0
    """The part of the duration in which the nodes were not just waiting to expire."""
    pdb_desired_healthy: int = 0


class History:
    """The changes to the pods and nodes of one run."""

    def __init__(self):
        self.changes = []
        self.pods = {}
        self.nodes = {}
        self.pod_changed_at = 0.0

    def add(self, change):
        self.changes.append(change)
        metadata = change.body["metadata"]
        # The scheduler rewrites the status of a Pending pod whenever other runs add a node.
        if change.kind == "Pod" and _get_node_name(change.body):
            self.pod_changed_at = change.at
        objects = self.pods if change.kind == "Pod" else self.nodes
        objects[metadata["name"]] = change.body
        if change.is_removal:
            del objects[metadata["name"]]

    def list_ready(self):
        return [
            pod
            for pod in self.pods.values()
            if _get_condition(pod, "Ready") and not _is_deleting(pod)
            if _get_node_name(pod) in self.nodes
        ]

    def count_available(self, case, at):
        """Count the pods that have been ready for minReadySeconds and that clients can reach."""
        return sum(
            case.service != "Local" or _is_in_load_balancers(self.nodes[_get_node_name(pod)])
            for pod in self.list_ready()
            if _get_ready_at(pod) + case.min_ready_s <= at
        )


class Observer:
    """Keeps a history for each run of a cluster."""

    def __init__(self, api, clock):
        self._api = api
        self._clock = clock
        self.histories = defaultdict(History)
        self.drain_started_at = {}
        """By node, the time from which its terminationGracePeriod counts."""

    def now(self):
        return self._clock.now().wall.timestamp()

    async def run(self):
        await asyncio.gather(*map(self._watch, (kinds.PODS, kinds.NODES, kinds.DISRUPTIONS)))

    async def _watch(self, resource):
        """An expired watch raises, since a new list could hide a loss."""
        page = await self._api.list(resource.raw())
        for body in page.items:
            self._record(resource.kind, ObjectChange("ADDED", body))
        version = page.resource_version
        while True:
            async for event in self._api.watch(resource.raw(), since=version):
                if isinstance(event, ObjectChange):
                    self._record(resource.kind, event)
                    version = event.object["metadata"]["resourceVersion"]
                else:
                    version = event.resource_version

    def _record(self, kind, event):
        body = event.object
        metadata = body["metadata"]
        if kind == "Disruption":
            if body.get("status", {}).get("phase") == "Deleting":
                for node in body["spec"]["nodes"]:
                    self.drain_started_at.setdefault(node["name"], self.now())
            return
        if kind == "Node" and _is_deleting(body):
            self.drain_started_at.setdefault(metadata["name"], self.now())
        run = metadata.get("labels", {}).get("app" if kind == "Pod" else names.NODE_POOL)
        version = int(metadata["resourceVersion"])
        self.histories[run].add(Change(version, self.now(), kind, body, event.type == "DELETED"))


def measure(case, changes, started_at, drain_started_at):
    """Replay the changes in the order of their writes, which separate watches do not keep."""
    changes = sorted(changes, key=lambda change: change.version)
    result = Measurement(case.replicas, case.replicas)
    state = History()
    nodes_with_returns = set()
    for change in changes:
        name = change.body["metadata"]["name"]
        node = _get_node_name(change.body) if change.kind == "Pod" else name
        was_bound = name in state.pods and _get_node_name(state.pods[name])
        is_binding = change.kind == "Pod" and node in state.nodes and not was_bound
        if is_binding and _is_cordoned(state.nodes[node]):
            nodes_with_returns.add(node)
        before = state.count_available(case, change.at)
        state.add(change)
        if change.at < started_at:
            continue
        available = state.count_available(case, change.at)
        ready = len(state.list_ready())
        result.fewest_ready = min(result.fewest_ready, ready)
        if available < before:
            result.fewest_available = min(result.fewest_available, available)
            loss = Loss(
                available,
                ready,
                after_s=change.at - started_at,
                node=node,
                drained_for_s=max(change.at - drain_started_at.get(node, change.at), 0.0),
                has_returned_pod=node in nodes_with_returns,
            )
            result.losses.append(loss)
    result.most_evictions = _count_most_evictions(case, changes)
    return result


def _count_most_evictions(case, changes):
    """Count every deletion from a node that still exists, since deadlines bypass the Eviction API.

    A new pod of a Deployment counts as the successor of the first one that still lacks one.
    """
    state = History()
    replica_of = {}
    departed = set()
    vacant = []
    evicted = defaultdict(set)
    for change in changes:
        state.add(change)
        if change.kind != "Pod":
            continue
        pod = change.body
        is_deleted = change.is_removal or _is_deleting(pod)
        metadata = pod["metadata"]
        uid = metadata["uid"]
        if uid not in replica_of:
            replica_of[uid] = vacant.pop(0) if case.is_deployment and vacant else metadata["name"]
        if uid not in departed and (is_deleted or _is_released(pod)):
            departed.add(uid)
            vacant.append(replica_of[uid])
        if is_deleted and _get_node_name(pod) in state.nodes:
            evicted[replica_of[uid], _get_node_name(pod)].add(uid)
    return max(map(len, evicted.values()), default=0)


def _get_condition(pod, kind):
    """Return the condition if it is true, and otherwise an empty one."""
    conditions = pod.get("status", {}).get("conditions", ())
    return next((c for c in conditions if c["type"] == kind and c["status"] == "True"), {})


def _get_ready_at(pod):
    return datetime.fromisoformat(_get_condition(pod, "Ready")["lastTransitionTime"]).timestamp()


def _get_node_name(pod):
    return pod["spec"].get("nodeName", "")


def _is_released(pod):
    """A surge takes a pod from its ReplicaSet by removing this label."""
    return names.POD_TEMPLATE_HASH not in pod["metadata"]["labels"]


def _is_deleting(body):
    return "deletionTimestamp" in body["metadata"]


def _has_taint(node, *keys):
    return any(taint["key"] in keys for taint in node["spec"].get("taints") or ())


def _is_cordoned(node):
    is_tainted = _has_taint(node, names.DISRUPTED, "karpenter.sh/disrupted")
    return is_tainted or node["spec"].get("unschedulable", False)


def _is_in_load_balancers(node):
    """Kubernetes' service controller leaves a node out for any of these three reasons."""
    is_excluded = names.EXCLUDE_FROM_LOAD_BALANCERS in node["metadata"]["labels"]
    return not (is_excluded or _has_taint(node, names.TO_BE_DELETED) or _is_deleting(node))
