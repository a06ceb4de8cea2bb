"""Tests the repair method, its holds, and what the reports say about it."""

import json
import re

import pytest
import yaml
from msgspec.structs import replace

from tests.support import builders
from tests.support.builders import at, condition, replace_fields
from tests.support.policy.priced_cluster import (
    EXHAUSTED_PDB,
    MEDIUM,
    SMALL,
    consolidate,
    consolidating_pool,
    disrupted_nodes,
    get_verdict,
    make_context,
    node,
    pod,
)
from tests.support.pool_kinds import BOTH_KINDS
from tests.tidy import tree
from unmoor.analysis.check.runner import run_checks
from unmoor.analysis.explain.node import explain_node
from unmoor.lifecycle.disruption.cleanup import find_prunable
from unmoor.model import names
from unmoor.model.config.settings import Settings, observes_everything
from unmoor.model.core.node_faults import HEALTHY_STATUS
from unmoor.model.disruption import DisruptionPhase, PoolShare
from unmoor.model.moment import rfc3339
from unmoor.policy.backoffs import REPAIR_HALT_S
from unmoor.policy.methods import registry, repair, waiting
from unmoor.policy.repair.node_health import parse_rules
from unmoor.policy.schedules.annotation_errors import validate_annotations
from unmoor.reports.dump.anonymize import _anonymize_repair_rules
from unmoor.steps.verdict import Reason

pytestmark = BOTH_KINDS

RULES = """[{"type": "Ready", "status": "Unknown", "for": "30m"},
 {"type": "Ready", "status": "False", "for": "30m"},
 {"type": "KernelReady", "status": "False", "for": "10m"}]"""
GUIDE = (tree.ROOT / "docs/disruption/repair.md").read_text()
EKS_AGENT, PROBLEM_DETECTOR = re.findall(r"```yaml\n(.*?)```", GUIDE, re.DOTALL)
REQUEST = {names.REPLACE: "true"}
KEEP = {names.DO_NOT_REPAIR: "true"}


def pool(rules=RULES, name="default"):
    annotations = {} if rules is None else {names.REPAIR: rules}
    plain = consolidating_pool(name, consolidation=None)
    return replace_fields(plain, metadata__annotations=annotations)


def sick(name, for_s=600, kind="KernelReady", status="False", **fields):
    obj, claim = node(name, MEDIUM, **fields)
    others = (c for c in obj.status.conditions if c.type != kind)
    conditions = (*others, condition(kind, status, since=at(-for_s)))
    return replace_fields(obj, status__conditions=conditions), claim


def healthy(count, **fields):
    return [node(f"ok{index}", MEDIUM, **fields) for index in range(count)]


def command(name="gone", phase=DisruptionPhase.SUCCEEDED, **fields):
    built = builders.disruption("repair-1", nodes=(name,), method="repair", phase=phase, **fields)
    return replace_fields(built, spec__node_pools={"default": PoolShare(nodes=(name,))})


def propose(*objects, rules=RULES):
    return repair.propose(make_context(pool(rules), *objects))


def reason(*objects, rules=RULES):
    return get_verdict(propose(*objects, rules=rules), "a").reason


def test_example_in_the_guide_launches_a_replacement():
    proposal = propose(sick("a"), pod("web-1", "a"))

    assert proposal.command.action == "repair/replace"
    assert "KernelReady is False" in proposal.command.reason


@pytest.mark.parametrize(
    ("rules", "own", "removed"), [(RULES, {}, []), (None, REQUEST, []), (None, {}, ["b"])]
)
def test_consolidation_moves_no_pod_to_a_node_that_awaits_repair(rules, own, removed):
    annotations = {} if rules is None else {names.REPAIR: rules}
    consolidating = replace_fields(consolidating_pool(), metadata__annotations=annotations)
    protected = pod("db-1", "a", cpu="100m", annotations={names.DO_NOT_DISRUPT: "true"})
    moved = pod("web-1", "b", cpu="100m")
    waiting = sick("a", 60, annotations=own)

    proposal = consolidate(consolidating, waiting, node("b", SMALL), protected, moved)

    assert disrupted_nodes(proposal) == removed


