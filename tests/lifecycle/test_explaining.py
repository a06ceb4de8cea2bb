"""explain says what the controller does, and the times that it names are exact."""

from __future__ import annotations

import json
from typing import Any

import pytest

from tests import builders
from tests.builders import NOW, at, budget, changed, disruption
from tests.engine.scenes import instance_type
from tests.policy.underused import HELD, LARGE, MEDIUM, SMALL, consolidated, look, node, pod
from unmoor.lifecycle import deprovisioning
from unmoor.lifecycle.effects import Create
from unmoor.lifecycle.explaining import disruption as disruptions
from unmoor.lifecycle.explaining import history, provisioner, vocabulary
from unmoor.lifecycle.explaining import node as nodes
from unmoor.lifecycle.explaining import pod as pods
from unmoor.lifecycle.explaining.document import Explanation, Result
from unmoor.lifecycle.planning.projection import Projection
from unmoor.model import kinds, names
from unmoor.model.disruption import (
    Actual,
    DisruptionPhase,
    LeftOut,
    LeftOutReason,
    MovedOwner,
    Priced,
)
from unmoor.model.machine import MACHINE_EMPTY
from unmoor.model.moment import rfc3339
from unmoor.policy import budgets

A, WEB = node("a"), pod("web-1", "a")
ONLY_THERE = {"nodeSelector": {"disk": "ssd"}}


def explained(*objects: Any, **given: Any) -> Explanation:
    seen = look(*objects, **given)
    return nodes.explain(seen.view, seen.moment, seen.view.all(kinds.NODES)["", "a"])


def of_pod(*objects: Any, **given: Any) -> Explanation:
    seen = look(*objects, **given)
    return pods.explain(seen.view, seen.moment, seen.view.all(kinds.PODS)["shop", "web-1"])


def controller_acts(*objects: Any, **given: Any) -> bool:
    seen = look(*objects, **given)
    step = deprovisioning.advance(Projection(seen.view, seen.moment), "", None, seen.moment)
    created = (one.body for one in step.effects if isinstance(one, Create))
    return any(not one["spec"].get("observed") for one in created)


def annotated(key: str, value: str) -> Any:
    return changed(consolidated(), metadata__annotations={key: value})


def limited(*written: dict[str, Any]) -> Any:
    return annotated(names.BUDGETS, json.dumps(written))


def cancelled(reason: LeftOutReason | None) -> Any:
    out = {"a": LeftOut(reason=reason)} if reason else {}
    phase = DisruptionPhase.CANCELLED
    return disruption(method="consolidation", phase=phase, finished_at=NOW, left_out=out)


STAYING: dict[str, tuple[Any, ...]] = {
    "no-machine": (A[0],),
    "not-initialized": (node("a", labels={names.INITIALIZED: "false"}),),
    "provisioner-missing": (node("a", provisioner="gone"),),
    "provisioner-invalid": (A, consolidated(weight=500)),
    "do-not-disrupt": (node("a", annotations={names.DO_NOT_DISRUPT: "true"}),),
    "do-not-consolidate": (node("a", annotations={names.DO_NOT_CONSOLIDATE: "true"}),),
    "budget": (A, WEB, HELD),
    "two-budgets": (A, WEB, budget("x", allowed=1), budget("y", allowed=1)),
    "observed": (A, annotated(names.OBSERVE, "true")),
    "budget-spent": (A, limited({"nodes": "0"})),
    "no-place": (A, pod("web-1", "a", spec=ONLY_THERE)),
    "not-cheaper": (node("a", SMALL), WEB),
    "spot-to-spot": (node("a", kind=names.SPOT), WEB),
}


@pytest.mark.parametrize("reason", STAYING)
def test_a_node_that_the_controller_keeps_stays_for_the_reason(reason: str) -> None:
    found = explained(*STAYING[reason])

    assert not controller_acts(*STAYING[reason])
    assert found.answer.startswith("Node a stays")
    assert [one.until for one in found.because if one.reason == reason] == [None]


