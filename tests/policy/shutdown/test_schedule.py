"""Tests shutdown phases, grace periods and pod status patches."""

import pytest
import yaml

from tests.support import builders
from tests.support.runtime.shutdown_harness import local_pod, periods, table
from unmoor.model.core.meta import with_meta
from unmoor.policy.shutdown import status
from unmoor.policy.shutdown.config import Bucket, Config, parse
from unmoor.policy.shutdown.schedule import (
    build_schedule,
    get_effective_grace_s,
    get_kill_timeout_s,
)
from unmoor.sim.virtual_time import EPOCH

CRITICAL = 2_000_000_000
DENSE = """
shutdownGracePeriodByPodPriority:
  - {priority: 100000, shutdownGracePeriodSeconds: 10}
  - {priority: 10000, shutdownGracePeriodSeconds: 180}
  - {priority: 1000, shutdownGracePeriodSeconds: 120}
  - {priority: 0, shutdownGracePeriodSeconds: 60}
"""
SPARSE = table({100000: 300, 1000: 120, 0: 60})


@pytest.mark.parametrize(
    ("config", "phases"),
    [
        (periods(300, 120), [[0, 1_000_000_000], [CRITICAL]]),  # GRP-1
        (table({1: 10, 2: 20, 3: 30, 4: 40}), [[0, 1], [2], [3], [4, 5]]),  # GRP-2
        (SPARSE, [[], [10000, 1000], []]),
        (table({100: 5, 10: 7}), [[0], []]),  # GRP-5
        (Config(by_priority=(Bucket(5, 1), Bucket(5, 2))), [[5], [6]]),
    ],
)
def test_pod_joins_highest_bucket_not_above_its_priority(
    config: Config, phases: list[list[int]]
) -> None:
    pods = [local_pod(str(priority), priority) for phase in reversed(phases) for priority in phase]

    assert [
        [entry.priority for entry in p.pods] for p in build_schedule(config, pods).phases
    ] == phases


def test_dense_priority_table() -> None:
    """A pod gets the grace period of the highest listed priority that it reaches.

    S01. Covers GRP-3.
    """
    expected: dict[int | None, int] = {CRITICAL + 1000: 10, 150000: 10, 100000: 10, 99999: 180}
    expected |= {10000: 180, 9999: 120, 1000: 120, 999: 60, 0: 60, -5: 60, None: 60}

    result = build_schedule(
        parse(yaml.safe_load(DENSE)).config, [local_pod(str(entry), entry) for entry in expected]
    )

    assert {entry.name: entry.grace_s for entry in result.pods} == {
        str(k): v for k, v in expected.items()
    }
    assert [entry.starts_by_s for entry in result.phases] == [0, 60, 180, 360]
    assert result.requested_s == result.total_s == 370


def test_sparse_priority_table() -> None:
    """A pod between two listed priorities joins the phase of the lower one. Covers GRP-4."""
    expected = {100000: 300, 10000: 120, 1000: 120, 0: 60}

    result = build_schedule(SPARSE, [local_pod(str(entry), entry) for entry in expected])

    assert {entry.priority: entry.grace_s for entry in result.pods} == expected
    assert [len(entry.pods) for entry in result.phases] == [1, 2, 1]


def test_phase_with_only_finished_pods_takes_no_time() -> None:
    result = build_schedule(SPARSE, [local_pod("done", phase="Succeeded"), local_pod("b", 10000)])

    assert (result.requested_s, result.total_s, result.phases[1].starts_by_s) == (480, 120, 0)


def test_pod_keeps_shorter_grace_period() -> None:
    """Covers S03."""
    result = build_schedule(table({0: 60}), [local_pod("a", 0, 30), local_pod("b", 0, 300)])

    assert [(entry.grace_s, entry.is_shortened) for entry in result.pods] == [
        (30, False),
        (60, True),
    ]


def test_static_pod_with_critical_class_name_goes_last() -> None:
    """Covers S05."""
    static = builders.pod("etcd", priority_class="system-node-critical", owners=())

    result = build_schedule(periods(30, 10), [static, local_pod("csi", CRITICAL)])

    assert [len(entry.pods) for entry in result.phases] == [0, 2]


@pytest.mark.parametrize(("limit_s", "cut"), [(None, ""), (45, ""), (30, "c"), (5, "bc")])
def test_logind_limit_cuts_off_pods(limit_s: int | None, cut: str) -> None:
    """Covers S06."""
    result = build_schedule(
        periods(45, 15), [local_pod("a", 0, 5), local_pod("b"), local_pod("c", CRITICAL)], limit_s
    )

    assert "".join(entry.name for entry in result.pods if entry.is_cut_off) == cut
    assert result.exceeds_limit is bool(cut)


@pytest.mark.parametrize(
    ("deletion_s", "override_s", "expected_s"),
    [
        (None, None, 30),  # EFF-1
        (5, None, 5),  # EFF-2
        (5, 2, 2),  # EFF-3
        (0, None, 1),  # EFF-4
        (5, 0, 1),  # EFF-5
    ],
)
def test_effective_grace_period(
    deletion_s: int | None, override_s: int | None, expected_s: int
) -> None:
    deleted = with_meta(local_pod("a", 0, 30), deletion_grace_period_seconds=deletion_s)

    assert get_effective_grace_s(deleted, override_s) == expected_s


def test_kill_timeout() -> None:
    """The timeout is one and a half grace periods, and at least ten seconds. Covers EFF-6."""
    assert [get_kill_timeout_s(entry) for entry in (20, 2, 0, 7, 21)] == [30, 10, 10, 10, 31]


@pytest.mark.parametrize("phase", ["Pending", "Running", "Unknown", "Failed", "Succeeded"])
def test_terminated_pod_is_failed_unless_succeeded(phase: str) -> None:
    """Covers MGR-1."""
    message = "Pod was terminated in response to imminent node shutdown."

    result = status.terminated(local_pod("a", phase=phase), EPOCH)["status"]

    target, *others = result.pop("conditions")
    after = phase if phase == "Succeeded" else "Failed"
    assert result == {"phase": after, "reason": "Terminated", "message": message}
    assert target == {
        "type": "DisruptionTarget",
        "status": "True",
        "reason": "TerminationByKubelet",
        "message": message,
        "lastTransitionTime": "2026-01-05T08:00:00Z",
    }
    assert [entry["status"] for entry in others] == ["False"] * 3


def test_unchanged_condition_keeps_transition_time() -> None:
    result = status.stopping(builders.pod(is_ready=False), EPOCH)

    assert result["status"]["conditions"] == [{"type": "Ready", "status": "False"}]
