"""Exports a snapshot as plain JSON objects, to seed a simulated cluster."""

from typing import Any

import msgspec

from unmoor.model import kinds
from unmoor.model.core.meta import JSON, Object, without_nulls
from unmoor.model.karpenter.api import KarpenterApi, Origin
from unmoor.model.kinds import Resource
from unmoor.model.moment import rfc3339
from unmoor.model.state.device_claims import unresolve
from unmoor.sim.manifests.instances import add_simulated_instances
from unmoor.sim.manifests.reader import ManifestList
from unmoor.snapshot.types import ClusterSnapshot


def choose_api(snapshot: ClusterSnapshot) -> KarpenterApi:
    """Return the version of the exported pools and claims. Only Provisioners fit v1alpha5."""
    origins = {pool.origin for pool in snapshot.store.all(kinds.NODE_POOLS).values()}
    return KarpenterApi.V1ALPHA5 if origins <= {Origin.PROVISIONER} else KarpenterApi.V1


def export_objects(snapshot: ClusterSnapshot) -> ManifestList:
    """Return the store's objects, edits included, and a simulated Instance per NodeClaim.

    The snapshot must have been read with ``keeps_raw``. Load the result under the cluster name
    ``snapshot.store.identity.cluster`` into an environment with the instance types
    ``snapshot.types`` and the version from ``choose_api``, whose clock starts at
    ``snapshot.moment.wall``.
    """
    assert snapshot.raw, "read the snapshot with keeps_raw"
    store, api = snapshot.store, choose_api(snapshot)
    served = (kind for kind in kinds.for_api(api).values() if kind not in kinds.POD_GROUP_RESOURCES)
    stored = [(kind, obj) for kind in served for obj in store.sorted(kind)]
    uids = {obj.uid for _, obj in stored}
    settings_key = (store.identity.namespace, store.identity.settings_name)
    objects: ManifestList = []
    for resource, obj in stored:
        if resource is kinds.NODE_TEMPLATES and obj.api is KarpenterApi.V1:
            continue  # No NodePool uses an EC2NodeClass.
        if resource is kinds.CONFIG_MAPS and obj.key != settings_key:
            continue  # The simulated controller might read settings that the real one ignores.
        body = _export_object(snapshot, resource, unresolve(obj))
        meta = body["metadata"]
        meta.setdefault("creationTimestamp", rfc3339(snapshot.moment.wall))
        if resource not in (kinds.PODS, kinds.REPLICA_SETS) and "ownerReferences" in meta:
            # The garbage collector would delete objects whose owner is missing. The owners of pods
            # and ReplicaSets define workloads, so the caller has to supply the missing ones.
            meta["ownerReferences"] = [o for o in meta["ownerReferences"] if o["uid"] in uids]
            for owner in meta["ownerReferences"]:
                if api is KarpenterApi.V1 and kinds.stored_kind(owner["kind"]) != owner["kind"]:
                    current = kinds.served_as(owner["kind"], api)
                    owner.update(kind=current.kind, apiVersion=current.api_version)
        objects.append((resource.ref(obj.name, obj.namespace), body))
    return add_simulated_instances(objects, cluster=store.identity.cluster)[0]


def _export_object(snapshot: ClusterSnapshot, resource: Resource[Any], obj: Object) -> JSON:
    body = _to_json(kinds.to_wire(obj))
    if resource in (kinds.NODE_POOLS, kinds.NODE_CLAIMS, kinds.NODE_CLASSES):
        # The simulated server prunes no field of these kinds, so those that v1 lacks are kept.
        body = _to_json(obj)
        body.pop("api", None)
    elif (raw := snapshot.raw.get((resource.kind, obj.key))) is not None:
        full = without_nulls(msgspec.json.decode(raw))
        before = kinds.to_wire(kinds.to_core(msgspec.convert(full, resource.type)))
        body = _apply_diff(full, _to_json(before), body)
    return {**body, "apiVersion": resource.api_version, "kind": resource.kind}


def _to_json(obj: Object) -> Any:
    return msgspec.json.decode(msgspec.json.encode(obj))


def _apply_diff(full: Any, before: Any, after: Any) -> Any:
    """Apply the change from ``before`` to ``after`` to JSON that has more fields than they do."""
    if before == after:
        return full
    if not all(isinstance(value, dict) for value in (full, before, after)):
        return after
    kept = {key: value for key, value in full.items() if key not in before}
    return kept | {key: _apply_diff(full.get(key), before.get(key), after[key]) for key in after}
