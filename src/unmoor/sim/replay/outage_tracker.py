"""Measures how long workloads are down, and which of them lose their majority."""

from collections import defaultdict
from collections.abc import Iterable
from typing import NamedTuple

from unmoor.drain.workloads.workload_health import Workload, get_workload
from unmoor.model import kinds
from unmoor.model.core.network import Service
from unmoor.model.core.pod import Pod
from unmoor.runtime.cache.store import Store
from unmoor.runtime.ports import Clock
from unmoor.sim.replay.load_balancers import LoadBalancers

MIN_QUORUM_REPLICAS = 3


class Downtime(NamedTuple):
    """The seconds of all outages, and the number of multi-replica workloads that had one."""

    single_replica_s: float
    multi_replica_s: float
    multi_replica_workloads: int


class _OngoingOutage(NamedTuple):
    """When a workload went down, and whether it had several replicas then."""

    since_s: float
    is_replicated: bool


class _OutageKey(NamedTuple):
    """A workload's outages as a single replica are added up apart from its others."""

    workload: str
    is_replicated: bool


class OutageTracker:
    """Follows the ready pods of each workload.

    A workload is down while it has no ready pod that the load balancers of ``services`` can reach.
    If it has none at the start, it is not down until it has had one. A DaemonSet counts only behind
    such a load balancer.
    """

    def __init__(self, store: Store, clock: Clock, services: Iterable[Service]) -> None:
        self._store = store
        self._clock = clock
        self._load_balancers = LoadBalancers(services)
        self.lost_majority: set[str] = set()
        """The workloads of three or more replicas that fell to at most half of them ready."""
        self.lost_quorum: set[str] = set()
        """The StatefulSets among them."""
        self.workload_by_ready_pod: dict[str, Workload] = {}
        """The workload of each ready pod, by UID. A released pod no longer names it."""
        self._ready: defaultdict[str, set[str]] = defaultdict(set)
        """By workload: the UIDs of its ready pods."""
        self._reachable: defaultdict[str, set[str]] = defaultdict(set)
        """By workload: the UIDs of the ready pods that clients can reach."""
        self._replicated: set[str] = set()
        """The workloads that have ever had several ready pods."""
        self._ongoing: dict[str, _OngoingOutage] = {}
        self._past_outages_s: defaultdict[_OutageKey, float] = defaultdict(float)
        for pod in store.sorted(kinds.PODS):
            self.record_pod(pod, is_ready=pod.is_ready and not pod.is_deleting)

    def get_downtime(self) -> Downtime:
        """Return the totals so far, including outages that have not ended."""
        now_s = self._catch_up()
        lengths_s = [*self._past_outages_s.items()]
        for name, outage in self._ongoing.items():
            lengths_s.append((_OutageKey(name, outage.is_replicated), now_s - outage.since_s))
        return Downtime(
            single_replica_s=sum(length_s for key, length_s in lengths_s if not key.is_replicated),
            multi_replica_s=sum(length_s for key, length_s in lengths_s if key.is_replicated),
            multi_replica_workloads=len({k.workload for k, _ in lengths_s if k.is_replicated}),
        )

    def list_down(self) -> set[str]:
        self._catch_up()
        return set(self._ongoing)

    def count_ever_down(self) -> int:
        return len(self.list_down().union(key.workload for key in self._past_outages_s))

    def record_pod(self, pod: Pod, *, is_ready: bool) -> bool:
        """Record the pod's readiness, and return whether a workload's ready pods have changed."""
        self._catch_up()
        was_ready = pod.uid in self.workload_by_ready_pod
        if is_ready == was_ready:
            return False
        workload = self._get_workload(pod) or self.workload_by_ready_pod.get(pod.uid)
        if workload is None:
            return False
        if is_ready:
            self._add_ready(pod, workload)
        else:
            self._remove_ready(pod, workload)
        return True

    def record_exclusion_change(self, node_name: str) -> None:
        """Record that the node has left the load balancers, or has joined them."""
        self._update_node(node_name, self._catch_up())

    def record_ready_node(self, node_name: str) -> None:
        self._load_balancers.start_registration(node_name, self._catch_up())

    def _catch_up(self) -> float:
        """End the outages that a node's registration has ended meanwhile, and return the time."""
        now_s = self._clock.now().mono
        for node_name, at_s in self._load_balancers.finish_registrations(now_s):
            self._update_node(node_name, at_s)
        return now_s

    def _update_node(self, node_name: str, at_s: float) -> None:
        for pod in self._store.pods_on(node_name):
            if workload := self.workload_by_ready_pod.get(pod.uid):
                self._update_outage(pod, get_workload(self._store, pod) or workload, at_s)

    def _add_ready(self, pod: Pod, workload: Workload) -> None:
        name = str(workload)
        self.workload_by_ready_pod[pod.uid] = workload
        self._ready[name].add(pod.uid)
        if len(self._ready[name]) > 1:
            self._replicated.add(name)
        self._update_outage(pod, workload, self._clock.now().mono)

    def _remove_ready(self, pod: Pod, workload: Workload) -> None:
        name = str(self.workload_by_ready_pod[pod.uid])
        self._ready[name].discard(pod.uid)
        self._check_majority(name, workload)
        self._update_outage(pod, workload, self._clock.now().mono)
        del self.workload_by_ready_pod[pod.uid]

    def _get_workload(self, pod: Pod) -> Workload | None:
        owner = pod.metadata.controller
        if owner and pod.is_daemon and self._load_balancers.is_target(pod):
            return Workload(owner.kind, pod.namespace, owner.name, (owner.uid,))
        return get_workload(self._store, pod)

    def _check_majority(self, name: str, workload: Workload) -> None:
        replicas = self._count_replicas(workload)
        if replicas >= MIN_QUORUM_REPLICAS and len(self._ready[name]) <= replicas / 2:
            self.lost_majority.add(name)
            if workload.kind == kinds.STATEFUL_SETS.kind:
                self.lost_quorum.add(name)

    def _update_outage(self, pod: Pod, workload: Workload, now_s: float) -> None:
        """Start or end an outage, after a change to the pod's readiness or to its node."""
        name = str(self.workload_by_ready_pod[pod.uid])
        reachable = self._reachable[name]
        is_cut_off = self._load_balancers.is_cut_off(pod, self._store.node(pod.node_name))
        if pod.uid in self._ready[name] and not is_cut_off:
            reachable.add(pod.uid)
            if outage := self._ongoing.pop(name, None):
                key = _OutageKey(name, outage.is_replicated)
                self._past_outages_s[key] += now_s - outage.since_s
        elif pod.uid in reachable:
            reachable.remove(pod.uid)
            if not reachable and (replicas := self._count_replicas(workload)):
                self._ongoing[name] = _OngoingOutage(now_s, is_replicated=replicas > 1)

    def _count_replicas(self, workload: Workload) -> int:
        """Return the desired replicas without a rollout's surge; 1 or 2 for an unknown owner."""
        deployment = self._store.get(kinds.DEPLOYMENTS, workload.name, workload.namespace)
        if deployment is not None and workload.kind == kinds.DEPLOYMENTS.kind:
            return deployment.spec.desired
        if workload.replicas is not None:
            return workload.replicas
        return 2 if str(workload) in self._replicated else 1
