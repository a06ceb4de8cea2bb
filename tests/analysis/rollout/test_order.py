"""Pools that roll in order or share a halt, in the status, the forecast, the plan and ``check``."""

import json
from datetime import datetime, timedelta

import pytest

from tests.support.app.kubectl_dumps import NOW, load_snapshot
from tests.support.app.rollouts import (
    busy_node,
    drift_command,
    hashes,
    node_class,
    rolled_pool,
)
from tests.support.app.v1_dumps import plan, run
from unmoor.app.rollout import StatusRequest, read_status
from unmoor.model import names
from unmoor.model.moment import rfc3339
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.drift import rollout
from unmoor.policy.holds import deadline_schedule
from unmoor.policy.methods import drift
from unmoor.sim.apiserver.json_patch import merge

START = datetime.fromisoformat(NOW)
PROTECTED = {names.DO_NOT_DISRUPT: "true"}
OLD_IMAGE = {"status": {"imageID": "ami-0"}}
CLOSED = json.dumps(
    [{"days": [f"{START - timedelta(days=2):%a}".lower()], "start": "02:00", "end": "04:00"}]
)


def apps(after="main", **annotations):
    annotations |= {names.ROLLOUT_AFTER: after} if after else {}
    return [rolled_pool("apps", annotations=annotations), *old("app", "apps")]


def old(name, pool="main", **arguments):
    return busy_node(name, "Drifted", pool_name=pool, **{"claim": OLD_IMAGE} | arguments)


def canary(items, result, pool="main", ago_s=0):
    """Return the finished canary of the pool's current template. It may have no result yet."""
    view = load_snapshot(node_class(), *items).store
    revision = rollout.get_revision(view, view.node_pool(pool))
    ended_at = rfc3339(START - timedelta(seconds=ago_s))
    health = {pool: {"result": result, "message": "it is so"}} if result else {}
    command = drift_command(f"canary-{pool}", health=health, finishedAt=ended_at)
    command["spec"] |= {"revisions": {pool: revision}, "nodePools": {pool: {"nodes": ["gone"]}}}
    return merge(command, {"status": {"drainedAt": ended_at}})


def with_canary(result, *items):
    return [*items, canary(items, result)]


def read(items, pool="apps"):
    [status] = read_status(load_snapshot(node_class(), *items), StatusRequest([pool])).pools
    return status


def describe(items):
    [node] = (node for node in read(items).nodes if node.name == "app")
    return node.state, node.holds[0].reason, node.holds[0].message


def propose(items):
    snapshot = load_snapshot(node_class(), *items)
    command = drift.propose(DisruptionContext(snapshot.store, snapshot.moment)).command
    return [node.name for node in command.nodes] if command else []


MAIN, KEPT = rolled_pool(), old("kept", pod_annotations=PROTECTED)
EDITED = merge(MAIN, {"metadata": {"annotations": hashes(names.KARPENTER_POOL_HASH, "2")}})
WAITS = {
    "canary": ([MAIN, *old("a")], "waiting", "its canary has not passed"),
    "unmarked image": ([MAIN, *busy_node("a", claim=OLD_IMAGE)], "waiting", "about to be marked"),
    "unmarked template": ([EDITED, *busy_node("a")], "waiting", "about to be marked"),
    "no result": (with_canary("", MAIN, *busy_node("a")), "waiting", "the bake time"),
    "blocked canary": ([MAIN, *KEPT], "blocked", "its canary has not passed"),
    "window": (
        with_canary(
            "Healthy", rolled_pool(annotations={names.MAINTENANCE_WINDOWS: CLOSED}), *old("a")
        ),
        "waiting",
        "window",
    ),
    "pause": (
        with_canary("Healthy", rolled_pool(annotations={names.PAUSED: "true"}), *old("a")),
        "blocked",
        "paused",
    ),
    "halt": (with_canary("PodNotReady", MAIN, *KEPT), "blocked", "canary-main has halted"),
}


@pytest.mark.parametrize("name", WAITS)
def test_a_pool_waits_for_an_earlier_one(name):
    earlier, state, text = WAITS[name]

    found, _, message = describe([*earlier, *apps()])

    assert (found, "rolls after" in message, text in message) == (state, True, True), message
    assert "app" not in propose([*earlier, *apps()])


def test_the_order_passes_through_a_pool_without_drift():
    between = rolled_pool("data", annotations={names.ROLLOUT_AFTER: "main"})

    assert "after NodePool main" in describe([MAIN, *old("a"), between, *apps("data")])[2]


def test_a_pool_that_has_just_drifted_gives_karpenter_time_to_mark_the_earlier_one():
    *items, claim, pod = apps()
    [drifted] = (c for c in claim["status"]["conditions"] if c["type"] == "Drifted")
    drifted["lastTransitionTime"] = NOW

    assert "about to reach it" in describe([MAIN, *busy_node("a"), *items, claim, pod])[2]
    assert propose([MAIN, *busy_node("a"), *apps()]) == ["app"]


