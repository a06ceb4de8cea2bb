"""Measures what evictions do to workloads, from the watch events of any cluster."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Container, Iterable
from typing import Any, NamedTuple

from unmoor.model import kinds, names
from unmoor.model.core.meta import find_condition
from unmoor.model.core.network import Service
from unmoor.model.core.pod import Pod
from unmoor.model.karpenter.node_claim import NodeClaim
from unmoor.policy.pod_moves.workload_health import Workload, get_workload
from unmoor.runtime.cache.store import Store
from unmoor.runtime.ports import Clock
from unmoor.sim.controller import Key
from unmoor.sim.replay.load_balancers import LoadBalancers, is_excluded

REPLACEMENT_WINDOW_S = 30.0
"""A pod that its controller creates this soon after an eviction replaces the evicted pod."""
MIN_QUORUM_REPLICAS = 3


class Downtime(NamedTuple):
    """The seconds of all outages, and the number of multi-replica workloads that had one."""

    single_replica_s: float
    multi_replica_s: float
    multi_replica_workloads: int


class WorkloadMeter:
    """Follows evictions, replacement pods and outages.

    The store must have the nodes, NodeClaims, pods and the owners of those pods. A workload is down
    while it has no ready pod that the load balancers of ``services`` can reach. If it has none at
    the start, it is not down until it has had one. A DaemonSet counts only behind such a load
    balancer.
    """

    def __init__(self, store: Store, clock: Clock, services: Iterable[Service] = ()) -> None:
        self._store, self._clock = store, clock
        self._load_balancers = LoadBalancers(services)
        self.evicted: set[str] = set()
        """The UIDs of the pods that the API server marked as evicted."""
        self.origins: dict[Key, Key] = {}
        """Maps each replacement pod to the first pod in its chain of evictions."""
        self.launched_for_moves: set[str] = set()
        """The names of the NodeClaims that evictions made necessary, rather than new demand.

        Such a NodeClaim was created during a disruption while no other pod was waiting for a node,
        or its first pod is a replacement that had been unschedulable.
        """
        self.lost_majority: set[str] = set()
        """The workloads of three or more replicas that fell to at most half of them ready."""
        self.lost_quorum: set[str] = set()
        """The StatefulSets among them."""
        self._unschedulable: set[str] = set()
        self._used_nodes = {name for _, name in store.all(kinds.NODES)}
        self._unreplaced: defaultdict[str, list[tuple[float, Key]]] = defaultdict(list)
        self._ready: defaultdict[str, set[str]] = defaultdict(set)
        self._reachable: defaultdict[str, set[str]] = defaultdict(set)
        """By workload: the UIDs of the ready pods that clients can reach."""
        self._workloads: dict[str, Workload] = {}
        """The workload of each ready pod, by UID. A released pod no longer names it."""
        self._released: set[str] = set()
        self._replicated: set[str] = set()
        self._down_since: dict[str, tuple[float, bool]] = {}
        self._down_s: defaultdict[tuple[str, bool], float] = defaultdict(float)
        """The length of the past outages, by workload and whether it had several replicas."""
        self._shares: dict[str, float | None] = {}
        """The last result of ``get_single_domain_share``, until the ready pods change."""
        self._share_sums = {names.HOSTNAME: 0.0, names.ZONE: 0.0}
        self._share_counts: Counter[str] = Counter()
        for pod in store.sorted(kinds.PODS):
            self._track_readiness(pod, is_ready=pod.is_ready and not pod.is_deleting)
        self._concentrated_at_start = {
            key: {name for name, count in self._count_domains(key).items() if count == 1}
            for key in self._share_sums
        }
        """The means leave these workloads out, since the controller did not put them there."""
        store.subscribe(self._on_change)

    def get_downtime(self) -> Downtime:
        """Return the totals so far, including outages that have not ended."""
        now_s = self._clock.now().mono
        ongoing = ((name, now_s - at, multi) for name, (at, multi) in self._down_since.items())
        past = ((name, seconds, multi) for (name, multi), seconds in self._down_s.items())
        outages = [*past, *ongoing]
        return Downtime(
            sum(seconds for _, seconds, is_multi in outages if not is_multi),
            sum(seconds for _, seconds, is_multi in outages if is_multi),
            len({name for name, _, is_multi in outages if is_multi}),
        )

    def list_down(self) -> set[str]:
        return set(self._down_since)

    def count_ever_down(self) -> int:
        return len(self.list_down().union(name for name, _ in self._down_s))

    def get_single_domain_share(self, key: str, without: Container[str] = ()) -> float | None:
        """Return the share of workloads with several ready pods that have all in one domain."""
        counts = [count for name, count in self._count_domains(key).items() if name not in without]
        return round(counts.count(1) / len(counts), 4) if counts else None

    def _count_domains(self, key: str) -> dict[str, int]:
        domains: defaultdict[str, list[str]] = defaultdict(list)
        for pod in self._store.all(kinds.PODS).values():
            is_replica = pod.uid in self._workloads and not pod.is_daemon
            if is_replica and (node := self._store.node(pod.node_name)):
                domain = node.name if key == names.HOSTNAME else node.metadata.labels.get(key, "")
                domains[str(self._workloads[pod.uid])].append(domain)
        return {
            name: len(set(used)) for name, used in domains.items() if len(used) > 1 and all(used)
        }

    def take_sample(self) -> None:
        """Add the present to the mean shares. Call this at regular intervals."""
        self._shares = self._shares or {
            key: self.get_single_domain_share(key, without=workloads)
            for key, workloads in self._concentrated_at_start.items()
        }
        for key, share in self._shares.items():
            if share is not None:
                self._share_sums[key] += share
                self._share_counts[key] += 1

    def get_mean_single_domain_share(self, key: str) -> float | None:
        """Return the mean of ``get_single_domain_share`` over the samples, for nodes or zones."""
        count = self._share_counts[key]
        return round(self._share_sums[key] / count, 4) if count else None

    def prune(self, uids: set[str]) -> None:
        """Forget what has been deleted, also in ``evicted``. ``uids`` are the remaining pods."""
        for tracked in (self.evicted, self._unschedulable, self._released):
            tracked.intersection_update(uids)
        self._used_nodes = set(filter(self._store.node, self._used_nodes))
        for key in self.origins.keys() - self._store.all(kinds.PODS).keys():
            del self.origins[key]
        oldest_s = self._clock.now().mono - REPLACEMENT_WINDOW_S
        for owner, evictions in list(self._unreplaced.items()):
            if not evictions or evictions[-1][0] < oldest_s:
                del self._unreplaced[owner]

    def _on_change(self, kind: str, old: Any, new: Any) -> None:
        if isinstance(new, NodeClaim) and old is None and self._are_only_moves_waiting():
            self.launched_for_moves.add(new.name)
        if kind == kinds.NODES.kind and is_excluded(old) != is_excluded(new):
            for hosted in self._store.pods_on((new or old).name):
                if workload := self._workloads.get(hosted.uid):
                    self._track_outage(hosted, get_workload(self._store, hosted) or workload)
        if kind != kinds.PODS.kind:
            return
        pod = new or old
        if old is not None and new is not None and old.uid != new.uid:
            self._on_change(kind, old, None)
            old = None
        if not pod.is_daemon_or_static:
            self._track_eviction(pod, is_new=old is None)
            self._track_binding(pod)
        self._track_readiness(
            pod, is_ready=new is not None and pod.is_ready and not pod.is_deleting
        )

    def _are_only_moves_waiting(self) -> bool:
        if waiting := [p for p in self._store.pods_without_node() if not p.is_daemon_or_static]:
            return all(pod.key in self.origins for pod in waiting)
        return any(
            node.is_deleting or node.disruption or node.has_taint(names.KARPENTER_DISRUPTED)
            for node in self._store.present_nodes()
        )

    def _track_binding(self, pod: Pod) -> None:
        if pod.is_unschedulable and pod.key in self.origins:
            self._unschedulable.add(pod.uid)
        if pod.node_name and pod.node_name not in self._used_nodes:
            self._used_nodes.add(pod.node_name)
            node = self._store.node(pod.node_name)
            node_claim = self._store.node_claim_for_node(node) if node else None
            if node_claim and pod.uid in self._unschedulable:
                self.launched_for_moves.add(node_claim.name)

    def _track_eviction(self, pod: Pod, *, is_new: bool) -> None:
        now_s, owner = self._clock.now().mono, pod.metadata.controller
        target = find_condition(pod.status.conditions, "DisruptionTarget")
        if target and target.reason == "EvictionByEvictionAPI" and pod.uid not in self.evicted:
            self.evicted.add(pod.uid)
            if owner is not None:
                self._unreplaced[owner.uid].append((now_s, self.origins.get(pod.key, pod.key)))
        elif pod.is_released and owner is not None and pod.uid not in self._released:
            self._released.add(pod.uid)
            self._unreplaced[owner.uid].append((now_s, self.origins.get(pod.key, pod.key)))
        elif is_new and owner is not None and owner.uid in self._unreplaced:
            evictions = self._unreplaced.pop(owner.uid)
            if recent := [e for e in evictions if now_s - e[0] <= REPLACEMENT_WINDOW_S]:
                self.origins[pod.key] = recent[0][1]
                self._unreplaced[owner.uid] = recent[1:]

    def _track_readiness(self, pod: Pod, *, is_ready: bool) -> None:
        if is_ready == (pod.uid in self._workloads):
            return
        workload = self._get_workload(pod) or self._workloads.get(pod.uid)
        if workload is None:
            return
        self._shares = {}
        name = str(self._workloads.setdefault(pod.uid, workload))
        if is_ready:
            self._ready[name].add(pod.uid)
            if len(self._ready[name]) > 1:
                self._replicated.add(name)
            self._track_outage(pod, workload)
        else:
            self._ready[name].discard(pod.uid)
            self._track_majority(name, workload)
            self._track_outage(pod, workload)
            del self._workloads[pod.uid]

    def _get_workload(self, pod: Pod) -> Workload | None:
        owner = pod.metadata.controller
        if owner and pod.is_daemon and self._load_balancers.is_target(pod):
            return Workload(owner.kind, pod.namespace, owner.name, (owner.uid,))
        return get_workload(self._store, pod)

    def _track_majority(self, name: str, workload: Workload) -> None:
        replicas = self._count_replicas(workload)
        if replicas >= MIN_QUORUM_REPLICAS and len(self._ready[name]) <= replicas / 2:
            self.lost_majority.add(name)
            if workload.kind == kinds.STATEFUL_SETS.kind:
                self.lost_quorum.add(name)

    def _track_outage(self, pod: Pod, workload: Workload) -> None:
        """Start or end an outage, after a change to the pod's readiness or to its node."""
        now_s = self._clock.now().mono
        name = str(self._workloads[pod.uid])
        reachable = self._reachable[name]
        is_cut_off = self._load_balancers.is_cut_off(pod, self._store.node(pod.node_name))
        if pod.uid in self._ready[name] and not is_cut_off:
            reachable.add(pod.uid)
            if name in self._down_since:
                since_s, is_replicated = self._down_since.pop(name)
                self._down_s[name, is_replicated] += now_s - since_s
        elif pod.uid in reachable:
            reachable.remove(pod.uid)
            if not reachable and (replicas := self._count_replicas(workload)):
                self._down_since[name] = (now_s, replicas > 1)

    def _count_replicas(self, workload: Workload) -> int:
        """Return the desired replicas without a rollout's surge; 1 or 2 for an unknown owner."""
        deployment = self._store.get(kinds.DEPLOYMENTS, workload.name, workload.namespace)
        if deployment is not None and workload.kind == kinds.DEPLOYMENTS.kind:
            return deployment.spec.desired
        if workload.replicas is not None:
            return workload.replicas
        return 2 if str(workload) in self._replicated else 1
