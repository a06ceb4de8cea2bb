"""The text output of a plan. An e2e test opens the HTML page in a browser."""

import io

import pytest
from msgspec.structs import replace
from rich.console import Console

from tests.support.app.sample_plans import halving_plan, plan_with_injection
from unmoor.analysis.plan.schema import PlanDocument, PlanReplacement, PlanTotals
from unmoor.app.render import page, plan_text


def render_text(plan: PlanDocument, *, is_verbose: bool = False, encoding: str = "utf-8") -> str:
    with io.TextIOWrapper(io.BytesIO(), encoding) as file:
        console = Console(file=file, width=80, color_system=None)
        plan_text.print_plan(plan, is_verbose=is_verbose, console=console)
        file.seek(0)
        return file.read()


def render_flat(plan: PlanDocument) -> str:
    return " ".join(render_text(plan).split())


def test_summary_precedes_details() -> None:
    remaining = render_flat(halving_plan(4))

    for part in (
        "2 commands, from 4 to 2 nodes (estimate): saves 292 USD a month (50.0%).",
        "First node-0 (consolidation)",
        "Top blocker PDB shop/b3: the fix saves 219 USD a month",
        "Before 4 0.8000 584 After 2 0.4000 292",
        "234 USD a month, from total resource requests. The plan ends 58 USD a month above it.",
        "1. consolidation: delete 1 node nodes node-0",
        "saves 146 USD a month (0.2000 USD/h)",
        "disruption cost 2.0",
        "long grace period: shop/web-0-0",
        "PDB shop/web: 2 disruptions needed, 1 allowed at a time, so in batches",
        "shop/web-0-1 -> node-1",
        "2. consolidation: delete 1 node (estimate)",
        "node-0 m5.xlarge 146 ████······ 40% removed in #1",
        "node-1 m5.xlarge 146 ████······ 40% ████▒▒▒▒·· 80%",
        "1. PDB shop/b3: 219 USD a month (estimated with --wait 1h)",
        "2. PDB shop/b1: at most 73 USD a month (not simulated: the price of its nodes)",
        "not-cheaper (2 nodes) - node-1, node-3: can't replace with a cheaper node",
    ):
        assert part in remaining
        remaining = remaining.partition(part)[2]


def test_rollout_shows_order_duration_replacements_and_cost() -> None:
    plan = halving_plan(4)
    new = PlanReplacement(
        name="replacement-0",
        node_pool="general",
        instance_types=("a", "b"),
        zone="z",
        capacity_type="spot",
        price_per_hour=0.3,
        requirements=(),
        requests={},
    )
    commands = tuple(
        replace(command, method="drift", replacements=(new,), saving_per_hour=-0.1)
        for command in plan.commands
    )

    output = render_flat(replace(plan, commands=commands))

    assert "Drift rollout 2 nodes in about 1 h 20 min, in this order: node-0, node-2" in output
    assert "now node-0 after about 40 min node-2" in output
    assert "replacement-0: a, spot, z, 0.3000 USD/h (or b)" in output
    assert "costs an extra 146 USD a month" in output
    assert "the first 2 nodes" in render_flat(replace(plan, commands=commands, is_complete=False))


def test_a_spot_node_is_marked() -> None:
    plan = halving_plan(2)
    nodes = (replace(plan.nodes[0], capacity_type="spot"), plan.nodes[1])

    assert "node-0 m5.xlarge spot 146" in render_flat(replace(plan, nodes=nodes))


def test_long_node_names_leave_room_for_the_bars() -> None:
    plan = halving_plan(2)
    plan = replace(
        plan, nodes=tuple(replace(node, name="x" * 57 + node.name) for node in plan.nodes)
    )

    assert max(map(len, render_text(plan).splitlines())) <= 80


def test_no_saving_is_presented_as_safe_when_input_is_missing() -> None:
    plan = replace(halving_plan(20), is_safe=False)

    for output in (render_flat(plan), page.render_page(plan)):
        assert "NOT SAFE TO ACT ON" in output
        assert "saves" not in output


def test_an_unknown_price_is_not_shown_as_zero() -> None:
    plan, totals = halving_plan(2), PlanTotals(2, 2, None, None)
    commands = (replace(plan.commands[0], saving_per_hour=None),)
    blockers = (replace(plan.blockers[0], saving_per_month=None),)

    output = render_flat(
        replace(plan, commands=commands, blockers=blockers, before=totals, after=totals, bound=None)
    )

    assert "Price unknown for 2 of 2 nodes" in output
    assert "USD a month" not in output


def test_empty_cluster_has_no_commands() -> None:
    assert "No command" in render_flat(halving_plan(0))


def test_output_for_5000_nodes_is_bounded() -> None:
    lines = render_text(halving_plan(5000, pods=5)).splitlines()

    assert len(lines) < 250
    assert max(map(len, lines)) <= 80
    assert "  ... and 2,477 more commands (--verbose shows all)" in lines


def test_verbose_output_is_not_truncated() -> None:
    output = render_text(halving_plan(60, pods=5), is_verbose=True)

    assert output.count(" -> ") == 150
    assert "node-59" in output.partition("NODES ARE KEPT")[2]
    assert output.count("     fix ") == 30
    assert output.count("m5.xlarge") == 60


@pytest.mark.parametrize("encoding", ["utf-8", "ascii"])
def test_control_characters_in_names_are_escaped(encoding: str) -> None:
    output = render_text(replace(plan_with_injection(), source="größe.json"), encoding=encoding)

    assert output.replace("\n", "").isprintable()
    assert r"[/x][red]\x1b[2J\x9b\u202e\n</script>" in output


def test_names_cannot_inject_markup_into_page() -> None:
    assert page.render_page(plan_with_injection()).count("<") == page.render_page(
        halving_plan(0)
    ).count("<")


def test_cooldown_caused_by_plan_is_not_top_blocker() -> None:
    plan = halving_plan(4)
    cooldown = replace(plan.blockers[0], kind="Setting", name="unmoor.workloadMoveCooldown")
    assert "Top blocker PDB shop/b3" in render_flat(
        replace(plan, blockers=(cooldown, *plan.blockers))
    )
    assert "Top blocker" not in render_flat(replace(plan, blockers=(cooldown,)))
