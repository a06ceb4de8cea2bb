"""``unmoor status`` on dumps, and its agreement with the other reports."""

import gzip
import json
import os
import shutil
import subprocess
import sys
from datetime import datetime
from pathlib import Path

import msgspec
import pytest

from hack.data import halted_rollout
from hack.docs import holds as holds_page
from tests.support.app.kubectl_dumps import NOW, load_snapshot, obj
from tests.support.app.kubectl_dumps import pod as running_pod
from tests.support.app.rollouts import annotated, busy_node, drift_command, dump, rolled_pool
from tests.support.app.running_work import PROTECTED, after, settings
from tests.support.app.v1_dumps import plan, run
from tests.support.app.workloads import deployment, replica, unready
from unmoor.analysis.status.groups import summarize_holds
from unmoor.analysis.status.schema import StatusReport
from unmoor.app.ui.status_cache import build_overview
from unmoor.model import names
from unmoor.policy.context.context import DisruptionContext
from unmoor.reports.render.status_text import format_status
from unmoor.sim import virtual_time
from unmoor.sim.apiserver.json_patch import merge

POOL, OLD = rolled_pool(), busy_node("old", "Drifted")
SATURDAY = '[{"days": ["sat"], "start": "02:00", "end": "04:00"}]'


def read(items, *command):
    return json.loads(run(dump(*items), *(command or ["status"]), "-o", "json"))


def read_rollout(items):
    return read(items, "rollout", "status", "nodepool/main")["pools"][0]


def pool_with(key, value):
    return rolled_pool(annotations={key: value})


HOLDS = {
    "a pause": ([pool_with(names.PAUSED, "true")], "is paused", None),
    "a limit of zero": ([POOL, settings(maxDisruptedNodes="0")], "maxDisruptedNodes", None),
    "a pool limit": ([POOL, settings(maxDisruptedNodesPerProvisioner="0")], "PerProvisioner", None),
    "a budget of zero": ([rolled_pool(budgets=["0"])], "budget", None),
    "an unanswered query": ([POOL, settings(alertQuery="up")], "cannot be answered", None),
    "a misspelt setting": ([POOL, settings(pause="true")], "data[unmoor.pause] is 'true'", None),
    "observe mode": ([pool_with(names.OBSERVE, "true")], "is only observed", None),
    "apply only": ([POOL, settings(applyOnly="true")], "unmoor.applyOnly", None),
    "a short pause": (
        [pool_with(names.PAUSED, f"until={after(minutes=5)}")],
        "is paused",
        after(minutes=5),
    ),
    "a window": (
        [pool_with(names.MAINTENANCE_WINDOWS, SATURDAY)],
        "window",
        "2026-03-07T02:00:00Z",
    ),
}


@pytest.mark.parametrize(("objects", "cause", "until"), HOLDS.values(), ids=HOLDS)
def test_all_reports_agree_on_a_hold_and_its_end(objects, cause, until):
    items = [*objects, *OLD]

    status, rollout = read(items), read_rollout(items)
    [planned] = plan(dump(*items), "--method=drift", "--steps=1")["rollouts"]

    assert (status["state"], status["holds"][0]["until"]) == ("held", until)
    assert status["holds"][0]["remedy"]
    assert cause in status["answer"]
    assert cause in read(items, "explain", "nodepool/main")["answer"]
    assert rollout["nodes"][0]["state"] == ("waiting" if until else "blocked")
    assert cause in rollout["estimate"]
    assert cause in planned["message"]
    for end in (rollout["estimatedEnd"], planned["endsAt"]):
        assert end > until if until else end is None


def test_a_timed_protection_delays_its_node_without_blocking_it():
    kept = busy_node("kept", "Drifted", pod_annotations={names.DO_NOT_DISRUPT: "5h"})

    rollout = read_rollout([POOL, *OLD, *kept])

    assert rollout["counts"]["waiting"] == 2
    assert after(hours=3) < rollout["estimatedEnd"] < after(hours=3, minutes=10)
    assert names.DO_NOT_DISRUPT in rollout["estimate"]


