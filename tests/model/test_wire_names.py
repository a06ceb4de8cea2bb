"""Every struct field exists in the real API under its wire name.

A misspelt name (``providerId``) silently decodes to its default, so each is compared with a real
API server's OpenAPI schema, as recorded by ``hack/data/openapi_fields.py``.
"""

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import msgspec
import pytest
from msgspec import inspect

import unmoor.sim
from unmoor.model.core import meta
from unmoor.model.kinds import KINDS, Resource
from unmoor.sim.apiserver.passive_kinds import SERVED_KINDS

SIMULATED = Path(unmoor.sim.__file__).parent / "data"
REAL = json.loads((Path(__file__).parent / "data" / "openapi-fields.json").read_text())
BUILT_IN_KINDS: dict[str, str] = REAL["kinds"]
SCHEMAS: dict[str, dict[str, str]] = REAL["schemas"]


class WireField(msgspec.Struct, frozen=True, order=True):
    """A field path in a kind, and whether the real API has it."""

    kind: str
    path: str
    is_real: bool


def structs_in(kind: inspect.Type) -> Iterator[inspect.StructType]:
    """The structs that a field may hold, directly, in a tuple, or as values of a dict."""
    match kind:
        case inspect.StructType():
            yield kind
        case inspect.UnionType(types=types):
            for member in types:
                yield from structs_in(member)
        case inspect.VarTupleType(item_type=item):
            yield from structs_in(item)
        case inspect.DictType(value_type=value):
            yield from structs_in(value)
        case _:
            return


def walk_fields(
    kind: str, struct: inspect.StructType, schema: str, path: str
) -> Iterator[WireField]:
    real = SCHEMAS[schema]
    for field in struct.fields:
        field_path = f"{path}{field.encode_name}"
        yield WireField(kind, field_path, field.encode_name in real)
        for inner in structs_in(field.type):
            if real.get(field.encode_name):
                yield from walk_fields(kind, inner, real[field.encode_name], f"{field_path}.")


def wire_fields(kind: str) -> list[WireField]:
    struct = inspect.type_info(KINDS[kind].type)
    assert isinstance(struct, inspect.StructType)
    return list(walk_fields(kind, struct, BUILT_IN_KINDS[kind], ""))


@pytest.mark.parametrize("kind", BUILT_IN_KINDS)
def test_every_field_name_exists_in_the_api(kind: str) -> None:
    unknown = {(entry.kind, entry.path) for entry in wire_fields(kind) if not entry.is_real}

    assert unknown == set()


def test_recorded_api_data_covers_every_built_in_kind() -> None:
    """Scripts generate three files: field names, and the simulator's schemas and encodings."""
    # The server from which they are recorded serves no alpha or beta version.
    built_in = [item for item in KINDS.values() if item.is_built_in and item.version == "v1"]
    schemas = json.loads((SIMULATED / "openapi.json").read_text())["schemas"].values()
    modelled = [gvk for item in schemas for gvk in item.get("x-kubernetes-group-version-kind", ())]
    encoded = json.loads((SIMULATED / "wire.json").read_text())["kinds"]

    assert {item.kind for item in built_in} == set(BUILT_IN_KINDS), "run hack.data.openapi_fields"
    served = [item for item in built_in if item.kind in SERVED_KINDS]
    missing = [o.kind for o in served if group_version_kind(o) not in modelled]
    assert missing == [], "run hack.data.openapi_extract"
    missing = [o.kind for o in served if f"{o.api_version}/{o.kind}" not in encoded]
    assert missing == [], (
        "add them to hack/controlplane/wire/main.go, and run hack.data.wire_extract"
    )


def group_version_kind(resource: Resource[Any]) -> dict[str, str]:
    return {"group": resource.group, "kind": resource.kind, "version": resource.version}


@pytest.mark.parametrize(
    ("group", "expected"),
    [("", True), ("apps", True), ("storage.k8s.io", True), ("karpenter.k8s.aws", False)],
)
def test_is_built_in_depends_on_the_group(group: str, *, expected: bool) -> None:
    assert Resource("Kind", "kinds", group, "v1", False, meta.Object).is_built_in is expected


def test_a_misspelt_name_is_found() -> None:
    class Spec(meta.Struct):
        provider_id: str = ""  # without an explicit name this is providerId

    class Node(meta.Object):
        spec: Spec = Spec()

    struct: Any = inspect.type_info(Node)

    result = walk_fields("Node", struct, BUILT_IN_KINDS["Node"], "")

    assert [entry.path for entry in result if not entry.is_real] == ["spec.providerId"]
