"""Rewrites a generated cluster for karpenter.sh/v1.

The generator writes v1alpha5, whose output for a given seed is released. Translating it gives both
versions the same nodes and pods.
"""

from collections.abc import Iterable, Iterator
from typing import Any

from msgspec import json

from unmoor.model import kinds, names
from unmoor.model.core.meta import JSON
from unmoor.model.kinds import Resource
from unmoor.sim.clusters import objects
from unmoor.sim.fixtures import Manifest

_CLASS_REF = {"group": names.AWS_GROUP, "kind": kinds.NODE_CLASSES.kind, "name": "default"}
_KEPT_METADATA = ("labels", "annotations", "finalizers", "ownerReferences")
_V1_KINDS: dict[str, Resource[Any]] = {
    kinds.PROVISIONERS.kind: kinds.NODE_POOLS,
    kinds.MACHINES.kind: kinds.NODE_CLAIMS,
}


def translate_cluster(generated: Iterable[Manifest], cluster: str) -> Iterator[Manifest]:
    """Yield the objects with NodePools and NodeClaims, preceded by their EC2NodeClass."""
    discovery = [{"tags": {"karpenter.sh/discovery": cluster}}]
    spec = {
        "role": "node",
        "amiSelectorTerms": [{"alias": "al2023@latest"}],
        "subnetSelectorTerms": discovery,
        "securityGroupSelectorTerms": discovery,
    }
    yield objects.stored_object(kinds.NODE_CLASSES, "default", spec)
    yield from map(_translate, generated)


def _translate(manifest: Manifest) -> Manifest:
    ref, old = manifest
    # Pods name the pool label too, in selectors and affinity terms.
    body = json.decode(json.encode(old).decode().replace(names.PROVISIONER_NAME, names.NODE_POOL))
    for owner in body["metadata"].get("ownerReferences", ()):
        if resource := _V1_KINDS.get(owner["kind"]):
            _, new_owner = objects.stored_object(resource, owner["name"])
            owner.update(objects.owner_reference(new_owner, is_controller=False))
    if not (resource := _V1_KINDS.get(ref.kind)):
        return ref, body
    if resource is kinds.NODE_POOLS:
        return objects.stored_object(resource, ref.name, _translate_pool_spec(body["spec"]))
    del body["spec"]["machineTemplateRef"]
    for condition in body["status"]["conditions"]:
        condition["type"] = condition["type"].removeprefix(kinds.MACHINES.kind)
        condition |= {"reason": condition["type"], "message": ""}
    spec = body["spec"] | {"nodeClassRef": _CLASS_REF, "expireAfter": "Never"}
    meta = {key: value for key, value in body["metadata"].items() if key in _KEPT_METADATA}
    ref, claim = objects.stored_object(resource, ref.name, spec, **meta)
    return ref, claim | {"status": body["status"]}


def _translate_pool_spec(old: JSON) -> JSON:
    claim = {key: old[key] for key in ("requirements", "taints", "startupTaints") if key in old}
    # The nodes have a fixed creation time, so any lifetime would have passed when they are loaded.
    template: JSON = {"spec": claim | {"nodeClassRef": _CLASS_REF, "expireAfter": "Never"}}
    if "labels" in old:
        template["metadata"] = {"labels": old["labels"]}
    policy = "WhenEmptyOrUnderutilized" if "consolidation" in old else "WhenEmpty"
    disruption = {
        "consolidationPolicy": policy,
        "consolidateAfter": f"{old.get('ttlSecondsAfterEmpty', 0)}s",
        "budgets": [{"nodes": "10%"}],
    }
    spec: JSON = {"template": template, "disruption": disruption}
    if "limits" in old:
        spec["limits"] = old["limits"]["resources"]
    return spec | {key: old[key] for key in ("weight",) if key in old}
