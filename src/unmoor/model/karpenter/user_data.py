"""Validates user data before launch. Messages never quote it, as it may hold credentials."""

import re
import tomllib
from functools import lru_cache

MAX_BYTES = 16_384
"""EC2's limit, before base64 encoding."""
SIZE_REMEDY = "shorten it, or download long scripts at boot"
TOML_REMEDY = "correct it, or change spec.amiFamily"

_ERROR_POSITION = re.compile(r" \(at (line \d+, column \d+|end of document)\)$")


@lru_cache(maxsize=256)
def find_problem(ami_family: str, user_data: str) -> tuple[str, str] | None:
    """Return (problem, remedy) for invalid user data, or None.

    The launch checks the size again, after it has added the generated bootstrap parts.
    """
    if ami_family == "Bottlerocket":  # Comments are stripped later, so the size is unknown.
        try:
            tomllib.loads(user_data)
        except (ValueError, RecursionError) as error:
            return describe_toml_error(error), TOML_REMEDY
    elif (size := len(user_data.encode())) > MAX_BYTES:
        return f"spec.userData has {size:,} bytes and EC2 allows {MAX_BYTES:,}", SIZE_REMEDY
    return None


def describe_toml_error(error: Exception) -> str:
    """Describe a TOML error by its position only, as the parser's message may quote secrets."""
    position = match[0] if (match := _ERROR_POSITION.search(str(error))) else ""
    return f"spec.userData is not valid TOML{position}, which Bottlerocket requires"
