"""Scenarios in which termination waits for volumes to detach (T05)."""

from tests.support.scenarios import objects
from tests.support.scenarios.cluster import ScenarioCluster
from tests.support.scenarios.settings import SETTINGS
from unmoor.model import kinds
from unmoor.model.config.settings import NAMESPACE


async def _create_node_with_volume(cluster: ScenarioCluster, name: str) -> str:
    """Return a node with one pod, and a volume that stays attached when the pod is gone."""
    pool = await cluster.create_pool(name)
    (node_name,) = await cluster.create_nodes(pool, f"{name}-1")
    await cluster.apply(
        objects.pod("db", namespace=pool),
        *objects.claimed_volume(name, namespace=pool, node=node_name),
    )
    attached = {"status": {"attached": True}}
    await cluster.api.patch(kinds.ATTACHMENTS.ref(name), attached, subresource="status")
    await cluster.wait_for_pods(pool, "db", 1)
    return node_name


async def _set_detach_timeout(cluster: ScenarioCluster, value: str) -> None:
    ref, _ = objects.settings(NAMESPACE)
    await cluster.api.patch(ref, {"data": {"timing.volumeDetachTimeout": value}})


async def volume_detached(cluster: ScenarioCluster) -> None:
    """The instance is terminated once the volume is detached."""
    await _set_detach_timeout(cluster, "1h")
    node_name = await _create_node_with_volume(cluster, "volume")
    await cluster.delete(kinds.NODES.ref(node_name))
    await cluster.wait_until_gone(kinds.PODS.ref("db", "volume"))
    await cluster.consistently(
        "termination waits for the volume", lambda: cluster.is_draining(node_name), for_s=2.0
    )
    assert await cluster.instances("volume-1")

    await cluster.delete(kinds.ATTACHMENTS.ref("volume"))

    await cluster.wait_until_gone(kinds.NODES.ref(node_name))
    await _set_detach_timeout(cluster, SETTINGS["timing__volumeDetachTimeout"])


async def volume_never_detached(cluster: ScenarioCluster) -> None:
    """The instance is terminated anyway after ``timing.volumeDetachTimeout``."""
    node_name = await _create_node_with_volume(cluster, "volume-stuck")
    start_s = cluster.clock.now().mono

    await cluster.delete(kinds.NODES.ref(node_name))
    await cluster.wait_until_gone(kinds.PODS.ref("db", "volume-stuck"), kinds.NODES.ref(node_name))

    assert cluster.clock.now().mono - start_s >= 6.0
    assert await cluster.find(kinds.ATTACHMENTS.ref("volume-stuck")) is not None
    await cluster.delete(kinds.ATTACHMENTS.ref("volume-stuck"))
