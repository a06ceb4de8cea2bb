"""The instance types and prices that a plan chooses from.

A simulated cluster uses the same types as ``unmoor run``. For any other, the bundled catalog is
mapped to the cluster's zones, and the nodes add their own types, labels and allocatable resources.
``--cloud`` replaces the catalog with the account's list, and ``--prices`` may name a JSON list of
types (docs/evaluate/prices.md). Prices are never guessed.
"""

from collections import deque
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial, wraps
from pathlib import Path
from typing import Annotated

import click
import msgspec
from msgspec.structs import replace

from unmoor.cloud.catalog import instance_types
from unmoor.engine.snapshot.state_node import effective_capacity
from unmoor.errors import Failure
from unmoor.inputs.files import InputError
from unmoor.model import names, resources
from unmoor.model.cloudprovider.catalog_gaps import CatalogGaps
from unmoor.model.cloudprovider.price_file import (
    MAX_PRICE_USD_PER_H,
    MIN_PRICE_USD_PER_H,
    normalize_capacity_type,
)
from unmoor.model.cloudprovider.pricing import CAPACITY_TYPES, PriceBook
from unmoor.model.cloudprovider.types import InstanceType, Offering
from unmoor.model.core.node import Node
from unmoor.model.formatting import PRICE_REMEDY, format_names, format_price_book, pluralize
from unmoor.model.karpenter.ec2 import Subnet
from unmoor.model.karpenter.node_class import NodeClass
from unmoor.model.quantity import QuantityError
from unmoor.model.validation import truncate_text
from unmoor.snapshot import pricing
from unmoor.snapshot.capacity_reservations import ReservationTracker
from unmoor.snapshot.node_sizes import measure_allocatable
from unmoor.snapshot.pricing import PricedCatalog
lazy from unmoor.inputs.documents import load_document
lazy from unmoor.snapshot.sources import cloud as sources_cloud
lazy from unmoor.snapshot.sources.cloud import CloudCatalogReader, RegionCatalog

FORMAT_HINT = 'expected [{"name", "resources", "offerings": [{"zone", "capacityType", "price"}]}]'
MAX_REUSED_RESULTS = 4
type _Types = tuple[InstanceType, ...]
_ARCHITECTURES = {"x86_64": "amd64", "aarch64": "arm64"}
_Price = Annotated[float, msgspec.Meta(ge=MIN_PRICE_USD_PER_H, le=MAX_PRICE_USD_PER_H)]


class _OfferingEntry(msgspec.Struct, rename="camel"):
    zone: str
    capacity_type: str
    price: _Price | None = None
    available: bool = True


class _TypeEntry(msgspec.Struct):
    name: str
    resources: dict[str, str | int | float]
    offerings: list[_OfferingEntry]
    architecture: str = "amd64"
    os: Annotated[tuple[str, ...], msgspec.Meta(min_length=1)] = ("linux",)
    overhead: dict[str, str | int | float] = {}
    labels: dict[str, str] = {}


def read_type_file(file: str, text: str) -> tuple[InstanceType, ...] | None:
    """Parse a JSON list of instance types; return None for other text, which may be a price file.

    Raises Failure naming the file and the field.
    """
    if not text.lstrip().startswith("["):
        return None
    try:
        entries = msgspec.convert(
            load_document(text),
            Annotated[list[_TypeEntry], msgspec.Meta(min_length=1)],
            strict=False,
        )
    except (InputError, msgspec.ValidationError) as error:
        raise Failure(f"--prices {file}: {error}; {FORMAT_HINT}") from None
    by_name: dict[str, InstanceType] = {}
    for index, entry in enumerate(map(_normalize, entries)):
        if problem := _check_label_values(entry):
            raise Failure(f"--prices {file}: $[{index}].{problem}")
        if entry.name in by_name:
            raise Failure(f"--prices {file}: {entry.name} is listed twice; remove one")
        try:
            by_name[entry.name] = _to_instance_type(entry, Path(file).name)
        except QuantityError as error:
            raise Failure(f"--prices {file}: {entry.name}: {error}") from None
    return tuple(by_name.values())


