"""Serializes ``unmoor dump``: a Kubernetes List, one item per line, with an unmoor header.

Objects keep their original API version; they are converted when the dump is read.
"""

from collections.abc import Callable, Iterable, Iterator
from itertools import chain
from typing import Any

import msgspec
from msgspec.structs import replace

from unmoor.model import kinds, names
from unmoor.model.cloudprovider import price_status
from unmoor.model.cloudprovider.types import InstanceType
from unmoor.model.core.meta import JSON, Ref, without_nulls
from unmoor.model.formatting import escape_json
from unmoor.model.installation import Installation, SelfReport
from unmoor.model.karpenter.api import KarpenterApi
from unmoor.model.karpenter.hash import node_class_hash, node_pool_hash
from unmoor.model.karpenter.unknown_values import explain_holds
from unmoor.model.kinds import NODE_POOLS
from unmoor.reports.dump.anonymize import Anonymizer
from unmoor.reports.dump.field_allowlist import prune_object
from unmoor.runtime.ports import Undecodable
from unmoor.snapshot import revisions
from unmoor.snapshot.conversion.node_groups import minimum_sizes
from unmoor.snapshot.loader import FALLBACK_TIME
from unmoor.snapshot.sources import old_dumps
from unmoor.snapshot.sources.documents import DumpHeader
from unmoor.snapshot.types import INPUT_KINDS, PROGRESS_OBJECTS, Inventory, SkippedInput

WITHHELD = "not used when the dump was taken; the details are withheld"
_HASH_FUNCTIONS: dict[str, Callable[[Any], str]] = {
    kinds.PROVISIONERS.kind: lambda node_pool: node_pool_hash(kinds.to_core(node_pool)),
    kinds.NODE_TEMPLATES.kind: lambda template: node_class_hash(kinds.to_core(template)),
    kinds.NODE_POOLS.kind: node_pool_hash,
    kinds.NODE_CLASSES.kind: node_class_hash,
}


def build_anonymizer(
    inventory: Inventory, cluster_name: str = "", types: Iterable[InstanceType] = ()
) -> Anonymizer:
    """Return an anonymizer that covers every name in an inventory that keeps raw JSON."""
    broken = (text for entry in inventory.broken for text in (*entry.ref.key, entry.node))
    in_header = {"names": [cluster_name, *inventory.settings_key, *broken]}
    return Anonymizer(
        inventory, chain([in_header], _pruned_objects(inventory, "collecting names")), types
    )


def encode_dump(inventory: Inventory, anonymizer: Anonymizer | None = None) -> bytes:
    """Return the dump of an inventory that keeps raw JSON."""
    hashes, lines = _changed_hashes(inventory, anonymizer), []
    new_revisions = _changed_revisions(inventory, anonymizer)
    for pruned in _pruned_objects(inventory, "writing"):
        body = anonymizer.anonymize_object(pruned) if anonymizer else pruned
        if pruned["kind"] == kinds.DISRUPTIONS.kind and "revisions" in pruned.get("spec", ()):
            pairs = zip(
                body["spec"]["revisions"], pruned["spec"]["revisions"].values(), strict=True
            )
            body["spec"]["revisions"] = {pool: new_revisions.get(old, old) for pool, old in pairs}
        annotations = body["metadata"].get("annotations", {})
        for key in (k for api in KarpenterApi for k in (api.terms.pool_hash, api.terms.class_hash)):
            if annotations.get(key) in hashes:
                annotations[key] = hashes[annotations[key]]
        if hashes:
            # The annotation repeats the fields that were just removed.
            annotations.pop(names.STATIC_FIELDS, None)
        lines.append(escape_json(msgspec.json.encode(body, order="sorted")))
    header = escape_json(msgspec.json.encode(_build_header(inventory, anonymizer)))
    prefix = b'{"apiVersion":"v1","kind":"List","unmoor":%b,"items":[\n' % header
    return prefix + b",\n".join(lines) + b"\n]}\n"


