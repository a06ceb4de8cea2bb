"""Estimates how much longer a replay takes in real time."""

from collections import deque

from unmoor.model.moment import MINUTE
from unmoor.reports.render.plan_wording import format_approx_duration

MIN_MEASURED_S = 2.0


class ProgressEstimate:
    """Extrapolates from the later half of the work so far, because the first cleanup is slower."""

    def __init__(self) -> None:
        self._points: deque[tuple[float, float]] = deque()

    def describe(self, share: float, now_s: float) -> str:
        """Note that this share is done, and return a text such as ``5%, about 3 min left``."""
        points = self._points
        if not points or now_s - points[-1][1] >= MIN_MEASURED_S:
            points.append((share, now_s))
        while len(points) > 1 and points[1][0] <= share / 2:
            points.popleft()
        done, elapsed_s = share - points[0][0], now_s - points[0][1]
        if done <= 0 or elapsed_s < MIN_MEASURED_S:
            return f"{share:.0%}"
        left_s = round((1 - share) * elapsed_s / done)
        left = format_approx_duration(left_s) if left_s >= MINUTE else "under 1 min"
        return f"{share:.0%}, {left} left"
