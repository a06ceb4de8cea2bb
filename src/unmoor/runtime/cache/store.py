"""The live View, fed by informers and by the responses to the controller's own requests.

Duplicate and late updates are detected by UID and resourceVersion (an increasing integer,
guaranteed since Kubernetes 1.35), so a stale watch event never undoes the controller's own write.

A complete list overrides everything cached before it was requested, even objects with higher
versions: the server may have been restored from a backup, or a proxy may have sent bad data. Only
what the controller itself reads or writes while the list runs can be newer than the list.
"""

import math
from collections import OrderedDict
from collections.abc import Callable, Iterator, Sequence
from typing import Any

import msgspec

from unmoor.model.cluster import Lease
from unmoor.model.config.settings import Settings
from unmoor.model.core.meta import JSON, Key, Object, without_nulls
from unmoor.model.karpenter.ignored_fields import (
    with_unknown_fields,
)
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.kinds import KIND_BY_TYPE, KINDS, NODE_POOLS, PODS, Resource, stored_kind, to_core
from unmoor.model.state.observations import Observation, QueryKind
from unmoor.model.state.snapshot import DecodeFailure, LeaseRenewal, OperatorIdentity, View, by_kind
from unmoor.runtime.cache.decode_errors import to_undecodable
from unmoor.runtime.cache.device_tracker import DeviceTracker
from unmoor.runtime.ports import ListPage, Undecodable

MAX_OBSERVATIONS = 20_000
"""The limit for each query kind. The oldest observations are dropped first."""
MAX_TOMBSTONES = 20_000
"""This many deleted UIDs are remembered, so that a late event cannot bring an object back."""
APPLY_BATCH, SCAN_BATCH = 250, 10_000
"""How many objects are applied or scanned before other tasks may run: a few milliseconds of
work.
"""
RENEWAL_BURST_S = 1.0
"""A resumed watch delivers the missed renewals of a Lease within this time. Karpenter renews its
Lease every two seconds.
"""

Listener = Callable[[str, Any | None, Any | None], None]
"""Called with (kind, old object, new object) after every change.

The kind and objects are those of the view: a Machine is reported as a NodeClaim.
"""


def resource_version(obj: Object) -> int:
    return _parse_version(obj.metadata.resource_version)


