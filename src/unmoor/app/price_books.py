"""Which prices count, as a person said with ``--prices``; the catalogue's own when nothing is said.

Must not: know how a price is read (``model.price_file``) or what it is used for.
"""

from __future__ import annotations

import re
from pathlib import Path

import click
import msgspec

from unmoor.app.cli.command import Failure
from unmoor.cloud.catalogue import SPOT_NOTE, ec2_types, list_name
from unmoor.model import price_file, prices
from unmoor.model.instance import InstanceType
from unmoor.model.prices import PriceBook, PriceError
from unmoor.model.wording import named

_NUMBER = re.compile(r"([+-]?)[0-9]+(?:\.[0-9]+)?")
"""What somebody means as a percentage who leaves the sign away."""


class Offer(msgspec.Struct, frozen=True):
    """What is on sale. ``prices``: the name of the book that the prices are of."""

    types: tuple[InstanceType, ...]
    prices: str

    @property
    def types_by_name(self) -> dict[str, InstanceType]:
        """The types by name."""
        return {one.name: one for one in self.types}


def offer(given: str = "", *, keeps_rest: bool = False) -> tuple[Offer, str]:
    """Return the catalogue at the prices of ``given``, and what a person should know about them.

    ``given``: a file, a percentage, or nothing. ``keeps_rest``: what a file does not name has the
    catalogue's price. Raises Failure naming file, place, value and remedy.
    """
    book = book_of(given, keeps_rest=keeps_rest)
    return Offer(book.applied(ec2_types()), book.full_name), describe_unused(book, given)


def describe_unused(book: PriceBook, file: str) -> str:
    """Name the entries of a price file that match no simulated offering; "" if there are none."""
    idle = book.idle(ec2_types())
    return f"{file} prices what is not on sale: {named(idle)}" if idle else ""


def book_of(given: str, *, keeps_rest: bool = False, base: PriceBook | None = None) -> PriceBook:
    """Return the price book alone; parameters and errors as for :func:`offer`.

    ``base`` names the prices that the types already have: the catalogue's by default.
    """
    if keeps_rest and (not given or prices.is_percentage(given)):
        raise click.UsageError(
            "--keep-rest is about what a file does not name: give a file with --prices, or leave "
            "it out"
        )
    base = base or prices.own(list_name(), SPOT_NOTE)
    try:
        if not given:
            book = base
        elif prices.is_percentage(given):
            book = prices.adjusted(base.name, given, base.spot_note)
        else:
            book = _in_file(given, base if keeps_rest else None)
    except PriceError as error:
        raise Failure(f"--prices: {error}") from None
    return book


def _in_file(file: str, rest: PriceBook | None) -> PriceBook:
    path = Path(file)
    try:
        with path.open("rb") as opened:
            data = opened.read(price_file.BYTES_MAX + 1)
    except (OSError, ValueError) as error:  # a path with a zero byte is a ValueError
        why = error.strerror if isinstance(error, OSError) else str(error)
        if number := _NUMBER.fullmatch(file):
            remedy = f"write {file if number[1] else f'+{file}'}% for a percentage"
            raise Failure(f"--prices: there is no file {file}: {remedy}") from None
        raise Failure(f"--prices: {file}: {why}: check the path and its mode") from None
    name = "".join(char if char.isprintable() else "?" for char in path.name)
    book = price_file.read(name, data, rest=1.0 if rest else None)
    if not rest:
        return book
    name = f"{book.name}, the rest {rest.name}"
    return msgspec.structs.replace(book, name=name, spot_note=rest.spot_note)