def starting(age_s):
    return sick("a", age_s, "Ready", created_at=at(-age_s), labels={names.INITIALIZED: "false"})


def with_claim(pair, annotations=None, **fields):
    obj, claim = pair
    merged = claim.metadata.annotations | (annotations or {})
    return obj, replace_fields(claim, metadata__annotations=merged, **fields)


def rebooted(pair, stage, ago_s=60):
    rebooting = condition("Rebooting", since=at(-ago_s), reason=stage)
    return with_claim(pair, status__conditions=(*pair[1].status.conditions, rebooting))


def failing(since):
    return node("a", annotations={names.STATUS_CHECK_FAILED: since})


@pytest.mark.parametrize(
    ("pair", "expected"),
    [
        (node("a"), Reason.HEALTHY),
        (sick("a", 599), Reason.FAULT_RECENT),
        (sick("a", status="Unknown"), Reason.HEALTHY),
        (sick("a", 1800, "Ready", "Unknown"), Reason.UNHEALTHY),
        (starting(1799), Reason.FAULT_RECENT),
        (starting(1800), Reason.UNHEALTHY),
        (failing(at(-299).isoformat()), Reason.FAULT_RECENT),
        (failing(at(-300).isoformat()), Reason.UNHEALTHY),
        (failing("yesterday"), Reason.HEALTHY),
        (node("a", annotations=REQUEST), Reason.REPLACEMENT_REQUESTED),
        (node("a", annotations={names.REPLACE: "no"}), Reason.REPAIR_INVALID),
        (sick("a", annotations={names.DO_NOT_DISRUPT: "true"}), Reason.DO_NOT_DISRUPT),
        (sick("a", annotations=KEEP), Reason.DO_NOT_REPAIR),
        (node("a", annotations=REQUEST | KEEP), Reason.DO_NOT_REPAIR),
        (with_claim(sick("a"), KEEP), Reason.DO_NOT_REPAIR),
        (sick("a", annotations={names.DO_NOT_REPAIR: "false"}), Reason.UNHEALTHY),
        (rebooted(sick("a"), "RebootRequested"), Reason.IN_DISRUPTION),
        (rebooted(sick("a"), "RebootIssued"), Reason.IN_DISRUPTION),
        (rebooted(sick("a"), "RebootIssued", ago_s=3601), Reason.UNHEALTHY),
        (rebooted(sick("a"), "RebootSucceeded"), Reason.UNHEALTHY),
    ],
)
def test_verdict(pair, expected):
    proposal = propose(pair)

    assert get_verdict(proposal, "a").reason is expected
    is_due = expected in {Reason.UNHEALTHY, Reason.REPLACEMENT_REQUESTED}
    assert disrupted_nodes(proposal) == ["a"] * is_due


@pytest.mark.parametrize(
    ("nodes", "listed", "other", "expected"),
    [
        ("0", "Unhealthy", node("b"), Reason.BUDGET_EXHAUSTED),
        ("0", "Drifted", node("b"), Reason.UNHEALTHY),
        ("1", "Unhealthy", sick("b", 60, "Ready"), Reason.UNHEALTHY),
        ("1", "Unhealthy", node("b", deleted_at=at(-1)), Reason.BUDGET_EXHAUSTED),
        ("1", "Unhealthy", rebooted(node("b"), "RebootIssued"), Reason.BUDGET_EXHAUSTED),
    ],
    ids=["zero", "other-reason", "not-ready", "deleted", "rebooting"],
)
def test_budget_for_unhealthy_counts_only_nodes_being_disrupted(nodes, listed, other, expected):
    owner = builders.with_budgets(pool(), {"nodes": nodes, "reasons": [listed]})

    proposal = repair.propose(make_context(owner, sick("a"), other, *healthy(8)))

    assert get_verdict(proposal, "a").reason is expected


def test_only_a_request_acts_without_rules():
    assert propose(sick("a", 9999, "Ready"), rules=None).verdicts == ()
    assert disrupted_nodes(propose(node("a", annotations=REQUEST), rules=None)) == ["a"]


