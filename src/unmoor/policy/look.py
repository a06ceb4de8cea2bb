"""What a method looks with: a frozen view, a moment, and a simulation of what would be.

The simulation is made when the first method asks for it. Until the cloud has said what it sells
there is none, and a method that needs one says so.

Must not: decide anything.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from functools import cached_property
from typing import TYPE_CHECKING

from unmoor.engine.scene import Doubts
from unmoor.engine.scheduler.floor import Usage
from unmoor.model.kinds import NODES
from unmoor.model.moment import Moment
from unmoor.model.snapshot import View
from unmoor.policy import provisionable, search_rest, stock
from unmoor.policy.roster import Roster
from unmoor.policy.simulation import Outcome, Simulation, Simulator

if TYPE_CHECKING:
    from unmoor.policy.worth import Moved

EXPLAINED_PLACES_MAX = 2_000
"""So many nodes are gone through in one look to say why pods have no place, each time all of them:
about half a millisecond for each."""
SCORES_PER_LOOK_MAX = 100_000
"""Once a look has scored so many pairs of a pod and a node, it begins no further rehearsal."""


class Look:
    """One look of the methods at the cluster."""

    def __init__(
        self,
        view: View,
        moment: Moment,
        simulator: Simulator | None = None,
        doubts: Doubts = Doubts(),
        *,
        is_observing: bool = False,
        gone: Collection[str] = (),
    ) -> None:
        """``simulator``: what the last look has found out. ``doubts``: what is not counted on.

        ``is_observing``: it is about what is only observed; ``gone``: nodes that would be gone.
        """
        self.view = view
        self.moment = moment
        self._simulator = simulator or Simulator()
        self._doubts = doubts
        self.is_observing = is_observing
        self.gone = frozenset(gone)
        self.is_simulated = False
        """True once a method has asked for the simulation."""
        self._explained = 0
        self.scores_left = SCORES_PER_LOOK_MAX
        """What rehearsals may still spend; then commands go by the packing alone."""
        self.totals: Mapping[str, tuple[float, float]] | None = None
        """Price and disruption of all nodes by provisioner, once they were added up (3.11)."""
        self.moved: tuple[Moved, ...] | None = None
        """Who was moved lately, once that was found out (``worth``)."""

    def why_not(self, outcome: Outcome) -> str:
        """Say why not all pods have a place; in large clusters of the first few that are asked
        about in a look, of the others who they are: a reason takes far longer than the answer.
        """
        places = len(self.view.all(NODES))
        if self._explained and self._explained + places > EXPLAINED_PLACES_MAX:
            return outcome.who_not
        self._explained += places
        return outcome.why_not

    @property
    def is_search_resting(self) -> bool:
        """True while a search for several nodes that found nothing need not be repeated."""
        rest = self._simulator.rests.get(self.is_observing)
        return rest is not None and rest.holds(self.view, self.moment)

    def rest_search(self, placed: int) -> None:
        """Note that a search has placed so many pods in vain; 0: it has found something."""
        self._simulator.rests[self.is_observing] = search_rest.after(placed, self.view, self.moment)

    @cached_property
    def usage(self) -> Usage:
        """What the rehearsals of this look know of pods."""
        return Usage()

    @cached_property
    def roster(self) -> Roster:
        """What is to be known of each node, whatever the method."""
        return self._simulator.roster(self.view, self.moment)

    @cached_property
    def simulation(self) -> Simulation | None:
        """What answers "would it fit elsewhere"; None while nobody knows what the cloud sells."""
        self.is_simulated = True
        sold = stock.types_of(self.view)
        if sold is None or sold.result is None:
            return None
        types = stock.in_stock(sold.result, stock.sold_out(self.view, self.moment))
        wanting = provisionable.find(self.view, self.moment)
        found = self._simulator.simulation(self.view, types, wanting, self._doubts)
        return found.beside(self.gone) if self.gone else found
