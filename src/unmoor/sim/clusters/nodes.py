"""Nodes, Machines and Provisioners of a generated cluster.

unmoor manages most nodes; some have another controller's Machine and some have none. Some still
have a startup taint or a temporary one such as not-ready. In-flight Machines have no node, and
every second one is launched.
"""

from collections.abc import Iterable, Iterator, Sequence
from random import Random
from typing import Any

import msgspec

from unmoor.model import kinds, names, resources
from unmoor.model.cloudprovider.types import InstanceType
from unmoor.model.cluster import SIMULATED_SCHEME
from unmoor.model.core.meta import JSON
from unmoor.model.core.taint import NO_EXECUTE, NO_SCHEDULE, PREFER_NO_SCHEDULE
from unmoor.sim.clusters import objects, sizes
from unmoor.sim.clusters.profile import ClusterFeature, ClusterProfile
from unmoor.sim.fixtures import Manifest
from unmoor.sim.node.kubelet_status import KUBELET_VERSION

GENERAL = "general"
DEDICATED = "dedicated"
POOL = "example.com/pool"
"""A custom label for which the general Provisioner allows several values."""
POOLS = ("blue", "green")
DEDICATED_TAINT: JSON = {"key": "dedicated", "value": "batch", "effect": NO_SCHEDULE}
TAINTS: tuple[JSON, ...] = (
    DEDICATED_TAINT,
    {"key": "example.com/maintenance", "effect": NO_EXECUTE},
    {"key": "example.com/spare", "value": "yes", "effect": PREFER_NO_SCHEDULE},
)
"""Tainted nodes get these in rotation. The first comes from a Provisioner; the others stand for
taints that a user added.
"""
STARTUP_TAINT: JSON = {"key": "example.com/agent-not-ready", "effect": NO_EXECUTE}
EPHEMERAL_TAINTS: tuple[JSON, ...] = (
    {"key": names.NOT_READY, "effect": NO_SCHEDULE},
    {"key": names.UNINITIALIZED, "value": "true", "effect": NO_SCHEDULE},
    {"key": names.UNREACHABLE, "effect": NO_SCHEDULE},
)
CORDON_TAINT: JSON = {"key": names.UNSCHEDULABLE, "effect": NO_SCHEDULE}
DEVICE = "example.com/device"
DEVICES = 4
"""Every third node has this many units of ``DEVICE``, if any pod requests it."""
DRIVER = "ebs.csi.aws.com"
DEFAULT_VOLUME_LIMIT = 25
LOW_VOLUME_LIMITS = (1, 2)
ID_CHARS = 17


class GeneratedNode(msgspec.Struct, kw_only=True):
    """A node under construction. ``taints`` are in API form."""

    name: str
    type: InstanceType
    zone: str
    capacity_type: str
    node_pool: str
    labels: dict[str, str]
    taints: list[JSON]
    features: tuple[ClusterFeature, ...] = ()
    allocatable: dict[str, int]
    capacity: dict[str, int]
    volume_limit: int = DEFAULT_VOLUME_LIMIT

    @property
    def is_schedulable(self) -> bool:
        """False for an uninitialized or cordoned node, which runs only DaemonSet pods."""
        return not {
            ClusterFeature.STARTUP_TAINT,
            ClusterFeature.EPHEMERAL_TAINT,
            ClusterFeature.CORDON,
        } & {*self.features}