def test_a_pdb_whose_pod_is_down_without_a_drain_is_not_expected_to_recover():
    counts = {"expectedPods": 2, "currentHealthy": 1, "desiredHealthy": 1, "disruptionsAllowed": 0}
    spec = {"minAvailable": 1, "selector": {"matchLabels": {"app": "old"}}}
    items = [POOL, *OLD, obj("PodDisruptionBudget", "web", spec=spec, status=counts)]

    assert read(items)["holds"][0]["ends"] == "with-cause"
    assert read_rollout(items)["estimatedEnd"] is None


def test_the_rollout_and_the_plan_both_allow_for_slow_pods():
    items = [rolled_pool(budgets=["1"]), settings(driftCanary="false")]
    for name in "abc":
        node, claim, _ = busy_node(name, "Drifted")
        probe = {"initialDelaySeconds": 480}
        items += [node, claim, *deployment(name, [name], "6", readinessProbe=probe)]

    end = datetime.fromisoformat(read_rollout(items)["estimatedEnd"])
    commands = plan(dump(*items), "--method=drift")["commands"]

    length_s = (end - datetime.fromisoformat(NOW)).total_seconds()
    assert length_s > 3 * 480
    assert length_s == pytest.approx(sum(c["usualDurationSeconds"] for c in commands), abs=60)


def test_wide_holds_come_first_and_then_those_of_nodes_that_must_go():
    items = [pool_with(names.PAUSED, "true"), settings(alertQuery="up")]
    items += busy_node("a", annotations=PROTECTED) + busy_node("b", annotations=PROTECTED)
    items += busy_node("c", "Drifted", pod_annotations=PROTECTED)

    holds = [(hold["rule"], len(hold["nodes"])) for hold in read(items)["holds"]]

    assert holds == [
        ("alert-query", 3),
        ("pause", 3),
        ("pod-annotations", 1),
        ("do-not-disrupt", 2),
    ]


def test_no_simulation_is_built():
    snapshot = load_snapshot(POOL, *OLD, *busy_node("a"))
    ctx = DisruptionContext(snapshot.store, snapshot.moment)

    assert summarize_holds(ctx, [snapshot.store.node_pool("main")]).free
    assert not ctx.is_simulated


def consolidating_after(delay):
    return merge(POOL, {"spec": {"disruption": {"consolidateAfter": delay}}})


DRAINING = busy_node("a", "Drifted", annotations={names.DISRUPTION: "c"})
STALL = {"reason": "PodDisruptionBudget", "message": "PDB shop/web allows nothing"}


@pytest.mark.parametrize(
    ("items", "state", "expected"),
    [
        ([POOL, *OLD], "idle", "nothing holds 1 node due for drift"),
        ([rolled_pool(budgets=["0"]), *OLD], "held", "budget 0 allows no disruptions."),
        ([POOL, *busy_node("a")], "idle", "Consolidation may take 1 node"),
        ([consolidating_after("Never"), *busy_node("a")], "idle", "not consolidated in main"),
        ([consolidating_after("1h"), *busy_node("a")], "held", "consolidateAfter (1h)"),
        ([rolled_pool(is_adopted=False), *OLD], "inactive", "no pool is adopted"),
        ([annotated(POOL, {names.ADOPTED: None}), *OLD], "unserved", "neither Karpenter nor"),
        ([POOL, *DRAINING, drift_command("c", "a", phase="Deleting")], "disrupting", "1 command"),
        (
            [POOL, *DRAINING, drift_command("c", "a", phase="Deleting", stalled=STALL)],
            "disrupting",
            "c is stalled: PDB shop/web",
        ),
    ],
)
def test_the_answer_names_the_state(items, state, expected):
    report = read(items)

    assert report["state"] == state
    assert expected in report["answer"]


@pytest.mark.parametrize(
    ("limits", "cpu", "is_held"),
    [
        ({"cpu": "0"}, "1", True),
        ({"cpu": "9"}, "1", True),
        ({"cpu": "10"}, "1", False),
        ({"cpu": "10"}, "6", True),
        ({"nodes": "1"}, "1", True),
        ({"nvidia.com/gpu": "0"}, "1", False),
    ],
)
def test_limits_without_room_for_a_replacement_hold_a_drifted_node(limits, cpu, is_held):
    items = [rolled_pool(limits=limits), *OLD[:2], running_pod("web", "old", cpu=cpu)]

    report = read(items)

    assert ("the limits of NodePool main leave no room" in report["answer"]) is is_held
    assert report["pools"][0]["held"] == read_rollout(items)["counts"]["blocked"] == is_held


