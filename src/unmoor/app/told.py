"""Deduplicates repeated messages."""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Hashable, Sequence

MAX_DEDUPE_KEYS = 20_000
"""The least recently used keys are dropped beyond this."""


class Deduplicator:
    """Suppresses a repeated message for a key until it changes or is due again.

    Memory is bounded; losing an entry only repeats a message. Times are monotonic seconds.
    """

    def __init__(self, history: int = 0) -> None:
        """``history`` is the number of earlier messages to keep per key.

        With it, alternating messages are reported once each. Without it, each switch counts as a
        change.
        """
        self._history = history
        self._entries: OrderedDict[Hashable, dict[str, float]] = OrderedDict()

    def filter_new(
        self, key: Hashable, messages: Sequence[str], *, now_s: float, repeat_s: float
    ) -> list[str]:
        """Record the current messages of ``key``; return those not reported in ``repeat_s``."""
        previous = self._entries.get(key, {})
        new = [
            message
            for message in messages
            if message not in previous or now_s - previous[message] >= repeat_s
        ]
        current = {message: now_s if message in new else previous[message] for message in messages}
        others = [message for message in previous if message not in current]
        kept = others[max(len(others) - self._history, 0) :]
        self._entries[key] = {message: previous[message] for message in kept} | current
        self._entries.move_to_end(key)
        while len(self._entries) > MAX_DEDUPE_KEYS:
            self._entries.popitem(last=False)
        return new

    def forget(self, key: Hashable) -> None:
        """Drop a key, so that its next message is reported."""
        self._entries.pop(key, None)
