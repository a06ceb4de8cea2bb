"""Scenarios in which a user deletes nodes, Machines, Provisioners or instances."""

from tests.support.scenarios import objects
from tests.support.scenarios.cluster import ScenarioCluster
from unmoor.model import kinds, names


async def manual_delete(cluster: ScenarioCluster) -> None:
    """``kubectl delete node``: cordon, drain, terminate, remove the finalizer."""
    pool = await cluster.create_pool("manual-delete")
    first, second = await cluster.create_nodes(pool, "manual-1", "manual-2")
    await cluster.apply(objects.deployment("web", namespace=pool, replicas=3))
    await cluster.wait_for_pods(pool, "web", 3)

    await cluster.delete(kinds.NODES.ref(first))

    await cluster.wait_until_gone(kinds.NODES.ref(first), kinds.MACHINES.ref("manual-1"))
    pods = await cluster.wait_for_pods(pool, "web", 3)
    assert {pod.node_name for pod in pods} == {second}
    await cluster.eventually(
        "the instance is terminating", lambda: cluster.has_no_instance("manual-1")
    )


async def delete_by_label(cluster: ScenarioCluster) -> None:
    """``kubectl delete nodes -l karpenter.sh/provisioner-name=x``."""
    pool = await cluster.create_pool("by-label")
    nodes = await cluster.create_nodes(pool, "label-1", "label-2", "label-3")
    for node in await cluster.list_objects(kinds.NODES, labels=f"{names.PROVISIONER_NAME}={pool}"):
        await cluster.delete(kinds.NODES.ref(node.name))

    await cluster.wait_until_gone(*(kinds.NODES.ref(name) for name in nodes))
    await cluster.wait_until_gone(*(kinds.MACHINES.ref(f"label-{i}") for i in (1, 2, 3)))
    await cluster.eventually(
        "all instances are terminated",
        lambda: cluster.has_no_instance("label-1", "label-2", "label-3"),
    )


async def cascade_in_background(cluster: ScenarioCluster) -> None:
    """Deleting a Provisioner drains and deletes its nodes (R4)."""
    await _cascade(cluster, "cascade-b", "Background")


async def cascade_in_foreground(cluster: ScenarioCluster) -> None:
    """With foreground deletion, the Provisioner stays until its Machines are gone (R4)."""
    await _cascade(cluster, "cascade-f", "Foreground")


async def _cascade(cluster: ScenarioCluster, pool: str, propagation: str) -> None:
    await cluster.create_pool(pool)
    node_claims = (f"{pool}-1", f"{pool}-2")
    nodes = await cluster.create_nodes(pool, *node_claims)
    await cluster.apply(objects.pod("naked", namespace=pool))
    await cluster.wait_for_pods(pool, "naked", 1)

    await cluster.delete(kinds.PROVISIONERS.ref(pool), propagation=propagation)

    await cluster.wait_until_gone(*(kinds.NODES.ref(name) for name in nodes))
    await cluster.wait_until_gone(*(kinds.MACHINES.ref(name) for name in node_claims))
    await cluster.wait_until_gone(kinds.PROVISIONERS.ref(pool))
    await cluster.eventually(
        "all instances are terminated", lambda: cluster.has_no_instance(*node_claims)
    )


async def delete_node_claim(cluster: ScenarioCluster) -> None:
    """``kubectl delete machine`` removes the node first, then the instance (T081)."""
    pool = await cluster.create_pool("delete-machine")
    (node_name,) = await cluster.create_nodes(pool, "dm-1")

    await cluster.delete(kinds.MACHINES.ref("dm-1"))

    await cluster.wait_until_gone(kinds.NODES.ref(node_name), kinds.MACHINES.ref("dm-1"))
    await cluster.eventually(
        "all instances are terminated", lambda: cluster.has_no_instance("dm-1")
    )


