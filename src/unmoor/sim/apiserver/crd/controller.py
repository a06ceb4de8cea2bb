"""Checks CRDs for name conflicts, serves their kinds, and cleans up after deleted CRDs.

kube-apiserver does this asynchronously; here it happens during the write to the CRD. Only the
storage version is served, and there are no conversion webhooks. Kind names must be unique across
groups.
"""

from collections.abc import Callable, Iterable
from functools import partial
from typing import Any

import msgspec

from unmoor.model.core.meta import JSON, Key
from unmoor.model.kinds import KINDS, Resource
from unmoor.runtime.ports import DeleteOptions
from unmoor.sim.apiserver import create, delete, field_tracking
from unmoor.sim.apiserver.crd.schema import StructuralSchema, get_storage_version
from unmoor.sim.apiserver.options import RequestOptions
from unmoor.sim.apiserver.storage import ApiStorage, ResourceTable
from unmoor.sim.apiserver.strategies import (
    CUSTOM_STRATEGY,
    META_FIELDS,
    NAMESPACED_FIELDS,
    ResourceStrategy,
    ScalePaths,
)
from unmoor.sim.apiserver.update import UpdateRequest
from unmoor.sim.apiserver.validation import CRD_CLEANUP_FINALIZER

KIND = "CustomResourceDefinition"
CRD_RESOURCE: Resource[JSON] = Resource(
    KIND, "customresourcedefinitions", "apiextensions.k8s.io", "v1", False, dict[str, Any]
)
_APISERVER_OPTIONS = RequestOptions(manager="kube-apiserver")
_NAME_FIELDS = ("plural", "singular", "shortNames", "kind", "listKind")


