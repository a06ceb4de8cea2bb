"""unmoor disrupts the nodes that real Karpenter launched, and Karpenter launches nothing more."""

import json

import pytest

from tests.support.e2e.beside import find_starting, get_phase, is_drifted, is_tainted, run_beside
from tests.support.e2e.karpenter import NAMESPACE, deployment, node_pool, requirement
from tests.support.e2e.usage_watcher import watch_usage
from unmoor.model import names
from unmoor.model.config.settings import CONFIG_MAP_NAME
from unmoor.sim.node.kubelet import READY, STOP_SECONDS

ALL_AT_ONCE = {"budgets": [{"nodes": "100%"}]}
NO_HISTORY = {
    "unmoor.disruptionHistoryLimit": "0",
    "unmoor.workloadMoveCooldown": "0s",
    "timing.workloadRecoveryTimeout": "1s",
    "timing.eventDedupeTTL": "1s",
}


@pytest.fixture
def watcher(karpenter):
    with watch_usage(karpenter.plane, "shop") as started:
        yield started


def check_record(beside, watcher, pool):
    def get_version():
        found = beside.plane.get("configmap/unmoor-record", f"--namespace={NAMESPACE}")
        return found["metadata"]["resourceVersion"]

    for _ in range(2):  # The first write may have been on its way when the last node went.
        version = get_version()
        beside.until("a write of the record", lambda old=version: get_version() != old)
    report = json.loads(beside.cli("report", f"--namespace={NAMESPACE}", "--output=json"))
    [days] = (entry["days"] for entry in report["pools"] if entry["pool"] == pool)
    assert sum(day["spendUsd"] for day in days) == pytest.approx(watcher.spend_usd, rel=0.02)
    assert sum(day["evictions"] for day in days) == len(watcher.evicted) > 0


def test_it_deletes_and_replaces_nodes_until_the_pool_is_released(karpenter, beside, watcher):
    beside.configure({"unmoor.workloadMoveCooldown": "0s", "timing.recordInterval": "3s"})
    budgets = [*ALL_AT_ONCE["budgets"], {"nodes": "0", "reasons": ["Unhealthy"]}]
    pool = node_pool("shop", types=["c6a.2xlarge"], disruption={"budgets": budgets})
    template = pool["spec"]["template"]
    template["metadata"]["annotations"] = {"example.com/owner": "shop"}
    template["spec"]["requirements"] += [
        requirement("example.com/team", "a", "b"),
        {"key": "example.com/tier", "operator": "Gte", "values": ["2"]},
    ]
    karpenter.create_pool(pool)
    beside.cli("adopt", "nodepool/shop")
    # A controller that is still starting would miss the first seconds of the nodes.
    karpenter.wait("configmap/unmoor-record", f"--namespace={NAMESPACE}", "--for=create")
    karpenter.deploy(deployment("shop", pool="shop", replicas=14))
    before = karpenter.claims("shop")
    assert len(before) == beside.count_karpenters_claims("shop") == 2

    karpenter.plane.kubectl("scale", "deployment/shop", "--replicas=2")
    beside.until("one node", lambda: len(karpenter.claims("shop")) == 1)
    karpenter.plane.kubectl("scale", "deployment/shop", "--replicas=1")
    karpenter.wait("deployment/shop", "--for=jsonpath={.status.replicas}=1")
    template["spec"]["requirements"][0]["values"].append("c6a.large")
    beside.patch("nodepool", "shop", {"spec": {"template": template}})

    def find_small():
        claims = karpenter.claims("shop")
        is_small = [c["metadata"]["labels"].get(names.INSTANCE_TYPE) for c in claims] == [
            "c6a.large"
        ]
        return is_small and claims[0]

    beside.until("one small node", find_small)
    beside.until(
        "end of the command", lambda: get_phase(beside.commands(before)[-1]) == "Succeeded"
    )
    beside.wait_until_clean("shop")
    karpenter.wait(
        "nodeclaims", f"--selector={names.NODE_POOL}=shop", "--for=condition=Consolidatable"
    )
    claim = find_small()
    done = [c for c in beside.commands(before) if get_phase(c) == "Succeeded"]
    assert [command["spec"]["action"] for command in done] == ["delete", "replace"]
    assert not is_drifted(claim)
    assert claim["spec"]["expireAfter"] == "Never"
    assert claim["metadata"]["annotations"]["example.com/owner"] == "shop"
    assert names.MANAGED_BY not in claim["metadata"]["annotations"]
    assert beside.count_karpenters_claims("shop") == 2

    beside.cli("release", "nodepool/shop")
    karpenter.plane.kubectl("scale", "deployment/shop", "--replicas=0")

    beside.until("consolidation by Karpenter", lambda: not karpenter.claims("shop"))
    assert beside.commands([claim]) == []
    check_record(beside, watcher, "shop")


