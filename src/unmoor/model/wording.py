"""Formats counts and lists of names."""

from __future__ import annotations

from collections.abc import Iterable

MAX_LISTED_NAMES = 3
MAX_JOINED_CHARS = 300


def pluralize(count: int, noun: str) -> str:
    """Format a count with its noun, adding "s" for the plural: ``1 pod``, ``2 pods``."""
    return f"{count:,} {noun}{'' if count == 1 else 's'}"


def format_names(names: tuple[str, ...]) -> str:
    """List the first few names and count the others: ``a, b, c and 2 more``."""
    omitted = len(names) - MAX_LISTED_NAMES
    return ", ".join(names[:MAX_LISTED_NAMES]) + (f" and {omitted:,} more" if omitted > 0 else "")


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
