"""Reads a JSON list of instance types."""

from __future__ import annotations

import codecs
from pathlib import Path
from typing import Annotated

import msgspec

from unmoor.app.cli.command import Failure
from unmoor.app.survey.inventory import DECODE_ERRORS
from unmoor.model import names, resources
from unmoor.model.instance import InstanceType, Offering
from unmoor.model.price_file import MAX_BYTES, MAX_PRICE_USD_PER_H, MIN_PRICE_USD_PER_H
from unmoor.model.quantity import QuantityError

FORMAT_HINT = 'write [{"name", "resources", "offerings": [{"zone", "capacityType", "price"}]}]'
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


def read_type_file(file: str) -> tuple[InstanceType, ...] | None:
    """Return the types, or None if ``file`` is not a JSON list and may be a price book.

    Raises Failure naming the file and the field.
    """
    path = Path(file)
    try:
        with path.open("rb") as stream:
            data = stream.read(MAX_BYTES + 1)
    except (OSError, ValueError):
        return None
    text = data.removeprefix(codecs.BOM_UTF8).lstrip()
    if len(data) > MAX_BYTES or not text.startswith(b"["):
        return None
    try:
        entries = msgspec.json.decode(
            text, type=Annotated[list[_TypeEntry], msgspec.Meta(min_length=1)]
        )
    except DECODE_ERRORS as error:
        raise Failure(f"--prices: {file}: {error}; {FORMAT_HINT}") from None
    by_name: dict[str, InstanceType] = {}
    for entry in entries:
        if entry.name in by_name:
            raise Failure(f"--prices: {file}: {entry.name} is listed twice; remove one")
        try:
            by_name[entry.name] = _to_instance_type(entry, path.name)
        except QuantityError as error:
            raise Failure(f"--prices: {file}: {entry.name}: {error}") from None
    return tuple(by_name.values())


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
