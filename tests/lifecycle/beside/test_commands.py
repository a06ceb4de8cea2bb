"""Commands beside Karpenter, from the decision to the end, in virtual time."""

from datetime import datetime, timedelta

import pytest

from tests.support.app.kubectl_dumps import encode_list
from tests.support.e2e.karpenter import requirement
from tests.support.lifecycle.beside import (
    OLD,
    add_oversized,
    expect_cancelled,
    get_requirements,
    get_template,
    reach,
    release,
    untaint,
)
from tests.support.sim.simulated_cluster import (
    BESIDE,
    LONG_DRAINS,
    POOL,
    SimulatedCluster,
    with_cluster,
)
from tests.support.sim.stand_in import HASHES, LEASE, ZONE
from unmoor.analysis.diagnosis.disruption import explain_disruption
from unmoor.app.observability.log_messages import format_verdict
from unmoor.model import kinds, names
from unmoor.model.kinds import DISRUPTIONS, NODE_CLAIMS, NODES, PODS
from unmoor.runtime.ports import DeleteOptions
from unmoor.sim import fixtures
from unmoor.sim.virtual_time import run
from unmoor.snapshot.loader import from_files

PERIOD = timedelta(minutes=10)


@with_cluster(BESIDE)
async def test_the_claim_is_deleted_only_after_the_evicted_pod_is_gone(cluster):
    add_oversized(cluster)
    await reach(cluster, "Deleting")
    await cluster.run_for(60)

    assert "unschedulable" not in cluster.server.get(NODES.ref("old"))["spec"]
    assert "deletionTimestamp" not in cluster.server.get(OLD)["metadata"]
    await cluster.until(lambda: cluster.phases() == ["Succeeded"])
    [claim] = cluster.get_all(NODE_CLAIMS)
    assert claim["metadata"]["labels"][names.INSTANCE_TYPE] == "small"


@with_cluster(BESIDE)
async def test_a_slow_termination_is_not_reported_as_an_early_deletion(cluster):
    add_oversized(cluster)
    cluster.karpenter.terminates = False
    await reach(cluster, "Deleting")
    await cluster.until(lambda: "deletionTimestamp" in cluster.server.get(OLD)["metadata"])

    cluster.server.patch(NODES.ref("old"), {"metadata": {"finalizers": ["example.com/keep"]}})
    cluster.server.delete(NODES.ref("old"))
    cluster.set_conditions(OLD, "InstanceTerminating")

    await cluster.until(lambda: cluster.phases() == ["Succeeded"])
    await cluster.run_for(5)
    assert cluster.events("DeletedBeforeDrain") == ""


