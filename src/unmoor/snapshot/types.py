"""The inventory of unconverted input objects, and the cluster snapshot built from it.

A bad object is reported, never raised as an error.
"""

import re
import uuid
from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from datetime import datetime
from enum import StrEnum
from typing import Any, NamedTuple

import msgspec

from unmoor.inputs import json_depth
from unmoor.inputs.files import MAX_DEPTH
from unmoor.kube.codec import Codec
from unmoor.model import karpenter_v1, kinds, names, stored_texts, usage_record
from unmoor.model.cloudprovider.types import InstanceType
from unmoor.model.cluster import ConfigMap, Event
from unmoor.model.config import settings
from unmoor.model.config.karpenter_options import KarpenterOptions, is_karpenter, read_options
from unmoor.model.core.meta import JSON, Key, Object, Ref, with_meta
from unmoor.model.core.node import Node
from unmoor.model.core.workload import Deployment
from unmoor.model.formatting import escape_unprintable, format_names
from unmoor.model.installation import Installation
from unmoor.model.karpenter.api import KarpenterApi
from unmoor.model.karpenter.ignored_fields import (
    describe_unknown_fields,
)
from unmoor.model.karpenter.node_claim import NodeClaim
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.kinds import Resource
from unmoor.model.moment import Moment, rfc3339
from unmoor.model.validation import describe_input_problem, truncate_text
from unmoor.runtime.cache.store import Store, resource_version
from unmoor.runtime.ports import Undecodable
from unmoor.snapshot.dump_time import DumpTime

MAX_SKIPPED_SHOWN = 10


class NodeAutoscaler(StrEnum):
    """The controller that manages the cluster's nodes."""

    UNMOOR = "unmoor"
    KARPENTER = "karpenter"
    CLUSTER_AUTOSCALER = "cluster-autoscaler"
    NONE = "none"


class SkippedInput(msgspec.Struct, frozen=True, rename="camel"):
    """A part of the input that was not used.

    ``position`` is like ``items[3]`` or ``line 7, column 2``, and ``object`` like
    ``pod/shop/cart-0``; either may be "". ``is_safe`` means that skipping it makes no node look
    easier to remove.
    """

    file: str
    position: str
    object: str
    problem: str
    is_safe: bool = True

    def __str__(self) -> str:
        """Return the problem and its place, without control characters."""
        text = describe_input_problem(self.file, self.position, self.object, self.problem)
        return escape_unprintable(text)


class MissingKind(msgspec.Struct, frozen=True, rename="camel"):
    """A kind that is missing from the input.

    ``why`` gives the cause or remedy, and ``hides`` what unmoor cannot see without the kind.
    ``is_safe`` means that its absence makes no node look easier to remove.
    """

    kind: str
    why: str
    hides: str
    is_safe: bool

    def __str__(self) -> str:
        return f"the input has no {self.kind} objects ({self.why}); unmoor cannot see {self.hides}"


