"""What do existing nodes cost, and what does a command really remove and add?

For reports and the ledger: the current price of a node's offering, else what its Machine cost at
launch. All amounts are USD per hour; None is unknown.

Must not: be what a decision rests on (``removal``).
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from math import isfinite

from unmoor.model import names
from unmoor.model.disruption import Actual, Disruption, Priced
from unmoor.model.instance import price_at
from unmoor.model.machine import Machine
from unmoor.model.money import usd
from unmoor.model.node import Node
from unmoor.model.snapshot import View
from unmoor.policy import stock
from unmoor.policy.simulation import is_moved


def parse_usd(text: str) -> float | None:
    """Return an amount as an object holds it, None when it is no finite number."""
    try:
        amount = float(text)
    except ValueError:
        return None
    return amount if isfinite(amount) else None


def total(amounts: Iterable[float | None]) -> float | None:
    """Return the sum, None when a part is unknown."""
    listed = list(amounts)
    return None if None in listed else sum(filter(None, listed), 0.0)


class Costs:
    """The prices of one view."""

    def __init__(self, view: View) -> None:
        """Go by what the cloud said last."""
        self._view = view
        self._types = stock.by_name(view)

    def of_node(self, node: Node) -> float | None:
        """Return what a node costs."""
        return self._price(node.metadata.labels, self._view.machine_of(node))

    def of_nodes(self, nodes: Iterable[Node]) -> float | None:
        """Return what these nodes cost together."""
        return total(map(self.of_node, nodes))

    def actual(self, command: Disruption) -> Actual:
        """Return the record of a command whose replacements are up and whose nodes go now."""
        view, nodes, replacements = self._view, [], []
        for one in command.nodes:
            if (node := view.node(one.name)) is not None and node.uid == one.uid:
                pods = sum(map(is_moved, view.pods_on(one.name)))
                nodes.append(_priced(one.name, self.of_node(node), pods))
        for new in command.spec.replacements:
            machine = view.machine(new.name)
            price = self._price(machine.metadata.labels, machine) if machine else None
            replacements.append(_priced(new.name, price))
        return Actual(nodes=tuple(nodes), replacements=tuple(replacements))

    def _price(self, labels: Mapping[str, str], machine: Machine | None) -> float | None:
        at_launch = machine.metadata.annotations.get(names.PRICE, "") if machine else ""
        return price_at(self._types, labels) or parse_usd(at_launch) or None


def _priced(name: str, price: float | None, pods: int = 0) -> Priced:
    return Priced(name=name, price_usd_per_hour="" if price is None else usd(price), pods=pods)