def test_grace_period_does_not_override_a_pdb():
    obj, claim = node("a", annotations=REQUEST)
    claim = replace_fields(claim, spec__termination_grace_period="1h")
    web = pod("web-1", "a", labels={"app": "web"})
    web = replace_fields(web, status__conditions=(condition("Ready"),))

    assert reason(obj, claim, web, EXHAUSTED_PDB) is Reason.PDB_BLOCKED


def replicas(*states):
    pods = [pod(f"web-{i}", "a", "100m", labels={"app": "web"}) for i in range(len(states))]
    return tuple(
        replace_fields(p, status__conditions=(condition("Ready", str(is_ready)),))
        for p, is_ready in zip(pods, states, strict=True)
    )


def web_pdb(healthy, needed, name="web"):
    return builders.pdb(name, healthy=healthy, needed=needed)


PDB_CASES = {
    "no ready pod": ((*replicas(False, False), web_pdb(0, 1)), "30m", True),
    "a single replica": ((*replicas(False), web_pdb(0, 0)), "", True),
    "ready pods elsewhere": ((*replicas(False), web_pdb(2, 3)), "", True),
    "two PDBs": ((*replicas(False), web_pdb(0, 1), web_pdb(0, 1, "other")), "", True),
    "room once the unready pod has moved": ((*replicas(True, False), web_pdb(1, 1)), "", True),
    "the period limits the wait": ((*replicas(True, False), web_pdb(1, 1)), "1h", True),
    "no pod can be evicted": ((*replicas(True, False, False), web_pdb(1, 2)), "1h", True),
    "nothing ends the wait": ((*replicas(True, False, False), web_pdb(1, 2)), "", False),
    "all pods are needed": ((*replicas(True, False), web_pdb(1, 2)), "1h", False),
    "a ready pod that is needed": ((*replicas(True, False), web_pdb(1, 2)), "", False),
    "an unready pod elsewhere": ((*replicas(True), web_pdb(1, 1)), "", False),
}


@pytest.mark.parametrize(("objects", "period", "is_repaired"), PDB_CASES.values(), ids=PDB_CASES)
def test_a_pdb_holds_a_repair_only_for_a_ready_pod(objects, period, is_repaired):
    obj, claim = sick("a")
    claim = replace_fields(claim, spec__termination_grace_period=period)

    assert reason(obj, claim, *objects) is (Reason.UNHEALTHY if is_repaired else Reason.PDB_BLOCKED)


def test_a_pdb_with_ready_and_unready_pods_names_those_to_delete():
    proposal = propose(sick("a"), *replicas(True, False), web_pdb(1, 2))

    assert get_verdict(proposal, "a").message.endswith("delete the unready pods on it (web-1)")


def test_unready_pods_under_a_pdb_still_hold_other_methods():
    proposal = consolidate(node("a"), node("b"), *replicas(False, False), web_pdb(0, 1))

    assert get_verdict(proposal, "a").reason is Reason.PDB_BLOCKED


def rule(**fields):
    return json.dumps([{"type": "KernelReady", "status": "False", "for": "1m"} | fields])


@pytest.mark.parametrize(
    ("rules", "field"),
    [
        ("", "repair]"),
        ("true", "repair]"),
        (rule(status=None), "repair]"),
        (rule(after="1m"), "repair]"),
        (rule(type="not ready"), "[0].type"),
        (rule(status="no"), "[0].status"),
        (rule(type="Ready", status="True"), "[0].status"),
        (rule(status="True"), "[0].status"),
        (rule(type="KernelDeadlock"), "[0].status"),
        (rule(type="ReadOnlyFilesystem"), "[0].status"),
        *((rule(**{"for": text}), "[0].for") for text in ("30", "0s", "-1m", "soon")),
    ],
)
def test_malformed_rule_allows_nothing(rules, field):
    [error] = validate_annotations(pool(rules))

    assert error.field.endswith(field)
    assert error.remedy
    assert reason(failing(at(-900).isoformat()), rules=rules) is Reason.REPAIR_INVALID


@pytest.mark.parametrize("pods", [(), (pod("web-1", "a"), pod("api-1", "b"))])
def test_one_node_per_pool(pods):
    nodes = (sick("a"), sick("b"), *healthy(8), *pods)

    assert disrupted_nodes(propose(*nodes)) == ["a"]
    running = command("b", DisruptionPhase.DELETING)
    assert reason(*nodes, running) is Reason.REPAIR_QUEUED


