"""Node registration and initialization.

Registration is one patch that adds the finalizer, the owner reference, the NodeClaim's labels,
annotations and taints, and the registered label. It runs once, so removed startup taints never come
back. Initialization follows when the node is Ready, has no startup taints and reports the
requested resources.

Nodes are matched by providerID; an empty one matches nothing.
"""

from collections.abc import Iterator
from typing import Any

import msgspec

from unmoor.lifecycle import conditions
from unmoor.model import device_resources, names, resources
from unmoor.model.core import taint
from unmoor.model.core.meta import Condition, OwnerReference, parse_key
from unmoor.model.core.node import Node
from unmoor.model.core.taint import Taint
from unmoor.model.karpenter.api import KarpenterApi
from unmoor.model.karpenter.node_claim import CLAIM_INITIALIZED, CLAIM_REGISTERED, NodeClaim
from unmoor.model.kinds import NODE_CLAIMS, PODS
from unmoor.model.moment import Moment
from unmoor.model.quantity import QuantityError
from unmoor.model.state import extended_resources
from unmoor.model.state.ownership import is_managed_node, is_managed_node_claim
from unmoor.model.state.snapshot import View
from unmoor.steps.effects import (
    MetricSample,
    Patch,
    owner_reference,
    patch_if_unchanged,
    set_labels,
    set_owners,
)
from unmoor.steps.step import Step

NOT_LAUNCHED = "NotLaunched"
NODE_NOT_FOUND = "NodeNotFound"
NODE_LOST = "NodeLost"
MULTIPLE_NODES = "MultipleNodesFound"
NODE_CLAIM_ONLY_ANNOTATIONS = frozenset(
    (
        names.INHERITED_DRIFT,
        names.LAUNCH_ATTEMPT,
        names.LINKED,
        names.REPLACEMENT,
        names.REPLACEMENT_FOR,
        names.STATIC_FIELDS,
    )
)
"""Annotations about the launch or its command, which are not copied to the node."""

PendingReason = tuple[str, str]
"""The reason and message of the first unmet condition."""

STARTUP_TAINTS_EXIST = "StartupTaintsExist"
"""The Initialized condition's reason while a startup taint remains."""


def find_node(view: View, node_claim: NodeClaim) -> Node | PendingReason:
    if not node_claim.is_launched:
        return NOT_LAUNCHED, "the instance has not been launched"
    nodes = view.nodes_by_provider_id(node_claim.provider_id)
    if not nodes and node_claim.node_name:
        return NODE_LOST, f"node {node_claim.node_name} no longer exists"
    if not nodes:
        return NODE_NOT_FOUND, f"no node with providerID {node_claim.provider_id} has registered"
    if len(nodes) > 1:
        listed = ", ".join(node.name for node in nodes)
        return MULTIPLE_NODES, f"several nodes have providerID {node_claim.provider_id}: {listed}"
    return nodes[0]


def register(view: View, node_claim: NodeClaim, moment: Moment) -> Step[Any]:
    node = find_node(view, node_claim)
    if not isinstance(node, Node):
        registered = conditions.false(CLAIM_REGISTERED, *node)
        initialized = conditions.false(CLAIM_INITIALIZED, *node)
        return Step(effects=conditions.update(node_claim, registered, initialized, moment=moment))
    if node.is_deleting:
        return Step()  # The NodeClaim is deleted along with its node.
    if not is_registered(node):
        return Step(effects=(registration_patch(node_claim, node),))
    if not node.metadata.is_owned_by(node_claim.uid) and is_managed_node(view, node):
        # Another NodeClaim registered it first. With both as owners, deleting one keeps the node.
        cause = f"{node_claim.display_name} also claims its instance"
        return Step(effects=(set_owners(node, _owners(node_claim, node), cause=cause),))
    metrics = (MetricSample("machines_registered", {"provisioner": node_claim.node_pool_name}),)
    return Step(
        effects=conditions.update(
            node_claim,
            conditions.true(CLAIM_REGISTERED),
            moment=moment,
            status={"nodeName": node.name},
            metrics=metrics,
        )
    )