def _normalize(entry: _TypeEntry) -> _TypeEntry:
    """Spell the keywords as node labels do, since any other spelling would match no pod."""
    architecture = entry.architecture.strip().lower()
    return msgspec.structs.replace(
        entry,
        architecture=_ARCHITECTURES.get(architecture, architecture),
        os=tuple(name.strip().lower() for name in entry.os),
        offerings=[
            msgspec.structs.replace(
                offering,
                zone=offering.zone.strip(),
                capacity_type=normalize_capacity_type(offering.capacity_type),
            )
            for offering in entry.offerings
        ],
    )


def _check_label_values(entry: _TypeEntry) -> str:
    """Return the first value that no node could have as a label, with the reason, or ""."""
    fields = [("name", entry.name), ("architecture", entry.architecture)]
    fields += [("os", name) for name in entry.os]
    for index, offering in enumerate(entry.offerings):
        fields.append((f"offerings[{index}].zone", offering.zone))
        fields.append((f"offerings[{index}].capacityType", offering.capacity_type))
    for field, value in fields:
        if problem := names.check_label_value(value) if value else "it must not be empty":
            return f"{field} is {truncate_text(value)!a}: {problem}"
    return ""


def _to_instance_type(entry: _TypeEntry, book: str) -> InstanceType:
    capacity = resources.parse_resources(entry.resources)
    standard = {
        names.INSTANCE_TYPE: entry.name,
        names.ARCH: entry.architecture,
        names.OS: entry.os[0],
    }
    return InstanceType(
        name=entry.name,
        arch=entry.architecture,
        capacity=capacity,
        allocatable=resources.subtract(capacity, resources.parse_resources(entry.overhead)),
        offerings=tuple(
            Offering(
                zone=offering.zone,
                capacity_type=offering.capacity_type,
                price_usd_per_h=offering.price,
                is_available=offering.available,
            )
            for offering in entry.offerings
        ),
        labels=entry.labels | standard,
        price_book=book,
    )


UNKNOWN = "unknown"
_FAMILY_LABEL_SUFFIXES = (
    "/instance-hypervisor",
    "/instance-cpu-manufacturer",
    "-in-transit-supported",
)
"""Labels that the catalog lacks and that all non-metal sizes of a family share."""


class ClusterCatalog(PricedCatalog, frozen=True):
    """The instance types and prices for one cluster.

    ``substitute_region`` is the region of the prices, or "" unless the cluster is in another.
    """

    substitute_region: str = ""
    gaps: CatalogGaps = CatalogGaps()


