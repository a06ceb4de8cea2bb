"""Tests plans for clusters small enough to verify by hand."""

from typing import Any

import pytest

from tests.support import builders
from tests.support.builders import pdb as budget
from tests.support.builders import replace_fields, with_budgets
from tests.support.engine.states import instance_type
from tests.support.policy.priced_cluster import (
    EXHAUSTED_PDB,
    MEDIUM,
    SMALL,
    consolidating_pool,
    make_context,
    node,
    pod,
)
from unmoor.analysis.plan import blockers, what_if
from unmoor.analysis.plan.build import build_plan
from unmoor.analysis.plan.planner import Planner, PlanScope
from unmoor.analysis.plan.projection import Projection
from unmoor.analysis.plan.schema import BudgetUse, PlanDocument, PlanMove
from unmoor.model import kinds, names
from unmoor.model.config.settings import Settings
from unmoor.model.core.meta import ConditionState
from unmoor.reports.render import plan_details, plan_wording

WEB = {"app": "web"}
DO_NOT_EVICT = {names.DO_NOT_EVICT: "true"}
OVERSIZED = (node("a"), pod("web-1", "a", labels=WEB))
"""1.6 USD/h for a pod that 0.1 USD/h would hold."""


def make_plan(*objects: Any, scope: PlanScope = PlanScope(), **overrides: Any) -> PlanDocument:
    ctx = make_context(*objects, **overrides)
    return build_plan(ctx.view, ctx.moment, scope)


def disrupted_nodes(plan: PlanDocument) -> list[tuple[str, ...]]:
    return [entry.nodes for entry in plan.commands]


@pytest.mark.parametrize(("kind", "wait_s"), [("ReplicaSet", 10), ("StatefulSet", 40)])
def test_duration_includes_the_wait_for_a_ready_replica(kind: str, wait_s: int) -> None:
    owners = (builders.owner(kind, "web"),)
    replicas = [builders.pod(f"web-{number}", on="a", owners=owners) for number in (1, 2)]
    waiting, not_waiting = (
        make_plan(node("a"), *replicas, settings=Settings(last_replica_wait_s=limit_s)).commands[0]
        for limit_s in (300.0, None)
    )
    assert waiting.duration_seconds - not_waiting.duration_seconds == wait_s


def test_commands_continue_until_no_saving_remains() -> None:
    plan = make_plan(*OVERSIZED, node("b", MEDIUM))
    empty, replaced = plan.commands

    assert (empty.nodes, empty.saving_per_hour, empty.is_estimate) == (("b",), 0.2, False)
    assert (replaced.saving_per_hour, replaced.saving_per_month) == (1.5, 1095.0)
    assert replaced.is_estimate
    assert "USD" not in replaced.reason  # only the saving row may state an amount
    assert replaced.start_seconds == empty.duration_seconds
    assert replaced.moves == (PlanMove("shop/web-1", "replacement-0", "a", 1000, 0),)
    assert replaced.replacements[0].instance_types == ("small", "medium")
    assert (plan.before.price_per_hour, plan.after.price_per_hour) == (1.8, 0.1)
    assert (plan.is_complete, plan.end) == (True, "no further savings")
    assert [(entry.added_by, entry.removed_by) for entry in plan.nodes] == [
        (None, 1),
        (None, 0),
        (1, None),
    ]
    assert plan.bound is not None
    assert 0 < plan.bound.price_per_hour <= 0.1


@pytest.mark.parametrize("slots", [0, 1, 2])
def test_pods_move_only_into_available_capacity(slots: int) -> None:
    """Covers R01, R03."""
    full = [
        (*node(f"n{index}", SMALL), pod(f"app{index}-1", f"n{index}", "1500m"))
        for index in range(10)
    ]
    protected = {names.DO_NOT_CONSOLIDATE: "true"}
    free = [node(f"free{index}", SMALL, annotations=protected) for index in range(slots)]
    plan = make_plan(*full, *free, types=(SMALL,))

    assert sum(map(len, disrupted_nodes(plan))) == slots
    assert sorted(move.to for entry in plan.commands for move in entry.moves) == [
        f"free{index}" for index in range(slots)
    ]


