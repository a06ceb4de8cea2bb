"""Commands with several nodes beside Karpenter, in virtual time, with a fault in the middle.

Three large nodes run one pod each, and the pods cannot share a node. Whatever goes wrong, no taint
and no unused replacement is left, and the cluster costs no more than before.
"""

import pytest

from tests.support.sim.simulated_cluster import BESIDE, POOL, with_cluster
from tests.support.sim.stand_in import TYPES
from unmoor.model import names
from unmoor.model.cloudprovider.types import price_for_labels
from unmoor.model.handover import ZERO_BUDGET
from unmoor.model.kinds import DEPLOYMENTS, DISRUPTIONS, NODE_CLAIMS, NODES, PDBS, PODS

OLD = ["old-1", "old-2", "old-3"]
TERM = {"topologyKey": names.HOSTNAME, "labelSelector": {"matchLabels": {"app": "web"}}}
APART = {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [TERM]}}
ROLLBACK_S = 50
"""Long enough for a rollback, and shorter than the backoff of a failed command."""


async def start_wave(cluster, phase):
    cluster.add_pool(disruption={"budgets": [{"nodes": "100%"}], "consolidateAfter": "30s"})
    for name in OLD:
        cluster.add_node(name)
    cluster.deploy(replicas=len(OLD), cpu="1500m", affinity=APART)
    await cluster.run_for(40)
    cluster.price_before = get_price(cluster)
    await cluster.start()
    await cluster.until(lambda: cluster.phases() == [phase] and cluster.tainted() == OLD)
    assert len(get_wave(cluster)["spec"]["replacements"]) == len(OLD)


def get_wave(cluster):
    return min(cluster.get_all(DISRUPTIONS), key=lambda c: c["metadata"]["creationTimestamp"])


def get_phase(cluster):
    return get_wave(cluster).get("status", {}).get("phase", "Pending")


def get_price(cluster):
    claims = cluster.get_all(NODE_CLAIMS)
    return sum(price_for_labels(TYPES, claim["metadata"]["labels"]) for claim in claims)


async def expect_outcome(cluster, phase, kept):
    """Wait for the wave to end, and keep later commands from hiding what it left behind."""
    await cluster.until(lambda: get_phase(cluster) == phase)
    set_budget(cluster, "0")
    await cluster.run_for(ROLLBACK_S)
    nodes = cluster.get_names(NODES)
    assert [name for name in nodes if name in OLD] == kept
    assert not cluster.tainted()
    used = {pod["spec"].get("nodeName") for pod in cluster.get_all(PODS)}
    assert used == set(nodes) == set(cluster.get_names(NODE_CLAIMS))


def set_budget(cluster, nodes):
    """Change the user's budget, and keep the one that holds Karpenter."""
    budgets = [{"nodes": nodes, "reasons": ["Underutilized", "Empty"]}, ZERO_BUDGET]
    cluster.server.patch(POOL, {"spec": {"disruption": {"budgets": budgets}}})


@pytest.mark.parametrize("phase", ["Pending", "Launching", "Deleting"])
@with_cluster(BESIDE)
async def test_a_restart_resumes_the_wave(cluster, phase):
    await start_wave(cluster, phase)

    await cluster.start()

    await expect_outcome(cluster, "Succeeded", [])
    assert len(cluster.created) == len(OLD)
    assert get_price(cluster) < cluster.price_before


@pytest.mark.parametrize("restarts", [False, True])
@with_cluster(BESIDE)
async def test_a_stock_out_after_the_first_launch_rolls_the_wave_back(cluster, restarts):
    await start_wave(cluster, "Pending")
    launch = cluster.karpenter.launch

    def launch_the_last_one(claim):
        cluster.karpenter.sold_out = {names.ON_DEMAND, names.SPOT}
        launch(claim)

    cluster.karpenter.launch = launch_the_last_one
    if restarts:
        await cluster.until(lambda: cluster.karpenter.sold_out)
        await cluster.start()

    await expect_outcome(cluster, "Cancelled", OLD)
    assert get_price(cluster) == cluster.price_before


