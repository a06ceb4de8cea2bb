"""Maintenance windows and the alert query beside Karpenter, with the examples of the guide."""

import json
from datetime import timedelta
from types import SimpleNamespace

from tests.support.docs.maintenance import HEARTBEAT, POOL_ANNOTATIONS, QUERY, WINDOWS
from tests.support.lifecycle.beside import OLD, add_oversized, expect_cancelled, reach
from tests.support.sim.simulated_cluster import BESIDE, POOL, with_cluster
from unmoor.model import kinds, names


def set_windows(cluster, text):
    cluster.annotate(POOL, {names.MAINTENANCE_WINDOWS: text})


@with_cluster(BESIDE)
async def test_a_drifted_node_waits_for_its_window(cluster):
    cluster.add_pool()
    cluster.add_node("old", "small")
    cluster.deploy()
    cluster.set_conditions(OLD, "Drifted")
    set_windows(cluster, WINDOWS)
    await cluster.until(lambda: cluster.get_all(kinds.PODS))
    await cluster.start()
    await cluster.run_for(90)

    assert cluster.phases() == []
    assert any(verdict.reason == "outside-window" for verdict in cluster.verdicts)
    set_windows(cluster, json.dumps([{"start": "00:00", "end": "24:00"}]))
    await cluster.until(lambda: cluster.phases() == ["Succeeded"])


@with_cluster(BESIDE)
async def test_a_command_that_has_not_drained_is_cancelled_when_the_window_closes(cluster):
    add_oversized(cluster)
    await reach(cluster, "Launching")

    set_windows(cluster, WINDOWS.replace("Expired", "Underutilized"))

    await expect_cancelled(cluster, "DeprovisioningCancelled", "no maintenance window")


@with_cluster(BESIDE)
async def test_an_alert_holds_a_command_and_is_recorded(cluster):
    series = ['ALERTS{alertname="CheckoutDown"}']

    async def query(_expression):
        return tuple(series)

    cluster.prometheus = SimpleNamespace(query=query)
    cluster.add_pool()
    cluster.add_node("old", "small")
    await cluster.start(unmoor__alertQuery=QUERY)
    await cluster.run_for(90)

    [config] = (c for c in cluster.get_all(kinds.CONFIG_MAPS) if "annotations" in c["metadata"])
    assert "CheckoutDown" in config["metadata"]["annotations"][names.ALERT_STATUS]
    assert "CheckoutDown" in cluster.events("DeprovisioningHeld")
    series.clear()
    await cluster.run_for(240)
    assert cluster.phases() == []
    await cluster.until(lambda: cluster.phases() == ["Succeeded"])


@with_cluster(BESIDE)
async def test_an_empty_answer_counts_only_with_a_heartbeat(cluster):
    results = {QUERY: (), HEARTBEAT: ()}

    async def query(expression):
        return results[expression]

    cluster.prometheus = SimpleNamespace(query=query)
    cluster.add_pool()
    cluster.add_node("old", "small")
    await cluster.start(unmoor__alertQuery=QUERY, unmoor__alertHeartbeatQuery=HEARTBEAT)
    await cluster.run_for(90)

    assert cluster.phases() == []
    assert "alertHeartbeatQuery returns no series" in cluster.events("DeprovisioningHeld")
    results[HEARTBEAT] = (HEARTBEAT,)
    await cluster.until(lambda: cluster.phases() == ["Succeeded"])


@with_cluster(BESIDE)
async def test_a_drifted_node_waits_for_the_window_of_its_namespace_and_has_a_gauge(cluster):
    cluster.add_pool()
    cluster.add_node("old", "small")
    cluster.deploy()
    cluster.set_conditions(OLD, "Drifted")
    start = cluster.env.clock.now().wall + timedelta(minutes=3)
    window = json.dumps({"start": f"{start:%H:%M}", "end": f"{start + timedelta(hours=1):%H:%M}"})
    annotations = {"annotations": {names.MAINTENANCE_WINDOWS: window}}
    cluster.server.patch(kinds.NAMESPACES.ref("default"), {"metadata": annotations})
    await cluster.until(lambda: cluster.get_all(kinds.PODS))
    await cluster.start()
    await cluster.run_for(90)

    assert cluster.phases() == []
    assert "(set on namespace/default) is open" in cluster.events("DeprovisioningBlocked")
    *_, gauge = (m for m in cluster.metrics if m.name == "deprovisioning_pod_window_wait_seconds")
    assert gauge.labels == {"node": "old", "windows_of": "namespace/default", "has_opening": "true"}
    await cluster.until(lambda: cluster.phases() == ["Succeeded"])


@with_cluster(BESIDE)
async def test_the_pace_and_the_topology_key_of_the_guide_are_recorded_and_hold(cluster):
    cluster.add_pool(edit=lambda pool: pool["metadata"]["annotations"].update(POOL_ANNOTATIONS))
    cluster.karpenter.offer_zones("z1", "z2")
    for zone in ("z1", "z2"):
        cluster.karpenter.launch_labels = {names.ZONE: zone}
        cluster.add_node(f"in-{zone}", "small")
        cluster.set_conditions(kinds.NODE_CLAIMS.ref(f"in-{zone}"), "Drifted")
    cluster.karpenter.launch_labels = {}
    cluster.deploy(replicas=2, cpu="1500m")
    await cluster.until(lambda: cluster.get_all(kinds.PODS))
    await cluster.start(unmoor__driftBakeTime="0s")
    await cluster.until(lambda: cluster.phases() == ["Succeeded"])
    await cluster.start()
    await cluster.run_for(120)

    [command] = cluster.get_all(kinds.DISRUPTIONS)
    assert command["spec"]["domains"] == {names.ZONE: "z1"}
    assert any(verdict.reason == "pace" for verdict in cluster.verdicts)
