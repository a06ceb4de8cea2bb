import pytest

from tests.support.sim.cluster import TYPES_BY_NAME, Cluster, workload
from tests.support.virtual_time import in_virtual_time
from unmoor.model.core.meta import JSON
from unmoor.model.kinds import DEPLOYMENTS, PDBS, PODS
from unmoor.runtime.ports import ApiError
from unmoor.sim.controller import SimController
from unmoor.sim.controllers.deployment import DeploymentController, ReplicaSetController
from unmoor.sim.controllers.pdb import PdbController
from unmoor.sim.controllers.scheduler import SimScheduler
from unmoor.sim.node.kubelet import READY, STOP_SECONDS, HollowKubelets


def components(cluster: Cluster) -> tuple[SimController, ...]:
    ctx = cluster.ctx
    return (
        HollowKubelets(ctx, TYPES_BY_NAME),
        SimScheduler(ctx),
        DeploymentController(ctx),
        ReplicaSetController(ctx),
        PdbController(ctx),
    )


def counts(cluster: Cluster) -> tuple[int, ...]:
    """(expected, healthy, desired, allowed)."""
    status = cluster.status(PDBS, "web")
    fields = ("expectedPods", "currentHealthy", "desiredHealthy", "disruptionsAllowed")
    return tuple(status.get(field, -1) for field in fields)


async def evict(cluster: Cluster, name: str) -> int:
    """Evict a pod and return the status code."""
    ref = PODS.ref(name, "default")
    body = {
        "apiVersion": "policy/v1",
        "kind": "Eviction",
        "metadata": {"name": name, "namespace": "default"},
    }
    try:
        await cluster.api.create(ref, body, subresource="eviction")
    except ApiError as error:
        return error.code
    return 201


def pdb_spec(**spec: object) -> JSON:
    return {"selector": {"matchLabels": {"app": "web"}}, **spec}


@pytest.mark.parametrize(
    ("spec", "expected"),
    [
        pytest.param({"minAvailable": 2}, (5, 5, 2, 3), id="minAvailable count"),
        pytest.param({"minAvailable": "50%"}, (5, 5, 3, 2), id="minAvailable percentage rounds up"),
        pytest.param({"maxUnavailable": 1}, (5, 5, 4, 1), id="maxUnavailable count"),
        pytest.param(
            {"maxUnavailable": "30%"}, (5, 5, 3, 2), id="maxUnavailable percentage rounds up"
        ),
        pytest.param({"maxUnavailable": 0}, (5, 5, 5, 0), id="no disruptions allowed"),
        pytest.param({"maxUnavailable": "100%"}, (5, 5, 0, 5), id="all disruptions allowed"),
        pytest.param({"minAvailable": 9}, (5, 5, 9, 0), id="more than the replicas"),
    ],
)
@in_virtual_time
async def test_pdb_status_counts(spec: JSON, expected: tuple[int, ...]) -> None:
    cluster = Cluster()
    async with cluster.run_controllers(*components(cluster)):
        await cluster.add_node("a")
        await cluster.create(PDBS, "web", pdb_spec(**spec))
        await cluster.create(DEPLOYMENTS, "web", workload("web", 5))
        await cluster.until(lambda: len(cluster.running("web")) == 5)
        await cluster.wait(1)

        assert counts(cluster) == expected


@in_virtual_time
async def test_pdb_without_pods_allows_no_disruptions() -> None:
    cluster = Cluster()
    async with cluster.run_controllers(*components(cluster)):
        await cluster.create(PDBS, "web", pdb_spec(maxUnavailable=3))
        await cluster.wait(1)

        assert counts(cluster) == (0, 0, 0, 0)
        assert cluster.status(PDBS, "web")["observedGeneration"] == 1


@in_virtual_time
async def test_a_pod_without_an_owner_is_not_expected() -> None:
    cluster = Cluster()
    async with cluster.run_controllers(*components(cluster)):
        await cluster.add_node("a")
        await cluster.add_pod("web", "a")
        await cluster.create(PDBS, "web", pdb_spec(maxUnavailable=0))
        await cluster.until(lambda: cluster.running("web"))
        await cluster.wait(1)

        assert counts(cluster) == (0, 1, 0, 0)


@in_virtual_time
async def test_a_pod_that_is_not_ready_is_not_healthy() -> None:
    cluster = Cluster()
    async with cluster.run_controllers(*components(cluster)):
        await cluster.add_node("a")
        await cluster.create(DEPLOYMENTS, "web", workload("web", 2, annotations={READY: "false"}))
        await cluster.create(PDBS, "web", pdb_spec(maxUnavailable=1))
        await cluster.wait(60)

        assert counts(cluster) == (2, 0, 1, 0)


@in_virtual_time
async def test_evictions_consume_the_pdb_and_replacement_pods_restore_it() -> None:
    cluster = Cluster()
    async with cluster.run_controllers(*components(cluster)):
        await cluster.add_node("a")
        slow = workload("web", 3, annotations={STOP_SECONDS: "25"})
        await cluster.create(DEPLOYMENTS, "web", slow)
        await cluster.create(PDBS, "web", pdb_spec(maxUnavailable=1))
        first, second, _ = await cluster.until(
            lambda: len(running := cluster.running("web")) == 3 and running
        )
        await cluster.wait(1)

        assert await evict(cluster, first) == 201
        assert await evict(cluster, second) == 429
        await cluster.wait(0.5)
        assert counts(cluster) == (3, 2, 2, 0)
        await cluster.until(lambda: counts(cluster) == (3, 3, 2, 1))
        assert await evict(cluster, second) == 201
        await cluster.until(lambda: len(cluster.pods("web")) == 3)
        assert cluster.status(PDBS, "web").get("disruptedPods", {}) == {}


@in_virtual_time
async def test_disrupted_pods_entry_expires_if_the_pod_is_not_deleted() -> None:
    cluster = Cluster()
    async with cluster.run_controllers(*components(cluster)):
        await cluster.add_node("a")
        await cluster.create(DEPLOYMENTS, "web", workload("web", 2))
        await cluster.create(PDBS, "web", pdb_spec(maxUnavailable=1))
        (name, _) = await cluster.until(
            lambda: len(running := cluster.running("web")) == 2 and running
        )
        await cluster.wait(1)
        admitted = {"disruptedPods": {name: "2026-01-05T08:00:10Z"}, "disruptionsAllowed": 0}
        await cluster.patch(PDBS.ref("web", "default"), {"status": admitted}, "status")
        await cluster.wait(1)
        assert counts(cluster) == (2, 1, 1, 0)

        await cluster.wait(150)
        assert counts(cluster) == (2, 2, 1, 1)
        assert cluster.status(PDBS, "web").get("disruptedPods", {}) == {}
