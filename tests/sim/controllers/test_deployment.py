"""Paused Deployments and ReplicaSet annotations."""

from tests.support.sim.cluster import TYPES_BY_NAME, Cluster, workload
from tests.support.virtual_time import in_virtual_time
from unmoor.model.kinds import DEPLOYMENTS, REPLICA_SETS
from unmoor.sim.controller import SimController
from unmoor.sim.controllers.deployment import (
    DESIRED_REPLICAS,
    MAX_REPLICAS,
    REVISION,
    DeploymentController,
    ReplicaSetController,
)
from unmoor.sim.controllers.scheduler import SimScheduler
from unmoor.sim.node.kubelet import HollowKubelets


def components(cluster: Cluster) -> tuple[SimController, ...]:
    ctx = cluster.ctx
    return (
        HollowKubelets(ctx, TYPES_BY_NAME),
        SimScheduler(ctx),
        DeploymentController(ctx),
        ReplicaSetController(ctx),
    )


async def deploy(cluster: Cluster) -> None:
    await cluster.add_node("a")
    await cluster.create(DEPLOYMENTS, "db", workload("db", 2))
    await cluster.until(lambda: len(cluster.running("db")) == 2)
    await cluster.wait(1)


def uids(cluster: Cluster) -> set[str]:
    return {pod.uid for pod in cluster.pods("db")}


@in_virtual_time
async def test_a_paused_deployment_keeps_its_template_and_follows_its_size() -> None:
    cluster = Cluster()
    ref = DEPLOYMENTS.ref("db", "default")
    async with cluster.run_controllers(*components(cluster)):
        await deploy(cluster)
        await cluster.patch(ref, {"spec": {"paused": True}})
        await cluster.patch(ref, {"spec": {"template": {"metadata": {"labels": {"new": "yes"}}}}})
        await cluster.patch(ref, {"spec": {"replicas": 3}})
        await cluster.until(lambda: len(cluster.running("db")) == 3)
        await cluster.wait(1)

        assert len(await cluster.list_objects(REPLICA_SETS)) == 1
        reasons = {
            condition["type"]: condition["reason"]
            for condition in cluster.status(DEPLOYMENTS, "db")["conditions"]
        }
        assert reasons["Progressing"] == "DeploymentPaused"
        old = uids(cluster)
        await cluster.patch(ref, {"spec": {"paused": None}})
        await cluster.until(lambda: not old & uids(cluster) and len(cluster.running("db")) == 3)
        await cluster.wait(1)

        assert len(await cluster.list_objects(REPLICA_SETS)) == 2
        assert cluster.status(DEPLOYMENTS, "db")["updatedReplicas"] == 3


@in_virtual_time
async def test_paused_deployment_creates_no_replica_set() -> None:
    cluster = Cluster()
    async with cluster.run_controllers(*components(cluster)):
        await cluster.create(DEPLOYMENTS, "db", {**workload("db", 2), "paused": True})
        await cluster.wait(60)

        assert await cluster.list_objects(REPLICA_SETS) == ()
        assert cluster.status(DEPLOYMENTS, "db")["unavailableReplicas"] == 2


@in_virtual_time
async def test_replica_set_gets_deployment_annotations_and_replica_counts() -> None:
    cluster = Cluster()
    async with cluster.run_controllers(*components(cluster)):
        await deploy(cluster)
        change_cause = {"kubernetes.io/change-cause": "because"}
        await cluster.patch(
            DEPLOYMENTS.ref("db", "default"), {"metadata": {"annotations": change_cause}}
        )
        await cluster.wait(1)

        (replica_set,) = await cluster.list_objects(REPLICA_SETS)
        assert replica_set.metadata.annotations == {
            **change_cause,
            REVISION: "1",
            DESIRED_REPLICAS: "2",
            MAX_REPLICAS: "3",
        }


@in_virtual_time
async def test_old_replica_sets_beyond_the_history_limit_are_deleted() -> None:
    cluster = Cluster()
    async with cluster.run_controllers(*components(cluster)):
        await deploy(cluster)
        for version in "abc":
            template = {"metadata": {"labels": {"version": version}}}
            patch = {"spec": {"template": template, "revisionHistoryLimit": 1}}
            await cluster.patch(DEPLOYMENTS.ref("db", "default"), patch)
            await cluster.wait(60)

        kept = cluster.ctx.store.sorted(REPLICA_SETS)
        assert {rs.metadata.annotations[REVISION] for rs in kept} == {"3", "4"}
