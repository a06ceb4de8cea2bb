"""Places the pods of some nodes elsewhere, and says whether they fit.

This is the first half of ``verify``. The second half compares prices, which ends once
replacements are launched. The commands of other methods are validated by this test alone.
"""

from collections.abc import Sequence
from typing import NamedTuple

from unmoor.engine.results import SchedulingResult
from unmoor.model.core.meta import Key
from unmoor.model.core.pod import Pod
from unmoor.policy.context.buffer_placement import list_stranded_buffers
from unmoor.policy.context.simulation import SchedulingSimulation
from unmoor.policy.rescheduling.eviction_order import order_workloads
from unmoor.policy.rescheduling.making_room import RoomSimulation

EVICTION_ORDERS = 3


class Fit(NamedTuple):
    """Where the pods would go, and how many NodeClaims may be launched for them."""

    plan: SchedulingResult
    launches: int

    @property
    def holds(self) -> bool:
        """Whether every pod has a place, on an existing node or on an allowed NodeClaim."""
        return self.plan.is_feasible and len(self.plan.node_claims) <= self.launches

    @property
    def surplus_pods(self) -> list[Key]:
        """The pods that need more NodeClaims than are allowed."""
        return [key for claim in self.plan.node_claims[self.launches :] for key in claim.pods]

    @property
    def stranded_buffers(self) -> list[str]:
        """The CapacityBuffers that lose their room, because nothing may be launched."""
        return [] if self.launches else list_stranded_buffers(self.plan)


def simulate_fit(
    simulation: SchedulingSimulation,
    node_names: Sequence[str],
    launches: int = 0,
    *,
    is_repack: bool = False,
    moved_first: Sequence[Pod] = (),
    in_every_order: bool = False,
) -> Fit:
    """Bin pack the pods of these nodes, or for a repack spread them in the order of its evictions.

    Equal pods are evicted in no fixed order. A new repack must therefore work ``in_every_order``,
    while a chosen one is not given up for an order that fails by chance. ``moved_first`` are the
    pods that a repack evicts from partly drained nodes.
    """
    if not is_repack:
        return Fit(simulation.simulate_removal(node_names), launches)
    first = order_workloads(simulation, node_names)
    room = RoomSimulation(simulation, node_names, moved_first)
    for seed in range(1, EVICTION_ORDERS):
        fit = Fit(room.run(first, seed), launches)
        if (not fit.plan.fits_existing_nodes) if in_every_order else fit.holds:
            return fit
    return Fit(room.run(first), launches)
