"""Adopts the nodes of another autoscaler in memory, so that a plan treats them as managed.

Never applied to a cluster that unmoor manages.

The policy only disrupts nodes that unmoor manages, but a report must also cover pools that have not
been adopted. So their NodeClaims and nodes are marked as managed by a standalone unmoor.
``BesideReportMode`` in ``model/state/modes.py`` then restores the rules that differ beside
Karpenter, such as those for limits and deadlines.
"""

from msgspec.structs import replace

from unmoor.lifecycle.node_claim import disruption_conditions
from unmoor.model import kinds, names
from unmoor.model.core.meta import (
    Condition,
    Object,
    ObjectMeta,
    with_annotations,
    with_meta,
)
from unmoor.model.core.node import Node
from unmoor.model.karpenter.node_claim import (
    LIFECYCLE_CONDITIONS,
    READY,
    NodeClaim,
    NodeClaimSpec,
    NodeClaimStatus,
)
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.moment import Moment
from unmoor.model.state.managed_by import get_scheme
from unmoor.policy import do_not_disrupt
from unmoor.policy.expiration import expiry
from unmoor.runtime.cache.store import Store
from unmoor.snapshot.types import make_uid
from unmoor.steps.effects import owner_reference

DISRUPTION_TAINTS = {
    names.KARPENTER_DISRUPTED: "by-karpenter",
    "karpenter.sh/disruption": "by-karpenter",
    names.TO_BE_DELETED: "by-cluster-autoscaler",
}
"""Taints of nodes that another controller is removing.

Each maps to the value that the node's disruption annotation gets.
"""


def overwrite(store: Store, obj: Object) -> None:
    """Store an object, replacing any of the same name regardless of resourceVersion."""
    store.put(kinds.KINDS[kinds.KIND_BY_TYPE[type(obj)]], with_meta(obj, resource_version=""))


def with_pool_label[T: Object](obj: T, pool: str) -> T:
    """Label a node or claim so that it belongs to the pool, unless it already does."""
    if names.get_pool_name(obj.metadata.labels) == pool:
        return obj
    return with_meta(obj, labels={**obj.metadata.labels, names.PROVISIONER_NAME: pool})


def adopt(store: Store, node_claim: NodeClaim) -> None:
    """Store a NodeClaim as managed, and link its node to it and to its NodePool."""
    node_pool = store.node_pool(node_claim.node_pool_name)
    node_claim = with_annotations(node_claim, {names.MANAGED_BY: store.identity.cluster})
    ref = node_claim.spec.node_class_ref
    if node_pool is not None and not (ref and ref.name):
        spec = replace(node_claim.spec, node_class_ref=node_pool.node_class_ref)
        node_claim = replace(node_claim, spec=spec)
    overwrite(store, _with_owner(node_claim, node_pool))
    for node in store.nodes_by_provider_id(node_claim.provider_id):
        taint_keys = [taint.key for taint in node.spec.taints if taint.key in DISRUPTION_TAINTS]
        is_foreign = taint_keys and not node.disruption
        annotations = {names.DISRUPTION: DISRUPTION_TAINTS[taint_keys[0]]} if is_foreign else {}
        annotations[names.MANAGED_BY] = store.identity.cluster
        labelled = with_pool_label(with_annotations(node, annotations), node_claim.node_pool_name)
        overwrite(store, _with_owner(labelled, node_claim))


def _with_owner[T: Object](obj: T, owner: Object | None) -> T:
    owners = [] if owner is None else [owner_reference(owner)]
    # The finalizers of a deleted object show what it still waits for.
    remaining = obj.metadata.finalizers if obj.is_deleting else ()
    finalizers = remaining or (names.TERMINATION_FINALIZER,)
    return with_meta(obj, owner_references=tuple(owners), finalizers=finalizers)


def adopt_node(store: Store, node: Node, node_pool: NodePool) -> None:
    """Generate a NodeClaim for a node that has none."""
    scheme, meta = store.identity.scheme, node.metadata
    if (
        get_scheme(node.provider_id) != scheme
        or len(store.nodes_by_provider_id(node.provider_id)) > 1
    ):
        node = replace(node, spec=replace(node.spec, provider_id=f"{scheme}:///{node.name}"))
    overwrite(store, node)
    created_at = meta.creation_timestamp
    types = (*LIFECYCLE_CONDITIONS, READY) if node.is_initialized else LIFECYCLE_CONDITIONS[:-1]
    grace_period = node_pool.spec.template.spec.termination_grace_period
    node_claim = NodeClaim(
        metadata=ObjectMeta(
            name=node.name,
            uid=make_uid("Machine", node.uid),
            creation_timestamp=created_at,
            labels=meta.labels,
        ),
        spec=NodeClaimSpec(termination_grace_period=grace_period),
        api=node_pool.api,
        origin=node_pool.origin,
        is_generated=True,
        status=NodeClaimStatus(
            node_name=node.name,
            provider_id=node.provider_id,
            capacity=node.status.capacity,
            allocatable=node.status.allocatable,
            conditions=tuple(
                Condition(kind, "True", last_transition_time=created_at) for kind in types
            ),
        ),
    )
    adopt(store, with_pool_label(node_claim, node_pool.name))


def set_conditions(store: Store, moment: Moment) -> None:
    """Set the Expired and Empty conditions, dated as a running unmoor would have dated them."""
    updated = []  # Written last, since each write makes the schedule of expiration stale.
    for node_claim in store.sorted(kinds.NODE_CLAIMS):
        node_pool = store.node_pool(node_claim.node_pool_name)
        if node_pool is None:
            continue
        due = expiry.get_expiry(store, node_claim, node_pool, moment.wall)
        is_recorded = node_claim.status.last_pod_event_time is not None
        transition_times = {
            disruption_conditions.check_expiration: due.due_at if due else moment.wall,
            disruption_conditions.check_emptiness: (
                do_not_disrupt.get_last_pod_event(node_claim) if is_recorded else moment.wall
            ),
        }
        conditions = {condition.type: condition for condition in node_claim.status.conditions}
        for evaluate, since in transition_times.items():
            result = evaluate(store, node_claim, node_pool, moment)
            if result.condition is not None and not node_claim.has(result.type):
                conditions[result.type] = replace(result.condition, last_transition_time=since)
        status = replace(node_claim.status, conditions=tuple(conditions.values()))
        updated.append(replace(node_claim, status=status))
    for node_claim in updated:
        overwrite(store, node_claim)
