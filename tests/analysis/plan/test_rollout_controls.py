"""Paces, topology keys and the windows of pods in reports on a dump, replays and apply."""

import json
import re
from datetime import datetime, timedelta

import msgspec
import pytest

from tests.support.app.kubectl_dumps import NOW, load_snapshot, obj, pod
from tests.support.app.running_work import drift_pool, pool
from tests.support.app.v1_dumps import member, plan, read_report, run
from unmoor.analysis.apply import direct_mode
from unmoor.analysis.apply.preconditions import PreconditionError
from unmoor.analysis.plan.schema import PlanDocument
from unmoor.model import names
from unmoor.sim import virtual_time
from unmoor.sim.apiserver.json_patch import merge
from unmoor.sim.replay.run import ReplayScenario, replay

RACK = "example.org/rack"
START = datetime.fromisoformat(str(NOW))


def annotate(item, annotations):
    return merge(item, {"metadata": {"annotations": annotations}})


def namespace(windows):
    return annotate(obj("Namespace", "shop"), {names.MAINTENANCE_WINDOWS: windows})


def opening_in(minutes):
    start = START + timedelta(minutes=minutes)
    return json.dumps({"start": f"{start:%H:%M}", "end": f"{start + timedelta(hours=2):%H:%M}"})


def cluster(annotations, racks="xyx"):
    items = [annotate(drift_pool(), annotations)]
    for name, rack in zip("abc", racks, strict=False):
        items += (*member(name, "Drifted", labels={RACK: rack}), pod(f"{name}-1", name))
    return items


def test_a_plan_says_how_long_the_rollout_takes_and_what_decides_that():
    report = read_report(cluster({names.PACE: "2 hours"}), "plan", "--method", "drift")

    assert "The whole rollout of NodePool main (3 nodes) takes about 2h" in report
    assert "mostly because of its pace of 2h, with 2 nodes at a time" in report


def test_the_end_of_a_rollout_comes_first_and_a_wait_for_a_window_is_not_a_block():
    kept = pod("kept", "c", {names.DO_NOT_DISRUPT: "true"})
    items = [*cluster({}), kept, namespace(opening_in(600))]

    rollout, _, events = read_report(items, "plan", "--method", "drift").partition("WHAT HAPPENS")

    assert "ROLLOUT The whole rollout of NodePool main (2 nodes, without 1 blocked node)" in rollout
    assert "Drift is blocked on 1 node, c," in events


def two_pools():
    other = merge(drift_pool(), {"metadata": {"name": "batch", "uid": "batch"}})
    return [*cluster({}), other, *member("d", "Drifted", pool_name="batch"), pod("d-1", "d")]


@pytest.mark.parametrize("flags", [("--wait", "1h"), ("--steps", "1")])
def test_only_the_estimates_give_a_duration_and_the_longest_comes_first(flags):
    report = read_report(two_pools(), "plan", "--method", "drift", *flags)

    assert "ROLLOUT The whole rollout of NodePool main (3 nodes) takes" in report
    assert re.search(r"in \d commands?\. .* Drift removes [\w ]+ nodes?, starting with", report)
    assert "roughly" not in report


def test_a_plan_without_estimates_says_that_pools_roll_at_once():
    assert "works on several pools at once" in read_report(two_pools(), "plan", "-v")


def test_the_controls_survive_an_anonymized_dump():
    controls = {names.PACE: "5m", names.ROLLOUT_TOPOLOGY_KEY: RACK}
    items = [*cluster(controls), namespace(opening_in(10))]

    dump = run(items, "dump", "--anonymize")

    assert "rack" not in dump
    plans = [plan(source, "--method", "drift") for source in (items, dump)]
    steps = [[(c["startSeconds"], len(c["nodes"])) for c in p["commands"]] for p in plans]
    assert steps[0] == steps[1]
    assert [size for _, size in steps[0]] == [1, 1, 1]
    assert steps[0][0][0] >= 540


def test_an_invalid_window_on_a_namespace_is_reported_with_the_nodes_of_its_pods():
    items = [pool(), *member("a"), *member("b"), pod("web", "a"), namespace("at night")]

    findings = json.loads(run(items, "check", "-o", "json"))["findings"]

    [found] = (finding for finding in findings if finding["rule"] == "window-invalid")
    assert (found["object"], found["nodes"]) == ("namespace/shop", ["a"])


def test_a_plan_ranks_a_closed_window_among_its_blockers():
    items = [pool(), *member("a"), pod("web", "a"), namespace(opening_in(300))]

    blockers = [(b["kind"], b["name"], b["reason"]) for b in plan(items)["blockers"]]

    assert ("Namespace", "shop", "pod-window") in blockers


def test_apply_needs_the_controller_for_a_pace():
    items = cluster({names.PACE: "1h"})
    view = load_snapshot(*items).store.freeze()
    first = msgspec.convert(plan(items), PlanDocument).commands[0]

    with pytest.raises(PreconditionError, match="has a pace, which requires a running controller"):
        direct_mode.check_not_paced(view, first, [view.node("a")])


@pytest.mark.slow
def test_a_replay_follows_the_window_of_a_namespace_and_the_pace():
    items = [*cluster({names.PACE: "1h"}), namespace(opening_in(8))]

    reports = (
        virtual_time.run(replay(load_snapshot(*items), ReplayScenario(hours=hours, churn=0)))
        for hours in (0.1, 0.5)
    )

    assert [len(report.removed_nodes) for report in reports] == [0, 1]
