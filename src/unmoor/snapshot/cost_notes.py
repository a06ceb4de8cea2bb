"""Notes on what makes a plan's costs differ from list prices: overlays, reservations, replicas."""

from collections.abc import Iterator, Sequence

from unmoor.engine.node_prices import describe_pool_overlays, find_overlays
from unmoor.model import kinds, names
from unmoor.model.cloudprovider.overlays import KARPENTER_BOOK, find_matching
from unmoor.model.cloudprovider.types import InstanceType
from unmoor.model.formatting import format_names, pluralize
from unmoor.model.karpenter.node_overlay import Overlay, parse_overlay
from unmoor.model.state.snapshot import View


def describe(view: View, types: Sequence[InstanceType]) -> Iterator[str]:
    yield from _describe_overlays(view, types)
    if reserved := sum(names.is_reserved(n.metadata.labels) for n in view.present_nodes()):
        yield (
            f"totals exclude {pluralize(reserved, 'reserved node')}: a capacity reservation is "
            "billed whether or not it is used"
        )
    for pool in view.sorted(kinds.NODE_POOLS):
        size = sum(not claim.is_deleting for claim in view.node_claims_launched_by(pool.name))
        if pool.is_static and size != pool.spec.replicas:
            yield (
                f"{pool.display_name} has {pluralize(size, 'node')} and spec.replicas is "
                f"{pool.spec.replicas}; plans do not include scaling it"
            )


def _describe_overlays(view: View, types: Sequence[InstanceType]) -> Iterator[str]:
    if view.settings.karpenter.node_overlay is False:
        if view.all(kinds.NODE_OVERLAYS):
            yield "no NodeOverlay is applied, because Karpenter's feature gate NodeOverlay is off"
        return
    if (problem := describe_pool_overlays(view)) and KARPENTER_BOOK in {
        t.price_book for t in types
    }:
        yield ": ".join(problem)
    applied = []
    for overlay in view.sorted(kinds.NODE_OVERLAYS):
        if not isinstance(parse_overlay(overlay), Overlay):
            continue  # The conversion reports why.
        bound = {
            o for pool in view.sorted(kinds.NODE_POOLS) for o in find_overlays(view, pool, overlay)
        }
        if any(any(find_matching(it, o, bound)) for it in types for o in it.offerings):
            applied.append(overlay.name)
        else:
            yield (
                f"NodeOverlay {overlay.name} is not applied: no pool has an instance type that is "
                "known to meet its requirements"
            )
    if applied:
        yield (
            f"prices and capacities include NodeOverlay {format_names(applied)}, so they may "
            "differ from the bill"
        )
