"""A minimal API server with scripted faults for each verb.

It supports only resourceVersions, UIDs, preconditions, finalizers, paging and watches with history.
``inject`` queues faults for the next calls of a verb.
"""

import asyncio
from collections import defaultdict, deque
from collections.abc import AsyncIterator
from typing import Any

import msgspec

from unmoor.model.core.meta import JSON, Key, Ref
from unmoor.model.kinds import KINDS, Resource
from unmoor.runtime.ports import (
    ALL,
    ApiError,
    Bookmark,
    DeleteOptions,
    ListPage,
    ObjectChange,
    PatchType,
    PortError,
    Query,
    Undecodable,
    Unreachable,
    WatchEvent,
)
from unmoor.sim.virtual_time import VirtualLoop

STAMP = "2026-01-05T08:00:00Z"


async def advance_time(delay_s: float) -> None:
    """Advance virtual time; fails on a real event loop."""
    assert isinstance(asyncio.get_running_loop(), VirtualLoop)
    await asyncio.sleep(delay_s)


class LostResponse(msgspec.Struct, frozen=True):
    """The request is executed, and its response is lost."""


class SlowRequest(msgspec.Struct, frozen=True):
    """The request is executed after ``delay_s`` seconds."""

    delay_s: float


class SlowResponse(msgspec.Struct, frozen=True):
    """The request is executed at once, and its response is delayed by ``delay_s`` seconds."""

    delay_s: float


class WatchCut(msgspec.Struct, frozen=True):
    """Ends a watch after ``after`` events, with ``error`` or cleanly."""

    after: int = 0
    error: Any = None
    after_s: float = 0.0


Fault = PortError | LostResponse | SlowRequest | SlowResponse | WatchCut | Exception | None


def api_error(code: int, reason: str = "", message: str = "no", **extra: Any) -> ApiError:
    return ApiError(code, reason, message, **extra)


def expired_error() -> ApiError:
    return api_error(410, "Expired", "too old resource version")


