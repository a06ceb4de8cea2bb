"""Reports on a cluster with a node whose instance is terminating, and whose kubelet is silent."""

import json
from datetime import datetime, timedelta

import pytest

from tests.support.app.kubectl_dumps import NOW, load_snapshot
from tests.support.app.node_group_dumps import pod
from tests.support.app.v1_dumps import member, node_pool, plan, read_report, run
from unmoor.app.observability.state_metrics import sum_node_costs
from unmoor.lifecycle.usage import meter
from unmoor.model import kinds, names
from unmoor.model.moment import rfc3339
from unmoor.snapshot.conversion.adoption import overwrite

OTHERS = (node_pool(disruption={"budgets": [{"nodes": "1"}]}), *member("a"), pod("web-0", "a"))


def terminating(minutes=2, finalizer=names.TERMINATION_FINALIZER):
    since = rfc3339(datetime.fromisoformat(NOW) - timedelta(minutes=minutes))
    node, claim = member("old", "Drifted", "InstanceTerminating")
    claim["status"]["conditions"][-1]["lastTransitionTime"] = since
    claim["metadata"] |= {"deletionTimestamp": since, "finalizers": [names.TERMINATION_FINALIZER]}
    node["metadata"] |= {"deletionTimestamp": since, "finalizers": [finalizer]}
    node["status"]["conditions"] = [
        {"type": "Ready", "status": "Unknown", "lastTransitionTime": NOW}
    ]
    return [*OTHERS, node, claim]


def list_findings(items):
    return json.loads(run(items, "check", "-ojson"))["findings"]


def test_a_plan_is_the_same_as_without_the_node():
    """It consumes no budget, and is no saving. Covers V009, R93."""
    actual, expected = plan(terminating()), plan(OTHERS)

    assert expected["commands"]
    for key in ("before", "after", "commands", "nodes", "bound", "blockers", "karpenterEstimate"):
        assert actual[key] == expected[key], key


def test_check_finds_the_same_as_without_the_node():
    assert list_findings(terminating()) == list_findings(OTHERS)


@pytest.mark.parametrize("command", ["rollout status nodepool/main", "explain nodepool/main"])
def test_the_pool_is_reported_without_the_node(command):
    expected = read_report(OTHERS, *command.split())

    assert "main" in expected
    assert read_report(terminating(), *command.split()) == expected


@pytest.mark.parametrize("subject", ["node/old", "nodeclaim/claim-old", "shutdown node/old"])
def test_explain_says_that_the_instance_is_shutting_down(subject):
    text = read_report(terminating(), "explain", *subject.split())

    assert "its instance is shutting down" in text
    assert "rescue" not in text


@pytest.mark.parametrize(
    ("finalizer", "cause"),
    [
        (names.TERMINATION_FINALIZER, "instance aws:///z/old has been shutting down since"),
        ("example.org/x", "node old is kept by the finalizer example.org/x"),
    ],
)
def test_a_termination_that_does_not_finish_is_one_finding(finalizer, cause):
    items, usual = terminating(21, finalizer), list_findings(OTHERS)

    [finding] = [found for found in list_findings(items) if found not in usual]
    assert finding["rule"] == "instance-stuck-terminating"
    assert cause in finding["why"]
    assert cause in read_report(items, "explain", "node/old")
    assert cause in read_report(items, "status")
    assert cause not in read_report(terminating(2, finalizer), "status")


def test_the_record_and_the_metrics_stop_billing_when_only_the_claim_changes():
    store, without = load_snapshot(*OTHERS, *member("old")).store, load_snapshot(*OTHERS).store
    before = meter.update(meter.Meter(), store, reprices=False)
    overwrite(store, load_snapshot(*terminating()).store.get(kinds.NODE_CLAIMS, "claim-old"))

    after = meter.update(before, store, reprices=False)

    assert before.pools["main"].nodes == 2
    assert after.pools == meter.update(meter.Meter(), without, reprices=False).pools
    assert sum_node_costs(store) == sum_node_costs(without)


@pytest.mark.parametrize(("kind", "is_noted"), [("DaemonSet", False), ("ReplicaSet", True)])
def test_only_the_workload_pods_of_a_removed_node_are_noted(kind, is_noted):
    orphan = pod("agent-0", "removed")
    orphan["metadata"]["ownerReferences"][0]["kind"] = kind

    text = run([*OTHERS, orphan], "plan", "-ojson")

    assert ("its node removed is not in the input" in text) is is_noted


@pytest.mark.slow
def test_a_replay_neither_bills_the_node_nor_counts_it_as_removed():
    command = ("sim", "replay", "--hours=0.1", "--churn=0", "-ojson")
    actual, expected = (json.loads(run(i, *command))["figures"] for i in (terminating(), OTHERS))

    for key in ("nodesBefore", "nodesAfter", "spent"):
        assert actual[key] == pytest.approx(expected[key], rel=0.1), key
