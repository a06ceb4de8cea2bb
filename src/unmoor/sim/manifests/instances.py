"""Adds simulated Instances for the NodeClaims of a dump, which has no cloud state.

Each launched NodeClaim without an Instance gets a running one that matches its labels. A provider
ID of another cloud is replaced on the NodeClaim and its Node, so that the simulated cloud can
terminate it. NodeClaims that are not launched yet are left unchanged.
"""

import uuid
from collections import Counter
from typing import Any

from unmoor.cloud.simulated.provider import cluster_labels
from unmoor.model import kinds, names
from unmoor.model.cluster import SIMULATED_SCHEME
from unmoor.model.core.meta import JSON, Ref
from unmoor.model.state.managed_by import get_scheme
from unmoor.sim.manifests.reader import ManifestList

FALLBACK_ZONE = "nowhere"
"""It is used for a NodeClaim without a zone label, because a provider ID must contain a zone."""
UNKNOWN_CLOUD = "an unknown cloud"


def add_simulated_instances(
    objects: ManifestList, *, cluster: str
) -> tuple[ManifestList, Counter[str]]:
    """Return the objects with Instances added, and the number of replaced IDs per cloud.

    ``cluster`` owns the Instances of NodeClaims that have no managed-by annotation.
    """
    instances = {ref.name for ref, _ in objects if ref.kind == kinds.INSTANCES.kind}
    nodes = {
        provider_id: body
        for ref, body in objects
        if ref.kind == kinds.NODES.kind
        and (provider_id := _get_dict(body, "spec").get("providerID"))
    }
    replaced: dict[str, str] = {}
    created: ManifestList = []
    for ref, body in objects:
        old = _provider_id(ref, body)
        if not old or old in replaced:
            continue
        zone, name = _zone_and_name(ref, body, nodes.get(old))
        if name not in instances:
            created.append(_build_instance(name, zone, body, nodes.get(old), cluster))
        replaced[old] = f"{SIMULATED_SCHEME}:///{zone}/{name}"
    foreign = {old: new for old, new in replaced.items() if old != new}
    counts = Counter(get_scheme(old) or UNKNOWN_CLOUD for old in foreign)
    return [
        (ref, _replace_provider_ids(ref, body, foreign)) for ref, body in objects
    ] + created, counts


def _get_dict(body: JSON | None, field: str) -> JSON:
    """Return a field of untrusted input, or {} if it is not an object."""
    part = (body or {}).get(field)
    return part if isinstance(part, dict) else {}


def _provider_id(ref: Ref, body: JSON) -> str:
    """Return the provider ID of a launched NodeClaim, or "" for any other object.

    A NodeClaim without a UID does not count as launched, because its status is dropped on loading.
    """
    if kinds.stored_kind(ref.kind) != kinds.NODE_CLAIMS.kind or not body["metadata"].get("uid"):
        return ""
    return str(_get_dict(body, "status").get("providerID") or "")


def _merge_labels(*bodies: JSON | None) -> dict[str, str]:
    """Merge the labels of the objects; the first value of each key wins."""
    labels: dict[str, str] = {}
    for body in bodies:
        for key, value in _get_dict(_get_dict(body, "metadata"), "labels").items():
            labels.setdefault(names.normalize_label(key), str(value))
    return labels


def _zone_and_name(ref: Ref, node_claim: JSON, node: JSON | None) -> tuple[str, str]:
    """Return the zone and name of a NodeClaim's simulated instance.

    The instance is named after its node, because the simulated kubelet runs on it.
    """
    scheme, _, path = _provider_id(ref, node_claim).partition(":///")
    zone, _, name = path.partition("/")
    if scheme == SIMULATED_SCHEME and zone and name and "/" not in name:
        return zone, name
    labelled_zone = _merge_labels(node_claim, node).get(names.ZONE) or FALLBACK_ZONE
    return labelled_zone, str(_get_dict(node, "metadata").get("name") or ref.name)


def _build_instance(
    name: str, zone: str, node_claim: JSON, node: JSON | None, cluster: str
) -> tuple[Ref, JSON]:
    meta = node_claim["metadata"]
    labels = _merge_labels(node_claim, node)
    owner = str(_get_dict(meta, "annotations").get(names.MANAGED_BY) or cluster)
    created_at = meta.get("creationTimestamp")
    body: dict[str, Any] = {
        "apiVersion": kinds.INSTANCES.api_version,
        "kind": kinds.INSTANCES.kind,
        "metadata": {
            "name": name,
            "uid": str(uuid.uuid5(uuid.NAMESPACE_OID, f"{meta['uid']}/{name}")),
            "labels": cluster_labels(owner),
        },
        "spec": {
            "cluster": owner,
            "token": str(meta["uid"]),
            "machine": meta["name"],
            "instanceType": labels.get(names.INSTANCE_TYPE, ""),
            "zone": zone,
            "capacityType": names.get_capacity_type(labels),
            "labels": _merge_labels(node_claim),
        },
        "status": {"phase": "Running", "nodeName": name},
    }
    if created_at:
        body["metadata"]["creationTimestamp"] = created_at
        body["status"] |= {"launchedAt": created_at, "runningAt": created_at}
    return kinds.INSTANCES.ref(name), body


def _replace_provider_ids(ref: Ref, body: JSON, ids: dict[str, str]) -> JSON:
    if ref.kind == kinds.NODES.kind:
        return _replace_field(body, "spec", "providerID", ids)
    if kinds.stored_kind(ref.kind) != kinds.NODE_CLAIMS.kind:
        return body
    annotations = _replace_field(body["metadata"], "annotations", names.LINKED, ids)
    return _replace_field({**body, "metadata": annotations}, "status", "providerID", ids)


def _replace_field(body: JSON, part: str, field: str, ids: dict[str, str]) -> JSON:
    section = _get_dict(body, part)
    old_id = section.get(field)
    if not isinstance(old_id, str) or old_id not in ids:
        return body
    return {**body, part: {**section, field: ids[old_id]}}
