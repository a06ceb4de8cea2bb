"""A ``--prices`` file that describes instance types: a JSON list (docs/input.md).

Must not: know the cluster.
"""

from __future__ import annotations

import codecs
from pathlib import Path
from typing import Annotated

import msgspec

from unmoor.app.cli.command import Failure
from unmoor.app.survey.inventory import UNDECODABLE
from unmoor.model import names, resources
from unmoor.model.instance import InstanceType, Offering
from unmoor.model.price_file import BYTES_MAX, PRICE_LEAST_USD_PER_H, PRICE_MOST_USD_PER_H
from unmoor.model.quantity import QuantityError

SHAPE = 'write [{"name", "resources", "offerings": [{"zone", "capacityType", "price"}]}]'
_Price = Annotated[float, msgspec.Meta(ge=PRICE_LEAST_USD_PER_H, le=PRICE_MOST_USD_PER_H)]


class _Offering(msgspec.Struct, rename="camel"):
    zone: str
    capacity_type: str
    price: _Price | None = None
    available: bool = True


class _Type(msgspec.Struct):
    name: str
    resources: dict[str, str | int | float]
    offerings: list[_Offering]
    architecture: str = "amd64"
    os: Annotated[tuple[str, ...], msgspec.Meta(min_length=1)] = ("linux",)
    overhead: dict[str, str | int | float] = {}
    labels: dict[str, str] = {}


def read(file: str) -> tuple[InstanceType, ...] | None:
    """Return the types, or None when ``file`` is no JSON list, so that it may be a price book.

    Raises Failure naming the file and the field.
    """
    path = Path(file)
    try:
        with path.open("rb") as opened:
            data = opened.read(BYTES_MAX + 1)
    except (OSError, ValueError):
        return None
    text = data.removeprefix(codecs.BOM_UTF8).lstrip()
    if len(data) > BYTES_MAX or not text.startswith(b"["):
        return None
    try:
        listed = msgspec.json.decode(text, type=Annotated[list[_Type], msgspec.Meta(min_length=1)])
    except UNDECODABLE as error:
        raise Failure(f"--prices: {file}: {error}; {SHAPE}") from None
    found: dict[str, InstanceType] = {}
    for one in listed:
        if one.name in found:
            raise Failure(f"--prices: {file}: {one.name} is listed twice; remove one")
        try:
            found[one.name] = _instance_type(one, path.name)
        except QuantityError as error:
            raise Failure(f"--prices: {file}: {one.name}: {error}") from None
    return tuple(found.values())


def _instance_type(one: _Type, book: str) -> InstanceType:
    capacity = resources.parse_resources(one.resources)
    standard = {names.INSTANCE_TYPE: one.name, names.ARCH: one.architecture, names.OS: one.os[0]}
    return InstanceType(
        name=one.name,
        arch=one.architecture,
        capacity=capacity,
        allocatable=resources.subtract(capacity, resources.parse_resources(one.overhead)),
        offerings=tuple(
            Offering(
                zone=sold.zone,
                capacity_type=sold.capacity_type,
                price_usd_per_h=sold.price,
                is_available=sold.available,
            )
            for sold in one.offerings
        ),
        labels=one.labels | standard,
        price_book=book,
    )