@with_cluster(BESIDE)
async def test_a_replacement_carries_the_pools_template_and_karpenters_hash(cluster):
    def edit(pool):
        get_template(pool)["metadata"]["annotations"] = {"example.com/owner": "shop"}
        get_template(pool)["spec"] |= {"expireAfter": "100h", "terminationGracePeriod": "1h"}
        get_template(pool)["spec"]["requirements"] = [
            requirement(names.INSTANCE_TYPE, "small", "medium", "large") | {"minValues": 2},
            requirement("example.com/team", "b", "a"),
            requirement("karpenter.azure.com/sku-family", "D"),
            {"key": "example.com/tier", "operator": "Gte", "values": ["0"]},
            {"key": "example.com/tier", "operator": "Lte", "values": ["4"]},
        ]

    cluster.add_pool(edit=edit)
    cluster.karpenter.launch_labels = {"karpenter.azure.com/sku-family": "D"}
    for name, kind in (("old", "large"), ("a", "small"), ("b", "medium")):
        cluster.add_node(name, kind)  # Only nodes show which types are of that family.
    for name in ("a", "b"):
        cluster.server.patch(NODES.ref(name), {"spec": {"unschedulable": True}})
        cluster.annotate(NODES.ref(name), {names.PAUSED: "true"})
    cluster.deploy()
    await cluster.start()
    await cluster.until(lambda: cluster.created)

    [claim], pool = cluster.created, cluster.server.get(POOL)
    meta, found = claim["metadata"], get_requirements(claim)
    assert meta["labels"] == get_template(pool)["metadata"]["labels"] | {
        names.NODE_POOL: "default",
        "karpenter.kwok.sh/kwoknodeclass": "default",
        "example.com/team": "a",
        "example.com/tier": "0",
    }
    assert (HASHES | {"example.com/owner": "shop"}).items() <= meta["annotations"].items()
    assert meta["annotations"][names.REPLACEMENT_FOR] == cluster.get_names(kinds.DISRUPTIONS)[0]
    assert names.MANAGED_BY not in meta["annotations"]
    assert "finalizers" not in meta
    assert [owner["uid"] for owner in meta["ownerReferences"]] == [pool["metadata"]["uid"]]
    for field in ("nodeClassRef", "expireAfter", "terminationGracePeriod"):
        assert claim["spec"][field] == get_template(pool)["spec"][field]
    assert found[names.CAPACITY_TYPE, "In"]["values"] == [names.SPOT]
    assert found[names.ZONE, "In"]["values"] == [ZONE]
    assert found[names.INSTANCE_TYPE, "In"]["values"] == ["large", "medium", "small"]
    assert found[names.INSTANCE_TYPE, "In"]["minValues"] == 2
    assert found["karpenter.azure.com/sku-family", "In"]["values"] == ["D"]
    assert not {"Gte", "Lte"} & {operator for _, operator in found}, "older CRDs lack them"


def stop_karpenter(cluster):
    cluster.karpenter.is_up = False


def delete_pool(cluster):
    cluster.server.delete(POOL, DeleteOptions(propagation="Orphan"))


def protect(cluster):
    cluster.annotate(NODES.ref("old"), {names.DO_NOT_DISRUPT: "true"})


@pytest.mark.parametrize("phase", ["Pending", "Launching", "Deleting"])
@pytest.mark.parametrize(
    ("fault", "message"),
    [
        (stop_karpenter, "check that Karpenter is running"),
        (release, "NodePool default is not handed over any more"),
        (delete_pool, "NodePool default was deleted"),
        (untaint, "a user uncordoned old"),
    ],
)
@with_cluster(BESIDE)
async def test_a_command_is_cancelled_in_every_phase(cluster, phase, fault, message):
    add_oversized(cluster)
    await reach(cluster, phase)

    fault(cluster)

    await expect_cancelled(cluster, "DeprovisioningCancelled", message)


def remove_zero_budget(cluster):
    cluster.server.patch(POOL, {"spec": {"disruption": {"budgets": [{"nodes": "100%"}]}}})


@pytest.mark.parametrize("phase", ["Pending", "Launching", "Deleting"])
@pytest.mark.parametrize(("change", "warns"), [(release, False), (remove_zero_budget, True)])
@with_cluster(BESIDE)
async def test_a_release_logs_no_warning_but_a_reverted_budget_does(cluster, phase, change, warns):
    add_oversized(cluster)
    await reach(cluster, phase)
    cluster.verdicts.clear()

    change(cluster)

    await expect_cancelled(cluster, "DeprovisioningCancelled", "is not handed over any more")
    await cluster.run_for(60)
    warnings = [v.message for v in cluster.verdicts if format_verdict(v)[1] == "needs attention"]
    assert bool(warnings) is warns, warnings


@with_cluster(BESIDE)
async def test_a_node_that_becomes_protected_during_the_drain_stays(cluster):
    add_oversized(cluster)
    await reach(cluster, "Deleting")

    protect(cluster)

    await expect_cancelled(cluster, "DeprovisioningCancelled", names.DO_NOT_DISRUPT)