def test_it_rolls_drifted_nodes_although_it_is_killed_in_each_phase(karpenter, beside):
    # Karpenter would launch a node for a StatefulSet's pod that terminates on a deleting claim.
    workload = deployment("roll", pool="roll", terminationGracePeriodSeconds=600)
    workload["spec"]["template"]["metadata"]["annotations"] = {STOP_SECONDS: "6000"}
    workload["spec"]["updateStrategy"] = {"type": "OnDelete"}
    karpenter.create_pool(node_pool("roll", types=["c6a.large"], disruption=ALL_AT_ONCE))
    beside.cli("adopt", "nodepool/roll")
    karpenter.deploy(workload | {"kind": "StatefulSet"})
    old, kubectl = karpenter.claims("roll"), karpenter.plane.kubectl
    unready = {"metadata": {"annotations": {READY: "false"}}}
    beside.patch("statefulset", "roll", {"spec": {"template": unready}})
    beside.configure({"timing.cordonPropagationDelay": "1h"})

    # Each phase lasts until the test ends it, which it does while unmoor is down.
    startup = {"startupTaints": [{"key": "starting", "effect": "NoSchedule"}]}
    beside.patch("nodepool", "roll", {"spec": {"template": {"spec": startup}}})
    beside.until("taint", lambda: any(map(is_tainted, beside.nodes("roll"))))
    beside.kill()
    beside.configure()
    beside.start()

    [node] = beside.until("replacement", lambda: find_starting(beside, "roll"))
    beside.wait_for_phase(old, "Launching")
    beside.kill()
    kubectl("taint", "node", node, "starting-")
    beside.start()

    karpenter.wait("pod/roll-0", "--for=jsonpath={.metadata.deletionTimestamp}")
    beside.wait_for_phase(old, "Deleting")
    beside.kill()
    assert not any("deletionTimestamp" in c["metadata"] for c in karpenter.claims("roll"))
    kubectl("delete", "pod/roll-0", "--force", "--grace-period=0")
    beside.start()

    beside.wait_for_phase(old, "Settling")
    beside.kill()
    kubectl("annotate", "pod/roll-0", f"{READY}-")
    beside.start()
    beside.wait_for_phase(old, "Succeeded")

    beside.wait_until_clean("roll")
    karpenter.wait(
        "nodeclaims", f"--selector={names.NODE_POOL}=roll", "--for=condition=Consolidatable"
    )
    [command], [new] = beside.commands(old), karpenter.claims("roll")
    assert command["spec"]["method"] == "drift"
    assert command["status"]["launched"] == {new["metadata"]["name"]: new["metadata"]["uid"]}
    assert new["spec"]["startupTaints"] == startup["startupTaints"]
    assert not is_drifted(new)
    assert beside.count_karpenters_claims("roll") == 1


def test_it_runs_an_applied_plan(karpenter, beside, tmp_path):
    # With the small type, Karpenter would launch several nodes if it got the pods in two batches.
    pool = node_pool("plan", types=["c6a.xlarge"], disruption={"consolidateAfter": "Never"})
    karpenter.create_pool(pool)
    karpenter.deploy(deployment("plan", pool="plan", replicas=3))
    old = karpenter.claims("plan")
    karpenter.plane.kubectl("scale", "deployment/plan", "--replicas=1")
    karpenter.wait("deployment/plan", "--for=jsonpath={.status.replicas}=1")
    beside.configure({"unmoor.applyOnly": "true", "timing.karpenterNominationTTL": "1ms"})
    wider = node_pool("plan", types=["c6a.large", "c6a.xlarge"])
    beside.patch("nodepool", "plan", {"spec": wider["spec"]})
    beside.cli("adopt", "nodepool/plan")
    beside.patch("nodepool", "plan", {"spec": {"disruption": {"consolidateAfter": "0s"}}})
    karpenter.wait(
        "nodeclaims", f"--selector={names.NODE_POOL}=plan", "--for=condition=Consolidatable"
    )
    karpenter.wait("nodepool/plan", "--for=condition=Ready")

    file, namespace = tmp_path / "plan.json", f"--namespace={NAMESPACE}"
    file.write_text(beside.cli("plan", namespace, "--output=json"))
    beside.cli("apply", str(file), namespace, "--yes")

    [command] = beside.commands(old)
    assert (command["spec"]["action"], get_phase(command)) == ("replace", "Succeeded")
    assert names.PLAN in command["metadata"]["annotations"]
    assert beside.count_karpenters_claims("plan") == 1


@pytest.mark.audits_module
def test_the_tests_above_needed_exactly_the_granted_writes(beside):
    # An invalid setting stops the pruning, so that comes first.
    beside.configure(NO_HISTORY)
    beside.until("pruning", lambda: "delete disruptions" not in beside.account.find_unused_writes())
    beside.configure(NO_HISTORY | {"unmoor.minSavingsRatio": "much"})
    beside.wait_for_event(CONFIG_MAP_NAME, "InvalidSetting")
    beside.restart()  # The event is repeated, which patches it.

    # Admission checks this one when a surge changes the owners of a pod, so no request names it.
    beside.account.expect_least_privilege({"delete pods"})


