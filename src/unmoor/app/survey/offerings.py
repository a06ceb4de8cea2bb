"""Which instance types does a plan choose from, and at what prices?

For a simulated cluster: those of ``unmoor run``. For any other, the catalogue is moved to
the cluster's zones, and the nodes add their own types, labels and allocatable resources. With
``--cloud``, the account's list takes the place of the catalogue.

Must not: invent a price.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial
from typing import TYPE_CHECKING

import click
from msgspec.structs import replace

from unmoor.app import price_books
from unmoor.app.price_books import Offer
from unmoor.app.survey import type_file
from unmoor.cloud import catalogue
from unmoor.engine.places import capacity_of
from unmoor.model import names, resources
from unmoor.model.instance import InstanceType, Offering
from unmoor.model.node import Node
from unmoor.model.node_template import Subnet
from unmoor.model.prices import CAPACITY_TYPES, PriceBook
from unmoor.model.quantity import QuantityError
from unmoor.model.wording import counted, named

if TYPE_CHECKING:
    from unmoor.app.survey.cloud_types import CloudTypes

UNKNOWN = "unknown"
_OF_FAMILY = ("/instance-hypervisor", "/instance-cpu-manufacturer", "-in-transit-supported")
"""Labels that the catalogue lacks and that all virtual sizes of a family share."""


class ClusterOffer(Offer, frozen=True):
    """``substitute_region``: the region that the prices are from, if the cluster is in another."""

    substitute_region: str = ""


class Prices:
    """What ``--prices`` and ``--cloud`` say; read before the cluster, so mistakes show at once."""

    def __init__(self, given: str = "", *, keeps_rest: bool = False, cloud: str = "") -> None:
        """``given``: a list of instance types, or as for ``price_books.offer``. Raises Failure.

        ``cloud``: the provider whose types and prices replace the bundled catalogue.
        """
        self._types = (type_file.read(given) if given else None) or ()
        self._has_catalogue = keeps_rest or not self._types
        self._read_book = (
            partial(price_books.book_of, "")
            if self._types
            else partial(price_books.book_of, given, keeps_rest=keeps_rest)
        )
        self._book = self._read_book()
        self._cloud: CloudTypes | None = None
        if cloud and not self._has_catalogue:
            raise click.UsageError(
                f"the instance types of {given} replace those of --cloud {cloud}: add --keep-rest "
                "to use both"
            )
        if cloud:
            from unmoor.app.survey import cloud_types  # noqa: PLC0415 - imports asyncio

            self._cloud = cloud_types.CloudTypes(cloud)

    def offer(
        self,
        nodes: Sequence[Node],
        *,
        is_ours: bool,
        subnets: Sequence[Subnet] = (),
        progress: Callable[[str], None] = lambda _: None,
    ) -> tuple[ClusterOffer, list[str]]:
        """Return what is on sale for a cluster with these nodes, and notes about the prices."""
        is_simulated = is_ours and not any(node.provider_id.startswith("aws:") for node in nodes)
        book, is_bundled = self._book, self._has_catalogue
        notes: list[str] = []
        zone_ids = _find_zones(nodes, subnets)
        zones = tuple(zone_ids)
        if self._cloud is not None:
            listing = self._cloud.read(nodes, progress)
            base, is_simulated = _only_in_zones(listing.types, zones), False
            book = self._read_book(base=listing.book)
            is_bundled = listing.book.name == catalogue.list_name()
            notes += listing.warnings
        elif is_simulated:
            base = catalogue.ec2_types() if self._has_catalogue else ()
        else:
            bundled = catalogue.all_ec2_types() if self._has_catalogue else ()
            base = tuple(_in_zones(kind, zones) for kind in bundled)
        if not is_simulated:
            base = _for_cluster(base, nodes, zones)
        by_name = {one.name: one for one in (*book.applied(base), *self._types)}
        types = tuple(by_name[name] for name in sorted(by_name))
        if not is_simulated:
            types = tuple(_labelled(types, nodes))
            if any(zone_ids.values()):
                types = tuple(_with_zone_ids(kind, zone_ids) for kind in types)
        books = [one.price_book for one in self._types[:1]]
        books += [book.full_name] if self._has_catalogue else []
        unpriced = [node for node in nodes if not _is_priced(node, by_name)]
        notes += self._notes(types, unpriced)
        is_unknown = bool(nodes) and len(unpriced) == len(nodes)
        home = catalogue.load().region if is_bundled and book.rest and not is_unknown else ""
        away = tuple(region for region in _values(nodes, names.REGION) if home and region != home)
        if away:
            notes.append(f"catalogue prices are those of {home}, not of {named(away)}")
        if is_bundled or self._cloud is not None:
            notes += self._windows_notes(nodes, by_name, book)
        name = UNKNOWN if is_unknown else ", the rest ".join(books)
        return ClusterOffer(types, name, home if away else ""), notes

    def _windows_notes(
        self, nodes: Sequence[Node], types: dict[str, InstanceType], book: PriceBook
    ) -> Iterator[str]:
        windows = [node for node in nodes if node.metadata.labels.get(names.OS) == names.WINDOWS]
        if book.rest and (priced := sum(_is_priced(node, types) for node in windows)):
            yield (
                f"Linux prices are used for {counted(priced, 'Windows node')}: the Windows "
                "license is in no cost or saving"
            )

    def _notes(self, types: Sequence[InstanceType], unpriced: Sequence[Node]) -> Iterator[str]:
        if unpriced:
            which = named(_values(unpriced, names.INSTANCE_TYPE)) or "no instance type label"
            yield (
                f"the price of {counted(len(unpriced), 'node')} is unknown ({which}) and in no "
                "sum: give --prices FILE"
            )
        if self._book.listed and (idle := self._book.idle(types)):
            yield f"{self._book.name} prices what is not on sale: {named(idle)}"


def _values(nodes: Sequence[Node], label: str) -> tuple[str, ...]:
    return tuple(sorted({node.metadata.labels.get(label, "") for node in nodes} - {""}))


def _is_priced(node: Node, types: dict[str, InstanceType]) -> bool:
    labels = node.metadata.labels
    kind = types.get(labels.get(names.INSTANCE_TYPE, ""))
    where = (labels.get(names.ZONE), names.capacity_type_in(labels))
    sold = kind.offerings if kind is not None else ()
    return any(one.price_usd_per_h for one in sold if (one.zone, one.capacity_type) == where)


def group_by_type(nodes: Sequence[Node]) -> dict[str, list[Node]]:
    """Group nodes by their instance type label."""
    found: dict[str, list[Node]] = {}
    for node in nodes:
        if name := node.metadata.labels.get(names.INSTANCE_TYPE):
            found.setdefault(name, []).append(node)
    return found


def _find_zones(nodes: Sequence[Node], subnets: Sequence[Subnet]) -> dict[str, str]:
    """The zones that have a node or a subnet, sorted, each with its id or ""."""
    labelled = (node.metadata.labels for node in nodes)
    pairs = {(labels.get(names.ZONE, ""), labels.get(names.ZONE_ID, "")) for labels in labelled}
    pairs |= {(subnet.zone, subnet.zone_id) for subnet in subnets}
    return {zone: zone_id for zone, zone_id in sorted(pairs) if zone}


def _with_zone_ids(kind: InstanceType, zones: Mapping[str, str]) -> InstanceType:
    offerings = (
        replace(offering, zone_id=zones.get(offering.zone, "")) for offering in kind.offerings
    )
    return replace(kind, offerings=tuple(offerings))


def _for_cluster(
    listed: Sequence[InstanceType], nodes: Sequence[Node], zones: Sequence[str]
) -> tuple[InstanceType, ...]:
    """Add the types that only nodes have. Their devices are learnt per pool (``node_classes``)."""
    seen = group_by_type(nodes)
    is_ec2 = any(one.name in seen for one in listed) or all(
        node.provider_id.startswith("aws:") for node in nodes
    )
    types = {one.name: one for one in listed if is_ec2}
    for name, those in seen.items():
        labels = those[0].metadata.labels
        arch = labels.get(names.ARCH, "amd64")
        if name in types:
            continue
        bare = InstanceType(
            name=name,
            arch=arch,
            capacity=capacity_of(those[0], None),
            allocatable={},
            offerings=tuple(
                Offering(zone=z, capacity_type=c) for z in zones for c in CAPACITY_TYPES
            ),
            labels={
                names.INSTANCE_TYPE: name,
                names.ARCH: arch,
                names.OS: labels.get(names.OS, "linux"),
            },
        )
        least = least_allocatable(bare, those)
        types[name] = replace(bare, allocatable={k: v for k, v in least.items() if "/" not in k})
    return tuple(types.values())


def _only_in_zones(types: Sequence[InstanceType], zones: Sequence[str]) -> tuple[InstanceType, ...]:
    """Drop the offerings of other zones; none is added, as a cloud's list is complete."""
    return tuple(
        replace(kind, offerings=tuple(o for o in kind.offerings if not zones or o.zone in zones))
        for kind in types
    )