class PriceSource:
    """Parsed ``--prices`` and ``--cloud``; built before the cluster is read, to fail fast."""

    def __init__(
        self,
        spec: str = "",
        *,
        keep_rest: bool = False,
        cloud: str = "",
        karpenter_book: PriceBook | None = None,
        commitments: str | None = None,
    ) -> None:
        """``spec`` is a file of instance types or prices, or a percentage. Raises Failure.

        ``cloud`` names the provider whose types and prices replace the bundled catalog.
        ``karpenter_book`` replaces the prices of either. ``commitments`` is the text of a
        commitments file, which replaces the setting.
        """
        self.karpenter_book, self.commitments = karpenter_book, commitments
        self._reservations = ReservationTracker()
        self.listing: RegionCatalog | None = None
        """The types of a cloud that the caller has connected to itself."""
        text = pricing.read_price_text(spec)
        self._types = read_type_file(spec, text) or ()
        self._uses_catalog = keep_rest or not self._types
        self._read_book = (
            partial(pricing.load_price_book, "")
            if self._types
            else partial(pricing.load_price_book, spec, keep_rest=keep_rest, text=text)
        )
        self._book = self._read_book()
        self._cloud: CloudCatalogReader | None = None
        if cloud and not self._uses_catalog:
            raise click.UsageError(
                f"the instance types of {spec} replace those of --cloud {cloud}: add --keep-rest "
                "to use both"
            )
        if cloud:
            self._cloud = sources_cloud.CloudCatalogReader(cloud)

    def build_catalog(
        self,
        nodes: Sequence[Node],
        *,
        is_managed: bool,
        subnets: Sequence[Subnet] = (),
        classes: Sequence[NodeClass] = (),
        progress: Callable[[str], None] = lambda _: None,
    ) -> tuple[ClusterCatalog, list[str]]:
        """Return the instance types for a cluster with these nodes, and notes on the prices."""
        is_simulated = is_managed and not any(node.provider_id.startswith("aws:") for node in nodes)
        book, is_bundled = self._book, self._uses_catalog
        notes: list[str] = []
        zone_ids = _find_zones(nodes, subnets)
        zones = tuple(zone_ids)
        listing = self._cloud.read(nodes, progress) if self._cloud else self.listing
        if listing is not None:
            base, is_simulated = _filter_zones(listing.types, zones), False
            book = self._read_book(base=listing.book)
            is_bundled = listing.book.name == instance_types.list_name()
            notes += listing.warnings
        elif is_simulated:
            base = instance_types.ec2_types() if self._uses_catalog else ()
        else:
            bundled = instance_types.all_ec2_types() if self._uses_catalog else ()
            base = _offer_in_zones(bundled, zones)
        book = self.karpenter_book or book
        gaps = self._find_gaps(base, nodes, is_complete=listing is not None)
        if not is_simulated:
            base = _with_zone_ids(_add_node_types(base, nodes, zones), zone_ids)
        by_name = {t.name: t for t in (*_apply_prices(base, book), *self._types)}
        types = tuple(by_name[name] for name in sorted(by_name))
        if not is_managed:
            types = self._reservations.add_offerings(types, nodes, classes, self.karpenter_book)
        if not is_simulated:
            types = _with_zone_ids(_add_node_labels(types, nodes), zone_ids)
        books = [t.price_book for t in self._types[:1]]
        books += [book.full_name] if self._uses_catalog else []
        billed = (node for node in nodes if not names.is_reserved(node.metadata.labels))
        unpriced = [node for node in billed if not _is_priced(node, by_name)]
        notes += self._price_notes(base, types, unpriced, gaps)
        is_unknown = bool(nodes) and len(unpriced) == len(nodes)
        catalog_region = (
            instance_types.load().region
            if is_bundled and book.fallback_factor and not is_unknown
            else ""
        )
        other_regions = tuple(
            r for r in _label_values(nodes, names.REGION) if catalog_region and r != catalog_region
        )
        if other_regions:
            notes.append(
                f"catalog prices are for {catalog_region}, not for {format_names(other_regions)}"
            )
        if is_bundled or listing is not None:
            notes += self._windows_notes(nodes, by_name, book)
        name = UNKNOWN if is_unknown else ", otherwise ".join(books)
        return ClusterCatalog(types, name, catalog_region if other_regions else "", gaps), notes

    def _find_gaps(self, base: _Types, nodes: Sequence[Node], *, is_complete: bool) -> CatalogGaps:
        listed = {instance_type.name for instance_type in (*base, *self._types)}
        from_nodes = frozenset(group_by_type(nodes).keys() - listed)
        if self.karpenter_book is None:
            return CatalogGaps(from_nodes, () if is_complete else None)
        known = {name.lower() for name in listed | from_nodes}
        priced = {name for name, _, _ in self.karpenter_book.listed}
        return CatalogGaps(from_nodes, tuple(sorted(priced - known)))

    def _windows_notes(
        self, nodes: Sequence[Node], types: dict[str, InstanceType], book: PriceBook
    ) -> Iterator[str]:
        windows = [node for node in nodes if node.metadata.labels.get(names.OS) == names.WINDOWS]
        if book.fallback_factor and (priced := sum(_is_priced(node, types) for node in windows)):
            yield (
                f"Linux prices are used for {pluralize(priced, 'Windows node')}: costs and savings "
                "exclude the Windows license"
            )

    def _price_notes(
        self,
        base: Sequence[InstanceType],
        types: Sequence[InstanceType],
        unpriced: Sequence[Node],
        gaps: CatalogGaps,
    ) -> Iterator[str]:
        yield from self.karpenter_book.warnings if self.karpenter_book else ()
        if gaps.unknown:
            yield (
                f"Karpenter prices {pluralize(len(gaps.unknown), 'instance type')} that unmoor "
                f"does not know ({format_names(gaps.unknown)}), and consolidation launches none of "
                "them: upgrade unmoor, or add --cloud aws"
            )
        if unpriced:
            type_names = (
                format_names(_label_values(unpriced, names.INSTANCE_TYPE))
                or "no instance type label"
            )
            yield (
                f"the price of {pluralize(len(unpriced), 'node')} is unknown ({type_names}) and "
                f"excluded from totals: {PRICE_REMEDY}"
            )
        for warning in self._book.list_warnings(base, types):
            yield f"{format_price_book(self._book.name)}: {warning}"