class ClusterSnapshot(msgspec.Struct, frozen=True, kw_only=True):
    """A cluster at one point in time, ready for the disruption methods.

    ``source`` names the files or the server. ``types`` are the instance types that the store has
    recorded, and ``prices`` names their price book. If the prices are from another region than the
    cluster's, ``substitute_price_region`` names it. ``notes`` lists the assumptions that were made,
    ``price_notes`` those about prices, and ``unserved_notes`` those about pools that the controller
    would skip. ``group_notes`` say how node groups were inferred.

    ``raw`` has the JSON of each object by kind and key, if that was requested. ``unconverted`` is
    the inventory, if NodePools were converted from it. With ``is_one_namespace``, the pods appear
    to have been listed without ``-A``. With ``is_manifests``, the input has only configuration, as
    in a repository. ``record_problem`` says why the cluster's daily record could not be listed.
    ``has_controller`` says whether unmoor's Lease is held, or is None if that was not read.
    ``server_version`` is the API server's, or "" if that was not read. ``is_old_dump`` is set for a
    dump of a release before 0.7.0. ``unchecked`` names what only ``check`` and ``adopt`` lack.
    """

    store: Store
    moment: Moment
    source: str = ""
    controller: NodeAutoscaler = NodeAutoscaler.UNMOOR
    types: tuple[InstanceType, ...] = ()
    prices: str = "unknown"
    substitute_price_region: str = ""
    left_out: tuple[SkippedInput, ...] = ()
    unread: tuple[MissingKind, ...] = ()
    notes: tuple[str, ...] = ()
    price_notes: tuple[str, ...] = ()
    unserved_notes: tuple[str, ...] = ()
    group_notes: tuple[str, ...] = ()
    raw: Mapping[tuple[str, Key], msgspec.Raw] = {}
    is_one_namespace: bool = False
    is_manifests: bool = False
    unconverted: Inventory | None = None
    record_problem: str = ""
    chart_forbids_surge: bool = False
    has_controller: bool | None = None
    server_version: str = ""
    installation: Installation = Installation()
    is_old_dump: bool = False
    unchecked: tuple[str, ...] = ()

    @property
    def is_safe(self) -> bool:
        """Whether the savings are reliable: nothing that could block a command is missing."""
        if self.is_one_namespace:
            return False
        return all(gap.is_safe for gap in self.unread) and all(gap.is_safe for gap in self.left_out)

    @property
    def is_beside(self) -> bool:
        """Whether the rules of beside mode apply."""
        return self.store.identity.reports_beside

    @property
    def karpenter_pools(self) -> dict[str, NodePool]:
        """Karpenter's NodePools as they were read, by name. Standalone mode has none."""
        pools = self.unconverted.sorted(kinds.NODE_POOLS) if self.unconverted else ()
        return {pool.name: pool for pool in pools}

    @property
    def unsafe_cause(self) -> str:
        """The first reason why the input is not safe, or "".

        A damaged file comes first, since it also explains the kinds that are missing.
        """
        gaps: tuple[SkippedInput | MissingKind, ...] = (*self.left_out, *self.unread)
        fallback = "all pods are in one namespace" if self.is_one_namespace else ""
        return next((str(gap) for gap in gaps if not gap.is_safe), fallback)

    def warnings(self, *, with_skipped: bool = True) -> list[str]:
        """Return the lines to print with any result, worst first."""
        results = "savings are" if self.prices else "the result is"
        lines = [] if self.is_safe else [f"the input is incomplete, so {results} unverified"]
        worst_first = sorted(self.left_out if with_skipped else (), key=lambda gap: gap.is_safe)
        lines += map(str, worst_first[:MAX_SKIPPED_SHOWN])
        if omitted := worst_first[MAX_SKIPPED_SHOWN:]:
            lines.append(f"input problems: {len(omitted):,} more; -o json lists them")
        return [*lines, *map(str, self.unread), *self.notes]

    def summary(self) -> JSON:
        """Return everything but the objects, for ``-o json``."""
        return {
            "source": self.source,
            "at": rfc3339(self.moment.wall),
            "controller": str(self.controller),
            "prices": self.prices,
            "isSafe": self.is_safe,
            "leftOut": msgspec.to_builtins(list(self.left_out)),
            "unread": msgspec.to_builtins(list(self.unread)),
            "notes": list(self.notes),
        }


