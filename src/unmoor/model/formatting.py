"""Formats prices, counts and names for messages.

Lists are truncated, since an API object may hold a megabyte of names.
"""

import json
import re
from collections.abc import Iterable, Sequence
from math import floor, isfinite, log10

from unmoor.model import stored_texts

MIN_DIGITS = 4
"""Prices keep this many decimals, or significant digits if small, so none prints as zero."""
UNKNOWN = "unknown"
PRICE_REMEDY = "use --prices FILE, with --keep-rest if the file lacks some types"
HOURS_PER_MONTH = 730
CENTS_BELOW_USD = 10


def format_usd(amount: float) -> str:
    """Format a non-negative amount without its unit: ``0.192``, ``0.00156``, ``12.5``."""
    decimals = MIN_DIGITS
    if amount > 0:
        decimals = max(decimals, MIN_DIGITS - 1 - floor(log10(amount)))
    return f"{amount:.{decimals}f}".rstrip("0").rstrip(".")


def parse_usd(text: str) -> float | None:
    """Parse an amount stored in an object. Return None unless it is a finite number."""
    try:
        amount = float(text)
    except ValueError:
        return None
    return amount if isfinite(amount) else None


def round_usd(amount: float) -> float:
    return float(format_usd(amount))


def format_usd_per_h(price: float | None, book: str = "") -> str:
    """Format an hourly price, or None as unknown. ``book`` names the source of the price."""
    text = f"price {UNKNOWN}" if price is None else f"{format_usd(price)} USD/h"
    return f"{text} ({format_price_book(book)})" if book else text


def format_price_book(name: str) -> str:
    """Return a price book's name for display."""
    return stored_texts.respell_price_book(name)


def format_dollars(amount: float) -> str:
    """Format a monthly amount without its unit: whole dollars, with cents if it is small."""
    return f"{amount:,.{2 if 0 < abs(amount) < CENTS_BELOW_USD else 0}f}"


def format_cost(per_hour: float | None) -> str:
    """Format a cost per hour and per month: ``0.1 USD/h (73 USD a month)``."""
    if per_hour is None:
        return format_usd_per_h(None)
    return f"{format_usd_per_h(per_hour)} ({format_monthly(per_hour * HOURS_PER_MONTH)})"


def format_monthly(usd_per_month: float) -> str:
    return f"{format_dollars(usd_per_month)} USD a month"


MAX_LISTED_NAMES = 3
MAX_JOINED_CHARS = 300


def escape_unprintable(text: str) -> str:
    """Write control and formatting characters as escapes, so that a user's text stays text.

    A terminal executes control characters, and U+202E reverses the text that follows it.
    """
    if text.isprintable():
        return text
    return "".join(char if char.isprintable() else ascii(char)[1:-1] for char in text)


def escape_json(encoded: bytes) -> bytes:
    """Escape the unprintable characters that JSON allows in a string. The value stays the same."""
    if encoded.isascii() and b"\x7f" not in encoded:
        return encoded

    def escape(match: re.Match[str]) -> str:
        return match[0] if match[0].isprintable() else json.dumps(match[0])[1:-1]

    return re.sub(r"[^\x00-\x7e]", escape, encoded.decode()).encode()


def pluralize(count: int, noun: str) -> str:
    return f"{count:,} {noun}{'' if count == 1 else 's'}"


def format_names(names: Sequence[str]) -> str:
    """List the first few names and count the others: ``a, b, c and 2 more``."""
    omitted = len(names) - MAX_LISTED_NAMES
    return ", ".join(names[:MAX_LISTED_NAMES]) + (f" and {omitted:,} more" if omitted > 0 else "")


def join_with_and(items: Sequence[str]) -> str:
    *others, last = items
    return f"{', '.join(others)} and {last}" if others else last


def join_limited(items: Iterable[str], separator: str = ", ") -> str:
    """Join items up to MAX_JOINED_CHARS and count the others: ``a, b and 9,998 more``.

    The first item always appears, truncated if necessary.
    """
    parts = list(items)
    text = ""
    for index, part in enumerate(parts):
        longer = f"{text}{separator}{part}" if index else part
        if len(longer) > MAX_JOINED_CHARS:
            first = text or f"{part[:MAX_JOINED_CHARS]}..."
            omitted = len(parts) - max(index, 1)
            return first + (f" and {omitted:,} more" if omitted else "")
        text = longer
    return text


def format_host_port(host: str, port: object) -> str:
    """Join a host and a port as in a URL, where an IPv6 address needs brackets."""
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
