"""Applies ``--set`` and edited files to a snapshot. An edited NodePool is converted again."""

from collections.abc import Collection, Iterable
from contextlib import suppress
from copy import copy

from msgspec.structs import replace

from unmoor.analysis.plan import what_if
from unmoor.analysis.plan.projection import Projection
from unmoor.lifecycle.node_claim import disruption_conditions
from unmoor.model import kinds
from unmoor.model.core.meta import with_meta
from unmoor.model.karpenter import node_pool
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.snapshot.conversion import adoption, node_classes
from unmoor.snapshot.conversion.karpenter_v1 import convert_node_pool
from unmoor.snapshot.loader import consolidation_hint
from unmoor.snapshot.types import ClusterSnapshot, Inventory


def set_fields(projection: Projection, snapshot: ClusterSnapshot, edits: Iterable[str]) -> None:
    """Apply the ``--set`` edits, starting with those to Karpenter v1 fields of a NodePool.

    Raises WhatIfError for an invalid edit, or for a value that a plan could not honor.
    """
    originals = snapshot.unconverted.sorted(kinds.NODE_POOLS) if snapshot.unconverted else []
    pools, others = {pool.name: pool for pool in originals}, []
    for edit in edits:
        match = what_if.EDIT_PATTERN.fullmatch(edit)
        is_converted = bool(originals) and edit.lower().startswith("nodepool/")
        if match and is_converted and not what_if.NOT_V1.match(match["path"]):
            pool_arg = match["object"].partition("/")[2].removesuffix(".nodepool")
            name = what_if.require_choice("nodepool", pool_arg, pools)
            pools[name] = what_if.with_field(
                pools[name], match["path"], match["value"], f"nodepool/{name}"
            )
        else:
            others.append(edit)
    for old in (pool for pool in originals if pool != pools[pool.name]):
        _, old_problems = _convert_pool(snapshot, old)
        converted, problems = _convert_pool(snapshot, pools[old.name])
        if new_problems := [problem for problem in problems if problem not in old_problems]:
            raise what_if.WhatIfError(new_problems[0])
        projection.put(converted)
        projection.backfill_hashes()
        projection.update_conditions(disruption_conditions.CHECKS)
    what_if.set_fields(projection, others)


def apply_edits(snapshot: ClusterSnapshot, edits: Collection[str]) -> ClusterSnapshot:
    """Apply the edits to the snapshot's store, including the drift that they cause.

    Return the snapshot with a note about the edits. Raises WhatIfError.
    """
    before = Projection(snapshot.store, snapshot.moment)
    after = Projection(before, snapshot.moment)
    set_fields(after, snapshot, edits)
    _store_changes(snapshot, before, after)
    return replace(
        snapshot, notes=(f"what if {'; '.join(edits)}", *remaining_notes(snapshot, after))
    )


def apply_replacements(snapshot: ClusterSnapshot, inventory: Inventory) -> None:
    """Add what follows from the edits in a later file: drift, and the new status of a PDB."""
    store, pools, pdbs = snapshot.store, [], []
    for (kind, key), old in inventory.replaced.items():
        new = inventory.objects[kind][key]
        if kind == kinds.NODE_POOLS.kind and snapshot.unconverted and old.spec != new.spec:
            # The nodes were launched from the earlier pool, so their hashes must come from it.
            adoption.overwrite(store, _convert_pool(snapshot, with_meta(old, uid=new.uid))[0])
            pools.append(_convert_pool(snapshot, new)[0])
        elif kind == kinds.PDBS.kind and old.spec != new.spec and old.status == new.status:
            pdbs.append((new, old.spec.selector == new.spec.selector))
    if not pools and not pdbs:
        return
    before = Projection(store, snapshot.moment)
    after = Projection(before, snapshot.moment)
    for pool in pools:
        after.put(pool)
    for pdb, has_same_pods in pdbs:
        # A PDB whose status cannot be recomputed is assumed to allow no eviction.
        after.put(replace(pdb, status=replace(pdb.status, disruptions_allowed=0)))
        with suppress(what_if.WhatIfError):
            if has_same_pods:
                after.put(what_if.recompute_pdb_status(before, pdb))
    after.backfill_hashes()
    after.update_conditions(disruption_conditions.CHECKS)
    _store_changes(snapshot, before, after)


def _store_changes(snapshot: ClusterSnapshot, before: Projection, after: Projection) -> None:
    for kind in kinds.for_api(snapshot.store.identity.api).values():
        for key, obj in after.all(kind).items():
            if obj != before.all(kind).get(key):
                # A projection marks the nodes of a running command as deleted, so keep the
                # snapshot's own deletion timestamp.
                deleted_at = snapshot.store.all(kind).get(key, obj).metadata.deletion_timestamp
                adoption.overwrite(snapshot.store, with_meta(obj, deletion_timestamp=deleted_at))
    snapshot.store.configure(after.settings)


def remaining_notes(snapshot: ClusterSnapshot, projection: Projection) -> list[str]:
    """Return the snapshot's notes, without the hints that the edits have made obsolete."""
    pools = projection.sorted(kinds.NODE_POOLS)
    obsolete = {consolidation_hint(pool.name) for pool in pools if pool.is_consolidation_enabled}
    return [note for note in snapshot.notes if note not in obsolete]


def _convert_pool(snapshot: ClusterSnapshot, pool: NodePool) -> tuple[NodePool, list[str]]:
    """Return the pool as a plan uses it, and its validation and conversion problems."""
    assert snapshot.unconverted is not None
    inventory = copy(snapshot.unconverted)
    inventory.skipped = []
    converted = convert_node_pool(inventory, pool, snapshot.types)
    converted = node_classes.annotate(inventory, snapshot.store, converted, snapshot.types)
    reported = (f"{skipped.object}: {skipped.problem}" for skipped in inventory.skipped)
    return converted, [*reported, *map(str, node_pool.validate(converted))]
