"""Expiration and drift finish or name their obstacle, and all reports agree with the controller."""

import json
from datetime import datetime, timedelta

import msgspec
import pytest

from tests.support.analysis.plan_validator.inputs import load_catalog
from tests.support.analysis.plan_validator.validate import validate_plan
from tests.support.app.kubectl_dumps import NOW, load_snapshot, obj, pod, propose
from tests.support.app.v1_dumps import member, node_pool, plan, read_report, run
from unmoor.analysis.apply import direct_mode, preconditions
from unmoor.analysis.plan.schema import PlanDocument
from unmoor.model import names
from unmoor.sim import virtual_time
from unmoor.sim.apiserver.json_patch import merge
from unmoor.sim.replay.run import ReplayScenario, replay
from unmoor.steps.verdict import Reason

STARTUP_TAINT = {"key": "example.com/agent", "effect": "NoSchedule"}
SHIFT_TAINT = {"key": names.ZONAL_SHIFT, "effect": "NoSchedule"}
PROTECTED = {names.DO_NOT_DISRUPT: "true"}
PRICE_RULES = {"price", "saving", "no-saving", "node-count", "replacement"}
DUE = {"expiration": ((), {"expireAfter": "1h"}), "drift": (("Drifted",), {})}


def small_pool(nodes="10%", after="30s"):
    disruption = {"consolidationPolicy": "WhenEmpty", "consolidateAfter": after}
    return node_pool(disruption=disruption | {"budgets": [{"nodes": nodes}]})


def due(name, method, **more):
    conditions, spec = DUE[method]
    return member(name, *conditions, **spec, **more)


def dead(items):
    node, claim = items
    ready = node["status"]["conditions"][0] | {"status": "Unknown"}
    return [merge(node, {"status": {"conditions": [ready]}}), claim]


def uninitialized(items, **metadata):
    node, claim = items
    patch = {"metadata": {"labels": {names.INITIALIZED: None}, **metadata}}
    conditions = [c for c in claim["status"]["conditions"] if c["type"] != "Initialized"]
    return [
        merge(node, patch | {"spec": {"taints": [STARTUP_TAINT]}}),
        merge(
            claim,
            {"spec": {"startupTaints": [STARTUP_TAINT]}, "status": {"conditions": conditions}},
        ),
    ]


def shifted(items):
    return [merge(items[0], {"spec": {"taints": [SHIFT_TAINT]}}), items[1]]


def build_pdb(allowed=0, name="pdb"):
    status = {"disruptionsAllowed": allowed, "currentHealthy": 1, "desiredHealthy": 1}
    return obj(
        "PodDisruptionBudget", name, spec={"selector": {}, "maxUnavailable": allowed}, status=status
    )


def valid_plan(items):
    """Return the commands of a plan that breaks no rule. The validator has other prices."""
    document = plan(items)
    findings = validate_plan(items, document, load_catalog())
    assert [f for f in findings if f.rule not in PRICE_RULES] == []
    return document["commands"]


def summarize(commands):
    return [" ".join([command["method"], *command["nodes"]]) for command in commands]


def explain(items, name):
    return json.loads(run(items, "explain", f"node/{name}", "-o", "json"))


def test_the_lower_bound_covers_the_nodes_that_other_methods_remove():
    items = [
        small_pool(),
        *dead(due("bad", "expiration")),
        *member("e"),
        *member("n"),
        pod("p", "n"),
    ]

    document = plan(items)

    assert document["bound"]["pricePerHour"] == document["after"]["pricePerHour"]


@pytest.mark.parametrize(("mode", "limit"), [("standalone", "10m"), ("beside", "1h")])
def test_only_the_grace_period_limits_a_drain_beside_karpenter(mode, limit):
    deadline = {names.DRAIN_DEADLINE: "20m"}
    old = due("a", "drift", terminationGracePeriod="1h", annotations=deadline)

    document = plan(
        [node_pool(), *old, pod("p", "a", PROTECTED)],
        "--set=settings.unmoor.drainDeadline=10m",
        f"--mode={mode}",
    )

    assert f"waits up to {limit} for it" in str(document["commands"][0]["risks"])


@pytest.mark.parametrize(("down_s", "is_reported"), [(60, True), (600, False)])
def test_the_validator_exempts_a_dead_node_with_pods_after_five_minutes(down_s, is_reported):
    items = [small_pool("1"), *dead(due("a", "drift")), *dead(member("b")), pod("p", "a")]
    items += [*member("c"), *member("d")]
    document = plan(items)
    since = datetime.fromisoformat(document["at"]) - timedelta(seconds=down_s)
    items[1]["status"]["conditions"][0]["lastTransitionTime"] = since.isoformat()

    findings = validate_plan(items, document, load_catalog())

    assert ("node-budget" in {finding.rule for finding in findings}) == is_reported


