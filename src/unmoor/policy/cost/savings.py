"""Node prices and command savings for reports and the history.

A node costs the current price of its offering, else the launch price recorded on its NodeClaim.
Amounts are in USD per hour, or None if unknown. No disruption decision uses them.
"""

from collections.abc import Collection, Iterable, Mapping
from datetime import datetime
from math import isfinite
from operator import attrgetter

from msgspec.structs import replace

from unmoor.engine import node_classes
from unmoor.engine.node_prices import NodePrices
from unmoor.model import names
from unmoor.model.core.node import Node
from unmoor.model.disruption import ActualCosts, BillChange, Disruption, PricedNode
from unmoor.model.formatting import format_usd, parse_usd
from unmoor.model.karpenter.node_claim import NodeClaim
from unmoor.model.state.snapshot import View
from unmoor.policy.context import concurrency
from unmoor.policy.context.bill import Bill, list_charges, predict_bill
from unmoor.policy.context.simulation import is_reschedulable
from unmoor.policy.cost.removal import get_replacement_price
from unmoor.policy.provisioning import offerings
from unmoor.policy.types import Command

_get_list_price = attrgetter("usd_per_h")


def sum_usd(amounts: Iterable[float | None]) -> float | None:
    """Return the sum, None when a part is unknown."""
    values = list(amounts)
    return None if None in values else sum(filter(None, values), 0.0)


class NodePricer:
    """Looks up node prices in one view."""

    def __init__(self, view: View) -> None:
        self._view = view
        self._prices = NodePrices(view, offerings.get_types_by_name(view))

    def get_price(self, node: Node) -> float | None:
        return self._lookup(node.metadata.labels, self._view.node_claim_for_node(node))

    def get_total_price(self, nodes: Iterable[Node]) -> float | None:
        return sum_usd(map(self.get_price, nodes))

    def record_actual(self, command: Disruption, at: datetime) -> ActualCosts:
        """Return the actual prices and pod counts of a command that is about to delete nodes."""
        view, nodes, replacements = self._view, [], []
        for ref in command.nodes:
            if (node := view.node(ref.name)) is not None and node.uid == ref.uid:
                pods = _count_movable(view, ref.name)
                created_at = node.metadata.creation_timestamp
                nodes.append(_build_price_record(ref.name, self.get_price(node), pods, created_at))
        for replacement in command.replacements:
            node_claim = view.node_claim(replacement.name)
            price = self._lookup(node_claim.metadata.labels, node_claim) if node_claim else None
            replacements.append(_build_price_record(replacement.name, price))
        return ActualCosts(tuple(nodes), tuple(replacements), _record_bill(view, command, at))

    def _lookup(self, labels: Mapping[str, str], node_claim: NodeClaim | None) -> float | None:
        at_launch = node_claim.metadata.annotations.get(names.PRICE, "") if node_claim else ""
        price = self._prices.get(labels)
        return (parse_usd(at_launch) or None) if price is None else price


def get_expected_saving(command: Disruption, actual: ActualCosts) -> float | None:
    """Return the planned hourly saving, or that of the remaining nodes if some were excluded."""
    if not command.has_excluded_nodes:
        return parse_usd(command.spec.saving_per_hour)
    if actual.bill:
        return parse_usd(actual.bill.saving_per_hour)
    return subtract_prices(actual.nodes, actual.replacements)


def subtract_prices(removed: Iterable[PricedNode], added: Iterable[PricedNode]) -> float | None:
    """Return the hourly saving of these changes, or None if a price is unknown."""
    before = sum_usd(parse_usd(node.price_usd_per_hour) for node in removed)
    after = sum_usd(parse_usd(node.price_usd_per_hour) for node in added)
    return None if before is None or after is None else before - after


def record_kept_nodes(view: View, command: Disruption, kept: Collection[str]) -> ActualCosts | None:
    """Return the command's record with the pods that have left the nodes which it now keeps."""
    if (actual := command.status.actual) is None:
        return None

    def count_moved(node: PricedNode) -> PricedNode:
        return replace(node, pods_moved=max(node.pods - _count_movable(view, node.name), 0))

    nodes = (count_moved(node) if node.name in kept else node for node in actual.nodes)
    return replace(actual, nodes=tuple(nodes))


def _count_movable(view: View, node_name: str) -> int:
    """A pod that a surge has released has not moved yet, and stays if the surge is undone."""
    pods = view.pods_on(node_name)
    return sum(is_reschedulable(p) or (p.is_released and not p.is_deleting) for p in pods)


def _record_bill(view: View, command: Disruption, at: datetime) -> BillChange | None:
    commitments = view.settings.commitments
    others = concurrency.list_running(view, before=command) if commitments.entries else []
    if commitments.problem or (bill := predict_bill(view, at, others, command)) is None:
        return None
    before = bill.get_totals()
    claims = filter(None, (view.node_claim(spec.name) for spec in command.replacements))
    bill.remove(filter(None, (view.node(ref.name) for ref in command.nodes)))
    after = bill.add(map(bill.get_charge, claims)).get_totals()
    amounts = (before.usd_per_h - after.usd_per_h, after.unused_usd_per_h)
    return BillChange(*(str(round(amount, 6) + 0.0) for amount in amounts))


def _build_price_record(
    name: str, price: float | None, pods: int = 0, launched_at: datetime | None = None
) -> PricedNode:
    return PricedNode(name, "" if price is None else format_usd(price), pods, launched_at)


def compute_saving_usd_per_h(
    view: View, command: Command, bill: Bill | None = None
) -> float | None:
    """Return the price of the nodes minus that of the replacements, or None if unknown.

    The result is negative if the replacements cost more. As in consolidation, each replacement is
    priced as its cheapest type at that type's most expensive offering. With a ``bill``, it is the
    saving on that bill.
    """
    if command.plan.has_unknown_types:
        return None
    pools = {node_claim.node_pool for node_claim in command.replacements}
    types = {pool: node_classes.resolve_for_pool(view, pool) for pool in pools}
    nodes = [*filter(None, (view.node(ref.name) for ref in command.nodes))]
    before = NodePricer(view).get_total_price(nodes)
    after = sum(get_replacement_price(types[new.node_pool], new) for new in command.replacements)
    if before is None or not isfinite(after):
        return None
    if bill is None or bill.problem:
        return before - after
    charges = []
    for claim in command.replacements:
        options = (
            list_charges(types[claim.node_pool], [name], claim.requirements)
            for name in claim.instance_types
        )
        worst = (max(o, key=_get_list_price, default=None) for o in options)
        charges.append(min(filter(None, worst), key=_get_list_price))
    return bill.get_saving(nodes, charges)
