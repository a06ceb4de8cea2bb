"""Builds and names the NodeClaim object for a NodeClaim that the solver planned.

The name is derived from the NodePool and the first pod, so repeating a plan after a crash, or in
another replica, finds the existing NodeClaim. If that one has no room for the pod, the new name
gets a numeric suffix.

A hash of all pods would change with each arrival, and a live read before each creation would be
stale by the time it returned.
"""

import hashlib
from collections.abc import Collection, Iterable, Mapping

import msgspec

from unmoor.engine.results import NewNodeClaim
from unmoor.engine.scheduling.nodes import pick_label_value
from unmoor.model import device_resources, names, resources
from unmoor.model.cloudprovider.types import InstanceType
from unmoor.model.core.meta import JSON, Key
from unmoor.model.formatting import format_names, format_usd_per_h, pluralize
from unmoor.model.karpenter.api import KarpenterApi
from unmoor.model.karpenter.node_claim import (
    NodeClaim,
    NodeClaimRequirement,
    NodeClaimResources,
    NodeClaimSpec,
)
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.kinds import NODE_CLAIMS, PODS, object_ref, served_as, to_wire
from unmoor.model.requirement import IN
from unmoor.model.state.snapshot import View
from unmoor.policy.drift.static import build_hash_annotations
from unmoor.steps.effects import Create, MetricSample, owner_reference

HASH_CHARS = 10
MAX_PREFIX_CHARS = 200
MAX_ANNOTATED_PODS = 100
"""Only the largest pods are listed in the NodeClaim's annotation."""
PROVISIONING_REASON, STATIC_REASON = "provisioning", "static"
"""Values of the ``reason`` label of ``machines_created``."""
AUTO_MODE_GRACE_PERIOD = "24h"
"""EKS Auto Mode gives this ``terminationGracePeriod`` to the claims of a pool that has none."""
_OMITTED_KEYS = frozenset((names.INSTANCE_TYPE, names.HOSTNAME))
"""Requirement keys that are written separately, or have no value before the node exists."""


class NodeClaimPurpose(msgspec.Struct, frozen=True):
    """Why a NodeClaim is created.

    ``reason`` is the metric label. ``command`` is the Disruption that it is a replacement for.
    ``replaced_types`` are the instance types that it replaces.
    """

    reason: str = PROVISIONING_REASON
    command: str = ""
    replaced_types: tuple[str, ...] = ()

    @property
    def annotations(self) -> dict[str, str]:
        values = {
            names.REPLACEMENT: ""
            if self.reason in {PROVISIONING_REASON, STATIC_REASON}
            else names.TRUE,
            names.REPLACEMENT_FOR: self.command,
            names.REPLACED_TYPES: ",".join(self.replaced_types),
        }
        return {name: value for name, value in values.items() if value}


def create(
    view: View,
    node_pool: NodePool,
    planned: NewNodeClaim,
    name: str,
    types_by_name: Mapping[str, InstanceType],
    purpose: NodeClaimPurpose = NodeClaimPurpose(),
) -> Create:
    types, offerings = format_names(planned.instance_types), _describe_offerings(planned)
    resource = served_as(NODE_CLAIMS.kind, node_pool.api)
    claim = NodeClaim(spec=_spec(node_pool, planned), api=node_pool.api, origin=node_pool.origin)
    written = msgspec.to_builtins(to_wire(claim))
    body: JSON = {
        "apiVersion": resource.api_version,
        "kind": resource.kind,
        "metadata": {
            "name": name,
            "labels": _labels(node_pool, planned, types_by_name),
            "annotations": _annotations(view, node_pool, planned) | purpose.annotations,
            "finalizers": [names.TERMINATION_FINALIZER],
            "ownerReferences": [msgspec.to_builtins(owner_reference(node_pool))],
        },
        **{key: value for key, value in written.items() if key not in {"metadata", "status"}},
    }
    metric = MetricSample(
        "machines_created", {"reason": purpose.reason, "provisioner": node_pool.name}
    )
    return Create(
        ref=resource.ref(name),
        body=body,
        owner=object_ref(node_pool),
        cause=(
            f"for {_describe_pods(view, planned)}: {types}, {offerings}, {_describe_price(planned)}"
        ),
        metrics=(metric,),
    )


def generate_name(view: View, node_pool: str, seed: str, used_names: Collection[str]) -> str:
    digest = hashlib.sha256(seed.encode()).hexdigest()[:HASH_CHARS]
    name = base = f"{node_pool[:MAX_PREFIX_CHARS].rstrip('.-')}-{digest}"
    number = 1
    undecodable = view.decode_errors(NODE_CLAIMS)
    while name in used_names or view.node_claim(name) is not None or ("", name) in undecodable:
        number += 1
        name = f"{base}-{number}"
    return name


