"""The forecast for a rollout's deadline and its blockers, in ``rollout status`` and ``plan``."""

import cProfile
import json
from datetime import datetime, timedelta

import pytest

from tests.support.app.kubectl_dumps import NOW, load_snapshot, obj, pod
from tests.support.app.rollouts import busy_node, drift_command, node_class, rolled_pool
from tests.support.app.v1_dumps import plan, read_report, run
from unmoor.app.rollout import StatusRequest, read_status
from unmoor.model import names
from unmoor.model.moment import rfc3339
from unmoor.policy.holds import deadline_schedule
from unmoor.sim.apiserver.json_patch import merge

START = datetime.fromisoformat(NOW)
PROTECTED = {names.DO_NOT_DISRUPT: "true"}
NEXT_WEEK = json.dumps(
    [{"days": [f"{START - timedelta(days=2):%a}".lower()], "start": "02:00", "end": "04:00"}]
)


def after(**length):
    return rfc3339(START + timedelta(**length))


def settings(**data):
    data = {f"unmoor.{key}": value for key, value in data.items()}
    return obj("ConfigMap", "karpenter-global-settings", {"namespace": "karpenter"}, data=data)


def cluster(deadline, annotations=None, budget="1", nodes=12, *, more=(), **pool):
    annotations = {names.ROLLOUT_DEADLINE: deadline} | (annotations or {}) if deadline else {}
    old = [item for n in range(nodes) for item in busy_node(f"old-{n}", "Drifted")]
    return [
        rolled_pool(annotations=annotations, budgets=[budget], **pool),
        node_class(),
        *old,
        *more,
    ]


def read(items):
    [status] = read_status(load_snapshot(*items), StatusRequest(["main"])).pools
    return status


def list_values(status):
    return [(obstacle.control, obstacle.value) for obstacle in status.deadline.obstacles]


def kept(name="kept"):
    return busy_node(name, "Drifted", pod_annotations=PROTECTED)


def strict_pdb(app, **meta):
    spec = {"maxUnavailable": 0, "selector": {"matchLabels": {"app": app}}}
    status = {"disruptionsAllowed": 0, "currentHealthy": 1, "desiredHealthy": 1, "expectedPods": 1}
    return obj("PodDisruptionBudget", app, {"namespace": "shop", **meta}, spec=spec, status=status)


def test_a_protection_that_gives_way_does_not_block_the_rollout():
    status = read(cluster(after(hours=4), more=kept()))

    assert (status.deadline.is_met, status.deadline.obstacles) == (True, ())
    assert (status.counts["blocked"], status.is_blocked) == (0, False)
    [workload] = status.blockers
    [blocking] = workload.pods
    assert (workload.namespace, blocking.node, blocking.limited_by) == (
        "shop",
        "kept",
        names.ROLLOUT_DEADLINE,
    )
    assert (
        START + timedelta(hours=3) < blocking.moves_at < status.estimated_end <= status.deadline.at
    )


@pytest.mark.parametrize("deadline", [None, "soon", "2020-01-01T00:00:00Z"])
def test_without_a_deadline_that_applies_blockers_are_listed_without_a_time(deadline):
    status = read(cluster(deadline, nodes=1, more=kept()))

    assert status.deadline is None
    assert [(w.namespace, w.moves_at, w.pods[0].reason) for w in status.blockers] == [
        ("shop", None, "do-not-evict")
    ]


def test_karpenter_has_blockers_but_no_deadline():
    status = read(cluster(after(hours=4), nodes=1, more=kept(), is_adopted=False))

    assert status.deadline is None
    assert [(w.moves_at, w.pods[0].limited_by) for w in status.blockers] == [(None, "")]


