"""Log lines are constant messages with fields, and repeats are suppressed."""

import io
from typing import Any

import msgspec
import pytest
import structlog

from tests.support import builders
from tests.support.app.metrics import FakeClock
from tests.support.app.observability_logging import WALL, logged_lines, record
from unmoor.app.observability.logging import MAX_FIELD_CHARS, LogObserver, configure_logging
from unmoor.model.cloudprovider.types import LaunchRequest
from unmoor.model.config.settings import Settings
from unmoor.model.config.timing import Timing
from unmoor.model.core.meta import Ref
from unmoor.model.kinds import CONFIG_MAPS, PODS
from unmoor.model.moment import Moment
from unmoor.model.state.observations import Problem, ProblemKind, QueryKind
from unmoor.model.state.snapshot import View
from unmoor.runtime.cache.informer import InvalidObjectMessage
from unmoor.runtime.trace import EffectOutcome, StepRecord, Trace
from unmoor.steps.effects import (
    AnyEffect,
    Create,
    Delete,
    Evict,
    Launch,
    MetricSample,
    Observe,
    Patch,
    Publish,
    Terminate,
)
from unmoor.steps.step import Step
from unmoor.steps.verdict import Method, Reason, Verdict

NODE = Ref("Node", "a", uid="u1")
POD = Ref("Pod", "web-1", namespace="shop", uid="u2")
MACHINE = Ref("Machine", "m", uid="u3")


@pytest.fixture
def stream() -> io.StringIO:
    buffer = io.StringIO()
    configure_logging(level="debug", log_format="json", stream=buffer)
    return buffer


def waiting_verdict(message: str = "3 pods left", **kwargs: Any) -> Verdict:
    return Verdict(
        subject=NODE,
        method=Method.TERMINATION,
        reason=Reason.PODS_REMAINING,
        message=message,
        **kwargs,
    )


LAUNCHED = Patch(
    ref=MACHINE,
    body={"status": {"providerID": "sim:///z/i-1", "allocatable": {"cpu": "2"}}},
    subresource="status",
    metrics=(MetricSample("machines_launched"),),
)
EFFECTS: list[tuple[AnyEffect, str, str]] = [
    (Patch(ref=NODE, body={"spec": {"unschedulable": True}}), "info", "cordoned node"),
    (Patch(ref=NODE, body={"spec": {"unschedulable": None}}), "info", "uncordoned node"),
    (Patch(ref=NODE, body={"metadata": {"finalizers": []}}), "info", "removed finalizer from node"),
    (Patch(ref=NODE, body={"metadata": {"labels": {"x": "y"}}}), "debug", "patched node"),
    (
        Patch(ref=MACHINE, body={"status": {}}, subresource="status"),
        "debug",
        "updated status of machine",
    ),
    (LAUNCHED, "info", "launched machine"),
    (
        Patch(ref=MACHINE, body={}, metrics=(MetricSample("machines_registered"),)),
        "debug",
        "machine registered",
    ),
    (
        Patch(ref=MACHINE, body={}, metrics=(MetricSample("machines_initialized"),)),
        "debug",
        "machine initialized",
    ),
    (Create(ref=Ref("Disruption", "d"), body={}), "info", "created disruption"),
    (Delete(ref=NODE), "info", "deleted node"),
    (Delete(ref=Ref("Lease", "a", namespace="kube-node-lease")), "debug", "deleted lease"),
    (Evict(ref=POD), "info", "evicted pod"),
    (
        Launch(node_claim=MACHINE, request=LaunchRequest(token="t", cluster="c", node_claim="m")),
        "debug",
        "requested instance launch",
    ),
    (Terminate(provider_id="sim:///z/i-1", node_claim=MACHINE), "info", "terminated instance"),
]


@pytest.mark.parametrize(("effect", "level", "message"), EFFECTS, ids=[m for _, _, m in EFFECTS])
def test_effect_is_logged(effect: AnyEffect, level: str, message: str, stream: io.StringIO) -> None:
    LogObserver(FakeClock())(record(EffectOutcome(effect)))

    (line,) = logged_lines(stream)
    assert (line["level"], line["message"], line["controller"]) == (level, message, "termination")


