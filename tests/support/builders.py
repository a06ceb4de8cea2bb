"""Builders of test objects, with fixed names and times.

The defaults are a Ready managed node of a NodePool, a running ReplicaSet pod and an initialized
NodeClaim. ``pool_kinds`` explains how a test asks for Provisioners instead.
``moment(30)`` is thirty seconds after NOW.

``node`` and ``pod`` return model objects. ``node_manifest`` and ``pod_manifest`` return the API
form, for servers and dumps. A subject that needs other defaults calls one of these.
"""

from collections.abc import Mapping
from datetime import UTC, datetime, timedelta
from typing import Any, TypedDict, Unpack

import msgspec

from tests.support import pool_kinds
from unmoor.model import disruption as model_disruption
from unmoor.model import kinds, names
from unmoor.model.cloudprovider.types import CloudInstance, InstanceState
from unmoor.model.config.settings import Settings
from unmoor.model.core.label_selector import LabelSelector
from unmoor.model.core.meta import JSON, Condition, ObjectMeta, OwnerReference, TimedCondition
from unmoor.model.core.node import Node, NodeSpec, NodeStatus
from unmoor.model.core.pdb import (
    PodDisruptionBudget,
    PodDisruptionBudgetSpec,
    PodDisruptionBudgetStatus,
)
from unmoor.model.core.pod import Pod, PodSpec, PodStatus
from unmoor.model.core.taint import Taint, Toleration
from unmoor.model.karpenter import v1alpha5
from unmoor.model.karpenter.api import KarpenterApi
from unmoor.model.karpenter.machine import TemplateRef
from unmoor.model.karpenter.node_claim import (
    LIFECYCLE_CONDITIONS,
    READY,
    NodeClaim,
    NodeClaimRequirement,
    NodeClaimResources,
    NodeClaimSpec,
    NodeClaimStatus,
)
from unmoor.model.karpenter.node_pool import Budget, NodePool, with_disruption
from unmoor.model.karpenter.provisioner import Consolidation, Provisioner, ProvisionerSpec
from unmoor.model.moment import Moment
from unmoor.model.requirement import NodeSelectorRequirement
from unmoor.model.state.observations import Observation, QueryKind
from unmoor.model.state.snapshot import OperatorIdentity, View

NOW = datetime(2024, 5, 1, 12, 0, 0, tzinfo=UTC)
LONG_AGO = NOW - timedelta(days=1)
CLUSTER = "harbour"
SCHEME = "sim"
IDENTITY = OperatorIdentity(cluster=CLUSTER, scheme=SCHEME, api=KarpenterApi.V1)
V1ALPHA5_IDENTITY = msgspec.structs.replace(IDENTITY, api=KarpenterApi.V1ALPHA5)
V1ALPHA5_KINDS = kinds.for_api(KarpenterApi.V1ALPHA5)
CAPACITY: dict[str, str | int | float] = {"cpu": "4", "memory": "8Gi", "pods": "110"}
TOLERATES_CORDON = Toleration(key=names.UNSCHEDULABLE, operator="Exists", effect="NoSchedule")


def moment(after_s: float = 0.0) -> Moment:
    """``after_s`` seconds after NOW, on both clocks."""
    return Moment(NOW + timedelta(seconds=after_s), 1000.0 + after_s)


def at(after_s: float) -> datetime:
    """The wall time ``after_s`` seconds after NOW."""
    return NOW + timedelta(seconds=after_s)


def condition(
    kind: str, status: str = "True", *, since: datetime = LONG_AGO, reason: str = ""
) -> Condition:
    """One condition."""
    return Condition(type=kind, status=status, reason=reason, last_transition_time=since)


def owner(kind: str, name: str, uid: str = "") -> OwnerReference:
    """A controlling owner reference."""
    return OwnerReference(kind=kind, name=name, uid=uid or f"uid-{kind}-{name}", controller=True)


