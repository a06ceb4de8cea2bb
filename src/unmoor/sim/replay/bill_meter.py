"""Adds up the bill of a replay, given the cluster's Savings Plans and Reserved Instances."""

from datetime import datetime

import msgspec

from unmoor.model.config.commitments import Charge
from unmoor.model.moment import HOUR
from unmoor.model.state.snapshot import View
from unmoor.policy.context.bill import Bill, BillTotals


class ReplayBill(msgspec.Struct, frozen=True, kw_only=True, rename="camel"):
    """The bill in USD. ``unused`` is the part of ``spent`` that paid for idle commitments."""

    per_hour_before: float
    per_hour_after: float
    spent: float
    unused: float


class BillMeter:
    """Integrates the bill over time, as instances and commitments start and end."""

    def __init__(self, view: View, charges: dict[str, Charge], start: datetime) -> None:
        """The caller keeps ``charges`` up to date, and calls ``advance`` before each change."""
        self._view, self._charges, self._at = view, charges, start
        self._before = self._get_totals().usd_per_h
        self._spent = self._unused = 0.0

    def _get_totals(self) -> BillTotals:
        return Bill(self._view, self._at).add(self._charges.values()).get_totals()

    def advance(self, now: datetime) -> None:
        entries = self._view.settings.commitments.entries
        changes = filter(None, (time for c in entries for time in (c.start, c.until)))
        for time in sorted(time for time in {*changes, now} if self._at < time <= now):
            totals, hours = self._get_totals(), (time - self._at).total_seconds() / HOUR
            self._spent += totals.usd_per_h * hours
            self._unused += totals.unused_usd_per_h * hours
            self._at = time

    def report(self, now: datetime) -> ReplayBill:
        self.advance(now)
        return ReplayBill(
            per_hour_before=round(self._before, 6),
            per_hour_after=round(self._get_totals().usd_per_h, 6),
            spent=round(self._spent, 6),
            unused=round(self._unused, 6),
        )
