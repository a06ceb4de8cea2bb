"""Access to the CEL library, which is an extra on the platforms for which it has no wheel."""

from functools import cache
from importlib.util import find_spec
from typing import Any

lazy import cel

REMEDY = "install unmoor with the extra `cel`, as in `unmoor[cel]`, which needs Rust"


class MissingCelError(Exception):
    """It is no ValueError, so that a valid expression is never reported as a mistake."""

    def __init__(self) -> None:
        super().__init__(f"cannot evaluate a CEL expression without its library: {REMEDY}")


@cache
def is_installed() -> bool:
    return find_spec("cel") is not None


def compile_program(text: str) -> Any:
    """Raise ValueError for a syntax error, and MissingCelError without the library."""
    if not is_installed():
        raise MissingCelError
    return cel.compile(text)
