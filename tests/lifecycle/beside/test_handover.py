"""A half-reverted handover, and a controller that runs on a node of an adopted pool."""

import pytest

from tests.support.app.metrics import FakeClock, parse_metrics
from tests.support.sim.simulated_cluster import BESIDE, POOL, with_cluster
from unmoor.app.observability.metrics import Metrics
from unmoor.model import kinds, names
from unmoor.runtime.reconcile.loop import InlineExecutor

REVERTS = {
    "annotation-missing": {"metadata": {"annotations": {names.ADOPTED: None}}},
    "budget-missing": {"spec": {"disruption": {"budgets": [{"nodes": "100%"}]}}},
}


async def scrape_states(cluster, metrics):
    metrics.view = cluster.view
    samples = parse_metrics((await metrics.scrape(InlineExecutor())).decode())
    return sorted(name for name in samples if name.startswith("unmoor_nodepool_handover"))


def series(**states):
    text = 'unmoor_nodepool_handover{{provisioner="{}",state="{}"}}'
    return [text.format(*pair) for pair in states.items()]


@pytest.mark.parametrize("state", REVERTS)
@with_cluster(BESIDE)
async def test_a_half_reverted_pool_is_reported_and_waits_for_its_patch(cluster, state):
    for name in ("default", "other"):
        cluster.add_pool(name)
        cluster.add_node(f"empty-{name}", pool=name)
    cluster.add_pool("karpenters", is_adopted=False)
    whole, metrics = cluster.server.get(POOL), Metrics(FakeClock())
    cluster.server.patch(POOL, REVERTS[state])
    await cluster.start()

    await cluster.run_for(180)

    assert cluster.get_names(kinds.NODES) == ["empty-default"]
    warnings = [e for e in cluster.get_all(kinds.EVENTS) if e["type"] == "Warning"]
    assert [(e["reason"], e["involvedObject"]["name"]) for e in warnings] == [
        ("HandoverIncomplete", "default")
    ]
    assert await scrape_states(cluster, metrics) == series(default=state, other="served")

    restored = {"annotations": whole["metadata"]["annotations"]}
    cluster.server.patch(POOL, {"metadata": restored, "spec": whole["spec"]})

    await cluster.until(lambda: not cluster.get_all(kinds.NODES))
    assert await scrape_states(cluster, metrics) == series(default="served", other="served")


@with_cluster(BESIDE)
async def test_an_observer_does_not_claim_to_serve_a_pool(cluster):
    cluster.add_pool()
    await cluster.start(is_observing=True)
    await cluster.run_for(5)

    assert await scrape_states(cluster, Metrics(FakeClock())) == series(default="observed")


@pytest.mark.parametrize("replicas", [1, 2])
@with_cluster(BESIDE)
async def test_a_controller_that_evicts_itself_finishes_the_command(cluster, replicas):
    def list_running():
        pods = (p for p in cluster.get_all(kinds.PODS) if "deletionTimestamp" not in p["metadata"])
        return {p["metadata"]["name"] for p in pods if p["status"].get("phase") == "Running"}

    cluster.add_pool()
    cluster.add_node("old")
    cluster.deploy("unmoor", replicas=replicas)
    await cluster.until(lambda: len(list_running()) == replicas)
    first = list_running()
    await cluster.start()

    await cluster.until(lambda: first - list_running())
    await cluster.process.kill()
    await cluster.run_for(30)
    await cluster.until(lambda: list_running() - first)
    await cluster.start()

    await cluster.until(lambda: cluster.phases() == ["Succeeded"], 900)
    assert "old" not in cluster.get_names(kinds.NODES)
    assert (len(list_running()), cluster.tainted()) == (replicas, [])
