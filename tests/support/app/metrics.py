"""Shared setup for the observability metrics tests."""

from datetime import UTC, datetime

from unmoor.model.moment import Moment

WALL = datetime(2026, 1, 1, tzinfo=UTC)


class FakeClock:
    """A clock that the test advances."""

    def __init__(self) -> None:
        self.mono = 100.0

    def now(self) -> Moment:
        return Moment(WALL, self.mono)

    async def sleep(self, delay_s: float) -> None:
        self.mono += delay_s


def parse_metrics(text: str) -> dict[str, float]:
    """Parse the text format by hand, since the library's parser renames some samples."""
    parts = [line.rpartition(" ") for line in text.splitlines() if not line.startswith("#")]
    return {name: float(value) for name, _, value in parts}
