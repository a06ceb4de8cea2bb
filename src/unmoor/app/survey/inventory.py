"""The objects of a cluster as they were read, each once, with where each came from.

Must not: convert an object, or raise because of one.
"""

from __future__ import annotations

import re
import uuid
from collections import Counter
from collections.abc import Callable, Iterator
from datetime import datetime
from typing import Any, NamedTuple, TypeVar

import msgspec

from unmoor.app.survey import v1
from unmoor.app.survey.result import LeftOut
from unmoor.kube.codec import Codec
from unmoor.model import kinds, names, settings
from unmoor.model.base import Key, Object, Ref, with_meta
from unmoor.model.kinds import Resource
from unmoor.model.validation import cut
from unmoor.runtime.ports import Broken
from unmoor.runtime.store import version_of

T = TypeVar("T", bound=Object)

READ: dict[str, Resource[Any]] = {
    one.kind: one
    for one in (*kinds.KINDS.values(), *v1.RESOURCES)
    if one not in (kinds.EVENTS, kinds.REVISIONS)
}
"""The kinds that are read, by name."""
UNDECODABLE = (msgspec.DecodeError, UnicodeDecodeError, RecursionError)
AUTOSCALER_STATUS = "cluster-autoscaler-status"
PROGRESS_OBJECTS = 2_000
PLAUSIBLE_YEARS = range(2000, 2200)
"""A time outside these is a placeholder, and does not date a dump."""
_KIND_OF = {one.type: kind for kind, one in READ.items()}
_IN_PLACE_OF_OBJECTS = {"Status", "Table", "List", *(f"{kind}List" for kind in READ)}
"""An error of the API server, or a list inside a list: what it stands for is missing."""
_TIMES = ("start_time", "last_pod_event_time", "finished_at")


class Where(NamedTuple):
    """A place in the input."""

    file: str
    position: str = ""


class TypeMeta(msgspec.Struct, frozen=True, rename="camel"):
    """What an object says it is (API reference: metav1.TypeMeta)."""

    api_version: str = ""
    kind: str = ""


_TYPE_META = msgspec.json.Decoder(TypeMeta)
_HEAD = re.compile(rb'\{\s*"apiVersion": ?"[\w./]*",\s*"kind": ?"\w+"')
"""How kubectl begins an object; matching it saves a pass over the rest."""


def resource_of(said: TypeMeta) -> Resource[Any] | None:
    """Return the kind that is meant, in any version; None for a namesake of another API group."""
    resource = READ.get(said.kind)
    if resource is None or not said.api_version:
        return resource
    group = said.api_version.rpartition("/")[0]
    return resource if resource.group == ("apps" if group == "extensions" else group) else None


def uid_for(kind: str, *key: str) -> str:
    """Return a stable uid for an object that has none."""
    return str(uuid.uuid5(uuid.NAMESPACE_OID, "/".join((kind, *key))))


