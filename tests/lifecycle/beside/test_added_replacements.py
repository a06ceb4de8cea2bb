"""A command of a rollout launches at once, and adds a node if other pods take its room."""

import pytest

from tests.support.lifecycle.rollout_pool import add_nodes, count_ready, edit_template, list_old
from tests.support.sim.beside import POOL, in_virtual_time
from unmoor.model import names
from unmoor.model.kinds import DISRUPTIONS, NODE_CLAIMS, NODES, PODS
from unmoor.runtime.middleware import ApiMiddleware


class OutdatedCrd(ApiMiddleware):
    async def patch(self, ref, body, **options):
        body.get("status", {}).pop("added", None)
        return await super().patch(ref, body, **options)


async def start_rollout(cluster):
    """Run until the replacement of the full node "a" is ready, but the drain has not begun."""
    await add_nodes(cluster, "a")
    edit_template(cluster, "true")
    await cluster.start(timing__cordonPropagationDelay="20s")
    await cluster.until(lambda: len(cluster.get_all(NODES)) == 2)


async def take_room(cluster):
    cluster.deploy("other", cpu="7")
    await cluster.until(lambda: count_ready(cluster) == 2)


def get_command(cluster):
    [command] = cluster.get_all(DISRUPTIONS)
    return command


@in_virtual_time
async def test_the_launch_does_not_wait_for_the_scheduler_but_the_drain_does(cluster):
    await add_nodes(cluster, "a")
    edit_template(cluster, "true")
    await cluster.start(timing__cordonPropagationDelay="20s")
    await cluster.until(cluster.tainted)

    await cluster.until(lambda: cluster.created, 2)
    await cluster.run_for(17)

    assert cluster.phases() == ["Launching"]
    await cluster.until(lambda: cluster.phases() == ["Deleting"], 6)


@pytest.mark.parametrize("restarts", [False, True])
@in_virtual_time
async def test_a_command_adds_a_node_if_its_room_is_taken(cluster, restarts):
    await start_rollout(cluster)
    await take_room(cluster)
    [pod] = cluster.env.ctx.store.pods_on("a")

    await cluster.until(lambda: "added" in get_command(cluster)["status"])
    if restarts:
        await cluster.start()
    await cluster.until(lambda: cluster.phases() == ["Succeeded"])

    added = get_command(cluster)["status"]["added"]
    [name] = (replacement["name"] for replacement in added["replacements"])
    assert added["moves"] == {f"machine/{name}": [f"default/{pod.name}"]}
    assert name in {pod["spec"]["nodeName"] for pod in cluster.get_all(PODS)}
    assert (list_old(cluster), len(cluster.get_all(NODE_CLAIMS))) == ("", 2)


@in_virtual_time
async def test_a_cancellation_deletes_the_added_node_claim(cluster):
    await start_rollout(cluster)
    claims, cluster.launches = cluster.get_names(NODE_CLAIMS), False
    await take_room(cluster)
    await cluster.until(lambda: len(cluster.created) == 2)

    cluster.server.patch(POOL, {"metadata": {"annotations": {names.PAUSED: "true"}}})

    await cluster.until(lambda: cluster.get_names(NODE_CLAIMS) == claims, 15)
    assert cluster.phases() == ["Cancelled"]


@in_virtual_time
async def test_a_command_is_cancelled_if_its_room_is_taken_again_and_again(cluster):
    await start_rollout(cluster)

    cluster.deploy("other", replicas=9, cpu="7")

    await cluster.until(lambda: cluster.phases() == ["Cancelled"])
    assert "need 1 new node in addition to its 3" in get_command(cluster)["status"]["message"]
    assert len(cluster.created) == 3


@pytest.mark.parametrize("obstacle", ["cpu", "nodes", "plan", "crd", "taint"])
@in_virtual_time
async def test_no_node_is_added(cluster, obstacle):
    if obstacle == "crd":
        cluster.api = OutdatedCrd(cluster.env.api)
    await start_rollout(cluster)
    if limit := {"cpu": "16", "nodes": "2"}.get(obstacle):
        cluster.server.patch(POOL, {"spec": {"limits": {obstacle: limit}}})
    if obstacle == "plan":
        ref = DISRUPTIONS.ref(*cluster.get_names(DISRUPTIONS))
        cluster.server.patch(ref, {"metadata": {"annotations": {names.PLAN: "digest"}}})

    if obstacle == "taint":
        taints = [{"key": "example.com/other", "effect": "NoSchedule"}]
        cluster.server.patch(NODES.ref(cluster.get_names(NODES)[1]), {"spec": {"taints": taints}})
    else:
        await take_room(cluster)

    await cluster.until(lambda: cluster.phases() == ["Cancelled"], 60)
    assert (len(cluster.created), list_old(cluster)) == (1, "a")
