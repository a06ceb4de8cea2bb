"""When the protections on a node give way to its pool's deadline, and which never do."""

import pytest

from tests.support import builders, local_volumes
from tests.support.builders import at, condition, moment, node, pdb
from tests.support.policy.rollout_controls import window
from tests.support.policy.tables import (
    PROTECTED,
    build_view,
    deployment,
    edit,
    mounting,
    named,
    pool,
    replica,
    stateful_set,
    volume_claim,
)
from unmoor.drain.deadlines import rollout_deadline
from unmoor.drain.pdbs import pdb_bypass
from unmoor.model import names
from unmoor.model.core.storage import PersistentVolume
from unmoor.model.disruption import DisruptionPhase, Health, HealthResult
from unmoor.model.karpenter.node_pool import Budget
from unmoor.model.moment import HOUR, MINUTE, rfc3339
from unmoor.policy import max_wait
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.drift import rollout
from unmoor.policy.holds import deadline_schedule, table
from unmoor.policy.holds.find import find_holds
from unmoor.policy.holds.types import HoldContext
from unmoor.policy.methods import deadlines
from unmoor.policy.schedules import annotation_errors
from unmoor.policy.schedules.rounds import LAUNCH_S
from unmoor.steps.verdict import Method

NO_CANARY = {"unmoor.driftCanary": "false"}
ENFORCED = {names.ENFORCED_DEADLINE: rfc3339(at(4 * HOUR))}


def drifted(name, since_s=0, annotations=None, *, is_blocked=True):
    conditions = (*builders.node_claim().status.conditions, condition("Drifted", since=at(since_s)))
    return (
        node(name, annotations=annotations or {}),
        builders.node_claim(f"m-{name}", node_name=name, conditions=conditions),
        builders.pod(f"app-{name}", on=name, annotations=PROTECTED if is_blocked else {}),
    )


def build(*objects, deadline="4h", budget="1", annotations=None, settings=NO_CANARY):
    own = pool({names.ROLLOUT_DEADLINE: deadline} | (annotations or {}), Budget(nodes=budget))
    return build_view([own, *objects], {"settings": settings})


def get_leads_s(view):
    """Return how long before the deadline of four hours each node gives way."""
    times = deadline_schedule.get_times(view, moment())
    return {name: (at(4 * HOUR) - time).total_seconds() for name, time in times.items()}


def check(view, rule, name="a", method=Method.DRIFT):
    ctx = HoldContext(view, moment(), method)
    return find_holds(ctx, ctx.to_candidate(view.node(name)), table.select(rule))


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("7d", at(7 * 24 * HOUR - 60)),
        (rfc3339(at(-30)), at(-30)),
        (rfc3339(at(-90)), None),
        ("2024-05-01T18:00:00+02:00", at(4 * HOUR)),
    ],
)
def test_a_time_applies_only_to_a_node_that_drifted_before_it(text, expected):
    view = build(drifted("a", -60), deadline=text)

    assert rollout_deadline.get_deadline(view, view.node("a")) == expected
    assert rollout_deadline.get_deadline(view, view.node("b")) is None


@pytest.mark.parametrize("text", ["soon", "0", "-1h", "1M", "2024-05-02", "2024-05-02T12:00:00"])
def test_an_invalid_value_is_reported_and_sets_no_deadline(text):
    view = build(drifted("a"), deadline=text)

    [error] = annotation_errors.validate_values(view.node_pool("default"))
    assert names.ROLLOUT_DEADLINE in error.field
    assert get_leads_s(view) == {}


@pytest.mark.parametrize("text", ["9999-12-31T23:59:59Z", "290y", "100000d"])
def test_a_distant_deadline_enforces_nothing(text):
    ctx = DisruptionContext(build(drifted("a"), deadline=text), moment())

    assert [*deadlines.find_enforcements(ctx)] == []