def _describe_pods(view: View, planned: NewNodeClaim) -> str:
    listed = format_names(tuple("/".join(pod) for pod in planned.pods))
    message = f"{pluralize(len(planned.pods), 'pod')} ({listed})"
    return message + format_to_evict(count_bound(view, planned.pods))


def count_bound(view: View, pods: Iterable[Key]) -> int:
    """Count the pods that still run on a deleting node."""
    all_pods = view.all(PODS)
    return sum(key in all_pods and bool(all_pods[key].node_name) for key in pods)


def format_to_evict(count: int) -> str:
    return f", {count:,} of them still to be evicted" if count else ""


def _describe_offerings(planned: NewNodeClaim) -> str:
    zone, capacity = (planned.requirements.get(key) for key in (names.ZONE, names.CAPACITY_TYPE))
    zones = "any zone" if zone.is_complement else format_names(tuple(sorted(zone.values)))
    prefix = "" if capacity.is_complement else f"{' or '.join(sorted(capacity.values))} "
    return f"{prefix}in {zones}"


def _describe_price(planned: NewNodeClaim) -> str:
    price = format_usd_per_h(planned.price_usd_per_h, planned.price_book)
    return price if planned.price_usd_per_h is None else f"from {price}"


def _labels(
    node_pool: NodePool, planned: NewNodeClaim, types_by_name: Mapping[str, InstanceType]
) -> dict[str, str]:
    """Return the NodeClaim's labels, choosing a value for each custom label that the requirements
    leave open.

    Labels that instance types define are skipped, since a chosen value might match none of the
    types.
    """
    types = [types_by_name[name] for name in planned.instance_types if name in types_by_name]
    chosen = {
        requirement.key: value
        for requirement in planned.requirements
        if (value := pick_label_value(requirement))
        and not any(requirement.key in instance_type.labels for instance_type in types)
    }
    return {**chosen, **node_pool.node_labels}


def _annotations(view: View, node_pool: NodePool, planned: NewNodeClaim) -> dict[str, str]:
    generated = {
        names.CREATED_FOR: ",".join("/".join(pod) for pod in planned.pods[:MAX_ANNOTATED_PODS]),
        names.MANAGED_BY: view.identity.cluster,
        **build_hash_annotations(view, node_pool),
        **build_driver_annotation(planned),
    }
    return {**node_pool.spec.template.metadata.annotations, **generated}


def build_driver_annotation(planned: NewNodeClaim) -> dict[str, str]:
    """Name the DRA drivers, for which Karpenter can then delay the node's initialization."""
    drivers = device_resources.list_drivers(planned.requests)
    return {names.REQUESTED_DRA_DRIVERS: ",".join(drivers)} if drivers else {}


def _is_accepted(pool: NodePool, key: str) -> bool:
    """The schema of a NodeClaim rejects most keys of ``karpenter.sh``, which a pod may name."""
    is_reserved = names.label_domain(key) == names.KARPENTER_GROUP
    is_listed = key in {names.CAPACITY_TYPE, names.NODE_POOL}
    return pool.api is not KarpenterApi.V1 or is_listed or not is_reserved


def _spec(node_pool: NodePool, planned: NewNodeClaim) -> NodeClaimSpec:
    requirements = [
        NodeClaimRequirement(part.key, part.operator, part.values)
        for requirement in planned.requirements
        if requirement.key not in _OMITTED_KEYS and _is_accepted(node_pool, requirement.key)
        for part in requirement.to_api()
    ]
    requirements.append(NodeClaimRequirement(names.INSTANCE_TYPE, IN, planned.instance_types))
    return msgspec.structs.replace(
        node_pool.spec.template.spec,
        requirements=tuple(requirements),
        resources=NodeClaimResources(dict(resources.render(planned.requests))),
        expire_after=node_pool.expire_after,
        termination_grace_period=get_termination_grace_period(node_pool),
    )


def get_termination_grace_period(pool: NodePool) -> str:
    """Return the ``terminationGracePeriod`` of a pool's new claims, or "" if they have none."""
    ref = pool.node_class_ref
    is_auto_mode = ref is not None and ref.group == names.AUTO_MODE_GROUP
    default = AUTO_MODE_GRACE_PERIOD if is_auto_mode else ""
    return pool.spec.template.spec.termination_grace_period or default
