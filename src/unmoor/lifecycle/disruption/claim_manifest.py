"""Writes the manifest of a replacement NodeClaim that Karpenter launches.

A claim inherits nothing from its NodePool, so it carries the pool's whole template and Karpenter's
hash.
"""

from collections.abc import Container, Iterator, Mapping
from contextlib import suppress

import msgspec
from msgspec.structs import replace

from unmoor.engine import node_classes
from unmoor.engine.results import NewNodeClaim
from unmoor.engine.scheduling.nodes import (
    pick_label_value,
)
from unmoor.lifecycle.disruption.claim_offerings import get_min_values, has_price_overlay
from unmoor.lifecycle.provisioning import node_claim_template
from unmoor.lifecycle.provisioning.node_claim_template import NodeClaimPurpose
from unmoor.model import device_resources, names, requirement, resources
from unmoor.model.cloudprovider.types import InstanceType
from unmoor.model.karpenter.node_claim import (
    NodeClaimRequirement,
    NodeClaimResources,
)
from unmoor.model.karpenter.node_pool import NodePool, node_requirements
from unmoor.model.kinds import NODE_CLAIMS
from unmoor.model.quantity import QuantityError
from unmoor.model.requirement import IN, Requirements
from unmoor.model.resources import Resources
from unmoor.model.state.snapshot import View
from unmoor.policy.provisioning import offerings
from unmoor.steps.effects import Create


def build_create(
    view: View,
    pool: NodePool,
    planned: NewNodeClaim,
    types: Mapping[str, InstanceType],
    purpose: NodeClaimPurpose,
) -> Create:
    """Return the effect that creates the claim. ``types`` is empty if no known type fits it."""
    written = pool.as_written
    template = written.spec.template
    requirements = planned.requirements.intersection(node_requirements(written))
    expected_type = types.get(planned.instance_types[0])
    reported_by_cloud = {*(expected_type.labels if expected_type else ()), *view.label_aliases}
    labels = _pick_custom_labels(requirements, reported_by_cloud) | written.node_labels
    requirements = requirements.intersection(Requirements.from_labels(labels))
    spec = replace(
        template.spec,
        requirements=tuple(_to_api(requirements, written)),
        resources=NodeClaimResources(dict(resources.render(_cap_requests(view, pool, planned)))),
        termination_grace_period=node_claim_template.get_termination_grace_period(written),
    )

    hashes = {key: pool.metadata.annotations[key] for key in names.KARPENTER_POOL_HASHES}
    annotations = template.metadata.annotations | hashes | purpose.annotations
    annotations |= node_claim_template.build_driver_annotation(planned)
    if expected_type and has_price_overlay(view, pool, planned, types):
        annotations[names.PRICE_OVERLAY_APPLIED] = names.TRUE

    # Only the identity is taken from the claim that standalone mode would create. Karpenter adds
    # the finalizer, and without managed-by, no standalone unmoor takes the claim.
    standalone = node_claim_template.create(view, pool, planned, planned.name, types, purpose)
    body = {
        "apiVersion": standalone.body["apiVersion"],
        "kind": standalone.body["kind"],
        "metadata": {
            "name": standalone.body["metadata"]["name"],
            "ownerReferences": standalone.body["metadata"]["ownerReferences"],
            "labels": labels,
            "annotations": annotations,
        },
        "spec": msgspec.to_builtins(spec),
    }
    return replace(standalone, body=body)


def _cap_requests(view: View, pool: NodePool, planned: NewNodeClaim) -> Resources:
    """Return requests that rule out none of the claim's types, all of which fit its pods.

    Karpenter's provider drops every type that is too small by its own figures. Those leave out what
    a node advertises later, such as time-sliced GPUs or the resources of another device plugin.
    """
    requests = device_resources.without_devices(planned.requests)
    if planned.has_unknown_type:
        return {name: n for name, n in requests.items() if _is_known_to_provider(view, name)}
    figures = _get_provider_figures(view, pool, planned.instance_types)
    capped = {
        name: min(amount, *(figures.get(kind, {}).get(name, 0) for kind in planned.instance_types))
        for name, amount in requests.items()
    }
    return {name: amount for name, amount in capped.items() if amount > 0}


def _is_known_to_provider(view: View, name: str) -> bool:
    return (
        not resources.is_added_by_node(name)
        or name in names.DEVICE_RESOURCES
        or any(name in claim.status.allocatable for claim in view.all(NODE_CLAIMS).values())
    )


def _get_provider_figures(
    view: View, pool: NodePool, type_names: tuple[str, ...]
) -> dict[str, dict[str, int]]:
    """Return, by type, the lower of the modelled allocatable and that of the pool's claims.

    The provider writes its own figures into the status of a claim when it launches it.
    """
    resolved = node_classes.for_node_pool(view, pool)
    listed = offerings.get_types_by_name(view)
    unmeasured = replace(resolved.node_class.imported, allocatable={})
    modelled = replace(resolved, node_class=replace(resolved.node_class, imported=unmeasured))
    types = modelled.resolve(listed[name] for name in type_names if name in listed)
    figures = {it.name: dict(it.allocatable) for it in types}
    for claim in view.node_claims_launched_by(pool.name):
        allocatable = figures.get(claim.metadata.labels.get(names.INSTANCE_TYPE, ""))
        if allocatable is None:
            continue
        with suppress(QuantityError):
            for name, amount in resources.parse_resources(claim.status.allocatable).items():
                allocatable[name] = min(amount, allocatable.get(name, amount))
    return figures


def _pick_custom_labels(requirements: Requirements, reported: Container[str]) -> dict[str, str]:
    """Choose a value for each required label that the cloud does not set.

    A claim's label would override what the cloud reports.
    """
    labels = {}
    for req in requirements:
        if req.may_be_absent or req.key in reported or names.is_set_by_cloud(req.key):
            continue
        value = pick_label_value(req) if req.is_complement else min(req.values, default="")
        if value:
            labels[req.key] = value
    return labels


def _to_api(requirements: Requirements, pool: NodePool) -> Iterator[NodeClaimRequirement]:
    """Yield requirements that every v1 CRD accepts, also one without Gte and Lte."""
    min_values = dict(get_min_values(pool))
    for part in requirements.to_api():
        is_karpenters = names.label_domain(part.key) == names.KARPENTER_GROUP
        is_allowed = not is_karpenters or part.key in {names.CAPACITY_TYPE, names.NODE_POOL}
        if part.key == names.HOSTNAME or not is_allowed:
            continue
        count = min_values.get(part.key)
        if count and part.operator == IN:
            count = min(count, len(part.values))
        if (part.operator, part.values) == (requirement.GREATER, ("-1",)):  # The pool has "Gte 0".
            yield NodeClaimRequirement(part.key, requirement.EXISTS, (), count)
        else:
            yield NodeClaimRequirement(part.key, part.operator, part.values, count)
