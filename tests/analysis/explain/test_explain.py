"""Tests that explain agrees with the controller, and that its times are exact."""

from typing import Any

import pytest

from tests.support import builders
from tests.support.analysis.explain import (
    NODE_A,
    SSD_SELECTOR,
    SUCCEEDED_COMMAND,
    TIMED_PROTECTION,
    WEB,
    annotated_node_pool,
    budgeted_node_pool,
)
from tests.support.builders import NOW, at, disruption, pdb, replace_fields
from tests.support.engine.states import instance_type
from tests.support.policy.priced_cluster import (
    EXHAUSTED_PDB,
    LARGE,
    MEDIUM,
    SMALL,
    consolidating_pool,
    consolidating_provisioner,
    make_context,
    node,
    pod,
)
from unmoor.analysis import history
from unmoor.analysis.check.runner import run_checks
from unmoor.analysis.diagnosis import gates
from unmoor.analysis.diagnosis.disruption import explain_disruption
from unmoor.analysis.diagnosis.schema import Explanation, GateResult
from unmoor.analysis.explain import node_pool
from unmoor.analysis.explain.node import explain_node
from unmoor.analysis.explain.pod import explain_pod
from unmoor.analysis.plan.build import build_plan
from unmoor.analysis.plan.planner import PlanScope
from unmoor.analysis.plan.projection import Projection
from unmoor.lifecycle.disruption import search
from unmoor.model import kinds, names
from unmoor.model.core.meta import with_meta
from unmoor.model.core.taint import LESS_PREFERRED
from unmoor.model.disruption import (
    ActualCosts,
    DisruptionPhase,
    ExclusionReason,
    MovedOwner,
    NodeExclusion,
    PricedNode,
)
from unmoor.model.karpenter.node_claim import CLAIM_EMPTY
from unmoor.model.moment import rfc3339
from unmoor.policy.budgets import budgets
from unmoor.policy.methods.registry import METHODS
from unmoor.policy.schedules import allowed_times
from unmoor.steps.effects import Create


def explain_node_a(*objects: Any, **overrides: Any) -> Explanation:
    ctx = make_context(*objects, **overrides)
    return explain_node(ctx.view, ctx.moment, ctx.view.all(kinds.NODES)["", "a"])


def explain_web_pod(*objects: Any, **overrides: Any) -> Explanation:
    ctx = make_context(*objects, **overrides)
    return explain_pod(ctx.view, ctx.moment, ctx.view.all(kinds.PODS)["shop", "web-1"])


def controller_acts(*objects: Any, **overrides: Any) -> bool:
    ctx = make_context(*objects, **overrides)
    step = search.reconcile(Projection(ctx.view, ctx.moment), "", None, ctx.moment)
    created = (effect.body for effect in step.effects if isinstance(effect, Create))
    return any(not body["spec"].get("observed") for body in created)


def cancelled_command(reason: ExclusionReason | None) -> Any:
    excluded = {"a": NodeExclusion(reason=reason)} if reason else {}
    phase = DisruptionPhase.CANCELLED
    return disruption(method="consolidation", phase=phase, finished_at=NOW, excluded=excluded)


PERMANENT_BLOCKERS: dict[str, tuple[Any, ...]] = {
    "no-machine": (NODE_A[0],),
    "not-initialized": (node("a", labels={names.INITIALIZED: "false"}),),
    "provisioner-missing": (node("a", node_pool="gone"),),
    "provisioner-invalid": (NODE_A, consolidating_pool(weight=500)),
    "do-not-disrupt": (node("a", annotations={names.DO_NOT_DISRUPT: "true"}),),
    "do-not-consolidate": (node("a", annotations={names.DO_NOT_CONSOLIDATE: "true"}),),
    "budget": (NODE_A, WEB, EXHAUSTED_PDB),
    "two-budgets": (NODE_A, WEB, pdb("x", allowed=1), pdb("y", allowed=1)),
    "observed": (NODE_A, annotated_node_pool(names.OBSERVE, "true")),
    "budget-spent": (NODE_A, budgeted_node_pool({"nodes": "0"})),
    "no-place": (NODE_A, pod("web-1", "a", spec=SSD_SELECTOR)),
    "not-cheaper": (node("a", SMALL), WEB),
    "spot-to-spot": (node("a", kind=names.SPOT), WEB),
}