OWNER = MovedOwner(kind="ReplicaSet", namespace="shop", name="web", uid="uid-ReplicaSet-web")
DONE = disruption(nodes=("old",), phase=DisruptionPhase.SUCCEEDED, finished_at=NOW)
EMPTY = (*builders.machine().status.conditions, builders.condition(MACHINE_EMPTY, since=NOW))
TIMED: dict[str, Any] = {
    "annotations": {names.DO_NOT_DISRUPT: "1h"},
    "status": {"startTime": rfc3339(NOW)},
}
AGE_S = int((NOW - builders.LONG_AGO).total_seconds())
LAPSING: dict[str, tuple[Any, ...]] = {
    "paused": (
        node("a", annotations={names.PAUSED: f"until={rfc3339(at(60))}"}),
        annotated(names.PAUSED, f"until={rfc3339(at(600))}"),
    ),
    "taken-back": (A, cancelled(LeftOutReason.UNCORDONED)),
    "write-refused": (A, cancelled(LeftOutReason.WRITE_REFUSED)),
    "replacement-failed": (A, WEB, cancelled(LeftOutReason.REPLACEMENT_FAILED)),
    "withdrawn": (A, cancelled(None)),
    "not-worth-it": (A, WEB, changed(DONE, spec__moved=(OWNER,))),
    "do-not-evict": (A, pod("web-1", "a", **TIMED)),
    "not-expired": (A, consolidated(consolidation={}, ttlSecondsUntilExpired=AGE_S + 77)),
    "ttl-running": (
        A[0],
        changed(A[1], status__conditions=EMPTY),
        consolidated(consolidation={}, ttlSecondsAfterEmpty=30),
    ),
    "budget-spent": (
        A,
        limited(
            {"nodes": "0", "schedule": f"0 {NOW.hour} * * *", "duration": "2h"},
            {"nodes": "0", "schedule": f"* {NOW.hour + 1} * * *", "duration": "3h"},
        ),
    ),
}


@pytest.mark.parametrize("reason", LAPSING)
def test_the_controller_acts_at_the_very_second_that_was_named(reason: str) -> None:
    objects = LAPSING[reason]
    [until] = [one.until for one in explained(*objects).because if one.reason == reason]

    assert until is not None
    after_s = (until - NOW).total_seconds()
    assert not controller_acts(*objects, after_s=after_s - 1)
    assert controller_acts(*objects, after_s=after_s)
    assert explained(*objects, after_s=after_s).outcome == "removable"


def test_windows_without_a_gap_never_lapse() -> None:
    owner = limited({"nodes": "0", "schedule": "@daily", "duration": "24h"})

    assert budgets.next_allowed(owner, budgets.EMPTY, 5, 0, NOW) is None


def test_no_blocker_hides_another_and_each_says_since_when() -> None:
    closed = builders.condition("DisruptionAllowed", "False", since=at(-90))
    held = changed(HELD, status__conditions=(closed,))
    kept = pod("web-1", "a", annotations={names.DO_NOT_EVICT: "true"})

    found = explained(A, kept, held, cancelled(LeftOutReason.UNCORDONED))

    since = [(one.reason, one.since) for one in found.because]
    assert since == [("taken-back", NOW), ("budget", at(-90)), ("do-not-evict", None)]
    assert {one.result for one in found.sections[-1].gates[1:]} == {Result.SKIP}


def test_a_removable_node_has_its_saving_and_moves_and_waits_for_a_running_command() -> None:
    found = explained(A, WEB)

    assert "replaced by consolidation, which saves 1.5 USD/h (1,095 USD a month)" in found.answer
    assert found.moves == {"shop/web-1": "a new small (0.1 USD/h) of provisioner default"}
    assert explained(A, WEB, disruption(nodes=("b",))).outcome == "waiting"


def test_a_node_that_can_only_go_with_others_is_not_said_to_stay_for_certain() -> None:
    both = (A, node("b"), pod("web-1", "a", cpu="20"), pod("api-1", "b", cpu="20"))
    types = (LARGE, instance_type("huge", cpu=64, memory_gib=256, pods=100, price=2.0))

    assert controller_acts(*both, types=types)
    assert explained(*both, types=types).outcome == "stays-alone"


