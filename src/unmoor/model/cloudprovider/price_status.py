"""What a controller beside Karpenter knows about its source of prices."""

from datetime import datetime
from typing import NamedTuple

import msgspec

from unmoor.model import names

REAL, ESTIMATED = "real", "estimated"
"""The values of the annotation ``unmoor.dev/spot-prices``. A cause may follow after a colon."""


class SpotPrices(NamedTuple):
    """The parts of that annotation. ``kind`` is ``REAL`` or ``ESTIMATED``."""

    kind: str
    problem: str


def parse_annotation(text: str) -> SpotPrices:
    """Read what ``PriceStatus.annotation`` has written."""
    kind, _, problem = text.partition(":")
    return SpotPrices(kind, problem.removeprefix(" "))


class PriceStatus(msgspec.Struct, frozen=True, kw_only=True):
    """``source`` names the prices in use, and ``has_estimates`` is set if any is an estimate.

    ``problem`` is why the last attempt to read real prices failed. Older ones then stay in use
    until ``valid_until``, which is None if there are none.
    """

    source: str
    has_estimates: bool = False
    problem: str = ""
    valid_until: datetime | None = None

    @property
    def annotation(self) -> str:
        if not self.has_estimates:
            return REAL
        return f"{ESTIMATED}: {self.problem}" if self.problem else ESTIMATED

    @property
    def lease_annotations(self) -> dict[str, str]:
        is_stale = self.problem and not self.has_estimates
        note = f", which could not be refreshed: {self.problem}" if is_stale else ""
        return {names.PRICE_SOURCE: self.source + note, names.SPOT_PRICES: self.annotation}
