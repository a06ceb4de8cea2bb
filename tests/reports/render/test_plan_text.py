"""The text and Markdown output of a plan. An e2e test opens the HTML page in a browser."""

import io
import re

import pytest
from markdown_it import MarkdownIt
from msgspec.structs import replace
from rich.console import Console

from tests.support.app.sample_plans import halving_plan, plan_with_injection
from unmoor.analysis.plan.schema import (
    OUTAGE_KINDS,
    BudgetUse,
    PlanDocument,
    PlanOutcome,
    PlanReplacement,
    PlanRisk,
    PlanSkipReason,
    PlanTotals,
    RiskKind,
)
from unmoor.reports.render import page, plan_summary, plan_text, plan_wording
from unmoor.reports.render.plan_comparison import ComparedOutcomes
from unmoor.reports.render.plan_markdown import quote, render_markdown
from unmoor.steps.verdict import Reason


def render_text(plan: PlanDocument, *, is_verbose: bool = False, encoding: str = "utf-8") -> str:
    with io.TextIOWrapper(io.BytesIO(), encoding) as file:
        console = Console(file=file, width=80, color_system=None)
        plan_text.print_plan(plan, is_verbose=is_verbose, console=console)
        file.seek(0)
        return file.read()


def render_flat(plan: PlanDocument, *, is_verbose: bool = True) -> str:
    return " ".join(render_text(plan, is_verbose=is_verbose).split())


def with_risks(plan: PlanDocument, *risks: PlanRisk) -> PlanDocument:
    return replace(plan, commands=(replace(plan.commands[0], risks=risks), *plan.commands[1:]))


def test_an_outage_that_karpenter_avoids_is_named() -> None:
    plan = halving_plan(4)
    own, theirs = (PlanOutcome(plan.after, 4, True, down) for down in (("a", "b"), ("b",)))

    assert ComparedOutcomes(own=own, karpenter=theirs).find_differing_outages() == {"unmoor": ["a"]}


