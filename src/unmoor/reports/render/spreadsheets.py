"""Keeps the text cells of a CSV file text when a spreadsheet opens it."""

import re

from unmoor.model.formatting import escape_unprintable

_CONVERTED = re.compile(r"true|false|(jan|feb|mar|apr|may|jun|jul|aug|sep|oct|nov|dec)[-.\d]+")
"""Valid object names that a spreadsheet turns into a truth value or a date."""
_UID = re.compile(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}")
"""No spreadsheet converts a UID, and with a prefix it would no longer match an audit log."""


def protect_cell(text: str) -> str:
    """Prefix what a spreadsheet might take for a formula, a number or a date."""
    text = escape_unprintable(text)
    is_word = text[:1].isalpha() and not _CONVERTED.fullmatch(text)
    return text if is_word or _UID.fullmatch(text) else f"'{text}"
