"""Object deletion: immediate, graceful, or blocked by finalizers.

Only pods have a grace period. Foreground and orphan propagation add finalizers; the garbage
collector handles the dependents and removes them.
"""

from datetime import datetime, timedelta
from typing import Any

from unmoor.model.core.meta import JSON, Key
from unmoor.model.moment import rfc3339
from unmoor.runtime.ports import DeleteOptions
from unmoor.sim.apiserver import errors
from unmoor.sim.apiserver.defaulting import DEFAULT_TERMINATION_GRACE_S
from unmoor.sim.apiserver.storage import ApiStorage, ResourceTable
from unmoor.sim.apiserver.validation import CRD_CLEANUP_FINALIZER

FOREGROUND = "foregroundDeletion"
ORPHAN = "orphan"
PROPAGATION_FINALIZERS = {"Foreground": FOREGROUND, "Orphan": ORPHAN}
TERMINAL_PHASES = ("Succeeded", "Failed")
_PROPAGATION_POLICIES = ("Foreground", "Background", "Orphan", "nil")


def parse_delete_options(body: JSON | None) -> DeleteOptions:
    """Parse metav1.DeleteOptions. Raises 422 for an unknown propagation policy."""
    if not body:
        return DeleteOptions()
    preconditions = body.get("preconditions") or {}
    propagation: Any = body.get("propagationPolicy") or ""
    if propagation not in {"", "Background", "Foreground", "Orphan"}:
        cause = errors.unsupported_value("propagationPolicy", propagation, _PROPAGATION_POLICIES)
        raise errors.invalid_options("DeleteOptions", [cause])
    return DeleteOptions(
        uid=preconditions.get("uid") or "",
        resource_version=preconditions.get("resourceVersion") or "",
        grace_s=body.get("gracePeriodSeconds"),
        propagation=propagation,
        dry_run="All" in (body.get("dryRun") or ()),
    )


def delete(store: ApiStorage, table: ResourceTable, key: Key, options: DeleteOptions) -> JSON:
    """Delete an object. Return its new state, or a Status if it is gone."""
    old = table.objects.get(key)
    if old is None:
        raise errors.not_found(table.resource, key[1])
    check_preconditions(table, old, options)
    match table.resource.kind:
        case "Pod":
            return _delete_pod(store, table, key, options)
        case "CustomResourceDefinition":
            return _delete_crd(store, table, key, options)
        case "Namespace":
            return _delete_namespace(store, table, key, options)
        case _:
            return _delete_generic(store, table, key, options)


def check_preconditions(table: ResourceTable, old: JSON, options: DeleteOptions) -> None:
    """Raise 409 if the UID or resourceVersion precondition fails."""
    meta = old["metadata"]
    if options.uid and options.uid != meta["uid"]:
        text = (
            f"the UID in the precondition ({options.uid}) does not match the UID in record "
            f"({meta['uid']}). The object might have been deleted and then recreated"
        )
        raise errors.precondition_failed(table.resource, meta["name"], text)
    if options.resource_version and options.resource_version != meta["resourceVersion"]:
        text = (
            f"the ResourceVersion in the precondition ({options.resource_version}) does not match "
            f"the ResourceVersion in record ({meta['resourceVersion']}). The object might have "
            "been modified"
        )
        raise errors.precondition_failed(table.resource, meta["name"], text)


def _compute_finalizers(meta: JSON, options: DeleteOptions) -> list[str]:
    current: list[str] = list(meta.get("finalizers") or ())
    if not options.propagation:
        return current
    required = PROPAGATION_FINALIZERS.get(options.propagation, "")
    kept = [f for f in current if f not in {FOREGROUND, ORPHAN} or f == required]
    return [*kept, required] if required and required not in kept else kept


def _with_finalizers(meta: JSON, finalizers: list[str]) -> JSON:
    if finalizers == (meta.get("finalizers") or []):
        return dict(meta)
    new = {name: value for name, value in meta.items() if name != "finalizers"}
    return {**new, "finalizers": finalizers} if finalizers else new


def _bump_generation(meta: JSON) -> None:
    if meta.get("generation"):
        meta["generation"] += 1


def _delete_generic(
    store: ApiStorage, table: ResourceTable, key: Key, options: DeleteOptions
) -> JSON:
    old = table.objects[key]
    meta = old["metadata"]
    finalizers = _compute_finalizers(meta, options)
    new_meta = _with_finalizers(meta, finalizers)
    if not finalizers:
        if options.dry_run and "finalizers" in meta:
            # kube-apiserver returns an empty object for this dry run.
            return {"kind": old["kind"], "apiVersion": old["apiVersion"], "metadata": {}}
        return _remove(store, table, key, options)
    if "deletionTimestamp" not in meta:
        _bump_generation(new_meta)
        new_meta["deletionTimestamp"] = store.now()
        new_meta["deletionGracePeriodSeconds"] = 0
    elif new_meta == meta:
        return old
    new = {**old, "metadata": new_meta}
    return new if options.dry_run else store.put(table, key, new)


