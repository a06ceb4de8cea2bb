from tests.support.sim.cluster import Cluster
from tests.support.virtual_time import in_virtual_time
from unmoor.model.kinds import NODES, PODS
from unmoor.sim.controllers.scheduler import SimScheduler
from unmoor.steps.effects import Publish


def bound_node(cluster: Cluster, name: str) -> str:
    pod = cluster.pod(name)
    return pod.node_name if pod is not None else "gone"


def failure_message(cluster: Cluster, name: str) -> str:
    conditions = cluster.status(PODS, name).get("conditions", [])
    return "".join(
        condition["message"] for condition in conditions if condition["status"] == "False"
    )


@in_virtual_time
async def test_pods_spread_to_the_emptiest_node() -> None:
    cluster = Cluster()
    async with cluster.run_controllers(SimScheduler(cluster.ctx)):
        await cluster.add_node("a")
        await cluster.add_node("b")
        for number in range(6):
            await cluster.add_pod(f"p{number}", cpu="500m")
            await cluster.wait(1)

        assert [bound_node(cluster, f"p{index}") for index in range(6)] == [
            "a",
            "b",
            "a",
            "b",
            "a",
            "b",
        ]


@in_virtual_time
async def test_batch_of_pods_does_not_overcommit_a_node() -> None:
    cluster = Cluster()
    for number in range(9):
        await cluster.add_pod(f"p{number}", cpu="1")
    async with cluster.run_controllers(SimScheduler(cluster.ctx)):
        await cluster.add_node("a")
        await cluster.add_node("b")
        await cluster.wait(1)

        nodes = [bound_node(cluster, f"p{index}") for index in range(9)]
        assert sorted(nodes) == ["", *"aaaa", *"bbbb"]


@in_virtual_time
async def test_unschedulable_pod_gets_a_reason_and_is_bound_when_capacity_appears() -> None:
    cluster = Cluster()
    async with cluster.run_controllers(SimScheduler(cluster.ctx)):
        await cluster.add_node("a", cpu="1")
        await cluster.add_node("b", disk="ssd")
        await cluster.patch(NODES.ref("b"), {"spec": {"unschedulable": True}})
        await cluster.add_pod("web", cpu="2")
        await cluster.wait(1)
        assert bound_node(cluster, "web") == ""
        assert failure_message(cluster, "web") == (
            "0/2 nodes are available: 1 Insufficient cpu, 1 node(s) were unschedulable."
        )

        await cluster.patch(NODES.ref("b"), {"spec": {"unschedulable": None}})
        await cluster.wait(2)
        assert bound_node(cluster, "web") == "b"


@in_virtual_time
async def test_failed_scheduling_event_is_emitted_once_per_reason() -> None:
    cluster = Cluster()
    events: list[Publish] = []
    cluster.ctx.record_event = events.append
    async with cluster.run_controllers(SimScheduler(cluster.ctx)):
        await cluster.add_node("a", cpu="1")
        await cluster.add_pod("web", cpu="2")
        await cluster.wait(1)
        for number in range(5):
            await cluster.add_node(f"small-{number}", cpu="1")
            await cluster.wait(5)
        await cluster.patch(NODES.ref("a"), {"spec": {"unschedulable": True}})
        await cluster.add_pod("tiny", cpu="1")
        await cluster.wait(5)

    assert bound_node(cluster, "tiny").startswith("small-")
    event, later = events
    assert (event.regarding.name, event.reason, event.is_warning) == (
        "web",
        "FailedScheduling",
        True,
    )
    assert event.message == "0/1 nodes are available: 1 Insufficient cpu."
    assert later.message == (
        "0/6 nodes are available: 1 node(s) were unschedulable, 5 Insufficient cpu."
    )


@in_virtual_time
async def test_deleted_pod_frees_capacity() -> None:
    cluster = Cluster()
    async with cluster.run_controllers(SimScheduler(cluster.ctx)):
        await cluster.add_node("a", cpu="1")
        await cluster.add_pod("old", cpu="1")
        await cluster.wait(1)
        await cluster.add_pod("new", cpu="1")
        await cluster.wait(1)
        assert bound_node(cluster, "new") == ""

        await cluster.delete(PODS.ref("old", "default"), grace_s=0)
        await cluster.wait(2)
        assert bound_node(cluster, "new") == "a"


@in_virtual_time
async def test_higher_priority_pod_is_scheduled_first() -> None:
    cluster = Cluster()
    await cluster.add_pod("first", cpu="1")
    await cluster.add_pod("vital", cpu="1", priorityClassName="system-cluster-critical")
    async with cluster.run_controllers(SimScheduler(cluster.ctx)):
        await cluster.add_node("a", cpu="1")
        await cluster.wait(1)

        assert (bound_node(cluster, "first"), bound_node(cluster, "vital")) == ("", "a")


@in_virtual_time
async def test_pod_of_another_scheduler_is_ignored() -> None:
    cluster = Cluster()
    async with cluster.run_controllers(SimScheduler(cluster.ctx)):
        await cluster.add_node("a", cpu="1")
        await cluster.add_pod("theirs", cpu="1", schedulerName="batch-scheduler")
        await cluster.add_pod("ours", cpu="1", schedulerName="default-scheduler")
        await cluster.wait(5)

        assert (bound_node(cluster, "theirs"), failure_message(cluster, "theirs")) == ("", "")
        assert bound_node(cluster, "ours") == "a"


@in_virtual_time
async def test_pod_bound_by_another_scheduler_uses_capacity() -> None:
    cluster = Cluster()
    async with cluster.run_controllers(SimScheduler(cluster.ctx)):
        await cluster.add_node("a", cpu="1")
        await cluster.add_pod("theirs", cpu="1", schedulerName="batch-scheduler")
        await cluster.wait(1)
        target = {"apiVersion": "v1", "kind": "Node", "name": "a"}
        binding = {"metadata": {"name": "theirs", "namespace": "default"}, "target": target}
        await cluster.api.create(PODS.ref("theirs", "default"), binding, subresource="binding")
        await cluster.add_pod("ours", cpu="1")
        await cluster.wait(5)

        assert (bound_node(cluster, "theirs"), bound_node(cluster, "ours")) == ("a", "")
        assert failure_message(cluster, "ours") == "0/1 nodes are available: 1 Insufficient cpu."
