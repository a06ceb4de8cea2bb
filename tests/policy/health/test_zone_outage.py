"""Which zones are down, and what plans and reports make of that."""

import json
from datetime import datetime

import pytest

from tests.support.app.kubectl_dumps import NOW, load_snapshot, node, pod
from tests.support.app.running_work import drift_pool, removed
from tests.support.app.v1_dumps import (
    member,
    node_pool,
    plan,
    plan_commands,
    read_report,
    requirement,
    run,
)
from unmoor.lifecycle.disruption import outage_record
from unmoor.model import names
from unmoor.model.moment import HOUR, Moment, add_seconds, rfc3339
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.health.zone_outage import find_outages
from unmoor.policy.holds import outages
from unmoor.policy.holds.types import HoldContext
from unmoor.policy.shutdown.status import NOT_READY_MESSAGE
from unmoor.sim.apiserver.json_patch import merge
from unmoor.steps.verdict import Method

DOWN, OTHER = "eu-west-1a", "eu-west-1b"
MOMENT = Moment(datetime.fromisoformat(NOW), 0.0)


def ago(seconds):
    return rfc3339(add_seconds(MOMENT.wall, -seconds))


def with_ready(items, status, seconds, **fields):
    ready = {"type": "Ready", "status": status, "lastTransitionTime": ago(seconds), **fields}
    return [merge(items[0], {"status": {"conditions": [ready]}}), *items[1:]]


def failed(name, seconds=600, *conditions):
    return with_ready(member(name, *conditions), "Unknown", seconds)


def recovered(name, seconds=60):
    return with_ready(member(name), "True", seconds)


def launched(name, seconds):
    """A node that became Ready and was initialized this long ago, right after its creation."""
    own, claim = with_ready(member(name), "True", seconds)
    for condition in claim["status"]["conditions"]:
        condition["lastTransitionTime"] = ago(seconds)
    return [merge(own, {"metadata": {"creationTimestamp": ago(seconds + 5)}}), claim]


def patched(patch):
    def build(name):
        own, claim = failed(name)
        return [merge(own, patch), claim]

    return build


def elsewhere(name, *conditions, **fields):
    return member(name, *conditions, labels={names.ZONE: OTHER}, **fields)


def recording(name, text):
    own, claim = elsewhere(name)
    return [merge(own, {"metadata": {"annotations": {names.ZONE_OUTAGES: text}}}), claim]


STATES = {
    "ready": member,
    "failed": failed,
    "just-failed": lambda name: failed(name, 1),
    "long-dead": lambda name: failed(name, 5 * HOUR),
    "clock-ahead": lambda name: failed(name, -600),
    "clock-years-ahead": lambda name: failed(name, -20_000 * HOUR),
    "recovered": recovered,
    "just-recovered": lambda name: recovered(name, 0),
    "calm": lambda name: recovered(name, 300),
    "new": lambda name: launched(name, 60),
    "new-by-a-slow-clock": lambda name: [launched(name, 60)[0], launched(name, 180)[1]],
    "proven": lambda name: launched(name, 400),
    "starting": patched({"metadata": {"labels": {names.INITIALIZED: None}}}),
    "silent": patched({"status": {"conditions": []}}),
    "no-time": patched({"status": {"conditions": [{"type": "Ready", "status": "Unknown"}]}}),
    "no-zone": patched({"metadata": {"labels": {names.ZONE: None}}}),
    "deleted": patched({"metadata": {"deletionTimestamp": ago(700)}}),
    "deleted-after-failing": patched({"metadata": {"deletionTimestamp": ago(480)}}),
    "stopped": lambda name: [
        *patched({"metadata": {"deletionTimestamp": ago(630)}})(name),
        pod(name, name),
    ],
    "drained": patched({"metadata": {"deletionTimestamp": ago(630)}}),
    "pod-returned": lambda name: [
        *STATES["drained"](name),
        merge(pod(name, name), {"spec": {"tolerations": [{"operator": "Exists"}]}}),
    ],
    "record": lambda name: recording(name, f"{DOWN}={ago(600)}"),
    "bad-record": lambda name: recording(name, f"=,{DOWN}=soon,{DOWN}=0001-01-01T00:00:00+09:00"),
    "shut-down": lambda name: with_ready(member(name), "False", 60, message=NOT_READY_MESSAGE),
    "announced": patched(
        {"spec": {"taints": [{"key": names.SHUTTING_DOWN, "effect": "NoSchedule"}]}}
    ),
    "unmanaged-failed": lambda name: with_ready([node(name)], "Unknown", 600),
    "unmanaged-starting": lambda name: with_ready([node(name)], "False", 2 * HOUR - 10),
    "shifted": lambda name: [
        merge(item, {"spec": {"taints": [{"key": names.ZONAL_SHIFT, "effect": "NoSchedule"}]}})
        for item in member(name)
    ],
}


