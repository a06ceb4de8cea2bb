"""What a comparison concludes from the reports of its replays."""

import json
from itertools import accumulate

import pytest
from msgspec.structs import replace

from tests.bench import calibration, page
from tests.bench.harness import ROOT
from tests.support.app.kubectl_dumps import load_snapshot
from tests.support.app.v1_dumps import member, node_pool
from unmoor.sim.replay.comparison import add_other_policy, compare_reports
from unmoor.sim.replay.comparison_output import render_text
from unmoor.sim.replay.report import PriceSample, ReplayReport, ReplayScenario, ReplayStats
from unmoor.sim.replay.rollout import RolloutStats

NO_EVICTIONS = (0,) * 20


def build_report(evictions=NO_EVICTIONS, *, usd_per_minute=1.0, **figures):
    """``evictions`` are those of each minute."""
    totals = enumerate(accumulate(evictions, initial=0))
    samples = tuple(PriceSample(60 * m, 1, 60.0, m * usd_per_minute, n) for m, n in totals)
    last = {"spent": samples[-1].spent, "evictions": samples[-1].evictions}
    stats = ReplayStats(**dict.fromkeys(ReplayStats.__struct_fields__, 0) | last | figures)
    lists = ("violations", "commands", "removed_nodes", "evicted_pods", "warnings", "crashes")
    return ReplayReport(
        scenario=ReplayScenario(mode="beside"),
        stats=stats,
        violation_counts={},
        price_series=samples,
        **dict.fromkeys(lists, ()),
    )


def compare(karpenter, unmoor):
    """Return the measures by key, and the text on one line."""
    snapshot = load_snapshot(node_pool(), *member("a"))
    karpenter = replace(karpenter, scenario=ReplayScenario(mode="karpenter"))
    comparison = compare_reports(snapshot, karpenter, unmoor)
    text = " ".join(" ".join(render_text(comparison, snapshot)).split())
    return {measure.key: measure for measure in comparison.measures}, text


@pytest.mark.parametrize(
    ("field", "key", "theirs", "ours", "winner"),
    [
        ("spent", "spent", 100.0, 99.7, "tie"),
        ("spent", "spent", 100.0, 97.0, "unmoor"),
        ("spent", "spent", 100.0, 103.0, "karpenter"),
        ("launched_nodes", "launchedNodes", 26, 25, "tie"),
        ("launched_nodes", "launchedNodes", 26, 20, "unmoor"),
        ("nodes_after", "nodesAfter", 47, 63, "karpenter"),
        ("pending_pods_after", "pendingPodsAfter", 0, 1, "tie"),
        ("pending_pods_after", "pendingPodsAfter", 0, 3, "karpenter"),
    ],
)
def test_only_a_difference_beyond_the_models_error_has_a_winner(field, key, theirs, ours, winner):
    measures, text = compare(build_report(**{field: theirs}), build_report(**{field: ours}))

    assert measures[key].winner == winner
    assert ("about the same in every measure" in text) == (winner == "tie")


@pytest.mark.parametrize("run", ["trace", "trace with Balanced"])
def test_the_published_error_of_the_model_decides_no_comparison(run):
    figures = page.load_figures(json.loads((ROOT / page.DATA).read_text())[calibration.NAME])

    def build_published(source):
        stats = {
            measure.model: figures[f"{run}: {label}, {source}"].value
            for label, measure in calibration.MEASURES.items()
        }
        report = build_report()
        return replace(report, stats=replace(report.stats, **stats))

    # Each published error is a share of the real figure, so the real run takes Karpenter's place.
    measures, _ = compare(build_published("real"), build_published("model"))

    assert [key for key, m in measures.items() if m.winner in ("karpenter", "unmoor")] == []


@pytest.mark.parametrize(
    ("first", "later", "outcome"),
    [
        (30, 0, "made 20 more evictions than Karpenter, which was repaid after about 15 min."),
        (90, 0, "made 80 more evictions than Karpenter, which would be repaid after about 35 min"),
        (30, 5, "does not suggest that this is repaid."),
        (11, 0, "It left unmoor with nothing to repay."),
    ],
)
def test_the_cleanup_is_shown_apart_with_its_repayment(first, later, outcome):
    pause = (0,) * 10
    karpenter, unmoor = (10, *pause, *(5,) * 9), (first, *pause, *(later,) * 9)

    measures, text = compare(build_report(karpenter), build_report(unmoor))

    steady = measures["evictionsAfterCleanup"]
    assert (steady.karpenter, steady.unmoor) == (45, 9 * later)
    assert measures["spentAfterCleanup"].unmoor == 19
    assert "The first cleanup took about 1 min." in text
    assert outcome in text