@pytest.mark.parametrize(
    ("phase", "reason"),
    [("Launching", "ReplacementFailed"), ("Deleting", "DeprovisioningCancelled")],
)
@with_cluster(BESIDE)
async def test_karpenter_deletes_the_replacement(cluster, phase, reason):
    add_oversized(cluster)
    await reach(cluster, phase)

    cluster.server.delete(NODE_CLAIMS.ref(cluster.created[0]["metadata"]["name"]))

    await expect_cancelled(cluster, reason, "was deleted")


@with_cluster(BESIDE)
async def test_a_lost_replacement_is_named_and_not_the_budget_that_it_consumes(cluster):
    add_oversized(cluster, disruption={"budgets": [{"nodes": "10%"}]})
    await reach(cluster, "Launching")
    await cluster.process.kill()
    cluster.karpenter.launches = True
    await cluster.until(lambda: len(cluster.get_all(NODES)) == 2)
    # The interruption arrives after the last validation, and before the drain begins.
    [command], [new] = cluster.get_names(DISRUPTIONS), cluster.created
    cluster.server.patch(
        DISRUPTIONS.ref(command), {"status": {"phase": "Deleting"}}, subresource="status"
    )
    cluster.karpenter.terminates, cluster.process = False, None
    cluster.server.delete(NODE_CLAIMS.ref(new["metadata"]["name"]))
    await cluster.start()
    await cluster.until(lambda: "Cancelled" in cluster.phases())

    status = cluster.server.get(DISRUPTIONS.ref(command))["status"]
    assert f"replacement {new['metadata']['name']} was deleted" in status["message"]
    assert "budget" not in str(status)


@with_cluster(BESIDE)
async def test_an_edit_of_the_pool_drifts_the_replacement(cluster):
    add_oversized(cluster)
    await reach(cluster, "Launching")

    cluster.set_conditions(NODE_CLAIMS.ref(cluster.created[0]["metadata"]["name"]), "Drifted")

    await expect_cancelled(cluster, "ReplacementFailed", "it drifted before it was ready")


@pytest.mark.parametrize("is_edited", [True, False])
@with_cluster(BESIDE)
async def test_a_second_edit_during_a_launch_is_not_a_failure(cluster, is_edited):
    add_oversized(cluster, disruption={"consolidateAfter": "Never"})
    cluster.set_conditions(OLD, "Drifted")
    cluster.karpenter.launches = False
    await cluster.start(timing__replacementBackoff="30m")
    await cluster.until(lambda: cluster.created)

    if is_edited:
        cluster.server.patch(POOL, {"spec": {"template": {"metadata": {"labels": {"v": "3"}}}}})
    cluster.set_conditions(NODE_CLAIMS.ref(cluster.created[0]["metadata"]["name"]), "Drifted")
    await cluster.run_for(25)

    assert len(cluster.created) == 1 + is_edited
    assert bool(cluster.events("ReplacementFailed")) != is_edited
    messages = [command["status"].get("message", "") for command in cluster.get_all(DISRUPTIONS)]
    assert any("has changed again" in message for message in messages) == is_edited


@pytest.mark.parametrize("has_canary", ["true", "false"])
@pytest.mark.parametrize("is_edited", [True, False])
@with_cluster(BESIDE)
async def test_a_drifted_replacement_is_replaced_only_after_an_edit(cluster, is_edited, has_canary):
    add_oversized(cluster, disruption={"consolidateAfter": "Never"})
    cluster.set_conditions(OLD, "Drifted")
    await cluster.start(unmoor__driftCanary=has_canary, unmoor__driftBakeTime="0s")
    await cluster.until(lambda: cluster.phases() == ["Succeeded"])

    if is_edited:
        cluster.annotate(POOL, {names.KARPENTER_POOL_HASH: "2"})
    cluster.set_conditions(NODE_CLAIMS.ref(cluster.created[0]["metadata"]["name"]), "Drifted")
    await cluster.run_for(90)

    assert len(cluster.created) == 1 + is_edited
    assert ("in the same way" in cluster.events("DeprovisioningBlocked")) != is_edited


