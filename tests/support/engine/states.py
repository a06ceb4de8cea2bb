"""One-line builders for cluster states: pods, nodes, templates and instance types.

Types and prices follow the upstream test fixture: by default 4 cpu, 4 Gi and 5 pods, with 100m and
10 Mi reserved; 0.1 USD per cpu and per 10^9 bytes; spot in zones 1 and 2, on-demand in zones 1 to
3.
"""

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from typing import Any

import msgspec

from tests.support.builders import pod_manifest
from tests.support.engine import feasibility
from unmoor.engine.binpacking import scheduler
from unmoor.engine.cluster_state import ClusterState, NodeClaimTemplate, StateNode
from unmoor.engine.results import SchedulingResult
from unmoor.engine.scheduling import reference
from unmoor.engine.scheduling.nodes import available_offerings, is_compatible
from unmoor.model import names
from unmoor.model.cloudprovider.types import InstanceType, Offering
from unmoor.model.core.meta import Object
from unmoor.model.core.pod import Pod
from unmoor.model.requirement import NodeSelectorRequirement, Requirements
from unmoor.model.resources import parse_resources
from unmoor.model.state.snapshot import View

ZONES = ("test-zone-1", "test-zone-2", "test-zone-3")
GIB = 2**30
WEB = {"app": "web"}


def as_object(kind: type[Any], body: Mapping[str, Any]) -> Any:
    """Decode an API object."""
    return msgspec.convert(body, kind, strict=False)


def instance_type(
    name: str, *, cpu: int = 4, memory_gib: int = 4, pods: int = 5, arch: str = "amd64", **more: Any
) -> InstanceType:
    """An instance type. ``more`` may have ``os``, ``zones``, ``capacity_types``, ``extra``
    resources, ``price``, ``offered_in`` [(zone, capacity type)] and ``labels``.
    """
    extra: Mapping[str, int] = more.get("extra", {})
    capacity = {"cpu": cpu * 1000, "memory": memory_gib * GIB, "pods": pods, **extra}
    reserved = {"cpu": 100, "memory": 10 * 2**20}
    price = more.get("price", 0.1 * cpu + 0.1 * memory_gib * GIB / 1e9)
    default_offerings = [(zone, "spot") for zone in ZONES[:2]] + [
        (zone, "on-demand") for zone in ZONES
    ]
    return InstanceType(
        name=name,
        arch=arch,
        capacity=capacity,
        allocatable={key: amount - reserved.get(key, 0) for key, amount in capacity.items()},
        offerings=tuple(
            Offering(zone=zone, capacity_type=kind, price_usd_per_h=price)
            for zone, kind in more.get("offered_in", default_offerings)
            if zone in more.get("zones", ZONES)
            and kind in more.get("capacity_types", ("spot", "on-demand"))
        ),
        labels={
            names.OS: more.get("os", "linux"),
            "size": "large" if cpu > 4 else "small",
            **more.get("labels", {}),
        },
    )


TYPES = (
    instance_type("default-instance-type"),
    instance_type("small-instance-type", cpu=2, memory_gib=2),
    instance_type("gpu-vendor-a", extra={"vendor-a.com/gpu": 2}, price=1.8),
    instance_type("gpu-vendor-b", extra={"vendor-b.com/gpu": 2}, price=1.8),
    instance_type("arm-instance-type", cpu=16, memory_gib=128, arch="arm64"),
    instance_type("single-pod-instance-type", pods=1),
)


def pod(name: str, *, labels: Mapping[str, str] = {}, cpu: str = "", **extra: Any) -> Pod:
    """A pending pod. ``extra`` may have ``memory``, ``namespace``, ``node`` (to bind it) and spec
    fields in API spelling.
    """
    memory, node = extra.pop("memory", ""), extra.pop("node", "")
    requested = {key: value for key, value in (("cpu", cpu), ("memory", memory)) if value}
    requested |= extra.pop("requests", {})
    meta = {"namespace": extra.pop("namespace", "default"), "uid": f"uid-{name}", "labels": labels}
    extra.setdefault("containers", [{"name": "main", "resources": {"requests": requested}}])
    status = {"phase": "Running" if node else "Pending"}
    body = pod_manifest(name, meta, on=node, status=status, **extra)
    return msgspec.convert(body, Pod, strict=False)


def make_pods(count: int, name: str = "web", **attrs: Any) -> list[Pod]:
    """``count`` identical pods."""
    return [pod(f"{name}-{number:02}", **attrs) for number in range(count)]