def test_the_budget_that_is_named_would_do_and_a_much_smaller_one_would_not():
    [(control, value)] = list_values(read(cluster(after(minutes=15))))

    assert control == "budget"
    assert read(cluster(after(minutes=15), budget=value)).deadline.is_met
    assert not read(cluster(after(minutes=15), budget=str(int(value) // 2))).deadline.is_met


def test_a_budget_of_zero_is_one_obstacle():
    assert list_values(read(cluster(after(hours=4), budget="0"))) == [("budget", "1")]


def test_the_pace_that_is_named_would_do():
    [(control, value)] = list_values(read(cluster(after(hours=4), {names.PACE: "1h"})))

    assert (control, value) == ("pace", "15m")
    assert read(cluster(after(hours=4), {names.PACE: value})).deadline.is_met


def test_every_control_that_is_in_the_way_is_named():
    controls = {names.MAINTENANCE_WINDOWS: NEXT_WEEK, names.ROLLOUT_TOPOLOGY_KEY: names.ZONE}

    status = read(cluster(after(minutes=15), controls))

    assert [control for control, _ in list_values(status)] == ["windows", "budget"]


@pytest.mark.parametrize(
    ("key", "value"),
    [("maxDisruptedNodes", "1"), ("maxConcurrentCommands", "1"), ("driftBakeTime", "1h")],
)
def test_a_setting_is_named_with_a_value_that_would_do(key, value):
    def read_with(value):
        return read(cluster(after(minutes=15), budget="100%", more=[settings(**{key: value})]))

    [obstacle] = read_with(value).deadline.obstacles

    assert obstacle.field == f"unmoor.{key}"
    assert read_with(obstacle.value).deadline.is_met


@pytest.mark.parametrize("deadline", [after(minutes=1), "1m"])
def test_if_no_control_helps_a_later_deadline_is_named(deadline):
    [(control, value)] = list_values(read(cluster(deadline)))

    assert control == "deadline"
    assert read(cluster(value)).deadline.is_met


def test_a_pause_makes_every_node_late():
    status = read(cluster(after(hours=4), {names.PAUSED: "true"}, nodes=2))

    [obstacle] = status.deadline.obstacles
    assert status.deadline.late_nodes == ("old-0", "old-1")
    assert "paused" in obstacle.message


@pytest.mark.parametrize(
    ("reason", "is_met"), [("Finalizer", False), ("PodDisruptionBudget", True)]
)
def test_a_stalled_drain_is_late_unless_the_deadline_ends_its_cause(reason, is_met):
    stalled = {"reason": reason, "message": "it is stuck"}
    command = drift_command("drift-1", "busy", phase="Deleting", stalled=stalled)
    node = busy_node("busy", "Drifted", annotations={names.DISRUPTION: "drift-1"})

    deadline = read(cluster(after(hours=4), budget="2", nodes=1, more=[command, *node])).deadline

    assert deadline.is_met is is_met
    assert [o.message for o in deadline.obstacles] == ["a drain is stalled: it is stuck"][is_met:]


def test_a_pdb_that_only_a_deletion_passes_names_the_value_of_the_chart():
    items = cluster(after(hours=4), nodes=2, more=[strict_pdb("old-1")])

    status = read(items)

    [obstacle] = status.deadline.obstacles
    assert (status.deadline.late_nodes, status.blockers[0].moves_at) == (("old-1",), None)
    assert "deadline.deletePods" in obstacle.remedy
    assert read([*items, settings(deadlineDeletesPods="true")]).deadline.is_met


def test_the_text_and_the_plan_have_the_same_forecast():
    items = cluster(after(hours=4), {names.PACE: "1h"}, nodes=6, more=kept())

    [status] = json.loads(run(items, "rollout", "status", "-o", "json"))["pools"]
    [planned] = plan(items)["rollouts"]

    assert (planned["deadline"], planned["blockers"]) == (status["deadline"], status["blockers"])
    for command in (("rollout", "status"), ("plan", "-v")):
        text = read_report(items, *command)
        assert "is expected to be missed by 3 nodes" in text
        assert status["deadline"]["obstacles"][0]["remedy"] in text
        assert f"Its pod moves at {status['blockers'][0]['movesAt']}" in text


def test_a_short_plan_keeps_the_remedy_of_a_long_obstacle():
    items = cluster(after(hours=4), more=[*busy_node("db", "Drifted"), strict_pdb("db")])

    assert "set the chart's value deadline.deletePods" in read_report(items, "plan")


def test_a_pod_whose_protection_has_given_way_stays_listed_until_it_moves():
    node, *rest = kept()
    enforced = {"metadata": {"annotations": {names.ENFORCED_DEADLINE: after(minutes=1)}}}
    items = cluster(after(minutes=1), nodes=1, more=[merge(node, enforced), *rest])

    [workload] = read(items).blockers
    explanation = json.loads(run(items, "explain", "pod/shop/web-kept", "-o", "json"))

    assert (workload.pods[0].reason, workload.pods[0].protected_until) == ("do-not-evict", START)
    assert workload.moves_at >= START
    assert explanation["outcome"] == "movable"
    assert "has ended" in explanation["because"][-1]["message"]


def test_explain_says_until_when_a_pod_is_protected():
    items = cluster(after(hours=4), nodes=1, more=kept())
    until = read(items).blockers[0].pods[0].protected_until

    text = read_report(items, "explain", "pod/shop/web-kept")

    assert f"the wait ends by {rfc3339(until)} ({names.ROLLOUT_DEADLINE})" in text


@pytest.mark.parametrize(
    ("items", "note"),
    [
        (cluster("soon", nodes=1), "is 'soon': no deadline applies"),
        (cluster("2020-01-01T00:00:00Z", nodes=1), "2020-01-01T00:00:00Z, which has passed"),
        (cluster("4h", {"unmoor.dev/pacee": "1h"}, nodes=1), f"did you mean {names.PACE}?"),
        (cluster("4h", nodes=1, is_adopted=False), f"Karpenter ignores {names.ROLLOUT_DEADLINE}"),
    ],
)
def test_the_status_names_an_annotation_that_has_no_effect(items, note):
    assert note in read_report(items, "rollout", "status")


def test_a_plan_blames_no_workload_for_a_pod_that_a_running_command_moves():
    owner = {"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "api", "controller": True}
    owned = {"metadata": {"ownerReferences": [owner | {"uid": "ReplicaSet-api"}]}}
    pods = [merge(pod(f"api-{name}", name, cpu="10m"), owned) for name in ("busy", "old-0")]
    template = {"spec": {"containers": pods[0]["spec"]["containers"]}}
    api = obj(
        "ReplicaSet", "api", {"namespace": "shop"}, spec={"replicas": 2, "template": template}
    )
    command = drift_command("drift-1", "busy", phase="Deleting")
    node = busy_node("busy", "Drifted", annotations={names.DISRUPTION: "drift-1"})

    [planned] = plan(cluster(after(hours=4), nodes=1, more=[command, *node, api, *pods]))[
        "rollouts"
    ]

    assert (planned["deadline"]["isMet"], planned.get("blockers")) == (True, None)


def running_canary():
    revision = read(cluster(None)).revision
    command = drift_command("drift-1", "busy", revision=revision, phase="Launching")
    command = merge(command, {"metadata": {"creationTimestamp": after(seconds=-20)}})
    return [command, *busy_node("busy", "Drifted", annotations={names.DISRUPTION: "drift-1"})]


def read_both_forecasts(items):
    [status] = json.loads(run(items, "rollout", "status", "-o", "json"))["pools"]
    [planned] = plan(items)["rollouts"]
    return status["deadline"], planned["deadline"]


def test_a_node_whose_pod_fits_nowhere_is_late_already_while_the_canary_runs():
    node, claim, web = busy_node("pinned", "Drifted")
    pinned = [node, claim, merge(web, {"spec": {"nodeSelector": {"disk": "ssd"}}})]
    items = cluster(after(hours=4), nodes=1, more=[*running_canary(), *pinned])

    for deadline in read_both_forecasts(items):
        assert deadline["lateNodes"] == ["pinned"]
        assert "disk" in deadline["obstacles"][0]["message"]


def test_no_report_expects_a_pool_that_gets_no_new_nodes_to_meet_its_deadline():
    pool, *others = cluster(after(hours=4), nodes=2, more=running_canary())
    failing = {"type": "NodeRegistrationHealthy", "status": "False", "message": "no node joins"}
    conditions = [*pool["status"]["conditions"], failing]

    status, planned = read_both_forecasts(
        [merge(pool, {"status": {"conditions": conditions}}), *others]
    )

    assert planned == status
    assert "no node joins" in status["obstacles"][0]["message"]


@pytest.mark.parametrize("command", ["rollout status", "status", "check", "explain nodepool/main"])
def test_no_report_computes_the_schedule_again_for_each_blocked_node(command):
    def count_schedules(blocked):
        nodes = [item for n in range(blocked) for item in kept(f"kept-{n}")]
        with cProfile.Profile() as profile:
            run(cluster("7d", nodes=1, more=nodes), *command.split())
        code = deadline_schedule.get_times.__wrapped__.__code__
        return sum(entry.callcount for entry in profile.getstats() if entry.code is code)

    assert count_schedules(6) == count_schedules(3)
