"""The phases of a shutdown as a text chart: one bar for each pod, on one time axis.

Must not: say anything that the schedule does not.
"""

from __future__ import annotations

import math
from collections.abc import Iterator

from unmoor.policy.shutdown.schedule import Schedule, ScheduledPod

COLUMNS = 30


def lines(planned: Schedule) -> Iterator[str]:
    """Yield the chart for the worst case, in which every phase takes its whole period."""
    yield "Timeline, at the latest (# time to stop, x beyond logind's limit)"
    yield f"  0s{f'{planned.total_s}s':>{COLUMNS}}"
    for number, phase in enumerate(planned.phases, start=1):
        title = f"phase {number}, " + (
            "lowest priorities" if number == 1 else f"priority {phase.priority} and up"
        )
        if not phase.pods:
            yield f"  |{'':{COLUMNS}}|  {title}: no pods, skipped"
            continue
        start_s = phase.starts_by_s
        span = f"{start_s}s to {start_s + phase.period_s}s"
        yield f"  |{_bar(planned, start_s, phase.period_s, '-')}|  {title}: {span}"
        for pod in phase.pods:
            yield f"  |{_bar(planned, start_s, pod.grace_s, '#')}|    {_label(pod)}"


def _bar(planned: Schedule, start_s: int, length_s: int, mark: str) -> str:
    def column(seconds: float) -> float:
        return seconds * COLUMNS / max(planned.total_s, 1)

    end_s, limit_s = start_s + length_s, planned.limit_s
    cut = int(column(limit_s)) if limit_s is not None and limit_s < end_s else COLUMNS
    filled = range(int(column(start_s)), math.ceil(column(end_s)) if length_s else 0)
    return "".join((mark if at < cut else "x") if at in filled else " " for at in range(COLUMNS))


def _label(pod: ScheduledPod) -> str:
    asked = f" of {pod.own_grace_s}s" if pod.is_shortened else ""
    warning = ", CUT OFF" if pod.is_shortened or pod.is_cut_off else ""
    return f"{pod.namespace}/{pod.name}: {pod.grace_s}s{asked}{warning}"
