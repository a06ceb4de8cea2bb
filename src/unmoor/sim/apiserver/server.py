"""The in-memory API server: all verbs, synchronous, on raw JSON.

It is deterministic (clock and seed are injected), never blocks, and raises ``ApiError`` with
kube-apiserver's wording. The scheduler, kubelets and controllers are ordinary clients.
"""

from collections.abc import Callable, Iterable
from datetime import datetime
from functools import cache, partial
from random import Random
from typing import Any

import msgspec

from unmoor.model.core.meta import JSON, Key, Ref
from unmoor.model.crds import definitions
from unmoor.model.karpenter.api import KarpenterApi
from unmoor.model.kinds import CONVERSIONS, KINDS, POD_GROUP_RESOURCES, Resource, for_api
from unmoor.runtime.ports import ALL, ApiError, DeleteOptions, PatchType, Query
from unmoor.sim.apiserver import (
    apply,
    create,
    delete,
    errors,
    eviction,
    field_tracking,
    patch_handler,
    scale,
    selection,
    subresources,
)
from unmoor.sim.apiserver.crd.controller import (
    CrdController,
    configure_table,
    default_crd,
    resource_from_crd,
)
from unmoor.sim.apiserver.field_validation import FieldValidator, enable_defaulting
from unmoor.sim.apiserver.options import DEFAULT_OPTIONS, LENIENT, RequestOptions, ServerFeatures
from unmoor.sim.apiserver.passive_kinds import SERVED_KINDS
from unmoor.sim.apiserver.selection import SelectionPredicate
from unmoor.sim.apiserver.storage import ApiStorage, Observer, ResourceTable
from unmoor.sim.apiserver.update import UpdateRequest
from unmoor.sim.apiserver.watch import ServerWatch
from unmoor.sim.apiserver.webhooks import ValidatingWebhooks

MAX_LIST_SNAPSHOTS = 64
"""Limit on the paginated lists whose results are remembered. A request for the next page of an
older list gets a 410.
"""
SYSTEM_NAMESPACES = ("default", "kube-node-lease", "kube-public", "kube-system")

_NO_OPTIONS = DeleteOptions()
_CONTINUE_EXPIRED_MESSAGE = (
    "The provided continue parameter is too old to display a consistent list result. You can start "
    "a new list without the continue parameter."
)


type Objects = list[JSON]


class ListResult(msgspec.Struct, frozen=True):
    """One page of a list, with its resourceVersion and continue token."""

    items: Objects
    resource_version: str
    continue_token: str = ""
    remaining: int = 0


