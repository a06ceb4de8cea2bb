"""Provisioning scenarios."""

from tests.support.scenarios import objects
from tests.support.scenarios.cluster import ScenarioCluster
from tests.support.scenarios.disruption import list_node_claims
from unmoor.model import kinds, names


async def pending_pods_get_a_node_claim(cluster: ScenarioCluster) -> None:
    """Pending pods share one new Machine and run on its node."""
    pool = await cluster.create_pool("pending", labels={objects.POOL_LABEL: "pending"})
    await cluster.apply(objects.deployment("web", namespace=pool, replicas=3))
    pods = await cluster.wait_for_pods(pool, "web", 3)

    (node,) = {pod.node_name for pod in pods}
    (node_claim,) = await list_node_claims(cluster, pool)
    assert await cluster.wait_for_node(node_claim.name) == node
    assert node_claim.metadata.annotations[names.MANAGED_BY] == objects.CLUSTER
    assert [owner.name for owner in node_claim.metadata.owner_references] == [pool]
    node_object = await cluster.node(node)
    assert node_object is not None
    assert node_object.metadata.labels[objects.POOL_LABEL] == pool
    assert len(await cluster.instances(node_claim.name)) == 1
    await cluster.wait_for_events("Nominated", pods[0].name)


async def deleted_node_is_replaced(cluster: ScenarioCluster) -> None:
    """A deleted node is replaced before its last pod has gone (T216)."""
    pool = await cluster.create_pool("moving", labels={objects.POOL_LABEL: "moving"})
    await cluster.deploy_with_pdb(pool, 2, maxUnavailable=1)
    (old,) = await list_node_claims(cluster, pool)
    old_node = kinds.NODES.ref(await cluster.wait_for_node(old.name))
    await cluster.delete(old_node)

    await cluster.wait_until_gone(old_node, kinds.MACHINES.ref(old.name))
    pods = await cluster.wait_for_pods(pool, "web", 2)
    (new,) = await list_node_claims(cluster, pool)
    assert {pod.node_name for pod in pods} == {await cluster.wait_for_node(new.name)}
    await cluster.eventually(
        "all instances are terminated", lambda: cluster.has_no_instance(old.name)
    )


async def unschedulable_pod_gets_an_event(cluster: ScenarioCluster) -> None:
    """No Machine is created for a pod that fits no instance type."""
    pool = await cluster.create_pool("hopeless", labels={objects.POOL_LABEL: "hopeless"})
    huge = {"name": "main", "image": "x", "resources": {"requests": {"cpu": "5000"}}}
    await cluster.apply(objects.pod("huge", namespace=pool, containers=[huge]))

    async def matching_events() -> list[str]:
        messages = await cluster.events("FailedScheduling", "huge")
        return [
            message
            for message in messages
            if "is unschedulable on existing and new nodes" in message
        ]

    (message,) = await cluster.eventually("the event is published", matching_events)
    assert "cpu" in message
    assert await list_node_claims(cluster, pool) == []