def test_planning_does_not_modify_view() -> None:
    ctx = make_context(*OVERSIZED)
    before = [ctx.view.sorted(kind) for kind in kinds.KINDS.values()]

    assert build_plan(ctx.view, ctx.moment).commands
    assert [ctx.view.sorted(kind) for kind in kinds.KINDS.values()] == before


@pytest.mark.parametrize(
    ("scope", "expected"),
    [
        (PlanScope(steps=1), [("b",)]),
        (PlanScope(nodes=frozenset("a")), [("a",)]),
        (PlanScope(node_pools=frozenset({"other"})), [("b",)]),
        (PlanScope(methods=frozenset({"drift"})), []),
    ],
)
def test_scope_restricts_commands(scope: PlanScope, expected: list[tuple[str, ...]]) -> None:
    more = (
        node("b", MEDIUM, node_pool="other"),
        consolidating_pool(),
        consolidating_pool("other"),
    )
    plan = make_plan(*OVERSIZED, *more, scope=scope)

    assert disrupted_nodes(plan) == expected
    assert plan.is_complete == (scope.steps is None)


@pytest.mark.parametrize(("ttl_s", "expected"), [(600, [("a",)]), (3600, [])])
def test_plan_waits_only_for_short_empty_ttl(ttl_s: int, expected: list[tuple[str, ...]]) -> None:
    plan = make_plan(node("a"), consolidating_pool(consolidation=None, ttlSecondsAfterEmpty=ttl_s))

    assert disrupted_nodes(plan) == expected
    assert all(entry.start_seconds >= ttl_s for entry in plan.commands)
    assert ("--wait" in plan.end) == (not expected)


def test_plan_terminates_with_ttl_shorter_than_a_command() -> None:
    plan = make_plan(*OVERSIZED, consolidating_pool(ttlSecondsUntilExpired=1), after_s=10)

    assert [entry.method for entry in plan.commands] == ["expiration"]


def test_replacement_name_does_not_collide_with_node() -> None:
    plan = make_plan(node("replacement-0"), *OVERSIZED)

    assert len({entry.name for entry in plan.nodes}) == 3


def test_unknown_price_is_not_reported_as_zero() -> None:
    plan = make_plan(node("a", instance_type("rare", cpu=2, memory_gib=8, pods=10)))

    assert [entry.saving_per_hour for entry in plan.commands] == [None]
    assert (plan.before.price_per_hour, plan.before.unpriced_nodes, plan.bound) == (None, 1, None)


@pytest.mark.parametrize(
    ("overrides", "deadline_s", "expected"),
    [
        ({}, None, []),
        ({"metadata__owner_references": ()}, None, ["naked-pod"]),
        ({"spec__termination_grace_period_seconds": 900}, None, ["long-grace"]),
        ({"spec__termination_grace_period_seconds": 900}, 60.0, ["cut-off"]),
    ],
)
def test_pod_risks(
    overrides: dict[str, Any], deadline_s: float | None, expected: list[str]
) -> None:
    risky = replace_fields(pod("web-2", "a"), **overrides)
    [command] = make_plan(
        *OVERSIZED, risky, settings=Settings(drain_deadline_s=deadline_s)
    ).commands

    assert [entry.kind for entry in command.risks if entry.pod == "shop/web-2"] == expected


def test_single_replica_and_relaxed_preference_are_risks() -> None:
    term = {"matchExpressions": [{"key": names.ZONE, "operator": "In", "values": ["nowhere"]}]}
    preferred = {
        "preferredDuringSchedulingIgnoredDuringExecution": [{"weight": 1, "preference": term}]
    }
    only = pod("web-1", "a", spec={"affinity": {"nodeAffinity": preferred}})
    ready = (ConditionState("Ready", "True"),)
    [command] = make_plan(node("a"), replace_fields(only, status__conditions=ready)).commands

    assert [entry.kind for entry in command.risks] == ["single-replica", "preference-given-up"]


