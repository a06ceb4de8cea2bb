"""Message deduplication and its memory bounds."""

import pytest

from unmoor.app.observability.logging import MAX_DEDUPE_KEYS, Deduplicator


def test_messages_reported_together_are_all_remembered() -> None:
    deduplicator = Deduplicator()

    assert deduplicator.filter_new("a", ("x", "y"), now_s=0, repeat_s=60) == ["x", "y"]
    assert deduplicator.filter_new("a", ("y", "x"), now_s=1, repeat_s=60) == []
    assert deduplicator.filter_new("b", ("x",), now_s=1, repeat_s=60) == ["x"]


@pytest.mark.parametrize(("history", "expected"), [(0, ["x"]), (1, [])])
def test_returning_message_is_new_unless_in_history(history: int, expected: list[str]) -> None:
    deduplicator = Deduplicator(history)
    for at_s, message in enumerate("xyxy"):
        deduplicator.filter_new("a", (message,), now_s=at_s, repeat_s=60)

    assert deduplicator.filter_new("a", ("x",), now_s=5, repeat_s=60) == expected


def test_history_is_bounded() -> None:
    deduplicator = Deduplicator(2)
    for at_s, message in enumerate("wxyz"):
        deduplicator.filter_new("a", (message,), now_s=at_s, repeat_s=60)

    assert deduplicator.filter_new("a", ("x",), now_s=5, repeat_s=60) == []
    assert deduplicator.filter_new("a", ("w",), now_s=5, repeat_s=60) == ["w"]


def test_forgotten_key_is_reported_again() -> None:
    deduplicator = Deduplicator(4)
    deduplicator.filter_new("a", ("x",), now_s=0, repeat_s=60)
    deduplicator.forget("a")
    deduplicator.forget("unknown key")

    assert deduplicator.filter_new("a", ("x",), now_s=1, repeat_s=60) == ["x"]


def test_least_recently_used_key_is_evicted() -> None:
    deduplicator = Deduplicator()
    for number in range(MAX_DEDUPE_KEYS + 1):
        deduplicator.filter_new(number, ("x",), now_s=0, repeat_s=60)

    assert deduplicator.filter_new(0, ("x",), now_s=1, repeat_s=60) == ["x"]
    assert deduplicator.filter_new(MAX_DEDUPE_KEYS, ("x",), now_s=1, repeat_s=60) == []
