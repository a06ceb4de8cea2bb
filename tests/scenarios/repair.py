"""Repair scenarios."""

from tests.support.scenarios import objects
from tests.support.scenarios.cluster import ScenarioCluster
from tests.support.scenarios.disruption import single_zone_spec, wait_for_commands
from unmoor.model import kinds, names
from unmoor.model.disruption import DisruptionPhase
from unmoor.sim.node.kubelet import READY


async def repair(cluster: ScenarioCluster) -> None:
    """A node whose condition matches a rule is replaced before it is deleted, and its pods move."""
    pool = await cluster.create_pool("ailing", **single_zone_spec("ailing"))
    [old] = await cluster.create_nodes(pool, "ailing-old")
    await cluster.apply(objects.deployment("web", namespace=pool, replicas=2))
    await cluster.wait_for_pods(pool, "web", 2)

    rules = '[{"type": "KernelDeadlock", "status": "True", "for": "1s"}]'
    await cluster.api.patch(
        kinds.PROVISIONERS.ref(pool), {"metadata": {"annotations": {names.REPAIR: rules}}}
    )
    node = await cluster.api.get(kinds.NODES.ref(old))
    since = node["metadata"]["creationTimestamp"]
    deadlock = {"type": "KernelDeadlock", "status": "True", "lastTransitionTime": since}
    status = {"conditions": [*node["status"]["conditions"], deadlock]}
    await cluster.api.patch(kinds.NODES.ref(old), {"status": status}, subresource="status")
    [command] = await wait_for_commands(cluster, "ailing-old")

    assert command.action == "repair/replace"
    assert command.phase is DisruptionPhase.SUCCEEDED
    assert await cluster.find(kinds.NODES.ref(old)) is None
    await cluster.wait_for_pods(pool, "web", 2)


async def repair_with_unready_pods(cluster: ScenarioCluster) -> None:
    """A PDB holds a repair for a ready pod, but not for the pods that the node makes unready."""
    pool = await cluster.create_pool("cut-off", **single_zone_spec("cut-off"))
    [old] = await cluster.create_nodes(pool, "cut-off-old")
    node, strict = kinds.NODES.ref(old), kinds.PDBS.ref("web", pool)
    [ready] = await cluster.deploy_with_pdb(pool, 1, maxUnavailable=0)
    await cluster.api.patch(node, {"metadata": {"labels": {READY: "false"}}})
    await cluster.apply(
        objects.deployment("api", namespace=pool, replicas=2),
        objects.pdb("api", namespace=pool, app="api", maxUnavailable=1),
    )
    await cluster.wait_for_pdb(pool, "api")

    async def are_running() -> bool:
        return [pod.status.phase for pod in await cluster.pods(pool, "api")] == ["Running"] * 2

    await cluster.eventually("the unready pods are running", are_running)
    await cluster.api.patch(node, {"metadata": {"annotations": {names.REPLACE: "true"}}})
    await cluster.wait_for_events("DeprovisioningBlocked", old)
    assert await cluster.is_running(pool, ready.uid)

    await cluster.api.patch(strict, {"spec": {"maxUnavailable": 1}})
    [command] = await wait_for_commands(cluster, "cut-off-old")

    assert (command.action, command.phase) == ("repair/replace", DisruptionPhase.SUCCEEDED)
    await cluster.wait_for_events("Evicted", ready.name)
    assert await cluster.find(node) is None
    await cluster.wait_for_pods(pool, "api", 2)
