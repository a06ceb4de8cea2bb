"""Watches a cluster as plain JSON, and measures what each workload went through."""

import asyncio
from collections import Counter, defaultdict
from dataclasses import dataclass, field
from datetime import datetime
from http import HTTPStatus
from math import inf

from tests.invariants.judge.objects import KINDS
from tests.promise.rulings import Change, Finding
from unmoor.model import kinds, names
from unmoor.runtime.ports import ApiError, ObjectChange, Query


@dataclass(frozen=True)
class Loss:
    """A change to a node or to one of its pods, after which fewer pods were available."""

    available: int
    ready: int
    after_s: float = 0.0
    node: str = ""
    departure: str = ""
    """"evicted" or "deleted" if the change was that to a pod."""
    findings: tuple[Finding, ...] = ()
    """The judge's rulings on the pods that were lost."""


@dataclass
class BadDay:
    """What happened in a pool while new pods failed. Times count from the start of the run."""

    changed_after_s: float = inf
    ended_after_s: float = inf
    failed_after_s: float = inf
    """When a pod that works elsewhere first came to a node of the bad image."""
    halted_after_s: float = inf
    later_nodes: list[str] = field(default_factory=list)
    """The old nodes whose drains began between that failure and the halt."""
    halt_despite_evidence: str = ""
    """The cause of a halt at the end of the bad day, if the cluster then cleared the template."""


@dataclass
class Measurement:
    fewest_available: int
    fewest_ready: int
    losses: list[Loss] = field(default_factory=list)
    faults: list[str] = field(default_factory=list)
    """The evictions that no row allows, and the blocked drains that were not reported."""
    attempts: int = 0
    """The most that cluster-autoscaler needed for one node."""
    most_evictions: int = 0
    """Of one pod from one node, together with the pods that replaced it."""
    has_finished: bool = True
    duration_s: float = 0.0
    due_for_s: float = 0.0
    """The part of the duration in which the nodes were not just waiting to expire."""
    pdb_desired_healthy: int = 0
    pdb_desired_at_end: int = 0
    zone_skews: tuple[int, int] = (0, 0)
    """Before and after: the pods in the fullest zone less those in the emptiest."""
    neighbours: dict[str, Measurement] = field(default_factory=dict)
    day: BadDay | None = None


class History:
    """The changes to the pods of one workload, and to the nodes of its pool."""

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

    def get_pod_uids(self):
        return {pod["metadata"]["uid"] for pod in self.pods.values()}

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

    def list_unready(self):
        """Return the pods that have a node, and are neither ready nor terminating."""
        bound = (pod for pod in self.pods.values() if _get_node_name(pod) in self.nodes)
        return [pod for pod in bound if not (_get_condition(pod, "Ready") or _is_deleting(pod))]

    def has_departure(self, uids):
        """Return whether one of these pods is gone, terminating or released for a surge."""
        staying = (p for p in self.pods.values() if not (_is_deleting(p) or _is_surging(p)))
        return not uids <= {pod["metadata"]["uid"] for pod in staying}

    def get_zone_skew(self, zones):
        nodes = [self.nodes[_get_node_name(pod)] for pod in self.list_ready()]
        counts = Counter(node["metadata"]["labels"][names.ZONE] for node in nodes)
        return max(counts[zone] for zone in zones) - min(counts[zone] for zone in zones)

    def list_pod_times(self, since):
        """Yield the time and the node of each change to a bound pod that is new since then."""
        known = {change.body["metadata"]["uid"] for change in self.changes if change.at <= since}
        for change in self.changes:
            pod = change.body
            is_new = change.kind == "Pod" and pod["metadata"]["uid"] not in known
            if is_new and _get_node_name(pod):
                yield change.at, _get_node_name(pod)

    def get_cordon_times(self):
        """Return when each node was first cordoned or tainted for a drain."""
        changes = (change for change in reversed(self.changes) if change.kind == "Node")
        return {c.body["metadata"]["name"]: c.at for c in changes if _is_cordoned(c.body)}


