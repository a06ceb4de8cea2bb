"""A token bucket. The caller supplies the time and does the waiting."""


class TokenBucket:
    """A token bucket that starts full, holds ``burst`` tokens and refills at ``rate_per_s``."""

    __slots__ = ("_burst", "_rate_per_s", "_refilled_s", "_tokens")

    def __init__(self, rate_per_s: float, burst: float) -> None:
        assert rate_per_s > 0, "rate_per_s must be positive"
        assert burst >= 1, "burst must be at least 1"
        self._rate_per_s = rate_per_s
        self._burst = burst
        self._tokens = burst
        self._refilled_s: float | None = None

    def try_take(self, now_s: float) -> bool:
        self._refill(now_s)
        if self._tokens < 1:
            return False
        self._tokens -= 1
        return True

    def reserve(self, now_s: float) -> float:
        """Take one token, borrowing if necessary, and return the seconds to wait for it.

        Reservations are served in order, so no caller starves.
        """
        self._refill(now_s)
        self._tokens -= 1
        return max(-self._tokens / self._rate_per_s, 0.0)

    def _refill(self, now_s: float) -> None:
        # A clock that goes back neither adds nor removes tokens.
        elapsed_s = 0.0 if self._refilled_s is None else max(now_s - self._refilled_s, 0.0)
        self._tokens = min(self._tokens + elapsed_s * self._rate_per_s, self._burst)
        self._refilled_s = now_s
