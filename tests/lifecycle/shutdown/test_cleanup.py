"""Which finished pods the clean-up deletes."""

from typing import Any

import pytest

from tests.builders import REPLICA_SET, at, changed, condition, pod
from tests.lifecycle.driver import Row, World
from unmoor.lifecycle.effects import Delete
from unmoor.lifecycle.shutdown import cleanup
from unmoor.model.base import Object, ObjectMeta
from unmoor.model.pod import Pod
from unmoor.model.settings import METHODS, Settings
from unmoor.model.workload import Job, JobSpec, JobStatus, ReplicaSet, WorkloadSpec
from unmoor.policy.shutdown.status import REJECTED_STATUS_MESSAGE, TERMINATED_MESSAGE

ROW = Row("shutdown-cleanup", cleanup.advance, lambda _: [REPLICA_SET.uid])
NEW = pod("new", created_at=at(0))


def ended(
    name: str, age_s: int = 9, message: str = TERMINATED_MESSAGE, phase: str = "Failed"
) -> Pod:
    made = pod(name, phase=phase, is_ready=False, created_at=at(-age_s))
    return changed(made, status__reason="Terminated", status__message=message)


def web(replicas: int | None) -> ReplicaSet:
    meta = ObjectMeta(name="web", namespace="shop", uid=REPLICA_SET.uid)
    return ReplicaSet(metadata=meta, spec=WorkloadSpec(replicas=replicas))


def deleted(*objects: Object, **settings: Any) -> str:
    world = World(*objects, settings=Settings(**settings))
    world.settle(ROW)
    return "".join(one.ref.name for one in world.done(Delete))


@pytest.mark.parametrize(("keep", "gone"), [(None, ""), (0, "cba"), (1, "cb"), (3, ""), (4, "")])
def test_s08_only_pods_ended_by_shutdown_are_deleted(keep: int | None, gone: str) -> None:
    pods = (ended("a", 1), ended("b", 2, REJECTED_STATUS_MESSAGE), ended("c", 3, phase="Succeeded"))
    others = (ended("x", 9, "out of memory"), ended("y", 9, ""), ended("z", 9, "", "Succeeded"))

    assert deleted(*pods, *others, NEW, kept_shutdown_pods=keep) == gone


@pytest.mark.parametrize(
    ("objects", "gone"),
    [
        ((ended("a"), NEW, web(1)), "a"),
        ((ended("a"), web(0)), "a"),
        ((ended("a"), web(None)), ""),
        ((ended("a"), NEW, web(2)), ""),
        ((ended("a"), pod("older")), ""),
        ((ended("a", phase="Running"), NEW), ""),
        ((changed(ended("a"), metadata__finalizers=("job-tracking",)), NEW), ""),
    ],
)
def test_a_pod_stays_until_it_is_finished_counted_and_replaced(
    objects: tuple[Object, ...], gone: str
) -> None:
    assert deleted(*objects, kept_shutdown_pods=0) == gone


def test_a_paused_or_observed_cluster_is_not_cleaned_up() -> None:
    assert not deleted(ended("a"), NEW, kept_shutdown_pods=0, paused="true")
    assert not deleted(ended("a"), NEW, kept_shutdown_pods=0, observe=METHODS)


def job(outcome: str = "", succeeded: int = 0, **spec: int) -> Job:
    conditions = (condition(outcome, "True"),) if outcome else ()
    status = JobStatus(succeeded=succeeded, conditions=conditions)
    return Job(metadata=web(1).metadata, spec=JobSpec(**spec), status=status)


@pytest.mark.parametrize(
    ("kind", "other", "owners", "gone"),
    [
        ("DaemonSet", NEW, (), "a"),
        ("DaemonSet", changed(NEW, spec__node_name="elsewhere"), (), ""),
        ("StatefulSet", NEW, (), ""),
        ("Job", NEW, (), ""),
        ("Job", NEW, (job(),), "a"),
        ("Job", NEW, (job(parallelism=2),), ""),
        ("Job", NEW, (job(succeeded=2, parallelism=2, completions=3),), "a"),
        ("Job", NEW, (job("Failed"),), ""),
        ("Job", ended("done", 1, "", "Succeeded"), (job(succeeded=1, completions=2),), ""),
        ("Job", ended("done", 1, "", "Succeeded"), (job("Complete"),), "a"),
    ],
)
def test_not_every_newer_pod_is_a_replacement(
    kind: str, other: Pod, owners: tuple[Job, ...], gone: str
) -> None:
    references = (changed(REPLICA_SET, kind=kind),)
    pods = [changed(one, metadata__owner_references=references) for one in (ended("a"), other)]

    assert deleted(*pods, *owners, kept_shutdown_pods=0) == gone
