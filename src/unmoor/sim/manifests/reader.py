"""Reads manifests from files, directories or standard input.

It accepts YAML and JSON, multi-document files and lists. An error names the file, document, field,
value and remedy. Kinds that the simulated API server does not serve are skipped and counted, unless
a CRD in the input defines them. An object with a UID came from an API server, so only its metadata
is validated.
"""

import sys
import unicodedata
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from typing import IO, Any, NoReturn

import msgspec

from unmoor.errors import Failure
from unmoor.inputs import files
from unmoor.inputs.archives import Unpacker
from unmoor.inputs.documents import load_documents
from unmoor.model import kinds, names
from unmoor.model.core.meta import JSON, Ref, without_nulls
from unmoor.model.karpenter.api import KarpenterApi
from unmoor.model.kinds import Resource
from unmoor.model.validation import truncate_text
from unmoor.sim.apiserver.crd.controller import CRD_RESOURCE, resource_from_crd
from unmoor.sim.apiserver.passive_kinds import SERVED_KINDS
from unmoor.sim.manifests import validation
from unmoor.snapshot.sources import old_dumps

type ManifestList = list[tuple[Ref, JSON]]

SUFFIXES = (".yaml", ".yml", ".json")
MAX_ERRORS_SHOWN = 5
"""The most validation errors that are shown for one object."""
POD_COUNT_FIELDS = ("replicas", "parallelism", "completions")
MAX_PODS_PER_OBJECT = 10_000
CREATED_FIRST = (
    CRD_RESOURCE.kind,
    "Namespace",
    "PriorityClass",
    "ConfigMap",
    "Provisioner",
    "AWSNodeTemplate",
    "EC2NodeClass",
    "NodePool",
)
"""Kinds that are created before the rest, because other objects refer to them."""
V1_KINDS = {entry.core.kind: entry.core for entry in kinds.CONVERSIONS}
STDIN = "-"
LIST = "List"


def infer_cluster_name(objects: ManifestList, default: str) -> str:
    """Return the most common managed-by annotation of the NodeClaims, or ``default``."""
    counts = Counter(
        str((body["metadata"].get("annotations") or {}).get(names.MANAGED_BY, ""))
        for ref, body in objects
        if kinds.stored_kind(ref.kind) == kinds.NODE_CLAIMS.kind
    )
    del counts[""]
    return max(sorted(counts), key=counts.__getitem__, default=default)


def infer_api(objects: ManifestList) -> KarpenterApi:
    """Return the version of Karpenter's API that serves these objects."""
    is_v1 = any(ref.kind in V1_KINDS for ref, _ in objects)
    return KarpenterApi.V1 if is_v1 else KarpenterApi.V1ALPHA5


class ManifestReport(msgspec.Struct):
    """The number of ``skipped`` objects per kind, and the file that each object was read from."""

    skipped: Counter[str] = msgspec.field(default_factory=Counter)
    files: dict[Ref, str] = msgspec.field(default_factory=dict)

    @property
    def warning(self) -> str:
        """One line about the skipped objects, or "" if there are none."""
        if not self.skipped:
            return ""
        listed = ", ".join(f"{count} {kind}" for kind, count in sorted(self.skipped.items()))
        return f"skipped kinds that the cluster does not serve: {listed}"

    def describe(self, ref: Ref) -> str:
        return f"{self.files[ref]}: {ref}" if ref in self.files else str(ref)


def read_manifests(*paths: Path, report: ManifestReport | None = None) -> ManifestList:
    """Read files, directories (not recursively) or ``-`` for stdin.

    The objects are returned in the order in which to create them. ``report`` receives the skipped
    kinds and the source files. Karpenter's v1 kinds are skipped if a v1alpha5 kind is present.
    """
    served, documents = dict(SERVED_KINDS), []
    report = ManifestReport() if report is None else report
    for path in paths:
        from_path = list(_read_objects(path))
        if not from_path:
            raise Failure(_empty_input_message(path))
        documents += from_path
    present = [body.get("kind") for _, body in documents if isinstance(body, dict)]
    if not any(entry.old.kind in present for entry in kinds.CONVERSIONS):
        served |= V1_KINDS
    for _, body in documents:
        if (defined := _crd_resource(body)) is not None:
            served.setdefault(defined.kind, defined)
    served[CRD_RESOURCE.kind] = CRD_RESOURCE
    objects: ManifestList = []
    for location, body in documents:
        if _is_unserved(body, served):
            report.skipped[str(body["kind"])] += 1
        elif (defined := _crd_resource(body)) is None or defined != SERVED_KINDS.get(defined.kind):
            ref, validated = _validate_object(body, location, served)
            report.files[ref] = location
            objects.append((ref, validated))
    objects.sort(
        key=lambda item: (
            CREATED_FIRST.index(item[0].kind)
            if item[0].kind in CREATED_FIRST
            else len(CREATED_FIRST)
        )
    )
    return objects