def test_blocked_nodes_give_way_one_round_after_another():
    nodes = [*map(drifted, "abcd")]

    alone, pairs = get_leads_s(build(nodes)), get_leads_s(build(nodes, budget="2"))

    assert MINUTE < alone["d"] < 5 * MINUTE
    assert [round(alone[name] / alone["d"]) for name in "abcd"] == [4, 3, 2, 1]
    assert pairs["a"] == pairs["b"] > pairs["c"] == pairs["d"]


def test_a_blocked_node_does_not_give_way_for_nodes_that_go_at_once():
    others = (drifted(name, is_blocked=False) for name in "bcd")

    assert get_leads_s(build(drifted("a"), *others))["a"] == get_leads_s(build(drifted("a")))["a"]


def test_the_rounds_leave_time_for_the_pace_and_the_canary():
    nodes = [*map(drifted, "abc")]

    paced = get_leads_s(build(nodes, annotations={names.PACE: "1h"}))
    baked = get_leads_s(build(nodes, budget="3", settings={"unmoor.driftBakeTime": "30m"}))

    assert HOUR < paced["a"] - paced["b"] < HOUR + 5 * MINUTE
    assert 30 * MINUTE < baked["a"] - baked["b"] < 35 * MINUTE
    assert baked["b"] == baked["c"]


def test_a_node_gives_way_in_the_last_window_of_its_pool():
    view = build(drifted("a"), annotations=window("13:00", "14:00"))

    assert 2 * HOUR < get_leads_s(view)["a"] < 2 * HOUR + 5 * MINUTE


@pytest.mark.parametrize(("grace_s", "lead_s"), [(1800, 1800), (7 * 24 * 3600, 2 * HOUR)])
def test_a_grace_period_claims_at_most_half_of_the_time(grace_s, lead_s):
    *objects, pod = drifted("a")
    view = build(*objects, edit(pod, spec={"terminationGracePeriodSeconds": grace_s}))

    assert lead_s < get_leads_s(view)["a"] < lead_s + 5 * MINUTE


def slow_replica(name, start_s, **fields):
    return replica(name, age_s=HOUR, since_s=HOUR - start_s, **fields)


def test_only_the_next_round_waits_for_the_successor_of_an_evicted_pod():
    def get_leads_with_start_s(start_s):
        pods = (slow_replica(f"db-{n}", start_s, kind="StatefulSet") for n in range(2))
        return get_leads_s(build(*map(drifted, "ab"), stateful_set(2, "db"), *pods))

    fast, slow = get_leads_with_start_s(20), get_leads_with_start_s(220)

    assert slow["b"] == fast["b"]
    assert slow["a"] - fast["a"] == deadline_schedule.MARGIN * 200


def test_a_surge_has_time_for_its_successor_to_become_available():
    def get_lead_s(start_s, min_ready_s):
        owners = deployment(annotations={names.SURGE: "true"}, minReadySeconds=min_ready_s)
        return get_leads_s(build(drifted("a"), owners, slow_replica("web-0", start_s)))["a"]

    assert get_lead_s(120, 100) - get_lead_s(20, 0) == deadline_schedule.MARGIN * 200


def test_a_pod_keeps_its_whole_grace_period_after_a_slow_launch():
    *objects, pod = drifted("a")
    view = build(*objects, edit(pod, spec={"terminationGracePeriodSeconds": 600}))

    late_s = view.settings.timing.disruption_interval_s + deadline_schedule.MARGIN * LAUNCH_S
    evicted_at = moment(4 * HOUR - get_leads_s(view)["a"] + late_s)

    assert rollout_deadline.get_allowed_grace_s(view, view.node("a"), evicted_at) >= 600


def test_a_hold_says_when_it_gives_way_and_ends_once_the_node_is_marked():
    [hold] = check(build(drifted("a")), "pod-annotations")

    assert at(3 * HOUR) < hold.until < at(4 * HOUR)
    assert hold.note == f"the wait ends by {rfc3339(hold.until)} ({names.ROLLOUT_DEADLINE})"
    assert check(build(drifted("a", 0, ENFORCED)), "pod-annotations") == []
    assert check(build(drifted("a", 0, ENFORCED), deadline="5h"), "pod-annotations") != []