RBAC_REMEDY = stored_texts.FORBIDDEN_LIST.remedy
FORBIDDEN = str(stored_texts.FORBIDDEN_LIST)
"""The error of a list that lacks permission."""
INPUT_KINDS: dict[str, Resource[Any]] = {
    resource.kind: resource
    for resource in (
        *kinds.for_api(KarpenterApi.V1ALPHA5).values(),
        *karpenter_v1.RESOURCES,
        *kinds.REPORT_KINDS.values(),
    )
    if resource not in (kinds.EVENTS, kinds.REVISIONS)
}
"""The kinds that are read, by name."""
DECODE_ERRORS = (msgspec.DecodeError, UnicodeDecodeError, RecursionError)
AUTOSCALER_STATUS = "cluster-autoscaler-status"
PROGRESS_OBJECTS = 2_000
_KIND_BY_TYPE = {resource.type: kind for kind, resource in INPUT_KINDS.items()}
_KIND_BY_LOWER = {kind.lower(): kind for kind in INPUT_KINDS}
_NON_OBJECT_KINDS = {"Status", "Table", "List", *(f"{kind}List" for kind in INPUT_KINDS)}
"""Kinds of API errors, tables and nested lists, which mean that the actual objects are missing."""
_STATUS_TIME_FIELDS = ("start_time", "last_pod_event_time", "finished_at")


class InputLocation(NamedTuple):
    """A position in an input file."""

    file: str
    position: str = ""


class TypeMeta(msgspec.Struct, frozen=True, rename="camel"):
    """metav1.TypeMeta."""

    api_version: str = ""
    kind: str = ""


_TYPE_META = msgspec.json.Decoder(TypeMeta)
_KUBECTL_PREFIX = re.compile(rb'\{\s*"apiVersion": ?"[\w./]*",\s*"kind": ?"\w+"')
"""The start of an object in kubectl output; matching it avoids parsing the rest."""


def resolve_resource(type_meta: TypeMeta) -> Resource[Any] | None:
    """Return the resource in any version, or None for an unknown kind or another API group."""
    group = type_meta.api_version.rpartition("/")[0]
    resource = INPUT_KINDS.get(type_meta.kind) or INPUT_KINDS.get(f"{type_meta.kind}.{group}")
    if resource is None or not type_meta.api_version:
        return resource
    return resource if resource.group == ("apps" if group == "extensions" else group) else None


def make_uid(kind: str, *key: str) -> str:
    """Return a stable uid for an object that has none."""
    return str(uuid.uuid5(uuid.NAMESPACE_OID, "/".join((kind, *key))))


