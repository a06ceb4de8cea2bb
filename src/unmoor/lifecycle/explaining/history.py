"""The ledger: what each command was to save and move, and what it did.

Must not: use today's prices, or show a prediction as a result.
"""

from __future__ import annotations

from collections.abc import Iterable
from datetime import datetime

from unmoor.lifecycle.planning.document import Part
from unmoor.model.disruption import Disruption, DisruptionPhase
from unmoor.model.kinds import DISRUPTIONS
from unmoor.model.snapshot import View
from unmoor.policy.costs import parse_usd, total

DIGITS = 6


class Entry(Part):
    """One command. Savings are in USD, negative where the bill rose; None: unknown.

    ``unplaced_pods`` found no place after their eviction; a node launched for them is not counted.
    """

    name: str
    action: str
    phase: str
    nodes: tuple[str, ...]
    left_out: tuple[str, ...]
    started_at: datetime | None
    finished_at: datetime | None
    duration_seconds: float | None
    predicted_saving_per_hour: float | None
    real_saving_per_hour: float | None
    predicted_pods_moved: int
    pods_moved: int | None
    unplaced_pods: tuple[str, ...]
    message: str


class Totals(Part):
    """Sums over the commands that succeeded; ``compared`` of them have both savings."""

    succeeded: int
    nodes_removed: int
    pods_moved: int
    real_saving_per_hour: float
    without_real_saving: int
    compared: int
    compared_predicted_per_hour: float
    compared_real_per_hour: float


def entries(view: View, since: datetime | None = None) -> tuple[Entry, ...]:
    """Return the commands, oldest first, without those that finished before ``since``."""
    ordered = map(entry_of, sorted(view.sorted(DISRUPTIONS), key=lambda one: one.order))
    return tuple(one for one in ordered if since is None or (one.finished_at or since) >= since)


def totals(listed: Iterable[Entry]) -> Totals:
    """Add up the commands that succeeded."""
    done = [one for one in listed if one.phase == DisruptionPhase.SUCCEEDED]
    real = [one for one in done if one.real_saving_per_hour is not None]
    both = [one for one in real if one.predicted_saving_per_hour is not None]
    return Totals(
        succeeded=len(done),
        nodes_removed=sum(len(one.nodes) - len(one.left_out) for one in done),
        pods_moved=sum(one.pods_moved or 0 for one in done),
        real_saving_per_hour=_sum(one.real_saving_per_hour for one in real),
        without_real_saving=len(done) - len(real),
        compared=len(both),
        compared_predicted_per_hour=_sum(one.predicted_saving_per_hour for one in both),
        compared_real_per_hour=_sum(one.real_saving_per_hour for one in both),
    )


def _sum(amounts: Iterable[float | None]) -> float:
    return round(total(amounts) or 0.0, DIGITS)


def entry_of(command: Disruption) -> Entry:
    """Read one command."""
    spec, status = command.spec, command.status
    starts = filter(None, (command.metadata.creation_timestamp, status.started_at))
    began, ended = min(starts, default=None), status.finished_at
    saving, pods = _result(command)
    return Entry(
        name=command.name,
        action=command.action,
        phase=str(DisruptionPhase.OBSERVED if command.is_observed else command.phase),
        nodes=tuple(one.name for one in spec.nodes),
        left_out=tuple(one.name for one in spec.nodes if one.name in status.left_out),
        started_at=began,
        finished_at=ended,
        duration_seconds=max((ended - began).total_seconds(), 0) if began and ended else None,
        predicted_saving_per_hour=parse_usd(spec.saving_per_hour),
        real_saving_per_hour=saving,
        predicted_pods_moved=spec.moved_pods,
        pods_moved=pods,
        unplaced_pods=tuple(sorted(status.homeless.values())),
        message=status.message,
    )


def _result(command: Disruption) -> tuple[float | None, int | None]:
    """Known once its nodes are gone. A node that was left out after the record does not count."""
    actual = command.status.actual
    if actual is None or command.phase not in {DisruptionPhase.SETTLING, DisruptionPhase.SUCCEEDED}:
        return None, None
    gone = [one for one in actual.nodes if one.name not in command.status.left_out]
    before = total(parse_usd(one.price_usd_per_hour) for one in gone)
    after = total(parse_usd(one.price_usd_per_hour) for one in actual.replacements)
    saving = None if before is None or after is None else round(before - after, DIGITS)
    return saving, sum(one.pods for one in gone)