@pytest.mark.parametrize("reason", PERMANENT_BLOCKERS)
def test_blocked_node_reports_controller_reason(reason: str) -> None:
    explanation = explain_node_a(*PERMANENT_BLOCKERS[reason])

    assert not controller_acts(*PERMANENT_BLOCKERS[reason])
    assert explanation.answer.startswith(("Node a stays: ", "Node a stays, "))
    assert [gate.until for gate in explanation.because if gate.reason == reason] == [None]


OWNER = MovedOwner(kind="ReplicaSet", namespace="shop", name="web", uid="uid-ReplicaSet-web")
EMPTY = (*builders.node_claim().status.conditions, builders.condition(CLAIM_EMPTY, since=NOW))
AGE_S = int((NOW - builders.LONG_AGO).total_seconds())
EXPIRING_BLOCKERS: dict[str, tuple[Any, ...]] = {
    "paused": (
        node("a", annotations={names.PAUSED: f"until={rfc3339(at(60))}"}),
        annotated_node_pool(names.PAUSED, f"until={rfc3339(at(600))}"),
    ),
    "taken-back": (NODE_A, cancelled_command(ExclusionReason.UNCORDONED)),
    "write-refused": (NODE_A, cancelled_command(ExclusionReason.WRITE_REFUSED)),
    "replacement-failed": (NODE_A, WEB, cancelled_command(ExclusionReason.REPLACEMENT_FAILED)),
    "withdrawn": (NODE_A, cancelled_command(None)),
    # Only a Provisioner has the workload cooldown by default.
    "not-worth-it": (
        consolidating_provisioner(),
        NODE_A,
        WEB,
        replace_fields(SUCCEEDED_COMMAND, spec__moved=(OWNER,)),
    ),
    "do-not-evict": (NODE_A, pod("web-1", "a", **TIMED_PROTECTION)),
    "not-expired": (
        NODE_A,
        consolidating_pool(consolidation={}, ttlSecondsUntilExpired=AGE_S + 77),
    ),
    "ttl-running": (
        NODE_A[0],
        replace_fields(NODE_A[1], status__conditions=EMPTY),
        consolidating_pool(consolidation={}, ttlSecondsAfterEmpty=30),
    ),
    "budget-spent": (
        NODE_A,
        budgeted_node_pool(
            {"nodes": "0", "schedule": f"0 {NOW.hour} * * *", "duration": "2h"},
            {"nodes": "0", "schedule": f"* {NOW.hour + 1} * * *", "duration": "3h"},
        ),
    ),
}


@pytest.mark.parametrize("reason", EXPIRING_BLOCKERS)
def test_controller_acts_exactly_at_reported_time(reason: str) -> None:
    objects = EXPIRING_BLOCKERS[reason]
    [until] = [gate.until for gate in explain_node_a(*objects).because if gate.reason == reason]

    assert until is not None
    after_s = (until - NOW).total_seconds()
    assert not controller_acts(*objects, after_s=after_s - 1)
    assert controller_acts(*objects, after_s=after_s)
    assert explain_node_a(*objects, after_s=after_s).outcome == "removable"


@pytest.mark.parametrize("reason", EXPIRING_BLOCKERS)
def test_times_do_not_depend_on_wording(reason: str) -> None:
    objects = EXPIRING_BLOCKERS[reason]
    [expected] = [gate for gate in explain_node_a(*objects).because if gate.reason == reason]
    ctx = make_context(*objects)
    verdicts = [verdict for spec in METHODS for verdict in spec.propose(ctx).verdicts]
    verdict = next(verdict for verdict in verdicts if verdict.reason == reason)
    reworded = replace_fields(verdict, message="until 1999-01-01T00:00:00Z", parts=None)

    gate = gates.build_gate(ctx, ctx.view.node("a"), "", reworded)

    assert gate.until is not None
    assert (gate.since, gate.until) == (expected.since, expected.until)


