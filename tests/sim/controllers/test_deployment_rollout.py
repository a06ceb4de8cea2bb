"""How a Deployment's ReplicaSets are scaled during a rollout."""

import pytest

from tests.support.sim.cluster import TYPES_BY_NAME, Cluster, workload
from tests.support.virtual_time import in_virtual_time
from unmoor.model.core.meta import JSON
from unmoor.model.kinds import DEPLOYMENTS
from unmoor.sim.controller import SimController
from unmoor.sim.controllers.deployment import (
    DeploymentController,
    ReplicaSetController,
    ReplicaSetState,
    RolloutBounds,
    new_replica_set_size,
    old_replica_set_sizes,
    resolve_bounds,
)
from unmoor.sim.controllers.scheduler import SimScheduler
from unmoor.sim.node.kubelet import READY, HollowKubelets


def rolling(surge: int | str, unavailable: int | str) -> JSON:
    return {"rollingUpdate": {"maxSurge": surge, "maxUnavailable": unavailable}}


@pytest.mark.parametrize(
    ("strategy", "desired", "expected"),
    [
        ({}, 4, RolloutBounds(1, 1)),
        ({}, 10, RolloutBounds(3, 2)),
        ({}, 1, RolloutBounds(1, 0)),
        ({}, 0, RolloutBounds(0, 0)),
        (rolling("30%", "30%"), 5, RolloutBounds(2, 1)),
        (rolling("1%", "99%"), 3, RolloutBounds(1, 2)),
        (rolling(2, 0), 3, RolloutBounds(2, 0)),
        (rolling(0, 0), 3, RolloutBounds(0, 1)),
        (rolling(0, "10%"), 3, RolloutBounds(0, 1)),
        (rolling(0, 7), 3, RolloutBounds(0, 3)),
        (rolling("100%", "x"), 3, RolloutBounds(3, 0)),
        ({"type": "Recreate"}, 3, RolloutBounds(0, 3, is_recreate=True)),
    ],
)
def test_strategy_resolves_to_pod_counts(
    strategy: JSON, desired: int, expected: RolloutBounds
) -> None:
    assert resolve_bounds(strategy, desired) == expected


@pytest.mark.parametrize(
    ("limits", "size", "old_sets", "expected"),
    [
        (RolloutBounds(1, 0), 0, [], 4),
        (RolloutBounds(1, 0), 6, [], 4),
        (RolloutBounds(1, 0), 0, [4], 1),
        (RolloutBounds(1, 0), 1, [4], 1),
        (RolloutBounds(1, 0), 1, [2, 1], 2),
        (RolloutBounds(0, 1), 0, [4], 0),
        (RolloutBounds(0, 1), 0, [3], 1),
        (RolloutBounds(9, 0), 0, [4], 4),
        (RolloutBounds(0, 1), 1, [5], 1),
    ],
)
def test_new_replica_set_grows_within_max_surge(
    limits: RolloutBounds, size: int, old_sets: list[int], expected: int
) -> None:
    states = [ReplicaSetState(f"old-{index}", old, old) for index, old in enumerate(old_sets)]
    assert new_replica_set_size(4, limits, size, states) == expected


@pytest.mark.parametrize(
    ("limits", "newest", "old_sets", "expected"),
    [
        # maxUnavailable is 0: the old set shrinks only once the new pod is available.
        (RolloutBounds(1, 0), (1, 0), [(4, 4)], {}),
        (RolloutBounds(1, 0), (1, 1), [(4, 4)], {"old-0": 3}),
        # maxUnavailable is 1.
        (RolloutBounds(0, 1), (0, 0), [(4, 4)], {"old-0": 3}),
        (RolloutBounds(0, 1), (1, 0), [(3, 3)], {}),
        (RolloutBounds(0, 1), (1, 1), [(3, 3)], {"old-0": 2}),
        (RolloutBounds(1, 1), (1, 0), [(4, 4)], {"old-0": 3}),
        # Unavailable pods are removed first, from any set; then those of the oldest set.
        (RolloutBounds(1, 0), (1, 1), [(3, 3), (1, 0)], {"old-1": 0}),
        (RolloutBounds(0, 2), (0, 0), [(2, 2), (2, 1)], {"old-0": 1, "old-1": 1}),
        (RolloutBounds(0, 2), (0, 0), [(1, 1), (3, 3)], {"old-0": 0, "old-1": 2}),
        # An old set with no available pods does not block the rollout.
        (RolloutBounds(1, 0), (1, 0), [(4, 0)], {}),
        (RolloutBounds(1, 1), (1, 0), [(4, 0)], {"old-0": 3}),
        # The last step, and a finished rollout.
        (RolloutBounds(1, 0), (4, 4), [(1, 1)], {"old-0": 0}),
        (RolloutBounds(1, 0), (4, 4), [(0, 0)], {}),
    ],
)
def test_old_replica_sets_shrink_within_max_unavailable(
    limits: RolloutBounds,
    newest: tuple[int, int],
    old_sets: list[tuple[int, int]],
    expected: dict[str, int],
) -> None:
    states = [ReplicaSetState(f"old-{index}", *old) for index, old in enumerate(old_sets)]
    assert old_replica_set_sizes(4, limits, ReplicaSetState("new", *newest), states) == expected


def components(cluster: Cluster) -> tuple[SimController, ...]:
    ctx = cluster.ctx
    return (
        HollowKubelets(ctx, TYPES_BY_NAME),
        SimScheduler(ctx),
        DeploymentController(ctx),
        ReplicaSetController(ctx),
    )