def test_node_with_a_protected_pod_waits_even_while_another_is_repaired():
    protected = pod("web-1", "a", annotations={names.DO_NOT_DISRUPT: "true"})
    running = command("b", DisruptionPhase.DELETING)
    settings = Settings(running_jobs="wait")
    ctx = make_context(pool(), sick("a"), protected, running, settings=settings)

    assert list(waiting.select_nodes(ctx)) == ["a"]


def test_node_with_a_protected_pod_takes_pods_if_its_pool_cannot_grow():
    protected = pod("web-1", "a", annotations={names.DO_NOT_DISRUPT: "true"})
    full = pool()
    full = replace(full, spec=replace(full.spec, limits={"cpu": "0"}))
    ctx = make_context(full, sick("a"), protected, settings=Settings(running_jobs="wait"))

    assert not waiting.select_nodes(ctx)


@pytest.mark.parametrize(("waited_s", "removed"), [(3500, []), (3600, ["a"])])
def test_wait_for_work_ends_after_the_grace_period_not_after_the_expiry(waited_s, removed):
    obj, claim = sick("a")
    obj = waiting.with_taint(obj, builders.moment(-waited_s))
    claim = replace_fields(claim, spec__termination_grace_period="1h", spec__expire_after="9000h")
    job = replace_fields(pod("job-1", "a"), spec__restart_policy="Never")
    ctx = make_context(pool(), obj, claim, job, settings=Settings(running_jobs="wait"))

    assert disrupted_nodes(repair.propose(ctx)) == removed
    assert waiting.describe_state(ctx, obj).endswith(
        f"or at {rfc3339(at(3600 - waited_s))} at the latest"
    )


def test_outage_of_the_pool_holds_until_ten_minutes_after_it():
    def others(for_s, status, kind="Ready"):
        return (*(sick(name, for_s, kind, status) for name in "bc"), *healthy(7))

    assert reason(sick("a"), *others(1, "False", "KernelReady")) is Reason.REPAIR_OUTAGE
    assert reason(sick("a"), *others(599, "True")) is Reason.REPAIR_OUTAGE
    assert reason(sick("a"), *others(601, "True")) is Reason.UNHEALTHY


def test_restart_of_the_health_agent_is_no_outage():
    restarted = (sick(name, 120, status="True") for name in "bcdef")

    assert reason(sick("a", 1800, "Ready", "Unknown"), *restarted) is Reason.UNHEALTHY


def test_outage_of_the_zone_counts_other_pools():
    down = healthy(2, node_pool="other", is_ready=False)

    assert reason(sick("a"), pool(None, "other"), *down) is Reason.REPAIR_OUTAGE


def test_sick_replacement_halts_and_keeps_its_command():
    done = command(created_at=at(-9000), finished_at=at(-8500))
    relapsed = sick("a", 8000, created_at=at(-8900))
    ctx = make_context(pool(), relapsed, done, settings=Settings(disruption_history_limit=0))

    assert "kubectl delete disruption repair-1" in get_verdict(repair.propose(ctx), "a").message
    assert find_prunable(ctx.view, ctx.moment) == []
    assert reason(relapsed) is Reason.UNHEALTHY
    later = make_context(pool(), relapsed, done, after_s=REPAIR_HALT_S - 8900)
    assert disrupted_nodes(repair.propose(later)) == ["a"]
    assert reason(sick("a", created_at=at(-8900)), done) is Reason.UNHEALTHY


@pytest.mark.parametrize(
    ("status", "others", "expected"),
    [
        ("False", (), Reason.UNHEALTHY),
        ("True", (), Reason.HEALTHY),
        ("False", (sick("b"),), Reason.REPAIR_OUTAGE),
    ],
)
def test_condition_and_holds_are_checked_again(status, others, expected):
    running = command("a", DisruptionPhase.LAUNCHING)
    pair = sick("a", status=status, disruption=running.name)
    ctx = make_context(pool(), pair, running, *others)

    result = registry.revalidate_nodes(ctx.view, running, [pair[0]], ctx.moment)[0]

    assert result.verdict.reason is expected
    assert (result.candidate is not None) is (expected is Reason.UNHEALTHY)


