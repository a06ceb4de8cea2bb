"""The cleanup of pods that a node shutdown terminated."""

from typing import Any

import pytest

from tests.support.builders import REPLICA_SET, at, condition, pod, replace_fields
from tests.support.lifecycle.environment import FakeEnvironment, FakeReconciler
from unmoor.lifecycle.shutdown import pod_cleanup
from unmoor.model.config.settings import METHODS, Settings
from unmoor.model.core.meta import Object, ObjectMeta
from unmoor.model.core.pod import Pod
from unmoor.model.core.workload import Job, JobSpec, JobStatus, ReplicaSet, WorkloadSpec
from unmoor.policy.shutdown.status import REJECTED_STATUS_MESSAGE, TERMINATED_MESSAGE
from unmoor.steps.effects import Delete

RECONCILER = FakeReconciler("shutdown-cleanup", pod_cleanup.reconcile, lambda _: [REPLICA_SET.uid])
NEW = pod("new", created_at=at(0))


def terminated_pod(
    name: str, age_s: int = 9, message: str = TERMINATED_MESSAGE, phase: str = "Failed"
) -> Pod:
    base = pod(name, phase=phase, is_ready=False, created_at=at(-age_s))
    return replace_fields(base, status__reason="Terminated", status__message=message)


def web(replicas: int | None) -> ReplicaSet:
    meta = ObjectMeta(name="web", namespace="shop", uid=REPLICA_SET.uid)
    return ReplicaSet(metadata=meta, spec=WorkloadSpec(replicas=replicas))


def deleted_names(*objects: Object, **settings: Any) -> str:
    env = FakeEnvironment(*objects, settings=Settings(**settings))
    env.settle(RECONCILER)
    return "".join(effect.ref.name for effect in env.effects_by_type(Delete))


@pytest.mark.parametrize(
    ("keep", "expected"), [(None, ""), (0, "cba"), (1, "cb"), (3, ""), (4, "")]
)
def test_only_pods_ended_by_shutdown_are_deleted(keep: int | None, expected: str) -> None:
    """Covers S08."""
    pods = (
        terminated_pod("a", 1),
        terminated_pod("b", 2, REJECTED_STATUS_MESSAGE),
        terminated_pod("c", 3, phase="Succeeded"),
    )
    others = (
        terminated_pod("x", 9, "out of memory"),
        terminated_pod("y", 9, ""),
        terminated_pod("z", 9, "", "Succeeded"),
    )

    assert deleted_names(*pods, *others, NEW, shutdown_pod_history_limit=keep) == expected


@pytest.mark.parametrize(
    ("objects", "expected"),
    [
        ((terminated_pod("a"), NEW, web(1)), "a"),
        ((terminated_pod("a"), web(0)), "a"),
        ((terminated_pod("a"), web(None)), ""),
        ((terminated_pod("a"), NEW, web(2)), ""),
        ((terminated_pod("a"), pod("older")), ""),
        ((terminated_pod("a", phase="Running"), NEW), ""),
        ((replace_fields(terminated_pod("a"), metadata__finalizers=("job-tracking",)), NEW), ""),
    ],
)
def test_a_pod_stays_until_it_is_finished_counted_and_replaced(
    objects: tuple[Object, ...], expected: str
) -> None:
    assert deleted_names(*objects, shutdown_pod_history_limit=0) == expected


def test_a_paused_or_observed_cluster_is_not_cleaned_up() -> None:
    assert not deleted_names(terminated_pod("a"), NEW, shutdown_pod_history_limit=0, paused="true")
    assert not deleted_names(
        terminated_pod("a"), NEW, shutdown_pod_history_limit=0, observe=METHODS
    )


def job(outcome: str = "", succeeded: int = 0, **spec: int) -> Job:
    conditions = (condition(outcome, "True"),) if outcome else ()
    status = JobStatus(succeeded=succeeded, conditions=conditions)
    return Job(metadata=web(1).metadata, spec=JobSpec(**spec), status=status)


@pytest.mark.parametrize(
    ("kind", "other", "owners", "expected"),
    [
        ("DaemonSet", NEW, (), "a"),
        ("DaemonSet", replace_fields(NEW, spec__node_name="elsewhere"), (), ""),
        ("StatefulSet", NEW, (), ""),
        ("Job", NEW, (), ""),
        ("Job", NEW, (job(),), "a"),
        ("Job", NEW, (job(parallelism=2),), ""),
        ("Job", NEW, (job(succeeded=2, parallelism=2, completions=3),), "a"),
        ("Job", NEW, (job("Failed"),), ""),
        ("Job", terminated_pod("done", 1, "", "Succeeded"), (job(succeeded=1, completions=2),), ""),
        ("Job", terminated_pod("done", 1, "", "Succeeded"), (job("Complete"),), "a"),
    ],
)
def test_not_every_newer_pod_is_a_replacement(
    kind: str, other: Pod, owners: tuple[Job, ...], expected: str
) -> None:
    references = (replace_fields(REPLICA_SET, kind=kind),)
    pods = [
        replace_fields(base, metadata__owner_references=references)
        for base in (terminated_pod("a"), other)
    ]

    assert deleted_names(*pods, *owners, shutdown_pod_history_limit=0) == expected
