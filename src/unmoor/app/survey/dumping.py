"""The text of ``unmoor dump``: a Kubernetes List, one item a line, with a header of ours.

Objects stay in the API generation in which they were read; they are converted when it is read.

Must not: write a file.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from itertools import chain
from typing import Any

import msgspec
from msgspec.structs import replace

from unmoor.app.survey.anonymising import Anonymiser
from unmoor.app.survey.assembly import UNDATED
from unmoor.app.survey.documents import Header
from unmoor.app.survey.inventory import PROGRESS_OBJECTS, READ, Inventory
from unmoor.app.survey.node_groups import minimum_sizes
from unmoor.app.survey.result import LeftOut
from unmoor.app.survey.slimming import slim
from unmoor.model import kinds, names
from unmoor.model.base import JSON, Ref, without_nulls
from unmoor.model.instance import InstanceType
from unmoor.model.static_hash import hash_of, template_hash_of
from unmoor.runtime.ports import Broken

WITHHELD = "not used when the dump was taken; the details are withheld"
_HASHED: dict[str, Callable[[Any], str]] = {
    kinds.PROVISIONERS.kind: hash_of,
    kinds.NODE_TEMPLATES.kind: template_hash_of,
}


def anonymiser_for(
    found: Inventory, cluster_name: str = "", types: Iterable[InstanceType] = ()
) -> Anonymiser:
    """Collect every name of an inventory that keeps raw JSON. ``types``: what is on sale."""
    broken = (text for one in found.broken for text in (*one.ref.key, one.node))
    in_header = {"names": [cluster_name, *found.settings_key, *broken]}
    return Anonymiser(found, chain([in_header], _bodies(found, "collecting names")), types)


def text_of(found: Inventory, anonymiser: Anonymiser | None = None) -> bytes:
    """Return the dump of an inventory that keeps raw JSON."""
    hashes, lines = _changed_hashes(found, anonymiser), []
    for slimmed in _bodies(found, "writing"):
        body = anonymiser.body(slimmed) if anonymiser else slimmed
        annotations = body["metadata"].get("annotations", {})
        for key in (names.PROVISIONER_HASH, names.NODE_TEMPLATE_HASH):
            if annotations.get(key) in hashes:
                annotations[key] = hashes[annotations[key]]
        if hashes:
            annotations.pop(names.MADE_FROM, None)  # records the fields that were just removed
        lines.append(msgspec.json.encode(body, order="sorted"))
    header = msgspec.json.encode(_header(found, anonymiser))
    opening = b'{"apiVersion":"v1","kind":"List","unmoor":%b,"items":[\n' % header
    return opening + b",\n".join(lines) + b"\n]}\n"


def _bodies(found: Inventory, doing: str) -> Iterator[JSON]:
    objects = ((kind, obj) for kind, resource in READ.items() for obj in found.sorted(resource))
    minimums = minimum_sizes(found)  # the status itself is free text, full of names
    for count, (kind, obj) in enumerate(objects):
        if count % PROGRESS_OBJECTS == 0:
            found.progress(f"{doing}: {count:,} of {len(found):,} objects")
        body = slim(found, kind, obj)
        if kind == kinds.NODES.kind and obj.name in minimums:
            body["metadata"].setdefault("annotations", {})[names.MIN_NODES] = minimums[obj.name]
        yield body


def _changed_hashes(found: Inventory, anonymiser: Anonymiser | None) -> dict[str, str]:
    """Old drift hash to new: removing or renaming fields must not make Machines look drifted."""
    hashes = {}
    for kind, hashed in _HASHED.items():
        for obj in found.sorted(READ[kind]):
            body = slim(found, kind, obj)
            body = anonymiser.body(body) if anonymiser else body
            hashes[hashed(obj)] = hashed(msgspec.convert(without_nulls(body), type(obj)))
    return {old: new for old, new in hashes.items() if old != new}


def _header(found: Inventory, anonymiser: Anonymiser | None) -> Header:
    header = Header(
        taken_at=found.taken_at or found.newest or UNDATED,
        listed=tuple(sorted(found.listed)),
        refused=found.refused,
        left_out=tuple(found.left_out),
        broken=tuple(found.broken),
        settings=found.settings_key,
    )
    if anonymiser is None:
        return header
    name = anonymiser.name
    return replace(
        header,
        left_out=tuple(LeftOut("", "", "", WITHHELD, one.is_safe) for one in found.left_out),
        broken=tuple(
            Broken(
                Ref(one.ref.kind, name(one.ref.name), name(one.ref.namespace)),
                "",
                WITHHELD,
                node=name(one.node),
            )
            for one in found.broken
        ),
        settings=tuple(map(name, found.settings_key)),
    )
