"""Tests which workloads are waited for after a command, and for how many pods (R3)."""

from __future__ import annotations

import pytest

from tests.support import builders
from tests.support.builders import at, condition, pod
from unmoor.model.core.meta import ObjectMeta
from unmoor.model.core.workload import Job, JobStatus
from unmoor.model.disruption import DisruptedNode
from unmoor.model.state.snapshot import View
from unmoor.policy.disruption.health import workload_recovery

ON_A = (DisruptedNode(name="a", uid="uid-node-a"),)
NOW = builders.moment()
OTHERS = builders.owner("StatefulSet", "db")


def test_baseline_records_ready_pods_of_moved_owners() -> None:
    """Covers R3."""
    view = View.from_objects(
        pod("web-1"),
        pod("web-2", on="b"),
        pod("web-3", is_ready=False),
        pod("bare", owners=()),
        pod("db-0", owners=(OTHERS,), is_ready=False),
        pod("web-4", gone_by=at(20)),
        pod("agent", owners=(builders.DAEMON_SET,)),
    )
    moved = workload_recovery.record_baseline(view, ON_A, NOW)

    assert [(entry.kind, entry.name, entry.ready) for entry in moved] == [("ReplicaSet", "web", 2)]


@pytest.mark.parametrize("is_ready", [True, False])
def test_unready_pods_on_lost_node_are_recorded_but_not_awaited(*, is_ready: bool) -> None:
    view = View.from_objects(builders.node(is_ready=is_ready), pod("web-1", is_ready=False))
    moved = workload_recovery.record_baseline(view, ON_A, NOW)

    assert [(entry.name, entry.ready) for entry in moved] == ([] if is_ready else [("web", 0)])
    assert workload_recovery.find_unrecovered(view, moved) == ()


def test_owners_without_evicted_pods_are_not_recorded() -> None:
    """Covers R3."""
    cache = builders.owner("ReplicaSet", "cache")
    view = View.from_objects(
        pod("agent", owners=(builders.DAEMON_SET,)),
        pod("done", owners=(OTHERS,), phase="Succeeded"),
        pod("cache-1", owners=(cache,), gone_by=at(20)),
        pod("cache-2", owners=(cache,), on="b"),
        pod("web-1", on="b"),
    )

    assert workload_recovery.record_baseline(view, ON_A, NOW) == ()


def test_deleted_owner_is_not_awaited() -> None:
    """Covers R3."""
    view = View.from_objects(pod())
    moved = workload_recovery.record_baseline(view, ON_A, NOW)

    assert workload_recovery.find_unrecovered(View.from_objects(), moved) == ()


@pytest.mark.parametrize("kind", ["Job", "Rollout"])
def test_finished_job_and_unknown_owner_kind_are_not_awaited(kind: str) -> None:
    """A finished Job needs no pods. For an unknown kind, the existing pods count. Covers R3."""
    owner = builders.owner(kind, "one")
    done = Job(
        metadata=ObjectMeta(name="one", namespace="shop", uid=owner.uid),
        status=JobStatus(conditions=(condition("Complete"),)),
    )
    running = builders.replace_fields(done, status=JobStatus())
    moved = workload_recovery.record_baseline(
        View.from_objects(pod(owners=(owner,)), running), ON_A, NOW
    )
    assert len(moved) == 1

    after = View.from_objects(done) if kind == "Job" else View.from_objects()
    assert workload_recovery.find_unrecovered(after, moved) == ()