class NodeGenerator:
    """Generates the nodes of a cluster one at a time."""

    def __init__(self, profile: ClusterProfile, types: Iterable[InstanceType]) -> None:
        self._profile = profile
        self.instance_types = sizes.pick_instance_types(profile, types)
        self.zones = sizes.common_zones(self.instance_types)
        self._rng = profile.rng("nodes")
        self._name_rng = profile.rng("node names")

    def next_node(self) -> GeneratedNode:
        """Return the next node, without features."""
        instance_type = self._rng.choice(self.instance_types)
        zone = self._rng.choice(self.zones)
        is_spot = self._rng.random() < self._profile.spot
        pool = self._rng.choice(POOLS)
        return GeneratedNode(
            name=_random_instance_id(self._name_rng),
            type=instance_type,
            zone=zone,
            capacity_type=names.SPOT if is_spot else names.ON_DEMAND,
            node_pool=GENERAL,
            labels={POOL: pool},
            taints=[],
            allocatable=dict(instance_type.allocatable),
            capacity=dict(instance_type.capacity),
        )

    def assign_features(self, nodes: Sequence[GeneratedNode]) -> None:
        """Give each node feature to the fraction of nodes that the profile specifies, then set
        labels.
        """
        for feature in (
            ClusterFeature.TAINT,
            ClusterFeature.STARTUP_TAINT,
            ClusterFeature.EPHEMERAL_TAINT,
            ClusterFeature.CORDON,
            ClusterFeature.CSI_LIMIT,
            ClusterFeature.NO_NODE_CLAIM,
            ClusterFeature.UNMANAGED,
        ):
            rng = self._profile.rng(feature)
            eligible = [node for node in nodes if ClusterFeature.NO_NODE_CLAIM not in node.features]
            eligible = eligible if feature is ClusterFeature.UNMANAGED else list(nodes)
            count = min(self._profile.feature_count(feature, len(nodes)), len(eligible))
            first = rng.randrange(len(TAINTS))
            for variant, node in enumerate(rng.sample(eligible, count), start=first):
                node.features = (*node.features, feature)
                _MUTATORS.get(feature, _leave_unchanged)(node, variant)
        for index, node in enumerate(nodes):
            if self._profile.has(ClusterFeature.EXTENDED_RESOURCE) and index % 3 == 0:
                for amounts in (node.capacity, node.allocatable):
                    amounts[DEVICE] = DEVICES
            _set_labels(node)


def _random_instance_id(rng: Random) -> str:
    return f"i-{rng.getrandbits(4 * ID_CHARS):0{ID_CHARS}x}"


def _leave_unchanged(node: GeneratedNode, variant: int) -> None:
    del node, variant


def _add_taint(node: GeneratedNode, variant: int) -> None:
    taint = TAINTS[variant % len(TAINTS)]
    node.taints.append(taint)
    if taint is DEDICATED_TAINT:
        node.node_pool = DEDICATED
        node.labels = {"dedicated": "batch"}


def _add_startup_taint(node: GeneratedNode, variant: int) -> None:
    del variant
    node.taints.append(STARTUP_TAINT)


def _add_ephemeral_taint(node: GeneratedNode, variant: int) -> None:
    node.taints.append(EPHEMERAL_TAINTS[variant % len(EPHEMERAL_TAINTS)])


def _cordon(node: GeneratedNode, variant: int) -> None:
    del variant
    node.taints.append(CORDON_TAINT)


def _lower_volume_limit(node: GeneratedNode, variant: int) -> None:
    node.volume_limit = LOW_VOLUME_LIMITS[variant % len(LOW_VOLUME_LIMITS)]


def _remove_node_claim(node: GeneratedNode, variant: int) -> None:
    """Leave the node without a Machine or Provisioner. A taint from its Provisioner stays, as if a
    user had added it.
    """
    del variant
    node.node_pool = ""


_MUTATORS = {
    ClusterFeature.TAINT: _add_taint,
    ClusterFeature.STARTUP_TAINT: _add_startup_taint,
    ClusterFeature.EPHEMERAL_TAINT: _add_ephemeral_taint,
    ClusterFeature.CORDON: _cordon,
    ClusterFeature.CSI_LIMIT: _lower_volume_limit,
    ClusterFeature.NO_NODE_CLAIM: _remove_node_claim,
}


