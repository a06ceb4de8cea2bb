"""The garbage collector: deletes objects whose owners are gone.

As in kube-controller-manager, it is an API client with an ownership graph by UID and one worker. An
object with no remaining owner is deleted, and a dangling reference next to a live one is removed.
Foreground deletion waits for blocking dependents; orphan deletion first removes the dependents'
references.

The graph can be stale, so each action is decided on a live read and carries the UID.
"""

import asyncio
from collections import deque
from collections.abc import Iterable, Iterator, Sequence
from typing import Any

from unmoor.model.core.meta import JSON, Ref
from unmoor.model.kinds import CUSTOM_OWNER_RESOURCES, EVENTS, Resource
from unmoor.runtime.cache.informer import Informer
from unmoor.runtime.ports import Api, ApiError, Clock, DeleteOptions, PortError, Undecodable
from unmoor.sim.controller import NOT_FOUND

FOREGROUND = "foregroundDeletion"
ORPHAN = "orphan"
RETRY_AFTER_S = 0.5
"""Pause after a failure; the item is then retried at the back of the queue."""


class _GraphNode:
    """An object in the graph. ``owners`` maps each owner UID to blockOwnerDeletion."""

    __slots__ = ("finalizers", "is_deleting", "owners", "ref", "references")

    def __init__(self, ref: Ref, meta: JSON) -> None:
        self.ref = ref
        self.references: list[JSON] = meta.get("ownerReferences") or []
        self.finalizers: list[str] = meta.get("finalizers") or []
        self.is_deleting = "deletionTimestamp" in meta
        self.owners = {
            str(owner["uid"]): bool(owner.get("blockOwnerDeletion")) for owner in self.references
        }

    @property
    def is_deleting_dependents(self) -> bool:
        return self.is_deleting and FOREGROUND in self.finalizers

    @property
    def is_orphaning(self) -> bool:
        return self.is_deleting and ORPHAN in self.finalizers


