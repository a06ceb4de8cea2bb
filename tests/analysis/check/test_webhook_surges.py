"""``check`` advises no surge that a running eviction webhook makes."""

import json

import pytest

from tests.support.app.kubectl_dumps import NOW, obj
from tests.support.app.rollouts import annotated, busy_node, dump, rolled_pool
from tests.support.app.running_work import settings
from tests.support.app.v1_dumps import run
from tests.support.app.workloads import deployment
from unmoor import __version__
from unmoor.model import handover, names
from unmoor.sim.apiserver.json_patch import merge

NODE, CLAIM, _ = busy_node("a")
PLAIN = merge(NODE, {"metadata": {"labels": {names.NODE_POOL: None}, "ownerReferences": None}})
CART = deployment("cart", ["a"])
PDB = obj(
    "PodDisruptionBudget",
    "cart",
    spec={"minAvailable": 1, "selector": {"matchLabels": {"app": "cart"}}},
    status={"expectedPods": 1, "currentHealthy": 1, "desiredHealthy": 1},
)


def cluster(*items, name=names.WEBHOOK_LEASE, mode="webhook", webhook=names.WEBHOOK_REACHABLE):
    lease = {"namespace": "karpenter", "holder": "a", "renewedAt": NOW, "durationSeconds": 15}
    own = {"name": name, "mode": mode, "webhook": webhook, "report": {"version": __version__}}
    document = json.loads(dump(*items))
    document["unmoor"]["installation"] = {"leaders": [lease | own]}
    return json.dumps(document)


def list_rules(text):
    findings = json.loads(run(text, "check", "--fail-on=never", "-o", "json"))["findings"]
    return [finding["rule"] for finding in findings]


@pytest.mark.parametrize(
    ("more", "rule"), [([], "surge-would-help"), ([PDB], "pdb-single-replica")]
)
def test_the_advice_is_left_out_only_while_the_webhook_protects_the_node(more, rule):
    items = [*CART, *more]

    assert rule not in list_rules(cluster(PLAIN, *items))
    for text in (
        cluster(PLAIN, *items, webhook="the API server admitted a dry run"),
        cluster(PLAIN, *items, name=names.OBSERVER_LEASE),
        cluster(annotated(PLAIN, {names.WEBHOOK: "false"}), *items),
        cluster(PLAIN, *items, settings(surge="annotated")),
    ):
        assert rule in list_rules(text)


def test_the_advice_stays_for_a_pool_that_commands_drain():
    pool = annotated(rolled_pool(), dict.fromkeys(handover.SURGE_MARKS, "false"))

    text = cluster(pool, NODE, CLAIM, *CART, name=names.CONTROLLER_LEASE, mode="beside")

    assert "surge-would-help" in list_rules(text)


@pytest.mark.parametrize("items", [[PLAIN], [rolled_pool(is_adopted=False), NODE, CLAIM]])
def test_no_empty_node_is_due_in_webhook_mode(items):
    [pool] = json.loads(run(cluster(*items), "status", "-o", "json"))["pools"]

    assert (pool["nodes"], pool["due"]) == (1, None)
