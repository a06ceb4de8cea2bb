"""What the clients saw during a rollout. All times are those of the monotonic clock."""

import math
from bisect import bisect_right
from collections import Counter
from dataclasses import dataclass, field
from itertools import pairwise

OK, NO_ENDPOINT, OVERLOADED = "ok", "no ready endpoint", "HTTP 503"
MAJORITY = 2
MAX_ELECTION_S = 3
"""A pause in etcd's writes up to this length may be the election of a leader."""
STEADY_S = 3


class Timeline:
    """A value that changes over time."""

    def __init__(self, initial):
        self._times, self._values = [-math.inf], [initial]

    def record(self, at, value):
        self._times.append(at)
        self._values.append(value)

    def get(self, at):
        return self._values[bisect_right(self._times, at) - 1]

    def find_min(self, start, end):
        first, last = bisect_right(self._times, start) - 1, bisect_right(self._times, end)
        return min(self._values[first:last])


@dataclass
class Stream:
    """The requests of one client, each with the time when it was sent and its outcome."""

    rate_per_s: int
    requests: list[tuple[float, str]] = field(default_factory=list)

    def is_served(self):
        count = STEADY_S * self.rate_per_s
        return [outcome for _, outcome in self.requests[-count:]] == [OK] * count


@dataclass
class Results:
    """The figures for the requests that were sent between `start` and `end`."""

    streams: dict[str, Stream]
    members: dict[str, Timeline]
    """For each etcd, the number of members that are not being moved."""
    start: float
    end: float
    rollout_s: float

    def count_failures(self, name):
        return Counter(outcome for _, outcome in self._list_requests(name) if outcome != OK)

    def count_overload_errors(self):
        failures = self.count_failures("busy")
        return failures[OVERLOADED] + failures[NO_ENDPOINT]

    def compute_sent_ratio(self, name):
        expected = self.streams[name].rate_per_s * (self.end - self.start)
        return len(self._list_requests(name)) / expected

    def find_fewest_members(self, name):
        return self.members[name].find_min(self.start, self.end)

    def sum_quorum_loss_s(self, name):
        """Add up the pauses in writes during which a majority was being moved."""
        return sum(
            end - start
            for start, end in self._list_pauses(name)
            if end - start > MAX_ELECTION_S and self.members[name].find_min(start, end) < MAJORITY
        )

    def format(self):
        lines = [f"rollout: {self.rollout_s:.0f} s"]
        lines.append(f"overload errors: {self.count_overload_errors()}")
        for name in self.members:
            longest_s = max(end - start for start, end in self._list_pauses(name))
            lines.append(
                f"{name}: {self.sum_quorum_loss_s(name):.0f} s without quorum, longest pause in "
                f"writes {longest_s:.1f} s, fewest members {self.find_fewest_members(name)}"
            )
        lines.append(f"{'client':28}{'sent':>6}{'rate':>6}{'failed':>8}  causes")
        for name in self.streams:
            failures, sent = self.count_failures(name), len(self._list_requests(name))
            causes = ", ".join(f"{count} {cause}" for cause, count in failures.most_common())
            ratio = self.compute_sent_ratio(name)
            lines.append(f"{name:28}{sent:6}{ratio:6.0%}{failures.total():8}  {causes}".rstrip())
        return "\n".join(lines)

    def _list_requests(self, name):
        requests = self.streams[name].requests
        return sorted((at, outcome) for at, outcome in requests if self.start <= at <= self.end)

    def _list_pauses(self, name):
        successes = (at for at, outcome in self._list_requests(name) if outcome == OK)
        return pairwise((self.start, *successes, self.end))