def test_end_of_disruption_is_logged_with_its_cause(stream: io.StringIO) -> None:
    body = {"status": {"phase": "Cancelled", "finishedAt": "2026-01-01T00:00:00Z"}}
    patch = Patch(ref=Ref("Disruption", "d"), body=body, cause="its pods no longer fit")

    LogObserver(FakeClock())(record(EffectOutcome(patch)))

    (line,) = logged_lines(stream)
    assert (line["level"], line["message"], line["disruption"]) == ("info", "disruption ended", "d")
    assert (line["phase"], line["why"]) == ("Cancelled", "its pods no longer fit")


def test_launch_line_identifies_instance(stream: io.StringIO) -> None:
    observer = LogObserver(FakeClock())
    observer.view = View.from_objects(builders.machine("m"))

    observer(record(EffectOutcome(LAUNCHED)))

    (line,) = logged_lines(stream)
    assert line["machine"] == "m"
    assert (line["instance-type"], line["zone"]) == ("m.large", "z1")
    assert line["capacity-type"] == "on-demand"
    assert line["provider-id"] == "sim:///z/i-1"
    assert line["allocatable"] == {"cpu": "2"}


@pytest.mark.parametrize(
    "effect",
    [
        Observe(kind=QueryKind.INSTANCE, subject="sim:///z/i-1"),
        Publish(regarding=NODE, reason="Evicted", message="gone"),
    ],
)
def test_queries_and_events_are_not_logged(effect: AnyEffect, stream: io.StringIO) -> None:
    LogObserver(FakeClock())(record(EffectOutcome(effect)))

    assert logged_lines(stream) == []


@pytest.mark.parametrize(
    ("kind", "level", "message"),
    [
        (ProblemKind.TOO_MANY_REQUESTS, "debug", "eviction blocked, retrying"),
        (ProblemKind.CONFLICT, "debug", "object changed or deleted concurrently"),
        (ProblemKind.NOT_FOUND, "debug", "object changed or deleted concurrently"),
        (ProblemKind.UNKNOWN, "warning", "effect outcome unknown"),
        (ProblemKind.FORBIDDEN, "error", "eviction failed"),
    ],
)
def test_failure_log_level(
    kind: ProblemKind, level: str, message: str, stream: io.StringIO
) -> None:
    LogObserver(FakeClock())(record(EffectOutcome(Evict(ref=POD), Problem(kind, "in their words"))))

    (line,) = logged_lines(stream)
    assert (line["level"], line["message"]) == (level, message)
    assert line["error"] == "in their words"
    assert line["effect"] == "evict pod/shop/web-1"


def failed_record(
    effect: AnyEffect, error: str, at_s: float, reconciler: str = "machine"
) -> StepRecord:
    outcome = EffectOutcome(effect, Problem(ProblemKind.INVALID, error))
    return StepRecord(reconciler, "m", Moment(WALL, at_s), 1, Step(), (outcome,))


def test_failure_is_logged_once_until_it_changes(stream: io.StringIO) -> None:
    """An invalid ``karpenter.sh/linked`` makes a cloud query fail every ten seconds."""
    observer = LogObserver(FakeClock())
    query = Observe(kind=QueryKind.INSTANCE, subject="nonsense")

    for at_s in range(0, 600, 10):
        observer(failed_record(query, "'nonsense' is not of the form sim:///zone/name", at_s))
    observer(failed_record(query, "no such zone", 600))
    observer(record(EffectOutcome(query)))
    observer(failed_record(query, "no such zone", 620))
    observer(failed_record(query, "no such zone", 620 + 24 * 3600))

    assert [line["error"] for line in logged_lines(stream)] == [
        "'nonsense' is not of the form sim:///zone/name",
        *["no such zone"] * 2,
    ]


def test_alternating_failures_are_logged_once_each(stream: io.StringIO) -> None:
    observer = LogObserver(FakeClock())

    for at_s in range(10):
        observer(failed_record(LAUNCHED, "refused" if at_s % 2 else "timeout", at_s))

    assert [line["error"] for line in logged_lines(stream)] == ["timeout", "refused"]


@pytest.mark.parametrize(
    "effect", [effect for effect, _, _ in EFFECTS], ids=[m for _, _, m in EFFECTS]
)
def test_failures_are_deduplicated_per_effect_and_controller(
    effect: AnyEffect, stream: io.StringIO
) -> None:
    observer = LogObserver(FakeClock())
    other = Delete(ref=Ref("Node", "other", uid="u9"))

    for attempt, reconciler in [(effect, "machine"), (effect, "garbage"), (other, "machine")] * 2:
        observer(failed_record(attempt, "no", 1.0, reconciler))

    assert len(logged_lines(stream)) == 3