def test_karpenter_deletes_the_unready_pods_that_a_pdb_keeps_from_a_repair(karpenter, beside):
    beside.configure({"timing.unreadyPodTimeout": "1s"})
    kubectl = karpenter.plane.kubectl
    karpenter.create_pool(
        node_pool("sick", types=["c6a.xlarge"], disruption={"consolidateAfter": "Never"})
    )
    beside.cli("adopt", "nodepool/sick")
    karpenter.deploy(deployment("sick", pool="sick", terminationGracePeriodSeconds=5))
    old, [node] = karpenter.claims("sick"), (n["metadata"]["name"] for n in beside.nodes("sick"))
    kubectl("label", "node", node, f"{READY}=false")
    kubectl("delete", "pods", "--selector=app=sick")
    kubectl("scale", "deployment/sick", "--replicas=2")
    kubectl("create", "pdb", "sick", "--selector=app=sick", "--max-unavailable=1")

    def list_phases():
        pods = karpenter.plane.get("pods", "--selector=app=sick")["items"]
        return {p["metadata"]["name"]: p["status"]["phase"] for p in pods}

    beside.until("two running pods", lambda: [*list_phases().values()] == ["Running"] * 2)
    karpenter.wait("pdb/sick", "--for=jsonpath={.status.expectedPods}=2")
    karpenter.wait("pdb/sick", "--for=jsonpath={.status.currentHealthy}=0")
    beside.cli("replace", f"node/{node}")

    assert beside.wait_for_phase(old, "Succeeded")["spec"]["method"] == "repair"
    karpenter.wait("deployment/sick", "--for=jsonpath={.status.readyReplicas}=2")
    assert node not in {n["metadata"]["name"] for n in beside.nodes("sick")}


def test_an_observer_needs_exactly_the_granted_writes(karpenter, beside):
    beside.stop()
    karpenter.create_pool(node_pool("trial", types=["c6a.large"], disruption=ALL_AT_ONCE))
    # The adoption keeps Karpenter from removing the node, and the annotation has it observed.
    beside.cli("adopt", "nodepool/trial")
    beside.patch("nodepool", "trial", {"metadata": {"annotations": {names.OBSERVE: "true"}}})
    karpenter.deploy(deployment("trial", pool="trial"))
    claims, kubectl = karpenter.claims("trial"), karpenter.plane.kubectl
    kubectl("scale", "deployment/trial", "--replicas=0")
    kubectl("delete", "configmap/unmoor-record", f"--namespace={NAMESPACE}", "--ignore-not-found")

    with run_beside(karpenter, "observe") as observer:
        frequent = {"timing.eventDedupeTTL": "100ms", "timing.recordInterval": "2s"}
        observer.configure(NO_HISTORY | frequent)
        first = observer.wait_for_phase(claims, "Observed")
        # The decision is recorded again, which repeats its event.
        kubectl("delete", "disruption", first["metadata"]["name"], "--wait=false")
        observer.wait_for_phase(claims, "Observed")
        kubectl("scale", "deployment/trial", "--replicas=1")

        observer.account.expect_least_privilege()
        observer.stop()  # If killed, it would keep its Lease and block `unmoor uninstall`.
    assert list_live(karpenter.claims("trial")) == list_live(claims)


def test_uninstall_in_the_middle_of_a_command_terminates_no_node(karpenter, beside):
    disruption = ALL_AT_ONCE | {"consolidateAfter": "Never"}
    before = karpenter.create_pool(node_pool("leave", types=["c6a.large"], disruption=disruption))
    beside.cli("adopt", "nodepool/leave")
    karpenter.deploy(deployment("leave", pool="leave"))
    old, plane = karpenter.claims("leave"), karpenter.plane
    beside.configure()
    beside.restart()
    startup = {"startupTaints": [{"key": "starting", "effect": "NoSchedule"}]}
    beside.patch("nodepool", "leave", {"spec": {"template": {"spec": startup}}})
    beside.until("replacement", lambda: find_starting(beside, "leave"))
    beside.wait_for_phase(old, "Launching")
    beside.stop()
    # Otherwise Karpenter would replace the drifted node itself, once it has the pool back.
    plane.kubectl("annotate", "pods", "--selector=app=leave", "karpenter.sh/do-not-disrupt=true")
    claims, nodes = karpenter.claims("leave"), beside.nodes("leave")
    assert any(map(is_tainted, nodes))

    beside.cli("uninstall", "--yes")

    pool = plane.get("nodepool", "leave")
    assert names.ADOPTED not in pool["metadata"]["annotations"]
    assert pool["spec"]["disruption"]["budgets"] == before["spec"]["disruption"]["budgets"]
    assert "unmoor.dev" not in str([node["spec"] for node in plane.get("nodes")["items"]])
    assert [get_phase(command) for command in beside.commands(old)] == ["Cancelled"]
    assert len(list_live(nodes)) == 2
    assert list_live(beside.nodes("leave")) == list_live(nodes)
    assert list_live(karpenter.claims("leave")) == list_live(claims)


def list_live(objects):
    return [o["metadata"]["uid"] for o in objects if "deletionTimestamp" not in o["metadata"]]