def _read_objects(path: Path) -> Iterator[tuple[str, Any]]:
    """Yield each unvalidated object with its location."""
    if str(path) == STDIN:
        yield from _parse(sys.stdin.buffer, "standard input")
        return
    for file in _list_files(path):
        try:
            with files.open_file(file) as stream:
                yield from _parse(stream, str(file))
        except files.InputError as error:
            _fail(str(file), error)


def _empty_input_message(folder: Path) -> str:
    if str(folder) == STDIN:
        return "standard input contains no objects: pipe in manifests or `kubectl get -A -o json`"
    if folder.is_dir():
        return f"{folder} contains no manifests: add .yaml or .json files"
    return f"{folder} contains no manifests: each object needs an apiVersion, a kind and a name"


def _list_files(folder: Path) -> list[Path]:
    if not folder.exists():
        raise Failure(f"{folder} does not exist: specify a folder or file with manifests")
    try:
        if not folder.is_dir():
            return [folder]
        return sorted(
            file
            for file in folder.iterdir()
            if file.suffix.lower() in SUFFIXES and not files.is_special(file)
        )
    except OSError as error:
        raise Failure(f"{folder}: {error.strerror}; check the path and its permissions") from None


def _fail(file: str, error: files.InputError) -> NoReturn:
    raise Failure(f"{file}: {error}") from None


def _parse(stream: IO[bytes], name: str) -> Iterator[tuple[str, Any]]:
    file, unpacker = name, Unpacker(_fail, max_json_bytes=files.MAX_DOCUMENT_BYTES)
    try:
        for file, data in unpacker.unpack(stream, name):
            documents = load_documents(files.to_text(data), splits_objects=True)
            for number, document in enumerate(documents, start=1):
                location = f"{file}, document {number}"
                yield from ((location, body) for body in _expand_list(document, location))
    except files.InputError as error:
        _fail(file, error)


def _expand_list(document: Any, where: str) -> list[Any]:
    kind = document.get("kind") if isinstance(document, dict) else None
    if not isinstance(kind, str) or not (
        kind == LIST or (kind.endswith(LIST) and "items" in document)
    ):
        return [document]
    items = document.get("items")
    if not isinstance(items, list):
        raise Failure(
            f"{where}: items of a {kind} is {truncate_text(repr(items))}: expected a list"
        )
    if kind == LIST:
        header = document.get("unmoor")
        is_old_dump = isinstance(header, dict) and "format" not in header
        return [*map(old_dumps.convert_object, items)] if is_old_dump else items
    # The items of a typed list such as PodList may omit their kind.
    type_meta = {"apiVersion": document.get("apiVersion"), "kind": kind.removesuffix(LIST)}
    return [{**type_meta, **item} if isinstance(item, dict) else item for item in items]


def _crd_resource(body: Any) -> Resource[Any] | None:
    """Return the resource that a valid CRD defines, or None for any other object."""
    if not isinstance(body, dict) or body.get("kind") != CRD_RESOURCE.kind:
        return None
    if body.get("apiVersion") != CRD_RESOURCE.api_version or not isinstance(body.get("spec"), dict):
        return None
    if any(validation.validate_manifest(CRD_RESOURCE, {"spec": body["spec"]})):
        return None
    is_stored = any(version.get("storage") for version in body["spec"]["versions"])
    return resource_from_crd(body["spec"]) if is_stored else None


