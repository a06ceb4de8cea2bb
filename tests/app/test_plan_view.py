"""What the text of a plan says. tests/e2e/test_plan_page.py opens the page in a browser."""

import io

import pytest
from msgspec.structs import replace
from rich.console import Console

from tests.app.shown_plans import halving, hostile
from unmoor.app.plan_view import page, terminal
from unmoor.lifecycle.planning.document import Plan, Replacement, Totals


def text(plan: Plan, *, is_verbose: bool = False, encoding: str = "utf-8") -> str:
    with io.TextIOWrapper(io.BytesIO(), encoding) as file:
        console = Console(file=file, width=80, color_system=None)
        terminal.show(plan, is_verbose=is_verbose, console=console)
        file.seek(0)
        return file.read()


def words(plan: Plan) -> str:
    return " ".join(text(plan).split())


def test_the_answer_comes_first_and_the_evidence_after_it() -> None:
    rest = words(halving(4))

    for part in (
        "2 commands, from 4 to 2 nodes (estimate): saves 292 USD a month (50.0%).",
        "Goes first node-0 (consolidation)",
        "Top blocker PDB shop/b3: 219 USD a month",
        "Before 4 0.8000 584 After 2 0.4000 292",
        "234 USD a month, by the plain resource bound. The plan ends 58 USD a month above it.",
        "1. consolidation: delete 1 node nodes node-0",
        "saves 146 USD a month (0.2000 USD/h)",
        "disruption cost 2.0",
        "long-grace: shop/web-0-0",
        "PDB shop/web: uses 2, allows 1 at once, so in turns",
        "shop/web-0-1 -> node-1",
        "2. consolidation: delete 1 node (estimate)",
        "node-0 m5.xlarge 146 ████······ 40% gone in #1",
        "node-1 m5.xlarge 146 ████······ 40% ████▒▒▒▒·· 80%",
        "1. PDB shop/b3: 219 USD a month (estimate for --wait 1h)",
        "2. PDB shop/b1: at most 73 USD a month (not simulated: the price of its nodes)",
        "not-cheaper (2 nodes) - node-1, node-3: nothing cheaper would do",
    ):
        assert part in rest
        rest = rest.partition(part)[2]


def test_a_roll_has_its_order_duration_replacements_and_cost() -> None:
    plan = halving(4)
    new = Replacement("replacement-0", "general", ("a", "b"), "z", "spot", 0.3, (), {})
    commands = tuple(
        replace(one, method="drift", replacements=(new,), saving_per_hour=-0.1)
        for one in plan.commands
    )

    said = words(replace(plan, commands=commands))

    assert "Drift roll 2 nodes in about 1 h 20 min, in this order: node-0, node-2" in said
    assert "now node-0 after about 40 min node-2" in said
    assert "replacement-0: a, spot, z, 0.3000 USD/h (or b)" in said
    assert "costs an extra 146 USD a month" in said
    assert "the first 2 nodes" in words(replace(plan, commands=commands, is_complete=False))


def test_a_spot_node_is_marked() -> None:
    plan = halving(2)
    nodes = (replace(plan.nodes[0], capacity_type="spot"), plan.nodes[1])

    assert "node-0 m5.xlarge spot 146" in words(replace(plan, nodes=nodes))


def test_long_node_names_leave_room_for_the_bars() -> None:
    plan = halving(2)
    plan = replace(plan, nodes=tuple(replace(one, name="x" * 57 + one.name) for one in plan.nodes))

    assert max(map(len, text(plan).splitlines())) <= 80


def test_no_saving_is_presented_as_safe_when_input_is_missing() -> None:
    plan = replace(halving(20), is_safe=False)

    for said in (words(plan), page.render(plan)):
        assert "NOT SAFE TO ACT ON" in said
        assert "saves" not in said


def test_an_unknown_price_is_not_shown_as_zero() -> None:
    plan, totals = halving(2), Totals(2, 2, None, None)
    commands = (replace(plan.commands[0], saving_per_hour=None),)
    blockers = (replace(plan.blockers[0], saving_per_month=None),)

    said = words(
        replace(plan, commands=commands, blockers=blockers, before=totals, after=totals, bound=None)
    )

    assert "Price unknown for 2 of 2 nodes" in said
    assert "USD a month" not in said


def test_an_empty_cluster_is_said_to_need_nothing() -> None:
    assert "No command" in words(halving(0))


def test_5000_nodes_take_a_few_screens_of_80_columns() -> None:
    lines = text(halving(5000, pods=5)).splitlines()

    assert len(lines) < 250
    assert max(map(len, lines)) <= 80
    assert "  ... and 2,477 more commands (--verbose shows all)" in lines


def test_verbose_leaves_nothing_out() -> None:
    said = text(halving(60, pods=5), is_verbose=True)

    assert said.count(" -> ") == 150
    assert "node-59" in said.partition("NODES STAY")[2]
    assert said.count("to lift") == 30
    assert said.count("m5.xlarge") == 60


@pytest.mark.parametrize("encoding", ["utf-8", "ascii"])
def test_hostile_names_are_shown_and_do_nothing(encoding: str) -> None:
    said = text(replace(hostile(), source="größe.json"), encoding=encoding)

    assert said.replace("\n", "").isprintable()
    assert r"[/x][red]\x1b[2J\x9b\u202e\n</script>" in said


def test_hostile_names_add_no_markup_to_the_page() -> None:
    assert page.render(hostile()).count("<") == page.render(halving(0)).count("<")


def test_a_wait_that_the_plan_causes_is_not_its_top_blocker() -> None:
    plan = halving(4)
    own = replace(plan.blockers[0], kind="Setting", name="unmoor.movedWorkloadRespect")
    assert "Top blocker PDB shop/b3" in words(replace(plan, blockers=(own, *plan.blockers)))
    assert "Top blocker" not in words(replace(plan, blockers=(own,)))
