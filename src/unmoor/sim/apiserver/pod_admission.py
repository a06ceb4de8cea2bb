"""Stands in for the admission webhooks, policies and quotas that refuse pods.

The annotation ``refuse-pods`` under ``sim.unmoor.dev/`` is read from a new pod's controller, from
the Deployment of its ReplicaSet and from its Namespace. ``pod-quota`` is read from the controller.
"""

from __future__ import annotations

from unmoor.model import names
from unmoor.model.core.meta import JSON
from unmoor.sim.apiserver import errors
from unmoor.sim.apiserver.storage import ApiStorage, ResourceTable

REFUSE_PODS = f"{names.SIM_GROUP}/refuse-pods"
"""New pods are refused, and the value is the explanation in the error."""
POD_QUOTA = f"{names.SIM_GROUP}/pod-quota"
"""The most pods that the controller may have. As in a ResourceQuota, terminating pods count, and so
do those that a surge has released.
"""


def admit(store: ApiStorage, table: ResourceTable, pod: JSON) -> None:
    """Raise 403 if the pod is refused."""
    name, namespace = pod["metadata"]["name"], pod["metadata"].get("namespace", "")
    owner = _get_controller(store, pod)
    scopes = (
        owner,
        _get_controller(store, owner),
        store.tables["Namespace"].objects["", namespace],
    )
    for scope in scopes:
        if explanation := _get_annotation(scope, REFUSE_PODS):
            raise errors.forbidden(table.resource, name, explanation)
    quota = _get_annotation(owner, POD_QUOTA)
    if quota.isdecimal():
        uids = {scope["metadata"]["uid"] for scope in scopes if scope}
        used = sum(
            any(ref["uid"] in uids for ref in other["metadata"].get("ownerReferences") or ())
            and other.get("status", {}).get("phase") not in {"Succeeded", "Failed"}
            for other in table.objects.values()
        )
        if used >= float(quota):
            usage = f"requested: pods=1, used: pods={used}, limited: pods={quota}"
            raise errors.forbidden(table.resource, name, f"exceeded quota: pods, {usage}")


def _get_controller(store: ApiStorage, obj: JSON) -> JSON:
    """Return the object's controller, or an empty object if it is not stored."""
    meta = obj.get("metadata", {})
    for ref in meta.get("ownerReferences") or ():
        if ref.get("controller") and (table := store.tables.get(ref.get("kind", ""))):
            return table.objects.get((meta.get("namespace", ""), ref.get("name", "")), {})
    return {}


def _get_annotation(obj: JSON, key: str) -> str:
    return str((obj.get("metadata", {}).get("annotations") or {}).get(key, ""))
