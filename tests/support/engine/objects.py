"""Builders for the engine's tests: instance types, DaemonSets, pods with requests."""

from typing import Any

from tests.support import builders
from unmoor.model import names
from unmoor.model.cloudprovider.types import InstanceType, Offering
from unmoor.model.core.meta import ObjectMeta
from unmoor.model.core.node import Node
from unmoor.model.core.node_selector import NodeSelector, NodeSelectorTerm
from unmoor.model.core.pod import Pod, PodSpec
from unmoor.model.core.pod_spec import Affinity, Container, NodeAffinity, ResourceRequirements
from unmoor.model.core.storage import CSINode, CSINodeDriver, CSINodeSpec, VolumeNodeResources
from unmoor.model.core.workload import DaemonSet, DaemonSetSpec, PodTemplate
from unmoor.model.karpenter.node_claim import CLAIM_LAUNCHED, NodeClaim
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.karpenter.provisioner import Limits
from unmoor.model.requirement import NodeSelectorRequirement
from unmoor.model.state.snapshot import View

GIB = 2**30
_LABELS = {names.OS: "linux", names.INSTANCE_CATEGORY: "m", names.INSTANCE_GENERATION: "5"}


def instance_type(
    name: str = "m.large",
    *,
    cpu: int = 4,
    zones: tuple[str, ...] = ("z1", "z2"),
    is_available: bool = True,
    labels: dict[str, str] | None = None,
    extra_resources: dict[str, int] | None = None,
) -> InstanceType:
    """A type with ``cpu`` cores, twice as many GiB, and 100m reserved."""
    capacity = {"cpu": cpu * 1000, "memory": 2 * cpu * GIB, "pods": 110, **(extra_resources or {})}
    return InstanceType(
        name=name,
        arch="amd64",
        capacity=capacity,
        allocatable={**capacity, "cpu": cpu * 1000 - 100},
        offerings=tuple(
            Offering(
                zone=zone, capacity_type=kind, price_usd_per_h=cpu / 10, is_available=is_available
            )
            for zone in zones
            for kind in (names.ON_DEMAND, names.SPOT)
        ),
        labels={**_LABELS, **(labels or {})},
    )


def make_requirement(key: str, operator: str, *values: str) -> NodeSelectorRequirement:
    """A NodeSelectorRequirement."""
    return NodeSelectorRequirement(key=key, operator=operator, values=values)


def affinity(*terms: tuple[NodeSelectorRequirement, ...]) -> Affinity:
    """Required node affinity with these terms."""
    selector = NodeSelector(
        node_selector_terms=tuple(NodeSelectorTerm(match_expressions=term) for term in terms)
    )
    return Affinity(node_affinity=NodeAffinity(required=selector))


def make_pod_spec(requests: dict[str, str | int | float], **fields: Any) -> PodSpec:
    """A pod spec with one container that has these requests."""
    container = Container(resources=ResourceRequirements(requests=requests))
    return PodSpec(containers=(container,), **fields)


def with_requests(pod: Pod, **requests: str | float) -> Pod:
    """The same pod with one container that has these requests."""
    container = Container(resources=ResourceRequirements(requests=requests))
    return builders.replace_fields(pod, spec__containers=(container,))


def daemon_set(name: str = "agent", spec: PodSpec | None = None) -> DaemonSet:
    """A DaemonSet that requests one core on every node."""
    return DaemonSet(
        metadata=ObjectMeta(
            name=name,
            namespace="kube-system",
            uid=f"uid-DaemonSet-{name}",
            resource_version="1",
        ),
        spec=DaemonSetSpec(template=PodTemplate(spec=spec or make_pod_spec({"cpu": "1"}))),
    )


def daemon_pod(name: str, *, on: str = "a", owner: str = "agent", cpu: str = "1") -> Pod:
    """A pod of the DaemonSet called ``owner``."""
    created = builders.pod(
        name, on=on, namespace="kube-system", owners=(builders.owner("DaemonSet", owner),)
    )
    return with_requests(created, cpu=cpu)


def csi_node(name: str = "a", **counts: int | None) -> CSINode:
    """A CSINode with these attach limits by driver; None is no limit."""
    drivers = tuple(
        CSINodeDriver(name=driver, allocatable=VolumeNodeResources(count=count))
        for driver, count in counts.items()
    )
    return CSINode(
        metadata=ObjectMeta(name=name, resource_version="1"), spec=CSINodeSpec(drivers=drivers)
    )


def in_flight(name: str = "m-a", **overrides: Any) -> NodeClaim:
    """A machine that is launched, and whose node has not joined."""
    launched = (builders.condition(CLAIM_LAUNCHED),)
    return builders.machine(name, node_name="", conditions=launched, **overrides)


def unregistered(name: str = "a", **overrides: Any) -> Node:
    """A node as its kubelet created it."""
    return builders.node(name, is_joined=False, **overrides)


def uninitialized(name: str = "a", **overrides: Any) -> Node:
    """A node that is registered but not initialized."""
    created = builders.node(name, **overrides)
    labels = {**created.metadata.labels}
    del labels[names.INITIALIZED]
    return builders.replace_fields(created, metadata__labels=labels)


def with_spec(node_pool: NodePool, **fields: Any) -> NodePool:
    """The same provisioner with some fields of its spec changed."""
    if "limits" in fields:
        fields["limits"] = Limits(resources=fields["limits"])
    return builders.replace_fields(node_pool, **{f"spec__{k}": v for k, v in fields.items()})


def make_view(*objects: Any) -> View:
    """A view of these objects."""
    return builders.make_view(*objects)