@pytest.mark.parametrize(
    ("states", "left_s"),
    [
        ("failed", None),
        ("failed ready", None),
        ("failed failed", 4 * HOUR - 600),
        ("just-failed just-failed", 4 * HOUR - 1),
        ("failed failed ready", 4 * HOUR - 600),
        ("failed failed ready ready", None),
        ("failed just-failed just-failed", 4 * HOUR - 1),
        ("unmanaged-failed unmanaged-failed", 4 * HOUR - 600),
        ("long-dead long-dead", None),
        ("long-dead long-dead failed", None),
        ("failed failed new new new", 4 * HOUR - 600),
        ("failed failed proven", None),
        ("just-failed just-failed proven", 4 * HOUR - 1),
        ("recovered recovered recovered", 240),
        ("just-recovered just-recovered", 300),
        ("failed just-recovered ready", 300),
        ("failed recovered ready", 240),
        ("failed calm calm", None),
        ("new new new", None),
        ("new-by-a-slow-clock new-by-a-slow-clock", None),
        ("starting starting", None),
        ("unmanaged-starting unmanaged-starting", None),
        ("deleted deleted", None),
        ("drained drained", None),
        ("pod-returned pod-returned", None),
        ("deleted-after-failing stopped", 4 * HOUR - 600),
        ("record", 4 * HOUR - 600),
        ("record ready", 1200),
        ("record new", 240),
        ("record proven", None),
        ("bad-record", None),
        ("shut-down shut-down", None),
        ("announced announced", None),
        ("failed failed starting deleted shut-down", 4 * HOUR - 600),
        ("shifted shifted", None),
        ("silent silent", None),
        ("no-zone no-zone", None),
        ("no-time no-time", 2 * HOUR),
        ("clock-ahead clock-ahead", 4 * HOUR + 600),
        ("clock-years-ahead clock-years-ahead", None),
    ],
)
def test_the_states_of_its_nodes_decide_for_how_long_a_zone_is_down(states, left_s):
    nodes = (STATES[state](f"n{index}") for index, state in enumerate(states.split()))
    items = [item for pair in nodes for item in pair]
    view = load_snapshot(node_pool(), *items, *elsewhere("other")).store.freeze()

    outages = find_outages(view, MOMENT)

    expected = {} if left_s is None else {DOWN: MOMENT.plus(left_s)}
    assert {zone: outage.until for zone, outage in outages.items()} == expected
    for outage in outages.values():
        assert find_outages(view, Moment(outage.until, left_s)) == {}


OUTAGE = [*failed("a"), *failed("b"), pod("on-a", "a"), pod("on-b", "b")]
PROTECTED = {names.DO_NOT_DISRUPT: "true"}


def allows_zone(replacement, zone):
    rules = (r for r in replacement["requirements"] if r["key"] == names.ZONE)
    return all((zone in r["values"]) == (r["operator"] == "In") for r in rules)


@pytest.mark.parametrize("policy", ["WhenEmpty", "WhenEmptyOrUnderutilized"])
def test_plan_explain_and_check_name_the_outage_that_keeps_a_node(policy):
    pool = node_pool(disruption={"consolidationPolicy": policy, "consolidateAfter": "0s"})
    items = [pool, *OUTAGE, *elsewhere("empty")]
    cause = f"zone {DOWN} is down, with 2 of its 2 nodes NotReady (a, b)"

    assert plan_commands(items) == []
    assert "a zone is down" in read_report(items, "plan")
    assert cause in read_report(items, "explain", "node/empty")
    assert cause in read_report(items, "explain", "nodepool/main")
    findings = json.loads(run(items, "check", "-o", "json"))["findings"]
    assert [(f["object"], f["nodes"]) for f in findings if f["rule"] == "zone-down"] == [
        (f"zone/{DOWN}", ["a", "b"])
    ]


def test_a_plan_waits_for_the_end_of_the_calm_period():
    items = [node_pool(), *recovered("a"), *recovered("b")]

    assert plan(items, "--wait=1m")["commands"] == []
    assert plan(items, "--wait=10m")["commands"] != []


def test_drift_counts_on_no_node_in_the_zone_and_launches_elsewhere():
    roomy = member("looks-ready", annotations=PROTECTED)
    items = [node_pool(), *OUTAGE, *roomy, *elsewhere("old", "Drifted"), pod("web", "old")]

    [command] = plan_commands(items)

    [replacement] = command["replacements"]
    assert not allows_zone(replacement, DOWN)


def test_an_overdue_node_stays_if_its_pod_needs_the_zone():
    waited = {names.WAITING_SINCE: ago(HOUR)}
    old = member("old", annotations=waited, expireAfter="30m", terminationGracePeriod="1m")
    pool = node_pool(requirements=[requirement(names.ZONE, DOWN)])
    items = [pool, *OUTAGE, *old, pod("web", "old")]

    assert plan(items, "--mode=standalone")["commands"] == []
    assert "wait for the zone outage to end" in read_report(
        items, "explain", "node/old", "--mode=standalone"
    )


