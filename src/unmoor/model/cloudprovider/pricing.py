"""Price books: named price sources for offerings.

A book lists explicit prices, scales the catalog's prices, or both. Its name is shown with every
figure derived from it. An unknown price is None, never zero.
"""

import re
from collections.abc import Iterable, Mapping
from functools import lru_cache

import msgspec

from unmoor.model import names
from unmoor.model.cloudprovider.types import InstanceType, Offering
from unmoor.model.formatting import format_names
from unmoor.model.validation import truncate_text

ANY_ZONE = "*"
"""In a price list: every zone that has no entry of its own."""
CAPACITY_TYPES = (names.ON_DEMAND, names.SPOT)
MIN_PERCENT = -99.0
MAX_PERCENT = 1000.0
MAX_PLAUSIBLE_RATIO = 10
"""A price this many times above or below the catalog's is probably in another unit."""

type PriceList = Mapping[tuple[str, str, str], float]
"""USD per hour, keyed by (instance type, location, capacity type) in lower case.

The location is a zone, a zone ID, a region or ANY_ZONE.
"""

_PERCENTAGE = re.compile(r"([+-][0-9]{1,6}(?:\.[0-9]{1,6})?) ?%")
_ZONE_SUFFIX = re.compile(r"(?<=[0-9])-?[a-z]$|(?<=[a-z])-[0-9]$")
"""Matches what a zone adds to its region's name, as in us-east-1a, europe-west1-b and eastus-1."""
_ZONE_ID = re.compile(r"[a-z0-9-]+-az[0-9]+")


@lru_cache(maxsize=1024)
def _scopes(zone: str, zone_id: str) -> tuple[str, ...]:
    """Return the locations to look up for a zone, from the most specific one to ANY_ZONE."""
    return zone.lower(), zone_id, _ZONE_SUFFIX.sub("", zone.lower()), ANY_ZONE


class PriceError(ValueError):
    """Invalid prices; the message gives location, value, problem and remedy."""


