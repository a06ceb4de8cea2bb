"""The hourly bill of the whole cluster, given its Savings Plans and Reserved Instances.

The bill is the commitments, plus the on-demand usage that they do not cover, plus spot. A node has
no price of its own on that bill: a command saves the difference between two totals. Nothing here
runs unless ``unmoor.commitments`` is set.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from datetime import datetime
from math import inf
from typing import NamedTuple

from unmoor.engine import node_classes
from unmoor.engine.node_prices import NodePrices
from unmoor.engine.scheduling.nodes import available_offerings
from unmoor.model import names
from unmoor.model.cloudprovider.types import InstanceType
from unmoor.model.config.commitments import (
    ANY_SCOPE,
    DEFAULT_PLATFORM,
    SETTING,
    Charge,
    Commitment,
    Coverage,
    Scope,
    get_node_platform,
    get_platform,
)
from unmoor.model.core.meta import Object
from unmoor.model.disruption import Disruption, ReplacementSpec
from unmoor.model.karpenter.node_pool import node_requirements
from unmoor.model.kinds import NODE_CLAIMS, NODE_POOLS, NODES
from unmoor.model.moment import rfc3339
from unmoor.model.requirement import RequirementError, Requirements
from unmoor.model.state.snapshot import View
from unmoor.policy.provisioning import offerings

UNLIMITED_USD_PER_H = 1e15


class CommitmentUse(NamedTuple):
    """What a commitment costs per hour, and how much of that pays for nothing."""

    commitment: Commitment
    usd_per_h: float
    unused_usd_per_h: float


class BillTotals(NamedTuple):
    """The bill in USD per hour, and what the same nodes would cost at list prices."""

    usd_per_h: float
    list_usd_per_h: float
    uses: tuple[CommitmentUse, ...]

    @property
    def committed_usd_per_h(self) -> float:
        return sum(use.usd_per_h for use in self.uses)

    @property
    def unused_usd_per_h(self) -> float:
        return sum(use.unused_usd_per_h for use in self.uses)


class _PricedCommitment(NamedTuple):
    commitment: Commitment
    usd_per_h: float
    covered_usd_per_h: float


def _price_commitment(
    commitment: Commitment, types: Mapping[str, InstanceType]
) -> _PricedCommitment | None:
    """Return what a commitment costs and covers, or None if its instance type has no price.

    The sizes of a family are priced in proportion to their normalization factors, so the list price
    also measures how much of another size a Reserved Instance covers.
    """
    rate = 1.0 - (commitment.discount or 0.0)
    if commitment.count is None:
        usd_per_h = commitment.usd_per_h or 0.0
        return _PricedCommitment(commitment, usd_per_h, usd_per_h / rate)
    instance_type = types.get(commitment.instance_type)
    if instance_type is None:
        return None
    prices = [
        offering.price_usd_per_h
        for offering in instance_type.offerings
        if offering.capacity_type == names.ON_DEMAND
        and offering.price_usd_per_h
        and commitment.zone in {"", offering.zone}
    ]
    if not prices:
        return None
    covered = commitment.count * min(prices)
    return _PricedCommitment(commitment, commitment.usd_per_h or covered * rate, covered)


class Bill:
    """The bill of the instances that have been added, under the commitments active at one time."""

    def __init__(self, view: View, at: datetime) -> None:
        types, commitments = offerings.get_types_by_name(view), view.settings.commitments
        self._prices = NodePrices(view, types)
        active = (_price_commitment(c, types) for c in _list_applicable(view, at))
        # Reserved Instances apply first, and within a scope the largest discount does.
        self._commitments = sorted(
            filter(None, active),
            key=lambda c: (c.commitment.count is None, c.usd_per_h / c.covered_usd_per_h),
        )
        limits = defaultdict[Scope, float](float)
        for priced in self._commitments:
            limits[priced.commitment.scope] += priced.covered_usd_per_h
        self.problem = commitments.problem
        """Why the commitments are unknown. Every on-demand node is then assumed to be prepaid."""
        self.coverage = Coverage({ANY_SCOPE: UNLIMITED_USD_PER_H} if self.problem else dict(limits))
        self._list_usd_per_h = self._uncovered_usd_per_h = 0.0
        self.covered_offerings: dict[object, list[tuple[float, Charge]]] = {}
        """The offerings that unused commitments cover, cached by pool and unused amounts."""

    def get_charge(self, obj: Object) -> Charge:
        """Return the charge for a node or a launched NodeClaim. An unknown price counts as 0."""
        return Charge.from_labels(obj.metadata.labels, self._prices.get(obj.metadata.labels))

    def add(self, charges: Iterable[Charge]) -> Bill:
        for charge in charges:
            self._list_usd_per_h += charge.usd_per_h
            self._uncovered_usd_per_h += self.coverage.add(charge)
        return self

    def remove(self, nodes: Iterable[Object]) -> Bill:
        for charge in map(self.get_charge, nodes):
            self._list_usd_per_h -= charge.usd_per_h
            self._uncovered_usd_per_h -= self.coverage.remove(charge)
        return self

    def without(self, nodes: Iterable[Object]) -> Coverage:
        """Return the coverage that is left once these nodes are gone."""
        coverage = self.coverage.copy()
        for node in nodes:
            coverage.remove(self.get_charge(node))
        return coverage

    def get_saving(self, nodes: Iterable[Object], added: Iterable[Charge] = ()) -> float:
        """Return what replacing these nodes saves per hour. It is negative if the bill rises."""
        coverage = self.coverage.copy()
        saved = sum(coverage.remove(self.get_charge(node)) for node in nodes)
        return round(saved - sum(map(coverage.add, added)), 9) + 0.0

    def get_totals(self) -> BillTotals:
        unused, uses = dict[Scope, float](), list[CommitmentUse]()
        for commitment, usd_per_h, covered in reversed(self._commitments):
            left = unused.setdefault(commitment.scope, self.coverage.get_unused(commitment.scope))
            unused[commitment.scope] = max(left - covered, 0.0)
            uses.insert(0, CommitmentUse(commitment, usd_per_h, usd_per_h * min(left / covered, 1)))
        total = self._uncovered_usd_per_h + sum(use.usd_per_h for use in uses)
        return BillTotals(total, self._list_usd_per_h, tuple(uses))


def requires_dedicated(requirements: Requirements) -> bool:
    """Return whether a NodeClaim gets dedicated hardware. Shared hardware is preferred."""
    return _excludes(requirements, names.INSTANCE_TENANCY, names.DEFAULT_TENANCY)


def _excludes(requirements: Requirements, key: str, value: str) -> bool:
    return key in requirements and not requirements.get(key).allows(value)


def _list_platforms(view: View) -> Iterator[str]:
    """Yield the platforms that the cluster runs or can launch."""
    yield DEFAULT_PLATFORM
    for pool in view.all(NODE_POOLS).values():
        with suppress(RequirementError):
            required = node_requirements(pool)
            is_windows = _excludes(required, names.OS, "linux")
            yield get_platform(is_windows=is_windows, is_dedicated=requires_dedicated(required))
    yield from (get_node_platform(node.metadata.labels) for node in view.all(NODES).values())


def _list_zones(view: View) -> Iterator[str]:
    yield from (node.metadata.labels.get(names.ZONE, "") for node in view.all(NODES).values())
    for instance_type in offerings.get_types_by_name(view).values():
        yield from (offering.zone for offering in instance_type.offerings)


def _find_mismatch(view: View, commitment: Commitment) -> str:
    """Return why the commitment is for nodes that this cluster cannot have, or ""."""
    region = commitment.region
    if region and not any(zone.startswith(region) for zone in _list_zones(view)):
        return f"is for {region}, where this cluster has no zone"
    if commitment.platform not in _list_platforms(view):
        return f"is for {commitment.platform} instances, which no node or pool uses"
    return ""


def _list_applicable(view: View, at: datetime) -> Iterator[Commitment]:
    entries = view.settings.commitments.entries
    return (c for c in entries if c.is_active(at) and not _find_mismatch(view, c))


def has_commitments(view: View, at: datetime) -> bool:
    return any(_list_applicable(view, at))


def list_ignored(view: View, at: datetime) -> Iterator[tuple[str, str]]:
    """Yield a message and a remedy for each commitment that does not count, and never will."""
    yield from view.settings.commitments.skipped
    for commitment in view.settings.commitments.entries:
        name = commitment.display_name
        if commitment.until and commitment.until <= at:
            yield f"{name} ended at {rfc3339(commitment.until)}", f"renew or remove it in {SETTING}"
        elif mismatch := _find_mismatch(view, commitment):
            yield f"{name} {mismatch}", f"remove it from {SETTING}"
        elif _price_commitment(commitment, offerings.get_types_by_name(view)) is None:
            remedy = f"correct its instance type or zone in {SETTING}"
            yield f"{name} matches no offering with a known on-demand price", remedy


def list_notes(view: View, at: datetime) -> Iterator[str]:
    """Yield the commitments that have yet to start, and the notes on how the file was read."""
    for commitment in view.settings.commitments.entries:
        if commitment.start and at < commitment.start:
            start = rfc3339(commitment.start)
            yield f"{commitment.display_name} does not count until its start at {start}"
    yield from (f"{SETTING}: {note}" for note in view.settings.commitments.notes)


def describe_ignored(view: View, at: datetime) -> Iterator[str]:
    """Yield a sentence for each part of the commitments file that does not count."""
    for message, remedy in list_ignored(view, at):
        yield f"{message}, so it does not count; {remedy}"
    yield from list_notes(view, at)


def list_overpriced(view: View, at: datetime) -> Iterator[tuple[Commitment, float, float]]:
    """Yield each commitment that costs more than what it covers, with both amounts per hour."""
    for commitment in _list_applicable(view, at):
        priced = _price_commitment(commitment, offerings.get_types_by_name(view))
        if priced and round(priced.usd_per_h - priced.covered_usd_per_h, 6) > 0:
            yield priced


def read_bill(view: View, at: datetime) -> Bill | None:
    """Return the bill of all nodes as they are, or None without an active commitment."""
    if not has_commitments(view, at):
        return None
    bill = Bill(view, at)
    return bill.add(map(bill.get_charge, view.present_nodes()))


def predict_bill(
    view: View,
    at: datetime,
    commands: Sequence[Disruption],
    own: Disruption | None = None,
) -> Bill | None:
    """Return the bill once ``commands`` and all deletions have finished, or None without one.

    The command ``own`` is assumed not to have begun.
    """
    if not (has_commitments(view, at) or view.settings.commitments.problem):
        return None
    bill = Bill(view, at)
    leaving = {node.name for command in commands for node in command.nodes}
    staying = {node.name for node in own.nodes} if own else set()
    ignored = {spec.name for spec in own.replacements} if own else set()
    registered = set()
    for node in view.sorted(NODES):
        claim = view.node_claim_for_node(node)
        registered.add(claim.name if claim else "")
        is_leaving = node.name in leaving or node.is_deleting or (claim and claim.is_deleting)
        if node.name in staying or not (is_leaving or (claim and claim.name in ignored)):
            bill.add([bill.get_charge(node)])
    counted = registered | ignored
    for claim in view.sorted(NODE_CLAIMS):
        if claim.is_launched and not claim.is_deleting and claim.name not in counted:
            counted.add(claim.name)
            bill.add([bill.get_charge(claim)])
    specs = (spec for command in commands for spec in command.replacements)
    for spec in (spec for spec in specs if spec.name not in counted):
        bill.add(filter(None, [predict_charge(list_spec_charges(view, spec))]))
    return bill


def list_charges(
    types: Mapping[str, InstanceType], type_names: Iterable[str], requirements: Requirements
) -> Iterator[Charge]:
    """Yield the offerings that a NodeClaim may launch as. A type launches as spot if it can."""
    is_dedicated = requires_dedicated(requirements)
    for name in filter(types.__contains__, type_names):
        is_windows = types[name].labels.get(names.OS) == names.WINDOWS
        platform = get_platform(is_windows=is_windows, is_dedicated=is_dedicated)
        available = available_offerings(types[name], requirements)
        for o in [o for o in available if o.capacity_type == names.SPOT] or available:
            price = 0.0 if o.capacity_type == names.RESERVED else o.price_usd_per_h or inf
            yield Charge(name, o.zone, o.capacity_type, price, platform)


def list_spec_charges(view: View, spec: ReplacementSpec) -> list[Charge]:
    with suppress(RequirementError):  # That command fails, and launches nothing.
        types = node_classes.resolve_for_pool(view, spec.node_pool)
        requirements = Requirements.from_api(spec.requirements)
        return list(list_charges(types, spec.instance_types, requirements))
    return []


def predict_charge(charges: Iterable[Charge]) -> Charge | None:
    """Return the offering that the cloud is expected to pick, which goes by list prices."""
    priced = (charge for charge in charges if charge.usd_per_h < inf)
    return min(priced, key=lambda charge: (charge.usd_per_h, charge), default=None)