class Inventory:
    """Collects objects. Of duplicates the one with the higher resourceVersion stays."""

    def __init__(
        self,
        settings_key: Key = (settings.NAMESPACE, settings.CONFIG_MAP_NAME),
        *,
        keeps_raw: bool = False,
        progress: Callable[[str], None] = lambda _: None,
    ) -> None:
        """``settings_key``: the only ConfigMap that is kept. ``progress`` is given status lines."""
        self.settings_key = settings_key
        self.progress = progress
        self.source = ""
        self.objects: dict[str, dict[Key, Any]] = {kind: {} for kind in READ}
        self.raw: dict[tuple[str, Key], msgspec.Raw] = {}
        self.broken: list[Broken] = []
        self.left_out: list[LeftOut] = []
        self.ignored: Counter[str] = Counter()
        """How many objects there were of each kind that is not read."""
        self.listed: set[str] = set()
        """Kinds that were asked for, so that having none means that there are none."""
        self.refused: dict[str, str] = {}
        """Kinds that the server did not list, and why."""
        self.autoscaler_status = ""
        """The text of cluster-autoscaler's status ConfigMap."""
        self.taken_at: datetime | None = None
        self.newest: datetime | None = None
        self._keeps_raw = keeps_raw
        self._places: dict[tuple[str, Key], Where] = {}
        self._codecs: dict[str, Codec[Any]] = {}

    def __len__(self) -> int:
        """The number of usable objects."""
        return len(self._places)

    def sorted(self, resource: Resource[T]) -> list[T]:
        """Every object of a kind, by (namespace, name)."""
        return [obj for _, obj in sorted(self.objects[resource.kind].items())]

    def lose(self, where: Where, problem: str, *, is_safe: bool = False) -> None:
        """Report a part of the input in which no object can be made out."""
        self.left_out.append(LeftOut(*where, "", problem, is_safe))

    def report(self, obj: Object, problem: str, *, is_safe: bool = True) -> None:
        """Report a problem with an object that was read."""
        kind = _KIND_OF[type(obj)]
        where = self._places.get((kind, obj.key), Where(self.source))
        named = cut(str(Ref(kind, obj.name, obj.namespace)))
        self.left_out.append(LeftOut(*where, named, problem, is_safe))

    def add(self, raw: msgspec.Raw, where: Where, default: TypeMeta = TypeMeta()) -> None:
        """Take the JSON of one object. ``default``: what its list says that its items are."""
        text = bytes(raw)
        if not text.isascii():
            # Only free text can be in a legacy encoding: names and labels are ASCII.
            text = text.decode(errors="replace").encode()
            raw = msgspec.Raw(text)
        try:
            head = _HEAD.match(text)
            said = _TYPE_META.decode(head[0] + b"}" if head else text)
        except UNDECODABLE as error:
            self.lose(where, f"not a Kubernetes object: {error}")
            return
        said = said if said.kind else default
        if not said.kind:
            self.lose(where, "not a Kubernetes object: it has no kind")
        elif said.kind in _IN_PLACE_OF_OBJECTS:
            remedy = "pass the output of `kubectl get -o json` as it is"
            self.lose(where, f"a {said.kind} in place of objects: {remedy}")
        elif (resource := resource_of(said)) is None:
            group = said.api_version.rpartition("/")[0]
            self.ignored[cut(f"{said.kind}.{group}" if group else said.kind)] += 1
        elif (obj := self._decoded(resource, text, where)) is not None:
            self._keep(resource.kind, obj, raw, where)

    def _decoded(self, resource: Resource[Any], text: bytes, where: Where) -> Object | None:
        kind = resource.kind
        if kind not in self._codecs:
            self._codecs[kind] = Codec(resource)
        obj: Object | Broken = self._codecs[kind].one(text)
        key = obj.ref.key if isinstance(obj, Broken) else obj.key
        if kind == "ConfigMap" and key != self.settings_key:
            if key[1] == AUTOSCALER_STATUS and isinstance(obj, kinds.CONFIG_MAPS.type):
                self.autoscaler_status = obj.data.get("status", "")
            return None
        if kind == "Lease" and key[0] != names.NODE_LEASES:
            return None
        if not isinstance(obj, Broken):
            obj = self._checked(resource, obj)
        if not isinstance(obj, Broken):
            return obj
        self.broken.append(obj)
        # An unreadable pod keeps its node, if it names one.
        is_safe = kind == "Pod" and bool(obj.node)
        self.left_out.append(LeftOut(*where, cut(str(obj.ref)), obj.problem, is_safe))
        return None

    def _checked(self, resource: Resource[Any], obj: Object) -> Object | Broken:
        """Make sure of what an API server guarantees and a file does not."""
        meta, times = obj.metadata, [one for one in _past_times(obj) if one]
        problem = "" if meta.name else "it has no metadata.name"
        for one in (*times, meta.deletion_timestamp):
            if one is not None and one.tzinfo is None:
                problem = f"the time {one.isoformat()} has no zone: end it with Z"
        if problem:
            node = getattr(getattr(obj, "spec", None), "node_name", "")
            ref = resource.ref(meta.name, meta.namespace, meta.uid)
            return Broken(ref, meta.resource_version, problem, node=node)
        if times and (newest := max(times)).year in PLAUSIBLE_YEARS:
            self.newest = max(self.newest or newest, newest)
        namespace = (meta.namespace or "default") if resource.is_namespaced else ""
        if meta.uid and namespace == meta.namespace:
            return obj
        uid = meta.uid or uid_for(resource.kind, namespace, meta.name)
        return with_meta(obj, namespace=namespace, uid=uid)

    def _keep(self, kind: str, obj: Object, raw: msgspec.Raw, where: Where) -> None:
        key = obj.key
        if (old := self.objects[kind].get(key)) is not None:
            used, unused = where, self._places[kind, key]
            if is_older := version_of(obj) < version_of(old):
                used, unused = unused, used
            problem = f"a duplicate; the one in {' '.join(used).strip()} is used"
            self.left_out.append(LeftOut(*unused, str(Ref(kind, obj.name, obj.namespace)), problem))
            if is_older:
                return
        self.objects[kind][key] = obj
        self._places[kind, key] = where
        if self._keeps_raw:
            self.raw[kind, key] = raw
        if len(self) % PROGRESS_OBJECTS == 0:
            self.progress(f"reading {where.file}: {len(self):,} objects")


def _past_times(obj: Object) -> Iterator[datetime | None]:
    """Times at which something happened; a deletionTimestamp may lie ahead."""
    yield obj.metadata.creation_timestamp
    status = getattr(obj, "status", None)
    if status is None:
        yield getattr(getattr(obj, "spec", None), "renew_time", None)
        return
    for name in _TIMES:
        yield getattr(status, name, None)
    for condition in getattr(status, "conditions", ()):
        yield getattr(condition, "last_transition_time", None)
