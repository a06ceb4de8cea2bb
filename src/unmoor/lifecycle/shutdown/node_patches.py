"""The cordon, taint and condition that the node agent writes to its Node.

Each function returns the next strategic merge patch, or None if the Node is up to date. The agent
never writes the kubelet's Ready condition, or removes a cordon that it did not set.
"""

from collections.abc import Sequence
from datetime import datetime

import msgspec

from unmoor.model import names
from unmoor.model.core import taint
from unmoor.model.core.meta import JSON, find_condition
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.moment import exponential_delay_s, rfc3339
from unmoor.policy.shutdown import status
from unmoor.steps.effects import Patch, cordon, patch_if_unchanged, patch_metadata

CONDITION = "ShuttingDown"
TAINT = taint.Taint(key=names.SHUTTING_DOWN, effect=taint.NO_SCHEDULE)
"""Keeps out the DaemonSet pods that tolerate a cordon. NoExecute would evict regardless of
priority.
"""
MIN_BACKOFF_S, MAX_BACKOFF_S = 0.2, 60.0


def announce(node: Node, now: datetime) -> Patch | None:
    """Set the cordon and the taint together, then the condition."""
    if not taint.has(node.spec.taints, TAINT):
        body = cordon(node, claim=names.SHUTDOWN_CLAIM).body
        body["spec"]["taints"] = list(msgspec.to_builtins((*node.spec.taints, TAINT)))
        return patch_if_unchanged(node, body)
    existing = find_condition(node.status.conditions, CONDITION)
    if existing is not None and existing.is_true:
        return None
    condition = {
        "status": "True",
        "reason": status.REJECTED_REASON,
        "message": status.NOT_READY_MESSAGE,
        "lastHeartbeatTime": rfc3339(now),
        "lastTransitionTime": rfc3339(now),
    }
    return _with_condition(node, condition)


def is_repelled_by_taint(pod: Pod) -> bool:
    """Return False for a pod that tolerates the taint or bypassed the scheduler."""
    is_scheduled = find_condition(pod.status.conditions, "PodScheduled") is not None
    return is_scheduled and not taint.tolerates_all(pod.spec.tolerations, (TAINT,))


def withdraw(node: Node, managers: Sequence[JSON] = ()) -> Patch | None:
    """Remove the shutdown taint, cordon and condition.

    If a command or a deletion began meanwhile, it takes over the cordon. ``managers`` are the
    Node's ``managedFields``, the only way to tell that a user replaced our cordon while the agent
    was down.
    """
    if node.has_shutdown_claim or taint.has(node.spec.taints, TAINT):
        remaining = list(msgspec.to_builtins(taint.without(node.spec.taints, [TAINT])))
        body: JSON = {"spec": {"taints": remaining or None}}
        if node.has_shutdown_claim and is_cordoned_by_another(managers):
            body["metadata"] = {"annotations": {names.CORDONED: None}}
        elif node.has_shutdown_claim:
            new_claim = node.disruption or ("termination" if node.is_deleting else None)
            body["metadata"] = {"annotations": {names.CORDONED: new_claim}}
            if new_claim is None:
                body["spec"]["unschedulable"] = None
        return patch_if_unchanged(node, body)
    if find_condition(node.status.conditions, CONDITION) is None:
        return None
    return _with_condition(node, {"$patch": "delete"})


def maintain(node: Node, published: str | None) -> Patch | None:
    """Keep the shutdown config annotation equal to ``published``; None removes it.

    If the agent's cordon was removed, also remove the annotation that names the agent as its owner,
    so that any later cordon counts as a user's.
    """
    changes: dict[str, str | None] = {}
    if node.metadata.annotations.get(names.SHUTDOWN_CONFIG) != published:
        changes[names.SHUTDOWN_CONFIG] = published
    if has_stale_cordon_annotation(node):
        changes[names.CORDONED] = None
    return patch_metadata(node, annotations=changes) if changes else None


def maintenance_backoff_s(writes: int) -> float:
    """Return the backoff after consecutive writes. Successes count too: another writer may undo
    them.
    """
    return exponential_delay_s(MIN_BACKOFF_S, writes, MAX_BACKOFF_S)


def has_stale_cordon_annotation(node: Node) -> bool:
    return node.has_shutdown_claim and not node.is_cordoned


def is_cordoned_by_another(managers: Sequence[JSON]) -> bool:
    """Check for a field manager that set the cordon without our owner annotation, as we set both at
    once.
    """
    return any(
        "f:unschedulable" in fields.get("f:spec", {})
        and f"f:{names.CORDONED}" not in fields.get("f:metadata", {}).get("f:annotations", {})
        for fields in (entry.get("fieldsV1") or {} for entry in managers)
    )


def _with_condition(node: Node, fields: JSON) -> Patch:
    body = {"status": {"conditions": [{"type": CONDITION, **fields}]}}
    return patch_if_unchanged(node, body, subresource="status")
