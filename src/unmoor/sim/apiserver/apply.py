"""Server-side apply: validates the configuration, then creates or merges the object."""

from collections.abc import Callable
from typing import Any

from unmoor.model.core.meta import JSON, Key
from unmoor.runtime.ports import ApiError, PatchType
from unmoor.sim.apiserver import create, errors, field_tracking, scale
from unmoor.sim.apiserver.errors import StatusCause
from unmoor.sim.apiserver.field_validation import validate_apply_config
from unmoor.sim.apiserver.managed_fields.managers import APPLY
from unmoor.sim.apiserver.managed_fields.merge import drop_nulls
from unmoor.sim.apiserver.options import RequestOptions
from unmoor.sim.apiserver.storage import ApiStorage, ResourceTable
from unmoor.sim.apiserver.update import UpdateRequest

MAX_MANAGER_BYTES = 128


def validate_patch_options(options: RequestOptions, patch_type: PatchType) -> None:
    causes: list[StatusCause] = []
    if patch_type != "apply" and options.force is not None:
        text = "may not be specified for non-apply patch"
        causes.append(errors.forbidden_field("force", text))
    if patch_type == "apply" and not options.manager:
        causes.append(errors.required("fieldManager", "is required for apply patch"))
    if len(options.manager.encode()) > MAX_MANAGER_BYTES:
        text = f"Too long: may not be more than {MAX_MANAGER_BYTES} bytes"
        causes.append(StatusCause("FieldValueTooLong", text, "fieldManager"))
    if causes:
        raise errors.invalid_options("PatchOptions", causes)


class ApplyRequest:
    """One server-side apply to one object."""

    def __init__(
        self,
        store: ApiStorage,
        table: ResourceTable,
        key: Key,
        options: RequestOptions,
        dry_run: bool,  # noqa: FBT001
    ) -> None:
        self._store, self._table, self._key = store, table, key
        self._options, self._dry_run = options, dry_run

    def run(
        self,
        begin_update: Callable[[ResourceTable, Key, str], UpdateRequest],
        body: Any,
        subresource: str,
    ) -> JSON:
        if subresource == "scale":
            return self._apply_scale(begin_update(self._table, self._key, subresource), body)
        if self._key not in self._table.objects and not subresource:
            validate_apply_config(self._table, body, self._options)
            return self._create(body)
        update = begin_update(self._table, self._key, subresource)
        validate_apply_config(self._table, body, self._options)
        return update.apply(self._merge(update, body))

    def _merge(self, update: UpdateRequest, config: JSON) -> JSON:
        update.verb = "patch"
        update.dry_run, update.options = self._dry_run, self._options
        options, sub = self._options, update.manager_subresource
        manager = field_tracking.new_field_manager(self._store, self._table, options, APPLY, sub)
        force = bool(options.force)
        new, update.managed_fields = field_tracking.apply_config(
            manager, update.old, config, force=force
        )
        return self._handle_nulls(new)

    def _handle_nulls(self, new: JSON) -> JSON:
        """Drop nulls from built-in kinds; reject them in custom kinds, as upstream does."""
        table, name = self._table, self._key[1]
        if not (new.get("metadata") or {}).get("name"):
            raise _missing_name_error(name)
        if table.crd_schema is None:
            obj: JSON = drop_nulls(new)
            return obj
        causes = table.crd_schema.validate_nulls(new)
        if causes:
            causes += table.crd_schema.validate(table.crd_schema.prune(new))
            raise errors.invalid(table.resource, name, *causes)
        return {**new, "metadata": drop_nulls(new["metadata"])}

    def _create(self, config: JSON) -> JSON:
        resource, (namespace, name) = self._table.resource, self._key
        meta = config.get("metadata") or {}
        if meta.get("uid"):
            text = (
                f"uid mismatch: the provided object specified uid {meta['uid']}, and no existing "
                "object was found"
            )
            raise errors.conflict(resource, name, text)
        if not meta.get("name"):
            raise _missing_name_error(name)
        if meta["name"] != name:
            text = f"the name of the object ({meta['name']}) does not match the name on the URL"
            raise errors.bad_request(f"{text} ({name})")
        managed = field_tracking.track_apply_create(self._store, self._table, self._options, config)
        return create.create(
            self._store,
            self._table,
            namespace,
            config,
            dry_run=self._dry_run,
            track_fields=lambda _body, _obj: managed,
        )

    def _apply_scale(self, update: UpdateRequest, body: Any) -> JSON:
        if not isinstance(body, dict) or body.get("kind") != "Scale":
            raise errors.bad_request("invalid object type: the scale subresource takes a Scale")
        replicas = (body.get("spec") or {}).get("replicas")
        if replicas is None:
            return scale.build_scale(update.table, update.old)
        scale.validate_replicas(update, replicas)
        new = self._merge(update, scale.with_replicas(update.table, replicas))
        return scale.build_scale(update.table, update.apply(new))


def _missing_name_error(name: str) -> ApiError:
    text = f"the name of the object ({name} based on URL) was undeterminable"
    return errors.bad_request(f"{text}: name must be provided")