def _in_zones(one: InstanceType, zones: Sequence[str]) -> InstanceType:
    """A zone that the catalogue lacks gets the highest price of any that it has."""
    rising = sorted(one.offerings, key=lambda sold: sold.price_usd_per_h or 0.0)
    dearest = {sold.capacity_type: sold for sold in rising}
    own = {(sold.zone, sold.capacity_type): sold for sold in rising}
    offerings = tuple(
        own.get((zone, kind)) or replace(dearest[kind], zone=zone)
        for zone in zones
        for kind in sorted(dearest)
    )
    return replace(one, offerings=offerings or one.offerings)


def least_allocatable(known: InstanceType, nodes: Sequence[Node]) -> dict[str, int]:
    """A resource that the catalogue does not promise counts only if every Ready node has it."""
    least: dict[str, int] = {}
    ready: list[dict[str, int]] = []
    for node in nodes:
        try:
            amounts = resources.parse_resources(node.status.allocatable)
        except QuantityError:
            continue
        least |= {name: min(one, least.get(name, one)) for name, one in amounts.items() if one > 0}
        if node.is_ready and amounts:
            ready.append(amounts)
    return {
        name: amount
        for name, amount in least.items()
        if name in known.allocatable or all(one.get(name) for one in ready)
    }


def _labelled(types: Sequence[InstanceType], nodes: Sequence[Node]) -> Iterator[InstanceType]:
    """Karpenter's providers describe a type by labels ``karpenter.*/instance-*`` on its nodes."""
    seen = {
        name: {
            key: value
            for key, value in max((node.metadata.labels for node in those), key=len).items()
            if key.startswith("karpenter.") and ("/instance-" in key or names.describes_type(key))
        }
        for name, those in group_by_type(nodes).items()
    }
    cpu_keys = sorted(
        {key for one in seen.values() for key in one if key.endswith("/instance-cpu")}
    )
    families = {
        name.partition(".")[0]: {key: one[key] for key in one if key.endswith(_OF_FAMILY)}
        for name, one in seen.items()
        if one and "metal" not in name
    }
    regions = _values(nodes, names.REGION)
    region = {names.REGION: regions[0]} if regions else {}
    for kind in types:
        labels = dict.fromkeys(cpu_keys, str(kind.capacity.get(resources.CPU, 0) // 1000))
        if "metal" not in kind.name:
            labels |= families.get(kind.name.partition(".")[0], {})
        yield replace(kind, labels=labels | seen.get(kind.name, {}) | kind.labels | region)