class Inventory:
    """Collects input objects. Of duplicates, the one from the later path wins, and within one path
    the one with the higher resourceVersion.
    """

    def __init__(
        self,
        settings_key: Key = (settings.NAMESPACE, settings.CONFIG_MAP_NAME),
        *,
        keeps_raw: bool = False,
        progress: Callable[[str], None] = lambda _: None,
    ) -> None:
        """``settings_key`` names the settings. ``progress`` receives status lines.

        Another ConfigMap is kept only if it seems to hold settings, so that it can be reported.
        """
        self.settings_key = settings_key
        self.progress = progress
        self.source = ""
        self.named_files: set[str] = set()
        """The files that the user named, unlike those found in a directory or an archive."""
        self.objects: dict[str, dict[Key, Any]] = {kind: {} for kind in INPUT_KINDS}
        self.raw: dict[tuple[str, Key], msgspec.Raw] = {}
        self.broken: list[Undecodable] = []
        self.skipped: list[SkippedInput] = []
        self.ignored: Counter[str] = Counter()
        """The number of objects of each kind that planning does not use."""
        self.listed: set[str] = set()
        """Kinds that were explicitly listed, so that having none means that none exist."""
        self.known_kinds = set(INPUT_KINDS)
        """Kinds that the input can be expected to cover. A dump lacks those that were added after
        the release that wrote it."""
        self.list_errors: dict[str, str] = {}
        """Kinds that the API server failed to list, with the reason."""
        self.autoscaler_status = ""
        """The text of cluster-autoscaler's status ConfigMap."""
        self.record_problem = ""
        self.chart_values: dict[str, Any] | None = None
        """The merged values files, if the input has any."""
        self.chart_alias = "unmoor"
        """The key of those values in an umbrella chart."""
        self.chart_forbids_surge = False
        self.karpenter_options: KarpenterOptions | None = None
        """What Karpenter's Deployment says, if the input has it."""
        self.installation = Installation()
        self.events: list[Event] = []
        """The warning events of a live cluster, if they were requested."""
        self.replaced: dict[tuple[str, Key], Any] = {}
        """The first version of each object that a later path has replaced."""
        self._from_earlier_paths: set[tuple[str, Key]] = set()
        self.taken_at: datetime | None = None
        self._time = DumpTime()
        self._assumptions: list[str] = []
        self._keeps_raw = keeps_raw
        self._claim_problems: set[str] = set()
        """The problems that were reported for one NodeClaim, and are not repeated for others."""
        self._locations: dict[tuple[str, Key], InputLocation] = {}
        self._codecs: dict[str, Codec[Any]] = {}

    def __len__(self) -> int:
        """The number of usable objects."""
        return len(self._locations)

    @property
    def newest(self) -> datetime | None:
        """The newest credible timestamp of any object."""
        return self._time.infer()

    @property
    def planning_errors(self) -> dict[str, str]:
        """The errors of the lists that a plan may need. No plan needs the webhooks."""
        return {k: error for k, error in self.list_errors.items() if k not in kinds.WEBHOOK_KINDS}

    def start_path(self) -> None:
        """Let the objects that are added from now on replace those that were added before."""
        self._from_earlier_paths = set(self._locations)

    @property
    def notes(self) -> list[str]:
        """The assumptions, and notes on the objects that a later file has changed."""
        changed: dict[str, list[str]] = {}
        for (kind, key), old in self.replaced.items():
            if old != self.objects[kind][key]:
                ref = Ref(kind, old.name, old.namespace)
                changed.setdefault(self._locations[kind, key].file, []).append(str(ref))
        return self._assumptions + [
            f"{file} replaces {format_names(refs)}, because the later --from wins"
            for file, refs in changed.items()
        ]

    def sorted[T: Object](self, resource: Resource[T]) -> list[T]:
        """Return all objects of a kind, sorted by (namespace, name)."""
        return [obj for _, obj in sorted(self.objects[resource.kind].items())]

    def assume(self, note: str) -> None:
        """Note how a part of the input was understood."""
        self._assumptions.append(note)

    def report_unusable(
        self, location: InputLocation, problem: str, *, is_safe: bool = False
    ) -> None:
        """Report a part of the input that contains no recognizable object."""
        self.skipped.append(SkippedInput(*location, "", problem, is_safe))

    def report(self, obj: Object, problem: str, *, is_safe: bool = True) -> None:
        kind = _KIND_BY_TYPE[type(obj)]
        location = self._locations.get((kind, obj.key), InputLocation(self.source))
        name = truncate_text(str(Ref(kind, obj.name, obj.namespace)))
        self.skipped.append(SkippedInput(*location, name, problem, is_safe))

    def add(
        self, raw: msgspec.Raw, location: InputLocation, default: TypeMeta = TypeMeta()
    ) -> None:
        """Add the JSON of one object. ``default`` is the item type of the enclosing list."""
        text = bytes(raw)
        if not text.isascii():
            # Only free text can be in a legacy encoding: names and labels are ASCII.
            text = text.decode(errors="replace").encode()
            raw = msgspec.Raw(text)
        try:
            head = _KUBECTL_PREFIX.match(text)
            type_meta = _TYPE_META.decode(head[0] + b"}" if head else text)
        except DECODE_ERRORS as error:
            self.report_unusable(location, f"not a Kubernetes object ({error})")
            return
        type_meta = type_meta if type_meta.kind else default
        if not type_meta.kind:
            self.report_unusable(location, "not a Kubernetes object, because it has no kind")
        elif type_meta.kind in _NON_OBJECT_KINDS:
            remedy = "pass the unmodified output of `kubectl get -o json`"
            self.report_unusable(location, f"found a {type_meta.kind} instead of objects; {remedy}")
        elif (meant := _KIND_BY_LOWER.get(type_meta.kind.strip(" .").lower())) not in {
            None,
            type_meta.kind,
        }:
            kind = truncate_text(type_meta.kind)
            self.report_unusable(location, f"unknown kind {kind!r}; did you mean {meant}?")
        elif (resource := resolve_resource(type_meta)) is None:
            group = type_meta.api_version.rpartition("/")[0]
            self.ignored[
                truncate_text(f"{type_meta.kind}.{group}" if group else type_meta.kind)
            ] += 1
        elif (obj := self._decode(resource, text, location)) is not None:
            self._store(resource.kind, obj, raw, location)
            self._report_unknown_fields(obj)
            if isinstance(obj, Node) and obj.is_ready:
                self._time.add_heartbeat(text)

    def _report_unknown_fields(self, obj: Object) -> None:
        """Report them while reading, since a dump keeps these reports but not the fields."""
        for problem in describe_unknown_fields(obj):
            if problem not in self._claim_problems or not isinstance(obj, NodeClaim):
                self.report(obj, problem)
            if isinstance(obj, NodeClaim):
                self._claim_problems.add(problem)

    def _decode(
        self, resource: Resource[Any], text: bytes, location: InputLocation
    ) -> Object | None:
        kind = resource.kind
        if kind not in self._codecs:
            self._codecs[kind] = Codec(resource)
        obj: Object | Undecodable = self._codecs[kind].decode_item(text)
        key = obj.ref.key if isinstance(obj, Undecodable) else obj.key
        if isinstance(obj, ConfigMap) and key == ("", self.settings_key[1]):
            # Kustomize and `kubectl apply -n` add the namespace later.
            obj = with_meta(obj, namespace=self.settings_key[0])
            self.assume(
                f"{location.file}: the ConfigMap {obj.name} has no namespace, so it is assumed to "
                f"be applied in {obj.namespace}"
            )
        is_record = isinstance(obj, ConfigMap) and obj.name == usage_record.CONFIG_MAP_NAME
        if kind == "ConfigMap" and not (is_record or self._may_hold_settings(key[1], obj, text)):
            if key[1] == AUTOSCALER_STATUS and isinstance(obj, ConfigMap):
                self.autoscaler_status = obj.data.get("status", "")
            return None
        if kind == "Lease" and key[0] != names.NODE_LEASES:
            return None
        if not isinstance(obj, Undecodable):
            obj = self._validate(resource, obj, text)
        if not isinstance(obj, Undecodable):
            return obj
        self.broken.append(obj)
        # An undecodable pod blocks the removal of its node, provided that it names one.
        is_safe = (kind == "Pod" and bool(obj.node)) or kind in kinds.WEBHOOK_KINDS
        self.skipped.append(
            SkippedInput(*location, truncate_text(str(obj.ref)), obj.problem, is_safe)
        )
        return None

    def _may_hold_settings(self, name: str, obj: Object | Undecodable, text: bytes) -> bool:
        if name == self.settings_key[1]:
            return True
        if isinstance(obj, ConfigMap):
            return settings.has_own_keys(obj.data)
        return settings.has_own_keys(re.findall(r'"([\w.]+)"\s*:', text.decode()))

    def _validate(self, resource: Resource[Any], obj: Object, text: bytes) -> Object | Undecodable:
        """Enforce what an API server guarantees but a file does not."""
        meta, times = obj.metadata, [timestamp for timestamp in _past_times(obj) if timestamp]
        namespace = (meta.namespace or "default") if resource.is_namespaced else ""
        problem = "" if meta.name else "it has no metadata.name"
        # A PDB in a misspelled namespace would silently protect no pod.
        checked = meta.name if resource is kinds.NAMESPACES else namespace
        if checked and (remedy := names.check_namespace(checked)):
            problem = f"the namespace {truncate_text(checked)!a} is invalid; {remedy}"
        for timestamp in (*times, meta.deletion_timestamp):
            if timestamp is not None and timestamp.tzinfo is None:
                problem = f"timestamp {timestamp.isoformat()} has no time zone; append Z"
        if json_depth.is_too_deep(text):
            problem = f"it is nested more than {MAX_DEPTH} levels deep; correct the file"
        if problem:
            node = getattr(getattr(obj, "spec", None), "node_name", "")
            ref = resource.ref(meta.name, meta.namespace, meta.uid)
            return Undecodable(ref, meta.resource_version, problem, node=node)
        if times:
            self._time.add(obj, max(times))
        if meta.uid and namespace == meta.namespace:
            return obj
        uid = meta.uid or make_uid(resource.kind, namespace, meta.name)
        return with_meta(obj, namespace=namespace, uid=uid)

    def _read_karpenter_options(self, deployment: Deployment, raw: msgspec.Raw) -> None:
        """One that is scaled to zero may be left over from an earlier installation."""
        if deployment.spec.desired or self.karpenter_options is None:
            options = read_options(msgspec.json.Decoder(float_hook=float).decode(raw))
            self.karpenter_options = options or self.karpenter_options

    def _store(self, kind: str, obj: Object, raw: msgspec.Raw, location: InputLocation) -> None:
        key = obj.key
        old = self.objects[kind].get(key)
        if old is not None and (kind, key) in self._from_earlier_paths:
            self._from_earlier_paths.remove((kind, key))
            self.replaced.setdefault((kind, key), old)
            if obj.uid == make_uid(kind, *key):
                obj = _apply_manifest(old, obj)
                raw = _apply_raw_manifest(self.raw[kind, key], raw) if self._keeps_raw else raw
        elif old is not None:
            used, unused = location, self._locations[kind, key]
            if is_older := resource_version(obj) < resource_version(old):
                used, unused = unused, used
            problem = f"duplicate; using the one in {' '.join(used).strip()}"
            self.skipped.append(
                SkippedInput(*unused, str(Ref(kind, obj.name, obj.namespace)), problem)
            )
            if is_older:
                return
        self.objects[kind][key] = obj
        self._locations[kind, key] = location
        if self._keeps_raw:
            self.raw[kind, key] = raw
        if isinstance(obj, Deployment) and is_karpenter(obj.name, obj.metadata.labels):
            self._read_karpenter_options(obj, raw)
        if len(self) % PROGRESS_OBJECTS == 0:
            self.progress(f"reading {location.file}: {len(self):,} objects")