def test_a_node_that_crashes_every_pod_is_a_problem_and_is_not_done():
    items = [POOL, *busy_node("good"), *busy_node("bad")[:2]]
    for name in ("web", "cart"):
        items += [replica(f"{name}-0", "good"), unready(f"{name}-1", "bad", "CrashLoopBackOff")]

    [problem] = read(items)["problems"]

    assert problem["cause"].startswith("node bad is Ready, but the new pods of 2 workloads")
    assert read_rollout(items)["counts"]["done"] == 1


@pytest.mark.parametrize(
    ("pools", "listed", "cause"),
    [
        ([], [], "the input has no NodePool"),
        ([], ["NodePool"], "NodePool main does not exist"),
        (["other"], [], "NodePool main does not exist"),
    ],
)
def test_a_missing_pool_has_no_owner(pools, listed, cause):
    text = dump(*map(rolled_pool, pools), *OLD, listed=listed)

    report = json.loads(run(text, "status", "-o", "json"))

    assert [pool["name"] for pool in report["pools"]] == pools
    assert [cause in problem["cause"] for problem in report["problems"]] == [True]


@pytest.mark.parametrize(
    "objects", [[pool_with(names.PAUSED, "true")], [POOL, settings(paused="true")]]
)
def test_check_reports_a_pause_once(objects):
    findings = read([*objects, *OLD], "check")["findings"]

    assert [f["rule"] for f in findings if "paused" in f["why"]] == ["paused"]


def test_check_does_not_promise_that_a_pause_stops_karpenter():
    pool = rolled_pool(is_adopted=False, annotations={names.PAUSED: "true"})

    [finding] = (f for f in read([pool, *OLD], "check")["findings"] if f["rule"] == "paused")

    assert "Karpenter ignores a pause" in str(finding)


def test_a_pause_of_karpenters_pool_is_no_hold():
    other = rolled_pool("other", is_adopted=False, annotations={names.PAUSED: "true"})

    report = read([POOL, *OLD, other, *busy_node("x", "Drifted", pool_name="other")])

    assert [(p["owner"], p["due"]) for p in report["pools"]] == [("unmoor", 1), ("karpenter", None)]
    assert report["holds"] == []


def test_a_pause_holds_no_node_while_the_last_command_of_a_released_pool_runs():
    pool = rolled_pool(is_adopted=False, annotations={names.PAUSED: "true"})

    report = read([pool, *OLD, *DRAINING, drift_command("c", "a", phase="Deleting")])

    assert report["answer"] == "unmoor is running 1 command on 1 node."


def test_many_pools_and_long_texts_fit_one_screen_as_text():
    items = []
    for number in range(30):
        name, reason = f"{'p' * 60}{number}", "\x1b[2J\n\u202e<b>" + "x" * 500
        items += [rolled_pool(name, annotations={names.PAUSED: reason})]
        items += busy_node(f"{'n' * 200}{number}", "Drifted", pool_name=name, annotations=PROTECTED)
        items += [drift_command(f"c-{number}", phase="Launching")]

    lines = run(dump(*items), "status").splitlines()

    assert len(lines) < 40
    assert all(len(line) <= 80 and line.isprintable() for line in lines)
    assert {"Holds", "Running commands"} < set(lines)
    assert r"\x1b[2J" in "".join(map(str.strip, lines))
    assert "--all lists" in str(lines)
    assert "--all lists" not in run(dump(*items), "status", "--all")


def test_a_full_screen_still_shows_every_hold_of_the_cluster():
    items = [settings(paused="reason=upgrade", maxDisruptedNodes="0")]
    for number in range(30):
        misspelled = {f"unmoor.dev/{'x' * 60}{number}": "true"}
        items += [rolled_pool(f"p{number}", annotations=misspelled)]
        items += busy_node(f"n{number}", "Drifted", pool_name=f"p{number}", annotations=PROTECTED)
        items += [drift_command(f"c-{number}", phase="Launching")]

    lines = run(dump(*items), "status").splitlines()

    wide = [hold for hold in read(items)["holds"] if hold["scope"] == "cluster"]
    assert sum("the cluster (" in line for line in lines) == len(wide) > 1
    assert len(lines) < 40