class PriceBook(msgspec.Struct, frozen=True, kw_only=True):
    """A named set of prices.

    ``fallback_factor`` multiplies the catalog price of unlisted offerings; None makes them unknown.
    ``spot_note`` is a caveat that is shown with each spot price. If ``available`` is set, every
    offering that it lacks becomes unavailable; its keys are like those of ``listed``, with a zone.
    ``warnings`` are about the source that the prices were read from.
    """

    name: str
    listed: PriceList = {}
    fallback_factor: float | None = None
    spot_note: str = ""
    available: frozenset[tuple[str, str, str]] | None = None
    warnings: tuple[str, ...] = ()

    @property
    def full_name(self) -> str:
        return f"{self.name}, {self.spot_note}" if self.spot_note else self.name

    def _get_listed(self, instance_type: str, offering: Offering) -> float | None:
        for zone in _scopes(offering.zone, offering.zone_id):
            listed = self.listed.get((instance_type.lower(), zone, offering.capacity_type))
            if listed is not None:
                return listed
        return None

    def price_usd_per_h(self, instance_type: str, offering: Offering) -> float | None:
        if (listed := self._get_listed(instance_type, offering)) is not None:
            return listed
        if self.fallback_factor is None or offering.price_usd_per_h is None:
            return None
        return offering.price_usd_per_h * self.fallback_factor

    def apply(self, types: Iterable[InstanceType]) -> tuple[InstanceType, ...]:
        return tuple(
            msgspec.structs.replace(
                kind,
                price_book=self.name,
                spot_price_book=self.full_name if self.spot_note else "",
                offerings=tuple(self._apply_to_offering(kind.name, o) for o in kind.offerings),
            )
            for kind in types
        )

    def _apply_to_offering(self, instance_type: str, offering: Offering) -> Offering:
        is_available = offering.is_available and (
            self.available is None
            or (instance_type.lower(), offering.zone.lower(), offering.capacity_type)
            in self.available
        )
        price = self.price_usd_per_h(instance_type, offering)
        is_estimate = (
            offering.is_estimate
            and price is not None
            and self._get_listed(instance_type, offering) is None
        )
        return msgspec.structs.replace(
            offering, price_usd_per_h=price, is_available=is_available, is_estimate=is_estimate
        )

    def unused_entries(self, types: Iterable[InstanceType]) -> tuple[str, ...]:
        """Return the sorted entries that match no offering of these types, and may be typos."""
        offered = {
            (kind.name.lower(), zone, offering.capacity_type)
            for kind in types
            for offering in kind.offerings
            for zone in _scopes(offering.zone, offering.zone_id)
        }
        return tuple(" ".join(entry) for entry in sorted(self.listed) if entry not in offered)

    def list_warnings(
        self, catalog: Iterable[InstanceType], offered: Iterable[InstanceType] | None
    ) -> list[str]:
        """Return what was skipped or looks wrong.

        ``catalog`` has the prices that this book replaces, and ``offered`` the types in use, if
        they are known.
        """
        warnings = [*self.warnings]
        types = tuple(offered or ())
        unused = self.unused_entries(types) if self.listed and offered is not None else ()
        if by_id := [entry for entry in unused if _ZONE_ID.fullmatch(entry.split()[1])]:
            warnings.append(
                f"ignored {format_names(by_id)} (no node or subnet shows which zone has that zone "
                "ID, or the type is not in the instance catalog); use the zone's name"
            )
        locations = {ANY_ZONE}
        if unused:
            offerings = (offering for kind in types for offering in kind.offerings)
            locations.update(scope for o in offerings for scope in _scopes(o.zone, o.zone_id))
        named = [entry for entry in unused if not _ZONE_ID.fullmatch(entry.split()[1])]
        if elsewhere := [entry for entry in named if entry.split()[1] not in locations]:
            warnings.append(
                f"ignored {format_names(elsewhere)} (the cluster is not in that region or zone)"
            )
        if others := [entry for entry in named if entry.split()[1] in locations]:
            warnings.append(f"ignored {format_names(others)} (not in the instance catalog)")
        if far := self._find_implausible(catalog if self.listed else ()):
            warnings.append(
                f"these prices are far from the catalog's: {format_names(far)}; check that the "
                "file is in USD per hour, not per month or in cents"
            )
        return warnings

    def _find_implausible(self, catalog: Iterable[InstanceType]) -> list[str]:
        far = {}
        for kind in catalog:
            for offering in kind.offerings:
                usual, price = offering.price_usd_per_h, self.price_usd_per_h(kind.name, offering)
                if usual and price and max(price / usual, usual / price) > MAX_PLAUSIBLE_RATIO:
                    far[kind.name] = f"{kind.name} ({price:g} instead of {usual:g})"
        return [*far.values()]


def identity_book(name: str, spot_note: str = "") -> PriceBook:
    return PriceBook(name=name, fallback_factor=1.0, spot_note=spot_note)


def is_percentage(text: str) -> bool:
    return text.rstrip().endswith("%")


def adjusted_book(name: str, text: str, spot_note: str = "") -> PriceBook:
    """Return a book of catalog prices adjusted by ``text``, as in ``+10%`` or ``-2.5 %``.

    Raises PriceError naming the text.
    """
    match = _PERCENTAGE.fullmatch(text.strip())
    if match is None:
        raise PriceError(
            f"{truncate_text(text)!r} is not a valid percentage; include a sign, e.g. +10% or -25%"
        )
    percent = float(match[1])
    if not MIN_PERCENT <= percent <= MAX_PERCENT:
        remedy = f"use {MIN_PERCENT:+g}% to {MAX_PERCENT:+g}%"
        raise PriceError(f"{truncate_text(text)!r} is out of range; {remedy}")
    factor = (100 + percent) / 100
    return PriceBook(name=f"{name} {percent:+g} %", fallback_factor=factor, spot_note=spot_note)