def is_registered(node: Node) -> bool:
    is_labelled = node.metadata.labels.get(names.REGISTERED) == names.TRUE
    return is_labelled and names.TERMINATION_FINALIZER in node.metadata.finalizers


def registration_patch(node_claim: NodeClaim, node: Node) -> Patch:
    """Return the single patch that registers a node."""
    metadata: dict[str, Any] = {
        "finalizers": _with_finalizer(node),
        "ownerReferences": msgspec.to_builtins(_owners(node_claim, node)),
        "labels": {**node_claim.metadata.labels, names.REGISTERED: names.TRUE},
    }
    body: dict[str, Any] = {"metadata": metadata}
    if not node_claim.linked_to:
        metadata["annotations"] = {
            key: value
            for key, value in node_claim.metadata.annotations.items()
            if key not in NODE_CLAIM_ONLY_ANNOTATIONS
        }
        taints = taint.without(node.spec.taints, (taint.UNREGISTERED,))
        if node.metadata.labels.get(names.DO_NOT_SYNC_TAINTS) != names.TRUE:
            taints = taint.merge(taints, (*node_claim.spec.taints, *node_claim.spec.startup_taints))
        body["spec"] = {"taints": msgspec.to_builtins(taints)}
    else:
        # The node of a linked NodeClaim keeps its own annotations, and only gets the managed-by
        # annotation.
        metadata["annotations"] = {names.MANAGED_BY: node_claim.managed_by}
    labels = {"provisioner": node_claim.node_pool_name}
    metrics = () if node_claim.linked_to else (MetricSample("nodes_created", labels),)
    cause = f"registering the node of {node_claim.display_name}"
    return patch_if_unchanged(node, body, cause=cause, metrics=metrics)


def _with_finalizer(node: Node) -> list[str]:
    existing = node.metadata.finalizers
    if names.TERMINATION_FINALIZER in existing:
        return list(existing)
    return [*existing, names.TERMINATION_FINALIZER]


def _owners(node_claim: NodeClaim, node: Node) -> tuple[OwnerReference, ...]:
    """Make the NodeClaim an owner of the node in place of the NodePool.

    Deleting the NodePool then reaches the node through the NodeClaim.
    """
    node_claim_ref = owner_reference(node_claim)
    kept = tuple(
        ref
        for ref in node.metadata.owner_references
        if ref.kind != node_claim.api.terms.kind and ref.uid != node_claim_ref.uid
    )
    return (*kept, node_claim_ref)


def restore_registration(view: View, node_claim: NodeClaim) -> Step[Any]:
    """Keep the registered label on the node; taints are not synced again.

    A node with neither label nor finalizer was re-created by its kubelet, and is registered anew.
    """
    own = find_node(view, node_claim)
    if isinstance(own, Node) and not own.is_deleting and not _was_registered(own):
        return Step(effects=(registration_patch(node_claim, own),))
    effects = tuple(
        set_labels(node, {names.REGISTERED: names.TRUE}, cause="restoring the registered label")
        for node in view.nodes_by_provider_id(node_claim.provider_id)
        if not node.is_deleting and node.metadata.labels.get(names.REGISTERED) != names.TRUE
    )
    return Step(effects=effects or _remove_stale_taint(node_claim, own))


def _remove_stale_taint(claim: NodeClaim, node: Node | PendingReason) -> tuple[Patch, ...]:
    """Remove the taint of a command that Karpenter had begun before it was stopped."""
    if claim.api is not KarpenterApi.V1 or not isinstance(node, Node) or node.is_deleting:
        return ()
    if not taint.has(node.spec.taints, taint.KARPENTER_DISRUPTED):
        return ()
    taints = msgspec.to_builtins(taint.without(node.spec.taints, (taint.KARPENTER_DISRUPTED,)))
    cause = "its node is not being terminated"
    return (patch_if_unchanged(node, {"spec": {"taints": taints}}, cause=cause),)


def _was_registered(node: Node) -> bool:
    is_labelled = names.REGISTERED in node.metadata.labels
    return is_labelled or names.TERMINATION_FINALIZER in node.metadata.finalizers


def reinitialize(view: View, node_claim: NodeClaim) -> Step[Any]:
    node = find_node(view, node_claim)
    if not isinstance(node, Node) or node.is_deleting or node.is_initialized:
        return Step()
    if not is_registered(node) or initialization_blocker(view, node_claim, node) is not None:
        return Step()
    return Step(effects=(_initialized_patch(node),))