def test_after_its_canary_only_the_nodes_that_can_go_hold_a_later_pool():
    *node, pod = old("stranded")
    stranded = [*node, merge(pod, {"spec": {"nodeSelector": {"nowhere": "true"}}})]
    blocked = with_canary("Healthy", MAIN, *KEPT, *stranded)

    assert propose([*blocked, *apps()]) == ["app"]
    assert propose([*blocked, *old("free"), *apps()]) == ["free"]


@pytest.mark.parametrize(
    ("after", "text"),
    [("main, sytsem", "there is no NodePool 'sytsem'"), ("apps", "makes a cycle: apps, apps")],
)
def test_a_mistake_holds_the_drift_and_is_named(after, text):
    items = [MAIN, *apps(after)]

    state, reason, message = describe(items)

    assert (state, reason, text in message) == ("blocked", "rollout-order-invalid", True)
    findings = json.loads(run([node_class(), *items], "check", "-o", "json"))["findings"]
    assert [text in f["why"] for f in findings if f["rule"] == "rollout-order-invalid"] == [True]
    assert text in " ".join(run([node_class(), *items], "status").split())


def test_a_cycle_holds_all_of_its_pools():
    items = [rolled_pool(annotations={names.ROLLOUT_AFTER: "apps"}), *old("a"), *apps()]

    assert "makes a cycle: apps, main, apps" in describe(items)[2]
    assert propose(items) == []


def test_the_forecast_and_the_plan_follow_the_order():
    items = [MAIN, *old("a"), *old("b"), *apps()]

    first, later = read(items, "main"), read(items)
    commands = plan([node_class(), *items], "--method", "drift", "--at", NOW)["commands"]

    assert later.estimated_end > first.estimated_end + timedelta(minutes=3)
    assert "the pools that roll before it (main)" in later.estimate
    assert [command["nodes"] for command in commands] == [["a"], ["b"], ["app"]]


def test_the_plan_of_a_later_pool_alone_has_the_same_end():
    items = [node_class(), MAIN, *old("a"), *old("b"), *apps()]

    whole = plan(items, "--method", "drift", "--at", NOW)["rollouts"]
    [alone] = plan(items, "--method", "drift", "--at", NOW, "--nodepool", "apps")["rollouts"]

    assert alone in whole
    assert "takes about" in str(alone)


def test_a_deadline_names_the_order_as_its_obstacle():
    paced = rolled_pool(annotations={names.PACE: "4h"})
    deadline = {names.ROLLOUT_DEADLINE: rfc3339(START + timedelta(hours=1))}

    status = read([paced, *old("a"), *old("b"), *apps(**deadline)])

    assert [obstacle.field for obstacle in status.deadline.obstacles] == [names.ROLLOUT_AFTER]


@pytest.mark.parametrize(("hours", "is_earlier"), [(4, True), (48, False)])
def test_an_earlier_pool_gives_way_first_unless_its_own_deadline_is_later(hours, is_earlier):
    def by(hours):
        return {names.ROLLOUT_DEADLINE: rfc3339(START + timedelta(hours=hours))}

    snapshot = load_snapshot(
        node_class(), rolled_pool(annotations=by(hours)), *KEPT, *apps(**by(4))
    )

    times = deadline_schedule.get_times(snapshot.store, snapshot.moment)

    assert (times["kept"] < times["app"] - timedelta(minutes=3)) is is_earlier


@pytest.mark.parametrize(
    ("claim", "result", "annotations", "is_held"),
    [
        (OLD_IMAGE, "Healthy", {}, True),
        (OLD_IMAGE, "Inconclusive", {}, True),
        (OLD_IMAGE, None, {}, False),
        ({}, "Healthy", {}, False),
        (OLD_IMAGE, "Healthy", {names.RESUME_DESPITE: "canary-main"}, False),
    ],
    ids=["after its canary", "after any canary", "before it", "another change", "resumed"],
)
def test_a_halt_holds_the_pools_that_change_to_the_same_image(claim, result, annotations, is_held):
    items = [*with_canary("PodNotReady", MAIN, *old("a", claim=claim)), *apps("", **annotations)]
    items += [canary(items, result, "apps")] if result else []

    assert propose(items) == ([] if is_held else ["app"])
    assert (describe(items)[1] == "other-pool-halted") is is_held


@pytest.mark.parametrize(("budget", "larger"), [("1", "50%"), ("100%", None)])
def test_the_reports_say_what_a_larger_budget_would_gain(budget, larger):
    items = [rolled_pool(budgets=[budget]), *(i for n in range(12) for i in old(f"old-{n}"))]

    found = read(items, "main").larger_budget
    text = " ".join(run([node_class(), *items], "plan", "--method", "drift", "--at", NOW).split())

    assert ("With a budget of" in text) is bool(larger)
    assert (found and found.nodes) == larger
    if found:
        faster = read([rolled_pool(budgets=[larger]), *items[1:]], "main").estimated_end
        gain = read(items, "main").estimated_end - faster
        assert gain.total_seconds() == pytest.approx(found.present_seconds - found.seconds, abs=1)