def _delete_crd(store: ApiStorage, table: ResourceTable, key: Key, options: DeleteOptions) -> JSON:
    """Mark a CRD as terminating. The CRD controller then deletes its custom resources."""
    old = table.objects[key]
    meta = old["metadata"]
    if "deletionTimestamp" in meta:
        return old
    finalizers = _compute_finalizers(meta, options)
    new_meta = {**meta, "deletionTimestamp": store.now()}
    new_meta["finalizers"] = (
        finalizers if CRD_CLEANUP_FINALIZER in finalizers else [*finalizers, CRD_CLEANUP_FINALIZER]
    )
    crd_status = old["status"]
    text = "CustomResourceDefinition marked for deletion; CustomResource deletion will begin soon"
    condition = {
        "type": "Terminating",
        "status": "True",
        "lastTransitionTime": store.now(),
        "reason": "InstanceDeletionPending",
        "message": text,
    }
    conditions = [*(crd_status.get("conditions") or ()), condition]
    new = {**old, "metadata": new_meta, "status": {**crd_status, "conditions": conditions}}
    return new if options.dry_run else store.put(table, key, new)


def _remove(store: ApiStorage, table: ResourceTable, key: Key, options: DeleteOptions) -> JSON:
    old = table.objects[key]
    last = old if options.dry_run else store.remove(table, key)
    if table.strategy.returns_deleted:
        return last
    return errors.deleted(table.resource, key[1], old["metadata"]["uid"])


def _delete_pod(store: ApiStorage, table: ResourceTable, key: Key, options: DeleteOptions) -> JSON:
    old = table.objects[key]
    meta = old["metadata"]
    now = store.wall()
    if "deletionTimestamp" in meta:
        old_grace_s = meta.get("deletionGracePeriodSeconds", 0)
        if old_grace_s == 0:  # Only finalizers still keep the pod, so treat it like any other kind.
            return _delete_generic(store, table, key, options)
        if options.grace_s is None or (grace_s := _clamp_grace_s(options.grace_s)) >= old_grace_s:
            # The grace period can only be shortened.
            return old
        # The shorter grace period counts from the first delete request. If it is already over, the
        # pod gets at most one second.
        ends_at = datetime.fromisoformat(meta["deletionTimestamp"])
        ends_at -= timedelta(seconds=old_grace_s - grace_s)
        if ends_at < now:
            ends_at, grace_s = now, min(grace_s, 1)
    else:
        grace_s = _pod_grace_s(old, options)
        ends_at = now + timedelta(seconds=grace_s)
    finalizers = _compute_finalizers(meta, options)
    new_meta = _with_finalizers(meta, finalizers)
    if "deletionTimestamp" not in meta:
        _bump_generation(new_meta)
    new_meta["deletionTimestamp"] = rfc3339(ends_at)
    new_meta["deletionGracePeriodSeconds"] = grace_s
    new = {**old, "metadata": new_meta}
    if options.dry_run:
        return new
    # As in kube-apiserver, an immediate deletion emits MODIFIED and then DELETED.
    stored = store.put(table, key, new)
    return stored if grace_s or finalizers else store.remove(table, key)


def _pod_grace_s(pod: JSON, options: DeleteOptions) -> int:
    spec = pod["spec"]
    grace_s = options.grace_s
    if grace_s is None:
        grace_s = spec.get("terminationGracePeriodSeconds", DEFAULT_TERMINATION_GRACE_S)
    phase = (pod.get("status") or {}).get("phase")
    if not spec.get("nodeName") or phase in TERMINAL_PHASES:
        return 0
    return _clamp_grace_s(grace_s)


def _clamp_grace_s(grace_s: int) -> int:
    return int(grace_s) if grace_s >= 0 else 1


def _delete_namespace(
    store: ApiStorage, table: ResourceTable, key: Key, options: DeleteOptions
) -> JSON:
    """Mark a namespace as terminating until ``finalize`` empties ``spec.finalizers``."""
    old = table.objects[key]
    meta = old["metadata"]
    if "deletionTimestamp" in meta:
        return old
    new_meta = _with_finalizers(meta, _compute_finalizers(meta, options))
    new_meta["deletionTimestamp"] = store.now()
    new = {
        **old,
        "metadata": new_meta,
        "status": {**(old.get("status") or {}), "phase": "Terminating"},
    }
    if options.dry_run:
        return new
    stored = store.put(table, key, new)
    if (old.get("spec") or {}).get("finalizers") or new_meta.get("finalizers"):
        return stored
    return store.remove(table, key)
