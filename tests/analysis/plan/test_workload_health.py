"""Plans, explanations and checks for workloads that are slow or broken."""

import json

import pytest

from tests.support.app.kubectl_dumps import NOW, obj, pod
from tests.support.app.running_work import (
    PROTECTED,
    SPARE,
    commands,
    drift_pool,
    explain,
    pool,
    removed,
    risks,
    settings,
)
from tests.support.app.v1_dumps import member, plan, read_report, requirement, run
from tests.support.app.workloads import DAY_S, owner, replica, unready
from unmoor.model import names
from unmoor.sim.apiserver.json_patch import merge

WEB = replica("web-0", "a")
BROKEN = {
    "image": ([owner("web", 2), WEB, unready("web-1", "spare", "ImagePullBackOff")], "ImagePull"),
    "refused": ([owner("web", 3, refusal="violates PodSecurity"), WEB], "violates PodSecurity"),
}


def find(items, rule):
    findings = json.loads(run(items, "check", "-o", "json"))["findings"]
    return [finding for finding in findings if finding["rule"] == rule]


@pytest.mark.parametrize("name", BROKEN)
def test_consolidation_keeps_a_pod_that_would_not_come_back(name):
    workload, cause = BROKEN[name]
    items = [pool(), *member("a"), *SPARE, *workload]

    result = plan(items, "--at", NOW)

    assert result["commands"] == []
    assert len(result["karpenterEstimate"]["workloadsDown"]) == 1
    assert cause in explain(items, "node/a")
    [finding] = find(items, "pods-cannot-start")
    assert (cause in finding["why"], finding["nodes"]) == (True, ["a"])


@pytest.mark.parametrize("name", BROKEN)
def test_no_wait_lets_drift_take_such_a_pod(name):
    workload, cause = BROKEN[name]
    items = [drift_pool(), *member("a", "Drifted"), *SPARE, *workload]

    assert commands(items, "--wait", "80h") == []
    assert commands([*items, settings(maxWait="72h")], "--wait", "80h") == []
    explanation = explain(items, "node/a")
    assert cause in explanation
    assert "no timeout ends this wait" in explanation


def test_a_workload_without_a_serving_pod_keeps_no_node():
    pods = [unready(f"web-{index}", "a", "CrashLoopBackOff") for index in range(2)]

    assert removed([pool(), *member("a"), *SPARE, owner("web", 2), *pods]) == [["a"]]


def test_a_node_that_cannot_start_pods_is_no_destination():
    only_large = {
        "template": {
            "spec": {
                "requirements": [
                    requirement(names.INSTANCE_TYPE, "m5.2xlarge"),
                    requirement(names.CAPACITY_TYPE, names.ON_DEMAND),
                ]
            }
        }
    }
    items = [merge(pool(), {"spec": only_large}), *member("a"), *SPARE, owner("web", 1), WEB]
    stuck = [unready(f"{name}-0", "spare", "ContainerCreating") for name in "xyz"]

    assert removed(items) == [["a"]]
    assert removed([*items, *stuck]) == []
    report = read_report([*items, *stuck], "plan", "--at", NOW)
    assert "because a node with room cannot start pods. That is node a (node spare has" in report
    explanation = explain([*items, *stuck], "node/a")
    assert "node spare has room, but the new pods of 3" in explanation
    assert "make node spare start pods again: see the events" in explanation
    assert "cheaper instance types" not in explanation
    assert [f["object"] for f in find([*items, *stuck], "node-cannot-start-pods")] == ["node/spare"]


@pytest.mark.parametrize("conditions", [(), ("Drifted",)])
@pytest.mark.parametrize("host", ["shifted", "same-zone"])
def test_a_ready_pod_in_a_shifted_zone_does_not_serve(conditions, host):
    zone = {"labels": {names.ZONE: "us-east-1c"}}
    node, claim = member("shifted", **zone)
    shifted = merge(
        node, {"spec": {"taints": [{"key": names.ZONAL_SHIFT, "effect": "NoSchedule"}]}}
    )
    others = [claim, *member("same-zone", **zone), pod("kept", "same-zone", PROTECTED)]
    others += [pod("held", "shifted", PROTECTED), owner("web", 2), WEB, replica("web-1", host)]
    items = [pool(), *member("a", *conditions), *SPARE, *others]

    assert removed([*items, node]) == [["a"]]
    assert removed([*items, shifted]) == []
    assert "last serving replica" in explain([*items, shifted], "node/a")