async def deploy(cluster: Cluster, strategy: JSON, cpu: str = "4") -> set[str]:
    """Four pods of one cpu each; return their uids."""
    await cluster.add_node("a", cpu)
    spec = {**workload("db", 4, cpu="1"), "strategy": strategy}
    await cluster.create(DEPLOYMENTS, "db", spec)
    await cluster.until(lambda: len(cluster.running("db")) == 4)
    await cluster.wait(1)
    return {pod.uid for pod in cluster.pods("db")}


async def change_template(cluster: Cluster, note: str = "new", **notes: str) -> None:
    template = {"metadata": {"annotations": {"a.example/note": note, **notes}}}
    await cluster.patch(DEPLOYMENTS.ref("db", "default"), {"spec": {"template": template}})


async def rollout_extremes(cluster: Cluster, old: set[str]) -> tuple[int, int]:
    """Wait for the rollout; return the maximum pod count and the minimum ready count."""
    seen: list[tuple[int, int]] = []

    def is_done() -> bool:
        alive = [pod for pod in cluster.pods("db") if not pod.is_deleting]
        seen.append((len(alive), len(cluster.running("db"))))
        uids = {pod.uid for pod in cluster.pods("db")}
        return not old & uids and len(cluster.running("db")) == 4

    await cluster.until(is_done)
    return max(sample[0] for sample in seen), min(sample[1] for sample in seen)


@pytest.mark.parametrize(
    ("strategy", "cpu", "expected"),
    [
        (rolling(0, 1), "4", (4, 3)),
        (rolling(1, 0), "9", (5, 4)),
        (rolling("50%", "50%"), "9", (6, 2)),
        (rolling("100%", 0), "9", (8, 4)),
    ],
)
@in_virtual_time
async def test_a_rollout_keeps_its_bounds_and_ends(
    strategy: JSON, cpu: str, expected: tuple[int, int]
) -> None:
    cluster = Cluster()
    async with cluster.run_controllers(*components(cluster)):
        old = await deploy(cluster, strategy, cpu)
        await change_template(cluster)
        assert await rollout_extremes(cluster, old) == expected
        await cluster.wait(1)

        status = cluster.status(DEPLOYMENTS, "db")
        assert (status["replicas"], status["updatedReplicas"]) == (4, 4)
        reasons = {condition["reason"] for condition in status["conditions"]}
        assert reasons == {"MinimumReplicasAvailable", "NewReplicaSetAvailable"}


@in_virtual_time
async def test_recreate_creates_no_pod_until_all_old_pods_are_gone() -> None:
    cluster = Cluster()
    async with cluster.run_controllers(*components(cluster)):
        old = await deploy(cluster, {"type": "Recreate"}, "9")
        await change_template(cluster)

        def is_done() -> bool:
            uids = {pod.uid for pod in cluster.pods("db")}
            assert not old & uids or uids <= old
            return not old & uids and len(cluster.running("db")) == 4

        await cluster.until(is_done)


@pytest.mark.parametrize(
    ("strategy", "status"), [({"type": "Recreate"}, "False"), (rolling(0, 1), "True")]
)
@in_virtual_time
async def test_only_a_rolling_update_is_available_while_a_pod_is_missing(strategy, status) -> None:
    cluster = Cluster()
    async with cluster.run_controllers(*components(cluster)):
        await deploy(cluster, strategy)
        ref = DEPLOYMENTS.ref("db", "default")
        await cluster.patch(ref, {"spec": {"replicas": 5}})  # The node has room for four.
        await cluster.wait(60)

        conditions = cluster.server.get(ref)["status"]["conditions"]
        assert {c["type"]: c["status"] for c in conditions}["Available"] == status


@in_virtual_time
async def test_rollout_of_unready_template_stalls_and_can_be_fixed() -> None:
    cluster = Cluster()
    async with cluster.run_controllers(*components(cluster)):
        old = await deploy(cluster, rolling(0, 1))
        await change_template(cluster, "broken", **{READY: "false"})
        await cluster.wait(600)
        assert len(old & {pod.uid for pod in cluster.pods("db")}) == 3

        await change_template(cluster, "fixed", **{READY: "true"})
        assert await rollout_extremes(cluster, old) == (4, 3)


@in_virtual_time
async def test_rollout_paused_halfway_stops_but_still_scales() -> None:
    cluster = Cluster()
    async with cluster.run_controllers(*components(cluster)):
        old = await deploy(cluster, rolling(1, 0), "9")
        await change_template(cluster)
        await cluster.until(lambda: any(pod.is_deleting for pod in cluster.pods("db")))
        ref = DEPLOYMENTS.ref("db", "default")
        await cluster.patch(ref, {"spec": {"paused": True}})
        await cluster.wait(60)
        before = {pod.uid for pod in cluster.pods("db")}
        assert before & old
        assert before - old
        await cluster.wait(600)
        assert {pod.uid for pod in cluster.pods("db")} == before

        await cluster.patch(ref, {"spec": {"replicas": 6}})
        await cluster.wait(300)
        after = {pod.uid for pod in cluster.pods("db")}
        assert before < after
        assert len(after) == len(before) + 2

        await cluster.patch(ref, {"spec": {"paused": None}})
        await cluster.until(lambda: not old & {pod.uid for pod in cluster.pods("db")})
        await cluster.wait(60)
        assert len(cluster.running("db")) == 6