def test_command_lists_budget_use() -> None:
    limited = with_budgets(consolidating_pool(), "3")
    pdb = budget("web", namespace="shop", allowed=1, selector=WEB)
    [command] = make_plan(*OVERSIZED, pod("web-2", "a", labels=WEB), limited, pdb).commands

    assert command.budgets == (
        BudgetUse("NodePool", "default", 1, 3),
        BudgetUse("PodDisruptionBudget", "shop/web", 2, 1),
    )


def test_deleted_node_is_drained_despite_protections() -> None:
    """Covers R17."""
    huge = pod("huge-1", "a", "100", annotations=DO_NOT_EVICT)
    plan = make_plan(*OVERSIZED, huge, EXHAUSTED_PDB, scope=PlanScope(deleted=("a",)))
    [command] = plan.commands

    assert command.method == "termination"
    assert [entry.pod for entry in command.risks if entry.kind == "no-place"] == ["shop/huge-1"]
    assert plan.warnings == ("the drain of a waits until shop/held allows an eviction",)


def annotated_node_pool(key: str, value: str) -> Any:
    return replace_fields(consolidating_pool(), metadata__annotations={key: value})


@pytest.mark.parametrize(
    ("extra", "settings", "expected"),
    [
        (EXHAUSTED_PDB, Settings(), "PodDisruptionBudget shop/held"),
        (pod("web-1", "a", annotations=DO_NOT_EVICT), Settings(), "ReplicaSet shop/web"),
        (node("a", annotations={names.DO_NOT_CONSOLIDATE: "true"}), Settings(), "Node a"),
        (node("a", annotations={names.DO_NOT_DISRUPT: "true"}), Settings(), "Node a"),
        (consolidating_pool(consolidation=None), Settings(), "NodePool default"),
        (
            with_budgets(consolidating_pool(), "0"),
            Settings(),
            "NodePool default",
        ),
        (annotated_node_pool(names.PAUSED, "true"), Settings(), "NodePool default"),
        (annotated_node_pool(names.OBSERVE, "true"), Settings(), "NodePool default"),
        ((), Settings(min_savings_ratio=0.99), "Setting unmoor.minSavingsRatio"),
        ((), Settings(paused="true"), "Setting unmoor.paused"),
        ((), Settings(max_disrupted_nodes=0), "Setting unmoor.maxDisruptedNodes"),
        (
            (),
            Settings(max_disrupted_nodes_per_provisioner=0),
            "Setting unmoor.maxDisruptedNodesPerProvisioner",
        ),
        ((), Settings(observe=("consolidation",)), "Setting unmoor.observe"),
        (
            annotated_node_pool(names.PAUSED, "reason=testing unmoor.spotToSpot"),
            Settings(),
            "NodePool default",
        ),
    ],
)
def test_blocker_saving_is_the_gain_from_removing_it(
    extra: Any, settings: Settings, expected: str
) -> None:
    plan = make_plan(*OVERSIZED, extra, settings=settings)
    [blocker] = plan.blockers

    assert disrupted_nodes(plan) == []
    assert (f"{blocker.kind} {blocker.name}", blocker.saving_per_hour, blocker.is_simulated) == (
        expected,
        1.5,
        True,
    )