REPLICA_SET = owner("ReplicaSet", "web")
DAEMON_SET = owner("DaemonSet", "agent")


def node_manifest(
    name: str,
    meta: Mapping = {},
    *,
    capacity: JSON | None = None,
    conditions: Any = (),
    **spec: Any,
) -> JSON:
    """A node in API form, with only the given fields. All of its capacity is allocatable."""
    body = {"apiVersion": "v1", "kind": "Node", "metadata": {"name": name, **meta}}
    if spec:
        body["spec"] = spec
    if capacity is not None:
        body["status"] = {
            "capacity": capacity,
            "allocatable": capacity,
            "conditions": [*conditions],
        }
    return body


def pod_manifest(
    name: str, meta: Mapping = {}, *, on: str = "", status: JSON | None = None, **spec: Any
) -> JSON:
    """A pod in API form, with the given fields and by default one container."""
    if "containers" not in spec:
        spec["containers"] = [{"name": "main", "image": "img:1"}]
    if on:
        spec.setdefault("nodeName", on)
    body = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name, **meta}, "spec": spec}
    if status is not None:
        body["status"] = status
    return body


class NodeFields(TypedDict, total=False):
    """Optional arguments of ``node``."""

    provider_id: str
    labels: dict[str, str]
    annotations: dict[str, str]
    taints: tuple[Taint, ...]
    deleted_at: datetime | None
    created_at: datetime
    finalizers: tuple[str, ...]
    owners: tuple[OwnerReference, ...]
    is_cordoned: bool
    is_ready: bool
    is_ours: bool
    is_joined: bool
    disruption: str
    allocatable: dict[str, str | int | float]
    capacity: dict[str, str | int | float]


def node(name: str = "a", **overrides: Unpack[NodeFields]) -> Node:
    """A managed node. With ``is_joined=False``, as the kubelet creates it, unregistered."""
    is_joined, disruption = overrides.get("is_joined", True), overrides.get("disruption", "")
    managed = {names.MANAGED_BY: CLUSTER} if overrides.get("is_ours", True) and is_joined else {}
    disruption_annotations = (
        {names.DISRUPTION: disruption, names.CORDONED: disruption} if disruption else {}
    )
    registered_labels = _labels(name) | {names.REGISTERED: "true", names.INITIALIZED: "true"}
    if names.PROVISIONER_NAME in overrides.get("labels", {}):
        del registered_labels[names.NODE_POOL]
    ready = "True" if overrides.get("is_ready", True) else "False"
    return Node(
        metadata=ObjectMeta(
            name=name,
            uid=f"uid-node-{name}",
            resource_version="1",
            creation_timestamp=overrides.get("created_at", LONG_AGO),
            deletion_timestamp=overrides.get("deleted_at"),
            labels=(registered_labels if is_joined else {names.HOSTNAME: name})
            | overrides.get("labels", {}),
            annotations=managed | disruption_annotations | overrides.get("annotations", {}),
            finalizers=overrides.get("finalizers", (names.TERMINATION_FINALIZER,))
            if is_joined
            else (),
            owner_references=overrides.get("owners", ()),
        ),
        spec=NodeSpec(
            provider_id=overrides.get("provider_id", f"{SCHEME}:///{name}"),
            unschedulable=overrides.get("is_cordoned", False) or bool(disruption),
            taints=overrides.get("taints", ()),
        ),
        status=NodeStatus(
            capacity=overrides.get("capacity", CAPACITY),
            allocatable=overrides.get("allocatable", CAPACITY),
            conditions=(TimedCondition("Ready", ready, last_transition_time=LONG_AGO),),
        ),
    )


def _labels(name: str) -> dict[str, str]:
    return {
        names.HOSTNAME: name,
        names.NODE_POOL: "default",
        names.CAPACITY_TYPE: names.ON_DEMAND,
        names.ZONE: "z1",
        names.INSTANCE_TYPE: "m.large",
    }