@with_cluster(BESIDE)
async def test_no_canary_starts_before_karpenter_has_had_time_to_hash_an_edit(cluster):
    add_oversized(cluster, disruption={"consolidateAfter": "Never"})
    await cluster.start(timing__nodePoolHashDelay="60s")
    await cluster.run_for(90)

    cluster.server.patch(POOL, {"spec": {"template": {"metadata": {"labels": {"version": "2"}}}}})
    cluster.set_conditions(OLD, "Drifted")
    await cluster.run_for(50)

    assert cluster.phases() == []
    await cluster.until(cluster.phases)


@with_cluster(BESIDE)
async def test_no_claim_is_created_right_after_the_template_changes(cluster):
    add_oversized(cluster)
    await reach(cluster, "Pending")
    for version in range(20):
        template = {"metadata": {"labels": {"version": str(version)}}}
        cluster.server.patch(POOL, {"spec": {"template": template}})
        await cluster.run_for(2)

    assert (cluster.phases(), cluster.created) == (["Launching"], [])
    await cluster.until(lambda: cluster.created)
    assert cluster.created[0]["metadata"]["labels"]["version"] == "19"


@with_cluster(BESIDE)
async def test_an_unlaunched_claim_is_withdrawn_and_on_demand_is_tried_after_a_backoff(cluster):
    add_oversized(
        cluster,
        edit=lambda pool: get_template(pool)["spec"]["requirements"].pop(),
        disruption={"consolidateAfter": "Never"},
    )
    cluster.set_conditions(OLD, "Drifted")
    await reach(cluster, "Launching")

    await expect_cancelled(cluster, "ReplacementFailed", "did not launch it within 45s")
    await cluster.run_for(45)
    assert cluster.phases() == ["Cancelled"]

    await cluster.until(lambda: len(cluster.created) == 2)
    requested = [get_requirements(c)[names.CAPACITY_TYPE, "In"]["values"] for c in cluster.created]
    assert requested == [[names.SPOT], [names.ON_DEMAND]]


@with_cluster(BESIDE)
async def test_a_claim_launched_as_something_else_is_not_used(cluster):
    add_oversized(cluster)
    cluster.karpenter.launch_labels = {names.INSTANCE_TYPE: "large"}
    await cluster.start()

    await expect_cancelled(cluster, "ReplacementFailed", "=large, which was not requested")


@with_cluster(BESIDE)
async def test_a_restart_removes_what_a_deleted_command_left_behind(cluster):
    add_oversized(cluster)
    await reach(cluster, "Launching")
    await cluster.process.kill()
    cluster.karpenter.launches = True
    cluster.server.delete(kinds.DISRUPTIONS.ref(cluster.get_names(kinds.DISRUPTIONS)[0]))
    release(cluster)
    await cluster.until(lambda: len(cluster.get_all(NODES)) == 2)

    await cluster.start()

    await cluster.until(lambda: cluster.get_names(NODE_CLAIMS) == ["old"] and not cluster.tainted())


@pytest.mark.parametrize("phase", ["Pending", "Launching"])
@with_cluster(BESIDE)
async def test_karpenter_expires_the_node_meanwhile(cluster, phase):
    add_oversized(cluster)
    await reach(cluster, phase)
    cluster.karpenter.is_up = False

    cluster.server.delete(OLD)
    await cluster.run_for(6)
    cluster.karpenter.is_up = True

    await cluster.until(lambda: cluster.phases() in (["Succeeded"], ["Cancelled"]), 900)
    await cluster.run_for(5)
    assert "node old was deleted before" in cluster.events("DeletedBeforeDrain")
    assert cluster.get_all(NODE_CLAIMS) == []