@pytest.mark.parametrize(
    "reason", ["taken-back", "write-refused", "replacement-failed", "withdrawn", "not-worth-it"]
)
def test_wait_after_command_starts_when_it_finished(reason: str) -> None:
    *_, command = objects = EXPIRING_BLOCKERS[reason]

    [gate] = [gate for gate in explain_node_a(*objects).because if gate.reason == reason]

    assert (gate.since, gate.evidence["disruption"]) == (command.status.finished_at, command.name)
    assert "is blocked" not in gate.message


def test_circuit_breaker_closes_at_reported_time() -> None:
    condition = builders.condition("PodScheduled", "False", reason="Unschedulable")
    owners = [builders.owner("Rollout", name) for name in ("web", "cart")]
    state = {"on": "", "phase": "Pending", "conditions": (condition,), "created_at": NOW}
    pending = [builders.pod(f"{owner.name}-9", owners=(owner,), **state) for owner in owners]
    moved = tuple(
        MovedOwner(kind="Rollout", namespace="shop", name=owner.name, uid=owner.uid, ready=1)
        for owner in owners
    )
    command = replace_fields(SUCCEEDED_COMMAND, spec__moved=moved)

    def get_ends(after_s: float) -> list[Any]:
        cluster = gates.build_cluster_section(make_context(command, *pending, after_s=after_s))
        return [gate.until for gate in cluster.failures]

    [until] = get_ends(20)  # Provisioning has had time to launch a node for the pod.
    after_s = (until - NOW).total_seconds()
    assert (get_ends(after_s - 1), get_ends(after_s)) == ([until], [])


def test_gapless_budget_windows_never_expire() -> None:
    pool = budgeted_node_pool({"nodes": "0", "schedule": "@daily", "duration": "24h"})

    assert allowed_times.get_next_allowed_time(pool, budgets.EMPTY, 5, 0, NOW) is None


def test_all_blockers_are_reported_with_start_times() -> None:
    closed = builders.condition("DisruptionAllowed", "False", since=at(-90))
    pdb = replace_fields(EXHAUSTED_PDB, status__conditions=(closed,))
    protected = pod("web-1", "a", annotations={names.DO_NOT_EVICT: "true"})

    explanation = explain_node_a(
        NODE_A, protected, pdb, cancelled_command(ExclusionReason.UNCORDONED)
    )

    since = [(gate.reason, gate.since) for gate in explanation.because]
    assert since == [("taken-back", NOW), ("budget", at(-90)), ("do-not-evict", None)]
    assert {gate.result for gate in explanation.sections[-1].gates[1:]} == {GateResult.SKIP}


def test_removable_node_shows_saving_and_moves_or_waits_for_command() -> None:
    explanation = explain_node_a(NODE_A, WEB)

    assert (
        "replaced by consolidation, which saves 1.5 USD/h (1,095 USD a month)" in explanation.answer
    )
    assert explanation.moves == {"shop/web-1": "a new small (0.1 USD/h) of NodePool default"}
    assert explain_node_a(NODE_A, WEB, disruption(nodes=("b",))).outcome == "waiting"


def test_node_removable_only_with_others_is_stays_alone() -> None:
    both = (NODE_A, node("b"), pod("web-1", "a", cpu="20"), pod("api-1", "b", cpu="20"))
    types = (LARGE, instance_type("huge", cpu=64, memory_gib=256, pods=100, price=2.0))

    assert controller_acts(*both, types=types)
    assert explain_node_a(*both, types=types).outcome == "stays-alone"


@pytest.mark.parametrize(("on", "outcome"), [("a", "blocking"), ("", "unplaceable")])
def test_unschedulable_pod_lists_closest_destinations(on: str, outcome: str) -> None:
    ssd = {"disk": "ssd"}
    others = (node("b", SMALL), node("c", SMALL, labels=ssd), node("d", MEDIUM, labels=ssd))

    explanation = explain_web_pod(
        *([NODE_A] if on else []), *others, pod("web-1", on, cpu="5", spec=SSD_SELECTOR)
    )

    [unplaced] = explanation.unplaced
    short = [5000 - node_type.allocatable["cpu"] for node_type in (MEDIUM, SMALL)]
    assert explanation.outcome == outcome
    assert [
        (
            destination.destination,
            [(unmet.constraint, unmet.short) for unmet in destination.missing],
        )
        for destination in unplaced.destinations
    ] == [
        ("node d", [("resources", short[0])]),
        ("node c", [("resources", short[1])]),
        ("node b", [("node selector", 0), ("resources", short[1])]),
        ("a new node of NodePool default", [("requirements", 0)]),
    ]
    assert unplaced.nodes_refusing == {"resources": 3, "node selector": 1}


