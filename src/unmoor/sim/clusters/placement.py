"""Places the pods of a generated cluster: fill to peak size, then scale down.

The fraction ``profile.pending`` of the pods is left pending. The others are placed together with
the surplus pods that each app had at its peak. Each app is then scaled down, removing unplaced pods
first and then random ones (for a StatefulSet, the highest ordinals).

The scheduler is simple: it takes the zones in turn, and puts a pod on the least used of a few
feasible nodes. It honours taints, selectors, resources, host ports, volumes and required inter-pod
constraints, and ignores preferences. Requests are overestimated, so a pod that fits here fits in
any scheduler.
"""

from collections.abc import Iterable, Iterator, Sequence
from math import ceil
from random import Random
from typing import NamedTuple

import msgspec

from unmoor.model import resources
from unmoor.model.core.meta import JSON
from unmoor.model.core.pod import Pod
from unmoor.model.resources import CPU, MEMORY
from unmoor.sim.clusters import constraints, objects, volumes
from unmoor.sim.clusters.nodes import GeneratedNode
from unmoor.sim.clusters.profile import ClusterFeature, ClusterProfile
from unmoor.sim.clusters.topology import (
    AppTopologyTracker,
    matches_node,
    node_constraint_signature,
    tolerates_node,
)
from unmoor.sim.clusters.workloads import GeneratedApp

NODE_SAMPLE_SIZE = 4
"""Nodes sampled before falling back to a full scan."""
ANY_ADDRESS = ("", "0.0.0.0")  # noqa: S104  # only compared, never bound

type HostPortKey = tuple[str, str, int]
"""(address, protocol, number)."""


class FreeCapacity(msgspec.Struct):
    """The unallocated resources, volume slots and host ports of a node."""

    node: GeneratedNode
    free: dict[str, int]
    volumes: int
    ports: list[HostPortKey] = []

    def fits(
        self, requests: dict[str, int], ports: Sequence[HostPortKey], volume_count: int
    ) -> bool:
        return (
            volume_count <= self.volumes
            and resources.fits(requests, self.free)
            and not any(_ports_conflict(port, other) for port in ports for other in self.ports)
        )

    def allocate(
        self, requests: dict[str, int], ports: Sequence[HostPortKey], volume_count: int
    ) -> None:
        self.free = resources.subtract(self.free, requests)
        self.ports = [*self.ports, *ports]
        self.volumes -= volume_count

    def release(
        self, requests: dict[str, int], ports: Sequence[HostPortKey], volume_count: int
    ) -> None:
        self.free = resources.add(self.free, requests)
        for port in ports:
            self.ports.remove(port)
        self.volumes += volume_count

    @property
    def utilisation(self) -> float:
        """The larger of the CPU and memory utilisation."""
        allocatable = self.node.allocatable
        return max(1 - self.free[name] / allocatable[name] for name in (CPU, MEMORY))


def _ports_conflict(port: HostPortKey, other: HostPortKey) -> bool:
    if port[1:] != other[1:]:
        return False
    return port[0] == other[0] or port[0] in ANY_ADDRESS or other[0] in ANY_ADDRESS


def host_ports(spec: JSON) -> list[HostPortKey]:
    return [
        (port.get("hostIP", ""), port.get("protocol", "TCP"), port["hostPort"])
        for container in spec["containers"]
        for port in container.get("ports", ())
        if port.get("hostPort")
    ]


class AppRequirements(msgspec.Struct, frozen=True):
    """What each pod of an app needs, and the nodes that are eligible for it."""

    resources: dict[str, int]
    ports: list[HostPortKey]
    volumes: int
    nodes_by_zone: dict[str, list[FreeCapacity]]


