"""Turns the ``--prices`` option into a ``PriceBook``, a named set of instance prices.

Without the option, the prices of the bundled instance catalog apply.
"""

import re
from pathlib import Path

import click
import msgspec

from unmoor.cloud.catalog.instance_types import SPOT_NOTE, ec2_types, list_name
from unmoor.errors import Failure
from unmoor.inputs.files import InputError, LimitError, read_text
from unmoor.model.cloudprovider import price_file, pricing
from unmoor.model.cloudprovider.pricing import PriceBook, PriceError
from unmoor.model.cloudprovider.types import InstanceType
from unmoor.model.config.commitments_file import CommitmentError, parse_commitments
from unmoor.model.formatting import escape_unprintable

_NUMBER = re.compile(r"([+-]?)[0-9]+(?:\.[0-9]+)?")
"""Matches a percentage that lacks its % sign."""


class PricedCatalog(msgspec.Struct, frozen=True):
    """Instance types with prices applied. ``prices`` is the name of the price book."""

    types: tuple[InstanceType, ...]
    prices: str

    @property
    def types_by_name(self) -> dict[str, InstanceType]:
        return {instance_type.name: instance_type for instance_type in self.types}


def load_catalog(spec: str = "", *, keep_rest: bool = False) -> tuple[PricedCatalog, str]:
    """Return the catalog with the prices of ``spec`` applied, and a warning or "".

    ``spec`` is a file, a percentage or "". With ``keep_rest``, offerings that the file omits keep
    their catalog price. An error raises Failure, which names the file, the position, the value and
    the remedy.
    """
    book = load_price_book(spec, keep_rest=keep_rest)
    return PricedCatalog(book.apply(ec2_types()), book.full_name), describe_problems(book, spec)


def describe_problems(book: PriceBook, file: str, *, is_simulated: bool = True) -> str:
    """Return the warnings about a price file, or "".

    Unused entries are reported only for the simulated cloud, since the instance types of a real one
    are not known yet.
    """
    warnings = book.list_warnings(ec2_types(), ec2_types() if is_simulated else None)
    return f"{file}: {'; '.join(warnings)}" if warnings else ""


def load_price_book(
    spec: str, *, keep_rest: bool = False, base: PriceBook | None = None, text: str | None = None
) -> PriceBook:
    """Return the prices that ``spec`` selects. See ``load_catalog`` for parameters and errors.

    ``base`` describes the prices that the instance types already have, by default the catalog's. If
    the file was already read with :func:`read_price_text`, pass its ``text``, because a pipe can be
    read only once.
    """
    if keep_rest and (not spec or pricing.is_percentage(spec)):
        raise click.UsageError(
            "--keep-rest requires a price file: add --prices FILE, or remove --keep-rest"
        )
    base = base or pricing.identity_book(list_name(), SPOT_NOTE)
    try:
        if not spec:
            book = base
        elif pricing.is_percentage(spec):
            book = pricing.adjusted_book(base.name, spec, base.spot_note)
        else:
            text = read_price_text(spec) if text is None else text
            book = _parse_price_file(spec, text, base if keep_rest else None)
    except PriceError as error:
        raise Failure(f"--prices {error}") from None
    return book


def read_price_text(spec: str) -> str:
    """Return the text of the file that ``spec`` names, or "" if it names none.

    A file that cannot be read raises Failure.
    """
    try:
        return read_text(spec) if spec and not pricing.is_percentage(spec) else ""
    except LimitError as error:
        raise Failure(f"--prices {spec}: {error}. {price_file.BULK_LIST_HINT}") from None
    except InputError as error:
        if number := _NUMBER.fullmatch(spec):
            remedy = f"write {spec if number[1] else f'+{spec}'}% for a percentage"
            raise Failure(f"--prices: file {spec} not found; {remedy}") from None
        raise Failure(f"--prices {spec}: {error}") from None


def read_commitments(file: str) -> str:
    """Return the text of ``--commitments``, or raise Failure if it is unreadable or invalid."""
    try:
        if (text := read_text(file)).strip():
            parse_commitments(text)
            return text
    except (InputError, CommitmentError) as error:
        raise Failure(f"--commitments {file}: {error}") from None
    raise Failure(f"--commitments {file}: it is empty; for no commitments, keep only the header")


def _parse_price_file(file: str, text: str, fallback: PriceBook | None) -> PriceBook:
    name = escape_unprintable(Path(file).name)
    book = price_file.read(name, text, fallback_factor=1.0 if fallback else None)
    if not fallback:
        return book
    name = f"{book.name}, otherwise {fallback.name}"
    return msgspec.structs.replace(book, name=name, spot_note=fallback.spot_note)