class CrdController:
    """Adds, changes and removes served kinds as CRDs are written."""

    def __init__(
        self,
        store: ApiStorage,
        close_watches: Callable[[str], None],
        *,
        evaluates_cel: bool = False,
    ) -> None:
        self._store = store
        self._evaluates_cel = evaluates_cel
        self._close_watches = close_watches
        self._table = store.add_table(ResourceTable(CRD_RESOURCE))
        self._table.defaulter = default_crd
        self._table.on_write = self.sync

    def create(self, crds: Iterable[JSON]) -> None:
        track = partial(field_tracking.track_create, self._store, self._table, _APISERVER_OPTIONS)
        for crd in crds:
            create.create(self._store, self._table, "", crd, track_fields=track)

    def sync(self, key: Key) -> None:
        obj = self._table.objects.get(key)
        if obj is None:
            kind = self._find_served_kind(key[1])
            if kind:
                self._stop_serving(kind)
        elif "deletionTimestamp" in obj["metadata"]:
            self._finalize(key, obj)
        else:
            self._establish(key, obj)

    def _find_served_kind(self, name: str) -> str:
        for table in self._store.tables.values():
            resource = table.resource
            if table.crd_spec is not None and name == f"{resource.plural}.{resource.group}":
                return resource.kind
        return ""

    # Name acceptance

    def _establish(self, key: Key, obj: JSON) -> None:
        spec, crd_status = obj["spec"], obj["status"]
        accepted, problem = self._accept_names(obj)
        now = self._store.now()
        names_ok = _new_condition("NamesAccepted", "NoConflicts", "no conflicts found", now)
        established = _new_condition(
            "Established", "InitialNamesAccepted", "the initial names have been accepted", now
        )
        if problem is not None:
            names_ok |= {"status": "False", "reason": problem[0], "message": problem[1]}
            was_established = _is_condition_true(crd_status, "Established")
            if not was_established:
                text = "not all names are accepted"
                established |= {"status": "False", "reason": "NotAccepted", "message": text}
        conditions = crd_status.get("conditions") or []
        for condition in (names_ok, established):
            conditions = _set_condition(conditions, condition)
        stored = crd_status.get("storedVersions") or []
        version = get_storage_version(spec)[0]["name"]
        new_status = {
            "acceptedNames": accepted,
            "conditions": conditions,
            "storedVersions": stored if version in stored else [*stored, version],
        }
        if _is_condition_true(new_status, "Established"):
            self._serve(spec)
        if new_status != crd_status:
            self._update_status(key, {**obj, "status": new_status})

    def _accept_names(self, obj: JSON) -> tuple[JSON, tuple[str, str] | None]:
        """Return the accepted names, and the reason and message of the last conflict."""
        spec = obj["spec"]
        names: JSON = spec["names"]
        used = self._collect_used_names(obj)
        accepted: JSON = dict(names)
        problem = None
        for field in _NAME_FIELDS:
            requested = names.get(field) or []
            for name in requested if isinstance(requested, list) else [requested]:
                if name in used[field in {"kind", "listKind"}]:
                    title = field[0].upper() + field[1:]
                    problem = (f"{title}Conflict", f'"{name}" is already in use')
                    accepted.pop(field, None)
        if problem is not None:
            accepted = {"plural": "", "kind": "", **accepted}
        return accepted, problem

    def _collect_used_names(self, obj: JSON) -> tuple[set[str], set[str]]:
        """Return the resource names and kinds that are already in use."""
        group, kind = obj["spec"]["group"], obj["spec"]["names"]["kind"]
        resources: set[str] = set()
        kinds: set[str] = set()
        for other in self._table.objects.values():
            is_other = other["metadata"]["name"] != obj["metadata"]["name"]
            if is_other and other["spec"]["group"] == group:
                accepted = other["status"]["acceptedNames"]
                resources |= {
                    accepted.get("plural"),
                    accepted.get("singular"),
                    *accepted.get("shortNames", ()),
                }
                kinds |= {accepted.get("kind"), accepted.get("listKind")}
        table = self._store.tables.get(kind)
        if table is not None and table.resource.group != group:
            kinds.add(kind)
        return resources - {"", None}, kinds - {"", None}

    # Serving

    def _serve(self, spec: JSON) -> None:
        table = self._store.tables.get(spec["names"]["kind"])
        if table is not None and table.crd_spec == spec:
            return
        resource = resource_from_crd(spec)
        if table is None:
            table = ResourceTable(resource)
        configure_table(table, spec, evaluates_cel=self._evaluates_cel)
        if table.resource != resource:
            table.resource = resource
            for key, obj in tuple(table.objects.items()):
                meta = dict(obj["metadata"])
                new = {**obj, "apiVersion": resource.api_version, "metadata": meta}
                self._store.put(table, key, new)
        self._store.add_table(table)

    def _stop_serving(self, kind: str) -> None:
        self._store.drop_table(kind)
        self._close_watches(kind)

    # Finalization

    def _finalize(self, key: Key, obj: JSON) -> None:
        """Delete all custom resources, and remove the finalizer once they are gone."""
        if CRD_CLEANUP_FINALIZER not in (obj["metadata"].get("finalizers") or ()):
            return
        kind = self._find_served_kind(key[1])
        table = self._store.tables.get(kind)
        if table is None:
            self._remove_finalizer(key)
            return
        if table.on_empty is not None:
            return
        table.on_empty = lambda: self._remove_finalizer(key)
        text = "CustomResource deletion is in progress"
        cond = _new_condition("Terminating", "InstanceDeletionInProgress", text, self._store.now())
        crd_status = obj["status"]
        conditions = _set_condition(crd_status.get("conditions") or [], cond)
        self._update_status(key, {**obj, "status": {**crd_status, "conditions": conditions}})
        for instance_key in tuple(table.objects):
            delete.delete(self._store, table, instance_key, DeleteOptions())
        if not table.objects and key in self._table.objects:
            self._remove_finalizer(key)

    def _remove_finalizer(self, key: Key) -> None:
        obj = self._table.objects[key]
        meta = obj["metadata"]
        finalizers = [f for f in meta.get("finalizers") or () if f != CRD_CLEANUP_FINALIZER]
        update = UpdateRequest(self._store, self._table, key)
        update.options = _APISERVER_OPTIONS
        update.apply({**obj, "metadata": {**meta, "finalizers": finalizers}})

    def _update_status(self, key: Key, obj: JSON) -> None:
        update = UpdateRequest(self._store, self._table, key)
        update.subresource = update.manager_subresource = "status"
        update.options = _APISERVER_OPTIONS
        update.apply(obj)


