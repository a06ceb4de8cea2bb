"""What plans and explanations say about a repair and the things that do not hold it."""

import json
from datetime import datetime, timedelta

import pytest

from tests.support.app.kubectl_dumps import NOW, obj, pod
from tests.support.app.v1_dumps import ALL, member, node_pool, plan, read_report, run
from unmoor.model import names
from unmoor.model.config.settings import CONFIG_MAP_NAME, NAMESPACE
from unmoor.model.handover import ZERO_BUDGET
from unmoor.policy.health.alerts import SETTING, AlertStatus
from unmoor.sim.apiserver.json_patch import merge

REQUESTED = member("bad", annotations={names.REPLACE: "true"})


def web(name, ready="True"):
    status = {"conditions": [{"type": "Ready", "status": ready}]}
    return merge(pod(name, "bad"), {"status": status})


def test_the_plan_names_the_unready_pods_that_a_repair_deletes():
    status = {"currentHealthy": 0, "desiredHealthy": 1, "expectedPods": 2}
    pdb = obj("PodDisruptionBudget", "web", spec={"selector": {}, "minAvailable": 1}, status=status)

    [command] = plan([node_pool(), *REQUESTED, web("a", "False"), pdb], "--method=repair")[
        "commands"
    ]

    assert "deleted-at-deadline" in {risk["kind"] for risk in command["risks"]}
    assert [budget["kind"] for budget in command["budgets"]] == ["NodePool"]


def test_an_alert_holds_everything_but_the_repair():
    status = {names.ALERT_STATUS: AlertStatus("ALERTS", ('ALERTS{node="bad"}',)).encode()}
    meta = {"namespace": NAMESPACE, "annotations": status}
    config = obj("ConfigMap", CONFIG_MAP_NAME, meta, data={SETTING: "ALERTS"})
    items = [node_pool(), *REQUESTED, *member("empty"), config]

    document = plan(items)

    assert [(c["method"], c["nodes"]) for c in document["commands"]] == [("repair", ["bad"])]
    assert SETTING in document["end"]
    for name, outcome in (("bad", "removable"), ("empty", "waiting")):
        assert json.loads(run(items, "explain", f"node/{name}", "-o", "json"))["outcome"] == outcome


@pytest.mark.parametrize(
    ("mode", "age_s", "method"),
    [("beside", 60, "termination"), ("beside", 300, "repair"), ("standalone", 60, "repair")],
)
def test_no_repair_is_promised_if_karpenter_deletes_the_node_first(mode, age_s, method):
    annotations, flag = {names.REPAIR: "[]"}, f"--mode={mode}"
    pool = node_pool(disruption={"budgets": [ALL], "consolidateAfter": "Never"})
    failed = {
        names.STATUS_CHECK_FAILED: (
            datetime.fromisoformat(NOW) - timedelta(seconds=age_s)
        ).isoformat()
    }
    items = [
        merge(pool, {"metadata": {"annotations": annotations}}),
        *member("bad", annotations=failed),
        web("a"),
    ]

    assert [command["method"] for command in plan(items, flag)["commands"]] == [method]
    for command in (["plan", flag], ["explain", "node/bad", flag]):
        assert ("Karpenter 1.12" in read_report(items, *command)) is (method == "termination")


@pytest.mark.parametrize(("selector", "count"), [({}, 1), ({"example.com/gone": "true"}, 0)])
def test_a_node_is_deleted_first_only_if_that_makes_room_for_its_pods(selector, count):
    pool = node_pool(limits={"cpu": "8"}, disruption={"budgets": [ALL, ZERO_BUDGET]})
    pool = merge(pool, {"metadata": {"annotations": {names.ADOPTED: "true"}}})
    down = merge(web("a", "False"), {"spec": {"nodeSelector": selector}})

    commands = plan([pool, *REQUESTED, down], "--method=repair")["commands"]

    assert [(c["nodes"], c["replacements"]) for c in commands] == [(["bad"], [])] * count