def test_a_dead_node_expires_and_frees_the_budget_that_it_used():
    items = [small_pool(), *dead(due("bad", "expiration")), *member("e0"), *member("e1")]

    commands = valid_plan(items)

    assert summarize(commands) == ["expiration bad", "emptiness e0", "emptiness e1"]
    assert commands[0]["budgets"] == []


@pytest.mark.parametrize("method", DUE)
@pytest.mark.parametrize("state", [dead, uninitialized, lambda items: dead(uninitialized(items))])
@pytest.mark.parametrize("has_pods", [False, True])
def test_a_broken_node_goes_when_it_is_due(method, state, has_pods):
    items = [small_pool(), *state(due("bad", method)), *[pod("p", "bad")] * has_pods]

    assert summarize(valid_plan(items)) == [f"{method} bad"]
    assert explain(items, "bad")["outcome"] == "removable"


def test_more_dead_nodes_than_the_budget_allows_all_go():
    empty = [item for n in "ab" for item in dead(member(n, labels={names.ZONE: f"eu-west-1{n}"}))]
    busy = [*dead(due("c", "drift", labels={names.ZONE: "eu-west-1c"})), pod("p", "c")]

    assert summarize(valid_plan([small_pool(), *empty, *busy])) == ["drift c", "emptiness a b"]


def test_a_node_whose_pods_may_still_serve_needs_the_budget():
    node, claim = dead(due("a", "drift"))
    node["status"]["conditions"][0]["lastTransitionTime"] = NOW

    assert propose(load_snapshot(small_pool(), node, claim, pod("p", "a"))).command is None


@pytest.mark.parametrize("state", [dead, uninitialized])
def test_a_budget_of_zero_keeps_a_broken_node(state):
    assert valid_plan([small_pool("0"), *state(due("bad", "expiration"))]) == []


def test_an_uninitialized_node_that_runs_pods_needs_the_budget():
    items = [small_pool(after="Never"), *dead(member("bad")), *uninitialized(due("a", "drift"))]

    assert valid_plan([*items, pod("p", "a")]) == []


def test_a_node_that_is_still_starting_does_not_drift_away():
    items = [small_pool(), *uninitialized(due("new", "drift"), creationTimestamp=NOW)]

    assert propose(load_snapshot(*items)).command is None


def test_a_nomination_does_not_keep_a_node_that_never_initialized():
    status = {"phase": "Pending", "nominatedNodeName": "bad"}
    items = [small_pool(), *uninitialized(due("bad", "expiration"))]

    assert propose(load_snapshot(*items, merge(pod("p", ""), {"status": status}))).command


def test_explain_does_not_take_another_nodes_command_for_its_own():
    items = [small_pool(), *uninitialized(due("bad", "expiration")), *member("a"), pod("p", "a")]

    assert explain(items, "a")["outcome"] == "stays"


def test_a_dead_node_that_no_method_removes_is_named_everywhere():
    items = [small_pool(after="Never"), *dead(member("bad")), *due("a", "drift")]
    remedy = "node bad is NotReady, so bring the machine back, or terminate its instance"

    (verdict,) = (v for v in propose(load_snapshot(*items)).verdicts if v.event)

    assert (verdict.subject.name, verdict.reason) == ("a", Reason.BUDGET_EXHAUSTED)
    assert remedy in verdict.message
    for command in (["plan"], ["explain", "node/a"], ["explain", "nodepool/main"], ["check"]):
        assert remedy in read_report(items, *command), command


def test_check_names_a_node_and_a_claim_that_never_came_up():
    _, claim = member("lost")
    claim["status"] = {
        "conditions": claim["status"]["conditions"][:1],
        "providerID": "aws:///z/lost",
    }
    items = [small_pool(), *uninitialized(member("bad")), claim]

    report = read_report(items, "check")

    assert valid_plan(items) == []
    assert "it has not initialized in 2h: " in report
    assert "example.com/agent" in report
    assert "kubectl delete nodeclaim/claim-lost" in report


BLOCKERS = {
    "pdb": [pod("p", "a"), build_pdb()],
    "two pdbs": [pod("p", "a"), build_pdb(1), build_pdb(1, "other")],
    "annotation": [pod("p", "a", PROTECTED)],
}


@pytest.mark.parametrize("method", DUE)
@pytest.mark.parametrize("blocker", BLOCKERS)
def test_a_grace_period_lets_a_blocked_node_go_and_names_the_risk(method, blocker):
    items = [small_pool(), *due("a", method, terminationGracePeriod="1h"), *BLOCKERS[blocker]]

    (command,) = valid_plan(items)

    assert (command["method"], len(command["replacements"])) == (method, 1)
    assert (command["risks"][0]["kind"], command["risks"][0]["pod"]) == (
        "deleted-at-deadline",
        "shop/p",
    )
    assert command["durationSeconds"] > 3600
    report = read_report(items, "explain", "node/a")
    assert f"can be replaced by {method}" in report
    assert "deleted within terminationGracePeriod (1h)" in report