class ApiServer:
    """An API server with its storage. It has a synchronous method for each method of the ``Api``
    port.
    """

    def __init__(
        self,
        clock: Callable[[], datetime],
        seed: int = 0,
        resources: Iterable[Resource[Any]] | None = None,
        *,
        features: ServerFeatures = LENIENT,
    ) -> None:
        """Serve ``resources`` and create the four system namespaces.

        By default the server serves the kinds that unmoor and the simulation use.
        ``features.serves_passive_kinds`` adds kinds that are only stored, with no controller acting
        on them.
        """
        self.features = features
        if resources is None:
            resources = _default_resources(features)
        self.kinds = tuple(resources)
        """The kinds that the server was constructed with. Unlike ``resources()``, this omits
        CustomResourceDefinition and does not change when a CRD is created or deleted.
        """
        self.store = ApiStorage(clock, Random(seed), self.kinds)
        self.webhooks = ValidatingWebhooks(self.store)
        """Calling a webhook takes time, so ``DirectApi`` and the HTTP handler do that first."""
        self._snapshots: dict[str, Objects] = {}
        self._snapshot_count = 0
        self._watches: tuple[ServerWatch, ...] = ()
        for spec in _list_known_crd_specs():
            table = self.store.tables.get(spec["names"]["kind"])
            if table is not None and features.requires_crds:
                self.store.drop_table(table.resource.kind)
            elif table is not None:
                configure_table(table, spec, evaluates_cel=features.evaluates_cel)
                if features.holds_core_objects and any(
                    table.resource == c.core for c in CONVERSIONS
                ):
                    table.crd_schema = None
        for table in self.store.tables.values():
            if features.checks_types and not table.strategy.is_custom:
                enable_defaulting(table)
        self._crd_controller = CrdController(
            self.store, self.close_watches, evaluates_cel=features.evaluates_cel
        )
        for name in SYSTEM_NAMESPACES:
            body = {"metadata": {"name": name}}
            create.create(self.store, self.store.tables["Namespace"], "", body)
        if features.installs_crds:
            self._crd_controller.create(definitions.all_crds(features.karpenter_api))

    @property
    def observers(self) -> list[Observer]:
        """Callbacks run synchronously on each write. They must not write."""
        return self.store.observers

    @property
    def version(self) -> str:
        """The resourceVersion of the latest write."""
        return str(self.store.version)

    def resources(self) -> tuple[Resource[Any], ...]:
        return tuple(table.resource for table in self.store.tables.values())

    # Reads

    def get(self, ref: Ref, subresource: str = "") -> JSON:
        table = self._get_table(ref.kind)
        obj = table.objects.get(_storage_key(table, ref))
        if obj is None:
            raise errors.not_found(table.resource, ref.name)
        if subresource == "scale" and table.strategy.has_scale:
            return scale.build_scale(table, obj)
        if subresource and not (subresource == "status" and table.strategy.has_status):
            raise errors.path_not_found()
        return obj

    def has(self, ref: Ref) -> bool:
        table = self._get_table(ref.kind)
        return _storage_key(table, ref) in table.objects

    def list(
        self,
        resource: Resource[Any],
        query: Query = ALL,
        *,
        limit: int = 0,
        continue_token: str = "",
    ) -> ListResult:
        """GET a collection, whole or as one page of a consistent snapshot."""
        table = self._get_table(resource.kind)
        if continue_token:
            snapshot_id, version, start = selection.decode_continue_token(continue_token)
            items = self._snapshots.get(snapshot_id)
            if items is None:
                raise errors.expired(_CONTINUE_EXPIRED_MESSAGE)
        else:
            items, version, start = self._select(table, query), self.version, 0
            snapshot_id = ""
        if not limit or start + limit >= len(items):
            return ListResult(items[start:] if start else items, version)
        if not snapshot_id:
            self._snapshot_count += 1
            snapshot_id = str(self._snapshot_count)
            self._save_snapshot(snapshot_id, items)
        stop = start + limit
        return ListResult(
            items[start:stop],
            version,
            selection.encode_continue_token(snapshot_id, version, stop),
            len(items) - stop,
        )

    def _select(self, table: ResourceTable, query: Query) -> Objects:
        pred = SelectionPredicate(table.strategy, query)
        node = pred.node_name
        keys = sorted(table.keys_by_node.get(node, ())) if node else table.sorted_keys()
        objects = [table.objects[key] for key in keys]
        return objects if pred.matches_all else [obj for obj in objects if pred.matches(obj)]

    def _save_snapshot(self, snapshot_id: str, items: Objects) -> None:
        self._snapshots[snapshot_id] = items
        if len(self._snapshots) > MAX_LIST_SNAPSHOTS:
            del self._snapshots[next(iter(self._snapshots))]

    def watch(self, resource: Resource[Any], query: Query = ALL, *, since: str = "") -> ServerWatch:
        """Watch changes after the resourceVersion ``since``. If it is empty or "0", the existing
        objects are sent first.
        """
        table = self._get_table(resource.kind)
        predicate = SelectionPredicate(table.strategy, query)
        if since in {"", "0"}:
            watch = ServerWatch(table, predicate, self.store.version, self._select(table, query))
        elif not since.isdigit():
            text = f'strconv.ParseUint: parsing "{since}": invalid syntax'
            cause = errors.invalid_value("resourceVersion", since, text)
            raise errors.new_error(500, "InternalError", str(cause))
        else:
            watch = ServerWatch(table, predicate, int(since))
        self._watches = (*self._prune_watches(), watch)
        return watch

    # Writes

    def create(
        self,
        ref: Ref,
        body: JSON,
        *,
        subresource: str = "",
        dry_run: bool = False,
        options: RequestOptions = DEFAULT_OPTIONS,
    ) -> JSON:
        table = self._get_table(ref.kind)
        if not subresource:
            return self._create(table, ref.namespace, body, options, dry_run=dry_run)
        key = _storage_key(table, ref)
        if table.resource.kind == "Pod" and subresource == "eviction":
            return eviction.evict(self.store, key, body, dry_run=dry_run)
        if table.resource.kind == "Pod" and subresource == "binding":
            return subresources.bind(self.store, key, body, dry_run=dry_run)
        raise errors.method_not_allowed()

    def _create(
        self, table: ResourceTable, ns: str, body: JSON, options: RequestOptions, *, dry_run: bool
    ) -> JSON:
        if table.on_empty is not None:
            text = "create not allowed while custom resource definition is terminating"
            name = (body.get("metadata") or {}).get("name", "")
            raise errors.forbidden(table.resource, name, text)
        validator = FieldValidator(table, options, self.features)
        if validator.is_enabled:
            create.check_kind(table.resource, body)
            body = validator.validate(body)
        track = None
        if self.features.tracks_fields(table.resource.kind):
            track = partial(field_tracking.track_create, self.store, table, options)
        return create.create(self.store, table, ns, body, dry_run=dry_run, track_fields=track)

    def restore(self, ref: Ref, body: JSON) -> JSON:
        table = self._get_table(ref.kind)
        validator = FieldValidator(table, DEFAULT_OPTIONS, self.features)
        return create.restore(
            self.store, table, validator.validate(body) if validator.is_enabled else body
        )

    def replace(
        self,
        ref: Ref,
        body: JSON,
        *,
        subresource: str = "",
        dry_run: bool = False,
        options: RequestOptions = DEFAULT_OPTIONS,
    ) -> JSON:
        table = self._get_table(ref.kind)
        key = _storage_key(table, ref)
        if table.resource.kind == "Namespace" and subresource == "finalize":
            return subresources.finalize(self.store, key, body)
        if table.strategy.creates_on_update and key not in table.objects and not subresource:
            return self._create(table, ref.namespace, body, options, dry_run=dry_run)
        update = self._begin_update(table, key, subresource)
        update.dry_run, update.options = dry_run, options
        if subresource == "scale":
            return scale.update_scale(update, body)
        create.check_kind(table.resource, body)
        validator = FieldValidator(table, options, self.features)
        if validator.is_enabled:
            body = validator.validate(body)
        meta = body.get("metadata") or {}
        if (
            table.strategy.requires_version
            and not meta.get("resourceVersion")
            and not meta.get("uid")
        ):
            raise _missing_version_error(table.resource, ref.name)
        return update.apply(body)

    def patch(
        self,
        ref: Ref,
        body: Any,
        *,
        patch_type: PatchType = "merge",
        subresource: str = "",
        dry_run: bool = False,
        options: RequestOptions = DEFAULT_OPTIONS,
    ) -> JSON:
        """PATCH an object, its status or its scale. An apply creates a missing object."""
        table = self._get_table(ref.kind)
        if patch_type == "strategic" and table.strategy.is_custom:
            raise errors.unsupported_patch_type()
        if options is not DEFAULT_OPTIONS or patch_type == "apply":
            apply.validate_patch_options(options, patch_type)
        if patch_type == "apply":
            req = apply.ApplyRequest(self.store, table, _storage_key(table, ref), options, dry_run)
            return req.run(self._begin_update, body, subresource)
        update = self._begin_update(table, _storage_key(table, ref), subresource)
        update.verb = "patch"
        update.dry_run, update.options = dry_run, options
        if subresource == "scale":
            current_scale = scale.build_patch_base(table, update.old)
            return scale.update_scale(
                update, patch_handler.apply_patch(ref.kind, current_scale, body, patch_type)
            )
        desired = patch_handler.apply_patch(ref.kind, update.old, body, patch_type)
        validator = FieldValidator(table, options, self.features)
        if validator.is_enabled and desired is not update.old:
            desired = validator.validate_patched(desired, body, patch_type)
        return update.apply(desired)

    def _begin_update(self, table: ResourceTable, key: Key, subresource: str) -> UpdateRequest:
        is_served = {
            "": True,
            "status": table.strategy.has_status,
            "scale": table.strategy.has_scale,
        }
        if not is_served.get(subresource, False):
            raise errors.path_not_found()
        update = UpdateRequest(self.store, table, key)
        update.subresource = "" if subresource == "scale" else subresource
        update.manager_subresource = subresource
        return update

    def delete(self, ref: Ref, options: DeleteOptions = _NO_OPTIONS) -> JSON:
        table = self._get_table(ref.kind)
        return delete.delete(self.store, table, _storage_key(table, ref), options)

    def delete_collection(
        self, resource: Resource[Any], query: Query = ALL, options: DeleteOptions = _NO_OPTIONS
    ) -> Objects:
        """DELETE the selected objects in list order, and return their previous state."""
        table = self._get_table(resource.kind)
        items = self._select(table, query)
        for obj in items:
            meta = obj["metadata"]
            delete.delete(self.store, table, (meta.get("namespace", ""), meta["name"]), options)
        return items

    # Watch and history maintenance

    def send_bookmarks(self) -> None:
        for watch in self._prune_watches():
            watch.request_bookmark(self.store.version)
        for table in self.store.tables.values():
            table.notify_waiters()

    def close_watches(self, kind: str = "", error: ApiError | None = None) -> None:
        """Close the watches of one kind or of all, as on a timeout or shutdown."""
        for watch in self._prune_watches():
            if not kind or watch.kind == kind:
                watch.close(error)

    def compact(self) -> None:
        """Drop all history and list snapshots. Older versions return 410 from now on."""
        self._snapshots.clear()
        for table in self.store.tables.values():
            table.trim_history(len(table.history))
            table.compacted_version = max(table.compacted_version, self.store.version)

    def _prune_watches(self) -> tuple[ServerWatch, ...]:
        self._watches = tuple(watch for watch in self._watches if watch.is_open)
        return self._watches

    def _get_table(self, kind: str) -> ResourceTable:
        table = self.store.tables.get(kind)
        if table is None:
            raise errors.path_not_found()
        return table


