"""Tests which workloads are waited for after a command, and for how many pods (R3)."""

import msgspec
import pytest

from tests.support import builders
from tests.support.builders import at, condition, pod
from unmoor.drain.recovery import failed_workloads, workload_recovery
from unmoor.model.core.meta import ObjectMeta, with_meta
from unmoor.model.core.workload import Job, JobStatus, ReplicaSet
from unmoor.model.disruption import (
    DisruptedNode,
    Disruption,
    DisruptionPhase,
    DisruptionSpec,
    DisruptionStatus,
)
from unmoor.model.state.snapshot import View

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


@pytest.mark.parametrize(
    ("ago_s", "ready", "has_failed"), [(1, 2, False), (1, 1, True), (40, 2, True)]
)
def test_a_command_is_not_blamed_for_a_pod_that_has_just_been_evicted(ago_s, ready, has_failed):
    pods = [pod(f"web-{number}") for number in range(3)]
    [owner] = workload_recovery.record_baseline(View.from_objects(*pods), ON_A, NOW)
    meta = {"name": owner.name, "namespace": owner.namespace, "uid": owner.uid}
    replica_set = msgspec.convert({"metadata": meta, "spec": {"replicas": 3}}, ReplicaSet)
    evicted = with_meta(
        pods[2], deletion_timestamp=at(60 - ago_s), deletion_grace_period_seconds=60
    )
    status = DisruptionStatus(phase=DisruptionPhase.WORKLOAD_RECOVERY, phase_since=at(-90))
    command = Disruption(
        metadata=ObjectMeta(name="drift"), spec=DisruptionSpec(moved=(owner,)), status=status
    )
    view = View.from_objects(replica_set, *pods[:ready], evicted, command)

    assert bool(failed_workloads.list_failed(view, NOW)) is has_failed
