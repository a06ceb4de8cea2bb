"""Tests validation of the graceful shutdown configuration, and its effective buckets."""

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from msgspec.structs import replace

from tests.support.runtime.shutdown_harness import periods
from unmoor.model import duration
from unmoor.policy.shutdown.config import Bucket, Config, Parsed, parse

T, C = "shutdownGracePeriod", "shutdownGracePeriodCriticalPods"
LIST, SECONDS = "shutdownGracePeriodByPodPriority", "shutdownGracePeriodSeconds"
GATE, PRIORITY_GATE = "GracefulNodeShutdown", "GracefulNodeShutdownBasedOnPodPriority"
OFF, PRIORITY_OFF = {"featureGates": {GATE: False}}, {"featureGates": {PRIORITY_GATE: False}}
SHORT = "must be either zero or otherwise >= 1 sec"
NEEDS_GATE = f"specifying {T} or {C} requires feature gate {GATE}"
NEEDS_PRIORITY_GATE = f"Specifying {LIST} requires feature gate {PRIORITY_GATE}"
NOT_BOTH = f"Cannot specify both {LIST} and {T} at the same time"


def priority_table(*rows: tuple[object, object]) -> dict[str, object]:
    return {LIST: [{"priority": priority, SECONDS: seconds} for priority, seconds in rows]}


@pytest.mark.parametrize(
    ("document", "errors"),
    [
        ({T: "1s", C: "2s"}, [f"{C} {{2s}} must be <= {T} {{1s}}"]),  # CFG-1
        ({T: "1ms"}, [f"{T} {{1ms}} {SHORT}"]),  # CFG-2
        ({T: "1ms", C: "1h"}, [f"{C} {{1h0m0s}} must be <= {T} {{1ms}}", f"{T} {{1ms}} {SHORT}"]),
        ({T: "30s", C: "1ms"}, [f"{C} {{1ms}} {SHORT}"]),  # CFG-3
        ({T: "1s", **OFF}, [NEEDS_GATE]),  # CFG-4
        ({C: "1s", **OFF}, [NEEDS_GATE]),  # CFG-5
        ({T: "30s", **priority_table((0, 0))}, [NOT_BOTH]),  # CFG-6
        (priority_table((0, 0)) | PRIORITY_OFF, [NEEDS_PRIORITY_GATE]),  # CFG-7
        ({T: "0s", C: "0s"}, []),  # CFG-8
        ({T: "10s", C: "10s"}, []),  # CFG-8
        ({C: "5s"}, [f"{C} {{5s}} must be <= {T} {{0s}}"]),  # CFG-8
        ({T: "-1s"}, [f"{C} {{0s}} must be <= {T} {{-1s}}", f"{T} {{-1s}} {SHORT}"]),  # CFG-9
        (priority_table((100, 5), (10, 7)), []),  # CFG-9
        (
            priority_table((0, 2**33), (1, 2**33)),
            [f"the sum of {SECONDS}, {2**34}, must be <= 9223372036"],
        ),
        ([1], ["KubeletConfiguration [1] must be a mapping"]),
        ({T: 30, C: "10s"}, [f"{T} 30 must be a duration with a unit, as in 30s"]),
        (
            {"featureGates": {GATE: "no"}, **priority_table((2**31, True))},
            [
                f"{LIST}[0].priority 2147483648 must be a 32-bit integer",
                f"{LIST}[0].{SECONDS} True must be a 64-bit integer",
                f"featureGates.{GATE} 'no' must be true or false",
            ],
        ),
    ],
)
def test_every_error_is_reported(document: object, errors: list[str]) -> None:
    assert list(parse(document).errors) == [f"invalid configuration: {error}" for error in errors]


@pytest.mark.parametrize(
    ("document", "is_active"),
    [
        ({T: "0s"}, False),  # EN-1
        ({T: "100s", **OFF}, False),  # EN-2
        ({T: "100s"}, True),  # EN-3
        ({T: "100s", **PRIORITY_OFF}, True),
        (priority_table((0, 60)), True),
        (priority_table((0, 60)) | PRIORITY_OFF, False),
    ],
)
def test_feature_needs_gate_and_period(document: object, *, is_active: bool) -> None:
    assert parse(document).config.is_active is is_active


