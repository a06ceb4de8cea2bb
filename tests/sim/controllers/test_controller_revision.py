"""Template changes and rollbacks of StatefulSets and DaemonSets."""

from typing import Any

import pytest

from tests.support.sim.cluster import TYPES_BY_NAME, Cluster, workload
from tests.support.virtual_time import in_virtual_time
from unmoor.model.core.meta import JSON
from unmoor.model.kinds import (
    DAEMON_SETS,
    REVISIONS,
    STATEFUL_SETS,
    Resource,
    object_ref,
)
from unmoor.sim.controller import SimController
from unmoor.sim.controllers.controller_revision import REVISION_HASH_LABEL
from unmoor.sim.controllers.daemonset import DaemonSetController
from unmoor.sim.controllers.pod_control import controller_reference
from unmoor.sim.controllers.scheduler import SimScheduler
from unmoor.sim.controllers.statefulset import StatefulSetController
from unmoor.sim.node.kubelet import READY, HollowKubelets

NOTE = "a.example/note"
SETS = [pytest.param(resource, id=resource.plural) for resource in (STATEFUL_SETS, DAEMON_SETS)]


def components(cluster: Cluster) -> tuple[SimController, ...]:
    ctx = cluster.ctx
    return (
        HollowKubelets(ctx, TYPES_BY_NAME),
        SimScheduler(ctx),
        StatefulSetController(ctx),
        DaemonSetController(ctx),
    )


def build_spec(kind: Resource[Any], **spec: Any) -> JSON:
    """Return a spec that yields two pods on two nodes."""
    if kind is STATEFUL_SETS:
        return {**workload("db", 2), "serviceName": "db", **spec}
    return {**workload("db"), **spec}


async def deploy(cluster: Cluster, kind: Resource[Any], **spec: Any) -> None:
    for name in ("a", "b"):
        await cluster.add_node(name)
    await cluster.create(kind, "db", build_spec(kind, **spec))
    await cluster.until(lambda: len(cluster.running("db")) == 2)
    await cluster.wait(1)


async def change_template(cluster: Cluster, kind: Resource[Any], note: str | None = "new") -> None:
    """Change the template; None restores the original."""
    spec = {"template": {"metadata": {"annotations": {NOTE: note}}}}
    await cluster.patch(kind.ref("db", "default"), {"spec": spec})


async def revision_numbers(cluster: Cluster) -> list[int]:
    return sorted(revision.revision for revision in await cluster.list_objects(REVISIONS))


def uids(cluster: Cluster) -> set[str]:
    return {pod.uid for pod in cluster.pods("db")}


# ---------------------------------------------------------------------- StatefulSets and DaemonSets


@pytest.mark.parametrize("kind", SETS)
@in_virtual_time
async def test_a_new_template_replaces_the_pods_one_by_one(kind: Resource[Any]) -> None:
    cluster = Cluster()
    async with cluster.run_controllers(*components(cluster)):
        await deploy(cluster, kind)
        old = uids(cluster)
        await change_template(cluster, kind)

        def is_done() -> bool:
            assert len(cluster.running("db")) >= 1
            return not old & uids(cluster) and len(cluster.running("db")) == 2

        await cluster.until(is_done)
        await cluster.wait(1)

        assert await revision_numbers(cluster) == [1, 2]
        hashes = {pod.metadata.labels[REVISION_HASH_LABEL] for pod in cluster.pods("db")}
        (newest,) = [
            revision for revision in await cluster.list_objects(REVISIONS) if revision.revision == 2
        ]
        assert hashes == {newest.metadata.labels[REVISION_HASH_LABEL]}
        status = cluster.status(kind, "db")
        if kind is STATEFUL_SETS:
            assert status["currentRevision"] == status["updateRevision"] == newest.name
            assert status["currentReplicas"] == status["updatedReplicas"] == 2
        else:
            assert status["updatedNumberScheduled"] == 2


@pytest.mark.parametrize("kind", SETS)
@in_virtual_time
async def test_reused_template_becomes_the_newest_revision(kind: Resource[Any]) -> None:
    cluster = Cluster()
    async with cluster.run_controllers(*components(cluster)):
        await deploy(cluster, kind)
        (first,) = await cluster.list_objects(REVISIONS)
        await change_template(cluster, kind)
        await cluster.wait(120)
        await change_template(cluster, kind, None)
        await cluster.wait(120)

        numbers = {
            revision.name: revision.revision for revision in await cluster.list_objects(REVISIONS)
        }
        assert sorted(numbers.values()) == [2, 3]
        assert numbers[first.name] == 3
        assert {pod.metadata.labels[REVISION_HASH_LABEL] for pod in cluster.pods("db")} == {
            first.metadata.labels[REVISION_HASH_LABEL]
        }