def _missing_version_error(resource: Resource[Any], name: str) -> ApiError:
    """Return the 422 for an update without a resourceVersion. As in kube-apiserver, the message
    names the resource instead of the kind.
    """
    cause = errors.invalid_value("metadata.resourceVersion", 0, "must be specified for an update")
    details = {**errors.build_details(resource, name), "causes": [cause.to_json()]}
    text = f'{errors.qualified_resource(resource)} "{name}" is invalid: {cause}'
    return errors.new_error(422, "Invalid", text, details)


@cache
def _list_known_crd_specs() -> tuple[JSON, ...]:
    return tuple(default_crd(crd, True)["spec"] for crd in definitions.known_crds())


def _default_resources(features: ServerFeatures) -> tuple[Resource[Any], ...]:
    """Return the known kinds, with Karpenter's in the chosen API version only."""
    if features.holds_core_objects:
        core = for_api(KarpenterApi(features.karpenter_api)).values()
        return tuple(resource for resource in core if resource not in POD_GROUP_RESOURCES)
    known = SERVED_KINDS if features.serves_passive_kinds else KINDS
    resources = {kind: r for kind, r in known.items() if r not in POD_GROUP_RESOURCES}
    for api in definitions.KARPENTER_APIS:
        for crd in definitions.karpenter_crds(api):
            resource = resource_from_crd(crd["spec"])
            if api == features.karpenter_api:
                resources.setdefault(resource.kind, resource)
            else:
                resources.pop(resource.kind, None)
    return tuple(resources.values())


def _storage_key(table: ResourceTable, ref: Ref) -> Key:
    return (ref.namespace if table.resource.is_namespaced else "", ref.name)
