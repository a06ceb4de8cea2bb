"""In both modes, a pod with a claim is evicted only after its replacement node has its devices."""

import pytest

from tests.support.devices import (
    DRIVER,
    POD_CLAIMS,
    claim_template,
    device_class,
    resource_slice,
    selectors,
)
from tests.support.sim.simulated_cluster import BESIDE, STANDALONE, with_cluster
from unmoor.model import kinds, names
from unmoor.sim import fixtures
from unmoor.sim.environment import SimDelays


def install_driver(server, node, spec=None):
    for body in (device_class(), claim_template(spec), resource_slice(node, 1)):
        resource, name = kinds.KINDS[body["kind"]], body["metadata"]["name"]
        ref = resource.ref(name, "default" if resource.is_namespaced else "")
        server.create(ref, body | {"metadata": {"name": name}})


def get_pod_nodes(server):
    return [pod["spec"].get("nodeName") for pod in server.list(kinds.PODS).items]


def publish(server, node, part):
    """Publish one of the two slices of a node's pool, which keeps the simulated driver away."""
    name = f"{node}-{part}"
    body = resource_slice(node, part, slices=2) | {"metadata": {"name": name}}
    server.create(kinds.RESOURCE_SLICES.ref(name), body)


async def start_pod(cluster):
    cluster.add_pool()
    cluster.add_node("old")
    install_driver(cluster.server, "old")
    cluster.deploy(resourceClaims=POD_CLAIMS)
    await cluster.until(lambda: get_pod_nodes(cluster.server) == ["old"])


async def start_drift(cluster):
    await start_pod(cluster)
    cluster.set_conditions(kinds.NODE_CLAIMS.ref("old"), "Drifted")
    await cluster.start()
    await cluster.until(lambda: len(cluster.get_names(kinds.NODES)) == 2)
    publish(cluster.server, cluster.created[0]["metadata"]["name"], 1)
    return cluster.created[0]


@pytest.mark.slow
@with_cluster(BESIDE)
async def test_beside_karpenter_the_drain_waits_for_the_devices(cluster):
    claim = await start_drift(cluster)
    await cluster.run_for(630)
    assert (cluster.phases(), get_pod_nodes(cluster.server)) == (["Launching"], ["old"])

    publish(cluster.server, claim["metadata"]["name"], 0)
    await cluster.until(lambda: cluster.phases() == ["Succeeded"], 600)

    assert get_pod_nodes(cluster.server) == [claim["metadata"]["name"]]
    assert claim["metadata"]["annotations"][names.REQUESTED_DRA_DRIVERS] == DRIVER
    assert DRIVER not in str(claim["spec"])


@pytest.mark.slow
@with_cluster(BESIDE)
async def test_the_drain_starts_if_the_replacement_has_a_device_plugin_in_place_of_dra(cluster):
    server, gpu = cluster.server, {"example.com/gpu": "1"}
    await start_pod(cluster)  # The first claim starts the simulated driver.
    server.delete(kinds.DEPLOYMENTS.ref("web", "default"))
    server.patch(kinds.DEVICE_CLASSES.ref(DRIVER), {"spec": {"extendedResourceName": min(gpu)}})
    await cluster.run_for(60)
    cluster.deploy("gpu", containers=[{"name": "c", "image": "c", "resources": {"limits": gpu}}])
    await cluster.until(lambda: get_pod_nodes(server) == ["old"])
    cluster.set_conditions(kinds.NODE_CLAIMS.ref("old"), "Drifted")
    await cluster.start()
    await cluster.until(lambda: len(cluster.get_names(kinds.NODES)) == 2)
    new = cluster.created[0]["metadata"]["name"]
    publish(server, new, 1)
    await cluster.run_for(60)

    server.patch(kinds.NODES.ref(new), {"status": {"allocatable": gpu}}, subresource="status")
    await cluster.until(lambda: cluster.phases() == ["Succeeded"], 300)

    assert get_pod_nodes(server) == [new]


@pytest.mark.slow
@with_cluster(BESIDE)
async def test_a_command_with_the_resource_names_of_release_0_3_finishes(cluster):
    name = (await start_drift(cluster))["metadata"]["name"]
    [command] = cluster.get_all(kinds.DISRUPTIONS)
    await cluster.process.kill()
    ref, replacements = (
        kinds.DISRUPTIONS.ref(command["metadata"]["name"]),
        command["spec"]["replacements"],
    )
    replacements[0]["requests"][f"{DRIVER}/dra-1a2b3c4d"] = "1"
    cluster.server.patch(ref, {"spec": {"replacements": replacements}})
    await cluster.start()
    await cluster.run_for(120)
    assert get_pod_nodes(cluster.server) == ["old"]

    publish(cluster.server, name, 0)
    await cluster.until(lambda: cluster.phases() == ["Succeeded"], 600)

    assert get_pod_nodes(cluster.server) == [name]


