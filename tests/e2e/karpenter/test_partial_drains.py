"""A partial drain that the search finds, on the real scheduler and beside real Karpenter.

Each of four nodes has about four cores, and all but the first have a pod that is costly to restart.
The large pod on the first fits on the second once a pod of "web" has moved from there to the third.
"""

import pytest

from tests.support.e2e.beside import get_phase, get_signals
from tests.support.e2e.karpenter import deployment, node_claim, node_pool, requirement
from unmoor.model import names

pytestmark = pytest.mark.timeout(900)

TYPE = "m5.xlarge"
SETTINGS = {"timing.karpenterNominationTTL": "1ms"}


def create_fleet(beside, pool):
    """Stop unmoor, and fill an adopted pool. Return its NodeClaims and the names of their nodes."""
    karpenter, kubectl = beside.karpenter, beside.plane.kubectl
    beside.kill()
    beside.configure(SETTINGS)
    disruption = {"budgets": [{"nodes": "2"}]}
    stored = karpenter.create_pool(node_pool(pool, types=[TYPE], disruption=disruption))
    beside.cli("adopt", f"nodepool/{pool}")
    claims = [node_claim(f"{pool}-{number}", stored, TYPE) for number in range(4)]
    for claim in claims:
        claim["spec"]["requirements"].append(requirement(names.ZONE, "us-east-1a"))
    beside.plane.create(*claims)
    karpenter.wait_until_initialized(pool)
    claims = karpenter.claims(pool)
    nodes = [claim["status"]["nodeName"] for claim in claims]
    kubectl("cordon", *nodes)
    for number, cpu in enumerate(("2500m", "1200m", "2500m", "2500m")):
        workload = deployment(f"{pool}-{number or 'big'}", pool=pool, cpu=cpu)
        if number:
            workload["spec"]["template"]["metadata"]["annotations"] = {names.RESTART_COST: "100"}
        kubectl("uncordon", nodes[number])
        karpenter.deploy(workload)
        kubectl("cordon", nodes[number])
    kubectl("uncordon", nodes[3])
    web = deployment(f"{pool}-web", pool=pool)
    # By default, a rolling update of two replicas keeps both, so neither could leave to make room.
    web["spec"]["strategy"] = {"rollingUpdate": {"maxUnavailable": 1}}
    karpenter.deploy(web)
    kubectl("uncordon", nodes[1])
    kubectl("scale", f"deployment/{pool}-web", "--replicas=2")
    karpenter.wait(f"deployment/{pool}-web", "--for=jsonpath={.status.readyReplicas}=2")
    kubectl("uncordon", *nodes)
    selector = f"--selector={names.NODE_POOL}={pool}"
    karpenter.wait("nodeclaims", selector, "--for=condition=Consolidatable")
    return claims, nodes


def list_hosts(beside, app):
    pods = beside.plane.get("pods", f"--selector=app={app}")["items"]
    return {pod["spec"].get("nodeName") for pod in pods}


def list_hard_taints(node):
    return [t["key"] for t in node["spec"].get("taints", ()) if t["effect"] == "NoSchedule"]


def assert_room_was_made(beside, pool, claims, nodes):
    command = beside.wait_for_phase(claims, "Succeeded")
    beside.wait_until_clean(pool)
    [drain] = command["spec"]["partialDrains"]
    assert drain["node"]["name"] == nodes[1]
    assert [get_phase(c) for c in beside.commands(claims)] == ["Succeeded"]
    assert list_hosts(beside, f"{pool}-big") == {nodes[1]}
    assert list_hosts(beside, f"{pool}-web") == set(nodes[2:])
    assert [list_hard_taints(node) for node in beside.nodes(pool)] == [[]] * 3
    assert beside.count_evictions(f"{pool}-") == 2
    assert beside.count_karpenters_claims(pool) == 0
    return drain


def test_a_small_pod_makes_room_for_a_large_one(beside):
    claims, nodes = create_fleet(beside, "room")

    beside.start()

    [pod] = assert_room_was_made(beside, "room", claims, nodes)["pods"]
    event = beside.wait_for_event(pod.removeprefix("default/"), "Evicted", "to make room for")
    assert "default/room-big-" in event
    assert "saves 0.192 USD/h" in event


def test_it_goes_on_after_kill_9_between_the_two_drains(beside):
    claims, nodes = create_fleet(beside, "killed")
    # Without a scheduler the replacement pod stays unbound, so the partial drain cannot end.
    beside.plane.stop_component("kube-scheduler")
    try:
        beside.start()
        beside.until("the first eviction", lambda: beside.count_evictions("killed-web"))
        beside.kill()
    finally:
        beside.plane.start_component("kube-scheduler")
    beside.until("the move", lambda: list_hosts(beside, "killed-web") == set(nodes[2:]))
    node = beside.plane.get("node", nodes[1])
    assert list_hard_taints(node) == [names.MAKING_ROOM]
    assert not node["spec"].get("unschedulable")
    assert get_signals(node) == (False, False)
    assert list_hosts(beside, "killed-big") == {nodes[0]}

    beside.start()

    assert_room_was_made(beside, "killed", claims, nodes)