@with_cluster(BESIDE)
async def test_an_unlaunched_claim_is_withdrawn_while_karpenter_drains_the_node(cluster):
    add_oversized(cluster)
    await reach(cluster, "Launching")
    cluster.server.patch(NODES.ref("old"), {"metadata": {"finalizers": ["example.com/drain"]}})

    cluster.server.delete(OLD)

    await cluster.until(lambda: cluster.phases() == ["Deleting"])
    await cluster.until(lambda: cluster.get_all(NODE_CLAIMS) == [], 60)
    assert "did not launch it within 45s" in cluster.events("DeprovisioningCancelled")


@with_cluster(BESIDE)
async def test_a_replica_on_a_node_that_karpenter_removes_does_not_count_as_staying(cluster):
    add_oversized(cluster, disruption={"consolidateAfter": "Never", "budgets": [{"nodes": "2"}]})
    cluster.add_node("karpenters")
    cluster.deploy("pair", replicas=2, cpu="5")
    await cluster.run_for(30)
    taints = [{"key": names.KARPENTER_DISRUPTED, "effect": "NoSchedule"}]
    cluster.server.patch(NODES.ref("karpenters"), {"spec": {"taints": taints}})
    cluster.set_conditions(OLD, "Drifted")
    await cluster.start(unmoor__lastReplicaWait="30s")

    await cluster.run_for(180)
    assert cluster.server.has(OLD)
    assert "keeps running until its replacement is ready" in cluster.events("Surging")

    cluster.server.patch(NODES.ref("karpenters"), {"spec": {"taints": None}})
    await cluster.until(lambda: not cluster.server.has(OLD))


@with_cluster(BESIDE)
async def test_a_pod_that_tolerates_every_taint_does_not_keep_its_node(cluster):
    cluster.add_pool()
    cluster.add_node("old")
    cluster.deploy(tolerations=[{"operator": "Exists"}])
    await cluster.start()

    await cluster.until(lambda: cluster.phases() == ["Succeeded"], 900)
    assert not cluster.server.has(OLD)


def lose_hash(pool):
    pool["metadata"]["annotations"] = {}


@pytest.mark.parametrize(
    ("pool", "reason", "message"),
    [
        ({"is_adopted": False}, "", ""),
        ({"replicas": 1}, "ReplacementsBlocked", "has spec.replicas"),
        ({"edit": lose_hash}, "ReplacementsBlocked", "supports the node class kind KWOKNodeClass"),
        ({"disruption": {"budgets": [{"nodes": "0"}]}}, "", ""),
        ({"disruption": {"consolidateAfter": "1h"}}, "", ""),
        ({"limits": {"cpu": "9"}}, "Unconsolidatable", "leaves no room for a replacement"),
        ({"limits": {"nodes": "1"}}, "Unconsolidatable", "leaves no room for a replacement"),
    ],
)
@with_cluster(BESIDE)
async def test_the_pool_is_left_alone(cluster, pool, reason, message):
    add_oversized(cluster, **pool)
    await cluster.start()
    await cluster.run_for(60)

    assert cluster.phases() == []
    assert message in cluster.events(reason)


@pytest.mark.parametrize("limits", [{"cpu": "9"}, {"nodes": "1"}])
@with_cluster(BESIDE)
async def test_a_pool_without_room_beside_the_old_node_gives_way_to_the_next(cluster, limits):
    add_oversized(cluster, limits=limits, weight=50)
    cluster.add_pool("other")
    await cluster.start()
    await cluster.until(lambda: cluster.created)

    assert cluster.created[0]["metadata"]["labels"][names.NODE_POOL] == "other"


@with_cluster(BESIDE)
async def test_only_types_that_fit_the_limits_beside_the_old_node_are_requested(cluster):
    add_oversized(cluster, limits={"cpu": "11"})
    await cluster.start()
    await cluster.until(lambda: cluster.created)

    assert get_requirements(cluster.created[0])[names.INSTANCE_TYPE, "In"]["values"] == ["small"]


