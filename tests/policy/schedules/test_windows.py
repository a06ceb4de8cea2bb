"""Maintenance windows: their arithmetic, their errors, and what the methods and reports do."""

import json
from datetime import datetime

import pytest

from tests.support.builders import NOW, disruption, replace_fields
from tests.support.docs.maintenance import WINDOWS
from tests.support.policy.priced_cluster import consolidating_pool, make_context, node, pod
from tests.support.policy.rolling_replacement import due_node
from tests.support.pool_kinds import BOTH_KINDS
from unmoor.analysis.explain.node import explain_node
from unmoor.analysis.explain.node_pool import explain_node_pool
from unmoor.analysis.plan.planner import Planner, PlanScope
from unmoor.analysis.plan.projection import Projection
from unmoor.lifecycle.beside import pools
from unmoor.model import names
from unmoor.model.karpenter.node_pool import Budget, with_disruption
from unmoor.model.moment import rfc3339
from unmoor.policy.methods import registry
from unmoor.policy.schedules import allowed_times, windows
from unmoor.reports.render.reports import format_explanation
from unmoor.steps.verdict import Method, Reason

pytestmark = BOTH_KINDS

NIGHT = {"start": "22:00", "end": "04:00"}
SATURDAY_S = (3 * 24 + 8) * 3600
"""From NOW, a Wednesday, to the start of the guide's window."""
DRIFTED = (*due_node("old", Method.DRIFT), pod("web-1", "old"))


def pool(value):
    text = value if isinstance(value, str) else json.dumps([value])
    return replace_fields(
        consolidating_pool(), metadata__annotations={names.MAINTENANCE_WINDOWS: text}
    )


def berlin(start, end):
    return {"days": ["Sunday"], "start": start, "end": end, "timeZone": "Europe/Berlin"}


@pytest.mark.parametrize(
    ("window", "now", "start", "end"),
    [
        (WINDOWS, "2024-05-04T01:00", "2024-05-04T20:00", "2024-05-05T02:00"),
        (WINDOWS, "2024-05-05T01:59", "2024-05-05T01:59", "2024-05-05T02:00"),
        (WINDOWS, "2024-05-05T02:00", "2024-05-11T20:00", "2024-05-12T02:00"),
        (WINDOWS, "2024-03-30T00:00", "2024-03-30T21:00", "2024-03-31T02:00"),
        (WINDOWS, "2024-10-26T00:00", "2024-10-26T20:00", "2024-10-27T03:00"),
        (berlin("02:30", "04:00"), "2024-03-30T00:00", "2024-03-31T01:00", "2024-03-31T02:00"),
        (berlin("01:00", "02:30"), "2024-03-30T00:00", "2024-03-31T00:00", "2024-03-31T01:00"),
        (berlin("02:10", "02:40"), "2024-03-24T02:00", "2024-04-07T00:10", "2024-04-07T00:40"),
        (berlin("02:10", "02:40"), "2024-10-26T00:00", "2024-10-27T00:10", "2024-10-27T00:40"),
        (berlin("02:10", "02:40"), "2024-10-27T00:40", "2024-11-03T01:10", "2024-11-03T01:40"),
        (
            {"days": ["sat", "sun"], "start": "0:00", "end": "24:00"},
            "2024-05-01T00:00",
            "2024-05-04T00:00",
            "2024-05-06T00:00",
        ),
        (
            NIGHT | {"days": ["mon"], "end": "21:00", "timeZone": "Etc/GMT+12"},
            "2024-05-01T08:00",
            "2024-05-01T08:00",
            "2024-05-01T09:00",
        ),
    ],
)
def test_next_period_across_midnight_and_clock_changes(window, now, start, end):
    now, start, end = (datetime.fromisoformat(f"{text}Z") for text in (now, start, end))

    assert windows.find_next_period(windows.parse_windows(pool(window))[0], now) == (start, end)
    assert windows.get_next_open_time(pool(window), "Drifted", now) == start


ZONES = ("Europe/Berlim", "Europe", "../etc/passwd", "localtime", "", "UTC+2", "A" * 5000)


@pytest.mark.parametrize(
    ("value", "expected"),
    [
        *((NIGHT | {"timeZone": zone}, "[0].timeZone") for zone in ZONES),
        (NIGHT | {"zone": "UTC"}, "unknown field 'zone'"),
        (NIGHT | {"days": ["mon-fry"]}, "[0].days is 'mon-fry'"),
        (NIGHT | {"days": []}, "[0].days"),
        (NIGHT | {"days": None}, "days of item 1 is not a list"),
        (NIGHT | {"reasons": ["aged"]}, "[0].reasons is 'aged'"),
        (NIGHT | {"start": "24:00"}, "[0].start"),
        (NIGHT | {"end": "4pm"}, "[0].end"),
        (NIGHT | {"end": "22:00"}, "it equals the start"),
        ({"start": "22:00"}, "lacks the field end"),
        (json.dumps([NIGHT] * 51), "too many"),
        *((text, "cannot be parsed") for text in ("", "null", "{}", "sat", "[" * 9999)),
    ],
    ids=lambda value: str(value)[-30:],
)
def test_an_invalid_annotation_allows_nothing_and_gets_an_event(value, expected):
    ctx = make_context(pool(value), DRIFTED, node("empty"))

    proposal = registry.propose(ctx)
    [event] = pools.reconcile(ctx.view, "default", None, ctx.moment).effects

    assert proposal.command is None
    assert any(verdict.reason is Reason.OUTSIDE_WINDOW for verdict in proposal.verdicts)
    assert names.MAINTENANCE_WINDOWS in event.message
    assert expected in event.message
    assert len(event.message) < 700


