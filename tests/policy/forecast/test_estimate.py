"""The estimated end of a rollout, and the control that decides it."""

import pytest

from tests.support.builders import NOW, moment, with_budgets
from tests.support.policy.priced_cluster import make_context
from tests.support.policy.rollout_controls import (
    BY_ZONE,
    NO_CANARY,
    command,
    drifted,
    namespace,
    pool,
    window,
)
from unmoor.analysis.explain.node import explain_node
from unmoor.analysis.explain.node_pool import explain_node_pool
from unmoor.analysis.plan.build import build_plan
from unmoor.analysis.plan.planner import PlanScope
from unmoor.model import names
from unmoor.model.config.settings import Settings
from unmoor.policy.forecast.estimate import Control, estimate_drift
from unmoor.reports.render.page import render_page

FOUR = (*drifted("a", "1"), *drifted("b", "2"), *drifted("c", "3"), *drifted("d", "1"))
HOURLY = {names.PACE: "1h"}
NIGHTS = {"nodes": "0", "schedule": "0 8 * * *", "duration": "12h"}


def estimate(*objects, settings=NO_CANARY):
    """Every round takes five minutes, as if the past ones had."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("unmoor.policy.forecast.estimate.measure_replacements", lambda _: (300, ""))
        found = estimate_drift(make_context(*objects, settings=settings))
    return {
        name: (e.ends_at and (e.ends_at - NOW).total_seconds() / 60, e.control)
        for name, e in found.items()
    }


@pytest.mark.parametrize(
    ("objects", "minutes", "control"),
    [
        (pool({}), 10, Control.BUDGET),
        (with_budgets(pool({})), 20, Control.CONCURRENCY),
        (with_budgets(pool({}), "2", NIGHTS), 490, Control.BUDGET),
        (pool({}, "0"), None, Control.BUDGET),
        (pool(HOURLY), 70, Control.PACE),
        ((pool(HOURLY), command(-1200, method="consolidation")), 110, Control.PACE),
        (with_budgets(pool({names.PACE: "2000000h"}), "1", NIGHTS), None, Control.PACE),
        (pool({names.PACE: "soon"}), None, Control.PACE),
        (pool(BY_ZONE, "4"), 15, Control.TOPOLOGY_KEY),
        (pool(window("13:00", "13:05")), 25 * 60 + 5, Control.WINDOWS),
        ((pool({}), namespace(window("14:00", "15:00"))), 130, Control.POD_WINDOWS),
        (
            (pool(window("11:00", "13:00")), namespace(window("14:00", "15:00"))),
            72 * 60 + 10,
            Control.POD_WINDOWS,
        ),
    ],
)
def test_the_estimate_follows_each_control(objects, minutes, control):
    assert estimate(objects, FOUR) == {"default": (minutes, control)}


def test_a_pace_names_the_nodes_that_go_together_in_a_domain():
    ctx = make_context(pool(HOURLY | BY_ZONE, "4"), FOUR, settings=NO_CANARY)

    assert estimate_drift(ctx)["default"].cause == "its pace of 1h, with 2 nodes at a time"


def test_a_canary_goes_alone_and_bakes():
    settings = Settings(drift_bake_time_s=600)

    assert estimate(pool({}, "4"), FOUR, settings=settings) == {"default": (20, Control.CANARY)}


def test_a_pool_waits_for_the_pace_of_another_with_the_same_key():
    pools = (pool(BY_ZONE), pool(BY_ZONE | HOURLY, "1", "other"))
    others = (*drifted("x", node_pool="other"), *drifted("y", node_pool="other"))

    assert estimate(pools, drifted("a", "1"), drifted("b", "2"), others) == {
        "default": (75, Control.TOPOLOGY_KEY),
        "other": (70, Control.PACE),
    }


def test_a_blocked_node_is_left_out_and_named():
    protected = drifted("x", annotations={names.DO_NOT_DISRUPT: "true"})

    [found] = estimate_drift(make_context(pool({}), FOUR, protected, settings=NO_CANARY)).values()

    assert (found.nodes, found.blocked) == (4, ("x",))


@pytest.mark.parametrize("annotations", [HOURLY, HOURLY | BY_ZONE, {}])
def test_a_short_plan_estimates_the_end_of_a_long_one(annotations):
    view = make_context(pool(annotations), FOUR, settings=NO_CANARY).view
    scopes = (PlanScope(methods=frozenset({"drift"}), wait_s=wait_s) for wait_s in (900, 7200))

    short, whole = (build_plan(view, moment(), scope) for scope in scopes)

    [rollout], last = short.rollouts, whole.commands[-1]
    assert sum(len(planned.nodes) for planned in whole.commands) == rollout.nodes == 4
    length_s = (rollout.ends_at - NOW).total_seconds()
    usual_s = [command.usual_duration_seconds for command in whole.commands]
    planned_s = last.start_seconds + usual_s[-1] if annotations else sum(usual_s)
    assert length_s == pytest.approx(planned_s, abs=30)
    assert rollout.decided_by == ("pace" if annotations else "budget")
    assert f"The whole rollout of NodePool default (4 nodes) {rollout.message}" in render_page(
        short
    )


def test_explanations_show_the_pace_the_domain_and_the_calendar_of_pods():
    objects = (pool(HOURLY | BY_ZONE), namespace(window("11:00", "15:00")), command(-600), FOUR)
    view = make_context(*objects, settings=NO_CANARY).view

    of_pool = str(explain_node_pool(view, moment(), view.node_pool("default")))
    of_node = explain_node(view, moment(), view.node("a"))

    assert "1h between drains for Underutilized, Empty, Drifted, Expired" in of_pool
    assert f"drains stay in one {names.ZONE} at a time" in of_pool
    assert "Wed 2024-05-01 12:00 to 15:00, Thu 2024-05-02 11:00 to 15:00" in of_pool
    assert "mostly because of its pace of 1h, with 2 nodes at a time" in of_pool
    assert {(gate.reason, gate.until) for gate in of_node.because} == {("pace", moment(3000).wall)}
