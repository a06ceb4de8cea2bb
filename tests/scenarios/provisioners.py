"""Provisioner status scenarios."""

from tests.support.scenarios.cluster import ScenarioCluster
from unmoor.model import kinds, names
from unmoor.model.core.meta import JSON, Ref, find_condition
from unmoor.model.karpenter.node_pool import NodePool


async def node_pool_status_tracks_resources(cluster: ScenarioCluster) -> None:
    """The status follows the nodes' resources, and the hash follows the spec."""
    pool = await cluster.create_pool("counted", labels={"team": "shop"})
    (node,) = await cluster.create_nodes(pool, "counted-1")
    node_object = await cluster.node(node)
    assert node_object is not None

    pods = node_object.status.capacity["pods"]

    async def counts_node() -> bool:
        return (await _get_node_pool(cluster, pool)).status.resources.get("pods") == pods

    await cluster.eventually("the node is counted", counts_node)
    node_pool = await _get_node_pool(cluster, pool)
    assert {"cpu", "memory", "pods"} <= node_pool.status.resources.keys()
    node_claim = await cluster.node_claim("counted-1")
    assert node_claim is not None
    assert node_pool.status.last_scale_time == node_claim.metadata.creation_timestamp
    before = node_pool.metadata.annotations[names.PROVISIONER_HASH]

    await cluster.api.patch(_ref(pool), {"spec": {"labels": {"team": "front"}}})

    async def has_new_hash() -> bool:
        current = await _get_node_pool(cluster, pool)
        return current.metadata.annotations[names.PROVISIONER_HASH] != before

    await cluster.eventually("the hash is updated", has_new_hash)
    await cluster.delete(kinds.MACHINES.ref("counted-1"))
    await cluster.wait_until_gone(kinds.NODES.ref(node), kinds.MACHINES.ref("counted-1"))

    async def counts_nothing() -> bool:
        return (await _get_node_pool(cluster, pool)).status.resources == {}

    await cluster.eventually("the usage is zero", counts_nothing)


async def invalid_node_pool_reports_reason(cluster: ScenarioCluster) -> None:
    """A spec that passes the schema but is invalid is reported until it is fixed."""
    pool = await cluster.create_pool("broken", limits={"resources": {"cpu": "1e30"}})

    async def active_message(status: str) -> str:
        active = find_condition((await _get_node_pool(cluster, pool)).status.conditions, "Active")
        return active.message or active.reason if active and active.status == status else ""

    message = await cluster.eventually("Active is False", lambda: active_message("False"))
    assert message.startswith("spec.limits.resources.cpu is '1e30': too large")
    await cluster.eventually(
        "an Invalid event is published", lambda: cluster.events("Invalid", pool)
    )

    fix: JSON = {"spec": {"limits": {"resources": {"cpu": "10"}}}}
    await cluster.api.patch(_ref(pool), fix)
    await cluster.eventually("Active is True", lambda: active_message("True"))


def _ref(name: str) -> Ref:
    return kinds.PROVISIONERS.ref(name)


async def _get_node_pool(cluster: ScenarioCluster, name: str) -> NodePool:
    (node_pool,) = [
        candidate
        for candidate in await cluster.list_objects(kinds.PROVISIONERS)
        if candidate.name == name
    ]
    return node_pool
