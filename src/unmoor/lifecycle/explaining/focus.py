"""A look at the whole cluster in which the methods judge only some nodes.

Budgets, destinations and pending pods are those of the whole cluster. With one candidate, the
search for several nodes has nothing to do.

Must not: change what a method says of a node.
"""

from __future__ import annotations

from collections.abc import Iterable
from functools import cached_property

from unmoor.lifecycle import disruption_conditions, doubtful
from unmoor.model.machine import Machine
from unmoor.model.moment import Moment
from unmoor.model.node import Node
from unmoor.model.snapshot import View
from unmoor.model.wording import named
from unmoor.policy import made_from
from unmoor.policy.look import Look
from unmoor.policy.roster import Roster
from unmoor.policy.simulation import Outcome


class Focus(Look):
    """What the controller looks with, narrowed to some nodes."""

    def __init__(self, view: View, moment: Moment, nodes: Iterable[Node] = ()) -> None:
        """Judge ``nodes`` only."""
        super().__init__(view, moment, doubts=doubtful.doubts(view, {}, moment))
        self._names = frozenset(one.name for one in nodes)

    @cached_property
    def roster(self) -> Roster:
        """With the nodes that are coming up: they are no candidates, but verdicts mention them."""
        roster = _Roster(self.view, self.moment)
        roster.narrow(lambda one: one.name in self._names or not one.is_initialized)
        return roster

    def why_not(self, outcome: Outcome) -> str:
        """Name the pods only; their destinations are listed separately."""
        return f"no place for {named(tuple('/'.join(key) for key in outcome.refused))}"


class _Roster(Roster):
    def machine_of(self, node: Node) -> Machine | None:
        """Return the machine with the conditions that a running controller would have written."""
        machine = super().machine_of(node)
        provisioner = self.view.provisioner(machine.provisioner_name) if machine else None
        if machine is None or provisioner is None or self.errors_of(provisioner):
            return machine
        stamps = made_from.missing_stamps(self.view, machine, provisioner)
        stamped = disruption_conditions.as_stamped(machine, provisioner, stamps)
        parts = [find(self.view, *stamped, self.moment) for find in disruption_conditions.PARTS]
        return disruption_conditions.applied(machine, parts, self.moment)
