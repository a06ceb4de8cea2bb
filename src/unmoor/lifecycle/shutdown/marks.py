"""What does an agent beside a kubelet write to its Node? A cordon, a taint and a condition (R72).

Each function returns the next strategic merge patch, or None when the Node is as it should be.

Must not: write the Ready condition, which is the kubelet's, or remove another's cordon (R27).
"""

from __future__ import annotations

from collections.abc import Sequence
from datetime import datetime

import msgspec

from unmoor.lifecycle.effects import Patch, cordon, describe, patch_as_seen
from unmoor.model import names, taint
from unmoor.model.base import JSON, condition_of
from unmoor.model.moment import doubled_s, rfc3339
from unmoor.model.node import Node
from unmoor.model.pod import Pod
from unmoor.policy.shutdown import status

CLAIM = names.SHUTDOWN_CLAIM
CONDITION = "ShuttingDown"
TAINT = taint.Taint(key=names.SHUTTING_DOWN, effect=taint.NO_SCHEDULE)
"""Keeps out the DaemonSet pods that tolerate a cordon. NoExecute would ignore the phases."""
FIRST_PAUSE_S, PAUSE_MOST_S = 0.2, 60.0


def announce(node: Node, now: datetime) -> Patch | None:
    """First cordon and taint together, then the condition."""
    if not taint.has(node.spec.taints, TAINT):
        body = cordon(node, claim=CLAIM).body
        body["spec"]["taints"] = list(msgspec.to_builtins((*node.spec.taints, TAINT)))
        return patch_as_seen(node, body)
    said = condition_of(node.status.conditions, CONDITION)
    if said is not None and said.is_true:
        return None
    condition = {
        "status": "True",
        "reason": status.REJECTED_REASON,
        "message": status.NOT_READY_MESSAGE,
        "lastHeartbeatTime": rfc3339(now),
        "lastTransitionTime": rfc3339(now),
    }
    return _with_condition(node, condition)


def keep_out(pod: Pod) -> bool:
    """False for a newly bound pod that tolerates the taint, or has not passed a scheduler."""
    is_scheduled = condition_of(pod.status.conditions, "PodScheduled") is not None
    return is_scheduled and not taint.tolerates_all(pod.spec.tolerations, (TAINT,))


def withdraw(node: Node, managers: Sequence[JSON] = ()) -> Patch | None:
    """Remove the marks. A command or a deletion that has begun meanwhile inherits the cordon.

    ``managers``: the Node's ``managedFields``. Only they show that a person has lifted our cordon
    and set another while the agent was off.
    """
    if node.has_shutdown_claim or taint.has(node.spec.taints, TAINT):
        left = list(msgspec.to_builtins(taint.without(node.spec.taints, [TAINT])))
        body: JSON = {"spec": {"taints": left or None}}
        if node.has_shutdown_claim and _is_cordoned_by_another(managers):
            body["metadata"] = {"annotations": {names.CORDONED: None}}
        elif node.has_shutdown_claim:
            heir = node.disruption or ("termination" if node.is_deleting else None)
            body["metadata"] = {"annotations": {names.CORDONED: heir}}
            if heir is None:
                body["spec"]["unschedulable"] = None
        return patch_as_seen(node, body)
    if condition_of(node.status.conditions, CONDITION) is None:
        return None
    return _with_condition(node, {"$patch": "delete"})


def maintain(node: Node, published: str | None) -> Patch | None:
    """Keep the settings published (None: remove them), and give up a cordon that was lifted.

    Whoever cordons the node after that is a person.
    """
    changes: dict[str, str | None] = {}
    if node.metadata.annotations.get(names.SHUTDOWN_CONFIG) != published:
        changes[names.SHUTDOWN_CONFIG] = published
    if is_cordon_lifted(node):
        changes[names.CORDONED] = None
    return describe(node, annotations=changes) if changes else None


def maintenance_pause_s(writes: int) -> float:
    """The wait after so many writes in a row, failed or not: somebody may write another value."""
    return doubled_s(FIRST_PAUSE_S, writes, PAUSE_MOST_S)


def is_cordon_lifted(node: Node) -> bool:
    """True when the agent claims a cordon that is no longer there."""
    return node.has_shutdown_claim and not node.is_cordoned


def _is_cordoned_by_another(managers: Sequence[JSON]) -> bool:
    """Our cordon and its claim are one patch, so they have the same field manager."""
    return any(
        "f:unschedulable" in fields.get("f:spec", {})
        and f"f:{names.CORDONED}" not in fields.get("f:metadata", {}).get("f:annotations", {})
        for fields in (one.get("fieldsV1") or {} for one in managers)
    )


def _with_condition(node: Node, fields: JSON) -> Patch:
    body = {"status": {"conditions": [{"type": CONDITION, **fields}]}}
    return patch_as_seen(node, body, subresource="status")