def test_moving_an_unready_pod_does_not_free_its_sibling():
    budget = obj(
        "PodDisruptionBudget",
        "web",
        spec={"selector": {"matchLabels": {"app": "web"}}, "minAvailable": 1},
        status={"currentHealthy": 1, "desiredHealthy": 1, "expectedPods": 2},
    )
    broken = unready("web-1", "b", "CrashLoopBackOff", age_s=2 * DAY_S)
    nodes = [*member("a", "Drifted"), *member("b", "Drifted"), *SPARE]
    items = [drift_pool("1"), *nodes, owner("web", 2), WEB, broken, budget]

    assert removed([*items, settings(driftCanary="false")], "--wait", "80h") == [["b"]]


def test_a_plan_keeps_the_siblings_of_a_failing_pod_after_moving_it():
    nodes = [*member("a", "Drifted"), *member("b", "Drifted"), *SPARE]
    pods = [WEB, replica("web-1", "spare"), unready("web-2", "b", age_s=1800)]

    assert removed(
        [drift_pool("1"), *nodes, owner("web", 3), *pods, settings(driftCanary="false")]
    ) == [["b"]]


SLOW = [owner("web", 2), *(replica(f"web-{index}", "a", start_s=480) for index in range(2))]


def test_a_plan_waits_for_as_long_as_the_pods_are_known_to_need():
    items = [drift_pool(), *member("a", "Drifted"), *SPARE, *SLOW]

    [command] = commands(items)

    assert (command["durationSeconds"] > 2 * 480, risks(command)) == (True, {})
    assert "waits up to 12m (its running pods needed 8m)" in explain(items, "node/a")
    assert find(items, "start-exceeds-timeout") == []


def test_a_wait_that_the_user_has_set_too_short_takes_the_workload_down():
    items = [drift_pool(), *member("a", "Drifted"), *SPARE, *SLOW, settings(lastReplicaWait="5m")]

    [command] = commands(items)

    assert "need 8m to start, but unmoor.lastReplicaWait is 5m" in risks(command)["all-replicas"]
    assert len(find(items, "start-exceeds-timeout")) == 1


@pytest.mark.parametrize(
    ("body", "wait"),
    [
        (replica("web-0", "a", startupProbe={"failureThreshold": 3_153_600}), "2h (its probes"),
        (replica("web-0", "a", age_s=9 * DAY_S, start_s=3 * DAY_S), "10m (timing."),
        (replica("web-0", "a", start_s=-DAY_S), "10m (timing."),
        (merge(WEB, {"status": {"conditions": None}}), "10m (timing."),
    ],
    ids=["probe of a year", "start of days", "clock jump", "no conditions"],
)
def test_explain_states_a_bounded_wait_for_any_pod(body, wait):
    report = read_report([pool(), *member("a"), owner("web", 1), body], "explain", "pod/shop/web-0")

    assert f"a command waits up to {wait}" in report


@pytest.mark.parametrize("is_opted_out", [False, True])
def test_check_names_a_leader_whose_standbys_are_never_ready(is_opted_out):
    opt_out = {"metadata": {"annotations": {names.WORKLOAD_PROTECTION: "false"}}}
    workload = merge(owner("web", 2), opt_out if is_opted_out else {})
    items = [pool(), *member("a"), *SPARE, workload, WEB, unready("web-1", "spare")]

    findings = find(items, "pods-cannot-start")

    assert len(findings) == (0 if is_opted_out else 1)
    for finding in findings:
        assert "like the standbys of a leader" in finding["why"]
        assert f"{names.WORKLOAD_PROTECTION}=false" in finding["fix"]