# CRD spec helpers


def default_crd(obj: JSON, is_new: bool) -> JSON:  # noqa: FBT001
    spec = obj.get("spec")
    if not isinstance(spec, dict):
        return obj
    names = spec.get("names") or {}
    kind = names.get("kind") or ""
    if kind:
        names = {"singular": kind.lower(), "listKind": f"{kind}List", **names}
    spec = {**spec, "names": names}
    spec.setdefault("conversion", {"strategy": "None"})
    obj = {**obj, "spec": spec}
    if is_new:
        versions = [version for version in spec.get("versions") or () if version.get("storage")]
        obj["status"] = {
            "conditions": [],
            "acceptedNames": {"plural": "", "kind": ""},
            "storedVersions": [version.get("name", "") for version in versions],
        }
    return obj


def resource_from_crd(spec: JSON) -> Resource[Any]:
    """Return the resource that a CRD defines, in its storage version."""
    names, version = spec["names"], get_storage_version(spec)[0]["name"]
    resource: Resource[Any] = Resource(
        names["kind"],
        names["plural"],
        spec["group"],
        version,
        spec["scope"] == "Namespaced",
        dict[str, Any],
    )
    registered = KINDS.get(resource.kind)
    return registered if registered is not None and registered.raw() == resource else resource


def configure_table(table: ResourceTable, spec: JSON, *, evaluates_cel: bool = False) -> None:
    table.crd_spec = spec
    table.crd_schema = StructuralSchema(get_storage_version(spec)[1], evaluates_cel=evaluates_cel)
    table.type_schema = None
    table.strategy = _build_strategy(spec)


def _build_strategy(spec: JSON) -> ResourceStrategy:
    version = get_storage_version(spec)[0]
    subresources = version.get("subresources") or {}
    fields = dict(NAMESPACED_FIELDS if spec["scope"] == "Namespaced" else META_FIELDS)
    for selectable in version.get("selectableFields") or ():
        fields[selectable["jsonPath"].removeprefix(".")] = _split_path(selectable["jsonPath"])
    scale = subresources.get("scale")
    return msgspec.structs.replace(
        CUSTOM_STRATEGY,
        has_status=subresources.get("status") is not None,
        has_scale=scale is not None,
        scale=_parse_scale_paths(scale) if scale else None,
        fields=fields,
    )


def _parse_scale_paths(scale: JSON) -> ScalePaths:
    return ScalePaths(
        replicas=_split_path(scale["specReplicasPath"]),
        status_replicas=_split_path(scale["statusReplicasPath"]),
        selector=_split_path(scale.get("labelSelectorPath") or ""),
    )


def _split_path(path: str) -> tuple[str, ...]:
    return tuple(path.removeprefix(".").split(".")) if path else ()


def _new_condition(condition_type: str, reason: str, message: str, now: str) -> JSON:
    details = {"reason": reason, "message": message}
    return {"type": condition_type, "status": "True", "lastTransitionTime": now, **details}


def _is_condition_true(crd_status: JSON, condition_type: str) -> bool:
    conditions = crd_status.get("conditions") or ()
    return any(c["type"] == condition_type and c["status"] == "True" for c in conditions)


def _set_condition(conditions: list[JSON], new: JSON) -> list[JSON]:
    """Set a condition. lastTransitionTime changes only with the status."""
    old = next((condition for condition in conditions if condition["type"] == new["type"]), None)
    if old is None:
        return [*conditions, new]
    if old["status"] == new["status"]:
        new = {**new, "lastTransitionTime": old["lastTransitionTime"]}
        if new["type"] == "Established":
            new = old
    return [new if condition is old else condition for condition in conditions]
