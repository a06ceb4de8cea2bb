"""The pods/binding and namespaces/finalize subresources."""

from unmoor.model.core.meta import JSON, Key
from unmoor.sim.apiserver import errors
from unmoor.sim.apiserver.pod_conditions import set_pod_condition
from unmoor.sim.apiserver.storage import ApiStorage, ResourceTable
from unmoor.sim.apiserver.update import UpdateRequest


def bind(store: ApiStorage, key: Key, body: JSON, *, dry_run: bool = False) -> JSON:
    """POST pods/binding. The target node need not exist."""
    meta, target = body.get("metadata") or {}, body.get("target") or {}
    if meta.get("name") != key[1]:
        raise errors.bad_request("name in URL does not match name in Binding object")
    if target.get("kind", "") not in {"", "Node"}:
        cause = errors.unsupported_value("target.kind", target["kind"], ("Node", "<empty>"))
        raise errors.new_error(500, "", str(cause))
    if not target.get("name"):
        raise errors.new_error(500, "", str(errors.required("target.name")))
    table = store.tables["Pod"]
    pod = table.objects.get(key)
    if pod is None:
        raise errors.not_found(table.resource, key[1])
    _check_bindable(table, key, pod, meta)
    pod_status = pod.get("status") or {}
    conditions = set_pod_condition(pod_status.get("conditions") or [], "PodScheduled", store.now())
    new_meta = dict(pod["metadata"])
    if meta.get("annotations"):
        new_meta["annotations"] = {**(new_meta.get("annotations") or {}), **meta["annotations"]}
    new = {
        **pod,
        "metadata": new_meta,
        "spec": {**pod["spec"], "nodeName": target["name"]},
        "status": {**pod_status, "conditions": conditions},
    }
    if not dry_run:
        store.put(table, key, new)
    return errors.success(201)


def _check_bindable(table: ResourceTable, key: Key, pod: JSON, meta: JSON) -> None:
    name = key[1]
    if meta.get("uid") and meta["uid"] != pod["metadata"]["uid"]:
        text = (
            f"Precondition failed: UID in precondition: {meta['uid']}, UID in object meta: "
            f"{pod['metadata']['uid']}"
        )
        raise errors.conflict(table.resource, name, text)
    if "deletionTimestamp" in pod["metadata"]:
        text = f"pod {name} is being deleted, cannot be assigned to a host"
        raise errors.binding_conflict(name, text)
    if pod["spec"].get("nodeName"):
        text = f'pod {name} is already assigned to node "{pod["spec"]["nodeName"]}"'
        raise errors.binding_conflict(name, text)
    if pod["spec"].get("schedulingGates"):
        raise errors.binding_conflict(name, f"pod {name} has non-empty .spec.schedulingGates")


def finalize(store: ApiStorage, key: Key, body: JSON) -> JSON:
    """PUT namespaces/finalize. Removes a terminating namespace with no finalizers left."""
    table = store.tables["Namespace"]
    old = UpdateRequest(store, table, key).old
    spec = {**(old.get("spec") or {}), "finalizers": (body.get("spec") or {}).get("finalizers")}
    if not spec["finalizers"]:
        del spec["finalizers"]
    new = {**old, "metadata": dict(old["metadata"]), "spec": spec}
    is_removable = "deletionTimestamp" in old["metadata"] and not old["metadata"].get("finalizers")
    if is_removable and "finalizers" not in spec:
        store.remove(table, key)
        return new
    return store.put(table, key, new)
