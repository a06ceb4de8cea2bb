"""A simple scheduler."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from random import Random
from typing import TypeAlias

import msgspec

from unmoor.model import resources
from unmoor.model.base import JSON
from unmoor.model.pod import Pod
from unmoor.model.resources import CPU, MEMORY
from unmoor.sim.clusters import bodies, of_itself, volumes
from unmoor.sim.clusters.apps import GeneratedApp
from unmoor.sim.clusters.neighbours import (
    AppTopologyTracker,
    matches_node,
    node_constraint_signature,
    tolerates_node,
)
from unmoor.sim.clusters.nodes import GeneratedNode

NODE_SAMPLE_SIZE = 4
"""Nodes sampled before falling back to a full scan."""
ANY_ADDRESS = ("", "0.0.0.0")  # noqa: S104  # only compared, never bound

HostPortKey: TypeAlias = tuple[str, str, int]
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
        """Return whether the requests, ports and volumes fit."""
        return (
            volume_count <= self.volumes
            and resources.fits(requests, self.free)
            and not any(_ports_conflict(port, other) for port in ports for other in self.ports)
        )

    def allocate(
        self, requests: dict[str, int], ports: Sequence[HostPortKey], volume_count: int
    ) -> None:
        """Account for a pod that is added."""
        self.free = resources.subtract(self.free, requests)
        self.ports = [*self.ports, *ports]
        self.volumes -= volume_count

    def release(
        self, requests: dict[str, int], ports: Sequence[HostPortKey], volume_count: int
    ) -> None:
        """Account for a pod that is removed."""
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
    """Return the host ports of a pod spec."""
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
        """Start with empty nodes."""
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
        requests = {**of_itself.max_requests(spec), resources.PODS: 1}
        pod = msgspec.convert({"spec": spec}, Pod)
        if not (matches_node(pod, capacity.node) and tolerates_node(pod, capacity.node)):
            return False
        if not capacity.fits(requests, ports := host_ports(spec), 0):
            return False
        capacity.allocate(requests, ports, 0)
        return True

    def place(self, app_index: int, ordinal: int) -> str:
        """Place one pod of an app; return its node, or "" if none fits."""
        requirements = self._app_requirements(app_index)
        allowed = volumes.allowed_zones(self.apps[app_index], ordinal, self._zones)
        zone_order = [
            zone
            for offset in range(len(self._zones))
            if (zone := self._zones[(app_index + ordinal + offset) % len(self._zones)]) in allowed
        ]
        for zone in zone_order:
            capacity = self._select_node(
                app_index, requirements, requirements.nodes_by_zone.get(zone, [])
            )
            if capacity is not None:
                capacity.allocate(requirements.resources, requirements.ports, requirements.volumes)
                self._topology.update(app_index, capacity.node)
                return capacity.node.name
        return ""

    def remove(self, app_index: int, node: str) -> None:
        """Remove one pod of an app from a node."""
        requirements, capacity = self._app_requirements(app_index), self._by_name[node]
        capacity.release(requirements.resources, requirements.ports, requirements.volumes)
        self._topology.update(app_index, capacity.node, -1)

    def _select_node(
        self, app_index: int, requirements: AppRequirements, capacities: list[FreeCapacity]
    ) -> FreeCapacity | None:
        """Pick the least used feasible node of a sample; scan the zone only if there is none."""
        if not capacities or self._topology.excludes_zone(app_index, capacities[0].node):
            return None
        sample = (
            self._rng.choices(capacities, k=NODE_SAMPLE_SIZE)
            if len(capacities) > NODE_SAMPLE_SIZE
            else capacities
        )
        for candidates in (sample, capacities) if sample is not capacities else (capacities,):
            feasible = self._feasible_nodes(app_index, requirements, candidates)
            best = min(
                feasible,
                key=lambda capacity: (capacity.utilisation, capacity.node.name),
                default=None,
            )
            if best is not None:
                return best
        return None

    def _feasible_nodes(
        self, app_index: int, requirements: AppRequirements, capacities: Iterable[FreeCapacity]
    ) -> Iterator[FreeCapacity]:
        for capacity in capacities:
            fits = capacity.fits(requirements.resources, requirements.ports, requirements.volumes)
            if fits and self._topology.admits(app_index, capacity.node):
                yield capacity

    def _app_requirements(self, app_index: int) -> AppRequirements:
        requirements = self._requirements.get(app_index)
        if requirements is None:
            app, pod = self.apps[app_index], self._pods[app_index]
            requests = {**of_itself.max_requests(app.spec), resources.PODS: 1}
            capacities = self._eligible_nodes(pod)
            requirements = AppRequirements(
                requests, host_ports(app.spec), len(app.volumes), capacities
            )
            self._requirements[app_index] = requirements
        return requirements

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
    tolerations = [*app.spec.get("tolerations", ()), *bodies.DEFAULT_TOLERATIONS]
    meta = {"name": app.name, "namespace": app.namespace, "labels": app.labels}
    return msgspec.convert(
        {"metadata": meta, "spec": {**app.spec, "tolerations": tolerations}}, Pod
    )
