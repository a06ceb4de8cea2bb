"""Updates an existing object; the common path of PUT and PATCH.

As in kube-apiserver, fields that may not change are reset or rejected. A no-op update gets no new
resourceVersion and no watch event.
"""

from collections.abc import Iterable
from typing import Literal

from unmoor.model.core.meta import JSON, Key
from unmoor.model.names import TEMPLATE_GENERATION
from unmoor.runtime.ports import ApiError
from unmoor.sim.apiserver import errors, service_allocator
from unmoor.sim.apiserver.crd.validation import validate_crd_update
from unmoor.sim.apiserver.create_defaults import default_allocatable
from unmoor.sim.apiserver.errors import StatusCause
from unmoor.sim.apiserver.field_tracking import new_field_manager, track_update
from unmoor.sim.apiserver.json_patch import is_json_equal
from unmoor.sim.apiserver.managed_fields.managers import UPDATE
from unmoor.sim.apiserver.options import DEFAULT_OPTIONS
from unmoor.sim.apiserver.storage import ApiStorage, ResourceTable
from unmoor.sim.apiserver.validation import (
    find_metadata_type_error,
    find_quantity_error,
    normalize_metadata,
    validate_metadata,
    validate_spec,
)

type UpdateVerb = Literal["update", "patch"]

_MUTABLE_POD_FIELDS = ("tolerations", "activeDeadlineSeconds", "containers", "initContainers")
_GATES = "schedulingGates"
_SERVER_OWNED = ("creationTimestamp", "generation", "selfLink", "managedFields")
_PROVIDER_ID_MESSAGE = 'node updates may not change providerID except from "" to valid'
_POD_UPDATE_MESSAGE = (
    "pod updates may not change fields other than `spec.containers[*].image`,"
    "`spec.initContainers[*].image`,`spec.activeDeadlineSeconds`,`spec.tolerations` (only "
    "additions to existing tolerations),`spec.terminationGracePeriodSeconds` (allow it to be set "
    "to 1 if it was previously negative)"
)


