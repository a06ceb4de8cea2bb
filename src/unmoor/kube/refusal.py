"""Configuration errors."""

from __future__ import annotations

import re

from unmoor.model.validation import truncate_text

MAX_LOCATION_CHARS, MAX_DETAIL_CHARS = 600, 400


class ConfigError(Exception):
    """An unusable client configuration, with location, field, problem and remedy."""

    def __init__(self, location: str, field: str, problem: str, remedy: str) -> None:
        """Build the message. ``problem`` must never contain a secret."""
        location = _sanitize(location, MAX_LOCATION_CHARS)
        problem, remedy = _sanitize(problem, MAX_DETAIL_CHARS), _sanitize(remedy, MAX_DETAIL_CHARS)
        super().__init__(f"{location}: {field}: {problem}; {remedy}")
        self.location = location
        self.field = field
        self.problem = problem
        self.remedy = remedy


def _sanitize(text: str, max_chars: int) -> str:
    """Truncate the text and mask URL userinfo, which may contain a password."""
    return truncate_text(re.sub(r":/+[^/\s]*@", "://***@", text), max_chars)