class PodFields(TypedDict, total=False):
    """Optional arguments of ``pod``."""

    on: str
    namespace: str
    uid: str
    owners: tuple[OwnerReference, ...]
    labels: dict[str, str]
    annotations: dict[str, str]
    phase: str
    is_ready: bool
    priority_class: str
    grace_s: int | None
    gone_by: datetime | None
    tolerations: tuple[Toleration, ...]
    nominated_to: str
    conditions: tuple[Condition, ...]
    volumes: tuple[Any, ...]
    created_at: datetime


def pod(name: str = "web-1", **overrides: Unpack[PodFields]) -> Pod:
    """A running pod of a ReplicaSet. ``gone_by`` makes it terminate."""
    ready = (condition("Ready", "True" if overrides.get("is_ready", True) else "False"),)
    return Pod(
        metadata=ObjectMeta(
            name=name,
            namespace=overrides.get("namespace", "shop"),
            uid=overrides.get("uid", "") or f"uid-pod-{overrides.get('namespace', 'shop')}-{name}",
            resource_version="1",
            creation_timestamp=overrides.get("created_at", LONG_AGO),
            deletion_timestamp=overrides.get("gone_by"),
            deletion_grace_period_seconds=None
            if overrides.get("gone_by") is None
            else overrides.get("grace_s", 30),
            labels=overrides.get("labels", {"app": "web"}),
            annotations=overrides.get("annotations", {}),
            owner_references=overrides.get("owners", (REPLICA_SET,)),
        ),
        spec=PodSpec(
            node_name=overrides.get("on", "a"),
            priority_class_name=overrides.get("priority_class", ""),
            termination_grace_period_seconds=overrides.get("grace_s", 30),
            tolerations=overrides.get("tolerations", ()),
            volumes=overrides.get("volumes", ()),
        ),
        status=PodStatus(
            phase=overrides.get("phase", "Running"),
            conditions=overrides.get("conditions", ready),
            nominated_node_name=overrides.get("nominated_to", ""),
        ),
    )


def daemon_pod(name: str = "agent-1", *, on: str = "a") -> Pod:
    """A DaemonSet pod."""
    return pod(
        name, on=on, namespace="kube-system", owners=(DAEMON_SET,), tolerations=(TOLERATES_CORDON,)
    )


def mirror_pod(name: str = "proxy-1", *, on: str = "a") -> Pod:
    """The mirror of a static pod: its owner is the Node."""
    return pod(name, on=on, namespace="kube-system", owners=(owner("Node", on),))


class NodeClaimFields(TypedDict, total=False):
    """Optional arguments of ``node_claim`` and ``machine``."""

    provider_id: str
    node_pool: str
    node_name: str
    labels: dict[str, str]
    annotations: dict[str, str]
    conditions: tuple[Condition, ...]
    created_at: datetime
    deleted_at: datetime | None
    finalizers: tuple[str, ...]
    owners: tuple[OwnerReference, ...]
    taints: tuple[Taint, ...]
    startup_taints: tuple[Taint, ...]
    requests: dict[str, str | int | float]
    requirements: tuple[NodeSelectorRequirement, ...]
    capacity: dict[str, str | int | float]
    is_ours: bool
    is_new: bool