class ScriptedApi:
    """``calls`` records (time, verb, target) of every call."""

    def __init__(self) -> None:
        self.version = 100
        self.objects: dict[str, dict[Key, JSON]] = defaultdict(dict)
        self.history: list[tuple[int, str, WatchEvent[JSON]]] = []
        self.oldest = 0
        self.calls: list[tuple[float, str, str]] = []
        self.unreadable: set[tuple[str, Key]] = set()
        self.hides_uids = False
        self.repeats_pages = 0
        """How many times the second page of a list repeats the first one's token."""
        self.mixes_pages = 0
        """How many times a page has a later version than the previous one."""
        self._faults: dict[str, deque[Fault]] = defaultdict(deque)
        self._pages: dict[str, tuple[list[JSON], int]] = {}
        self._changed = asyncio.Event()
        self._uids = 0

    # Test controls.

    def inject(self, verb: str, *faults: Fault) -> None:
        """Queue faults for the next calls of a verb; None lets a call succeed."""
        self._faults[verb] += faults

    def clear_faults(self) -> None:
        self._faults.clear()

    def put(self, kind: str, name: str, namespace: str = "", /, **fields: Any) -> JSON:
        """Write an object as another client; ``meta`` is merged into its metadata."""
        stored = self.objects[kind].get((namespace, name))
        self.version += 1
        meta = {"name": name, "namespace": namespace, **fields.pop("meta", {})}
        if stored is None:
            self._uids += 1
            meta = {"uid": f"uid-{self._uids}", **meta}
        else:
            meta = {**stored["metadata"], **meta}
        meta["resourceVersion"] = str(self.version)
        body = {**(stored or {}), "kind": kind, **fields, "metadata": meta}
        self.objects[kind][namespace, name] = body
        self._record_change("ADDED" if stored is None else "MODIFIED", kind, body)
        return body

    def remove(self, kind: str, name: str, namespace: str = "") -> JSON:
        """Delete an object as another client."""
        self.version += 1
        body = self.objects[kind].pop((namespace, name))
        body = {**body, "metadata": {**body["metadata"], "resourceVersion": str(self.version)}}
        self._record_change("DELETED", kind, body)
        return body

    def bookmark(self, kind: str) -> None:
        """Advance the version, as writes to other kinds would, and send a bookmark."""
        self.version += 10
        self._append(kind, Bookmark(str(self.version)))

    def compact(self) -> None:
        """Expire all earlier watch versions and continue tokens."""
        self.oldest = self.version
        self.history.clear()
        self._pages.clear()
        self._wake()

    def restore(self, nodes: dict[Key, JSON]) -> None:
        """Restore the nodes from a backup, which moves the version back."""
        self.objects["Node"] = dict(nodes)
        self.version = max(int(body["metadata"]["resourceVersion"]) for body in nodes.values())
        self.history.clear()
        self._wake()

    def _record_change(self, change: Any, kind: str, body: JSON) -> None:
        self._append(kind, ObjectChange(change, body))

    def _append(self, kind: str, event: WatchEvent[JSON]) -> None:
        self.history.append((self.version, kind, event))
        self._wake()

    def _wake(self) -> None:
        self._changed.set()
        self._changed = asyncio.Event()

    # The port.

    async def list(
        self,
        resource: Resource[Any],
        query: Query = ALL,
        *,
        limit: int = 0,
        continue_token: str = "",
    ) -> ListPage[Any]:
        await self._begin("list", resource.kind)
        if continue_token:
            if continue_token not in self._pages:
                raise expired_error()
            if self.repeats_pages:
                self.repeats_pages -= 1
                return ListPage(items=(), resource_version=str(self.version), next=continue_token)
            remaining, version = self._pages.pop(continue_token)
            if self.mixes_pages:
                self.mixes_pages -= 1
                version += 1
        else:
            stored = sorted(self.objects[resource.kind].items())
            remaining, version = [body for _, body in stored if _matches(body, query)], self.version
        page, remaining = (remaining[:limit], remaining[limit:]) if limit else (remaining, [])
        token = f"{version}/{len(remaining)}" if remaining else ""
        if remaining:
            self._pages[token] = (remaining, version)
        decoded = [self._decode(resource, body) for body in page]
        return ListPage(
            items=tuple(item for item in decoded if not isinstance(item, Undecodable)),
            undecodable=tuple(item for item in decoded if isinstance(item, Undecodable)),
            resource_version=str(version),
            next=token,
        )

    async def watch(
        self, resource: Resource[Any], query: Query = ALL, *, since: str
    ) -> AsyncIterator[WatchEvent[Any]]:
        cut = await self._begin("watch", f"{resource.kind} {since}")
        sent = 0
        position = int(since)
        while True:
            if cut is not None and sent >= cut.after:
                await asyncio.sleep(cut.after_s)
                if cut.error is not None:
                    raise cut.error
                return
            if position < self.oldest:
                raise expired_error()
            for version, kind, event in self.history:
                if kind == resource.kind and version > position and _event_matches(event, query):
                    position = version
                    sent += 1
                    yield self._event(resource, event)
                    break
            else:
                await self._changed.wait()

    async def get(self, ref: Ref) -> JSON:
        await self._begin("get", str(ref))
        return self._find(ref)

    async def create(
        self, ref: Ref, body: JSON, *, subresource: str = "", dry_run: bool = False
    ) -> JSON:
        assert not dry_run
        fault = await self._begin(subresource or "create", str(ref))
        if subresource:
            stored = self._check_preconditions(ref, body["deleteOptions"]["preconditions"]["uid"])
            stamps = {"deletionTimestamp": STAMP, "deletionGracePeriodSeconds": 30}
            self.put(ref.kind, ref.name, ref.namespace, meta={**stored["metadata"], **stamps})
            response: JSON = {"kind": "Status", "status": "Success"}
        elif ref.key in self.objects[ref.kind]:
            raise api_error(409, "AlreadyExists", f"{ref} already exists")
        else:
            response = self.put(ref.kind, ref.name, ref.namespace, **{**body, "meta": {}})
        return _respond(response, fault)

    async def replace(self, ref: Ref, body: JSON, *, subresource: str = "") -> JSON:
        raise NotImplementedError

    async def patch(
        self,
        ref: Ref,
        body: Any,
        *,
        patch_type: PatchType = "merge",
        subresource: str = "",
        dry_run: bool = False,
    ) -> JSON:
        assert patch_type == "merge"
        assert not dry_run
        fault = await self._begin("patch", f"{ref} {subresource}".strip())
        meta_patch = body.get("metadata", {})
        stored = self._check_preconditions(
            ref, meta_patch.get("uid", ""), meta_patch.get("resourceVersion", "")
        )
        merged = _merge(stored, body)
        merged["metadata"]["resourceVersion"] = stored["metadata"]["resourceVersion"]
        if merged == stored:
            return _respond(stored, fault)
        meta = merged.pop("metadata")
        response = self.put(ref.kind, ref.name, ref.namespace, **merged, meta=meta)
        if "deletionTimestamp" in meta and not meta.get("finalizers") and ref.kind != "Pod":
            response = self.remove(ref.kind, ref.name, ref.namespace)
        return _respond(response, fault)

    async def delete(self, ref: Ref, options: DeleteOptions = DeleteOptions()) -> JSON:
        fault = await self._begin("delete", str(ref))
        stored = self._check_preconditions(ref, options.uid, options.resource_version)
        if not stored["metadata"].get("finalizers"):
            self.remove(ref.kind, ref.name, ref.namespace)
            return _respond({"kind": "Status", "metadata": {}, "status": "Success"}, fault)
        meta = {**stored["metadata"], "deletionTimestamp": STAMP, "deletionGracePeriodSeconds": 0}
        return _respond(self.put(ref.kind, ref.name, ref.namespace, meta=meta), fault)

    async def _begin(self, verb: str, target: str) -> Any:
        self.calls.append((asyncio.get_running_loop().time(), verb, target))
        await asyncio.sleep(0)
        pending = self._faults[verb]
        match pending.popleft() if pending else None:
            case SlowRequest(delay_s):
                await asyncio.sleep(delay_s)
            case Exception() as error:
                raise error
            case WatchCut() | LostResponse() | SlowResponse() as fault:
                return fault
            case None:
                pass
        return None

    def _find(self, ref: Ref) -> JSON:
        stored = self.objects[ref.kind].get(ref.key)
        if stored is None:
            details = {"name": ref.name, "kind": KINDS[ref.kind].plural}
            raise api_error(404, "NotFound", f"{ref} not found", status={"details": details})
        return stored

    def _check_preconditions(self, ref: Ref, uid: str, version: str = "") -> JSON:
        stored = self._find(ref)
        if uid not in {"", stored["metadata"]["uid"]}:
            raise api_error(409, "Conflict", f"uid of {ref} is {stored['metadata']['uid']}")
        if version not in {"", stored["metadata"]["resourceVersion"]}:
            raise api_error(409, "Conflict", f"{ref} has been modified")
        return stored

    def _event(self, resource: Resource[Any], event: WatchEvent[JSON]) -> WatchEvent[Any]:
        if not isinstance(event, ObjectChange):
            return event
        decoded = self._decode(resource, event.object)
        if not isinstance(decoded, Undecodable):
            return ObjectChange(event.type, decoded)
        uid = "" if self.hides_uids else decoded.ref.uid
        ref = msgspec.structs.replace(decoded.ref, uid=uid)
        return Undecodable(ref, decoded.resource_version, decoded.problem, event.type == "DELETED")

    def _decode(self, resource: Resource[Any], body: JSON) -> Any:
        meta = body["metadata"]
        if (resource.kind, (meta["namespace"], meta["name"])) in self.unreadable:
            ref = resource.ref(meta["name"], meta["namespace"], meta["uid"])
            return Undecodable(ref, meta["resourceVersion"], "odd")
        return msgspec.convert(body, resource.type)


def _matches(body: JSON, query: Query) -> bool:
    meta = body["metadata"]
    node = (body.get("spec") or {}).get("nodeName", "")
    is_named = query.fields in {"", f"metadata.name={meta['name']}", f"spec.nodeName={node}"}
    return is_named and query.namespace in {"", meta["namespace"]}


def _event_matches(event: WatchEvent[JSON], query: Query) -> bool:
    return not isinstance(event, ObjectChange) or _matches(event.object, query)


def _respond(response: JSON, fault: Any) -> JSON:
    if isinstance(fault, LostResponse):
        raise Unreachable("the connection broke")
    return response


def _merge(old: Any, new: Any) -> Any:
    if not isinstance(new, dict):
        return new
    merged = dict(old) if isinstance(old, dict) else {}
    for name, value in new.items():
        if value is None:
            merged.pop(name, None)
        else:
            merged[name] = _merge(merged.get(name), value)
    return merged