@pytest.mark.parametrize(
    ("phase", "outcome", "kept"),
    [("Pending", "Cancelled", OLD), ("Launching", "Cancelled", OLD), ("Deleting", "Succeeded", [])],
)
@with_cluster(BESIDE)
async def test_a_closed_budget_stops_only_a_wave_that_has_not_begun_to_drain(
    cluster, phase, outcome, kept
):
    await start_wave(cluster, phase)

    set_budget(cluster, "0")

    await expect_outcome(cluster, outcome, kept)
    assert get_price(cluster) <= cluster.price_before


@pytest.mark.parametrize("phase", ["Pending", "Launching"])
@with_cluster(BESIDE)
async def test_demand_that_returns_costs_no_more_than_without_the_wave(cluster, phase):
    """The new pods would have fitted on the old nodes, so they must not add to the bill."""
    await start_wave(cluster, phase)

    cluster.deploy("api", replicas=len(OLD), cpu="1500m")
    await cluster.until(lambda: get_phase(cluster) in {"Succeeded", "Cancelled"})
    await cluster.until(
        lambda: get_price(cluster) <= cluster.price_before and not cluster.tainted()
    )

    pods = cluster.get_all(PODS)
    assert {pod["spec"].get("nodeName") for pod in pods} == set(cluster.get_names(NODES))
    assert len(pods) == 2 * len(OLD)


@with_cluster(BESIDE)
async def test_demand_that_returns_during_the_drain_gets_new_nodes(cluster):
    await start_wave(cluster, "Deleting")

    cluster.deploy("api", replicas=len(OLD), cpu="1500m")
    await cluster.run_for(10)
    # The stand-in does not provision, so these are the nodes that Karpenter would launch.
    for number in range(len(OLD)):
        cluster.add_node(f"new-{number}", "small")

    await expect_outcome(cluster, "Succeeded", [])
    assert get_price(cluster) < cluster.price_before


def record_pod_event(cluster, name):
    status = {"status": {"lastPodEventTime": cluster.now()}}
    cluster.server.patch(NODE_CLAIMS.ref(name), status, subresource="status")


@with_cluster(BESIDE)
async def test_a_pod_event_before_the_launch_drops_one_node_and_its_replacement(cluster):
    await start_wave(cluster, "Pending")

    record_pod_event(cluster, "old-2")

    await cluster.until(lambda: get_phase(cluster) == "Deleting")
    await cluster.run_for(1)
    set_budget(cluster, "0")
    await expect_outcome(cluster, "Succeeded", ["old-2"])
    assert len(cluster.created) == 2
    assert len(get_wave(cluster)["status"]["skipped"]) == 1


@with_cluster(BESIDE)
async def test_a_pod_event_after_the_launch_drops_no_node(cluster):
    await start_wave(cluster, "Launching")

    record_pod_event(cluster, "old-2")

    await expect_outcome(cluster, "Succeeded", [])


@with_cluster(BESIDE)
async def test_nodes_that_share_a_pdb_are_emptied_and_released_in_turn(cluster):
    cluster.add_pool(disruption={"budgets": [{"nodes": "100%"}], "consolidateAfter": "Never"})
    for name in OLD:
        cluster.add_node(name)
    cluster.deploy(replicas=30, cpu="50m")
    # A pod that may surge waits for no other node.
    cluster.annotate(DEPLOYMENTS.ref("web", "default"), {names.SURGE: "false"})
    spec = {"maxUnavailable": 1, "selector": TERM["labelSelector"]}
    cluster.server.create(PDBS.ref("web", "default"), {"metadata": {"name": "web"}, "spec": spec})
    await cluster.run_for(40)
    for name in OLD:
        cluster.set_conditions(NODE_CLAIMS.ref(name), "Drifted")
    await cluster.start(unmoor__driftCanary="false", unmoor__driftBakeTime="0s")
    await cluster.until(lambda: cluster.phases() == ["Deleting"])
    cluster.karpenter.terminates = False
    first, _, last = (node["name"] for node in get_wave(cluster)["spec"]["nodes"])

    await cluster.until(
        lambda: "deletionTimestamp" in cluster.server.get(NODE_CLAIMS.ref(first))["metadata"]
    )

    assert sum(pod["spec"].get("nodeName") == last for pod in cluster.get_all(PODS)) >= 8