def _set_labels(node: GeneratedNode) -> None:
    managed_labels: dict[str, str] = {}
    if node.node_pool:
        managed_labels = {names.PROVISIONER_NAME: node.node_pool, names.REGISTERED: names.TRUE}
        if not {ClusterFeature.STARTUP_TAINT, ClusterFeature.EPHEMERAL_TAINT} & {*node.features}:
            managed_labels[names.INITIALIZED] = names.TRUE
    node.labels = {
        **node.labels,
        **managed_labels,
        **node.type.labels,
        names.ZONE: node.zone,
        names.CAPACITY_TYPE: node.capacity_type,
        names.HOSTNAME: node.name,
    }


# Objects.


def build_node_pools(profile: ClusterProfile) -> Iterator[Manifest]:
    """Yield the general Provisioner and, if taints occur, the dedicated one."""
    capacity = objects.expression(names.CAPACITY_TYPE, "In", names.SPOT, names.ON_DEMAND)
    arch = objects.expression(names.ARCH, "In", "amd64", "arm64")
    category = objects.expression(names.INSTANCE_CATEGORY, "In", "c", "m", "r")
    general: JSON = {
        "providerRef": {"name": "default"},
        "weight": 10,
        "requirements": [capacity, arch, category, objects.expression(POOL, "In", *POOLS)],
        "consolidation": {"enabled": True},
        "limits": {"resources": {"cpu": "100000"}},
    }
    if profile.has(ClusterFeature.STARTUP_TAINT):
        general["startupTaints"] = [STARTUP_TAINT]
    yield objects.stored_object(kinds.PROVISIONERS, GENERAL, general)
    if profile.has(ClusterFeature.TAINT):
        dedicated = {
            "providerRef": {"name": "default"},
            "labels": {"dedicated": "batch"},
            "taints": [DEDICATED_TAINT],
            "requirements": [capacity, arch, category],
            "ttlSecondsAfterEmpty": 300,
        }
        yield objects.stored_object(kinds.PROVISIONERS, DEDICATED, dedicated)


def build_node_objects(
    node: GeneratedNode, profile: ClusterProfile, instance_types: Sequence[InstanceType]
) -> Iterator[Manifest]:
    """Yield the node's Machine if it has one, its Node and its CSINode."""
    node_claim = None
    if node.node_pool:
        ref, node_claim = _build_node_claim(node, profile, instance_types)
        yield ref, node_claim
    ref, node_body = _build_node(node, node_claim)
    yield ref, node_body
    driver = {
        "name": DRIVER,
        "nodeID": node.name,
        "topologyKeys": [names.ZONE],
        "allocatable": {"count": node.volume_limit},
    }
    yield objects.stored_object(
        kinds.CSI_NODES,
        node.name,
        {"drivers": [driver]},
        ownerReferences=[objects.owner_reference(node_body, is_controller=False)],
    )


def build_in_flight_node_claims(
    profile: ClusterProfile, node_count: int, generator: NodeGenerator
) -> Iterator[Manifest]:
    """Yield Machines without nodes, alternately launched and not launched."""
    for index in range(profile.feature_count(ClusterFeature.IN_FLIGHT, node_count)):
        node = generator.next_node()
        _set_labels(node)
        ref, body = _build_node_claim(node, profile, generator.instance_types, has_node=False)
        if index % 2:
            # Not launched, so its instance type and zone are unknown.
            labels = {names.PROVISIONER_NAME: node.node_pool}
            body["metadata"]["labels"] = labels
            body["status"] = {"conditions": [_condition("MachineLaunched", "False")]}
        yield ref, body