class PodPlacer:
    """Places the pods of a cluster."""

    def __init__(
        self,
        apps: Sequence[GeneratedApp],
        nodes: Sequence[GeneratedNode],
        zones: tuple[str, ...],
        rng: Random,
    ) -> None:
        self.apps, self._zones, self._rng = apps, zones, rng
        self.capacities = [
            FreeCapacity(node, dict(node.allocatable), node.volume_limit) for node in nodes
        ]
        self._by_name = {capacity.node.name: capacity for capacity in self.capacities}
        self._pods = [_sample_pod(app) for app in apps]
        self._topology = AppTopologyTracker(apps, self._pods, nodes)
        self._requirements: dict[int, AppRequirements] = {}
        self._eligible: dict[bytes, dict[str, list[FreeCapacity]]] = {}

    def place_daemon_pod(self, capacity: FreeCapacity, spec: JSON) -> bool:
        """Place a DaemonSet pod on a node; return False if it does not fit."""
        requests = {**constraints.max_requests(spec), resources.PODS: 1}
        pod = msgspec.convert({"spec": spec}, Pod)
        if not (matches_node(pod, capacity.node) and tolerates_node(pod, capacity.node)):
            return False
        if not capacity.fits(requests, ports := host_ports(spec), 0):
            return False
        capacity.allocate(requests, ports, 0)
        return True

    def place(self, index: int, ordinal: int) -> str:
        """Place one pod of an app; return its node, or "" if none fits."""
        reqs = self._app_requirements(index)
        allowed = volumes.allowed_zones(self.apps[index], ordinal, self._zones)
        zone_order = [
            zone
            for offset in range(len(self._zones))
            if (zone := self._zones[(index + ordinal + offset) % len(self._zones)]) in allowed
        ]
        for zone in zone_order:
            capacity = self._select_node(index, reqs, reqs.nodes_by_zone.get(zone, []))
            if capacity is not None:
                capacity.allocate(reqs.resources, reqs.ports, reqs.volumes)
                self._topology.update(index, capacity.node)
                return capacity.node.name
        return ""

    def remove(self, index: int, node: str) -> None:
        reqs, capacity = self._app_requirements(index), self._by_name[node]
        capacity.release(reqs.resources, reqs.ports, reqs.volumes)
        self._topology.update(index, capacity.node, -1)

    def _select_node(
        self, index: int, reqs: AppRequirements, capacities: list[FreeCapacity]
    ) -> FreeCapacity | None:
        """Pick the least used feasible node of a sample; scan the zone only if there is none."""
        if not capacities or self._topology.excludes_zone(index, capacities[0].node):
            return None
        sample = (
            self._rng.choices(capacities, k=NODE_SAMPLE_SIZE)
            if len(capacities) > NODE_SAMPLE_SIZE
            else capacities
        )
        for candidates in (sample, capacities) if sample is not capacities else (capacities,):
            feasible = self._feasible_nodes(index, reqs, candidates)
            best = min(feasible, key=lambda c: (c.utilisation, c.node.name), default=None)
            if best is not None:
                return best
        return None

    def _feasible_nodes(
        self, index: int, reqs: AppRequirements, capacities: Iterable[FreeCapacity]
    ) -> Iterator[FreeCapacity]:
        for capacity in capacities:
            fits = capacity.fits(reqs.resources, reqs.ports, reqs.volumes)
            if fits and self._topology.admits(index, capacity.node):
                yield capacity

    def _app_requirements(self, index: int) -> AppRequirements:
        reqs = self._requirements.get(index)
        if reqs is None:
            app, pod = self.apps[index], self._pods[index]
            requests = {**constraints.max_requests(app.spec), resources.PODS: 1}
            capacities = self._eligible_nodes(pod)
            reqs = AppRequirements(requests, host_ports(app.spec), len(app.volumes), capacities)
            self._requirements[index] = reqs
        return reqs

    def _eligible_nodes(self, pod: Pod) -> dict[str, list[FreeCapacity]]:
        """Return the nodes that match the pod's selectors and tolerations, by zone."""
        signature = node_constraint_signature(pod)
        capacities = self._eligible.get(signature)
        if capacities is None:
            capacities = self._eligible[signature] = {}
            for capacity in self.capacities:
                node = capacity.node
                if node.is_schedulable and matches_node(pod, node) and tolerates_node(pod, node):
                    capacities.setdefault(node.zone, []).append(capacity)
        return capacities


def _sample_pod(app: GeneratedApp) -> Pod:
    tolerations = [*app.spec.get("tolerations", ()), *objects.DEFAULT_TOLERATIONS]
    meta = {"name": app.name, "namespace": app.namespace, "labels": app.labels}
    return msgspec.convert(
        {"metadata": meta, "spec": {**app.spec, "tolerations": tolerations}}, Pod
    )