class UpdateRequest:
    """One update of an existing object or its subresource."""

    __slots__ = (
        "dry_run",
        "key",
        "managed_fields",
        "manager_subresource",
        "old",
        "options",
        "store",
        "subresource",
        "table",
        "verb",
    )

    def __init__(
        self, store: ApiStorage, table: ResourceTable, key: Key, verb: UpdateVerb = "update"
    ) -> None:
        """Load the current object. Raises NotFound."""
        self.store = store
        self.table = table
        self.key = key
        self.verb: UpdateVerb = verb
        self.subresource = ""
        self.manager_subresource = ""
        """The subresource recorded in managedFields. Unlike ``subresource``, it may be "scale"."""
        self.options = DEFAULT_OPTIONS
        self.managed_fields: list[JSON] | None = None
        """The managedFields after the update, if already computed by an apply."""
        self.dry_run = False
        old = table.objects.get(key)
        if old is None:
            raise errors.not_found(table.resource, key[1])
        self.old: JSON = old

    def apply(self, desired: JSON) -> JSON:
        old, table = self.old, self.table
        if desired is old and self.managed_fields is None:
            return old
        if table.crd_schema is not None:
            desired = table.crd_schema.prune(desired)
        if table.defaulter is not None:
            desired = table.defaulter(desired, False)
        meta = self._build_metadata(desired.get("metadata"))
        new = self._merge_writable_parts(desired, meta)
        if self.managed_fields is not None or "managedFields" in old["metadata"]:
            new = self._with_managed_fields(
                new, (desired.get("metadata") or {}).get("managedFields")
            )
        causes = [] if new["metadata"] is old["metadata"] else self._validate_metadata(meta)
        if self._is_noop(new):
            if causes:
                raise errors.invalid(table.resource, self.key[1], *causes)
            return old
        problem = find_quantity_error(table.resource, new)
        if problem:
            raise self._decode_error(problem)
        causes += validate_spec(table.resource, new)
        if table.crd_schema is not None:
            causes += table.crd_schema.validate(new, old)
        causes += self._validate_immutable_fields(new)
        if causes:
            raise errors.invalid(table.resource, self.key[1], *causes)
        return self._commit(new)

    # Metadata

    def _build_metadata(self, desired: JSON | None) -> JSON:
        old: JSON = self.old["metadata"]
        if desired is old:
            return old
        desired = desired or {}
        self._check_identity(desired, old)
        problem = find_metadata_type_error(desired)
        if problem:
            raise self._decode_error(f"json: cannot unmarshal value into Go struct field {problem}")
        has_other_uid = self._has_other_uid(desired, old)
        strategy = self.table.strategy
        if self.subresource == "status" and strategy.status_keeps_metadata:
            return old
        meta = normalize_metadata(desired)
        server_fields = ("name", "namespace", "resourceVersion", *_SERVER_OWNED)
        _restore_fields(server_fields if has_other_uid else ("uid", *server_fields), meta, old)
        for field in ("deletionTimestamp", "deletionGracePeriodSeconds"):
            if field in old and field not in meta:
                meta[field] = old[field]
        if self.subresource == "status":
            _restore_fields(strategy.status_reset_metadata, meta, old)
        return meta

    def _check_identity(self, desired: JSON, old: JSON) -> None:
        name = self.key[1]
        if desired.get("name", name) != name:
            text = f"the name of the object ({desired['name']}) does not match the name on the URL"
            raise errors.bad_request(f"{text} ({name})")
        if desired.get("namespace", self.key[0]) != self.key[0]:
            text = "the namespace of the provided object does not match the namespace sent on the"
            raise errors.bad_request(f"{text} request")
        version = desired.get("resourceVersion") or ""
        if version and version != old["resourceVersion"]:
            raise errors.conflict(self.table.resource, name)

    def _decode_error(self, problem: str) -> ApiError:
        if self.verb == "patch":
            return errors.invalid_patch_result(problem)
        kind, version = self.table.resource.kind, self.table.resource.version
        return errors.undecodable(kind, version, kind, problem)

    def _has_other_uid(self, meta: JSON, old: JSON) -> bool:
        if not meta.get("uid") or meta["uid"] == old["uid"]:
            return False
        if self.verb == "patch":
            return True  # Validation reports a patched UID as an immutable field.
        text = (
            f"Precondition failed: UID in precondition: {meta['uid']}, UID in object meta: "
            f"{old['uid']}"
        )
        raise errors.conflict(self.table.resource, self.key[1], text)

    def _validate_metadata(self, meta: JSON) -> list[StatusCause]:
        old = self.old["metadata"]
        causes = self._validate_no_new_finalizers(meta)
        causes += [
            errors.invalid_value(f"metadata.{field}", meta[field], "field is immutable")
            for field in ("uid", "deletionTimestamp", "deletionGracePeriodSeconds")
            if field in meta and meta[field] != old.get(field)
        ]
        strategy = self.table.strategy
        causes += validate_metadata(self.table.resource, meta, strategy.is_custom)
        return causes

    def _validate_no_new_finalizers(self, meta: JSON) -> list[StatusCause]:
        old = self.old["metadata"]
        existing = old.get("finalizers") or ()
        added = [f for f in meta.get("finalizers") or () if f not in existing]
        if "deletionTimestamp" not in old or not added:
            return []
        listed = ", ".join(f'"{f}"' for f in added)
        text = (
            "no new finalizers can be added if the object is being deleted, found new finalizers "
            f"[]string{{{listed}}}"
        )
        return [errors.forbidden_field("metadata.finalizers", text)]

    def _with_managed_fields(self, new: JSON, requested: object) -> JSON:
        old: JSON = self.old["metadata"]
        entries = self.managed_fields
        if entries is None:
            field_manager = new_field_manager(
                self.store, self.table, self.options, UPDATE, self.manager_subresource
            )
            entries = track_update(field_manager, self.old, new, requested)
        if entries is old.get("managedFields"):
            return new
        meta = {name: value for name, value in new["metadata"].items() if name != "managedFields"}
        if entries:
            meta["managedFields"] = entries
        return {**new, "metadata": meta}

    # Spec and status

    def _merge_writable_parts(self, desired: JSON, meta: JSON) -> JSON:
        """Build the new object from the parts that this subresource may write."""
        old, resource = self.old, self.table.resource
        if self.subresource == "status":
            new = {**old, "metadata": meta}
            if "status" in desired:
                new["status"] = desired["status"]
                if resource.kind == "Node":
                    new["status"] = default_allocatable(desired["status"])
            else:
                new.pop("status", None)
            return new
        new = {**desired, "metadata": meta}
        new["apiVersion"] = resource.api_version
        new["kind"] = resource.kind
        if self.table.strategy.has_status:
            if "status" in old:
                new["status"] = old["status"]
            else:
                new.pop("status", None)
        spec = new.get("spec")
        if spec and None in spec.values() and not self.table.strategy.is_custom:
            new["spec"] = {name: value for name, value in spec.items() if value is not None}
        return self._prepare_for_update(new)

    def _prepare_for_update(self, new: JSON) -> JSON:
        old, spec = self.old, new.get("spec") or {}
        match self.table.resource.kind:
            case "Node":
                return {**new, "spec": _omit_zero_values(spec)}
            case "DaemonSet":
                return {**new, "metadata": _with_template_generation(old, new)}
            case "Service":
                return service_allocator.allocate(self.table, new, old)
            case "Pod" if new.get("spec") is not old.get("spec"):
                return {**new, "spec": self._restore_default_tolerations(spec)}
            case _:
                return new

    def _restore_default_tolerations(self, spec: JSON) -> JSON:
        """Re-add the tolerations that DefaultTolerationSeconds admission added."""
        previous = self.old["spec"].get("tolerations") or []
        current = spec.get("tolerations") or []
        lost = [
            entry
            for entry in previous
            if entry not in current and entry.get("tolerationSeconds") == 300  # noqa: PLR2004
        ]
        return {**spec, "tolerations": [*current, *lost]} if lost else spec

    def _is_noop(self, new: JSON) -> bool:
        old = self.old
        if len(new) != len(old):
            return False
        return all(
            name in old and (value is old[name] or is_json_equal(old[name], value))
            for name, value in new.items()
        )

    def _validate_immutable_fields(self, new: JSON) -> list[StatusCause]:
        if self.table.resource.kind == "CustomResourceDefinition":
            return list(validate_crd_update(self.old, new))
        if self.table.resource.kind == "Node":
            previous = (self.old.get("spec") or {}).get("providerID")
            if previous and previous != (new.get("spec") or {}).get("providerID"):
                return [errors.forbidden_field("spec.providerID", _PROVIDER_ID_MESSAGE)]
        if self.table.resource.kind != "Pod" or new["spec"] is self.old["spec"]:
            return []
        if _strip_mutable_fields(self.old["spec"]) != _strip_mutable_fields(new["spec"]):
            return [errors.forbidden_field("spec", _POD_UPDATE_MESSAGE)]
        previous = self.old["spec"].get("tolerations") or []
        if any(toleration not in (new["spec"].get("tolerations") or []) for toleration in previous):
            return [errors.forbidden_field("spec", _POD_UPDATE_MESSAGE)]
        return list(_validate_gates(self.old["spec"], new["spec"]))

    def _has_spec_changed(self, new: JSON) -> bool:
        old = self.old
        strategy = self.table.strategy
        if not strategy.is_custom:
            meta, old_meta = new["metadata"], old["metadata"]
            annotations_changed = meta.get("annotations") != old_meta.get("annotations")
            if strategy.annotations_bump_generation and annotations_changed:
                return True
            return not is_json_equal(old.get("spec"), new.get("spec"))
        skipped = {"metadata", "status"} if strategy.has_status else {"metadata"}
        names = {**old, **new}.keys() - skipped
        return any(not is_json_equal(old.get(name), new.get(name)) for name in names)

    # Commit

    def _commit(self, new: JSON) -> JSON:
        meta = dict(new["metadata"])
        new["metadata"] = meta
        tracks_generation = self.table.strategy.has_generation and self.subresource != "status"
        if tracks_generation and self._has_spec_changed(new):
            meta["generation"] = self.old["metadata"].get("generation", 0) + 1
        if self.dry_run:
            return new
        if self._should_delete(new, meta):
            self.store.remove(self.table, self.key)
            return new
        return self.store.put(self.table, self.key, new)

    def _should_delete(self, new: JSON, meta: JSON) -> bool:
        """Check whether the update removes the last finalizer that blocks a deletion."""
        old = self.old["metadata"]
        return (
            "deletionTimestamp" in old
            and not meta.get("finalizers")
            and not old.get("deletionGracePeriodSeconds")
            and not (new["kind"] == "Namespace" and (new.get("spec") or {}).get("finalizers"))
        )