@pytest.mark.parametrize(
    ("objects", "outcome"),
    [
        ((NODE_A, WEB), "movable"),
        ((NODE_A, WEB, EXHAUSTED_PDB), "blocking"),
        ((NODE_A, pod("web-1", "a", **TIMED_PROTECTION)), "blocking"),
        ((NODE_A, pod("web-1", "a", status={"phase": "Succeeded"}), EXHAUSTED_PDB), "ignored"),
        ((WEB,), "orphaned"),
        ((with_meta(pod("web-1", ""), creation_timestamp=NOW),), "placeable"),
        ((pod("web-1", ""),), "not-provisioned"),  # It has waited for its node since long ago.
        ((pod("web-1", "", cpu="lots"),), "unplaceable"),
        ((pod("web-1", "", spec={"schedulingGates": [{"name": "x"}]}),), "not-provisioned"),
    ],
)
def test_pod_outcomes(objects: tuple[Any, ...], outcome: str) -> None:
    assert explain_web_pod(*objects).outcome == outcome


def test_node_pool_reports_limits_and_groups_nodes_by_reason() -> None:
    pool: Any = consolidating_pool(limits={"resources": {"cpu": "10"}})
    ctx = make_context(pool, NODE_A, WEB, EXHAUSTED_PDB, node("b"), node("c"))

    explanation = node_pool.explain_node_pool(ctx.view, ctx.moment, pool)

    assert "3 nodes and cannot launch more" in explanation.answer
    assert [gate.name for gate in explanation.because] == ["limits"]
    groups = [(gate.reason, gate.evidence["names"]) for gate in explanation.sections[-1].gates]
    assert groups == [("underutilized", "b,c"), ("budget", "a")]


def test_stuck_command_and_node_name_the_blocking_pdb() -> None:
    command = disruption(phase=DisruptionPhase.DELETING, phase_since=at(-300))
    objects = (node("a", deleted_at=NOW, disruption=command.name), WEB, EXHAUSTED_PDB, command)
    ctx = make_context(*objects)

    explanation, node_explanation = (
        explain_disruption(ctx.view, ctx.moment, command),
        explain_node_a(*objects),
    )

    assert [gate.result for gate in explanation.sections[0].gates] == ["pass", "refuse", "skip"]
    assert explanation.because[0].since == at(-300)
    assert "shop/held" in explanation.because[-1].message
    assert (node_explanation.outcome, node_explanation.because[-1]) == (
        "leaving",
        explanation.because[-1],
    )


@pytest.mark.parametrize(("price", "real"), [("0.25", 0.75), ("3", -2), ("", None), ("nan", None)])
def test_actual_saving_counts_only_removed_nodes(price: str, real: float | None) -> None:
    command = disruption(
        nodes=("a", "b"),
        phase=DisruptionPhase.SUCCEEDED,
        finished_at=at(95),
        excluded={"b": NodeExclusion(reason=ExclusionReason.UNCORDONED)},
        actual=ActualCosts(
            (PricedNode("a", "1", 3), PricedNode("b", "1", 4)), (PricedNode("new", price),)
        ),
    )

    entry = history.build_entry(replace_fields(command, spec__saving_per_hour="1.9"))

    assert (entry.real_saving_per_hour, entry.pods_moved, entry.duration_seconds) == (real, 3, 95)
    totals = history.sum_entries([entry, history.build_entry(SUCCEEDED_COMMAND)])
    assert totals.compared_predicted_per_hour == (0 if real is None else 1.9)