def test_priority_table_without_main_gate_is_valid_but_inactive() -> None:
    """Covers CFG-10."""
    parsed = parse(priority_table((0, 60)) | OFF)

    assert (parsed.errors, parsed.config.is_active) == ((), False)


def test_default_has_both_gates_on_and_is_inactive() -> None:
    default = Config(period_s=0, critical_period_s=0, gate=True, priority_gate=True)

    assert parse({"kind": "KubeletConfiguration"}) == parse(None) == Parsed(default)
    assert not default.is_active


@pytest.mark.parametrize(
    ("document", "warning"),
    [
        ({T: "10s", C: "10s"}, "regular pods get 0 s"),  # R23
        ({T: "10s"}, "critical pods get 0 s"),
        (priority_table((0, 60)) | OFF, "has no effect"),
        (priority_table((7, -3)), "is -3: pods of priority 7 get 0 s"),
        (priority_table((7, 1), (7, 2)), "has priority 7 2 times"),
        ({"ShutdownGrace": "9s"}, f"'ShutdownGrace' is ignored; did you mean {T}?"),
        ({"shutdwonGracePeriod": "9s", "evictionSoftGracePeriod": {}}, f"did you mean {T}?"),
        ({"featureGates": {GATE.lower(): False, f"Windows{GATE}": True}}, f"mean {GATE}?"),
        ({LIST: [{"prio": 5, SECONDS: 1}]}, "[0]: unknown key 'prio' is ignored"),
    ],
)
def test_valid_but_suspicious_values_warn(document: object, warning: str) -> None:
    (message,) = parse(document).warnings

    assert warning in message


IGNORED_LIST = replace(periods(30, 10), by_priority=(Bucket(5, 5),), priority_gate=False)


@pytest.mark.parametrize(
    ("config", "seconds"),
    [
        (periods(300, 120), [180, 120]),  # MIG-1
        (periods(100, 0), [100, 0]),  # MIG-2
        (periods(0, 0), []),  # MIG-3
        (periods(1, 100), []),  # MIG-4
        (periods(30.9, 10.5), [20, 10]),  # MIG-5
        (periods(10, 10), [0, 10]),  # MIG-6
        (IGNORED_LIST, [20, 10]),  # MIG-7
        (periods(2.3, 1.3), [1, 1]),
    ],
)
def test_two_periods_become_two_buckets(config: Config, seconds: list[int]) -> None:
    assert config.buckets == tuple(map(Bucket, (0, 2_000_000_000), seconds, strict=False))
    assert config.requested_s == sum(seconds)


@pytest.mark.parametrize("text", ["0s", "1ns", "1.5\u00b5s", "-1ms", "30.9s", "1m0s", "1h0m0s"])
def test_durations_are_formatted_like_go(text: str) -> None:
    assert duration.format_go(duration.parse(text)) == text


SCALARS = st.none() | st.booleans() | st.integers() | st.floats() | st.text("019.-hms", max_size=5)
JUNK = SCALARS | st.lists(SCALARS, max_size=2) | st.dictionaries(SCALARS, SCALARS, max_size=2)


def documents(other: st.SearchStrategy[object]) -> st.SearchStrategy[object]:
    period = st.integers(-500, 90_000).map("{}ms".format) | other
    row = st.dictionaries(st.sampled_from(["priority", SECONDS]), st.integers(-3, 9) | other)
    gates = st.dictionaries(st.sampled_from([GATE, PRIORITY_GATE]), st.booleans() | other)
    rows = st.lists(row | other, max_size=4)
    fields = {T: period, C: period, LIST: rows | other, "featureGates": gates | other}
    return st.fixed_dictionaries({}, optional=fields)


@settings(max_examples=max(200, settings().max_examples))
@given(documents(st.nothing()) | documents(JUNK))
def test_any_document_yields_valid_buckets_or_disables_feature(document: object) -> None:
    parsed = parse(document)
    buckets = parsed.config.buckets

    assert not (parsed.errors and buckets)
    assert all(bucket.period_s >= 0 for bucket in buckets)
    assert list(buckets) == sorted(buckets, key=lambda bucket: bucket.priority)


def test_unprintable_integer_is_reported_as_error() -> None:
    huge = 16**5000
    parsed = parse({T: huge, "featureGates": [huge], **priority_table((huge, 1))})
    assert len(parsed.errors) == 3
    assert not parsed.config.is_active