def node_claim(name: str = "m-a", **overrides: Unpack[NodeClaimFields]) -> NodeClaim:
    """An initialized managed NodeClaim; with ``is_new``, one that was never reconciled."""
    is_new = overrides.get("is_new", False)
    managed = {names.MANAGED_BY: CLUSTER} if overrides.get("is_ours", True) else {}
    ready_conditions = tuple(condition(kind) for kind in (*LIFECYCLE_CONDITIONS, READY))
    default_provider_id = f"{SCHEME}:///{name.removeprefix('m-')}"
    return NodeClaim(
        metadata=ObjectMeta(
            name=name,
            uid=f"uid-machine-{name}",
            resource_version="1",
            creation_timestamp=overrides.get("created_at", LONG_AGO),
            deletion_timestamp=overrides.get("deleted_at"),
            labels=({} if is_new else _labels(overrides.get("node_name", "a")))
            | {names.NODE_POOL: overrides.get("node_pool", "default")}
            | overrides.get("labels", {}),
            annotations=managed | overrides.get("annotations", {}),
            finalizers=()
            if is_new
            else overrides.get("finalizers", (names.TERMINATION_FINALIZER,)),
            owner_references=overrides.get("owners", ()),
        ),
        spec=NodeClaimSpec(
            taints=overrides.get("taints", ()),
            startup_taints=overrides.get("startup_taints", ()),
            resources=NodeClaimResources(requests=overrides.get("requests", {})),
            requirements=tuple(
                NodeClaimRequirement(r.key, r.operator, r.values)
                for r in overrides.get("requirements", ())
            ),
        ),
        status=NodeClaimStatus(
            node_name="" if is_new else overrides.get("node_name", "a"),
            provider_id=overrides.get("provider_id", "" if is_new else default_provider_id),
            capacity={} if is_new else (overrides.get("capacity", CAPACITY)),
            allocatable={} if is_new else CAPACITY,
            conditions=overrides.get("conditions", () if is_new else ready_conditions),
        ),
    )


def machine(name: str = "m-a", **overrides: Unpack[NodeClaimFields]) -> NodeClaim:
    """Like ``node_claim``, in v1alpha5."""
    return pool_kinds.to_v1alpha5(node_claim(name, **overrides))


def node_pool(name: str = "default", **overrides: Any) -> NodePool:
    """A NodePool without budgets or disruption methods. It takes ``provisioner``'s arguments."""
    return pool_kinds.to_node_pool(provisioner(name, **overrides))


def with_budgets(pool: NodePool, *budgets: str | dict[str, Any]) -> NodePool:
    """The NodePool with these budgets. Each is in API form, or only its value of ``nodes``."""
    entries = [{"nodes": budget} if isinstance(budget, str) else budget for budget in budgets]
    return with_disruption(pool, budgets=msgspec.convert(entries, tuple[Budget, ...]))


def provisioner(
    name: str = "default",
    *,
    ttl_after_empty_s: int | None = None,
    is_consolidated: bool | None = None,
    annotations: dict[str, str] | None = None,
    deleted_at: datetime | None = None,
    weight: int | None = None,
) -> NodePool:
    """A valid provisioner with no disruption method enabled."""
    consolidation = None if is_consolidated is None else Consolidation(enabled=is_consolidated)
    wire = Provisioner(
        metadata=ObjectMeta(
            name=name,
            uid=f"uid-provisioner-{name}",
            resource_version="1",
            creation_timestamp=LONG_AGO,
            deletion_timestamp=deleted_at,
            annotations=annotations or {},
        ),
        spec=ProvisionerSpec(
            provider_ref=TemplateRef(name="default"),
            ttl_seconds_after_empty=ttl_after_empty_s,
            consolidation=consolidation,
            weight=weight,
        ),
    )
    return v1alpha5.read_pool(wire)


class PdbFields(TypedDict, total=False):
    """Optional arguments of ``pdb``."""

    namespace: str
    allowed: int
    selector: dict[str, str]
    min_available: int | str | None
    max_unavailable: int | str | None
    healthy: int
    needed: int
    policy: str