@pytest.mark.parametrize(("cpu", "reason"), [("1", "zone-outage"), ("9000", "no-place")])
def test_a_plan_blames_the_outage_only_if_the_pod_would_fit_without_it(cpu, reason):
    pool = node_pool(requirements=[requirement(names.ZONE, DOWN)])
    items = [pool, *OUTAGE, *elsewhere("old", "Drifted"), pod("web", "old", cpu=cpu)]

    [stays] = (node["stays"] for node in plan(items)["nodes"] if node["name"] == "old")

    assert [stay["reason"] for stay in stays if stay["method"] == "drift"] == [reason]


def test_check_does_not_blame_a_pool_or_a_pod_for_the_outage():
    pool = node_pool(requirements=[requirement(names.ZONE, DOWN)])

    report = json.loads(run([pool, *OUTAGE], "check", "-o", "json", "--ignore=adopt-small-pool"))

    assert {finding["rule"] for finding in report["findings"]} == {"zone-down", "node-lost"}


def test_dead_nodes_with_pods_are_not_exempt_from_the_budget_while_their_zone_is_down():
    dead = [*failed("a", 600, "Drifted"), *failed("b", 600, "Drifted"), *OUTAGE[4:]]
    items = [node_pool(disruption={"budgets": [{"nodes": "1"}]}), *dead]

    assert plan_commands(items) == []
    assert plan_commands([*items, *member("c"), *member("d")])[0]["nodes"] == ["a"]


def test_a_repack_avoids_a_zone_whose_only_node_is_dead():
    sizes = requirement(names.INSTANCE_TYPE, "m5.2xlarge", "c6a.large")
    zones = requirement(names.ZONE, DOWN, OTHER)
    dead = with_ready(member("dead", annotations=PROTECTED), "Unknown", 600)
    pods = [pod(f"web-{number}", "big", cpu="1200m") for number in range(2)]
    pool = node_pool(requirements=[requirement(names.CAPACITY_TYPE, "on-demand"), sizes, zones])

    [command] = plan_commands([pool, *dead, *elsewhere("big"), *pods])

    assert [allows_zone(r, DOWN) for r in command["replacements"]] == [False, False]


def list_record_writes(*items):
    view = load_snapshot(node_pool(), *items).store.freeze()
    patches = outage_record.update(view, find_outages(view, MOMENT), MOMENT)
    return {p.ref.name: p.body["metadata"]["annotations"][names.ZONE_OUTAGES] for p in patches}


def test_two_survivors_record_an_outage_until_a_node_works_in_the_zone():
    text, others = f"{DOWN}={ago(600)}", [*elsewhere("x"), *elsewhere("y")]

    assert list_record_writes(*OUTAGE, *others, *elsewhere("z")) == {"x": text, "y": text}
    assert list_record_writes(*others, *recording("z", text)) == {"x": text}
    assert list_record_writes(*others, *recording("z", text), *launched("n", 400)) == {"z": None}


def test_a_zone_without_nodes_is_avoided_after_its_outage_has_timed_out():
    view = load_snapshot(node_pool(), *recording("x", f"{DOWN}={ago(5 * HOUR)}")).store.freeze()

    ctx = DisruptionContext(view, MOMENT)

    assert (ctx.outages, ctx.unready_zones) == ({}, {DOWN})


@pytest.mark.parametrize(
    ("key", "state", "is_replaced"),
    [
        (names.ZONE, "failed", False),
        (names.ZONE, "record", False),
        (names.ZONE, "ready", True),
        (names.HOSTNAME, "failed", True),
    ],
)
def test_a_zone_that_is_down_is_the_current_domain_of_a_zonal_rollout(key, state, is_replaced):
    pool = merge(drift_pool(), {"metadata": {"annotations": {names.ROLLOUT_TOPOLOGY_KEY: key}}})
    items = [*STATES[state]("a"), *STATES[state]("b"), *elsewhere("x", "Drifted"), pod("on-x", "x")]

    assert (["x"] in removed([pool, *items])) is is_replaced


@pytest.mark.parametrize(
    ("lost_s", "pending_s", "is_held"), [(600, 9000, True), (2820, 9000, False), (2820, 2700, True)]
)
def test_deleted_nodes_hold_the_others_only_while_their_pods_need_room(lost_s, pending_s, is_held):
    condition = {"type": "PodScheduled", "status": "False", "reason": "Unschedulable"}
    fields = {
        "metadata": {"creationTimestamp": ago(pending_s)},
        "status": {"phase": "Pending", "conditions": [condition]},
    }
    items = (*recording("a", f"{DOWN}={ago(lost_s)}"), merge(pod("web", ""), fields))
    view = load_snapshot(*items).store

    assert any(outages.check(HoldContext(view, MOMENT, Method.EMPTINESS))) is is_held
    assert DOWN in find_outages(view, MOMENT)