@pytest.mark.parametrize(("node_hours", "has_limit"), [(30.0, True), (10.0, False)])
def test_a_note_has_the_cost_per_node_that_would_cancel_the_saving(node_hours, has_limit):
    unmoor = build_report(usd_per_minute=0.9, node_hours=node_hours)

    _, text = compare(build_report(node_hours=20.0), unmoor)

    assert "multiply the node hours by their hourly price" in text
    assert ("146 USD a month per node would cancel the saving" in text) == has_limit


def test_concentration_at_the_end_has_no_say_in_the_summary():
    unmoor = build_report(single_node_workload_share=0.5, mean_single_zone_workload_share=0.5)

    measures, text = compare(build_report(), unmoor)

    assert measures["singleNodeWorkloadShare"].unmoor == 0.5
    assert "Karpenter wins on replicated workloads in one zone." in text


def test_a_tenth_fewer_is_not_called_about_the_same():
    measures, text = compare(build_report(launched_nodes=100), build_report(launched_nodes=90))

    assert (measures["launchedNodes"].winner, measures["launchedNodes"].is_uncertain) == (
        "tie",
        True,
    )
    assert "-10.0% cannot tell" in text
    assert "cannot tell which is better on nodes launched." in text
    assert "about the same in every measure" not in text


@pytest.mark.parametrize(
    ("ours", "winner"), [(69, "unmoor"), (70, "tie"), (130, "tie"), (131, "karpenter")]
)
def test_the_error_of_the_models_evictions_may_favour_either_controller(ours, winner):
    measures, _ = compare(build_report((100,)), build_report((ours,)))

    evictions = measures["evictions"]
    assert (evictions.winner, evictions.is_uncertain) == (winner, winner == "tie")


def test_each_policy_has_its_own_table_summary_and_cleanup():
    snapshot = load_snapshot(node_pool(), *member("a"))

    def compare_policy(policy, *evictions):
        karpenter, unmoor = (
            replace(
                build_report((n, *NO_EVICTIONS)), scenario=ReplayScenario(mode=m, policy=policy)
            )
            for n, m in zip(evictions, ("karpenter", "beside"), strict=True)
        )
        return compare_reports(snapshot, karpenter, unmoor)

    comparison = add_other_policy(compare_policy("", 50, 30), compare_policy("Balanced", 10, 19))

    text = " ".join(" ".join(render_text(comparison, snapshot)).split())
    own, _, balanced = text.partition("with Balanced Karpenter unmoor")
    assert "evictions 50 30 -40.0% unmoor" in own
    assert "unmoor wins on evictions." in own
    assert "nothing to repay" in own
    assert "evictions 10 19 +90.0% Karpenter" in balanced
    assert "Karpenter wins on evictions." in balanced
    assert "9 more evictions than Karpenter" in balanced


def build_rollout(*, count, is_finished):
    """``count`` is the number of evictions, and of workloads that went down."""
    figures = {"is_finished": is_finished, "workloads_down": count}
    stats = RolloutStats(**dict.fromkeys(RolloutStats.__struct_fields__, 0) | figures)
    scenario = ReplayScenario(mode="beside", rollout="bad")
    return replace(build_report((count,)), scenario=scenario, rollout=stats)


@pytest.mark.parametrize(("ours", "winner"), [(75, "unmoor"), (97, "tie")])
def test_evictions_in_a_rollout_have_the_usual_tolerance(ours, winner):
    measures, _ = compare(*(build_rollout(count=n, is_finished=True) for n in (100, ours)))

    assert (measures["evictions"].winner, measures["evictions"].is_uncertain) == (winner, False)


@pytest.mark.parametrize("better", ["karpenter", "unmoor"])
@pytest.mark.parametrize("is_better_finished", [False, True])
@pytest.mark.parametrize("is_worse_finished", [False, True])
def test_an_unfinished_rollout_can_lose_on_outages_but_its_totals_have_no_winner(
    better, is_better_finished, is_worse_finished
):
    low = build_rollout(count=1, is_finished=is_better_finished)
    high = build_rollout(count=9, is_finished=is_worse_finished)

    measures, _ = compare(low, high) if better == "karpenter" else compare(high, low)

    are_finished = is_better_finished and is_worse_finished
    assert measures["workloadsDown"].winner == (better if is_better_finished else None)
    assert measures["evictions"].winner == (better if are_finished else None)
