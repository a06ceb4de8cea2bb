"""The generator and the verdicts of `make random-clusters`, without a control plane."""

import json
from itertools import combinations

import pytest
from msgspec.structs import replace

from tests.support.e2e.random_clusters.batch import split_into_batches
from tests.support.e2e.random_clusters.comparison import (
    MODEL_SEEDS,
    Cause,
    Prediction,
    Runs,
    compare_unmoor,
    permute_names,
)
from tests.support.e2e.random_clusters.generator import draw_case
from tests.support.e2e.random_clusters.outcome import Outcome

PRICES = {"old": 0.5, "other": 0.25}
START = Outcome(0.75, dict.fromkeys(PRICES, ""), ["old"], 0, [], node_prices=PRICES)
KARPENTER = Outcome(1.0, {"new": ""}, drifted=[], pending_pods=0, launched_pools=["default"])


def compare(causes=(), plan=None, **fields):
    own = replace(KARPENTER, **fields)
    runs = Runs(START, KARPENTER, own, list(causes), released=own)
    differences = compare_unmoor(runs, lambda: plan or Prediction(1.0))
    return [(found.kind, found.named_by) for found in differences]


def test_every_fourth_seed_has_30_to_100_pods_before_and_after_it_scales_in():
    for case in map(draw_case, range(40)):
        for manifests in (case.before, case.after):
            pods = sum(obj.get("spec", {}).get("replicas", 0) for obj in manifests)
            assert pods <= 20 if case.seed % 4 else 30 <= pods <= 100


def test_a_hundred_seeds_draw_every_shape():
    text = json.dumps([draw_case(seed) for seed in range(100)])
    shapes = (
        *("weight", "limits", "dedicated", "NodeOverlay", "admitted-cpu", "example.com/image"),
        *("DoNotSchedule", "ScheduleAnyway", "podAntiAffinity", "podAffinity", "nodeAffinity"),
        *("PersistentVolume", "DaemonSet", "PodDisruptionBudget", "do-not-disrupt"),
    )
    assert [shape for shape in shapes if shape not in text] == []


def test_each_seed_is_in_one_batch_whose_cases_share_their_feature_gates():
    batches = split_into_batches(range(50))
    assert sorted(seed for seeds in batches for seed in seeds) == list(range(50))
    assert all(len({draw_case(seed).spot_to_spot for seed in seeds}) == 1 for seeds in batches)


@pytest.mark.parametrize(
    ("fields", "kinds"),
    [
        ({"usd_per_h": 1.02}, []),
        ({"nodes": {"old": ""}}, ["drift"]),
        ({"pending_pods": 1}, ["pending"]),
        ({"is_settled": False}, ["unsettled"]),
    ],
)
def test_only_a_worse_outcome_than_karpenters_fails(fields, kinds):
    assert compare([Cause("adopt-gitops", ["old"])], **fields) == [(kind, "") for kind in kinds]


@pytest.mark.parametrize(
    ("rule", "nodes", "price", "is_excused"),
    [
        ("adopt-small-pool", ["old"], 1.04, False),
        ("adopt-larger-pods", [], 1.04, False),
        ("adopt-larger-pods", ["old"], 1.5, True),
        ("adopt-larger-pods", ["old"], 1.6, False),
        ("adopt-limit-reached", ["old", "other"], 1.6, True),
    ],
)
def test_a_cause_excuses_at_most_the_price_of_its_nodes(rule, nodes, price, is_excused):
    assert compare([Cause(rule, nodes)], usd_per_h=price) == [("price", rule if is_excused else "")]


@pytest.mark.parametrize(
    ("node", "predicted", "is_excused"),
    [("planned", 1.6, True), ("planned", 1.2, False), ("old", 1.6, False)],
)
def test_a_plan_that_predicts_the_price_adds_the_nodes_that_adopt_did_not_name(
    node, predicted, is_excused
):
    plan = Prediction(predicted, [Cause("plan: pace", [node])], {"planned": 0.1})

    [(_, named_by)] = compare([Cause("adopt-larger-pods", ["old"])], plan, usd_per_h=1.6)

    assert named_by == ("adopt-larger-pods, plan: pace" if is_excused else "")


@pytest.mark.parametrize(("node", "named_by"), [("old", "adopt-pod-keeps-node"), ("other", "")])
def test_a_drifted_node_may_stay_only_if_adopt_named_it(node, named_by):
    causes = [Cause("adopt-pod-keeps-node", [node])]

    assert compare(causes, nodes={"old": ""}) == [("drift", named_by)]


@pytest.mark.parametrize(
    ("zone", "app", "price", "is_excused"),
    [
        ("b", "web", 1.04, True),
        ("b", "web", 1.1, False),
        ("a", "web", 1.04, False),
        ("b", "api", 1.04, False),
    ],
)
def test_the_rule_on_spot_zones_excuses_only_what_another_zone_adds(zone, app, price, is_excused):
    def build(zone, price):
        nodes = {
            "x": "pool m5.xlarge us-east-1a spot web",
            "y": f"pool m5.xlarge us-east-1{zone} spot {app}",
        }
        return Outcome(price, nodes, [], 0, [], node_prices={"x": 0.5, "y": price - 0.5})

    runs = Runs(START, build("a", 1.0), build(zone, price), [Cause("adopt-spot-zones", ["old"])])

    [found] = compare_unmoor(runs, lambda: Prediction(1.0))

    assert bool(found.named_by) == is_excused


@pytest.mark.parametrize("count", range(2, 10))
def test_the_model_evicts_each_pair_of_workloads_in_both_orders(count):
    workloads = [f"app-{index}" for index in range(count)]

    runs = [permute_names(workloads, seed) for seed in MODEL_SEEDS]

    for first, second in combinations(workloads, 2):
        assert {names[first] < names[second] for names in runs} == {True, False}
