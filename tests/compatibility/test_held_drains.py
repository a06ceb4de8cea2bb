"""An upgrade loses nothing of a drain that the webhook of a release was holding.

The client began before the release of the pod, so it does not mind that 0.9.0 left the pod without
a controller. ``force`` stands for that.
"""

from tests.compatibility.clusters import read_cluster, restore
from tests.compatibility.test_stored_data import by_name, each_cluster, list_surge_marks
from tests.invariants.ground_truth import name_of
from tests.support.sim.webhook_cluster import START_S, with_webhook_cluster
from unmoor.model import names


async def upgrade(cluster, path):
    """Restore the cluster, and start a replica, which waits for the Lease of the release."""
    stored = read_cluster(path)
    assert names.SURGED_BY_WEBHOOK in str(by_name(stored["items"], "Pod"))
    wait = names.HELD_SINCE if path.parent.name == "0.9.0" else names.WAITING_FOR
    assert wait in str(by_name(stored["items"], "Node"))
    await restore(cluster, stored)
    cluster.fewest = dict(cluster.count_ready())
    await cluster.start("new")
    return by_name(stored["items"], "Pod")


@each_cluster(*(f"webhook-held-{state}.json.gz" for state in ("released", "starting", "replaced")))
@with_webhook_cluster
async def test_the_surge_goes_on_and_the_drain_finishes(cluster, path):
    before = await upgrade(cluster, path)

    await cluster.time(cluster.drain("a", force=True), timeout_s=3 * START_S)

    [pod] = cluster.pods()
    successors = {name for name, old in before.items() if old["spec"].get("nodeName") != "a"}
    assert successors <= {name_of(pod)}, "the new pod is not replaced"
    assert (pod["spec"]["nodeName"], cluster.fewest) == ("b", {"web": 1})
    assert list_surge_marks([pod]) == []


@each_cluster("webhook-held-starting.json.gz", "webhook-held-unschedulable.json.gz")
@with_webhook_cluster
async def test_an_uncordon_ends_the_surge_and_leaves_no_mark(cluster, path):
    await upgrade(cluster, path)

    cluster.cordon("a", is_cordoned=False)
    await cluster.run_for(6 * START_S)

    [pod] = (pod for pod in cluster.pods() if pod["metadata"]["labels"]["app"] == "web")
    assert [owner["kind"] for owner in pod["metadata"]["ownerReferences"]] == ["ReplicaSet"]
    assert (cluster.fewest["web"], list_surge_marks([pod])) == (1, [])
    assert [key for key in cluster.get_annotations("a") if key.startswith("unmoor.dev/")] == []


@each_cluster("webhook-held-unschedulable.json.gz")
@with_webhook_cluster
async def test_a_drain_without_room_keeps_its_floors_until_a_node_arrives(cluster, path):
    await upgrade(cluster, path)

    client = cluster.drain("a", force=True)
    await cluster.run_for(START_S)
    cluster.add_nodes("b")
    await cluster.time(client)

    assert cluster.fewest == {"web": 1, "quorum": 2}
    assert not cluster.pods(on="a")