async def delete_one_of_two_node_claims(cluster: ScenarioCluster) -> None:
    """An instance shared by two Machines is terminated only with the last of them."""
    pool = await cluster.create_pool("twice")
    (node_name,) = await cluster.create_nodes(pool, "twice-1")
    (provider_id,) = await cluster.instances("twice-1")
    linked = {names.LINKED: provider_id}
    await cluster.apply(objects.machine("twice-2", node_pool=pool, annotations=linked))

    async def is_initialized() -> bool:
        node_claim = await cluster.node_claim("twice-2")
        return node_claim is not None and node_claim.is_initialized

    async def is_kept() -> bool:
        node = await cluster.node(node_name)
        return node is not None and not node.is_deleting

    await cluster.eventually("the second Machine also matches the node", is_initialized)
    await cluster.delete(kinds.MACHINES.ref("twice-1"))
    await cluster.wait_until_gone(kinds.MACHINES.ref("twice-1"))
    await cluster.consistently("the node stays", is_kept)
    assert len(await cluster.instances("twice-1")) == 1

    await cluster.delete(kinds.MACHINES.ref("twice-2"))
    await cluster.wait_until_gone(kinds.NODES.ref(node_name), kinds.MACHINES.ref("twice-2"))
    await cluster.eventually(
        "all instances are terminated", lambda: cluster.has_no_instance("twice-1")
    )


async def node_force_deleted(cluster: ScenarioCluster) -> None:
    """A node is deleted without its finalizer; its instance is eventually terminated."""
    pool = await cluster.create_pool("taken-away")
    (node_name,) = await cluster.create_nodes(pool, "taken-1")

    await cluster.api.patch(kinds.NODES.ref(node_name), {"metadata": {"finalizers": None}})
    await cluster.delete(kinds.NODES.ref(node_name))

    async def lost_events() -> list[str]:
        return await cluster.events("NodeLost", "taken-1")

    assert await cluster.eventually(
        "an event reports the deadline for the node to return", lost_events
    )
    assert await cluster.find(kinds.MACHINES.ref("taken-1")) is not None
    await cluster.wait_until_gone(kinds.MACHINES.ref("taken-1"))
    await cluster.eventually(
        "its instance was terminated", lambda: cluster.has_no_instance("taken-1")
    )


async def instance_terminated_during_drain(cluster: ScenarioCluster) -> None:
    """The instance disappears during a blocked drain; the node is released at once (R20)."""
    pool = await cluster.create_pool("machine-gone")
    (node_name,) = await cluster.create_nodes(pool, "gone-1")
    await cluster.deploy_with_pdb(pool, 1, minAvailable=1)
    await cluster.begin_drain(node_name)
    (provider_id,) = await cluster.instances("gone-1")

    await cluster.cloud.terminate(provider_id)

    await cluster.wait_until_gone(kinds.NODES.ref(node_name), kinds.MACHINES.ref("gone-1"))


async def third_party_finalizer(cluster: ScenarioCluster) -> None:
    """Another controller's finalizer keeps the Node after its instance is terminated."""
    pool = await cluster.create_pool("finalizer")
    (node_name,) = await cluster.create_nodes(pool, "finalizer-1")
    node = await cluster.api.get(kinds.NODES.ref(node_name))
    finalizers = [*node["metadata"]["finalizers"], objects.HOLD_FINALIZER]
    await cluster.api.patch(kinds.NODES.ref(node_name), {"metadata": {"finalizers": finalizers}})
    await cluster.delete(kinds.NODES.ref(node_name))

    async def has_only_other_finalizer() -> bool:
        node = await cluster.find(kinds.NODES.ref(node_name))
        return node is not None and node["metadata"].get("finalizers") == [objects.HOLD_FINALIZER]

    await cluster.eventually("only the other finalizer is left", has_only_other_finalizer)
    await cluster.eventually(
        "the instance is terminating", lambda: cluster.has_no_instance("finalizer-1")
    )
    await cluster.consistently("the other finalizer keeps the node", has_only_other_finalizer)

    await cluster.api.patch(kinds.NODES.ref(node_name), {"metadata": {"finalizers": None}})

    await cluster.wait_until_gone(kinds.NODES.ref(node_name), kinds.MACHINES.ref("finalizer-1"))