@pytest.mark.parametrize("blocker", BLOCKERS)
def test_without_a_grace_period_the_blocker_of_an_expired_node_is_named(blocker):
    items = [small_pool(), *due("a", "expiration"), *BLOCKERS[blocker]]

    assert valid_plan(items) == []
    assert "- a: pod shop/p" in read_report(items, "plan", "-v")


def test_the_validator_rejects_a_forced_deletion_that_is_not_named():
    items = [small_pool(), *due("a", "drift", terminationGracePeriod="1h"), *BLOCKERS["pdb"]]
    document = plan(items)
    document["commands"][0]["risks"] = []

    assert "pdb" in {finding.rule for finding in validate_plan(items, document, load_catalog())}


def test_a_protection_that_expires_before_the_deadline_is_no_risk():
    node = due("a", "drift", terminationGracePeriod="5h")

    (command,) = valid_plan([small_pool(), *node, pod("p", "a", {names.DO_NOT_DISRUPT: "3h"})])

    assert "deleted-at-deadline" not in {risk["kind"] for risk in command["risks"]}
    assert 3600 < command["durationSeconds"] < 4000


def test_a_grace_period_does_not_override_the_annotation_of_a_node():
    node = due("a", "drift", terminationGracePeriod="1h", annotations=PROTECTED)

    assert valid_plan([small_pool(), *node]) == []


def test_a_blocked_node_does_not_hold_the_budget_before_the_others_have_gone():
    nodes = [item for name in "ab" for item in due(name, "drift", terminationGracePeriod="1h")]
    items = [small_pool(), *nodes, pod("p", "a", PROTECTED, cpu=6), pod("q", "b", cpu=6)]

    assert summarize(valid_plan(items)) == ["drift b", "drift a"]


@pytest.mark.parametrize("conditions", [(), ("Drifted",)])
@pytest.mark.parametrize("expiry", ["1h", "Never"])
def test_a_node_in_a_zonal_shift_stays(conditions, expiry):
    node = member("a", *conditions, expireAfter=expiry, terminationGracePeriod="1h")
    items = [node_pool(), *shifted(node)]

    assert valid_plan(items) == []
    assert "wait for the zonal shift to end" in read_report(items, "explain", "node/a")


@pytest.mark.parametrize("conditions", [(), ("Drifted",)])
def test_neither_pods_nor_replacements_go_to_a_shifted_zone(conditions):
    elsewhere = member("b", *conditions, labels={names.ZONE: "eu-west-1b"})
    tolerant = pod("p", "b", tolerations=[SHIFT_TAINT | {"operator": "Exists"}])

    (command,) = valid_plan([node_pool(), *shifted(member("a")), *elsewhere, tolerant])

    (replacement,) = command["replacements"]
    (zones,) = (r for r in replacement["requirements"] if r["key"] == names.ZONE)
    assert ("eu-west-1a" in zones["values"]) == (zones["operator"] == "NotIn")


@pytest.mark.slow
def test_a_replay_removes_what_the_plan_removes():
    items = [
        small_pool("100%"),
        *dead(due("dead", "expiration")),
        *uninitialized(due("expired", "expiration")),
        *uninitialized(member("stuck")),
        *due("a", "drift", terminationGracePeriod="2m"),
        *BLOCKERS["pdb"],
    ]

    report = virtual_time.run(replay(load_snapshot(*items), ReplayScenario(hours=0.2, churn=0)))

    assert not report.crashes
    assert {violation.pod for violation in report.violations} == {"shop/p"}
    planned = {name for command in valid_plan(items) for name in command["nodes"]}
    assert set(report.removed_nodes) == planned == {"dead", "expired", "a"}


def test_apply_forces_a_drain_only_through_the_controller_and_as_planned():
    unblocked = [small_pool(), *due("a", "drift", terminationGracePeriod="1h"), pod("p", "a")]
    blocked = [*unblocked, build_pdb()]
    snapshot = load_snapshot(*blocked)
    with_risk, without_risk = (msgspec.convert(plan(i), PlanDocument) for i in (blocked, unblocked))

    def validate(document):
        view, moment = snapshot.store.freeze(), snapshot.moment
        return preconditions.validate_command(view, document, 0, [view.node("a")], moment)

    assert validate(with_risk).action == "drift/replace"
    with pytest.raises(preconditions.PreconditionError, match="blocked by PDB"):
        validate(without_risk)
    with pytest.raises(preconditions.PreconditionError, match="requires a running controller"):
        direct_mode.check_not_forced(with_risk.commands[0])