def _apply_manifest(live: Any, manifest: Any) -> Any:
    """Return the object as after ``kubectl apply``, which keeps its identity and its status."""
    old, new = live.metadata, manifest.metadata
    meta = msgspec.structs.replace(
        old, labels={**old.labels, **new.labels}, annotations={**old.annotations, **new.annotations}
    )
    status = {"status": live.status} if "status" in live.__struct_fields__ else {}
    return msgspec.structs.replace(manifest, metadata=meta, **status)


def _apply_raw_manifest(live: msgspec.Raw, manifest: msgspec.Raw) -> msgspec.Raw:
    """Do the same as ``_apply_manifest`` with the JSON of the objects."""
    old, new = msgspec.json.decode(live), msgspec.json.decode(manifest)
    meta = old["metadata"]
    for field in ("labels", "annotations"):
        meta[field] = (meta.get(field) or {}) | (new["metadata"].get(field) or {})
    kept = {field: old[field] for field in ("metadata", "status") if field in old}
    return msgspec.Raw(msgspec.json.encode(new | kept))


def _past_times(obj: Object) -> Iterator[datetime | None]:
    """Yield the object's past timestamps; a deletionTimestamp may be in the future."""
    yield obj.metadata.creation_timestamp
    status = getattr(obj, "status", None)
    if status is None:
        yield getattr(getattr(obj, "spec", None), "renew_time", None)
        return
    for name in _STATUS_TIME_FIELDS:
        yield getattr(status, name, None)
    for condition in getattr(status, "conditions", ()):
        yield getattr(condition, "last_transition_time", None)
