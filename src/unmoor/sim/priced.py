"""Invariants for voluntary disruption: cost, protection, workload cooldown and budgets.

They read raw objects and share no code with the policy that they check.
"""

from __future__ import annotations

from collections.abc import Iterator

from unmoor.model.base import JSON
from unmoor.sim import past
from unmoor.sim import truth as raw
from unmoor.sim.apiserver.storage import WriteRecord
from unmoor.sim.methods import is_cost_driven
from unmoor.sim.past import CommandHistory


class CostInvariant:
    """Consolidation never raises cost.

    When a command passes validation, its replacements exist and cost less than its nodes, at the
    prices of the offerings actually launched.
    """

    name = "no-bill-rises"

    def __init__(self, history: CommandHistory) -> None:
        """Index the offering prices."""
        self._truth = history.truth
        self._prices = {
            (instance_type.name, offering.zone, offering.capacity_type): offering.price_usd_per_h
            for instance_type in self._truth.types
            for offering in instance_type.offerings
        }
        self._node_prices: dict[str, float] = {}

    def check(self, entry: WriteRecord, writer: str) -> Iterator[str]:
        """Yield a violation if a command proceeds although its replacements are not cheaper."""
        del writer
        command, old = entry.obj, entry.old
        if command.get("kind") != "Disruption" or not is_cost_driven(command):
            return
        is_validated = past.command_phase(command) == "Deleting" != past.command_phase(old or {})
        launched = (command.get("status") or {}).get("launched") or {}
        if not is_validated or not launched:
            return
        left_out = (command.get("status") or {}).get("leftOut") or {}
        candidates = [
            candidate
            for candidate in command["spec"].get("nodes") or ()
            if candidate["name"] not in left_out
        ]
        nodes = (self._truth.get("Node", candidate["name"]) for candidate in candidates)
        if all(node is None or raw.is_deleting(node) for node in nodes):
            return  # A user deleted the nodes, so their pods need the replacements at any price.
        old_prices = [self._node_prices.get(candidate["uid"]) for candidate in candidates]
        replacements = [
            machine
            for machine in self._truth.all("Machine")
            if raw.uid(machine) in launched.values()
        ]
        new_prices = [self._price(machine) for machine in replacements]
        before, after = (
            sum(price or 0.0 for price in old_prices),
            sum(price or 0.0 for price in new_prices),
        )
        if None in old_prices or None in new_prices:
            yield "nobody knows what it costs"
        elif after >= before:
            yield f"what goes costs {before:g} USD/h, and what comes {after:g}"

    def record(self, entry: WriteRecord, writer: str) -> None:
        """Record a node's price, which is needed even after the node is gone."""
        del writer
        if entry.obj.get("kind") == "Node" and entry.type != "DELETED":
            price = self._price(entry.obj)
            if price is not None:
                self._node_prices[raw.uid(entry.obj)] = price

    def _price(self, obj: JSON) -> float | None:
        """Return the price of the instance behind a Node or Machine."""
        holder = obj["spec"] if obj["kind"] == "Node" else obj.get("status") or {}
        instance = self._truth.instance_for(holder.get("providerID", ""))
        spec = instance["spec"] if instance is not None else {}
        keys = ("instanceType", "zone", "capacityType")
        instance_type, zone, capacity_type = (spec.get(key, "") for key in keys)
        return self._prices.get((instance_type, zone, capacity_type))
