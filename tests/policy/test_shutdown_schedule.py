"""Which pod is terminated when and with which grace, and what its status says."""

from __future__ import annotations

import pytest
import yaml

from tests import builders
from tests.runtime.shutdown_rig import periods, pod, table
from unmoor.model.base import with_meta
from unmoor.policy.shutdown import status
from unmoor.policy.shutdown.config import Bucket, Config, parse
from unmoor.policy.shutdown.schedule import effective_grace_s, kill_limit_s, schedule
from unmoor.sim.virtual import EPOCH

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
def test_a_pod_is_in_the_highest_bucket_not_above_it(
    config: Config, phases: list[list[int]]
) -> None:
    pods = [pod(str(priority), priority) for phase in reversed(phases) for priority in phase]

    assert [[one.priority for one in p.pods] for p in schedule(config, pods).phases] == phases


def test_grp_3_the_dense_table() -> None:
    """S01."""
    wanted: dict[int | None, int] = {CRITICAL + 1000: 10, 150000: 10, 100000: 10, 99999: 180}
    wanted |= {10000: 180, 9999: 120, 1000: 120, 999: 60, 0: 60, -5: 60, None: 60}

    found = schedule(parse(yaml.safe_load(DENSE)).config, [pod(str(one), one) for one in wanted])

    assert {one.name: one.grace_s for one in found.pods} == {str(k): v for k, v in wanted.items()}
    assert [one.starts_by_s for one in found.phases] == [0, 60, 180, 360]
    assert found.requested_s == found.total_s == 370


def test_grp_4_the_sparse_table() -> None:
    wanted = {100000: 300, 10000: 120, 1000: 120, 0: 60}

    found = schedule(SPARSE, [pod(str(one), one) for one in wanted])

    assert {one.priority: one.grace_s for one in found.pods} == wanted
    assert [len(one.pods) for one in found.phases] == [1, 2, 1]


def test_a_phase_with_only_finished_pods_is_requested_but_takes_no_time() -> None:
    found = schedule(SPARSE, [pod("done", phase="Succeeded"), pod("b", 10000)])

    assert (found.requested_s, found.total_s, found.phases[1].starts_by_s) == (480, 120, 0)


def test_s03_a_pod_gets_its_own_grace_if_that_is_shorter() -> None:
    found = schedule(table({0: 60}), [pod("a", 0, 30), pod("b", 0, 300)])

    assert [(one.grace_s, one.is_shortened) for one in found.pods] == [(30, False), (60, True)]


def test_s05_a_static_pod_with_a_critical_class_and_no_number_goes_last() -> None:
    static = builders.pod("etcd", priority_class="system-node-critical", owners=())

    found = schedule(periods(30, 10), [static, pod("csi", CRITICAL)])

    assert [len(one.pods) for one in found.phases] == [0, 2]


@pytest.mark.parametrize(("limit_s", "cut"), [(None, ""), (45, ""), (30, "c"), (5, "bc")])
def test_s06_who_is_cut_off_by_the_limit_of_logind(limit_s: int | None, cut: str) -> None:
    found = schedule(periods(45, 15), [pod("a", 0, 5), pod("b"), pod("c", CRITICAL)], limit_s)

    assert "".join(one.name for one in found.pods if one.is_cut_off) == cut
    assert found.exceeds_limit is bool(cut)


@pytest.mark.parametrize(
    ("deletion_s", "override_s", "wanted_s"),
    [
        (None, None, 30),  # EFF-1
        (5, None, 5),  # EFF-2
        (5, 2, 2),  # EFF-3
        (0, None, 1),  # EFF-4
        (5, 0, 1),  # EFF-5
    ],
)
def test_the_effective_grace(deletion_s: int | None, override_s: int | None, wanted_s: int) -> None:
    deleted = with_meta(pod("a", 0, 30), deletion_grace_period_seconds=deletion_s)

    assert effective_grace_s(deleted, override_s) == wanted_s


def test_eff_6_how_long_a_kill_is_waited_for() -> None:
    assert [kill_limit_s(one) for one in (20, 2, 0, 7, 21)] == [30, 10, 10, 10, 31]


@pytest.mark.parametrize("phase", ["Pending", "Running", "Unknown", "Failed", "Succeeded"])
def test_mgr_1_a_terminated_pod_has_failed_unless_it_had_succeeded(phase: str) -> None:
    message = "Pod was terminated in response to imminent node shutdown."

    found = status.terminated(pod("a", phase=phase), EPOCH)["status"]

    target, *others = found.pop("conditions")
    after = phase if phase == "Succeeded" else "Failed"
    assert found == {"phase": after, "reason": "Terminated", "message": message}
    assert target == {
        "type": "DisruptionTarget",
        "status": "True",
        "reason": "TerminationByKubelet",
        "message": message,
        "lastTransitionTime": "2026-01-05T08:00:00Z",
    }
    assert [one["status"] for one in others] == ["False"] * 3


def test_a_condition_that_does_not_change_keeps_its_transition_time() -> None:
    found = status.stopping(builders.pod(is_ready=False), EPOCH)

    assert found["status"]["conditions"] == [{"type": "Ready", "status": "False"}]