class Store(View):
    """The mutable View. Only informers, the interpreter and the loop write to it."""

    def __init__(
        self, settings: Settings = Settings(), identity: OperatorIdentity = OperatorIdentity()
    ) -> None:
        super().__init__(settings, identity)
        self.prepare_pool: Callable[[NodePool], NodePool] | None = None
        """If set, it converts each NodePool before it is stored, and must accept its own result."""
        self.prepare_object: Callable[[Any], Any] | None = None
        """If set, it converts each object of any kind as it arrives."""
        self._device_tracker = DeviceTracker(self)
        self._listeners: list[Listener] = []
        self._observation_listeners: list[Callable[[QueryKind, str], None]] = []
        self._tombstones: OrderedDict[str, float] = OrderedDict()
        self._undecodable_at: dict[str, dict[Key, float]] = by_kind(dict)
        self._touched: dict[str, set[Key | str]] = {}
        """For each kind being listed: the keys and UIDs read or written since the list began."""
        self._listed: dict[str, set[Key]] = {}
        """For each kind whose list is being applied: the keys that are done so far."""

    def subscribe(self, listener: Listener) -> None:
        self._listeners.append(listener)

    def subscribe_observations(self, listener: Callable[[QueryKind, str], None]) -> None:
        self._observation_listeners.append(listener)

    # Called by informers.

    def begin_list(self, resource: Resource[Any]) -> None:
        self._touched[resource.kind] = set()
        self._listed.pop(resource.kind, None)

    def replace_steps(
        self,
        resource: Resource[Any],
        objects: Sequence[Any],
        version: str,
        undecodable: Sequence[Undecodable] = (),
    ) -> Iterator[None]:
        """Apply a complete list as of ``version``, removing unlisted objects that are not newer.

        Yields after each batch, so that other tasks can run. They see a mix of old and new state,
        as they would with watch events.
        """
        kind = resource.kind
        as_of = _parse_version(version) or math.inf
        self._replace_undecodable(resource, undecodable, as_of)
        listed = self._listed[kind] = {item.ref.key for item in undecodable}
        for count, obj in enumerate(objects, start=1):
            key = obj.key
            if self._is_superseded(kind, key, obj.uid):
                self._force_put(kind, key, obj)
            else:
                self.put(resource, obj)
            listed.add(key)
            if count % APPLY_BATCH == 0:
                yield
        yield from self._remove_unlisted(kind, listed, as_of)
        self._touched.pop(kind, None)
        del self._listed[kind]

    def _replace_undecodable(
        self, resource: Resource[Any], undecodable: Sequence[Undecodable], as_of: float
    ) -> None:
        kind = resource.kind
        by_key = {item.ref.key: item for item in undecodable}
        for key in sorted(self._undecodable[kind].keys() - by_key.keys()):
            if self._undecodable_at[kind][key] <= as_of or self._is_superseded(kind, key):
                self._clear_undecodable(kind, key)
        for key, item in by_key.items():
            if self._is_superseded(kind, key, item.ref.uid):
                self._set_undecodable(kind, item)
            else:
                self.mark_undecodable(resource, item)

    def _remove_unlisted(self, kind: str, listed: set[Key], as_of: float) -> Iterator[None]:
        table = self._objects[kind]
        unlisted = []
        for count, key in enumerate(list(table), start=1):
            if key not in listed:
                unlisted.append(key)
            if count % SCAN_BATCH == 0:
                yield
        for count, key in enumerate(sorted(unlisted), start=1):
            old = table.get(key)
            if old is not None and self._predates_list(kind, old, as_of):
                self._remove(kind, old, as_of)
                listed.add(key)
            if count % APPLY_BATCH == 0:
                yield

    def put(self, resource: Resource[Any], obj: Any) -> None:
        """Add or update an object, unless the update is stale or the object was deleted."""
        kind, key = resource.kind, obj.key
        old = self._objects[kind].get(key)
        version = resource_version(obj) or math.inf
        if not self._is_stale(obj.metadata.uid, version, old):
            self._upsert(kind, key, old, obj, version)

    def _force_put(self, kind: str, key: Key, obj: Any) -> None:
        """Store an object regardless of versions, unless it equals the cached one.

        A restored server reuses versions, so one version may have two different contents.
        """
        old = self._objects[kind].get(key)
        if old is not None and old == to_core(obj):
            self._tombstones.pop(obj.uid, None)
        else:
            self._upsert(kind, key, old, obj, resource_version(obj) or math.inf)

    def _upsert(self, kind: str, key: Key, old: Any | None, obj: Any, version: float) -> None:
        obj, uid = to_core(obj), obj.metadata.uid
        self._tombstones.pop(uid, None)
        if old is not None and old.metadata.uid != uid:
            # The name was reused, so the old object is gone even without a DELETED event.
            self._remove(kind, old, math.inf)
            old = None
        if self._undecodable_at[kind].get(key, math.inf) <= version:
            self._clear_undecodable(kind, key)
        if self.prepare_object is not None:
            obj = self.prepare_object(obj)
        if self.prepare_pool is not None and kind == NODE_POOLS.kind:
            obj = self.prepare_pool(obj)
        obj = self._device_tracker.prepare(kind, obj)
        self._set(kind, key, old, obj)
        self._notify(kind, old, obj)
        self._update_devices(kind, old, obj)

    def _update_devices(self, kind: str, old: Any | None, new: Any | None) -> None:
        for before, after in self._device_tracker.list_updates(kind, old, new):
            dependent_kind = KIND_BY_TYPE[type(after)]
            self._set(dependent_kind, after.key, before, after)
            self._notify(dependent_kind, before, after)

    def prepare_pools(self) -> None:
        """Convert the stored NodePools again, after an input of ``prepare_pool`` has changed."""
        for old in self.sorted(NODE_POOLS):
            if self.prepare_pool is not None and (new := self.prepare_pool(old)) != old:
                self._set(NODE_POOLS.kind, old.key, old, new)
                self._notify(NODE_POOLS.kind, old, new)

    def drop(self, resource: Resource[Any], obj: Any) -> None:
        """Apply a deletion; a newer object of the same name stays."""
        self._apply_deletion(resource.kind, obj.key, obj.uid, resource_version(obj) or math.inf)

    def mark_undecodable(self, resource: Resource[Any], undecodable: Undecodable) -> None:
        """Record a decode failure, keeping the last decodable version of the object.

        Dropping it would be worse: the instance of an undecodable NodeClaim would look like an
        orphan. Only a deletion with its UID removes it.
        """
        kind, ref = resource.kind, undecodable.ref
        version = _parse_version(undecodable.resource_version) or math.inf
        if undecodable.is_deleted and ref.uid:
            self._apply_deletion(kind, ref.key, ref.uid, version)
            return
        if not self._is_stale(ref.uid, version, self._objects[kind].get(ref.key)):
            self._set_undecodable(kind, undecodable)

    def _set_undecodable(self, kind: str, undecodable: Undecodable) -> None:
        ref, version = undecodable.ref, _parse_version(undecodable.resource_version) or math.inf
        cached = self._objects[kind].get(ref.key)
        self._tombstones.pop(ref.uid, None)
        if cached is not None and cached.uid == ref.uid and resource_version(cached) == version:
            return
        if cached is not None and ref.uid not in {"", cached.uid}:
            self._remove(kind, cached, math.inf)
            cached = None
        self._undecodable_at[kind][ref.key] = version
        failure = DecodeFailure(undecodable.problem, undecodable.node)
        if self._undecodable[kind].get(ref.key) == failure:
            return
        self._undecodable[kind][ref.key] = failure
        self.version += 1
        if cached is not None:
            self._notify(kind, cached, cached)

    # Called by the interpreter.

    def ingest(self, kind: str, body: JSON) -> Object | None:
        """Store the response to a write or a live read, and return it unless it is undecodable."""
        resource = KINDS[kind]
        try:
            obj = _decode(body, resource.type)
        except msgspec.ValidationError as error:
            undecodable = to_undecodable(kind, body, error)
            self._mark_touched(kind, undecodable.ref.key, undecodable.ref.uid)
            self.mark_undecodable(resource, undecodable)
            return None
        is_superseded = self._is_superseded(kind, obj.key, obj.uid)
        self._mark_touched(kind, obj.key, obj.uid)
        if is_superseded:
            # The cached object predates the running list, so its version cannot be trusted. This
            # response is newer in any case.
            self._force_put(kind, obj.key, obj)
        else:
            self.put(resource, obj)
        meta = obj.metadata
        # A pod stays for its grace period. Any other object without finalizers is gone at once, and
        # the response shows its last state.
        has_grace = kind == "Pod" and meta.deletion_grace_period_seconds != 0
        if meta.is_deleting and not meta.finalizers and not has_grace and kind != "Namespace":
            self.forget(kind, obj.key, obj.uid)
        converted: Object = to_core(obj)
        return converted

    def ingest_node_pods(self, node: str, page: ListPage[Any]) -> None:
        """Store a live list of a node's pods, and remove the node's cached pods that are not in it.

        The server filtered by ``spec.nodeName``, so undecodable items are on the node too.
        """
        as_of = _parse_version(page.resource_version) or math.inf
        on_node = tuple(msgspec.structs.replace(item, node=node) for item in page.undecodable)
        self.ingest_page(PODS, msgspec.structs.replace(page, undecodable=on_node))
        listed = {item.ref.key for item in page.undecodable} | {pod.key for pod in page.items}
        for pod in self.pods_on(node):
            if pod.key not in listed and resource_version(pod) <= as_of:
                self.forget("Pod", pod.key, pod.uid)
        for key, _ in self.unreadable_pods_on(node):
            if key not in listed and self._undecodable_at["Pod"][key] <= as_of:
                self._mark_touched("Pod", key, "")
                self._clear_undecodable("Pod", key)

    def ingest_page(self, resource: Resource[Any], page: ListPage[Any]) -> None:
        """Store one page of a live list, without removing anything."""
        for item in page.undecodable:
            self._mark_touched(resource.kind, item.ref.key, item.ref.uid)
            self.mark_undecodable(resource, item)
        for obj in page.items:
            self._mark_touched(resource.kind, obj.key, obj.uid)
            self.put(resource, obj)

    def forget(self, kind: str, key: Key, uid: str) -> None:
        """Remove the object with this UID after the server reported it missing.

        Without a UID nothing is removed, since the name may have been reused after the request.
        """
        cached = self._objects[kind].get(key)
        self._mark_touched(kind, key, uid)
        if cached is not None and cached.uid == uid:
            self._remove(kind, cached, math.inf)
        else:
            self._add_tombstone(uid, math.inf)

    def record(self, kind: QueryKind, subject: str, new: Observation[Any]) -> None:
        by_subject = self._observations[kind]
        earlier = by_subject.pop(subject, None)
        new = new.after_failure(earlier)
        by_subject[subject] = new.with_previous(earlier) if kind is QueryKind.SELECTION else new
        while len(by_subject) > MAX_OBSERVATIONS:
            del by_subject[next(iter(by_subject))]
        for listener in self._observation_listeners:
            listener(kind, subject)

    def forget_observation(self, query_kind: QueryKind, subject: str) -> None:
        self._observations[query_kind].pop(subject, None)

    def forget_observations(self) -> None:
        """Drop the observations that are only a cache. No query could restore past evictions."""
        evictions = (QueryKind.EVICTED_PODS, QueryKind.ADMITTED_EVICTION, QueryKind.OWNER_COUNT)
        kept = {kind: self._observations[kind] for kind in (*evictions, QueryKind.MOVE)}
        self._observations.clear()
        self._observations.update(kept)

    def record_renewal(self, old: Lease | None, new: Lease | None, now_s: float) -> None:
        """Note when a Lease appeared or was renewed. Unlike an observation, this is never dropped
        while the Lease exists, since no query could restore it.
        """
        if new is not None and (old is None or old.spec.renew_time != new.spec.renew_time):
            before, after = old and old.spec.renew_time, new.spec.renew_time
            has_advanced = bool(before and after and after > before)
            is_prompt = has_advanced and self._is_watch_current(new.key, now_s)
            self._renewals[new.key] = LeaseRenewal(now_s, is_prompt)
        elif new is None and old is not None:
            self._renewals.pop(old.key, None)

    def _is_watch_current(self, lease: Key, now_s: float) -> bool:
        """After an outage, a watch first delivers the renewals that it has missed, all at once.

        Any failed Lease request may mean an outage, so the next renewal is judged by renewTime.
        """
        previous = self._renewals.get(lease)
        if previous is None or previous.seen_at <= self.lease_request_failed_at:
            return False
        return previous.is_prompt or now_s - previous.seen_at >= RENEWAL_BURST_S

    def configure(self, settings: Settings) -> None:
        self.settings = settings
        self.version += 1

    def _mark_touched(self, kind: str, key: Key, uid: str) -> None:
        if (touched := self._touched.get(kind)) is not None:
            touched.update((key, uid) if uid else (key,))

    def _is_superseded(self, kind: str, key: Key, uid: str = "") -> bool:
        """Return whether a running list overrides the cached object, whatever their versions."""
        touched = self._touched.get(kind)
        if touched is None or key in touched or uid in touched:
            return False
        return key not in self._listed.get(kind, ())

    def _predates_list(self, kind: str, obj: Any, as_of: float) -> bool:
        """Return whether a list as of this version would include the object if it still existed."""
        return resource_version(obj) <= as_of or self._is_superseded(kind, obj.key, obj.uid)

    def _is_stale(self, uid: str, version: float, cached: Any | None) -> bool:
        if version <= self._tombstones.get(uid, -1):
            return True
        return cached is not None and version <= resource_version(cached)

    def _apply_deletion(self, kind: str, key: Key, uid: str, version: float) -> None:
        if self._undecodable_at[kind].get(key, math.inf) <= version:
            self._clear_undecodable(kind, key)
        cached = self._objects[kind].get(key)
        if cached is None or cached.uid != uid:
            self._add_tombstone(uid, version)
        elif resource_version(cached) <= version:
            self._remove(kind, cached, version)

    def _remove(self, kind: str, cached: Any, version: float) -> None:
        self._add_tombstone(cached.uid, version)
        self._clear_undecodable(kind, cached.key)
        self._drop(kind, cached.key)
        self._notify(kind, cached, None)
        self._update_devices(kind, cached, None)

    def _add_tombstone(self, uid: str, version: float) -> None:
        """Ignore updates for this UID up to ``version``.

        Newer ones are accepted, since a filtered watch reports an object that leaves the selection
        as deleted.
        """
        if not uid:
            return
        self._tombstones[uid] = max(version, self._tombstones.pop(uid, version))
        while len(self._tombstones) > MAX_TOMBSTONES:
            self._tombstones.popitem(last=False)

    def _clear_undecodable(self, kind: str, key: Key) -> None:
        self._undecodable_at[kind].pop(key, None)
        if self._undecodable[kind].pop(key, None) is not None:
            self.version += 1

    def _notify(self, kind: str, old: Any | None, new: Any | None) -> None:
        for listener in self._listeners:
            listener(stored_kind(kind), old, new)


def _parse_version(text: str) -> int:
    return int(text) if text.isascii() and text.isdigit() else 0


def _decode(body: JSON, target_type: type[Any]) -> Any:
    """Decode an object. Nulls are rare, so they are stripped only if the first attempt fails."""
    try:
        return with_unknown_fields(msgspec.convert(body, target_type), body)
    except msgspec.ValidationError:
        return with_unknown_fields(msgspec.convert(without_nulls(body), target_type), body)
