"""Finds the NodeOverlays that apply to a pool, and the prices of existing nodes."""

from collections.abc import Iterator, Mapping

from msgspec.structs import replace

from unmoor.model import names
from unmoor.model.cloudprovider.overlays import apply_overlays
from unmoor.model.cloudprovider.types import InstanceType, price_for_labels
from unmoor.model.formatting import format_names
from unmoor.model.karpenter.api import Origin
from unmoor.model.karpenter.node_overlay import NodeOverlay, Overlay, parse_overlay
from unmoor.model.karpenter.node_pool import NodePool, node_requirements
from unmoor.model.kinds import NODE_OVERLAYS, NODE_POOLS
from unmoor.model.requirement import RequirementError
from unmoor.model.state.snapshot import View


def find_overlays(
    view: View, pool: NodePool | None, only: NodeOverlay | None = None
) -> tuple[Overlay, ...]:
    """Return a pool's overlays, highest weight first and then by name; or ``only`` that one.

    Their requirements on the pool's own labels are already evaluated, and removed.
    """
    if pool is None or pool.origin is not Origin.NODE_POOL or not view.all(NODE_OVERLAYS):
        return ()
    if view.settings.karpenter.node_overlay is False:
        return ()
    objects = view.sorted(NODE_OVERLAYS) if only is None else [only]
    ordered = sorted(objects, key=lambda overlay: -overlay.spec.weight)
    parsed = (overlay for overlay in map(parse_overlay, ordered) if isinstance(overlay, Overlay))
    return tuple(bound for overlay in parsed for bound in _bind(overlay, pool))


def describe_pool_overlays(view: View) -> tuple[str, str] | None:
    """Return a problem and its remedy if an overlay changes the prices of only some pools.

    Karpenter's price metric has no pool label, so it shows whichever pool was listed last.
    """
    pools = [pool for pool in view.sorted(NODE_POOLS) if pool.origin is Origin.NODE_POOL]
    uneven = []
    for overlay in view.sorted(NODE_OVERLAYS):
        by_pool = {find_overlays(view, pool, overlay) for pool in pools}
        if len(by_pool) > 1 and any(o.factor is not None for own in by_pool for o in own):
            uneven.append(overlay.name)
    if not uneven:
        return None
    problem = (
        f"NodeOverlay {format_names(uneven)} changes the prices of only some pools, but "
        "Karpenter's metrics have one price for all, which may be that of any pool"
    )
    return problem, "read prices with --cloud aws or --prices instead of from those metrics"


def _bind(overlay: Overlay, pool: NodePool) -> Iterator[Overlay]:
    try:
        offered = node_requirements(pool)
    except RequirementError:
        return  # The pool is invalid, which is reported elsewhere.
    of_types = []
    for req in overlay.requirements:
        is_pool_label = req.key in pool.node_labels or (
            req.key in offered and req.key not in names.PROVIDER_LABELS
        )
        if not is_pool_label:
            of_types.append(req)
        elif not req.has_intersection(offered.get(req.key)):
            return
    yield replace(overlay, requirements=tuple(of_types))


class NodePrices:
    """Looks up what nodes cost, with the overlays of their pools."""

    def __init__(self, view: View, types: Mapping[str, InstanceType]) -> None:
        self._view, self._types = view, types
        self._overlays: dict[str, tuple[Overlay, ...]] = {}

    def get(self, labels: Mapping[str, str]) -> float | None:
        """Return the USD per hour that removing a node with these labels saves.

        That is 0 for a reserved node, because its reservation is billed anyway. It is None if the
        price is unknown, which includes any other price of 0.
        """
        if names.is_reserved(labels):
            return 0.0
        pool, name = names.get_pool_name(labels), labels.get(names.INSTANCE_TYPE, "")
        if name not in self._types:
            return None
        if pool not in self._overlays:
            self._overlays[pool] = find_overlays(self._view, self._view.node_pool(pool))
        [adjusted] = apply_overlays([self._types[name]], self._overlays[pool])
        return price_for_labels({name: adjusted}, labels) or None