def _reuse_results[**P](convert: Callable[P, _Types]) -> Callable[P, _Types]:
    """Like ``lru_cache``, for arguments that cannot be hashed.

    The catalog has about a thousand types, and a process that reads a cluster repeatedly would
    convert them all each time. Comparing them is fast, since they are mostly the same objects.
    """
    recent = deque[tuple[object, _Types]](maxlen=MAX_REUSED_RESULTS)

    @wraps(convert)
    def reuse(*args: P.args, **kwargs: P.kwargs) -> _Types:
        for known, result in tuple(recent):
            if known == (args, kwargs):
                return result
        result = convert(*args, **kwargs)
        recent.appendleft(((args, kwargs), result))
        return result

    return reuse


@_reuse_results
def _apply_prices(types: _Types, book: PriceBook) -> _Types:
    return book.apply(types)


def _label_values(nodes: Sequence[Node], label: str) -> tuple[str, ...]:
    return tuple(sorted({node.metadata.labels.get(label, "") for node in nodes} - {""}))


def _is_priced(node: Node, types: dict[str, InstanceType]) -> bool:
    labels = node.metadata.labels
    instance_type = types.get(labels.get(names.INSTANCE_TYPE, ""))
    key = (labels.get(names.ZONE), names.get_capacity_type(labels))
    offerings = instance_type.offerings if instance_type is not None else ()
    return any(o.price_usd_per_h for o in offerings if (o.zone, o.capacity_type) == key)


def group_by_type(nodes: Sequence[Node]) -> dict[str, list[Node]]:
    groups: dict[str, list[Node]] = {}
    for node in nodes:
        if name := node.metadata.labels.get(names.INSTANCE_TYPE):
            groups.setdefault(name, []).append(node)
    return groups


def _find_zones(nodes: Sequence[Node], subnets: Sequence[Subnet]) -> dict[str, str]:
    """Map each zone that has a node or a subnet to its zone ID or "", in sorted order."""
    labelled = (node.metadata.labels for node in nodes)
    pairs = {(labels.get(names.ZONE, ""), labels.get(names.ZONE_ID, "")) for labels in labelled}
    pairs |= {(subnet.zone, subnet.zone_id) for subnet in subnets}
    return {zone: zone_id for zone, zone_id in sorted(pairs) if zone}


@_reuse_results
def _with_zone_ids(
    types: tuple[InstanceType, ...], zones: Mapping[str, str]
) -> tuple[InstanceType, ...]:
    if not any(zones.values()):
        return types
    return tuple(
        replace(t, offerings=tuple(replace(o, zone_id=zones.get(o.zone, "")) for o in t.offerings))
        for t in types
    )