@pytest.mark.parametrize(
    ("objects", "settings", "key"),
    [
        (OVERSIZED, Settings(min_savings_ratio=0.99), "unmoor.minSavingsRatio"),
        (OVERSIZED, Settings(paused="true"), "unmoor.paused"),
        (OVERSIZED, Settings(observe=("consolidation",)), "unmoor.observe"),
        (OVERSIZED, Settings(max_disrupted_nodes=0), "unmoor.maxDisruptedNodes"),
        ((node("a", kind=names.SPOT), pod("web-1", "a")), Settings(), "unmoor.spotToSpot"),
    ],
)
def test_blocking_setting_does_not_depend_on_wording(
    objects: Any, settings: Settings, key: str
) -> None:
    ctx = make_context(*objects, settings=settings)
    initial = Projection(ctx.view, ctx.moment)
    planner = Planner(Projection(initial, ctx.moment), PlanScope())
    assert list(planner) == []
    planner.verdicts = tuple(
        replace_fields(verdict, message="unmoor.instanceTypeCooldown")
        for verdict in planner.verdicts
    )

    ranked = blockers.rank_blockers(initial, planner, lambda _: None)

    assert [blocker.name for blocker in ranked] == [key]


def test_blockers_rank_by_saving_and_shared_node_saves_nothing() -> None:
    protected = [
        pod(f"{name}-1", on, "100m", annotations=DO_NOT_EVICT, labels={"app": name})
        for name, on in zip("xyz", "bcc", strict=True)
    ]
    plan = make_plan(*OVERSIZED, node("b", SMALL), node("c", MEDIUM), EXHAUSTED_PDB, *protected)

    assert [(blocker.name, blocker.saving_per_hour) for blocker in plan.blockers] == [
        ("shop/held", 1.6),
        ("shop/x", 0.1),
        ("shop/y", 0),
        ("shop/z", 0),
    ]


def test_pdbs_of_a_pending_pod_are_not_blockers() -> None:
    starting = replace_fields(
        pod("web-1", "a", labels=WEB),
        status__phase="Pending",
        status__conditions=(ConditionState(type="PodScheduled", status="True"),),
    )
    pdbs = [
        budget(name, selector={"app": app}) for app in ("web", "db") for name in (app, f"{app}2")
    ]

    plan = make_plan(node("a"), starting, pod("db-1", "a", labels={"app": "db"}), *pdbs)

    assert [blocker.name for blocker in plan.blockers] == ["shop/db2"]


def test_a_rollout_is_planned_as_a_canary_a_bake_and_a_wave() -> None:
    pool = consolidating_pool(consolidation=None)
    pool = with_budgets(pool, "2")
    ready = {"status__conditions": (ConditionState("Ready", "True"),)}
    nodes = [(*node(n, SMALL), replace_fields(pod(f"{n}-1", n, "1500m"), **ready)) for n in "abc"]
    settings = Settings(drift_enabled=True, drift_canary=True, max_concurrent_commands=2)
    ctx = make_context(pool, *nodes, settings=settings)
    projection = Projection(ctx.view, ctx.moment)
    what_if.set_image(projection, "ami-2")

    canary, wave = Planner(projection, PlanScope())

    assert (canary.stage, canary.bake_seconds, len(canary.nodes)) == ("canary", 180, 1)
    assert (wave.stage, len(wave.nodes)) == ("wave", 2)
    assert wave.start_seconds >= canary.duration_seconds + 180
    assert plan_details.describe_action(canary).startswith("drift canary: ")


@pytest.mark.slow
def test_blocker_estimate_in_a_large_cluster_is_close_to_a_full_plan() -> None:
    count = blockers.MAX_FULLY_ESTIMATED_NODES + 1
    objects = [
        obj
        for name in map("n{}".format, range(count))
        for obj in (node(name), pod(f"web-{name}", name, "1"))
    ]
    plan = make_plan(*objects, settings=Settings(paused="true"))
    exact = make_plan(
        *objects, settings=Settings(paused="true"), scope=PlanScope(price_all_blockers=True)
    )
    [blocker], [replanned] = plan.blockers, exact.blockers

    assert (blocker.is_approximate, replanned.is_approximate) == (True, False)
    assert blocker.saving_per_hour == pytest.approx(replanned.saving_per_hour, rel=0.15)
    assert " about " in plan_wording.format_blocker_saving(plan, blocker)
