"""A command of a rollout launches at once, and adds a node if other pods take its room."""

import msgspec
import pytest

from tests.support.builders import make_view, replace_fields
from tests.support.lifecycle.rollout_pool import (
    add_nodes,
    annotate,
    edit_template,
    list_old,
    use_recreate,
)
from tests.support.sim.simulated_cluster import BESIDE, POOL, with_cluster
from unmoor.model import names
from unmoor.model.config.commitments import HEADER
from unmoor.model.disruption import Disruption
from unmoor.model.failures import FailureCause
from unmoor.model.kinds import DISRUPTIONS, NODE_CLAIMS, NODES, PODS
from unmoor.runtime.middleware import ApiMiddleware
from unmoor.sim.node.pod_start import START_SECONDS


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
    await cluster.until(lambda: cluster.count_ready() == 2)


def get_command(cluster):
    [command] = cluster.get_all(DISRUPTIONS)
    return command


@with_cluster(BESIDE)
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
@with_cluster(BESIDE)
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


@with_cluster(BESIDE)
async def test_a_cancellation_deletes_the_added_node_claim(cluster):
    await start_rollout(cluster)
    claims, cluster.karpenter.launches = cluster.get_names(NODE_CLAIMS), False
    await take_room(cluster)
    await cluster.until(lambda: len(cluster.created) == 2)

    cluster.annotate(POOL, {names.PAUSED: "true"})

    await cluster.until(lambda: cluster.get_names(NODE_CLAIMS) == claims, 15)
    assert cluster.phases() == ["Cancelled"]


@with_cluster(BESIDE)
async def test_a_command_is_cancelled_if_its_room_is_taken_again_and_again(cluster):
    await start_rollout(cluster)

    cluster.deploy("other", replicas=9, cpu="7")

    await cluster.until(lambda: cluster.phases() == ["Cancelled"])
    assert "need 1 new node in addition to its 3" in get_command(cluster)["status"]["message"]
    assert len(cluster.created) == 3


@pytest.mark.parametrize("obstacle", ["cpu", "nodes", "plan", "crd", "taint"])
@with_cluster(BESIDE)
async def test_no_node_is_added(cluster, obstacle):
    if obstacle == "crd":
        cluster.api = OutdatedCrd(cluster.api)
    await start_rollout(cluster)
    if limit := {"cpu": "16", "nodes": "2"}.get(obstacle):
        cluster.server.patch(POOL, {"spec": {"limits": {obstacle: limit}}})
    if obstacle == "plan":
        ref = DISRUPTIONS.ref(*cluster.get_names(DISRUPTIONS))
        cluster.annotate(ref, {names.PLAN: "digest"})

    if obstacle == "taint":
        taints = [{"key": "example.com/other", "effect": "NoSchedule"}]
        cluster.server.patch(NODES.ref(cluster.get_names(NODES)[1]), {"spec": {"taints": taints}})
    else:
        await take_room(cluster)

    await cluster.until(lambda: cluster.phases() == ["Cancelled"], 60)
    assert (len(cluster.created), list_old(cluster)) == (1, "a")


async def start_deletion(cluster):
    """Run until a command has cordoned "a", whose pod is to move to the existing node "spare"."""
    await add_nodes(cluster, "a")
    edit_template(cluster, "true")
    cluster.add_node("spare")
    await cluster.start(timing__cordonPropagationDelay="20s")
    await cluster.until(cluster.tainted)
    assert get_command(cluster)["spec"]["action"] == "delete"


@with_cluster(BESIDE)
async def test_a_command_without_a_replacement_adds_one(cluster):
    await start_deletion(cluster)

    await take_room(cluster)

    await cluster.until(lambda: cluster.phases() == ["Succeeded"])
    assert (list_old(cluster), cluster.count_ready(), len(cluster.created)) == ("", 2, 1)
    assert msgspec.convert(get_command(cluster), Disruption).action == "drift/replace"


@with_cluster(BESIDE)
async def test_a_command_that_could_not_add_its_first_node_starts_no_cooldown(cluster):
    cluster.api = OutdatedCrd(cluster.api)
    await start_deletion(cluster)

    await take_room(cluster)

    await cluster.until(lambda: "Cancelled" in cluster.phases(), 60)
    assert not any(c.get("status", {}).get("leftOut") for c in cluster.get_all(DISRUPTIONS))