PLACEMENT_ROUNDS = 2
"""How often each pod is tried. A pod with affinity to another app can fail until that app is
placed.
"""


class GeneratedPlacement(NamedTuple):
    """A pod's ordinal within its app, and its node ("" if pending)."""

    ordinal: int
    node: str


def place_pods(profile: ClusterProfile, placer: PodPlacer) -> list[list[GeneratedPlacement]]:
    """Return the final placement of each app's pods."""
    pending = _pick_pending(profile, placer.apps)
    assignments = _place_at_peak(profile, placer, pending)
    rng = profile.rng("scaling down")
    for index, app in enumerate(placer.apps):
        kept = app.pods - len(pending[index])
        surplus = list(assignments[index])
        if _is_ordered(app):
            surplus = [ordinal for ordinal in surplus if ordinal >= app.pods]
        else:
            surplus = rng.sample(surplus, max(len(surplus) - kept, 0))
        for ordinal in surplus:
            placer.remove(index, assignments[index].pop(ordinal))
    return [
        [
            GeneratedPlacement(ordinal, placed.get(ordinal, ""))
            for ordinal in _final_ordinals(app, placed)
        ]
        for app, placed in zip(placer.apps, assignments, strict=True)
    ]


def _is_ordered(app: GeneratedApp) -> bool:
    """True for a StatefulSet, whose pods and claims are numbered."""
    return any(volume.feature is not ClusterFeature.VOLUME_EPHEMERAL for volume in app.volumes)


def _pick_pending(profile: ClusterProfile, apps: Sequence[GeneratedApp]) -> list[set[int]]:
    """Return the ordinals of each app that are deliberately left pending."""
    runnable = [
        (index, ordinal)
        for index, app in enumerate(apps)
        for ordinal in range(app.pods)
        if not app.is_always_pending
    ]
    pending: list[set[int]] = [
        set(range(app.pods)) if app.is_always_pending else set() for app in apps
    ]
    count = ceil(round(profile.pending * len(runnable), 6))
    for index, ordinal in profile.rng("held").sample(runnable, count):
        pending[index].add(ordinal)
    for index, app in enumerate(apps):
        if ClusterFeature.VOLUME_WAITING in app.features:
            pending[index].add(app.pods - 1)
    return pending


def _place_at_peak(
    profile: ClusterProfile, placer: PodPlacer, pending: list[set[int]]
) -> list[dict[int, str]]:
    """Return, for each app, the node of every ordinal that could be placed."""
    queue = [
        (index, ordinal)
        for index, app in enumerate(placer.apps)
        for ordinal in range(app.peak_pods)
        if ordinal not in pending[index] and not app.is_always_pending
    ]
    profile.rng("order").shuffle(queue)
    # Place the largest pods first, since a cluster that grew with its pods has room for each. Pods
    # that exist only at the peak go last.
    queue.sort(
        key=lambda item: (item[1] >= placer.apps[item[0]].pods, *_largest_first(placer, item[0]))
    )
    assignments: list[dict[int, str]] = [{} for _ in placer.apps]
    for _ in range(PLACEMENT_ROUNDS):
        unschedulable_apps: set[int] = set()
        unplaced = []
        for index, ordinal in queue:
            node = "" if index in unschedulable_apps else placer.place(index, ordinal)
            if node:
                assignments[index][ordinal] = node
                continue
            unplaced.append((index, ordinal))
            if not placer.apps[index].volumes:
                unschedulable_apps.add(index)  # Its pods are identical and no capacity is freed.
        queue = unplaced
    return assignments


def _largest_first(placer: PodPlacer, index: int) -> tuple[int, int]:
    size = placer.apps[index].size
    return -size.memory_mib, -size.cpu_milli


def _final_ordinals(app: GeneratedApp, placed: dict[int, str]) -> list[int]:
    """Return ``app.pods`` ordinals: the placed ones, then the lowest unplaced ones."""
    if _is_ordered(app):
        return list(range(app.pods))
    unplaced = (ordinal for ordinal in range(max(app.peak_pods, app.pods)) if ordinal not in placed)
    missing = app.pods - len(placed)
    return sorted([*placed, *(next(unplaced) for _ in range(missing))])