@pytest.mark.parametrize("kind", SETS)
@in_virtual_time
async def test_on_delete_leaves_the_pods(kind: Resource[Any]) -> None:
    cluster = Cluster()
    async with cluster.run_controllers(*components(cluster)):
        await deploy(cluster, kind, updateStrategy={"type": "OnDelete"})
        old = uids(cluster)
        await change_template(cluster, kind)
        await cluster.wait(120)

        assert uids(cluster) == old
        status = cluster.status(kind, "db")
        field = "updatedReplicas" if kind is STATEFUL_SETS else "updatedNumberScheduled"
        assert status[field] == 0


@in_virtual_time
async def test_a_partition_keeps_the_first_pods() -> None:
    cluster = Cluster()
    async with cluster.run_controllers(*components(cluster)):
        strategy = {"type": "RollingUpdate", "rollingUpdate": {"partition": 1}}
        await deploy(cluster, STATEFUL_SETS, updateStrategy=strategy)
        old = {pod.name: pod.uid for pod in cluster.pods("db")}
        await change_template(cluster, STATEFUL_SETS)
        await cluster.wait(120)

        now = {pod.name: pod.uid for pod in cluster.pods("db")}
        assert now["db-0"] == old["db-0"]
        assert now["db-1"] != old["db-1"]
        status = cluster.status(STATEFUL_SETS, "db")
        assert (status["currentReplicas"], status["updatedReplicas"]) == (1, 1)
        assert status["currentRevision"] != status["updateRevision"]


@in_virtual_time
async def test_unready_daemon_pods_do_not_block_the_update() -> None:
    cluster = Cluster()
    async with cluster.run_controllers(*components(cluster)):
        for name in ("a", "b"):
            await cluster.add_node(name)
        await cluster.create(DAEMON_SETS, "db", workload("db", annotations={READY: "false"}))
        await cluster.until(lambda: len(cluster.pods("db")) == 2)
        await cluster.wait(60)
        assert not cluster.running("db")
        fixed = {"template": {"metadata": {"annotations": {READY: None}}}}
        await cluster.patch(DAEMON_SETS.ref("db", "default"), {"spec": fixed})
        await cluster.until(lambda: len(cluster.running("db")) == 2)


@pytest.mark.parametrize("kind", SETS)
@in_virtual_time
async def test_pods_of_a_cluster_that_was_loaded_without_revisions_stay(
    kind: Resource[Any],
) -> None:
    cluster = Cluster()
    async with cluster.run_controllers(*components(cluster)):
        await deploy(cluster, kind)
        for pod in cluster.pods("db"):
            labels = {REVISION_HASH_LABEL: "made-elsewhere"}
            await cluster.patch(object_ref(pod), {"metadata": {"labels": labels}})
        old = uids(cluster)
        await cluster.wait(120)
        assert uids(cluster) == old

        await change_template(cluster, kind)
        await cluster.until(lambda: not old & uids(cluster))


@in_virtual_time
async def test_existing_revision_is_matched_by_its_template() -> None:
    cluster = Cluster()
    await cluster.create(STATEFUL_SETS, "db", build_spec(STATEFUL_SETS))
    (owner,) = await cluster.list_objects(STATEFUL_SETS)
    stored: Any = cluster.find(STATEFUL_SETS.ref("db", "default"))
    template = {**stored["spec"]["template"], "$patch": "replace"}
    meta = {
        "name": "db-b769d9974",
        "namespace": "default",
        "ownerReferences": [controller_reference(STATEFUL_SETS, owner)],
    }
    body = {
        "apiVersion": "apps/v1",
        "kind": "ControllerRevision",
        "metadata": meta,
        "data": {"spec": {"template": template}},
        "revision": 4,
    }
    await cluster.api.create(REVISIONS.ref("db-b769d9974", "default"), body)
    async with cluster.run_controllers(*components(cluster)):
        await cluster.add_node("a")
        await cluster.until(lambda: len(cluster.running("db")) == 2)

        assert await revision_numbers(cluster) == [4]
        assert {pod.metadata.labels[REVISION_HASH_LABEL] for pod in cluster.pods("db")} == {
            "db-b769d9974"
        }