def _pruned_objects(inventory: Inventory, activity: str) -> Iterator[JSON]:
    objects = (
        (kind, obj) for kind, resource in INPUT_KINDS.items() for obj in inventory.sorted(resource)
    )
    # The autoscaler's status is not saved: it is free text, full of names.
    minimums = minimum_sizes(inventory)
    for count, (kind, obj) in enumerate(objects):
        if count % PROGRESS_OBJECTS == 0:
            inventory.progress(f"{activity}: {count:,} of {len(inventory):,} objects")
        body = prune_object(inventory, kind, obj)
        if kind == kinds.NODES.kind and obj.name in minimums:
            body["metadata"].setdefault("annotations", {})[names.MIN_NODES] = minimums[obj.name]
        yield body


def _changed_revisions(inventory: Inventory, anonymizer: Anonymizer | None) -> dict[str, str]:
    """Map each pool's revision to the one that it has in the dump."""
    templates, dumped = revisions.list_templates(inventory), []
    for kind, obj in templates:
        body = prune_object(inventory, kind, obj)
        body = anonymizer.anonymize_object(body) if anonymizer else body
        dumped.append(msgspec.convert(without_nulls(body), type(obj)))
    new = revisions.get_revisions(dumped)
    return {
        old: new.get(anonymizer.anonymize_name(name) if anonymizer else name, old)
        for name, old in revisions.get_revisions(obj for _, obj in templates).items()
    }


def _changed_hashes(inventory: Inventory, anonymizer: Anonymizer | None) -> dict[str, str]:
    """Map old drift hashes to new ones, so that pruning or renaming does not cause drift."""
    hashes = {}
    for kind, hash_of in _HASH_FUNCTIONS.items():
        for obj in inventory.sorted(INPUT_KINDS[kind]):
            body = prune_object(inventory, kind, obj)
            body = anonymizer.anonymize_object(body) if anonymizer else body
            hashes[hash_of(obj)] = hash_of(msgspec.convert(without_nulls(body), type(obj)))
    return {old: new for old, new in hashes.items() if old != new}


def _build_header(inventory: Inventory, anonymizer: Anonymizer | None) -> DumpHeader:
    # The dump keeps the unknown fields that hold a pool, so its reader reports them again.
    holds = {str(hold) for pool in inventory.sorted(NODE_POOLS) for hold in explain_holds(pool)}
    skipped = [entry for entry in inventory.skipped if entry.problem not in holds]
    header = DumpHeader(
        taken_at=inventory.taken_at or inventory.newest or FALLBACK_TIME,
        format=old_dumps.FORMAT,
        listed=tuple(sorted(inventory.listed)),
        known_kinds=tuple(sorted(inventory.known_kinds)),
        list_errors=inventory.list_errors,
        skipped=tuple(skipped),
        broken=tuple(inventory.broken),
        settings=inventory.settings_key,
        karpenter=inventory.karpenter_options,
        installation=_get_installation(inventory, anonymizer),
    )
    if anonymizer is None:
        return header
    name = anonymizer.anonymize_name
    return replace(
        header,
        skipped=tuple(SkippedInput("", "", "", WITHHELD, e.is_safe) for e in skipped),
        broken=tuple(
            Undecodable(
                Ref(e.ref.kind, name(e.ref.name), name(e.ref.namespace)),
                "",
                WITHHELD,
                node=name(e.node),
            )
            for e in inventory.broken
        ),
        settings=tuple(map(name, inventory.settings_key)),
    )


def _get_installation(
    inventory: Inventory, anonymizer: Anonymizer | None
) -> Installation | msgspec.UnsetType:
    installation = inventory.installation
    if anonymizer and installation.leaders:
        own = inventory.settings_key[0]
        # A holder is a host name, the source of prices may be a path or a URL, and the webhook's
        # problem may name a namespace.
        states = {"", names.WEBHOOK_REACHABLE, names.WEBHOOK_UNCHECKED}
        leaders = (
            replace(
                leader,
                namespace=anonymizer.anonymize_name(own) if leader.namespace == own else "withheld",
                holder=leader.holder and "withheld",
                prices="",
                spot_prices=price_status.parse_annotation(leader.spot_prices).kind,
                webhook=leader.webhook if leader.webhook in states else "withheld",
                report=SelfReport(version=leader.report.version),
            )
            for leader in installation.leaders
        )
        return replace(installation, leaders=tuple(leaders))
    return msgspec.UNSET if installation == Installation() else installation
