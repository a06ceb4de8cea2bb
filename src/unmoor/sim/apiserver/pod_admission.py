"""Stands in for the admission webhooks, policies and quotas that refuse pods.

The annotation ``refuse-pods`` under ``sim.unmoor.dev/`` is read from a new pod's controller, from
the Deployment of its ReplicaSet and from its Namespace. ``pod-quota`` is read from the controller.
Of a ResourceQuota, only the limit on ``pods`` is enforced, and only if it has no scope.
"""

from collections.abc import Iterable, Iterator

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
        owned = (
            other
            for other in table.objects.values()
            if any(ref["uid"] in uids for ref in other["metadata"].get("ownerReferences") or ())
        )
        _enforce_quota(table, name, "pods", quota, owned)
    for quota_name, limit in _list_pod_quotas(store, namespace):
        others = (other for key, other in table.objects.items() if key[0] == namespace)
        _enforce_quota(table, name, quota_name, limit, others)


def _list_pod_quotas(store: ApiStorage, namespace: str) -> Iterator[tuple[str, str]]:
    """Yield the name and the limit of each ResourceQuota that counts all pods of the namespace."""
    if (table := store.tables.get("ResourceQuota")) is None:
        return
    for key, quota in table.objects.items():
        spec = quota.get("spec") or {}
        limit = str((spec.get("hard") or {}).get("pods", ""))
        is_scoped = spec.get("scopes") or spec.get("scopeSelector")
        if key[0] == namespace and limit.isdecimal() and not is_scoped:
            yield key[1], limit


def _enforce_quota(
    table: ResourceTable, pod_name: str, quota_name: str, limit: str, pods: Iterable[JSON]
) -> None:
    used = sum(pod.get("status", {}).get("phase") not in {"Succeeded", "Failed"} for pod in pods)
    if used >= float(limit):
        usage = f"requested: pods=1, used: pods={used}, limited: pods={limit}"
        raise errors.forbidden(table.resource, pod_name, f"exceeded quota: {quota_name}, {usage}")


def _get_controller(store: ApiStorage, obj: JSON) -> JSON:
    """Return the object's controller, or an empty object if it is not stored."""
    meta = obj.get("metadata", {})
    for ref in meta.get("ownerReferences") or ():
        if ref.get("controller") and (table := store.tables.get(ref.get("kind", ""))):
            return table.objects.get((meta.get("namespace", ""), ref.get("name", "")), {})
    return {}


def _get_annotation(obj: JSON, key: str) -> str:
    return str((obj.get("metadata", {}).get("annotations") or {}).get(key, ""))
