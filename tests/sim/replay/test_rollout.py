"""``unmoor sim replay --rollout``."""

import json
import re

import pytest
from click.testing import CliRunner

from tests.support.app.kubectl_dumps import encode_list
from tests.support.app.node_group_dumps import pod
from tests.support.app.v1_dumps import member, node_pool
from unmoor.app.cli import main
from unmoor.model import kinds, names
from unmoor.sim import virtual_time
from unmoor.sim.replay.report import ReplayScenario
from unmoor.sim.replay.run import replay
from unmoor.sim.replay.trace_cluster import build_snapshot
from unmoor.snapshot.instance_types import PriceSource

POOL = node_pool(disruption={"consolidationPolicy": "WhenEmpty", "consolidateAfter": "0s"})
CLUSTER = (POOL, *member("a"), *member("b"), pod("web-0", "a", "6"), pod("db-0", "b", "6"))
"""Each pod needs a node of its own. Neither has a Deployment, so neither surges."""


def invoke(*flags, items=CLUSTER):
    args = ["sim", "replay", "--from=-", *flags]
    return CliRunner().invoke(main, args, input=encode_list(*items), catch_exceptions=False)


@pytest.mark.slow
def test_a_bad_image_stops_at_the_canary_and_both_controllers_recover_after_the_revert():
    document = json.loads(invoke("--rollout=bad", "--compare", "-ojson").stdout)

    theirs, ours = (document[name]["rollout"] for name in ("karpenter", "unmoor"))
    assert (theirs["workloadsDown"], ours["workloadsDown"]) == (2, 1)
    for figures in (theirs, ours):
        assert (figures["isFinished"], figures["driftedNodesAfter"]) == (True, 0)
        assert figures["evictionsPerMovedPod"] == 2
        assert 0 < figures["recoverySeconds"] < 600
    assert document["summary"][0].startswith("unmoor wins on workloads that went down")


@pytest.mark.slow
def test_a_good_image_replaces_every_node_and_the_replay_ends_ten_minutes_later():
    report = json.loads(invoke("--rollout=good", "-ojson").stdout)

    figures, end_s = report["rollout"], report["priceSeries"][-1]["atSeconds"]
    assert report["removedNodes"] == ["a", "b"]
    assert 600 <= end_s - figures["rolloutSeconds"] <= 610
    assert (figures["evictionsPerMovedPod"], figures["recoverySeconds"]) == (1, None)
    assert max(figures["secondsPerNode"], key=figures["secondsPerNode"].get) == "launch"


@pytest.mark.slow
@pytest.mark.parametrize(("trace", "is_busy"), [("services", False), ("busy", True)])
def test_only_the_busy_trace_deploys_and_scales_during_a_rollout(trace, is_busy):
    scenario = ReplayScenario(trace=trace, deployments=4, hours=0.15, rollout="good", mode="beside")
    snapshot = build_snapshot(scenario.generate_trace(), scenario.seed, PriceSource())
    clusters = []

    report = virtual_time.run(replay(snapshot, scenario, on_start=clusters.append))

    before, after = (
        len(s.all(kinds.REPLICA_SETS)) for s in (snapshot.store, clusters[0].ctx.store)
    )
    assert (after > before, report.stats.churn_events > 0) == (is_busy, is_busy)
    assert report.removed_nodes


def test_an_unfinished_rollout_has_no_time():
    flags = ("--rollout=good", "--hours=0.002")

    text = invoke(*flags, "--compare").stdout

    assert re.search(r"rollout time \(s\) +unknown +unknown +not compared", text)
    assert "No measure can be compared." in text
    assert "Caution: The replay ended before the rollout was over" in text
    assert "2 nodes left drifted; 0 workloads went down" in invoke(*flags).stdout


def test_changes_in_demand_are_refused():
    result = invoke("--rollout=bad", "--churn=1")

    assert result.exit_code == 2
    assert "remove --churn" in result.stderr


@pytest.mark.parametrize("flags", [(), ("--compare",)])
def test_a_cluster_without_a_pool_to_change_is_refused(flags):
    result = invoke("--rollout=bad", *flags, items=(node_pool(replicas=1), *member("a")))

    assert result.exit_code == 1
    assert "remove --rollout" in result.stderr
    assert "Traceback" not in result.stderr


@pytest.mark.slow
@pytest.mark.parametrize(("target_type", "is_down"), [("instance", False), ("ip", True)])
def test_a_dump_keeps_whether_a_load_balancer_reaches_an_excluded_node(target_type, is_down):
    """With node targets, the workload is cut off from the start, so the drain costs it nothing."""
    key = "service.beta.kubernetes.io/aws-load-balancer-nlb-target-type"
    web = pod("web-0", "a", "6")
    web["metadata"]["labels"] = {"app": "web"}
    metadata = {"name": "web", "namespace": web["metadata"]["namespace"]}
    service = {
        "apiVersion": "v1",
        "kind": "Service",
        "metadata": metadata | {"annotations": {key: target_type}},
        "spec": {
            "type": "LoadBalancer",
            "externalTrafficPolicy": "Local",
            "selector": {"app": "web"},
        },
    }
    items = [POOL, *member("a"), web, service]
    [node] = (item for item in items if item["kind"] == "Node")
    node["metadata"]["labels"] = node["metadata"]["labels"] | {
        names.EXCLUDE_FROM_LOAD_BALANCERS: "true"
    }
    dump = CliRunner().invoke(main, ["dump", "--from=-", "--anonymize"], input=encode_list(*items))

    args = ["sim", "replay", "--from=-", "--rollout=good", "-ojson"]
    report = json.loads(CliRunner().invoke(main, args, input=dump.stdout).stdout)

    assert report["rollout"]["workloadsDown"] == is_down
