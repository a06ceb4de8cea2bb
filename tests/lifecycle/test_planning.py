"""Plans of clusters that are small enough to work out on paper."""

from __future__ import annotations

from typing import Any

import pytest

from tests.builders import budget, changed
from tests.engine.scenes import instance_type
from tests.policy.underused import HELD, MEDIUM, SMALL, consolidated, look, node, pod
from unmoor.lifecycle.planning.document import BudgetUse, Move, Plan
from unmoor.lifecycle.planning.report import plan_of
from unmoor.lifecycle.planning.sequence import Scope
from unmoor.model import kinds, names
from unmoor.model.base import ConditionState
from unmoor.model.settings import Settings

WEB = {"app": "web"}
KEEP = {names.DO_NOT_EVICT: "true"}
OVERSIZED = (node("a"), pod("web-1", "a", labels=WEB))
"""1.6 USD/h for a pod that 0.1 USD/h would hold."""


def planned(*objects: Any, scope: Scope = Scope(), **given: Any) -> Plan:
    asked = look(*objects, **given)
    return plan_of(asked.view, asked.moment, scope)


def going(plan: Plan) -> list[tuple[str, ...]]:
    return [one.nodes for one in plan.commands]


def test_commands_follow_each_other_until_nothing_pays() -> None:
    plan = planned(*OVERSIZED, node("b", MEDIUM))
    empty, replaced = plan.commands

    assert (empty.nodes, empty.saving_per_hour, empty.is_estimate) == (("b",), 0.2, False)
    assert (replaced.saving_per_hour, replaced.saving_per_month) == (1.5, 1095.0)
    assert replaced.is_estimate
    assert "USD" not in replaced.reason  # only the saving's own row says whether it is safe
    assert replaced.start_seconds == empty.duration_seconds
    assert replaced.moves == (Move("shop/web-1", "replacement-0", "a"),)
    assert replaced.replacements[0].instance_types == ("small", "medium")
    assert (plan.before.price_per_hour, plan.after.price_per_hour) == (1.8, 0.1)
    assert (plan.is_complete, plan.end) == (True, "nothing more pays")
    assert [(one.added_by, one.removed_by) for one in plan.nodes] == [
        (None, 1),
        (None, 0),
        (1, None),
    ]
    assert plan.bound is not None
    assert 0 < plan.bound.price_per_hour <= 0.1


@pytest.mark.parametrize("slots", [0, 1, 2])
def test_r01_r03_as_many_pods_move_as_there_is_room_for(slots: int) -> None:
    full = [(*node(f"n{at}", SMALL), pod(f"app{at}-1", f"n{at}", "1500m")) for at in range(10)]
    kept = {names.DO_NOT_CONSOLIDATE: "true"}
    free = [node(f"free{at}", SMALL, annotations=kept) for at in range(slots)]
    plan = planned(*full, *free, types=(SMALL,))

    assert sum(map(len, going(plan))) == slots
    assert sorted(move.to for one in plan.commands for move in one.moves) == [
        f"free{at}" for at in range(slots)
    ]


def test_the_view_is_left_as_it_was() -> None:
    asked = look(*OVERSIZED)
    before = [asked.view.sorted(kind) for kind in kinds.KINDS.values()]

    assert plan_of(asked.view, asked.moment).commands
    assert [asked.view.sorted(kind) for kind in kinds.KINDS.values()] == before


@pytest.mark.parametrize(
    ("scope", "expected"),
    [
        (Scope(steps=1), [("b",)]),
        (Scope(nodes=frozenset("a")), [("a",)]),
        (Scope(provisioners=frozenset({"other"})), [("b",)]),
        (Scope(methods=frozenset({"drift"})), []),
    ],
)
def test_scope(scope: Scope, expected: list[tuple[str, ...]]) -> None:
    more = (node("b", MEDIUM, provisioner="other"), consolidated(), consolidated("other"))
    plan = planned(*OVERSIZED, *more, scope=scope)

    assert going(plan) == expected
    assert plan.is_complete == (scope.steps is None)


@pytest.mark.parametrize(("ttl_s", "expected"), [(600, [("a",)]), (3600, [])])
def test_a_short_ttl_is_waited_for(ttl_s: int, expected: list[tuple[str, ...]]) -> None:
    plan = planned(node("a"), consolidated(consolidation=None, ttlSecondsAfterEmpty=ttl_s))

    assert going(plan) == expected
    assert all(one.start_seconds >= ttl_s for one in plan.commands)
    assert ("--wait" in plan.end) == (not expected)


def test_a_lifetime_shorter_than_a_command_still_ends() -> None:
    plan = planned(*OVERSIZED, consolidated(ttlSecondsUntilExpired=1), after_s=10)

    assert [one.method for one in plan.commands] == ["expiration"]


def test_a_replacement_never_takes_the_name_of_a_node() -> None:
    plan = planned(node("replacement-0"), *OVERSIZED)

    assert len({one.name for one in plan.nodes}) == 3


