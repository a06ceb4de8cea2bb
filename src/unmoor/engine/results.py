"""The result of a simulation: placements, new NodeClaims and unschedulable pods."""

from collections.abc import Mapping

import msgspec

from unmoor.engine.reasons import FilterFailure
from unmoor.model.core.meta import Key
from unmoor.model.disruption import CHOSEN_BY_KARPENTER
from unmoor.model.requirement import Requirements
from unmoor.model.resources import Resources

REPACK_HEADROOM = 0.01
"""The share of a replacement's CPU and memory that a repack leaves free."""


def placeholder_name(number: int) -> str:
    """Return a name for a planned NodeClaim that no real node or hostname can have."""
    return f"machine#{number}"


class NewNodeClaim(msgspec.Struct, frozen=True, kw_only=True):
    """A NodeClaim to launch.

    ``name`` is valid only within one result (``machine#0``). ``requirements`` apply to both the
    NodeClaim and its node, and do not list the instance types. ``instance_types`` are the cheapest
    compatible ones, cheapest first. ``requests`` is the sum of its pods' requests and the lowest
    DaemonSet overhead among those types (cpu in millicores, the rest in whole units).
    ``price_usd_per_h`` is that of the cheapest offering, None if unknown; ``price_book`` names its
    source. ``overflow_types`` are the compatible types that exceed the limit of a launch request.
    """

    name: str
    node_pool: str
    requirements: Requirements
    instance_types: tuple[str, ...]
    requests: Resources
    pods: tuple[Key, ...]
    price_usd_per_h: float | None = None
    price_book: str = ""
    overflow_types: tuple[str, ...] = ()

    @property
    def has_unknown_type(self) -> bool:
        """Whether Karpenter chooses the type, so that ``instance_types`` has only a placeholder."""
        return self.price_book == CHOSEN_BY_KARPENTER

    @property
    def compatible_types(self) -> tuple[str, ...]:
        """Every type that could run the pods, cheapest first."""
        return self.instance_types + self.overflow_types


class SchedulingResult(msgspec.Struct, frozen=True, kw_only=True):
    """The outcome for each pod, which is in either ``placements`` or ``unschedulable``.

    ``placements`` maps a pod key to the name of a ``StateNode`` or NodeClaim, in placement order;
    pods created in that order all fit. ``unschedulable`` maps a pod key to each NodePool's
    failures, closest to fitting first, preceded by those of a node or NodeClaim that comes closer.
    The failures are () once the limit on diagnosis work is reached. ``relaxed`` describes the
    preferences that each pod dropped. A caller may move the placements of pods that only stand for
    spare room to ``virtual_placements``.
    """

    placements: dict[Key, str] = {}
    node_claims: tuple[NewNodeClaim, ...] = ()
    unschedulable: Mapping[Key, tuple[FilterFailure, ...]] = {}
    relaxed: dict[Key, tuple[str, ...]] = {}
    virtual_placements: dict[Key, str] = {}

    @property
    def is_feasible(self) -> bool:
        return not self.unschedulable

    @property
    def has_unknown_types(self) -> bool:
        return any(node_claim.has_unknown_type for node_claim in self.node_claims)

    @property
    def fits_existing_nodes(self) -> bool:
        return self.is_feasible and not self.node_claims

    @property
    def price_usd_per_h(self) -> float | None:
        """The total price of the new NodeClaims, or None if any price is unknown."""
        prices = [node_claim.price_usd_per_h for node_claim in self.node_claims]
        known_prices = [price for price in prices if price is not None]
        return sum(known_prices) if len(known_prices) == len(prices) else None


def subtract_outages(worth: float, cost: float) -> float:
    """Lower the worth of a removal by the cost of its outages, but never to zero.

    Once the cost exceeds half of the worth, the result falls in inverse proportion to it.
    """
    return worth - cost if worth <= 0 or 2 * cost <= worth else worth * worth / (4 * cost)