def test_summary_precedes_details() -> None:
    remaining = render_flat(halving_plan(4))

    for part in (
        "This plan saves 292 USD a month (50.0%).",
        "Now 4 584 After this plan 2 292 4",
        "unmoor removes 2 nodes, in 2 commands over about 1 h 20 min. It moves 4 of 8 pods.",
        "No workload loses its last ready pod. - Other risks: long grace period (2 pods).",
        "1. PDB shop/b3 blocks 1 node. To save about 219 USD a month, relax it.",
        "1. consolidation: delete 1 node nodes node-0",
        "saves 146 USD a month",
        "long grace period (shop/web-0-0)",
        "PDB shop/web: 2 disruptions needed, 1 allowed at a time, so in batches",
        "shop/web-0-1 -> node-1",
        "2. consolidation: delete 1 node (estimate)",
        "1. PDB shop/b3: the fix saves about 219 USD a month",
        "2. PDB shop/b1: the fix saves at most 73 USD a month",
        "2 nodes, because no replacement is cheaper - node-1, node-3: can't replace",
        "node-0 m5.xlarge 146 ████······ 40% removed in #1",
        "node-1 m5.xlarge 146 ████······ 40% ████▒▒▒▒·· 80%",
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

    assert "Drift removes 2 nodes in about 1 h 20 min, starting with node-0" in output
    assert "- now: node-0 - after about 40 min: node-2" in output
    assert "replacement-0 in pool general: a, spot, z, 219 USD a month (or b)" in output
    assert "costs an extra 146 USD a month" in output
    assert "the first 2 nodes" in render_flat(replace(plan, commands=commands, is_complete=False))


def test_a_node_is_not_said_to_block_itself() -> None:
    plan = halving_plan(4)
    blocker = replace(plan.blockers[0], kind="Node", name="node-3", nodes=("node-3",))

    assert "1. Node node-3 is protected. To save" in render_flat(replace(plan, blockers=(blocker,)))


def test_a_spot_node_is_marked() -> None:
    plan = halving_plan(2)
    nodes = (replace(plan.nodes[0], capacity_type="spot"), plan.nodes[1])

    assert "node-0 m5.xlarge spot 146" in render_flat(replace(plan, nodes=nodes))


def test_long_node_names_are_not_cut_beside_the_bars() -> None:
    plan = halving_plan(2)
    plan = replace(
        plan, nodes=tuple(replace(node, name="x" * 57 + node.name) for node in plan.nodes)
    )

    assert f"{'x' * 57}node-0 ████······ 40% removed in #1" in render_flat(plan)


def test_no_saving_is_presented_as_safe_when_input_is_missing() -> None:
    plan = replace(halving_plan(20), is_safe=False)

    for output in (
        render_flat(plan),
        render_markdown(plan, is_verbose=True),
        page.render_page(plan),
    ):
        assert "NOT SAFE TO ACT ON" in output
        assert "saves" not in output


def test_an_unknown_price_is_not_shown_as_zero() -> None:
    plan, totals = halving_plan(2), PlanTotals(2, 2, None, None)
    commands = (replace(plan.commands[0], saving_per_hour=None),)
    blockers = (replace(plan.blockers[0], saving_per_month=None),)

    output = render_flat(
        replace(plan, commands=commands, blockers=blockers, before=totals, after=totals, bound=None)
    )

    assert "The price of 2 of 2 nodes is unknown" in output
    assert not re.search("[0-9] USD a month", output)


def test_empty_cluster_has_no_commands() -> None:
    assert "removes no nodes" in render_flat(halving_plan(0))


@pytest.mark.parametrize("name_length", [10, 63, 253])
def test_the_summary_of_a_large_plan_fits_on_one_screen(name_length: int) -> None:
    plan, name = halving_plan(1000, pods=5), "n" * name_length
    risks = [
        PlanRisk(kind, f"shop/{name}{kind}{n}", "", f"Deployment shop/{name}{kind}{n}")
        for kind in RiskKind
        for n in range(20)
    ]
    plan = replace(
        with_risks(plan, *risks),
        blockers=tuple(replace(b, name=name, remedy="relax it " * 50) for b in plan.blockers),
        warnings=("a long warning " * 20,) * 30,
        karpenter_estimate=PlanOutcome(PlanTotals(9, 0, 1, 730), 7, True, (name,)),
        what_if=(f"--delete node/{name}",) * 9,
    )

    lines = render_text(plan).splitlines()

    assert len(lines) <= plan_text.SCREEN_LINES
    assert max(map(len, lines)) <= 80
    assert lines[-1].endswith("warnings.")


def test_workloads_that_go_down_are_named_once() -> None:
    risks = (
        PlanRisk(RiskKind.SINGLE_REPLICA, "shop/db-0", "", "StatefulSet shop/db"),
        PlanRisk(RiskKind.SINGLE_REPLICA, "shop/job-1", "", "Job shop/job"),
        PlanRisk(RiskKind.JOB_FAILS, "shop/job-1", "", "Job shop/job"),
    )

    output = render_flat(with_risks(halving_plan(2), *risks), is_verbose=False)

    assert "StatefulSet shop/db goes down while its only ready pod moves." in output
    assert output.count("Job shop/job") == 1
    assert "No workload" not in output


def test_only_three_fixes_are_shown_and_each_saves_something() -> None:
    plan = halving_plan(10)
    useless = replace(plan.blockers[0], name="useless", saving_per_hour=0, saving_per_month=0)

    output = render_flat(replace(plan, blockers=(useless, *plan.blockers)), is_verbose=False)

    assert output.count("To save about") == 3
    assert "useless" not in output


@pytest.mark.parametrize(
    ("price", "expected"),
    [
        (0.5, "save an estimated 219 USD a month. unmoor saves 73 USD a month more than Karpenter"),
        (0.3, "save an estimated 365 USD a month. unmoor saves 73 USD a month less than Karpenter"),
        (0.4, "save an estimated 292 USD a month. unmoor saves about as much as Karpenter"),
        (0.8, "probably save nothing. unmoor saves 292 USD a month more than Karpenter"),
        (0.9, "657 USD a month. unmoor's result costs 365 USD a month less than Karpenter's"),
    ],
)
def test_every_format_compares_money_and_outages_but_not_moves(price, expected) -> None:
    estimate = PlanOutcome(PlanTotals(3, 0, price, price * 730), 7, True, ("Job shop/a",))
    plan = replace(halving_plan(4), karpenter_estimate=estimate)

    text = render_flat(plan, is_verbose=False)

    for output in (text, render_markdown(plan, is_verbose=False), page.render_page(plan)):
        assert f"{expected}, with 1 fewer workload going down." in output
    assert ("might stay Pending" in text) == (price == 0.3)
    assert f"Karpenter alone (estimate) 3 {price * 730:.0f} unknown 1" in text
    assert "To estimate Karpenter's pod moves, run `unmoor sim replay --compare`." in text
    assert "to avoid evictions" not in text
    assert "Only Karpenter would take down Job shop/a." in text
    assert "Only unmoor" not in text
    assert "saves" not in render_flat(replace(plan, is_safe=False))


@pytest.mark.parametrize("fewer_nodes", [0, 2])
def test_costs_per_node_are_mentioned_if_the_plan_ends_with_more_nodes(fewer_nodes) -> None:
    plan = halving_plan(4)
    totals = replace(plan.after, nodes=plan.after.nodes - fewer_nodes)

    output = render_flat(replace(plan, karpenter_estimate=PlanOutcome(totals, 7, True, ())))

    assert ("ends with 2 more nodes, and costs per node" in output) == bool(fewer_nodes)
    assert ("costs per node" in output) == bool(fewer_nodes)


def test_a_saving_has_no_percentage_while_a_node_has_no_price() -> None:
    plan = halving_plan(4)

    output = render_flat(replace(plan, before=replace(plan.before, unpriced_nodes=1)))

    assert "This plan saves 292 USD a month (50.0%)." in render_flat(plan)
    assert "This plan saves 292 USD a month." in output
    assert "--keep-rest" in output


def test_a_plan_that_costs_more_than_the_estimate_names_its_protections() -> None:
    plan, estimate = halving_plan(4), PlanOutcome(PlanTotals(3, 0, 0.3, 219), 7, is_complete=True)
    skip = PlanSkipReason("consolidation", "not-worth-it", "it saves too little")
    nodes = (*plan.nodes[:-1], replace(plan.nodes[-1], skip_reasons=(skip,)))

    output = render_flat(replace(plan, karpenter_estimate=estimate, nodes=nodes))

    assert "than Karpenter. unmoor keeps 1 node to avoid evictions that save too little" in output


@pytest.mark.parametrize(("price", "is_explained"), [(0.1, True), (0.01, False)])
def test_holds_are_named_by_cost_and_packing_only_if_they_cost_too_little(price, is_explained):
    plan, estimate = halving_plan(4), PlanOutcome(PlanTotals(3, 0, 0.3, 219), 7, is_complete=True)
    holds = (
        [Reason.RUNNING_WORK],
        [Reason.RUNNING_WORK, Reason.PDB_BLOCKED],
        [Reason.DRIFTED_TARGET],
        [Reason.DRIFTED_TARGET, Reason.PACE],
    )
    skips = (tuple(PlanSkipReason("consolidation", r, "it stays") for r in own) for own in holds)
    held = (
        replace(node, skip_reasons=own, price_per_hour=price)
        for node, own in zip(plan.nodes[-4:], skips, strict=True)
    )

    text = render_flat(replace(plan, karpenter_estimate=estimate, nodes=(*plan.nodes[:-4], *held)))

    assert "2 nodes whose pods would move to a drifted node, and 1 node for running work." in text
    assert ("packs pods tightly" not in text) is is_explained


def test_a_shortened_summary_still_names_the_protections() -> None:
    plan, estimate = halving_plan(4), PlanOutcome(PlanTotals(3, 0, 0.3, 219), 7, True, ())
    reasons = (Reason.LOW_SAVINGS_OR_COOLDOWN, Reason.SPOT_TO_SPOT)
    skips = tuple(PlanSkipReason("consolidation", reason, "it stays") for reason in reasons)
    nodes = (*plan.nodes[:-1], replace(plan.nodes[-1], skip_reasons=skips))
    cautions = tuple(f"caution {index} {'is long ' * 50}" for index in range(3))
    plan = replace(plan, karpenter_estimate=estimate, nodes=nodes, cautions=cautions)

    output = render_flat(plan, is_verbose=False)

    assert "unmoor keeps 1 node to avoid evictions" in output
    assert "packs pods tightly" not in output


def test_an_estimate_that_is_cut_short_is_not_compared_and_its_row_fits() -> None:
    estimate = PlanOutcome(PlanTotals(3, 0, 0.5, 365), 7, False, ())

    text = render_text(replace(halving_plan(4), karpenter_estimate=estimate))

    assert "Karpenter alone would" not in text
    assert max(map(len, text.splitlines())) <= 80


def test_markdown_keeps_an_example_in_one_code_span() -> None:
    example = '[{"days": ["sat", "sun"], "start": "22:00"}]'

    assert quote(f"correct it (use {example}).") == f"correct it (use `{example}`)."
    assert quote("run `unmoor dump` first") == "run `` `unmoor dump` `` first"
    assert quote("an open [ ends here") == "an open `[` ends here"
    assert quote(f"it is '[1, 2'; use {example}") == f"it is `'[1, 2'`; use `{example}`"


def test_the_lower_bound_is_left_out_if_a_fix_would_end_below_it() -> None:
    plan = halving_plan(4)

    assert "can end below" not in render_flat(plan)
    assert "can end below 234 USD a month" in render_flat(replace(plan, blockers=()))


def test_a_command_that_drains_most_of_a_pool_gets_a_caution() -> None:
    plan = halving_plan(12)
    command = replace(
        plan.commands[0],
        nodes=tuple(name for command in plan.commands for name in command.nodes),
        moves=tuple(move for command in plan.commands for move in command.moves),
        budgets=(BudgetUse("NodePool", "general", 6, 12),),
    )

    assert "at once" not in render_flat(plan)
    assert (
        "6 of the 12 nodes of pool general at once, because its disruption budget allows 100%"
        in (render_flat(replace(plan, commands=(command,)), is_verbose=False))
    )


def test_every_risk_has_a_phrase() -> None:
    assert set(plan_wording.RISK_PHRASES) == set(RiskKind)
    assert set(plan_summary.OUTAGES) == OUTAGE_KINDS


def test_markdown_and_the_page_follow_the_order_of_the_text() -> None:
    plan = halving_plan(4)
    parts = ("this plan saves", "after this plan", "what happens", "would go down", "fixes worth")

    for output in (
        render_flat(plan),
        render_markdown(plan, is_verbose=False),
        page.render_page(plan),
    ):
        positions = [output.lower().index(part) for part in parts]
        assert positions == sorted(positions)


@pytest.mark.parametrize(
    "text",
    [
        "[a](http://x.example) ![b](c) <img src=x> <http://x.example> www.x.example",
        "`a` `` ``` *b* __c__ ~~d~~ a|b \\ &amp; \\`",
        "# a\n\n- b\n> c \u202e\x1b[2J",
        "1. @team #12 :smile: $a$",
        "---",
    ],
)
def test_names_stay_text_in_markdown(text: str) -> None:
    def parse(name: str) -> list:
        plan = replace(halving_plan(2), source=name, warnings=(name,), prices=name)
        plan = with_risks(plan, PlanRisk(RiskKind.SINGLE_REPLICA, name, name, name))
        markdown = render_markdown(plan, is_verbose=True)
        assert markdown.replace("\n", "").isprintable()
        return MarkdownIt().enable(["table", "strikethrough"]).parse(markdown)

    tokens = parse(text)
    spans = [span for token in tokens for span in token.children or ()]
    lines = ["".join(span.content for span in token.children or ()) for token in tokens]

    assert [token.type for token in tokens] == [token.type for token in parse("name")]
    assert {span.type for span in spans} == {"text", "code_inline", "strong_open", "strong_close"}
    assert plan_wording.escape_unprintable(text) in lines
    assert not any(set(span.content) & set("@#$") for span in spans if span.type == "text")


def test_verbose_output_is_not_truncated() -> None:
    output = render_text(halving_plan(60, pods=5), is_verbose=True)

    assert output.count(" -> ") == 150
    assert "node-59" in output.partition("NODES ARE KEPT")[2]
    assert output.count("     fix ") == 30
    assert output.count("m5.xlarge") == 60


@pytest.mark.parametrize("encoding", ["utf-8", "ascii"])
def test_control_characters_in_names_are_escaped(encoding: str) -> None:
    plan = replace(plan_with_injection(), source="größe.json")
    output = render_text(plan, is_verbose=True, encoding=encoding)

    assert output.replace("\n", "").isprintable()
    assert r"[/x][red]\x1b[2J\x9b\u202e\n</script>" in output


def test_names_cannot_inject_markup_into_page() -> None:
    assert page.render_page(plan_with_injection()).count("<") == page.render_page(
        halving_plan(0)
    ).count("<")


def test_the_page_spells_out_characters_that_reverse_text() -> None:
    html = page.render_page(plan_with_injection())

    assert html.count("\\u202e") == html.count("\\\\u202e") > 0


def test_a_cooldown_is_not_offered_as_a_fix() -> None:
    plan = halving_plan(4)
    cooldown = replace(plan.blockers[0], kind="Setting", name="unmoor.workloadMoveCooldown")

    output = render_flat(replace(plan, blockers=(cooldown, *plan.blockers)), is_verbose=False)

    assert "1. PDB shop/b3" in output
    assert "Cooldown" not in output


@pytest.mark.parametrize("kinds", range(0, len(RiskKind), 2))
def test_a_shortened_summary_has_whole_sentences_and_its_cautions(kinds: int) -> None:
    plan, caution = halving_plan(10), "a reservation does not count; correct it"
    risks = [PlanRisk(kind, f"shop/{kind}", "", f"Job shop/{kind}") for kind in [*RiskKind][:kinds]]
    blocked = (PlanSkipReason("drift", Reason.PDB_BLOCKED, "a PDB blocks it", ends="by-user"),)
    remedy = f"relax it (first this; then that); {'or do something else ' * 10}instead"
    plan = replace(
        with_risks(plan, *risks),
        nodes=(*plan.nodes[:-1], replace(plan.nodes[-1], skip_reasons=blocked)),
        blockers=tuple(replace(blocker, remedy=remedy) for blocker in plan.blockers),
        warnings=("a long warning " * 20, caution),
        cautions=(caution,),
    )

    text, flat = render_text(plan), render_flat(plan, is_verbose=False)

    assert len(text.splitlines()) <= plan_text.SCREEN_LINES
    assert "..." not in text
    assert flat.count("(") == flat.count(")")
    assert flat.count("or do something") == 10 * flat.count("instead.")
    assert "Drift is blocked on 1 node" in flat
    assert flat.count(f"! {caution}") == 1
