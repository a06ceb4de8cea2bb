"""The invariants that consolidation lowers the bill, with or without commitments."""

import csv
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from datetime import datetime
from functools import cached_property

from tests.invariants.command_history import CommandHistory, WriteInvariant, command_phase
from tests.invariants.ground_truth import GroundTruth, get_status, is_deleting, name_of, uid_of
from tests.invariants.methods import is_cost_driven
from tests.invariants.replacements import list_replacements
from tests.invariants.tally import Check
from unmoor.model import names
from unmoor.model.core.meta import JSON
from unmoor.sim.apiserver.storage import WriteRecord

SETTING = "unmoor.commitments"
KINDS = ("reserved", "ec2-instance", "compute")
Offering = tuple[str, str, str]


def get_commitments(truth: GroundTruth) -> list[dict[str, str]]:
    """Return the rows of the commitments that have not ended, in the order in which they apply."""
    now, config_maps = truth.now(), truth.all("ConfigMap")
    texts = ((config.get("data") or {}).get(SETTING, "") for config in config_maps)
    rows = (row for text in texts for row in csv.DictReader(text.splitlines()))
    rows = (row for row in rows if row.get("state", "active") == "active")
    active = (row for row in rows if not row["until"] or now < datetime.fromisoformat(row["until"]))
    return sorted(active, key=lambda row: (KINDS.index(row["kind"]), not row["zone"]))


def _parse_ratio(text: str) -> float:
    return float(text[:-1]) / 100 if text.endswith("%") else float(text)


def sum_uncovered(
    commitments: list[dict[str, str]], usage: list[Offering], prices: Mapping[Offering, float]
) -> float:
    """Return the list price of the usage that the commitments do not cover."""
    left = {o: count * prices.get(o, 0.0) for o, count in Counter(usage).items()}
    for row in commitments:
        name, zone = row["instance type"], row["zone"]
        if row["kind"] == "reserved":
            listed = (p for o, p in prices.items() if o[::2] == (name, names.ON_DEMAND))
            cover = float(row["count"]) * min(listed)
        else:
            cover = float(row["USD per hour"]) / (1 - _parse_ratio(row["discount"]))
        for offering in (o for o in left if o[2] == names.ON_DEMAND):
            family = offering[0].split(".")[0]
            if offering[:2] == (name, zone) if zone else name.split(".")[0] in {"", family}:
                used = min(cover, left[offering])
                cover, left[offering] = cover - used, left[offering] - used
    return sum(left.values())