def test_explain_and_check_agree_with_the_method():
    due, held = (make_context(pool(), sick("a"), *more) for more in ((), (sick("b"),)))

    assert "by repair" in explain_node(due.view, due.moment, due.view.node("a")).answer
    assert "repair is blocked" in explain_node(held.view, held.moment, held.view.node("a")).answer
    for ctx, expected in ((due, []), (held, ["node/a", "node/b"])):
        findings = run_checks(ctx.view, ctx.moment)
        assert [f.object for f in findings if f.rule == "repair-blocked"] == expected


def test_list_of_the_older_methods_still_observes_everything():
    assert observes_everything(("expiration", "drift", "emptiness", "consolidation"))
    assert not observes_everything(("repair", "drift"))


def test_anonymized_rules_name_no_custom_condition():
    assert json.loads(_anonymize_repair_rules(RULES)) == json.loads(RULES)
    assert _anonymize_repair_rules(rule(type="AcmeBroken")) == "[]"
    assert validate_annotations(pool(_anonymize_repair_rules("acme")))


def list_missing_conditions(*objects):
    ctx = make_context(*objects)
    return [f for f in run_checks(ctx.view, ctx.moment) if f.rule == "repair-condition-missing"]


def test_check_reports_a_misspelt_condition(
    pool_kind,
):
    [finding] = list_missing_conditions(pool(rule(type="KernalReady")), sick("a", status="True"))

    assert finding.object == pool_kind.terms.format_ref("default")
    assert "KernalReady" in finding.why
    assert finding.fix.endswith("its nodes have KernelReady")


def test_check_accepts_a_condition_that_one_node_has():
    assert list_missing_conditions(pool(), *healthy(2))
    assert not list_missing_conditions(pool(), *healthy(2), sick("a", status="True"))


def test_check_expects_no_condition_before_a_node_has_initialized():
    assert not list_missing_conditions(pool())
    assert not list_missing_conditions(pool(), starting(60))


@pytest.mark.parametrize(
    ("status", "expected"), [("False", {"repair-rule-matches-all"}), ("True", {"repair-blocked"})]
)
def test_check_names_a_rule_that_every_node_matches(status, expected):
    nodes = (
        *(sick(name, kind="AcmeBroken") for name in "ab"),
        sick("c", 600, "AcmeBroken", status),
    )
    ctx = make_context(pool(rule(type="AcmeBroken")), *nodes)

    assert {f.rule for f in run_checks(ctx.view, ctx.moment) if "repair" in f.rule} == expected


def test_check_reports_a_malformed_request():
    ctx = make_context(pool(), node("a", annotations={names.REPLACE: "yes"}))

    [finding] = (f for f in run_checks(ctx.view, ctx.moment) if f.rule == "repair-blocked")

    assert (finding.object, finding.fix) == ("node/a", repair.REQUEST_REMEDY)
    assert '"yes"' in finding.why


@pytest.mark.parametrize("age_s", [60, 1799])
@pytest.mark.parametrize("rules", [RULES, None])
def test_explain_says_when_a_starting_node_is_due_for_repair(age_s, rules):
    ctx, due_at = make_context(pool(rules), starting(age_s)), at(1800 - age_s)

    report = explain_node(ctx.view, ctx.moment, ctx.view.node("a"))

    assert "Node a stays: it has not finished starting." in report.answer
    assert (f"due for repair at {rfc3339(due_at)}" in report.answer) is bool(rules)
    assert [g.until for g in report.because if g.name == "repair"] == [due_at] * bool(rules)


@pytest.mark.parametrize(
    ("example", "count"), [(EKS_AGENT, 7), (PROBLEM_DETECTOR, 6)], ids=["eks", "problem-detector"]
)
def test_published_rules_are_valid_and_name_known_conditions(example, count):
    text = yaml.safe_load(example)["metadata"]["annotations"][names.REPAIR]

    rules, errors = parse_rules(pool(text))

    assert (len(rules), errors) == (count, ())
    assert {rule["type"] for rule in yaml.safe_load(text)} <= HEALTHY_STATUS.keys()