def test_an_unknown_price_is_never_a_zero() -> None:
    plan = planned(node("a", instance_type("rare", cpu=2, memory_gib=8, pods=10)))

    assert [one.saving_per_hour for one in plan.commands] == [None]
    assert (plan.before.price_per_hour, plan.before.unpriced_nodes, plan.bound) == (None, 1, None)


@pytest.mark.parametrize(
    ("given", "deadline_s", "expected"),
    [
        ({}, None, []),
        ({"metadata__owner_references": ()}, None, ["naked-pod"]),
        ({"spec__termination_grace_period_seconds": 900}, None, ["long-grace"]),
        ({"spec__termination_grace_period_seconds": 900}, 60.0, ["cut-off"]),
    ],
)
def test_risks(given: dict[str, Any], deadline_s: float | None, expected: list[str]) -> None:
    risky = changed(pod("web-2", "a"), **given)
    [command] = planned(*OVERSIZED, risky, settings=Settings(drain_deadline_s=deadline_s)).commands

    assert [one.kind for one in command.risks if one.pod == "shop/web-2"] == expected


def test_the_only_replica_and_a_lost_preference_are_risks() -> None:
    term = {"matchExpressions": [{"key": names.ZONE, "operator": "In", "values": ["nowhere"]}]}
    wish = {"preferredDuringSchedulingIgnoredDuringExecution": [{"weight": 1, "preference": term}]}
    only = pod("web-1", "a", spec={"affinity": {"nodeAffinity": wish}})
    ready = (ConditionState("Ready", "True"),)
    [command] = planned(node("a"), changed(only, status__conditions=ready)).commands

    assert [one.kind for one in command.risks] == ["single-replica", "preference-given-up"]


def test_budgets_that_are_used() -> None:
    limited = changed(consolidated(), metadata__annotations={names.BUDGETS: '[{"nodes": "3"}]'})
    pdb = budget("web", namespace="shop", allowed=1, selector=WEB)
    [command] = planned(*OVERSIZED, pod("web-2", "a", labels=WEB), limited, pdb).commands

    assert command.budgets == (
        BudgetUse("Provisioner", "default", 1, 3),
        BudgetUse("PodDisruptionBudget", "shop/web", 2, 1),
    )


def test_r17_a_deleted_node_goes_whatever_holds_it() -> None:
    huge = pod("huge-1", "a", "100", annotations=KEEP)
    plan = planned(*OVERSIZED, huge, HELD, scope=Scope(deleted=("a",)))
    [command] = plan.commands

    assert command.method == "termination"
    assert [one.pod for one in command.risks if one.kind == "no-place"] == ["shop/huge-1"]
    assert plan.warnings == ("the drain of a waits until shop/held allows an eviction",)


def annotated(key: str, value: str) -> Any:
    return changed(consolidated(), metadata__annotations={key: value})


@pytest.mark.parametrize(
    ("more", "settings", "expected"),
    [
        (HELD, Settings(), "PodDisruptionBudget shop/held"),
        (pod("web-1", "a", annotations=KEEP), Settings(), "ReplicaSet shop/web"),
        (node("a", annotations={names.DO_NOT_CONSOLIDATE: "true"}), Settings(), "Node a"),
        (node("a", annotations={names.DO_NOT_DISRUPT: "true"}), Settings(), "Node a"),
        (consolidated(consolidation=None), Settings(), "Provisioner default"),
        (annotated(names.BUDGETS, '[{"nodes": "0"}]'), Settings(), "Provisioner default"),
        (annotated(names.PAUSED, "true"), Settings(), "Provisioner default"),
        (annotated(names.OBSERVE, "true"), Settings(), "Provisioner default"),
        ((), Settings(least_saving=0.99), "Setting unmoor.leastSaving"),
        ((), Settings(paused="true"), "Setting unmoor.paused"),
        ((), Settings(nodes_going_most=0), "Setting unmoor.nodesGoingMost"),
    ],
)
def test_a_blocker_is_worth_what_its_lifting_saves(
    more: Any, settings: Settings, expected: str
) -> None:
    plan = planned(*OVERSIZED, more, settings=settings)
    [one] = plan.blockers

    assert going(plan) == []
    assert (f"{one.kind} {one.name}", one.saving_per_hour, one.is_simulated) == (
        expected,
        1.5,
        True,
    )


def test_blockers_are_ranked_by_money_and_two_on_one_node_save_nothing_alone() -> None:
    kept = [
        pod(f"{name}-1", on, "100m", annotations=KEEP, labels={"app": name})
        for name, on in zip("xyz", "bcc", strict=True)
    ]
    plan = planned(*OVERSIZED, node("b", SMALL), node("c", MEDIUM), HELD, *kept)

    assert [(one.name, one.saving_per_hour) for one in plan.blockers] == [
        ("shop/held", 1.6),
        ("shop/x", 0.1),
        ("shop/y", 0),
        ("shop/z", 0),
    ]
