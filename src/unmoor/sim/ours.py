"""Ownership invariant."""

from __future__ import annotations

from collections.abc import Iterator

from unmoor.model import names
from unmoor.model.base import JSON
from unmoor.sim import truth as raw
from unmoor.sim.apiserver.storage import WriteRecord
from unmoor.sim.truth import GroundTruth
from unmoor.sim.witness import AuditedWrite


def check_ownership(truth: GroundTruth, write: AuditedWrite, entry: WriteRecord) -> Iterator[str]:
    """Yield a violation if unmoor writes to an object that it does not manage.

    On a Provisioner it may change only the status and its own hash annotation.
    """
    obj = entry.old or entry.obj
    kind = obj.get("kind", "")
    match kind:
        case "Node":
            is_managed = entry.old is not None and (
                truth.is_managed_node(obj) or _is_unclaimed(truth, obj)
            )
        case "Machine":
            is_managed = truth.is_managed_machine(obj)
        case "Instance":
            is_managed = obj["spec"].get("cluster") == truth.cluster
        case "Pod":
            is_managed = obj["spec"].get("nodeName", "") in truth.deleted_nodes
        case "PodDisruptionBudget":
            is_managed = write.call.subresource == "eviction"
        case "Lease":
            is_managed = _is_managed_lease(truth, obj)
        case "Provisioner":
            is_managed = entry.old is not None and raw.user_owned_fields(
                entry.old
            ) == raw.user_owned_fields(entry.obj)
        case _:
            is_managed = kind in {"Disruption", "Event"}
    if not is_managed:
        yield f"{kind} {raw.name(obj)} is none of its business"


def _is_unclaimed(truth: GroundTruth, node: JSON) -> bool:
    """Return whether the node is unclaimed and its instance was launched by this cluster."""
    provider_id = node["spec"].get("providerID", "")
    instance = truth.instance_for(provider_id)
    if instance is None or truth.machines_for(provider_id):
        return False
    spec, meta = instance["spec"], node["metadata"]
    is_claimed = names.MANAGED_BY in raw.get_annotations(node) or bool(meta.get("finalizers"))
    return bool(spec.get("token")) and spec.get("cluster") == truth.cluster and not is_claimed


def _is_managed_lease(truth: GroundTruth, lease: JSON) -> bool:
    if lease["metadata"].get("namespace") != names.NODE_LEASES:
        return raw.name(lease) == "unmoor"
    has_owner = bool(lease["metadata"].get("ownerReferences"))
    return not has_owner and truth.get("Node", raw.name(lease)) is None