def converted_pool(kind: str = "NodePool", **spec: Any) -> Any:
    annotations = {names.CONVERTED_FROM: kind, **spec.pop("annotations", {})}
    return replace_fields(consolidating_provisioner(**spec), metadata__annotations=annotations)


def render_reports(*objects: Any) -> str:
    """Return the text of every report about node a and the provisioner default."""
    ctx = make_context(*objects)
    view, moment = ctx.view, ctx.moment
    plan = build_plan(view, moment, PlanScope())
    explanations = (
        explain_node(view, moment, view.node("a")),
        node_pool.explain_node_pool(view, moment, view.node_pool("default")),
    )
    findings = [(item.object, item.why, item.cost, item.fix) for item in run_checks(view, moment)]
    reasons = [command.reason for command in plan.commands]
    return repr((explanations, findings, reasons, [entry.skip_reasons for entry in plan.nodes]))


NO_SUCH_TYPE = [{"key": names.INSTANCE_TYPE, "operator": "In", "values": ["missing"]}]
NODE_POOL_TERMS: dict[str, tuple[Any, ...]] = {
    "NodePool default has no expireAfter other than Never": (converted_pool(),),
    "NodePool default does not set consolidationPolicy WhenEmpty with": (converted_pool(),),
    "NodePool default does not set consolidationPolicy WhenEmptyOrUnderutilized": (
        converted_pool(consolidation={}),
    ),
    "older than expireAfter (1m)": (converted_pool(ttlSecondsUntilExpired=60), WEB),
    "raise expireAfter well above": (converted_pool(ttlSecondsUntilExpired=60), WEB),
    "empty for longer than consolidateAfter": (
        converted_pool(consolidation={}, ttlSecondsAfterEmpty=0),
    ),
    "it belongs to a NodePool": (converted_pool(),),
    "its NodePool is invalid, because spec.weight of nodepool/": (converted_pool(weight=500),),
    "NodePool default is paused": (converted_pool(annotations={names.PAUSED: "true"}),),
    "(0.1 USD/h) of NodePool default": (converted_pool(), WEB),
    "raise spec.limits": (converted_pool(limits={"resources": {"cpu": "0"}}), WEB),
    "NodePool default is limited to 0 (spec.limits)": (
        converted_pool(limits={"resources": {"cpu": "0"}}),
        WEB,
    ),
    "nodepool/default: spec.template.spec.requirements": (
        converted_pool(requirements=NO_SUCH_TYPE),
        WEB,
    ),
    "raise the budget in spec.disruption.budgets": (
        converted_pool(annotations={names.BUDGETS: '[{"nodes": "0"}]'}),
    ),
    "spec.disruption.budgets[0].nodes": (
        converted_pool(annotations={names.BUDGETS: '[{"nodes": "x"}]'}),
    ),
}


@pytest.mark.parametrize("expected", NODE_POOL_TERMS)
def test_node_pool_is_reported_in_its_own_terms(expected: str) -> None:
    text = render_reports(NODE_A, *NODE_POOL_TERMS[expected])

    assert expected in text
    for term in ("rovisioner ", "provisioner/", "ttlSeconds", "limits.resources", names.BUDGETS):
        assert term not in text


def test_only_converted_node_pools_are_called_node_pools() -> None:
    ctx = make_context(converted_pool(), consolidating_provisioner("old"))

    new, old = (
        repr(node_pool.explain_node_pool(ctx.view, ctx.moment, ctx.view.node_pool(name)))
        for name in ("default", "old")
    )

    assert "NodePool default has 0 nodes" in new
    assert "Provisioner old has 0 nodes" in old
    assert "NodePool" not in old


def test_user_text_is_not_rewritten_in_node_pool_terms() -> None:
    reason = "moving provisioner default off ttlSecondsUntilExpired"

    assert reason in render_reports(NODE_A, converted_pool(annotations={names.PAUSED: reason}))


def test_soft_taints_are_explained() -> None:
    tainted = explain_node_a(node("a", taints=(LESS_PREFERRED,)))

    assert tainted.facts["soft taints"].startswith(f"{names.LESS_PREFERRED}: new pods try")
    assert "soft taints" not in explain_node_a(node("a")).facts
