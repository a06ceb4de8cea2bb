"""The parts of a message, and how they read as one text."""

import pytest

from unmoor.model.message import Message, mentions


def test_the_parts_read_in_order_and_empty_ones_are_left_out():
    whole = Message("it is full", "raise the limit", detail="3 in use", note="it ends at noon")

    assert str(whole) == "it is full; 3 in use; raise the limit; it ends at noon"
    assert str(Message("it is full", "raise the limit")) == "it is full; raise the limit"


def test_a_lead_in_becomes_part_of_the_cause():
    message = Message("it is full", "raise the limit").after("pool a: ")

    assert message == Message("pool a: it is full", "raise the limit")


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("node web-1 is paused", True),
        ("it waits for node web-1: see its events", True),
        ("it waits for node web-1.", True),
        ("node web-10 is paused", False),
        ("node web-1.internal is paused", False),
        ("node old-web-1 is paused", False),
        ("pod shop/web-1 is not ready", False),
    ],
)
def test_only_a_whole_name_counts_as_a_mention(text, expected):
    assert mentions(text, "web-1") is expected