def pdb(name: str = "web", **overrides: Unpack[PdbFields]) -> PodDisruptionBudget:
    """A PDB that selects app=web and allows no disruptions."""
    return PodDisruptionBudget(
        metadata=ObjectMeta(
            name=name,
            namespace=overrides.get("namespace", "shop"),
            uid=f"uid-budget-{name}",
            resource_version="1",
        ),
        spec=PodDisruptionBudgetSpec(
            min_available=overrides.get("min_available", 1),
            max_unavailable=overrides.get("max_unavailable"),
            selector=LabelSelector(match_labels=overrides.get("selector", {"app": "web"})),
            unhealthy_pod_eviction_policy=overrides.get("policy", "IfHealthyBudget"),
        ),
        status=PodDisruptionBudgetStatus(
            disruptions_allowed=overrides.get("allowed", 0),
            current_healthy=overrides.get("healthy", 1),
            desired_healthy=overrides.get("needed", 1),
            expected_pods=overrides.get("healthy", 1),
        ),
    )


def disruption(
    name: str = "emptiness-1",
    *,
    nodes: tuple[str, ...] = ("a",),
    method: str = "emptiness",
    phase: model_disruption.DisruptionPhase = model_disruption.DisruptionPhase.PENDING,
    created_at: datetime = NOW,
    **status: Any,
) -> model_disruption.Disruption:
    """A Disruption of the named nodes."""
    return model_disruption.Disruption(
        metadata=ObjectMeta(
            name=name,
            uid=f"uid-disruption-{name}",
            resource_version="1",
            creation_timestamp=created_at,
        ),
        spec=model_disruption.DisruptionSpec(
            method=method,
            nodes=tuple(
                model_disruption.DisruptedNode(
                    name=node_name,
                    uid=f"uid-node-{node_name}",
                    node_claim=f"m-{node_name}",
                    node_claim_uid=f"uid-machine-m-{node_name}",
                )
                for node_name in nodes
            ),
        ),
        status=model_disruption.DisruptionStatus(phase=phase, **status),
    )


class InstanceFields(TypedDict, total=False):
    """Optional arguments of ``instance``."""

    state: InstanceState
    cluster: str
    token: str
    node_claim_name: str
    launched_at: datetime
    labels: dict[str, str]


def instance(name: str = "a", **overrides: Unpack[InstanceFields]) -> CloudInstance:
    """A running instance of this cluster."""
    return CloudInstance(
        provider_id=f"{SCHEME}:///{name}",
        state=overrides.get("state", InstanceState.RUNNING),
        instance_type="m.large",
        zone="z1",
        capacity_type=names.ON_DEMAND,
        cluster=overrides.get("cluster", CLUSTER),
        token=overrides.get("token", ""),
        node_claim=overrides.get("node_claim_name", "") or f"m-{name}",
        launched_at=overrides.get("launched_at", LONG_AGO),
        labels=overrides.get("labels", {}),
        capacity={"cpu": 4000, "memory": 8 * 2**30, "pods": 110},
        allocatable={"cpu": 3900, "memory": 7 * 2**30, "pods": 110},
    )


def make_view(
    *objects: Any,
    settings: Settings = Settings(),
    identity: OperatorIdentity = IDENTITY,
    observations: Mapping[tuple[QueryKind, str], Observation[Any]] | None = None,
) -> View:
    """A view of these objects, in the API version that the test asks for."""
    api = pool_kinds.choose_api(objects)
    return View.from_objects(
        *(pool_kinds.convert(obj, api) for obj in objects),
        settings=settings,
        identity=msgspec.structs.replace(identity, api=api),
        observations=observations,
    )


def replace_fields[T: msgspec.Struct](obj: T, **fields: Any) -> T:
    """Copy an object with fields replaced; ``metadata__labels`` reaches one level down.

    A Provisioner has the fields of its own API version.
    """
    if isinstance(obj, NodePool) and obj.api is KarpenterApi.V1ALPHA5:
        return v1alpha5.read_pool(replace_fields(v1alpha5.write_pool(obj), **fields))
    direct: dict[str, Any] = {}
    for name, value in fields.items():
        part, separator, attribute = name.partition("__")
        if separator:
            parent = direct.get(part, getattr(obj, part))
            direct[part] = msgspec.structs.replace(parent, **{attribute: value})
        else:
            direct[part] = value
    return msgspec.structs.replace(obj, **direct)