@pytest.mark.parametrize(("on", "outcome"), [("a", "blocking"), ("", "unplaceable")])
def test_a_pod_that_fits_nowhere_has_its_closest_destinations(on: str, outcome: str) -> None:
    ssd = {"disk": "ssd"}
    others = (node("b", SMALL), node("c", SMALL, labels=ssd), node("d", MEDIUM, labels=ssd))

    found = of_pod(*([A] if on else []), *others, pod("web-1", on, cpu="5", spec=ONLY_THERE))

    [unplaced] = found.unplaced
    short = [5000 - one.allocatable["cpu"] for one in (MEDIUM, SMALL)]
    assert found.outcome == outcome
    assert [
        (one.destination, [(each.constraint, each.short) for each in one.missing])
        for one in unplaced.destinations
    ] == [
        ("node d", [("resources", short[0])]),
        ("node c", [("resources", short[1])]),
        ("node b", [("node selector", 0), ("resources", short[1])]),
        ("a new node of provisioner default", [("requirements", 0)]),
    ]
    assert unplaced.nodes_refusing == {"resources": 3, "node selector": 1}


@pytest.mark.parametrize(
    ("objects", "outcome"),
    [
        ((A, WEB), "movable"),
        ((A, WEB, HELD), "blocking"),
        ((A, pod("web-1", "a", **TIMED)), "blocking"),
        ((A, pod("web-1", "a", status={"phase": "Succeeded"}), HELD), "ignored"),
        ((WEB,), "orphaned"),
        ((pod("web-1", ""),), "placeable"),
        ((pod("web-1", "", cpu="lots"),), "unplaceable"),
        ((pod("web-1", "", spec={"schedulingGates": [{"name": "x"}]}),), "not-provisioned"),
    ],
)
def test_the_outcomes_of_a_pod(objects: tuple[Any, ...], outcome: str) -> None:
    assert of_pod(*objects).outcome == outcome


def test_a_provisioner_says_its_limits_and_counts_its_nodes_by_reason() -> None:
    owner: Any = consolidated(limits={"resources": {"cpu": "10"}})
    seen = look(owner, A, WEB, HELD, node("b"), node("c"))

    found = provisioner.explain(seen.view, seen.moment, owner)

    assert "3 nodes and cannot launch more" in found.answer
    assert [one.name for one in found.because] == ["limits"]
    groups = [(one.reason, one.evidence["names"]) for one in found.sections[-1].gates]
    assert groups == [("underutilized", "b,c"), ("budget", "a")]


def test_a_stuck_command_and_its_node_name_the_budget_that_holds_the_drain() -> None:
    command = disruption(phase=DisruptionPhase.DELETING, phase_since=at(-300))
    objects = (node("a", deleted_at=NOW, disruption=command.name), WEB, HELD, command)
    seen = look(*objects)

    found, of_node = disruptions.explain(seen.view, seen.moment, command), explained(*objects)

    assert [one.result for one in found.sections[0].gates] == ["pass", "refuse", "skip"]
    assert found.because[0].since == at(-300)
    assert "shop/held" in found.because[-1].message
    assert (of_node.outcome, of_node.because[-1]) == ("leaving", found.because[-1])


@pytest.mark.parametrize(("price", "real"), [("0.25", 0.75), ("3", -2), ("", None), ("nan", None)])
def test_the_real_saving_counts_only_the_nodes_that_went(price: str, real: float | None) -> None:
    command = disruption(
        nodes=("a", "b"),
        phase=DisruptionPhase.SUCCEEDED,
        finished_at=at(95),
        left_out={"b": LeftOut(reason=LeftOutReason.UNCORDONED)},
        actual=Actual((Priced("a", "1", 3), Priced("b", "1", 4)), (Priced("new", price),)),
    )

    entry = history.entry_of(changed(command, spec__saving_per_hour="1.9"))

    assert (entry.real_saving_per_hour, entry.pods_moved, entry.duration_seconds) == (real, 3, 95)
    totals = history.totals([entry, history.entry_of(DONE)])
    assert totals.compared_predicted_per_hour == (0 if real is None else 1.9)


def test_only_what_is_a_node_pool_is_called_one() -> None:
    view = look(annotated(names.CONVERTED_FROM, names.FROM_NODE_POOL), consolidated("old")).view
    same = ("provisioner old sets ttlSecondsUntilExpired", "pod x/csi-provisioner default")

    said = vocabulary.translated(view, ("provisioner default sets ttlSecondsUntilExpired", *same))

    assert said == ("NodePool default sets expireAfter", *same)