class GarbageCollector:
    """Deletes objects whose owners are gone. Run it as a task; API errors are retried, never
    raised.
    """

    def __init__(self, api: Api, clock: Clock, *, resources: Iterable[Resource[Any]]) -> None:
        """Watch these kinds, except Events. Owners of other kinds count as present.

        That includes custom owners such as Argo's Rollouts, which a dump may lack.
        """
        self._api = api
        self._clock = clock
        skipped = {resource.kind for resource in (EVENTS, *CUSTOM_OWNER_RESOURCES)}
        resources = [resource for resource in resources if resource.kind not in skipped]
        self._resources = [resource.raw() for resource in resources]
        self._kinds = {(resource.group, resource.kind): resource for resource in resources}
        self._items: dict[str, _GraphNode] = {}
        self._dependents: dict[str, dict[str, None]] = {}
        self._queue: deque[str] = deque()
        self._queued: set[str] = set()
        self._work = asyncio.Event()
        self._informer = Informer(api, self, clock, jitter=lambda: 1.0)

    async def run(self) -> None:
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._informer.run(self._resources))
            tasks.create_task(self._run_worker())

    # Graph maintenance (the informer's Sink).

    def begin_list(self, resource: Resource[Any]) -> None:
        """Do nothing: only the informer writes to the graph."""

    def replace_steps(
        self,
        resource: Resource[Any],
        objects: Sequence[Any],
        version: str,  # noqa: ARG002
        undecodable: Sequence[Undecodable] = (),  # noqa: ARG002  # raw JSON always decodes
    ) -> Iterator[None]:
        """Replace all objects of one kind in a single step."""
        listed_uids = {obj["metadata"]["uid"] for obj in objects}
        gone = [
            item.ref.uid
            for item in self._items.values()
            if item.ref.kind == resource.kind and item.ref.uid not in listed_uids
        ]
        for obj in objects:
            self.put(resource, obj)
        for uid in gone:
            self._remove(uid)
        yield from ()

    def put(self, resource: Resource[Any], obj: Any) -> None:
        meta = obj["metadata"]
        uid = meta["uid"]
        old = self._items.get(uid)
        if old is not None and _is_unchanged(old, meta):
            return
        ref = resource.ref(meta["name"], meta.get("namespace", ""), uid)
        new = self._items[uid] = _GraphNode(ref, meta)
        old_owners = old.owners if old is not None else {}
        for owner in old_owners:
            if owner not in new.owners:
                self._remove_edge(owner, uid)
        for owner in new.owners:
            self._dependents.setdefault(owner, {})[uid] = None
        self._enqueue_affected(old, new)

    def drop(self, resource: Resource[Any], obj: Any) -> None:  # noqa: ARG002
        self._remove(obj["metadata"]["uid"])

    def mark_undecodable(self, resource: Resource[Any], undecodable: Undecodable) -> None:
        """Do nothing: raw JSON always decodes."""

    def _enqueue_affected(self, old: _GraphNode | None, new: _GraphNode) -> None:
        if new.is_deleting_dependents or new.is_orphaning:
            self._enqueue(new.ref.uid)
        if new.is_deleting_dependents and not (old is not None and old.is_deleting_dependents):
            for dependent in self._dependents.get(new.ref.uid, ()):
                self._enqueue(dependent)
        owners = (self._items.get(owner) for owner in new.owners)
        if any(owner is None or owner.is_deleting_dependents for owner in owners):
            self._enqueue(new.ref.uid)
        if old is not None:
            self._enqueue_waiting_owners(old.owners)

    def _enqueue_waiting_owners(self, owners: Iterable[str]) -> None:
        """Requeue owners in foreground deletion, which may have lost a blocking dependent."""
        for uid in owners:
            owner = self._items.get(uid)
            if owner is not None and owner.is_deleting_dependents:
                self._enqueue(uid)

    def _remove(self, uid: str) -> None:
        item = self._items.pop(uid, None)
        for dependent in self._dependents.get(uid, ()):
            self._enqueue(dependent)
        if item is not None:
            for owner in item.owners:
                self._remove_edge(owner, uid)
            self._enqueue_waiting_owners(item.owners)

    def _remove_edge(self, owner: str, uid: str) -> None:
        dependents = self._dependents.get(owner)
        if dependents is not None:
            dependents.pop(uid, None)
            if not dependents:
                del self._dependents[owner]

    # The worker.

    def _enqueue(self, uid: str) -> None:
        if uid not in self._queued:
            self._queued.add(uid)
            self._queue.append(uid)
            self._work.set()

    async def _run_worker(self) -> None:
        await self._informer.wait_synced()
        while True:
            while self._queue:
                uid = self._queue.popleft()
                self._queued.discard(uid)
                try:
                    await self._process_item(uid)
                except PortError as error:
                    if isinstance(error, ApiError) and error.code == NOT_FOUND:
                        continue
                    await self._clock.sleep(RETRY_AFTER_S)
                    self._enqueue(uid)
            self._work.clear()
            await self._work.wait()

    async def _process_item(self, uid: str) -> None:
        item = self._items.get(uid)
        if item is None:
            return
        if item.is_orphaning:
            await self._orphan(item)
        elif item.is_deleting_dependents:
            await self._wait_for_dependents(item)
        elif item.owners and not item.is_deleting:
            await self._attempt_to_delete(item)

    async def _attempt_to_delete(self, item: _GraphNode) -> None:
        """Delete an object with no live owner, or remove its dangling references."""
        latest = await self._get_latest(item)
        references = latest["metadata"].get("ownerReferences") or []
        if not references:
            return
        waiting, dangling, solid = [], [], []
        for reference in references:
            owner = await self._resolve_owner(item, reference)
            if owner is None:
                dangling.append(reference)
            elif owner.is_deleting_dependents:
                waiting.append(reference)
            else:
                solid.append(reference)
        if solid:
            if waiting or dangling:
                await self._set_owners(latest, item, solid)
            return
        options = DeleteOptions(uid=item.ref.uid, propagation="Background")
        finalizers = latest["metadata"].get("finalizers") or ()
        if ORPHAN in finalizers:
            options = DeleteOptions(uid=item.ref.uid, propagation="Orphan")
        elif FOREGROUND in finalizers or (waiting and self._dependents.get(item.ref.uid)):
            options = DeleteOptions(uid=item.ref.uid, propagation="Foreground")
        await self._api.delete(item.ref, options)

    async def _resolve_owner(self, item: _GraphNode, reference: JSON) -> _GraphNode | None:
        """Look the owner up in the graph, then on the server, or return None if it is gone."""
        cached = self._items.get(reference["uid"])
        if cached is not None:
            return cached
        group = reference["apiVersion"].rpartition("/")[0]
        resource = self._kinds.get((group, reference["kind"]))
        if resource is None:
            return _GraphNode(item.ref, {})
        namespace = item.ref.namespace if resource.is_namespaced else ""
        ref = resource.ref(reference["name"], namespace, reference["uid"])
        try:
            owner = await self._api.get(ref)
        except ApiError as error:
            if error.code == NOT_FOUND:
                return None
            raise
        return _GraphNode(ref, owner["metadata"]) if owner["metadata"]["uid"] == ref.uid else None

    async def _wait_for_dependents(self, item: _GraphNode) -> None:
        blocking = [
            dependent
            for dependent in self._dependents.get(item.ref.uid, ())
            if self._items[dependent].owners[item.ref.uid]
        ]
        if not blocking:
            await self._remove_finalizer(item, FOREGROUND)
            return
        for uid in blocking:
            if not self._items[uid].is_deleting:
                self._enqueue(uid)

    async def _orphan(self, item: _GraphNode) -> None:
        for uid in list(self._dependents.get(item.ref.uid, ())):
            dependent = self._items.get(uid)
            if dependent is None:
                continue
            try:
                latest = await self._get_latest(dependent)
                references = latest["metadata"].get("ownerReferences") or []
                kept = [reference for reference in references if reference["uid"] != item.ref.uid]
                if len(kept) < len(references):
                    await self._set_owners(latest, dependent, kept)
            except ApiError as error:
                if error.code != NOT_FOUND:
                    raise
        await self._remove_finalizer(item, ORPHAN)

    async def _get_latest(self, item: _GraphNode) -> JSON:
        latest = await self._api.get(item.ref)
        if latest["metadata"]["uid"] != item.ref.uid:
            raise ApiError(NOT_FOUND, "NotFound", f"{item.ref} was recreated with a different UID")
        return latest

    async def _set_owners(self, latest: JSON, item: _GraphNode, kept: list[JSON]) -> None:
        await self._patch(latest, item, {"ownerReferences": kept or None})

    async def _remove_finalizer(self, item: _GraphNode, finalizer: str) -> None:
        latest = await self._get_latest(item)
        finalizers = latest["metadata"].get("finalizers") or []
        if finalizer in finalizers:
            kept = [name for name in finalizers if name != finalizer]
            await self._patch(latest, item, {"finalizers": kept or None})

    async def _patch(self, latest: JSON, item: _GraphNode, fields: JSON) -> None:
        version = latest["metadata"]["resourceVersion"]
        await self._api.patch(item.ref, {"metadata": {**fields, "resourceVersion": version}})


def _is_unchanged(item: _GraphNode, meta: JSON) -> bool:
    """Return whether the update changes nothing that the graph tracks, as is true of most
    updates.
    """
    references = meta.get("ownerReferences") or ()
    finalizers = meta.get("finalizers") or ()
    return (
        item.is_deleting == ("deletionTimestamp" in meta)
        and (item.references is references or item.references == list(references))
        and (item.finalizers is finalizers or item.finalizers == list(finalizers))
    )