def _add_node_types(
    listed: Sequence[InstanceType], nodes: Sequence[Node], zones: Sequence[str]
) -> tuple[InstanceType, ...]:
    """Add the instance types that nodes use but ``listed`` lacks.

    Their extended resources, such as GPUs, are left out here and derived later for each pool.
    """
    nodes_by_type = group_by_type(nodes)
    is_ec2 = any(instance_type.name in nodes_by_type for instance_type in listed) or all(
        node.provider_id.startswith("aws:") for node in nodes
    )
    types = {instance_type.name: instance_type for instance_type in listed if is_ec2}
    for name, type_nodes in nodes_by_type.items():
        labels = type_nodes[0].metadata.labels
        arch = labels.get(names.ARCH, "amd64")
        if name in types:
            continue
        bare = InstanceType(
            name=name,
            arch=arch,
            capacity=resources.max_resources(*(effective_capacity(n, None) for n in type_nodes)),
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
        allocatable = measure_allocatable(bare, type_nodes)
        standard = {k: v for k, v in allocatable.items() if not resources.is_added_by_node(k)}
        types[name] = replace(bare, allocatable=standard)
    return tuple(types.values())


def _filter_zones(types: Sequence[InstanceType], zones: Sequence[str]) -> tuple[InstanceType, ...]:
    """Keep only the offerings in ``zones``. None is added, because a cloud's list is complete."""
    return tuple(
        replace(t, offerings=tuple(o for o in t.offerings if not zones or o.zone in zones))
        for t in types
    )


@_reuse_results
def _offer_in_zones(types: _Types, zones: Sequence[str]) -> _Types:
    return tuple(_map_to_zones(instance_type, zones) for instance_type in types)


def _map_to_zones(instance_type: InstanceType, zones: Sequence[str]) -> InstanceType:
    """Offer the type in ``zones``. A zone that the catalog lacks gets the type's highest price."""
    by_price = sorted(instance_type.offerings, key=lambda offering: offering.price_usd_per_h or 0.0)
    most_expensive = {offering.capacity_type: offering for offering in by_price}
    by_zone = {(offering.zone, offering.capacity_type): offering for offering in by_price}
    offerings = tuple(
        by_zone.get((zone, capacity_type)) or replace(most_expensive[capacity_type], zone=zone)
        for zone in zones
        for capacity_type in sorted(most_expensive)
    )
    return replace(instance_type, offerings=offerings or instance_type.offerings)


def _add_node_labels(types: _Types, nodes: Sequence[Node]) -> _Types:
    """Copy the provider's ``instance-*`` and ``sku-*`` labels from nodes to their types."""
    labels_by_type = {
        name: {
            key: value
            for key, value in max((node.metadata.labels for node in type_nodes), key=len).items()
            if key != names.INSTANCE_TENANCY  # It is chosen at launch.
            if (key.startswith("karpenter.") and "/instance-" in key)
            or (names.is_instance_type_label(key) and not key.startswith(names.AUTO_MODE_GROUP))
        }
        for name, type_nodes in group_by_type(nodes).items()
    }
    labelled = {name: own for name, own in labels_by_type.items() if own}
    return _add_labels(types, labelled, _label_values(nodes, names.REGION))


@_reuse_results
def _add_labels(
    types: _Types, labels_by_type: Mapping[str, dict[str, str]], regions: Sequence[str]
) -> _Types:
    cpu_keys = sorted(
        {key for own in labels_by_type.values() for key in own if key.endswith("/instance-cpu")}
    )
    families = {
        name.partition(".")[0]: {
            key: own[key] for key in own if key.endswith(_FAMILY_LABEL_SUFFIXES)
        }
        for name, own in labels_by_type.items()
        if "metal" not in name
    }
    region = {names.REGION: regions[0]} if regions else {}
    result = []
    for instance_type in types:
        labels = dict.fromkeys(cpu_keys, str(instance_type.capacity.get(resources.CPU, 0) // 1000))
        if "metal" not in instance_type.name:
            labels |= families.get(instance_type.name.partition(".")[0], {})
        labels |= labels_by_type.get(instance_type.name, {}) | instance_type.labels | region
        result.append(replace(instance_type, labels=labels))
    return tuple(result)
