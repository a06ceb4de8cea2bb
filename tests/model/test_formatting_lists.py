"""Truncation of long lists in messages."""

from unmoor.model.formatting import MAX_JOINED_CHARS, join_limited


def test_short_list_is_joined_in_full() -> None:
    assert join_limited(["a", "b", "c", "d"]) == "a, b, c, d"
    assert join_limited(["a", "b"], " or ") == "a or b"
    assert join_limited([]) == ""
    assert join_limited(["x" * MAX_JOINED_CHARS]) == "x" * MAX_JOINED_CHARS


def test_items_beyond_the_limit_are_counted() -> None:
    listed = [f"{number:09}" for number in range(10_000)]

    text = join_limited(listed)

    assert text.startswith("000000000, 000000001, ")
    assert text.endswith("000000026 and 9,973 more")
    assert len(text.removesuffix(" and 9,973 more")) <= MAX_JOINED_CHARS


def test_overlong_first_item_is_truncated() -> None:
    truncated = "x" * MAX_JOINED_CHARS + "..."

    assert join_limited(["x" * 1_000_000]) == truncated
    assert join_limited(["x" * 1_000_000, "b", "c"]) == f"{truncated} and 2 more"
