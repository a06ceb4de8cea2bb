"""A mistake in the configuration."""

from typing import NamedTuple

from unmoor.model.formatting import escape_unprintable

MINOR_RULES = (
    "key-ignored",
    "restart-cost-invalid",
    "repair-blocked",
    "surge-impossible",
    "window-ignores-dst",
)
"""The mistakes that neither freeze a pool nor void a protection."""


class Mistake(NamedTuple):
    """``rule`` is a rule of ``unmoor check``, and ``impact`` replaces that rule's own."""

    rule: str
    subject: str
    cause: str
    remedy: str
    nodes: tuple[str, ...] = ()
    impact: str = ""

    def __str__(self) -> str:
        return escape_unprintable(f"{self.subject}: {self.cause}; {self.remedy}")