@with_cluster(BESIDE)
async def test_the_failure_of_that_replacement_counts_against_its_pool(cluster):
    await start_deletion(cluster)
    cluster.karpenter.launches = False
    await take_room(cluster)
    await cluster.until(lambda: get_command(cluster).get("status", {}).get("launched"))

    cluster.server.delete(NODE_CLAIMS.ref(*get_command(cluster)["status"]["launched"]))

    await cluster.until(lambda: cluster.phases() == ["Cancelled"])
    command = msgspec.convert(get_command(cluster), Disruption)
    assert command.has_failed
    # A claim that is deleted before its launch points to a lack of capacity, which is exempt.
    assert command.status.insufficient_capacity
    broken = replace_fields(command, status__insufficient_capacity=False)
    assert make_view(broken).failures(FailureCause.LAUNCH, POOL.name) == (broken,)


@with_cluster(BESIDE)
async def test_no_node_is_added_from_a_template_that_the_command_has_not_recorded(cluster):
    await start_deletion(cluster)
    await take_room(cluster)

    edit_template(cluster, "false")

    await cluster.until(lambda: "Cancelled" in cluster.phases(), 30)
    assert not any("added" in c.get("status", {}) for c in cluster.get_all(DISRUPTIONS))


@with_cluster(BESIDE)
async def test_a_command_that_loses_room_before_its_launch_goes_on(cluster):
    class TakingRoom(ApiMiddleware):
        async def create(self, kind, body, **options):
            if body["kind"] == DISRUPTIONS.kind and not cluster.phases():
                cluster.deploy("other", cpu="1500m", nodeName="spare")
                await cluster.until(lambda: cluster.count_ready() == 3)
            return await super().create(kind, body, **options)

    cluster.add_pool(disruption={"consolidateAfter": "Never"})
    cluster.add_node("a")
    cluster.deploy(replicas=2, cpu="1500m")
    await cluster.run_for(60)
    edit_template(cluster, "true")
    cluster.add_node("spare", "small")
    cluster.api = TakingRoom(cluster.api)

    await cluster.start()

    await cluster.until(lambda: {"Succeeded", "Cancelled"} & {*cluster.phases()})
    assert cluster.phases() == ["Succeeded"]
    assert "node/spare" in get_command(cluster)["spec"]["moves"]
    assert (list_old(cluster), cluster.count_ready(), len(cluster.created)) == ("", 3, 2)


@with_cluster(BESIDE)
async def test_a_command_whose_node_gains_a_pod_before_its_launch_gives_way_to_a_new_one(cluster):
    class AddingPod(ApiMiddleware):
        async def create(self, kind, body, **options):
            if body["kind"] == DISRUPTIONS.kind and not cluster.phases():
                cluster.deploy("other", cpu="4")
                await cluster.until(lambda: cluster.count_ready() == 2)
            return await super().create(kind, body, **options)

    cluster.add_pool(disruption={"consolidateAfter": "Never"})
    cluster.add_node("a")
    cluster.deploy()
    await cluster.run_for(60)
    edit_template(cluster, "true")
    cluster.api = AddingPod(cluster.api)

    await cluster.start()

    await cluster.until(lambda: "Succeeded" in cluster.phases())
    assert sorted(cluster.phases()) == ["Cancelled", "Succeeded"]
    assert (list_old(cluster), cluster.count_ready(), len(cluster.created)) == ("", 2, 1)


def list_required(cluster, key):
    """Return the values that each of unmoor's NodeClaims allows for a label."""
    claims = (claim["spec"]["requirements"] for claim in cluster.created)
    return [[v for r in claim if r["key"] == key for v in r["values"]] for claim in claims]


@with_cluster(BESIDE)
async def test_an_added_node_avoids_the_zone_of_the_other_replica(cluster):
    cluster.karpenter.offer_zones("zone-a", "zone-b")
    cluster.add_pool(disruption={"consolidateAfter": "Never"})
    for name in "ab":
        cluster.karpenter.launch_labels = {names.ZONE: f"zone-{name}"}
        cluster.add_node(name)
    cluster.karpenter.launch_labels = {}
    cluster.deploy(replicas=2, cpu="7")
    await cluster.run_for(60)
    cluster.set_conditions(NODE_CLAIMS.ref("b"), "Drifted")
    await cluster.start(timing__cordonPropagationDelay="20s")
    await cluster.until(lambda: len(cluster.get_all(NODES)) == 3)

    cluster.deploy("other", cpu="7")

    await cluster.until(lambda: len(cluster.created) == 2)
    assert list_required(cluster, names.ZONE) == [["zone-b"], ["zone-b"]]


