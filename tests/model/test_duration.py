"""Parsing and formatting of Go durations."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from unmoor.model import duration

VALID = {
    "0": 0.0,
    "0s": 0.0,
    "10s": 10.0,
    "1h30m": 5400.0,
    "1h30m5s": 5405.0,
    "30m1h": 5400.0,
    "1.5h": 5400.0,
    ".5s": 0.5,
    "1.s": 1.0,
    "300ms": 0.3,
    "-1.5s": -1.5,
    "+5s": 5.0,
    "250us": 0.00025,
    "250\u00b5s": 0.00025,
    "250\u03bcs": 0.00025,
    "100ns": 1e-7,
    "720h": 2_592_000.0,
}

INVALID = [
    "",
    "1",
    "1d",
    "1hr",
    "FooNever",
    "Never",
    "s",
    "h1",
    "1 s",
    " 1s",
    "1e3s",
    "-",
    "1s-",
    "1,5s",
]


@pytest.mark.parametrize(("text", "seconds"), VALID.items(), ids=VALID)
def test_durations_parse_as_in_go(text: str, seconds: float) -> None:
    assert duration.parse(text) == seconds


@pytest.mark.parametrize("text", INVALID, ids=repr)
def test_invalid_duration_is_rejected_with_its_value(text: str) -> None:
    """W12: "1hr", "FooNever" and "" are rejected."""
    with pytest.raises(duration.DurationError, match="is not a duration") as raised:
        duration.parse(text)

    assert raised.value.value == text


@pytest.mark.parametrize("text", ["9999999h", "1" * 1000 + "s"], ids=["300 years", "endless"])
def test_overlong_duration_is_rejected(text: str) -> None:
    with pytest.raises(duration.DurationError, match="longer than"):
        duration.parse(text)


@pytest.mark.parametrize(
    ("seconds", "text"),
    [
        (0, "0s"),
        (10, "10s"),
        (5400, "1h30m"),
        (3661, "1h1m1s"),
        (86400, "24h"),
        (1.5, "1.5s"),
        (0.3, "300ms"),
        (0.001, "1ms"),
        (0.00025, "0.25ms"),
        (570, "9m30s"),
        (-90, "-1m30s"),
    ],
)
def test_format_omits_zero_parts(seconds: float, text: str) -> None:
    assert duration.format_duration(seconds) == text
    assert duration.parse(text) == seconds


@given(st.integers(-(10**12), 10**12))
def test_format_and_parse_round_trip(milliseconds: int) -> None:
    text = duration.format_duration(milliseconds / 1000)

    assert duration.parse(text) == milliseconds / 1000