@pytest.mark.slow
@with_cluster(BESIDE)
async def test_a_failing_selector_keeps_a_drifted_node_and_one_event_gives_its_deadline(cluster):
    await start_pod(cluster)
    failing = selectors(f"device.attributes['{DRIVER}'].profile == '1g.5gb'")
    cluster.server.patch(kinds.DEVICE_CLASSES.ref(DRIVER), {"spec": failing})
    cluster.set_conditions(kinds.NODE_CLAIMS.ref("old"), "Drifted")

    await cluster.start()
    await cluster.run_for(600)

    events = [e for e in cluster.get_all(kinds.EVENTS) if "no such key: profile" in e["message"]]
    assert [e["reason"] for e in events].count("WaitDeadlineSet") == 1
    assert (cluster.created, get_pod_nodes(cluster.server)) == ([], ["old"])


@pytest.mark.slow
@with_cluster(BESIDE)
async def test_a_replacement_whose_pool_stays_incomplete_fails_its_command(cluster):
    await start_drift(cluster)

    await cluster.until(lambda: cluster.phases()[0] != "Launching", 1300)

    assert get_pod_nodes(cluster.server) == ["old"]
    assert "a complete ResourceSlice pool with enough" in str(cluster.get_all(kinds.DISRUPTIONS))


@pytest.mark.slow
@with_cluster(BESIDE)
async def test_a_node_without_its_slices_is_replaced_once_the_new_one_has_devices(cluster):
    await start_pod(cluster)
    cluster.server.delete(kinds.RESOURCE_SLICES.ref("old-1"))
    cluster.annotate(kinds.NODES.ref("old"), {names.REPLACE: "true"})
    await cluster.start()
    await cluster.until(lambda: len(cluster.get_names(kinds.NODES)) == 2)
    new = cluster.created[0]["metadata"]["name"]
    publish(cluster.server, new, 1)
    await cluster.run_for(300)
    assert (cluster.phases(), get_pod_nodes(cluster.server)) == (["Launching"], ["old"])

    publish(cluster.server, new, 0)
    await cluster.until(lambda: cluster.phases() == ["Succeeded"], 600)

    assert get_pod_nodes(cluster.server) == [new]


@pytest.mark.slow
@with_cluster(STANDALONE, delays=SimDelays())
async def test_standalone_replaces_a_node_whose_claim_is_not_simulated_when_its_wait_ends(cluster):
    server = cluster.server
    cluster.add_pool("gpu", disruption={"consolidateAfter": "Never"})
    cluster.deploy("first")
    await cluster.start(unmoor__maxWait="5m")
    await cluster.run_for(180)
    (old,) = get_pod_nodes(server)
    spec = claim_template()["spec"]["spec"]
    spec["devices"]["constraints"] = [{"matchAttribute": f"{DRIVER}/index"}]
    install_driver(server, old, spec)
    pod = fixtures.pod_template("gpu", {}, resourceClaims=POD_CLAIMS)
    server.create(*fixtures.workload(kinds.DEPLOYMENTS, "gpu", "default", pod))
    await cluster.run_for(30)
    edit = {"spec": {"template": {"metadata": {"labels": {"edition": "2"}}}}}
    server.patch(kinds.NODE_POOLS.ref("gpu"), edit)

    await cluster.run_for(290)
    assert len(server.list(kinds.NODES).items) == 1
    await cluster.run_for(400)

    (new,) = (node["metadata"]["name"] for node in server.list(kinds.NODES).items)
    assert new != old
    assert get_pod_nodes(server) == [new, new]


@pytest.mark.slow
@with_cluster(STANDALONE, delays=SimDelays())
async def test_standalone_launches_one_node_for_a_pending_pod_and_waits_for_its_devices(cluster):
    server = cluster.server
    cluster.add_pool("gpu", disruption={"consolidateAfter": "Never"})
    cluster.deploy("first")
    await cluster.start()
    await cluster.run_for(180)
    install_driver(server, *get_pod_nodes(server))
    pod = fixtures.pod_template("gpu", {}, resourceClaims=POD_CLAIMS)
    server.create(*fixtures.workload(kinds.DEPLOYMENTS, "gpu", "default", pod, replicas=2))

    await cluster.until(lambda: len(cluster.get_all(kinds.NODES)) == 2)
    [new] = set(cluster.get_names(kinds.NODES)) - set(get_pod_nodes(server))
    publish(server, new, 1)
    await cluster.run_for(600)
    assert get_pod_nodes(server).count(None) == 1
    publish(server, new, 0)
    await cluster.run_for(120)
    assert None not in get_pod_nodes(server)
    assert len(server.list(kinds.NODE_CLAIMS).items) == 2


@pytest.mark.slow
@with_cluster(BESIDE)
async def test_beside_karpenter_a_pending_pod_gets_the_replacement_of_an_empty_node(cluster):
    cluster.add_pool()
    cluster.add_node("old")
    install_driver(cluster.server, "old")
    request = {"metadata": {"annotations": {names.REPLACE: "true"}}}
    failed = {"spec": {"taints": [{"key": "gpu-failed", "effect": "NoSchedule"}]}}
    cluster.server.patch(kinds.NODES.ref("old"), request | failed)
    cluster.deploy(resourceClaims=POD_CLAIMS)
    await cluster.run_for(30)

    await cluster.start()
    await cluster.until(lambda: cluster.phases() == ["Succeeded"], 900)

    [claim] = cluster.created
    assert get_pod_nodes(cluster.server) == [claim["metadata"]["name"]]