@pytest.mark.parametrize("count", [1, 2])
@with_cluster(BESIDE)
async def test_an_added_node_uses_a_commitment_that_the_first_has_left(cluster, count):
    await add_nodes(cluster, "a")
    either = {"key": names.CAPACITY_TYPE, "operator": "In", "values": [names.ON_DEMAND, names.SPOT]}
    cluster.server.patch(POOL, {"spec": {"template": {"spec": {"requirements": [either]}}}})
    edit_template(cluster, "true")
    plans = f"{HEADER}\ncompute,,,,{0.4 * count},0.5,"
    await cluster.start(timing__cordonPropagationDelay="20s", unmoor__commitments=plans)
    await cluster.until(lambda: len(cluster.get_all(NODES)) == 2)

    await take_room(cluster)

    await cluster.until(lambda: len(cluster.created) == 2)
    assert list_required(cluster, names.CAPACITY_TYPE).count([names.ON_DEMAND]) == count


@with_cluster(BESIDE)
async def test_concurrent_commands_in_a_quiet_pool_are_not_cancelled(cluster):
    """kube-scheduler spreads the two pods of "a" over the replacements of both commands."""
    await add_nodes(cluster, "a", (1, 1), budget="100%")
    cluster.add_node("b")
    cluster.deploy("large", cpu="7")
    await cluster.start(timing__cordonPropagationDelay="20s", unmoor__driftCanary="false")
    await cluster.run_for(60)

    for name in "ab":
        cluster.set_conditions(NODE_CLAIMS.ref(name), "Drifted")
        await cluster.until(lambda name=name: name in cluster.tainted())
    await cluster.until(lambda: set(cluster.phases()) <= {"Succeeded", "Cancelled"})

    assert cluster.phases() == ["Succeeded", "Succeeded"]
    assert (list_old(cluster), cluster.count_ready(), len(cluster.created)) == ("", 3, 3)


@with_cluster(BESIDE)
async def test_a_quiet_rollout_moves_each_pod_once(cluster):
    await add_nodes(cluster, "abcd", (1, 2), budget="2")
    store, uids = cluster.env.ctx.store, set()
    store.subscribe(lambda *_: uids.update(pod.uid for pod in store.all(PODS).values()))
    edit_template(cluster, "true")

    await cluster.start(unmoor__driftBakeTime="10s")

    await cluster.until(lambda: not list_old(cluster) and cluster.count_ready() == 12)
    assert "Cancelled" not in cluster.phases()
    assert len(uids) == 2 * 12


@with_cluster(BESIDE)
async def test_the_next_command_starts_as_soon_as_a_node_has_gone(cluster):
    await add_nodes(cluster, "ab")
    use_recreate(cluster)
    annotate(cluster, "a0", {START_SECONDS: "50"})
    edit_template(cluster, "true")
    await cluster.start(timing__disruptionInterval="1m", unmoor__driftCanary="false")

    await cluster.until(lambda: list_old(cluster) == "b")

    await cluster.until(lambda: "b" in cluster.tainted(), 3)
    assert "Settling" in cluster.phases()


@pytest.mark.parametrize(("grace_s", "canary"), [(60, "a"), (300, "b")])
@with_cluster(BESIDE)
async def test_a_node_whose_pod_stops_slowly_is_not_the_canary(cluster, grace_s, canary):
    await add_nodes(cluster, "ab")
    cluster.server.patch(NODES.ref("b"), {"spec": {"unschedulable": True}})
    cluster.deploy("slow", cpu="1m", terminationGracePeriodSeconds=grace_s)
    await cluster.until(lambda: cluster.count_ready() == 3)
    cluster.server.patch(NODES.ref("b"), {"spec": {"unschedulable": None}})
    await cluster.run_for(60)
    edit_template(cluster, "true")

    await cluster.start()

    await cluster.until(cluster.tainted)
    assert cluster.tainted() == [canary]
