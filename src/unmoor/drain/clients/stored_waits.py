"""Writes the waits of a client into the record on its node."""

from unmoor.drain.clients import waits
from unmoor.drain.clients.waits import Waits
from unmoor.model.core.node import Node
from unmoor.steps.effects import Patch, patch_metadata


def store(node: Node, current: Waits) -> Patch | None:
    """Return None if the record is recent enough."""
    if not waits.is_outdated(waits.read_clients(node), current):
        return None
    annotations = waits.build_annotations(node, {**waits.read_announced(node), **current})
    return patch_metadata(node, annotations=annotations, cause="its drain waits for a workload")


def clear(node: Node, kept: Waits = frozendict()) -> Patch | None:
    """Remove the waits of clients, apart from those that are ``kept``."""
    remaining = {**waits.read_announced(node), **kept}
    if remaining.keys() >= waits.read(node).keys():
        return None
    annotations = waits.build_annotations(node, remaining)
    return patch_metadata(node, annotations=annotations, cause="it is no longer being drained")