def test_a_long_path_of_the_dump_is_not_left_out():
    report = msgspec.convert(read([POOL, *OLD]), StatusReport)
    source = "/home/someone/incidents/2026-03-02/production-us-east-1.json.gz"

    assert format_status(report, datetime.fromisoformat(NOW), source)[-1] == f"{source}."


def test_a_hold_names_its_node_once():
    text = run(dump(consolidating_after("1h"), *busy_node("a", annotations=PROTECTED)), "status")

    assert "\n  the pods of node a changed" in text
    assert "\n  on a, it has the annotation" in text


ROOT = Path(__file__).parents[3]
NEW_ROWS = """
from unmoor.steps.verdict import Ends, Hold

def audit(name, scope):
    def check(ctx, *_):
        if ctx.view.node_pool("main").metadata.annotations["audit"] == name:
            if name == "failing":
                raise ValueError("an audit is running")
            yield Hold(Reason.STUCK_POD, "an audit is running", "finish it", Ends.BY_USER)

    gate, reasons = Gate(name, "no audit runs"), (Reason.STUCK_POD,)
    return Rule(name, gate, "an audit runs", reasons, _ALWAYS, **{scope: check})

BREAKERS += (audit("of-cluster", "cluster"),)
TURNS += (audit("of-pool", "pool"),)
PROTECTIONS += (audit("of-node", "node"), audit("failing", "node"))
"""


def test_the_cause_of_a_halt_is_a_problem():
    text = gzip.decompress((ROOT / "examples/halted-rollout.json.gz").read_bytes()).decode()

    problems = json.loads(run(text, "status", "-o", "json"))["problems"]

    assert ["ImagePullBackOff" in p["cause"] for p in problems if p["kind"] == "rollout"] == [True]


@pytest.mark.slow
def test_the_example_of_a_halt_can_be_generated_again():
    text = virtual_time.run(halted_rollout.dump()).decode()

    [pool] = json.loads(run(text, "rollout", "status", "-o", "json"))["pools"]

    assert (pool["state"], "ImagePullBackOff" in pool["cause"]) == ("halted", True)


@pytest.mark.slow
def test_a_new_row_appears_in_every_report(tmp_path):
    """The rows are added to a copy of the source, in which nothing else changes."""
    source = shutil.copytree(ROOT / "src/unmoor", tmp_path / "unmoor")
    table = source / "policy/holds/table.py"
    table.write_text(table.read_text().replace("\nRULES:", f"{NEW_ROWS}\nRULES:"))
    script = "from tests.analysis.status.test_status import check_new_rows; check_new_rows()"
    environment = os.environ | {"PYTHONPATH": str(tmp_path)}

    assert subprocess.call([sys.executable, "-c", script], cwd=ROOT, env=environment) == 0


def check_new_rows():
    for name in ("of-cluster", "of-pool", "of-node", "failing"):
        items = [pool_with("audit", name), *OLD]
        snapshot, rollout = load_snapshot(*items), read_rollout(items)
        for text in (
            read(items)["answer"],
            read(items, "explain", "nodepool/main")["answer"],
            read(items, "explain", "node/old")["because"][0]["message"],
            rollout["nodes"][0]["holds"][0]["message"],
            str(plan(dump(*items), "--method=drift")["nodes"]),
            build_overview(snapshot.store, snapshot.moment, "catalog")["answer"],
        ):
            assert "an audit is running" in text, (name, text)
        assert rollout["estimatedEnd"] is None, name
        assert f"| `{name}` |" in "".join(holds_page.render_lines())


def test_webhook_mode_shows_no_hold_of_a_pool_that_is_not_adopted():
    items = [rolled_pool(is_adopted=False), *busy_node("a", annotations=PROTECTED)]
    leader = {"name": names.WEBHOOK_LEASE, "namespace": "karpenter", "holder": "unmoor-0"}
    leader |= {"renewedAt": NOW, "mode": "webhook", "webhook": names.WEBHOOK_REACHABLE}
    installed = merge(json.loads(dump(*items)), {"unmoor": {"installation": {"leaders": [leader]}}})

    status = json.loads(run(json.dumps(installed), "status", "-o", "json"))

    assert read(items)["holds"]
    assert status["answer"] == "The eviction webhook is reachable. It holds no drain."
    assert status["holds"] == []
