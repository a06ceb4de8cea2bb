"""Log lines for disruption and provisioning passes, and for unavailable offerings."""

import io

import pytest

from tests.support.app.metrics import FakeClock
from tests.support.app.observability_logging import WALL, logged_lines, record
from unmoor.app.observability.log_messages import QUEUE_DEPTH
from unmoor.app.observability.logging import LogObserver, configure_logging
from unmoor.model.moment import Moment
from unmoor.runtime.trace import EffectOutcome, StepRecord
from unmoor.steps.effects import MarkUnavailable, MetricSample
from unmoor.steps.step import Step


@pytest.fixture
def stream() -> io.StringIO:
    buffer = io.StringIO()
    configure_logging(level="debug", log_format="json", stream=buffer)
    return buffer


def pass_record(at_s: float, *samples: MetricSample, name: str = "deprovisioning") -> StepRecord:
    return StepRecord(name, "all", Moment(WALL, at_s), 1, Step(metrics=samples), ())


def test_long_gap_between_passes_is_logged(stream: io.StringIO) -> None:
    observer = LogObserver(FakeClock())
    for at_s in (0.0, 60.0, 130.5):
        observer(pass_record(at_s))
        observer(pass_record(at_s * 100, name="steering"))

    (line,) = logged_lines(stream)
    assert (line["level"], line["message"]) == ("debug", "long gap between disruption passes")
    assert line["after_s"] == 70.5


def test_pending_pod_count_is_logged_on_change(stream: io.StringIO) -> None:
    observer = LogObserver(FakeClock())
    for count in (0.0, 3.0, 3.0, 2.0, 0.0):
        observer(pass_record(0.0, MetricSample(QUEUE_DEPTH, value=count), name="provisioning"))

    logged = [(line["level"], line["message"], line["pods"]) for line in logged_lines(stream)]
    assert logged == [
        ("info", "found provisionable pods", 3),
        ("info", "found provisionable pods", 2),
    ]


def test_excluded_offering_is_logged(stream: io.StringIO) -> None:
    avoid = MarkUnavailable(
        subject="uid m5.large z1 spot", count=2, cause="its node never registered"
    )
    LogObserver(FakeClock())(record(EffectOutcome(avoid)))

    (line,) = logged_lines(stream)
    assert (line["level"], line["message"]) == ("debug", "offering temporarily excluded")
    assert (line["offering"], line["why"]) == ("m5.large z1 spot", "its node never registered")
