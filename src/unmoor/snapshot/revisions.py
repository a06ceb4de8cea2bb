"""Keeps the revisions in Disruptions current when a template is converted or anonymized.

Either changes the template's digest, which would otherwise look like a fix and hide a halt.
"""

from collections.abc import Iterable

from msgspec.structs import replace

from unmoor.model import kinds
from unmoor.model.core.meta import Object
from unmoor.model.state.snapshot import View
from unmoor.policy.drift.rollout import get_revision
from unmoor.runtime.cache.store import Store
from unmoor.snapshot.conversion import adoption
from unmoor.snapshot.types import Inventory

_TEMPLATE_KINDS = (kinds.PROVISIONERS, kinds.NODE_POOLS, kinds.NODE_TEMPLATES, kinds.NODE_CLASSES)


def list_templates(inventory: Inventory) -> list[tuple[str, Object]]:
    """Return the pools and node classes with their kinds, if any Disruption has a revision."""
    if not any(command.spec.revisions for command in inventory.sorted(kinds.DISRUPTIONS)):
        return []
    return [(r.kind, obj) for r in _TEMPLATE_KINDS for obj in inventory.objects[r.kind].values()]


def get_revisions(templates: Iterable[Object]) -> dict[str, str]:
    """Return the revision of each pool among these pools and node classes, by name."""
    view = View.from_objects(*templates)
    return {pool.name: get_revision(view, pool) for pool in view.sorted(kinds.NODE_POOLS)}


def update_converted(inventory: Inventory, store: Store) -> None:
    """Give the commands that have a pool's revision the revision of the converted pool."""
    changed = {
        old: get_revision(store, pool)
        for name, old in get_revisions(obj for _, obj in list_templates(inventory)).items()
        if (pool := store.node_pool(name))
    }
    for command in store.sorted(kinds.DISRUPTIONS):
        revisions = {name: changed.get(old, old) for name, old in command.spec.revisions.items()}
        if revisions != command.spec.revisions:
            spec = replace(command.spec, revisions=revisions)
            adoption.overwrite(store, replace(command, spec=spec))
