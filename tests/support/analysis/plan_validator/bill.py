"""The bill with Savings Plans and Reserved Instances, computed as the swarm's invariant does."""

from unmoor.model import names
from unmoor.sim.invariants.commitments import read_commitments, sum_uncovered

KEYS = (names.INSTANCE_TYPE, names.ZONE)


class Bill:
    def __init__(self, items, types, at):
        self.commitments = read_commitments((i for i in items if i.get("kind") == "ConfigMap"), at)
        self._prices = {
            (entry["name"], o["zone"], o["capacityType"]): o.get("price") or 0.0
            for entry in (types if self.commitments else ())
            for o in entry["offerings"]
        }

    def get_total(self, nodes):
        labels = [node.labels for node in nodes]
        usage = [(*map(found.get, KEYS), names.get_capacity_type(found)) for found in labels]
        uncovered = sum_uncovered(self.commitments, usage, self._prices)
        return uncovered + sum(map(self._get_fee, self.commitments))

    def _get_fee(self, row):
        if row["USD per hour"]:
            return float(row["USD per hour"])
        key = (row["instance type"], names.ON_DEMAND)
        price = min(price for offering, price in self._prices.items() if offering[::2] == key)
        return float(row["count"]) * price * (1 - float(row["discount"]))
