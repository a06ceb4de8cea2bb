"""Zone outages and nodes that recover during a command, beside Karpenter, in virtual time."""

import pytest

from tests.support.e2e.karpenter import requirement
from tests.support.lifecycle.beside import release
from tests.support.sim.simulated_cluster import BESIDE, POOL, with_cluster
from unmoor.model import names
from unmoor.model.kinds import DEPLOYMENTS, DISRUPTIONS, NODE_CLAIMS, NODES, PODS
from unmoor.policy.soft_taints.ranks import read_ranks
from unmoor.sim.node.kubelet import STOP_SECONDS

ZONES = ("zone-a", "zone-b", "zone-c")
PATIENT = {"key": names.UNREACHABLE, "operator": "Exists", "effect": "NoExecute"}
DOWN_S = 480.0


async def build(cluster, nodes, *, budget="1"):
    """Give each node a pod that waits for it, and that would fit on a node of a quarter its size.

    A node's name starts with the letter of its zone.
    """
    cluster.karpenter.offer_zones(*ZONES)
    cluster.add_pool(disruption={"consolidateAfter": "Never", "budgets": [{"nodes": budget}]})
    for name in nodes:
        cluster.karpenter.launch_labels = {names.ZONE: f"zone-{name[0]}"}
        cluster.add_node(name)
    cluster.karpenter.launch_labels = {}
    apart = {"labelSelector": {"matchLabels": {"app": "web"}}, "topologyKey": names.HOSTNAME}
    cluster.deploy(
        replicas=len(nodes),
        tolerations=[PATIENT],
        affinity={"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [apart]}},
        terminationGracePeriodSeconds=200,
    )
    await cluster.run_for(60)
    assert set(get_pods(cluster)) == set(nodes)


def get_pods(cluster):
    """Return the name of the running pod on each node."""
    running = (p for p in cluster.get_all(PODS) if "deletionTimestamp" not in p["metadata"])
    return {pod["spec"].get("nodeName"): pod["metadata"]["name"] for pod in running}


def stop(cluster, nodes, for_s=DOWN_S):
    for name in nodes:
        cluster.env.kubelets.crash(name, for_s)


def drift(cluster, nodes):
    for name in nodes:
        cluster.set_conditions(NODE_CLAIMS.ref(name), "Drifted")


def get_down_zones(cluster):
    zones = set()
    for sample in (s for s in cluster.metrics if s.name == "zone_down"):
        zones = zones | {sample.labels["zone"]} if sample.value else set()
    return zones


def get_claim_zone(cluster, claim):
    labels = cluster.server.get(NODE_CLAIMS.ref(claim["metadata"]["name"]))["metadata"]["labels"]
    return labels[names.ZONE]


def count_drained(cluster, before):
    return len(before.items() - get_pods(cluster).items())


def allow_consolidation(cluster):
    cluster.server.patch(POOL, {"spec": {"disruption": {"consolidateAfter": "0s"}}})


@pytest.mark.slow
@with_cluster(BESIDE)
async def test_an_outage_ends_without_a_drain_and_consolidation_then_resumes(cluster):
    await build(cluster, [f"{zone}{n}" for zone in "abc" for n in range(3)])
    before = get_pods(cluster)
    stop(cluster, ["a0", "a1", "a2"])
    await cluster.run_for(60)
    allow_consolidation(cluster)
    cluster.karpenter.launches = False
    await cluster.start()

    await cluster.run_for(DOWN_S - 60)
    during = get_down_zones(cluster)
    cluster.karpenter.launches = True
    await cluster.run_for(240)

    assert count_drained(cluster, before) == 0
    assert (cluster.phases(), cluster.created, during) == ([], [], {"zone-a"})
    assert "zone zone-a is down, with 3 of its 3 nodes" in cluster.events("DeprovisioningHeld")
    await cluster.until(lambda: "Succeeded" in cluster.phases())
    assert get_down_zones(cluster) == set()
    assert {len(c["spec"]["nodes"]) for c in cluster.get_all(DISRUPTIONS)} == {1}


@with_cluster(BESIDE)
async def test_an_outage_elsewhere_cancels_a_consolidation_that_is_launching(cluster):
    await build(cluster, ["b0", "b1", "c0"], budget="100%")
    for name in ("b0", "b1"):
        cluster.annotate(NODES.ref(name), {names.DO_NOT_DISRUPT: "true"})
    allow_consolidation(cluster)
    cluster.karpenter.launches = False
    await cluster.start(timing__karpenterLaunchTimeout="5m")
    await cluster.until(lambda: cluster.created)

    stop(cluster, ["b0", "b1"])
    await cluster.run_for(90)

    assert (cluster.phases(), cluster.tainted()) == (["Cancelled"], [])
    assert "keeps node c0: zone zone-b is down" in cluster.events("DeprovisioningCancelled")
    assert cluster.get_names(NODE_CLAIMS) == ["b0", "b1", "c0"]


@with_cluster(BESIDE)
async def test_drift_plans_again_when_the_zone_of_its_replacement_goes_down(cluster):
    await build(cluster, ["a0", "a1", "b0", "b1"], budget="100%")
    drift(cluster, ["b0"])
    cluster.karpenter.launches = False
    await cluster.start(timing__karpenterLaunchTimeout="5m")
    await cluster.until(lambda: cluster.created)

    stop(cluster, ["a0", "a1"])
    await cluster.until(lambda: len(cluster.created) == 2, 90)
    cluster.karpenter.launches = True
    await cluster.until(lambda: "Deleting" in cluster.phases(), 60)

    assert get_claim_zone(cluster, cluster.created[-1]) != "zone-a"
    assert cluster.events("ReplacementFailed") == ""


@pytest.mark.parametrize(("zones", "expected"), [(ZONES, "zone-b"), (ZONES[:1], "zone-a")])
@with_cluster(BESIDE)
async def test_repair_avoids_a_zone_that_is_down_but_does_not_wait_for_it(cluster, zones, expected):
    await build(cluster, ["a0", "a1", "a2"])
    template = cluster.server.get(POOL)["spec"]["template"]
    template["spec"]["requirements"].append(requirement(names.ZONE, *zones))
    cluster.server.patch(POOL, {"spec": {"template": template}})
    stop(cluster, ["a0", "a1"])
    await cluster.run_for(60)
    cluster.annotate(NODES.ref("a2"), {names.REPLACE: "true"})

    await cluster.start()
    await cluster.until(lambda: cluster.phases() == ["Deleting"], 60)

    assert get_down_zones(cluster) == {"zone-a"}
    assert [get_claim_zone(cluster, claim) for claim in cluster.created] == [expected]


async def take_dead_nodes(cluster, down_s):
    """Let one wave take two dead nodes under a budget of one. Their zones are not down."""
    await build(cluster, ["a0", "b0", "c0", "c1"])
    # The workload's floor would keep the healthy nodes, and here only the budget may do that.
    cluster.annotate(DEPLOYMENTS.ref("web", "default"), {names.WORKLOAD_PROTECTION: "false"})
    before = get_pods(cluster)
    stop(cluster, ["a0", "b0"], down_s)
    await cluster.run_for(400)
    allow_consolidation(cluster)
    cluster.karpenter.launches = False
    await cluster.start(timing__karpenterLaunchTimeout="5m", unmoor__softTaints="true")
    await cluster.until(lambda: cluster.phases() == ["Launching"])
    assert cluster.tainted() == ["a0", "b0"]
    return before


@with_cluster(BESIDE)
async def test_nodes_that_recover_while_replacements_launch_count_again(cluster):
    before = await take_dead_nodes(cluster, DOWN_S)
    await cluster.run_for(90)

    cluster.karpenter.launches = True
    await cluster.until(lambda: count_drained(cluster, before))
    await cluster.run_for(1)

    assert count_drained(cluster, before) == 1
    assert "keeps node b0: disruption budget 1" in cluster.events("DeprovisioningCancelled")


@pytest.mark.parametrize("has_announced", [False, True])
@with_cluster(BESIDE)
async def test_nodes_that_recover_after_the_last_validation_count_again(cluster, has_announced):
    before = await take_dead_nodes(cluster, DOWN_S)
    await cluster.until(lambda: len(cluster.last_command.status.launched) == 2)
    await cluster.process.kill()
    cluster.karpenter.launches = True
    status = {"phase": "Deleting", "phaseSince": cluster.now()}
    [command] = cluster.get_names(DISRUPTIONS)
    cluster.server.patch(DISRUPTIONS.ref(command), {"status": status}, subresource="status")
    for name in ["a0", "b0"] * has_announced:
        taints = cluster.server.get(NODES.ref(name))["spec"]["taints"]
        signal = {
            "key": names.TO_BE_DELETED,
            "value": names.DRAIN_SIGNAL_VALUE,
            "effect": "NoSchedule",
        }
        cluster.server.patch(NODES.ref(name), {"spec": {"taints": [*taints, signal]}})
    for pod in before.values():
        cluster.annotate(PODS.ref(pod, "default"), {STOP_SECONDS: "100"})
    await cluster.run_for(90)

    cluster.process = None
    await cluster.start()
    await cluster.run_for(30)

    assert count_drained(cluster, before) == 1
    assert cluster.tainted() == ["a0"]


@with_cluster(BESIDE)
async def test_ready_replacements_wait_for_a_deleted_node_that_uses_the_budget(cluster):
    await build(cluster, ["a0", "b0"])
    before = get_pods(cluster)
    drift(cluster, ["a0"])
    cluster.karpenter.launches = cluster.karpenter.terminates = False
    await cluster.start(timing__karpenterLaunchTimeout="5m")
    await cluster.until(lambda: cluster.created)

    cluster.add_node("spare")
    cluster.server.delete(NODE_CLAIMS.ref("spare"))
    cluster.karpenter.launches = True
    await cluster.run_for(60)
    assert (cluster.phases(), count_drained(cluster, before)) == (["Launching"], 0)

    cluster.karpenter.terminates = True
    await cluster.until(lambda: cluster.phases() == ["Deleting"], 30)
    assert len(cluster.created) == 1


@with_cluster(BESIDE)
async def test_soft_taints_are_lifted_during_an_outage(cluster):
    await build(cluster, ["a0", "a1", "b0"], budget="100%")
    cluster.add_node("spare", "small")
    disruption = {"consolidationPolicy": "WhenEmpty", "consolidateAfter": "2h"}
    cluster.server.patch(POOL, {"spec": {"disruption": disruption}})
    cluster.server.patch(NODES.ref("spare"), {"metadata": {"labels": {names.ZONE: "zone-c"}}})
    await cluster.start(unmoor__softTaints="true")
    await cluster.until(lambda: "spare" in read_ranks(cluster.env.ctx.store))

    stop(cluster, ["a0", "a1"], 120)
    await cluster.until(lambda: not read_ranks(cluster.env.ctx.store), 90)

    assert get_down_zones(cluster) == {"zone-a"}
    await cluster.until(lambda: "spare" in read_ranks(cluster.env.ctx.store), 600)
    assert get_down_zones(cluster) == set()


@with_cluster(BESIDE)
async def test_an_observer_withdraws_its_consolidation_and_reports_the_outage(cluster):
    await build(cluster, ["a0", "a1", "b0", "c0"], budget="100%")
    allow_consolidation(cluster)
    release(cluster)
    await cluster.start(is_observing=True)
    await cluster.until(lambda: cluster.phases() == ["Observed"])

    stop(cluster, ["a0", "a1"])
    await cluster.run_for(120)

    [command] = cluster.get_all(DISRUPTIONS)
    assert command["status"]["outcome"] == "Withdrawn"
    assert "zone zone-a is down" in command["status"]["message"]
    assert "zone zone-a is down" in cluster.events("DeprovisioningHeld")
    assert get_down_zones(cluster) == {"zone-a"}