class CostInvariant(WriteInvariant):
    """A consolidation command that launches nodes lowers the cluster's bill.

    With commitments, what nodes add to the bill grows with the usage of the others. The controller
    counts other commands as finished and may have a stale cache, so the old nodes are priced beside
    every instance that it may have counted, and the replacements beside those that it must have
    counted.
    """

    name = "no-bill-rises"
    checked_kinds: tuple[str, ...] = ("Disruption",)
    recorded_kinds: tuple[str, ...] = ("Node",)
    _has_commitments = False

    def __init__(self, history: CommandHistory) -> None:
        super().__init__(history)
        self._offerings: dict[str, Offering] = {}
        """The offering of each node that has ever existed, by name."""
        self._created_at_s: dict[str, float] = {}
        self._gone_at_s: dict[str, float] = {}

    @cached_property
    def _prices(self) -> dict[Offering, float]:
        return {
            (it.name, offering.zone, offering.capacity_type): offering.price_usd_per_h
            for it in self._truth.types
            for offering in it.offerings
            if offering.price_usd_per_h is not None
        }

    def check(self, entry: WriteRecord, _writer: str) -> Iterator[str]:
        command, truth = entry.obj, self._truth
        if not is_cost_driven(command):
            return
        is_validated = command_phase(command) == "Deleting" != command_phase(entry.old or {})
        launched = get_status(command).get("launched") or {}
        if not (is_validated and launched):
            return
        if bool(commitments := get_commitments(truth)) != self._has_commitments:
            return
        left_out = get_status(command).get("leftOut") or {}
        old = [n["name"] for n in command["spec"]["nodes"] if n["name"] not in left_out]
        nodes = filter(None, (truth.get("Node", name) for name in old))
        if all(any(map(is_deleting, [node, *truth.node_claims_of(node)])) for node in nodes):
            return  # A user deleted the nodes, so their pods need the replacements at any price.
        yield Check.APPLIES
        claims = [claim for claim in truth.all("NodeClaim") if uid_of(claim) in launched.values()]
        provider_ids = [get_status(claim).get("providerID", "") for claim in claims]
        new = [name_of(node) for i in provider_ids for node in truth.nodes_for(i)]
        before, after = [self._offerings[n] for n in old], [*map(self._get_offering, provider_ids)]
        possible, certain = self._list_others(command, {*old, *new}) if commitments else ([], [])
        saved = self._get_cost(commitments, possible, before)
        added = self._get_cost(commitments, certain, after)
        billed = {offering for offering in (*before, *after) if offering[2] != names.RESERVED}
        if not (commitments or self._prices.keys() >= billed):
            yield "the price of a node or replacement is unknown"
        elif added >= saved:
            yield f"the nodes add {saved:g} USD/h to the bill, and their replacements {added:g}"

    def _list_others(self, command: JSON, own: set[str]) -> tuple[list[Offering], list[Offering]]:
        """Return the other instances that the controller may have counted, and must have."""
        truth, window_s = self._truth, self._history.tolerances.staleness_s
        since_s = truth.time_s() - window_s
        others = [c for c in truth.commands_since(window_s) if uid_of(c) != uid_of(command)]
        leaving = {node["name"] for other in others for node in other["spec"].get("nodes") or ()}
        seen = [n for n in self._offerings if self._gone_at_s.get(n, since_s) >= since_s]
        possible = [self._offerings[name] for name in seen if name not in own]
        unregistered = [
            self._get_offering(provider_id)
            for provider_id in (get_status(c).get("providerID") for c in truth.all("NodeClaim"))
            if provider_id and not truth.nodes_for(provider_id)
        ]
        planned = {
            (spec["name"], name)
            for other in others
            if command_phase(other) in {"Pending", "Launching"}
            for spec in list_replacements(other)
            for name in spec.get("instanceTypes", ())[:1]
        }
        possible += unregistered
        possible += (o for _, name in sorted(planned) for o in self._prices if o[0] == name)
        certain = [
            self._offerings[name_of(node)]
            for node in truth.all("Node")
            if name_of(node) not in own | leaving
            and self._created_at_s[name_of(node)] < since_s
            and not any(map(is_deleting, [node, *truth.node_claims_of(node)]))
        ]
        return possible, certain

    def _get_offering(self, provider_id: str) -> Offering:
        spec = (self._truth.instance_for(provider_id) or {}).get("spec", {})
        return spec.get("instanceType", ""), spec.get("zone", ""), spec.get("capacityType", "")

    def _get_cost(
        self, commitments: list[dict[str, str]], others: list[Offering], added: Iterable[Offering]
    ) -> float:
        """Return what the instances add to the bill of the others."""
        before = sum_uncovered(commitments, others, self._prices)
        return round(sum_uncovered(commitments, [*others, *added], self._prices) - before, 9)

    def record(self, entry: WriteRecord, _writer: str) -> None:
        name, now_s = name_of(entry.obj), self._truth.time_s()
        if entry.type == "DELETED":
            self._gone_at_s[name] = now_s
            return
        if self._gone_at_s.pop(name, None) is not None or name not in self._offerings:
            self._created_at_s[name] = now_s
        labels = entry.obj["metadata"].get("labels") or {}
        offering = self._get_offering(entry.obj["spec"].get("providerID", ""))
        labelled = labels.get(names.INSTANCE_TYPE, ""), labels.get(names.ZONE, "")
        self._offerings[name] = (
            offering if offering[0] else (*labelled, names.get_capacity_type(labels))
        )


class CommittedCostInvariant(CostInvariant):
    """The same, counted separately for clusters with Savings Plans or Reserved Instances."""

    name = "no-committed-bill-rises"
    _has_commitments = True