def _initialized_patch(node: Node) -> Patch:
    return set_labels(node, {names.INITIALIZED: names.TRUE}, cause="node is initialized")


def initialize(view: View, node_claim: NodeClaim, moment: Moment) -> Step[Any]:
    """Take one step towards initialization: the node's label first, the condition after it."""
    node = find_node(view, node_claim)
    if not isinstance(node, Node):
        return _set_not_initialized(node_claim, node, moment)
    if node.is_deleting:
        return Step()
    blocker = initialization_blocker(view, node_claim, node)
    if blocker is not None:
        return _set_not_initialized(node_claim, blocker, moment)
    if not node.is_initialized:
        return Step(effects=(_initialized_patch(node),))
    metrics = (MetricSample("machines_initialized", {"provisioner": node_claim.node_pool_name}),)
    return Step(
        effects=conditions.update(
            node_claim, conditions.true(CLAIM_INITIALIZED), moment=moment, metrics=metrics
        )
    )


def ready_to_initialize(view: View) -> Iterator[tuple[NodeClaim, Node]]:
    """Yield managed NodeClaims, with their nodes, that only lack the Initialized condition."""
    for node_claim in view.sorted(NODE_CLAIMS):
        if node_claim.is_initialized or node_claim.is_deleting or not node_claim.is_launched:
            continue
        node = (
            find_node(view, node_claim)
            if is_managed_node_claim(node_claim, view.identity)
            else None
        )
        if isinstance(node, Node) and not (
            node.is_deleting or initialization_blocker(view, node_claim, node)
        ):
            yield node_claim, node


def _set_not_initialized(
    node_claim: NodeClaim, blocker: PendingReason, moment: Moment
) -> Step[Any]:
    condition: Condition = conditions.false(CLAIM_INITIALIZED, *blocker)
    return Step(effects=conditions.update(node_claim, condition, moment=moment))


def initialization_blocker(view: View, node_claim: NodeClaim, node: Node) -> PendingReason | None:
    if not node.is_ready:
        return "NodeNotReady", f"node {node.name} is not Ready"
    for startup_taint in node_claim.spec.startup_taints:
        if taint.has(node.spec.taints, startup_taint):
            return STARTUP_TAINTS_EXIST, (
                f"node {node.name} still has the startup taint {startup_taint.identity_text}; "
                "check the component that should remove it"
            )
    for key, effect in names.STARTING_NODE_TAINTS:
        if taint.has(node.spec.taints, Taint(key=key, effect=effect)):
            return (
                "KnownEphemeralTaintsExist",
                (
                    f"node {node.name} still has the taint {key}:{effect}; the cloud "
                    "controller manager or the node controller must remove it"
                ),
            )
    return _unregistered_resource(view, node_claim, node)


def _unregistered_resource(view: View, node_claim: NodeClaim, node: Node) -> PendingReason | None:
    keys = node_claim.metadata.annotations.get(names.CREATED_FOR, "").split(",")
    pods = filter(None, (view.all(PODS).get(parse_key(key)) for key in keys))
    served = extended_resources.list_substituted(view, node, pods)
    for name, requested in sorted(node_claim.spec.resources.requests.items()):
        if name in served or (
            device_resources.is_device(name)
            and device_resources.is_published(name, node.status.allocatable)
        ):
            continue  # The driver has started, though a new image may have changed its devices.
        try:
            is_requested = resources.parse_amount(name, requested) > 0
            is_reported = resources.parse_amount(name, node.status.allocatable.get(name, 0)) > 0
        except QuantityError as error:
            return "ResourceNotRegistered", f"resource {name}: {error}"
        if is_requested and not is_reported and device_resources.is_device(name):
            devices = device_resources.get_display_name(name)
            return (
                "ResourceNotRegistered",
                f"node {node.name} has published no {devices}; check its DRA driver",
            )
        if is_requested and not is_reported:
            return "ResourceNotRegistered", (
                f"node {node.name} does not report the requested resource {name}; check its device "
                "plugin"
            )
    return None