def test_dedupe_interval_is_configurable(stream: io.StringIO) -> None:
    observer = LogObserver(FakeClock())
    observer.view = View.from_objects(settings=Settings(timing=Timing(log_dedupe_ttl_s=60)))

    for at_s in (0, 59, 60):
        observer(failed_record(LAUNCHED, "no", at_s))
        observer(record(at_s=at_s, verdicts=(waiting_verdict(),)))

    assert len(logged_lines(stream)) == 4


def test_crash_is_logged_once_until_step_succeeds(stream: io.StringIO) -> None:
    observer = LogObserver(FakeClock())

    for at_s, crash in enumerate(["KeyError: 1", "KeyError: 1", "KeyError: 2", "", "KeyError: 2"]):
        observer(record(at_s=at_s, crash=crash))

    assert [line["error"][-1] for line in logged_lines(stream)] == ["1", "2", "2"]


def test_verdict_is_logged_once_until_it_changes_or_a_day_passes(stream: io.StringIO) -> None:
    observer = LogObserver(FakeClock())

    for at_s, message in [(0, "3 left"), (1, "3 left"), (2, "2 left"), (90_000, "2 left")]:
        observer(record(at_s=at_s, verdicts=(waiting_verdict(message),)))

    assert [line["because"] for line in logged_lines(stream)] == ["3 left", "2 left", "2 left"]
    assert {line["message"] for line in logged_lines(stream)} == {"waiting"}


def test_verdicts_with_same_reason_do_not_evict_each_other(stream: io.StringIO) -> None:
    observer = LogObserver(FakeClock())

    for at_s in range(3):
        observer(
            record(
                at_s=at_s,
                verdicts=(waiting_verdict("pod a is blocked"), waiting_verdict("pod b is blocked")),
            )
        )
    observer(record(at_s=4, verdicts=(waiting_verdict("pod b is blocked"),)))

    assert [line["because"] for line in logged_lines(stream)] == [
        "pod a is blocked",
        "pod b is blocked",
    ]


def test_warnings_and_decisions_log_above_debug(stream: io.StringIO) -> None:
    observer = LogObserver(FakeClock())

    observer(record(verdicts=(waiting_verdict("a"),)))
    observer(record(verdicts=(waiting_verdict("b", is_warning=True),)))
    observer(record(verdicts=(waiting_verdict("c", is_blocking=False),)))

    assert [(line["level"], line["message"]) for line in logged_lines(stream)] == [
        ("debug", "waiting"),
        ("warning", "needs attention"),
        ("info", "decided"),
    ]


@pytest.mark.parametrize(
    ("reason", "is_warning", "level"),
    [
        pytest.param(Reason.UNPLACEABLE, True, "error", id="a pod cannot be scheduled"),
        pytest.param(
            Reason.UNPLACEABLE, False, "debug", id="a replacement pod would be unschedulable"
        ),
        pytest.param(Reason.TYPES_UNKNOWN, True, "error", id="instance types are unknown"),
        pytest.param(Reason.INSUFFICIENT_CAPACITY, True, "error", id="insufficient capacity"),
        pytest.param(Reason.INCONSISTENT, True, "error", id="a consistency check failed"),
        pytest.param(Reason.LAUNCH_FAILED, True, "warning", id="a failed launch is retried"),
    ],
)
def test_verdict_log_level(
    stream: io.StringIO, reason: Reason, *, is_warning: bool, level: str
) -> None:
    verdict = msgspec.structs.replace(waiting_verdict("a", is_warning=is_warning), reason=reason)
    LogObserver(FakeClock())(record(verdicts=(verdict,)))

    assert [line["level"] for line in logged_lines(stream)] == [level]


def test_crash_is_logged_with_trace(stream: io.StringIO) -> None:
    observer, trace = LogObserver(FakeClock()), Trace()
    observer.trace = trace
    before = record(EffectOutcome(Evict(ref=POD)), verdicts=(waiting_verdict(),))
    crash = record(at_s=1.0, crash="Traceback\n  somewhere\nZeroDivisionError: a bug\n")

    for step_record in (before, crash):
        trace(step_record)
        observer(step_record)

    line = logged_lines(stream)[-1]
    assert line["level"] == "error"
    assert line["error"] == "ZeroDivisionError: a bug"
    assert "verdict 3 pods left" in line["story"]
    assert "effect  evict pod/shop/web-1" in line["story"]
    assert "CRASH Traceback" in line["story"]