def _build_node(node: GeneratedNode, node_claim: JSON | None) -> Manifest:
    meta: dict[str, Any] = {"labels": node.labels}
    spec: JSON = {}
    if node_claim is not None:
        meta["ownerReferences"] = [objects.owner_reference(node_claim, is_controller=False)]
        meta["finalizers"] = [names.TERMINATION_FINALIZER]
        spec["providerID"] = _provider_id(node)
    if node.taints:
        spec["taints"] = node.taints
    if ClusterFeature.CORDON in node.features:
        spec["unschedulable"] = True
    ref, body = objects.stored_object(kinds.NODES, node.name, spec, **meta)
    is_ready = ClusterFeature.EPHEMERAL_TAINT not in node.features
    ready = {**_condition("Ready", str(is_ready)), "lastHeartbeatTime": objects.STARTED_AT}
    pressures = [
        {**_condition(kind, "False"), "lastHeartbeatTime": objects.STARTED_AT}
        for kind in ("MemoryPressure", "DiskPressure", "PIDPressure")
    ]
    status = {
        "capacity": resources.render(node.capacity),
        "allocatable": resources.render(node.allocatable),
        "conditions": [*pressures, ready],
        "addresses": [{"type": "Hostname", "address": node.name}],
        "nodeInfo": {
            "architecture": node.type.arch,
            "operatingSystem": "linux",
            "kubeletVersion": KUBELET_VERSION,
            "containerRuntimeVersion": "hollow://1",
            "osImage": "made up",
            **dict.fromkeys(
                ("bootID", "kernelVersion", "kubeProxyVersion", "machineID", "systemUUID"), ""
            ),
        },
    }
    return ref, {**body, "status": status}


def _provider_id(node: GeneratedNode) -> str:
    return f"{SIMULATED_SCHEME}:///{node.zone}/{node.name}"


def _build_node_claim(
    node: GeneratedNode,
    profile: ClusterProfile,
    types: Sequence[InstanceType],
    *,
    has_node: bool = True,
) -> Manifest:
    requirements = [
        objects.expression(names.INSTANCE_TYPE, "In", *(it.name for it in types)),
        objects.expression(names.CAPACITY_TYPE, "In", node.capacity_type),
    ]
    spec: JSON = {
        "requirements": requirements,
        "resources": {"requests": {"cpu": "1", "memory": "1Gi", "pods": "5"}},
        "machineTemplateRef": {"name": "default"},
    }
    if node.node_pool == DEDICATED:
        spec["taints"] = [DEDICATED_TAINT]
    elif profile.has(ClusterFeature.STARTUP_TAINT):
        spec["startupTaints"] = [STARTUP_TAINT]
    is_managed = ClusterFeature.UNMANAGED not in node.features
    name = f"{node.node_pool}-{node.name[-12:]}"
    labels = {
        key: value
        for key, value in node.labels.items()
        if key not in {names.HOSTNAME, names.REGISTERED, names.INITIALIZED}
    }
    ref, body = objects.stored_object(
        kinds.MACHINES,
        name,
        spec,
        labels=labels,
        annotations={names.MANAGED_BY: profile.cluster} if is_managed else {},
        finalizers=[names.TERMINATION_FINALIZER],
        ownerReferences=[_node_pool_reference(node.node_pool)],
    )
    return ref, {**body, "status": _node_claim_status(node, has_node=has_node)}


def _node_pool_reference(name: str) -> JSON:
    _, body = objects.stored_object(kinds.PROVISIONERS, name)
    return objects.owner_reference(body, is_controller=False)


def _node_claim_status(node: GeneratedNode, *, has_node: bool) -> JSON:
    is_initialized = has_node and names.INITIALIZED in node.labels
    states = {
        "MachineLaunched": True,
        "MachineRegistered": has_node,
        "MachineInitialized": is_initialized,
        "Ready": is_initialized,
    }
    status: JSON = {
        "providerID": _provider_id(node),
        "capacity": resources.render(node.capacity),
        "allocatable": resources.render(node.allocatable),
        "conditions": [_condition(kind, str(is_true)) for kind, is_true in states.items()],
    }
    return {**status, "nodeName": node.name} if has_node else status


def _condition(kind: str, status: str) -> JSON:
    return {"type": kind, "status": status, "lastTransitionTime": objects.STARTED_AT}