@pytest.mark.parametrize(
    ("after_s", "method"),
    [(0, Method.CONSOLIDATION), (SATURDAY_S - 1, Method.CONSOLIDATION), (SATURDAY_S, Method.DRIFT)],
)
def test_only_the_named_reasons_wait(after_s, method):
    ctx = make_context(pool(WINDOWS), DRIFTED, node("empty"), after_s=after_s)

    assert registry.propose(ctx).command.method is method


def test_a_command_loses_its_node_when_the_window_closes():
    def revalidate(after_s):
        ctx = make_context(pool(WINDOWS), DRIFTED, after_s=SATURDAY_S + after_s)
        command = disruption(method="drift", nodes=("old",))
        return registry.revalidate_nodes(ctx.view, command, [ctx.view.node("old")], ctx.moment)[0]

    assert revalidate(6 * 3600 - 1).candidate is not None
    assert [v.reason for v in revalidate(6 * 3600).verdicts] == [Reason.OUTSIDE_WINDOW]


@pytest.mark.parametrize(("length", "expected"), [("23h", "2024-05-04T23:00:00Z"), ("48h", None)])
def test_budgets_apply_inside_a_window(length, expected):
    closed = Budget(nodes="0", schedule="0 0 * * sat", duration=length)
    both = with_disruption(pool(WINDOWS), budgets=(closed,))

    allowed_at = allowed_times.get_next_allowed_time(both, "Drifted", 1, 0, NOW)

    assert (allowed_at and rfc3339(allowed_at)) == expected


def test_a_plan_waits_for_the_window():
    def plan(wait_s):
        ctx = make_context(pool(NIGHT), node("empty"))
        planner = Planner(Projection(ctx.view, ctx.moment), PlanScope(wait_s=wait_s))
        return list(planner), planner.end_reason

    commands, end_reason = plan(3600)
    assert commands == []
    assert "a node may next go at 2024-05-01T22:00:00Z" in end_reason
    assert [command.nodes for command in plan(11 * 3600)[0]] == [("empty",)]


def test_explain_shows_a_calendar_of_14_days():
    ctx = make_context(pool(WINDOWS), DRIFTED)

    explanation = explain_node_pool(ctx.view, ctx.moment, ctx.view.node_pool("default"))

    [calendar] = (s for s in explanation.sections if "(Europe/Berlin)" in s.title)
    assert len(calendar.gates) == 15
    assert {gate.name: gate.message for gate in calendar.gates if gate.message != "-"} == {
        "Sat 2024-05-04": "22:00 to Sun 04:00: Drifted, Expired",
        "Sat 2024-05-11": "22:00 to Sun 04:00: Drifted, Expired",
        "at any time": "Underutilized, Empty",
    }
    assert {rfc3339(gate.until) for gate in explanation.because} == {"2024-05-04T20:00:00Z"}
    assert calendar.title in format_explanation(explanation, NOW)


@pytest.mark.parametrize(
    ("value", "expected"),
    [
        (NIGHT, [f"window {reason}" for reason in windows.REASONS]),
        (NIGHT | {"timeZone": "Europe/Berln"}, ["maintenance window"]),
    ],
)
def test_explain_blames_the_window_and_not_the_budget(value, expected):
    ctx = make_context(pool(value), node("a"))

    of_node = explain_node(ctx.view, ctx.moment, ctx.view.node("a"))
    of_pool = explain_node_pool(ctx.view, ctx.moment, ctx.view.node_pool("default"))

    assert of_node.answer == "Node a stays: consolidation is blocked (maintenance window)."
    assert [gate.name for gate in of_pool.because] == expected


@pytest.mark.parametrize(
    ("node_pool", "expected"),
    [(consolidating_pool(), set()), (pool({"start": "00:00", "end": "24:00"}), {"pass"})],
)
def test_explain_lists_the_window_check_only_for_a_pool_with_windows(node_pool, expected):
    ctx = make_context(node_pool, node("a"))

    sections = explain_node(ctx.view, ctx.moment, ctx.view.node("a")).sections

    assert {g.status for s in sections for g in s.gates if "window" in g.name} == expected


def test_an_invalid_annotation_does_not_keep_a_node_that_is_marked_for_replacement():
    marked, *others = node("old")
    marked = replace_fields(
        marked, metadata__annotations=marked.metadata.annotations | {names.REPLACE: "true"}
    )

    proposal = registry.propose(make_context(pool("{"), (marked, *others), pod("web-1", "old")))

    assert proposal.command.method is Method.REPAIR