def make_state_node(name: str, zone: str = ZONES[0], *pods: Pod, **extra: Any) -> StateNode:
    """An initialized node with 32 cpu and 100 pods. ``extra``: fields, ``cpu``, ``room``."""
    labels = {names.HOSTNAME: name, names.ZONE: zone, **extra.pop("labels", {})}
    cpu, max_pods = extra.pop("cpu", "32"), extra.pop("room", "100")
    allocatable = {"cpu": cpu, "memory": "128Gi", "pods": max_pods}
    return StateNode(
        name=name,
        labels={key: value for key, value in labels.items() if value},
        allocatable=parse_resources(allocatable),
        pods=tuple(pods),
        **extra,
    )


def template(
    name: str = "default", types: Sequence[InstanceType] = TYPES, **extra: Any
) -> NodeClaimTemplate:
    """A template. ``extra``: fields, ``labels``, and ``wants`` [(key, operator, *values)]."""
    expressions = extra.pop("wants", ())
    labels = {names.PROVISIONER_NAME: name, **extra.pop("labels", {})}
    requirements = Requirements.from_api(
        NodeSelectorRequirement(key=key, operator=operator, values=tuple(values))
        for key, operator, *values in expressions
    ).intersection(Requirements.from_labels(labels))
    return NodeClaimTemplate(
        node_pool=name,
        requirements=requirements,
        types=tuple(
            kind
            for kind in types
            if is_compatible(kind, requirements) and available_offerings(kind, requirements)
        ),
        **extra,
    )


def make_state(
    *parts: StateNode | NodeClaimTemplate, objects: Iterable[Object] = ()
) -> ClusterState:
    """A state of these nodes and templates, sorted; ``objects`` are namespaces and storage."""
    return ClusterState(
        view=View.from_objects(*objects),
        nodes=tuple(
            sorted(
                (part for part in parts if isinstance(part, StateNode)),
                key=lambda part: part.sort_key,
            )
        ),
        templates=tuple(
            sorted(
                (part for part in parts if isinstance(part, NodeClaimTemplate)),
                key=lambda part: part.sort_key,
            )
        ),
    )


def solve(state: ClusterState, pods: Iterable[Pod]) -> SchedulingResult:
    """Return the reference result, checking that the bin packer agrees and optimizes feasibly."""
    pending = list(pods)
    plan = reference.solve(state, pending)
    packed = scheduler.solve(state, pending)
    assert list(packed.placements.items()) == list(plan.placements.items())
    assert (packed.node_claims, packed.relaxed) == (plan.node_claims, plan.relaxed)
    assert dict(packed.unschedulable) == dict(plan.unschedulable)
    optimized = scheduler.solve(state, pending, optimize=True)
    assert feasibility.find_violations(state, optimized, pending) == []
    assert optimized.placements.keys() == plan.placements.keys()
    return plan


def spread(
    key: str = names.ZONE, skew: int = 1, labels: Mapping[str, str] = WEB, **extra: Any
) -> Any:
    """A topology spread constraint in API spelling."""
    return {
        "topologyKey": key,
        "maxSkew": skew,
        "whenUnsatisfiable": "DoNotSchedule",
        "labelSelector": {"matchLabels": dict(labels)},
        **extra,
    }


def term(key: str = names.HOSTNAME, labels: Mapping[str, str] = WEB, **extra: Any) -> Any:
    """A pod affinity term in API spelling."""
    return {"topologyKey": key, "labelSelector": {"matchLabels": dict(labels)}, **extra}


def required(*terms: Any) -> Any:
    """Required pod affinity or anti-affinity."""
    return {"requiredDuringSchedulingIgnoredDuringExecution": list(terms)}


def preferred(*terms: Any) -> Any:
    """Preferred pod affinity or anti-affinity, in descending weight."""
    return {
        "preferredDuringSchedulingIgnoredDuringExecution": [
            {"weight": 100 - index, "podAffinityTerm": affinity_term}
            for index, affinity_term in enumerate(terms)
        ]
    }


def counts(plan: SchedulingResult, state: ClusterState, key: str = names.ZONE) -> list[int]:
    """Return the sorted pod counts by domain, omitting machines whose domain is open."""
    by_domain: Counter[str] = Counter()
    domains = {state_node.name: state_node.labels.get(key) for state_node in state.nodes}
    for node_claim in plan.node_claims:
        only = node_claim.requirements.get(key).only_value
        domains[node_claim.name] = node_claim.name if key == names.HOSTNAME else only
    for target in plan.placements.values():
        domain = domains[target]
        if domain is not None:
            by_domain[domain] += 1
    for node in state.nodes:
        domain = node.labels.get(key)
        if domain is not None and node.pods:
            by_domain[domain] += len(node.pods)
    return sorted(by_domain.values())


def reasons(plan: SchedulingResult) -> set[str]:
    """Return the constraints that failed for any pod."""
    return {failure.constraint for failures in plan.unschedulable.values() for failure in failures}
