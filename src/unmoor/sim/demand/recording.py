"""Collects samples of replica counts, and keeps only their changes and what is wrong with them."""

from collections.abc import Iterable, Iterator
from datetime import UTC, datetime
from math import inf
from typing import NamedTuple

from unmoor.model.duration import format_rounded
from unmoor.model.formatting import format_names
from unmoor.model.moment import MINUTE, rfc3339

MAX_REPLICAS = 150_000
"""The most pods that Kubernetes supports in a cluster."""
MIN_GAP_S, MIN_GAP_INTERVALS = 10 * MINUTE, 2
"""A gap is at least this long, and longer than this many of the workload's intervals."""


class WorkloadName(NamedTuple):
    """A workload as a recording names it. ``kind`` is in lower case. Only ``name`` is required."""

    kind: str
    namespace: str
    name: str

    def __str__(self) -> str:
        path = f"{self.namespace}/{self.name}" if self.namespace else self.name
        return f"{self.kind} {path}".strip()


class ReplicaSeries:
    """The replicas of one workload. Times are Unix times."""

    def __init__(self) -> None:
        self.changes: list[tuple[float, int]] = []
        self.last_s = -inf
        self.interval_s = inf
        """The shortest time between two samples."""
        self.longest = (0.0, 0.0)
        """The length and the start of the longest time between two samples."""
        self.has_conflicts = False

    def extend(self, samples: Iterable[tuple[float, int]]) -> None:
        """Add samples that are later than the previous ones. At one time, the highest counts."""
        count = self.changes[-1][1] if self.changes else None
        for at_s, replicas in sorted(samples, key=lambda sample: (sample[0], -sample[1])):
            if at_s <= self.last_s:
                self.has_conflicts |= replicas != count
                continue
            if count is not None:
                self.interval_s = min(self.interval_s, at_s - self.last_s)
                if at_s - self.last_s > self.longest[0]:
                    self.longest = (at_s - self.last_s, self.last_s)
            if replicas != count:
                self.changes.append((at_s, replicas))
            self.last_s, count = at_s, replicas


class Recording:
    """The series of at least one workload. ``source`` names the file or the server."""

    def __init__(self, source: str, series: dict[WorkloadName, ReplicaSeries]) -> None:
        self.source, self.series = source, series
        self.notes: tuple[str, ...] = ()
        self.start_s = min(own.changes[0][0] for own in series.values())
        self.last_s = max(own.last_s for own in series.values())

    @property
    def duration_s(self) -> float:
        """The last sample holds for one interval. With samples of only one time, this is 0."""
        interval_s = min(own.interval_s for own in self.series.values())
        if self.last_s == self.start_s:
            return 0
        return self.last_s - self.start_s + (MINUTE if interval_s == inf else interval_s)

    def describe_problems(self, used: Iterable[WorkloadName]) -> Iterator[str]:
        """Yield notes on the gaps and the contradictions in the series of these workloads."""
        gaps, conflicts = [], []
        for name in used:
            own = self.series[name]
            before = (own.changes[0][0] - self.start_s, self.start_s)
            length_s, from_s = max(before, own.longest, (self.last_s - own.last_s, own.last_s))
            usual_s = 0 if own.interval_s == inf else own.interval_s
            if length_s >= MIN_GAP_S and length_s > MIN_GAP_INTERVALS * usual_s:
                gaps.append((-length_s, from_s, str(name)))
            if own.has_conflicts:
                conflicts.append(str(name))
        if gaps:
            gaps.sort()
            yield (
                f"the recording has gaps for {format_names([gap[2] for gap in gaps])}, in which a "
                f"workload keeps its size; the longest lasts {format_rounded(-gaps[0][0])} from "
                f"{format_time(gaps[0][1])}"
            )
        if conflicts:
            yield (
                f"the recording has different counts at the same time for "
                f"{format_names(conflicts)}; the highest is used"
            )


def format_time(unix_s: float) -> str:
    return rfc3339(datetime.fromtimestamp(unix_s, UTC))