def test_invalid_object_is_error_and_failed_watch_is_warning(stream: io.StringIO) -> None:
    observer = LogObserver(FakeClock())

    observer.log_informer_error(
        CONFIG_MAPS, InvalidObjectMessage("configmap/mine: data[batchMaxDuration] is 'x'")
    )
    observer.log_informer_error(PODS, InvalidObjectMessage("pod/shop/web-1: expected str"))
    observer.log_informer_error(PODS, "GET /api/v1/pods: ConnectionResetError")

    assert [(line["level"], line["message"]) for line in logged_lines(stream)] == [
        ("error", "invalid object"),
        ("error", "invalid object"),
        ("warning", "watch interrupted"),
    ]


def test_api_outage_does_not_flood_log(stream: io.StringIO) -> None:
    clock = FakeClock()
    observer = LogObserver(clock)

    for _ in range(10):
        observer.log_informer_error(PODS, "GET /api/v1/pods: refused")
        clock.mono += 9.0
    observer.log_informer_error(PODS, "GET /api/v1/pods: 503")

    assert [line["error"].split()[-1] for line in logged_lines(stream)] == [
        "refused",
        "refused",
        "503",
    ]


def test_invalid_object_is_logged_once(stream: io.StringIO) -> None:
    """A kubelet may update its undecodable Node every ten seconds."""
    clock = FakeClock()
    observer = LogObserver(clock)

    for _ in range(10):
        observer.log_informer_error(PODS, InvalidObjectMessage("pod/shop/web-1: expected str"))
        observer.log_informer_error(PODS, InvalidObjectMessage("pod/shop/web-2: expected str"))
        clock.mono += 600.0

    assert [line["error"].split(":")[0] for line in logged_lines(stream)] == [
        "pod/shop/web-1",
        "pod/shop/web-2",
    ]


def test_lease_error_is_logged_with_own_message(stream: io.StringIO) -> None:
    clock = FakeClock()
    observer = LogObserver(clock)

    for _ in range(4):
        observer.log_lease_error("lease/karpenter/unmoor is not held: 403 Forbidden")
        clock.mono += 25.0

    assert [line["message"] for line in logged_lines(stream)] == [
        "failed to acquire or renew the leader lease"
    ] * 2


def test_clock_skew_is_logged_once_a_day(stream: io.StringIO) -> None:
    clock = FakeClock()
    observer = LogObserver(clock)

    for hour in range(25):
        observer.log_clock_skew(f"the local clock is at least {hour + 5} s behind")
        clock.mono += 3600.0

    assert [line["problem"] for line in logged_lines(stream)] == [
        "the local clock is at least 5 s behind",
        "the local clock is at least 29 s behind",
    ]
    assert {line["level"] for line in logged_lines(stream)} == {"warning"}


def test_invalid_setting_verdict_is_not_logged_again(stream: io.StringIO) -> None:
    """The reconciler publishes the event; the informer callback writes the log line."""
    invalid = msgspec.structs.replace(waiting_verdict(), reason=Reason.SETTINGS_INVALID)

    LogObserver(FakeClock())(record(verdicts=(invalid,)))

    assert logged_lines(stream) == []


def test_text_format_is_one_parsable_line(stream: io.StringIO) -> None:
    configure_logging(level="info", log_format="text", stream=stream)
    log = structlog.get_logger()

    log.debug("not shown")
    log.info("shown", plain="a", spaced="a b", quoted='say "x"', empty="", broken="a\nb")

    (line,) = stream.getvalue().splitlines()
    assert line.partition("Z ")[2] == (
        r'info    shown  plain=a spaced="a b" quoted="say \"x\"" empty="" broken="a\nb"'
    )


def test_long_fields_are_truncated_except_trace(stream: io.StringIO) -> None:
    structlog.get_logger().info("shown", because="x" * 70_000, story="y" * 70_000)

    (line,) = logged_lines(stream)
    assert line["because"] == "x" * MAX_FIELD_CHARS + "... (70000 characters)"
    assert len(line["story"]) == 70_000
