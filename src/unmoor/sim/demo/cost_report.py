"""Tracks and reports the cost of the instances in a simulation.

An instance with an unknown price is never treated as free: it is excluded from the sums and counted
separately.
"""

import msgspec

from unmoor.model.formatting import (
    MAX_LISTED_NAMES,
    UNKNOWN,
    format_price_book,
    format_usd,
    pluralize,
    round_usd,
)

SECONDS_PER_HOUR = 3600.0
MAX_UNPRICED_NAMES = 1_000
"""All unpriced NodeClaims are counted, but only this many are named."""


class CostSum(msgspec.Struct, frozen=True):
    """A total in ``usd``, and the number of ``unpriced`` NodeClaims that it excludes."""

    usd: float = 0.0
    unpriced: int = 0

    @property
    def known_usd(self) -> float | None:
        """A lower bound on the total, or None if no price is known."""
        return None if self.unpriced and not self.usd else round_usd(self.usd)

    def describe(self, unit: str) -> str:
        """Format the total, with the number of unpriced NodeClaims."""
        if not self.unpriced:
            return f"{format_usd(self.usd)} {unit}"
        amount = f"at least {format_usd(self.usd)} {unit}" if self.usd else f"an {UNKNOWN} amount"
        return f"{amount} ({pluralize(self.unpriced, 'node')} without a price)"


class CostReport(msgspec.Struct, frozen=True, kw_only=True):
    """The hourly cost before and after a simulation, and the total spent.

    ``prices`` names the source of the prices. Each sum covers the NodeClaims with a known price,
    and is None if only NodeClaims without a price ran. The ``unpriced_*`` fields count the
    NodeClaims without a price, and ``unpriced`` names up to ``MAX_UNPRICED_NAMES`` of them.
    """

    prices: str
    usd_per_h_before: float | None
    unpriced_before: int
    usd_per_h_after: float | None
    unpriced_after: int
    spent_usd: float | None
    unpriced_spent: int
    unpriced: tuple[str, ...]

    def format_lines(self, baseline_label: str, spent_label: str) -> tuple[str, ...]:
        """Format the report. The labels introduce the baseline cost and the total spent."""
        before = CostSum(self.usd_per_h_before or 0.0, self.unpriced_before).describe("USD/h")
        after = CostSum(self.usd_per_h_after or 0.0, self.unpriced_after).describe("USD/h")
        spent = CostSum(self.spent_usd or 0.0, self.unpriced_spent).describe("USD")
        lines = (
            f"cost now: {after}; {baseline_label}: {before}",
            f"{spent_label} {spent} (prices: {format_price_book(self.prices)})",
        )
        return (*lines, f"without a price: {self._unpriced_names}") if self.unpriced else lines

    @property
    def _unpriced_names(self) -> str:
        names = self.unpriced[:MAX_LISTED_NAMES]
        omitted = self.unpriced_spent - len(names)
        return ", ".join(names) + (f" and {omitted:,} more" if omitted else "")


class CostTracker:
    """Accumulates the cost of running NodeClaims."""

    def __init__(self) -> None:
        self.running: dict[str, tuple[float, float | None]] = {}
        """The start time and hourly price of each running NodeClaim."""
        self._spent_usd = 0.0
        self._unpriced: list[str] = []
        self._unpriced_spent = 0

    def start(self, node_claim: str, at_s: float, usd_per_h: float | None) -> None:
        if node_claim in self.running:
            return
        self.running[node_claim] = (at_s, usd_per_h)
        if usd_per_h is None:
            self._record_unpriced(node_claim)

    def stop(self, node_claim: str, at_s: float) -> None:
        since, usd_per_h = self.running.pop(node_claim, (at_s, None))
        self._spent_usd += (at_s - since) * (usd_per_h or 0.0) / SECONDS_PER_HOUR

    def reset(self, at_s: float) -> None:
        """Discard the cost accumulated so far."""
        running, self.running = self.running, {}
        self._spent_usd, self._unpriced, self._unpriced_spent = 0.0, [], 0
        for node_claim, (_, usd_per_h) in running.items():
            self.start(node_claim, at_s, usd_per_h)

    def hourly_cost(self) -> CostSum:
        prices = [price for _, price in self.running.values()]
        known_prices = [price for price in prices if price is not None]
        return CostSum(sum(known_prices), len(prices) - len(known_prices))

    def report(self, prices: str, before: CostSum, at_s: float) -> CostReport:
        """Build the report. ``before`` is the hourly cost before any node was removed."""
        after = self.hourly_cost()
        running = sum((at_s - since) * (price or 0.0) for since, price in self.running.values())
        spent = CostSum(self._spent_usd + running / SECONDS_PER_HOUR, self._unpriced_spent)
        return CostReport(
            prices=prices,
            usd_per_h_before=before.known_usd,
            unpriced_before=before.unpriced,
            usd_per_h_after=after.known_usd,
            unpriced_after=after.unpriced,
            spent_usd=spent.known_usd,
            unpriced_spent=spent.unpriced,
            unpriced=tuple(self._unpriced),
        )

    def _record_unpriced(self, node_claim: str) -> None:
        self._unpriced_spent += 1
        if len(self._unpriced) < MAX_UNPRICED_NAMES:
            self._unpriced.append(node_claim)
