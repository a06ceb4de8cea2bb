"""Tests the pod drain classes."""

import pytest

from tests.support.builders import (
    TOLERATES_CORDON,
    at,
    daemon_pod,
    mirror_pod,
    moment,
    pod,
    replace_fields,
)
from unmoor.drain import pods
from unmoor.drain.pods import PodDrainClass
from unmoor.model import names
from unmoor.model.core.pod import Pod


@pytest.mark.parametrize(
    ("subject", "drain_class"),
    [
        (pod(), pods.ORDINARY),
        (pod(owners=()), pods.ORDINARY),  # R7
        (pod(annotations={names.DO_NOT_EVICT: "true"}), pods.ORDINARY),
        (pod(tolerations=(TOLERATES_CORDON,)), pods.ORDINARY),  # R1
        (daemon_pod(), pods.DAEMON),  # R1
        (mirror_pod(), pods.STATIC),
        (pod(annotations={names.MIRROR_POD: "x"}), pods.STATIC),
        (pod(phase="Succeeded"), pods.TERMINAL),
        (pod(phase="Failed", gone_by=at(-600)), pods.TERMINAL),
        (pod(gone_by=at(20)), pods.TERMINATING),
        (pod(gone_by=at(-60)), pods.TERMINATING),
        (pod(gone_by=at(-61)), pods.STUCK),
    ],
    ids=[
        "ordinary",
        "bare",
        "do-not-evict",
        "tolerating",
        "daemon",
        "static",
        "mirror",
        "succeeded",
        "failed",
        "terminating",
        "at the limit",
        "stuck",
    ],
)
def test_pod_classification(subject: Pod, drain_class: PodDrainClass) -> None:
    assert pods.classify_pod(subject, moment(), pods.StuckPodTimeouts(60.0)) is drain_class


@pytest.mark.parametrize(
    ("subject", "seen_at", "drain_class"),
    [
        (pod(gone_by=at(-600)), None, pods.TERMINATING),
        (pod(gone_by=at(-600)), -90, pods.TERMINATING),
        (pod(gone_by=at(-600)), -91, pods.STUCK),
        (pod(gone_by=at(-60)), -1000, pods.TERMINATING),
        (pod(gone_by=at(-600), grace_s=500), -559, pods.TERMINATING),
        (pod(gone_by=at(-600), grace_s=500), -561, pods.STUCK),
    ],
    ids=[
        "new",
        "at the limit",
        "stuck",
        "recent deletion timestamp",
        "long grace",
        "past long grace",
    ],
)
def test_pod_is_stuck_only_on_both_clocks(
    subject: Pod, seen_at: float | None, drain_class: PodDrainClass
) -> None:
    now = moment()
    first_seen = {} if seen_at is None else {subject.uid: now.mono + seen_at}

    assert pods.classify_pod(subject, now, pods.StuckPodTimeouts(60.0, first_seen)) is drain_class


def test_longer_deletion_grace_period_delays_stuck() -> None:
    longer = replace_fields(pod(gone_by=at(-600)), metadata__deletion_grace_period_seconds=3600)
    now = moment()

    assert not pods.StuckPodTimeouts(60.0, {longer.uid: now.mono - 3000}).is_stuck(longer, now)
    assert pods.StuckPodTimeouts(60.0, {longer.uid: now.mono - 3661}).is_stuck(longer, now)


@pytest.mark.parametrize(
    ("drain_class", "expected"),
    [
        (pods.ORDINARY, "counts is_evicted"),
        (pods.TERMINATING, "counts"),
        (pods.STUCK, ""),
        (pods.TERMINAL, ""),
        (pods.DAEMON, ""),
        (pods.STATIC, ""),
    ],
    ids=["ordinary", "terminating", "stuck", "terminal", "daemon", "static"],
)
def test_drain_class_flags(drain_class: PodDrainClass, expected: str) -> None:
    columns = ("counts", "is_evicted")

    assert " ".join(column for column in columns if getattr(drain_class, column)) == expected