def test_the_pdb_of_a_leader_never_gives_way():
    leader = replica("db-0", kind="StatefulSet", labels={"role": "primary"})
    standby = replica("db-1", kind="StatefulSet", is_ready=False)
    objects = (drifted("a", 0, ENFORCED), leader, standby, pdb(selector={"role": "primary"}))

    [hold] = check(build(objects, settings={"unmoor.deadlineDeletesPods": "true"}), "pdbs")

    assert "because PDB shop/web protects a leader" in hold.note


@pytest.mark.parametrize(
    ("labels", "exemption"),
    [
        ({"spilo-role": "master"}, "PDB shop/web protects a leader"),
        (
            {"critical-operation": "true"},
            "PDB shop/web protects a critical operation of a database",
        ),
        ({"app": "activemq"}, ""),
    ],
)
def test_zalandos_pdbs_never_give_way_without_an_owner_or_a_standby(labels, exemption):
    member, budget = replica("db-0", kind="StatefulSet", labels=labels), pdb(selector=labels)
    objects = (drifted("a", 0, ENFORCED), member, budget)
    view = build(objects, settings={"unmoor.deadlineDeletesPods": "true"})

    assert rollout_deadline.explain_exemption(view, member, budget) == exemption
    assert pdb_bypass.is_allowed(view, member) is not bool(exemption)


def test_a_pdb_with_an_owner_that_is_not_marked_as_its_controller_never_gives_way():
    owner = {"apiVersion": "example.com/v1", "kind": "Kafka", "name": "events", "uid": "1"}
    owned = edit(pdb(selector={"app": "kafka"}), metadata={"ownerReferences": [owner]})
    broker = replica("kafka-0", kind="StatefulSet", labels={"app": "kafka"})
    objects = (drifted("a", 0, ENFORCED), broker, owned)

    [hold] = check(build(objects, settings={"unmoor.deadlineDeletesPods": "true"}), "pdbs")

    assert "because PDB shop/web belongs to Kafka events" in hold.note


def test_local_data_never_gives_way():
    spec = local_volumes.volume_spec(local_volumes.LOCAL, local_volumes.term("a"))
    disk = named(PersistentVolume, "data", spec, namespace=""), volume_claim(volumeName="data")
    objects = (drifted("a", 0, ENFORCED), disk, replica(spec=mounting()))
    view = build(objects, settings={"unmoor.maxWait": "72h"})

    assert max_wait.is_over(view, view.node("a"), at(0))
    assert check(view, "local-data") != []


@pytest.mark.parametrize(("annotations", "count"), [({}, 1), ({names.PAUSED: "true"}, 0)])
def test_nothing_gives_way_during_a_pause(annotations, count):
    view = build(drifted("a"), deadline="1s", annotations=annotations)

    assert len([*deadlines.find_enforcements(DisruptionContext(view, moment()))]) == count


@pytest.mark.parametrize(("has_failed", "changes"), [(False, []), (True, [("a", None)])])
def test_a_halt_brings_the_protections_back(has_failed, changes):
    node_a = drifted("a", 0, ENFORCED)
    view = build(node_a, settings={})
    canary = builders.replace_fields(
        builders.disruption("canary", method="drift", phase=DisruptionPhase.SUCCEEDED),
        spec__revisions={"default": rollout.get_revision(view, view.node_pool("default"))},
        status__finished_at=at(-10),
        status__health={"default": Health(HealthResult.NODE_NOT_READY, "it failed")},
    )
    ctx = DisruptionContext(build(node_a, canary, settings={}) if has_failed else view, moment())

    assert [(n.name, deadline) for n, deadline in deadlines.find_enforcements(ctx)] == changes


@pytest.mark.parametrize(("deadline", "is_held"), [("4h", False), ("6m", True), ("1s", False)])
def test_consolidation_leaves_the_budget_to_a_rollout_near_its_deadline(deadline, is_held):
    view = build(drifted("a", -60), deadline=deadline)

    assert bool(check(view, "rollout", "b", Method.CONSOLIDATION)) is is_held