def _is_unserved(body: Any, served: dict[str, Resource[Any]]) -> bool:
    """Return True for a well-formed object of a kind that is not served."""
    if not isinstance(body, dict) or not isinstance(kind := body.get("kind"), str) or not kind:
        return False
    version = str(body.get("apiVersion") or "")
    resource = served.get(kind)
    if resource is None:
        return kind in V1_KINDS or not _suggest_kind(kind, version)
    if kind not in SERVED_KINDS and resource != CRD_RESOURCE:
        return version != resource.api_version
    group = version.rpartition("/")[0]
    return group not in {resource.group, ""}


def _suggest_kind(kind: str, version: str) -> str:
    """Return the served kind of this apiVersion that ``kind`` is a typo of, or ""."""
    kind, known = unicodedata.normalize("NFKC", kind), (*SERVED_KINDS.values(), *V1_KINDS.values())
    similar = [r for r in known if abs(len(r.kind) - len(kind)) <= 1]
    return names.closest_match(kind, (r.kind for r in similar if r.api_version == version))


def _resolve_resource(body: Any, where: str, served: dict[str, Resource[Any]]) -> Resource[Any]:
    if not isinstance(body, dict):
        raise Failure(f"{where}: expected an object with a kind, got {type(body).__name__}")
    kind = body.get("kind")
    if not kind:
        raise Failure(f"{where} is not a Kubernetes object: add a kind, or remove it")
    if not isinstance(kind, str):
        raise Failure(
            f"{where}: kind {truncate_text(repr(kind))} is not a string: expected a name such "
            "as Pod"
        )
    resource = served.get(kind)
    if resource is None:
        version = str(body.get("apiVersion"))
        suggestion = _suggest_kind(kind, version)
        raise Failure(
            f"{where}: unknown kind {truncate_text(repr(kind))} in {version}: did you mean "
            f"{suggestion}?"
        )
    return resource


def _validate_object(
    body: Any, location: str, served: dict[str, Resource[Any]]
) -> tuple[Ref, JSON]:
    resource = _resolve_resource(body, location, served)
    kind = resource.kind
    if body.get("apiVersion") != resource.api_version:
        raise Failure(
            f"{location}: invalid apiVersion {truncate_text(repr(body.get('apiVersion')))} for "
            f"{kind}: expected {resource.api_version}"
        )
    metadata = body.get("metadata")
    name = metadata.get("name") if isinstance(metadata, dict) else None
    if not isinstance(metadata, dict) or not isinstance(name, str) or not name:
        raise Failure(f"{location}: {kind} has no metadata.name: add one")
    namespace = metadata.get("namespace") or ("default" if resource.is_namespaced else "")
    if resource.is_namespaced:
        body = {**body, "metadata": {**metadata, "namespace": namespace}}
    is_metadata_only = bool(metadata.get("uid")) or kind not in (*SERVED_KINDS, CRD_RESOURCE.kind)
    checked = {"metadata": metadata} if is_metadata_only else body
    errors = list(validation.validate_manifest(resource, checked))
    if errors:
        suffix = (
            f"; and {len(errors) - MAX_ERRORS_SHOWN} more" if len(errors) > MAX_ERRORS_SHOWN else ""
        )
        raise Failure(
            f"{location}: {kind} {truncate_text(name)}: "
            f"{'; '.join(errors[:MAX_ERRORS_SHOWN])}{suffix}"
        )
    for field in POD_COUNT_FIELDS:
        count = spec.get(field) if isinstance(spec := body.get("spec"), dict) else None
        if isinstance(count, (int, float)) and count > MAX_PODS_PER_OBJECT:
            raise Failure(
                f"{location}: {kind} {truncate_text(name)}: spec.{field} is {count}: the simulator "
                f"supports at most {MAX_PODS_PER_OBJECT}"
            )
    return resource.ref(name, str(namespace)), _with_integers(without_nulls(body))


def _with_integers(value: Any) -> Any:
    """Turn 6.0 into 6, as kubectl does. The API server refuses the former in an integer field."""
    if isinstance(value, dict):
        return {key: _with_integers(inner) for key, inner in value.items()}
    if isinstance(value, list):
        return [*map(_with_integers, value)]
    return int(value) if isinstance(value, float) and value.is_integer() else value