def _restore_fields(fields: Iterable[str], meta: JSON, old: JSON) -> None:
    for field in fields:
        if field in old:
            meta[field] = old[field]
        else:
            meta.pop(field, None)


def _with_template_generation(old: JSON, new: JSON) -> JSON:
    """Return a DaemonSet's metadata, with the template generation incremented if the pod template
    changed.
    """
    meta: JSON = new["metadata"]
    previous = (old["metadata"].get("annotations") or {}).get(TEMPLATE_GENERATION, "")
    if not previous.isdigit():
        return meta
    templates = [(obj.get("spec") or {}).get("template") for obj in (old, new)]
    generation = previous if is_json_equal(*templates) else str(int(previous) + 1)
    return {
        **meta,
        "annotations": {**(meta.get("annotations") or {}), TEMPLATE_GENERATION: generation},
    }


def _omit_zero_values(spec: JSON) -> JSON:
    """Drop ``unschedulable: false`` and empty lists from a node spec, as kube-apiserver does."""
    if spec.get("unschedulable") is False or spec.get("taints") == []:
        return {name: value for name, value in spec.items() if value not in (False, [])}
    return spec


def _validate_gates(old: JSON, new: JSON) -> Iterable[StatusCause]:
    """Scheduling gates may only be removed."""
    previous = [gate.get("name") for gate in old.get(_GATES) or ()]
    for gate in new.get(_GATES) or ():
        name = gate.get("name")
        if name not in previous:
            message = f"only deletion is allowed, but found new scheduling gate '{name}'"
            yield errors.forbidden_field(f"spec.{_GATES}", message)


def _strip_mutable_fields(spec: JSON) -> JSON:
    kept = {k: v for k, v in spec.items() if k not in _MUTABLE_POD_FIELDS and k != _GATES}
    if kept.get("terminationGracePeriodSeconds", 0) < 0:
        kept["terminationGracePeriodSeconds"] = 1
    for group in ("containers", "initContainers"):
        kept[group] = [
            {name: value for name, value in container.items() if name != "image"}
            for container in spec.get(group) or ()
        ]
    return kept