class Observer:
    """Keeps a history for each workload of a cluster."""

    def __init__(self, api, clock, rulings=None):
        self.rulings = rulings
        self._api = api
        self._clock = clock
        self.histories = defaultdict(History)
        self.neighbours = {}
        """By pool, the names of its workloads other than the one that has the pool's name."""
        self.running_phases = {}
        """The phase of each Disruption that has not finished."""
        self.command_changed_at = 0.0
        self.halted_at = {}
        """By pool, when it first got the event RolloutHalted."""

    def now(self):
        return self._clock.now().wall.timestamp()

    async def run(self):
        watched = (kinds.PODS, kinds.NODES, kinds.DISRUPTIONS)
        await asyncio.gather(
            *(self._watch(resource, Query(), self._record) for resource in watched),
            self._rewatch(kinds.EVENTS, Query(fields="reason=RolloutHalted"), self._record),
        )

    async def feed_judge(self, *, has_rollouts):
        """Give the rulings of a real cluster its changes."""
        resources = [kinds.KINDS[kind] for kind in KINDS if has_rollouts or kind != "Rollout"]
        await asyncio.gather(*(self._rewatch(r, Query(), self._add_change) for r in resources))

    def _add_change(self, kind, event):
        version = int(event.object["metadata"]["resourceVersion"])
        body = event.object | {"kind": kind}  # The API server omits it from the items of a list.
        self.rulings.add(Change(version, self.now(), kind, body, event.type == "DELETED"))

    async def _rewatch(self, resource, query, record):
        """A watch that gets no bookmarks, such as that of events, expires while nothing changes."""
        while True:
            try:
                await self._watch(resource, query, record)
            except ApiError as error:
                if error.code != HTTPStatus.GONE:
                    raise

    async def _watch(self, resource, query, record):
        """An expired watch raises, since a new list could hide a loss."""
        page = await self._api.list(resource.raw(), query)
        for body in page.items:
            record(resource.kind, ObjectChange("ADDED", body))
        version = page.resource_version
        while True:
            async for event in self._api.watch(resource.raw(), query, since=version):
                if isinstance(event, ObjectChange):
                    record(resource.kind, event)
                    version = event.object["metadata"]["resourceVersion"]
                else:
                    version = event.resource_version

    def _record(self, kind, event):
        body = event.object
        metadata = body["metadata"]
        if kind == "Event":
            self.halted_at.setdefault(body["involvedObject"]["name"], self.now())
            return
        if kind == "Disruption":
            self._record_command(body, is_removal=event.type == "DELETED")
            return
        run = metadata.get("labels", {}).get("app" if kind == "Pod" else names.NODE_POOL)
        version = int(metadata["resourceVersion"])
        change = Change(version, self.now(), kind, body, event.type == "DELETED")
        for name in (run, *(self.neighbours.get(run, ()) if kind == "Node" else ())):
            self.histories[name].add(change)

    def _record_command(self, command, *, is_removal):
        name, status = command["metadata"]["name"], command.get("status", {})
        phase = status.get("phase", "Pending")
        if is_removal or "finishedAt" in status:
            self.running_phases.pop(name, None)
        elif self.running_phases.get(name) != phase:
            self.running_phases[name] = phase
            self.command_changed_at = self.now()


def measure(case, changes, started_at, findings):
    """Replay the changes in the order of their writes, which separate watches do not keep."""
    changes = sorted(changes, key=lambda change: change.version)
    result = Measurement(case.replicas, case.replicas)
    state = History()
    for change in changes:
        name = change.body["metadata"]["name"]
        node = _get_node_name(change.body) if change.kind == "Pod" else name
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
                departure=_get_departure(change),
                findings=tuple(findings.get(change.version, ())),
            )
            result.losses.append(loss)
    result.most_evictions = _count_most_evictions(case, changes)
    return result


def _get_departure(change):
    if change.kind != "Pod":
        return ""
    if _get_condition(change.body, "DisruptionTarget"):
        return "evicted"
    return "deleted" if change.is_removal or _is_deleting(change.body) else ""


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


def _is_surging(pod):
    return names.SURGING in pod["metadata"]["labels"]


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