@with_cluster(BESIDE)
async def test_no_pod_is_planned_onto_a_new_node_of_another_pool_or_one_not_ready(cluster):
    add_oversized(cluster)
    cluster.add_pool("karpenters", is_adopted=False, weight=100)
    cluster.set_conditions(POOL, "Ready", status="False")
    await cluster.start()
    await cluster.run_for(60)
    assert cluster.phases() == []
    assert "NodePool default is not Ready" in cluster.events("ReplacementsBlocked")

    cluster.set_conditions(POOL, "Ready")

    await cluster.until(lambda: cluster.created)
    assert cluster.created[0]["metadata"]["labels"][names.NODE_POOL] == "default"


@with_cluster(BESIDE)
async def test_without_a_lease_nothing_starts_until_the_setting_allows_it(cluster):
    add_oversized(cluster)
    await cluster.start()
    await cluster.run_for(1)
    cluster.server.delete(LEASE)
    await cluster.run_for(60)
    assert cluster.phases() == []
    assert "unmoor.requireKarpenterLease" in cluster.events("DeprovisioningHeld")

    await cluster.start(unmoor__requireKarpenterLease="false")

    await cluster.until(lambda: cluster.phases() == ["Succeeded"])


@with_cluster(BESIDE)
async def test_an_empty_node_goes_consolidate_after_karpenters_last_pod_event(cluster):
    cluster.add_pool(disruption={"consolidationPolicy": "WhenEmpty", "consolidateAfter": "2m"})
    cluster.add_node("old")
    await cluster.start()
    await cluster.run_for(60)
    event = {"lastPodEventTime": cluster.now()}
    cluster.server.patch(OLD, {"status": event}, subresource="status")
    await cluster.run_for(110)
    assert cluster.phases() == []

    await cluster.until(lambda: not cluster.server.has(OLD), 40)
    assert [c["spec"]["method"] for c in cluster.get_all(kinds.DISRUPTIONS)] == ["emptiness"]


@with_cluster(BESIDE)
async def test_a_node_is_replaced_ahead_of_its_expiry(cluster):
    cluster.add_pool()
    cluster.add_node("old", "small", expireAfter="10m")
    cluster.deploy()
    await cluster.start(unmoor__expirationLeadTime="2m")
    await cluster.run_for(470)
    assert cluster.phases() == []

    await cluster.until(lambda: cluster.phases() == ["Succeeded"], 120)
    [command] = cluster.get_all(kinds.DISRUPTIONS)
    assert command["spec"]["reason"].startswith("within 2m of expireAfter (10m)")


@with_cluster(BESIDE)
async def test_karpenters_own_disruptions_use_the_budget(cluster):
    cluster.add_pool(disruption={"budgets": [{"nodes": "1"}]})
    cluster.add_node("old")
    cluster.add_node("karpenters")
    taints = [{"key": names.KARPENTER_DISRUPTED, "effect": "NoSchedule"}]
    cluster.server.patch(NODES.ref("karpenters"), {"spec": {"taints": taints}})
    await cluster.start()
    await cluster.run_for(60)
    assert cluster.phases() == []

    cluster.server.delete(NODE_CLAIMS.ref("karpenters"))

    await cluster.until(lambda: not cluster.server.has(OLD))


@with_cluster(BESIDE)
async def test_observing_needs_neither_a_handover_nor_karpenter(cluster):
    add_oversized(cluster, is_adopted=False)
    cluster.karpenter.is_up = False
    await cluster.start(is_observing=True)
    await cluster.run_for(90)

    assert (cluster.phases(), cluster.tainted(), cluster.created) == (["Observed"], [], [])


