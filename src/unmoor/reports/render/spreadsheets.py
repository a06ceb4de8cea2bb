"""Keeps the text cells of a CSV file text when a spreadsheet opens it."""

from __future__ import annotations

import re

from unmoor.model.formatting import escape_unprintable

_CONVERTED = re.compile(r"true|false|(jan|feb|mar|apr|may|jun|jul|aug|sep|oct|nov|dec)[-.\d]+")
"""Valid object names that a spreadsheet turns into a truth value or a date."""


def protect_cell(text: str) -> str:
    """Prefix what a spreadsheet might take for a formula, a number or a date."""
    text = escape_unprintable(text)
    return text if text[:1].isalpha() and not _CONVERTED.fullmatch(text) else f"'{text}"
