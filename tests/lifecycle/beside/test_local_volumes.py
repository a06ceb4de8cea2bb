"""Drifted nodes with local volumes beside Karpenter, in virtual time."""

import pytest

from tests.support.local_volumes import BOUND, CSI, LOCAL, claim_spec, term, volume_spec
from tests.support.sim.simulated_cluster import BESIDE, with_cluster
from unmoor.model import names
from unmoor.model.kinds import (
    DISRUPTIONS,
    NODE_CLAIMS,
    NODES,
    PODS,
    PVCS,
    STATEFUL_SETS,
    VOLUMES,
)
from unmoor.sim import fixtures

OLD = ["n0", "n1", "n2"]
METRIC = "deprovisioning_local_volume_hold"


def add_volume(cluster, ordinal, node_name, source=LOCAL):
    name, claim = f"disk-{node_name}", PVCS.ref(f"data-db-{ordinal}", "default")
    spec = volume_spec(source, term(node_name))
    spec["claimRef"] = {"namespace": "default", "name": claim.name}
    cluster.server.create(VOLUMES.ref(name), {"metadata": {"name": name}, "spec": spec})
    meta = {"name": claim.name, "annotations": BOUND}
    cluster.server.create(claim, {"metadata": meta, "spec": claim_spec(name)})


async def add_database(cluster, source=LOCAL):
    cluster.add_pool(disruption={"budgets": [{"nodes": "100%"}], "consolidateAfter": "Never"})
    for ordinal, name in enumerate(OLD):
        cluster.add_node(name)
        add_volume(cluster, ordinal, name, source)
    cluster.create(fixtures.stateful_set("db", "default", len(OLD)))
    await cluster.until(lambda: list_running(cluster) == OLD)
    for name in OLD:
        cluster.set_conditions(NODE_CLAIMS.ref(name), "Drifted")


def set_grace_period(cluster, period):
    for name in OLD:
        cluster.server.patch(NODE_CLAIMS.ref(name), {"spec": {"terminationGracePeriod": period}})


def list_running(cluster):
    running = (pod for pod in cluster.get_all(PODS) if pod["status"]["phase"] == "Running")
    return sorted(pod["spec"]["nodeName"] for pod in running)


def list_old(cluster):
    return [name for name in cluster.get_names(NODES) if name in OLD]


def list_alerting(cluster):
    samples = [sample for sample in cluster.metrics if sample.name == METRIC]
    reset = max(index for index, sample in enumerate(samples) if sample.value is None)
    return sorted(sample.labels["node"] for sample in samples[reset + 1 :])


@pytest.mark.parametrize(
    ("source", "settings"),
    [(LOCAL, {}), (LOCAL, {"unmoor__maxWait": "1s"}), (CSI, {"unmoor__maxWait": "1s"})],
    ids=["local", "maxWait", "CSI"],
)
@with_cluster(BESIDE)
async def test_the_nodes_stay_although_an_earlier_release_began_their_wait(
    cluster, source, settings
):
    await add_database(cluster, source)
    begun = {"metadata": {"annotations": {names.WAITING_SINCE: "2000-01-01T00:00:00Z"}}}
    for name in OLD:
        cluster.server.patch(NODES.ref(name), begun)

    await cluster.start(**settings)
    await cluster.run_for(180)

    assert (cluster.phases(), list_running(cluster), list_alerting(cluster)) == ([], OLD, OLD)
    assert "kubectl delete node n1" in cluster.events("DeprovisioningBlocked")
    assert all(
        names.WAITING_SINCE not in node["metadata"].get("annotations", {})
        for node in cluster.get_all(NODES)
    )


@pytest.mark.slow
@with_cluster(BESIDE)
async def test_the_next_node_waits_for_the_replica_through_a_restart_without_history(cluster):
    await add_database(cluster)
    set_grace_period(cluster, "1m")
    await cluster.start(unmoor__driftCanary="false", timing__workloadRecoveryTimeout="1m")
    await cluster.until(lambda: cluster.events("WaitDeadlineSet"))
    assert list_alerting(cluster) == []
    await cluster.until(lambda: cluster.phases() == ["Succeeded"], 900)

    for name in cluster.get_names(DISRUPTIONS):
        cluster.server.delete(DISRUPTIONS.ref(name))
    await cluster.start()
    await cluster.run_for(600)
    assert list_old(cluster) == list_running(cluster) == list_alerting(cluster) == ["n1", "n2"]
    assert "StatefulSet default/db has 2 of 3 replicas" in cluster.events("DeprovisioningBlocked")

    claim = PVCS.ref("data-db-0", "default")
    cluster.server.patch(claim, {"metadata": {"finalizers": None}})
    cluster.server.delete(claim)
    cluster.add_node("restored")
    add_volume(cluster, 0, "restored")
    await cluster.until(lambda: list_old(cluster) == ["n2"], 600)
    await cluster.run_for(300)
    assert (list_running(cluster), list_alerting(cluster)) == (["n2", "restored"], ["n2"])


@with_cluster(BESIDE)
async def test_a_drain_that_has_begun_keeps_its_node_if_the_limit_is_removed(cluster):
    await add_database(cluster)
    stops_slowly = {"metadata": {"finalizers": ["example.com/backup"]}}
    cluster.server.patch(PODS.ref("db-0", "default"), stops_slowly)
    set_grace_period(cluster, "1m")
    await cluster.start()
    await cluster.until(
        lambda: any("deletionTimestamp" in p["metadata"] for p in cluster.get_all(PODS))
    )

    set_grace_period(cluster, None)
    await cluster.until(lambda: cluster.phases() == ["Cancelled"])
    cluster.server.patch(PODS.ref("db-0", "default"), {"metadata": {"finalizers": None}})
    await cluster.run_for(60)

    assert list_old(cluster) == list_running(cluster) == OLD


@with_cluster(BESIDE)
async def test_the_data_of_a_stateful_set_outlasts_a_scale_to_zero(cluster):
    cluster.add_pool()
    cluster.add_node("n0")
    add_volume(cluster, 0, "n0")
    cluster.create(fixtures.stateful_set("db", "default", 1))
    await cluster.until(lambda: list_running(cluster) == ["n0"])
    await cluster.start()

    cluster.server.patch(STATEFUL_SETS.ref("db", "default"), {"spec": {"replicas": 0}})
    await cluster.run_for(180)

    assert (list_running(cluster), list_old(cluster)) == ([], ["n0"])
    assert list_alerting(cluster) == ["n0"]
    cluster.server.delete(PVCS.ref("data-db-0", "default"))
    await cluster.until(lambda: not list_old(cluster))