@with_cluster(BESIDE)
async def test_observed_command_is_matched_when_karpenter_disrupts_its_node(cluster):
    add_oversized(cluster, is_adopted=False)
    await cluster.start(is_observing=True)
    await cluster.run_for(90)
    [command] = cluster.get_all(DISRUPTIONS)
    taints = [{"key": names.KARPENTER_DISRUPTED, "effect": "NoSchedule"}]
    node = NODES.ref(command["spec"]["nodes"][0]["name"])
    cluster.server.patch(node, {"spec": {"taints": taints}})
    await cluster.run_for(30)

    [status] = [command["status"] for command in cluster.get_all(DISRUPTIONS)]
    assert (status["phase"], status["outcome"]) == ("Observed", "Matched")
    assert "Karpenter removed" in status["message"]


@pytest.mark.parametrize(
    ("phase", "expected"),
    [("Pending", "cordoned"), ("Launching", "replacement"), ("Deleting", "default/web-")],
)
def test_a_report_explains_what_a_running_command_waits_for(tmp_path, phase, expected):
    async def dump():
        async with SimulatedCluster(BESIDE) as cluster:
            add_oversized(cluster)
            await reach(cluster, phase)
            listed = (kinds.NODE_POOLS, NODE_CLAIMS, NODES, PODS, kinds.DISRUPTIONS)
            return encode_list(*(obj for kind in listed for obj in cluster.get_all(kind)))

    path = tmp_path / "dump.json"
    path.write_bytes(run(dump()))
    snapshot = from_files([path])
    [command] = snapshot.store.sorted(kinds.DISRUPTIONS)

    explanation = explain_disruption(snapshot.store, snapshot.moment, command)

    assert {to.partition("/")[0] for to in explanation.moves.values()} == {"nodeclaim"}
    text = "\n".join(gate.message for gate in explanation.because)
    assert expected in text
    assert "uncordoned" not in text


async def start_blocked_drain(cluster, blocker, *, is_drifted=True, **claim):
    """Return the time at which the drain of a node with one blocked pod began."""
    cluster.add_pool(disruption={"consolidateAfter": "Never", "budgets": [{"nodes": "1"}]})
    cluster.add_node("old", terminationGracePeriod="10m", **claim)
    cluster.deploy(terminationGracePeriodSeconds=100)
    await cluster.until(lambda: cluster.get_all(PODS))
    if blocker == "pdb":
        ref, pdb = fixtures.pdb("web", "default", "web", maxUnavailable=0)
        pdb["spec"]["selector"] = {}
        cluster.server.create(ref, pdb)
    else:
        pod = PODS.ref(cluster.get_names(PODS)[0], "default")
        cluster.annotate(pod, {names.DO_NOT_DISRUPT: "true"})
    if is_drifted:
        cluster.set_conditions(OLD, "Drifted")
    await cluster.start(**LONG_DRAINS)
    await cluster.until(lambda: cluster.phases() == ["Deleting"], timeout_s=3600)
    return datetime.fromisoformat(cluster.now())


def get_metadata(cluster):
    return cluster.server.get(OLD)["metadata"]


@pytest.mark.slow
@pytest.mark.parametrize("blocker", ["pdb", "annotation"])
@with_cluster(BESIDE)
async def test_a_blocked_pod_gets_the_grace_period_once(cluster, blocker):
    started_at = await start_blocked_drain(cluster, blocker)
    pods = cluster.get_names(PODS)
    assert len(cluster.get_all(NODE_CLAIMS)) == 2

    await cluster.run_for(250)
    await cluster.start()  # The deadline survives a restart.
    await cluster.run_for(240)
    assert cluster.get_names(PODS) == pods
    assert "deletionTimestamp" not in get_metadata(cluster)
    assert names.KARPENTER_TERMINATION_TIME not in get_metadata(cluster).get("annotations", {})

    cluster.karpenter.terminates = False
    await cluster.until(lambda: "deletionTimestamp" in get_metadata(cluster), timeout_s=30)
    late = {names.KARPENTER_TERMINATION_TIME: "2999-01-01T00:00:00Z"}
    cluster.annotate(OLD, late)
    await cluster.run_for(2)
    written = get_metadata(cluster)["annotations"][names.KARPENTER_TERMINATION_TIME]
    assert abs(datetime.fromisoformat(written) - started_at - PERIOD) <= timedelta(seconds=2)

    cluster.karpenter.terminates = True
    await cluster.until(lambda: cluster.phases() == ["Succeeded"])
    assert cluster.events("DeletedBeforeDrain") == ""


