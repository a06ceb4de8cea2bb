"""The bill with Savings Plans and Reserved Instances. Rows must be in the plain form."""

import csv
from datetime import datetime

TYPE, ZONE = "node.kubernetes.io/instance-type", "topology.kubernetes.io/zone"
KINDS = ("reserved", "ec2-instance", "compute")


class Bill:
    def __init__(self, items, types, at):
        configs = (item.get("data") or {} for item in items if item.get("kind") == "ConfigMap")
        texts = (data.get("unmoor.commitments", "") for data in configs)
        rows = (row for text in texts for row in csv.DictReader(text.splitlines()))
        active = (r for r in rows if not r["until"] or at < datetime.fromisoformat(r["until"]))
        self.commitments = sorted(active, key=lambda r: (KINDS.index(r["kind"]), not r["zone"]))
        self._offerings = {entry["name"]: entry["offerings"] for entry in types}

    def get_total(self, nodes):
        total, left = 0.0, {node.name: node.price or 0.0 for node in nodes}
        for row in self.commitments:
            fee, cover = self._price(row)
            total += fee
            for node in (node for node in nodes if _covers(row, node.labels)):
                used = min(cover, left[node.name])
                cover, left[node.name] = cover - used, left[node.name] - used
        return total + sum(left.values())

    def _price(self, row):
        """Return what a commitment costs, and the list price that it covers."""
        fee, rate = float(row["USD per hour"] or 0), 1 - float(row["discount"] or 0)
        if row["kind"] != "reserved":
            return fee, fee / rate
        offerings = self._offerings[row["instance type"]]
        price = min(o["price"] for o in offerings if o["capacityType"] == "on-demand")
        cover = float(row["count"]) * price
        return fee or cover * rate, cover


def _covers(row, labels):
    name, own = row["instance type"], labels.get(TYPE, "")
    if labels.get("karpenter.sh/capacity-type", "on-demand") != "on-demand":
        return False
    if row["zone"]:
        return (name, row["zone"]) == (own, labels.get(ZONE))
    return name.split(".")[0] in {"", own.split(".")[0]}