@pytest.mark.slow
@with_cluster(BESIDE)
async def test_a_pod_gets_time_to_stop_after_a_deadline_that_passed_while_unmoor_was_down(cluster):
    await start_blocked_drain(cluster, "pdb")
    await cluster.process.kill()
    await cluster.run_for(2 * PERIOD.total_seconds())
    cluster.karpenter.terminates = False

    await cluster.start()

    key = names.KARPENTER_TERMINATION_TIME
    await cluster.until(lambda: key in get_metadata(cluster).get("annotations", {}))
    left = datetime.fromisoformat(
        get_metadata(cluster)["annotations"][key]
    ) - datetime.fromisoformat(get_metadata(cluster)["deletionTimestamp"])
    assert left == timedelta(seconds=100)


@pytest.mark.slow
@with_cluster(BESIDE)
async def test_a_node_that_is_replaced_early_keeps_its_pod_until_it_expires(cluster):
    await start_blocked_drain(cluster, "annotation", is_drifted=False, expireAfter="1h")
    pods = cluster.get_names(PODS)

    await cluster.run_for(PERIOD.total_seconds() + 60)

    assert cluster.get_names(PODS) == pods
    assert "deletionTimestamp" not in get_metadata(cluster)
    assert (
        "terminationGracePeriod"
        in cluster.get_all(kinds.DISRUPTIONS)[0]["status"]["stalled"]["message"]
    )


@pytest.mark.slow
@with_cluster(BESIDE)
async def test_a_claim_that_is_deleted_before_its_expiry_gets_only_the_period(cluster):
    await start_blocked_drain(cluster, "annotation", is_drifted=False, expireAfter="1h")
    cluster.karpenter.terminates = False

    cluster.server.delete(OLD)

    key = names.KARPENTER_TERMINATION_TIME
    await cluster.until(lambda: key in get_metadata(cluster).get("annotations", {}))
    deleted_at = datetime.fromisoformat(get_metadata(cluster)["deletionTimestamp"])
    assert datetime.fromisoformat(get_metadata(cluster)["annotations"][key]) == deleted_at + PERIOD


@pytest.mark.parametrize("phase", ["Pending", "Launching", "Deleting"])
@with_cluster(BESIDE)
async def test_a_zonal_shift_takes_the_node_out_of_a_running_command(cluster, phase):
    add_oversized(cluster)
    await reach(cluster, phase)

    taints = cluster.server.get(NODES.ref("old"))["spec"]["taints"]
    taints = [*taints, {"key": names.ZONAL_SHIFT, "effect": "NoSchedule"}]
    cluster.server.patch(NODES.ref("old"), {"spec": {"taints": taints}})

    await expect_cancelled(
        cluster,
        "DeprovisioningCancelled" if phase == "Deleting" else "DeprovisioningBlocked",
        names.ZONAL_SHIFT,
    )


@with_cluster(BESIDE)
async def test_no_replacement_is_launched_into_a_zone_that_is_shifted_meanwhile(cluster):
    add_oversized(cluster)
    await reach(cluster, "Pending")

    cluster.add_node("other", "small")
    taint = {"key": names.ZONAL_SHIFT, "effect": "NoSchedule"}
    cluster.server.patch(NODES.ref("other"), {"spec": {"taints": [taint]}})

    await cluster.until(lambda: "zonal shift" in cluster.events("DeprovisioningCancelled"))
    await cluster.run_for(120)
    assert cluster.phases() == ["Cancelled"]
    assert cluster.created == []
