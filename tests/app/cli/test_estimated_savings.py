"""Plans and replays say which part of their result rests on estimated spot prices."""

import json

import pytest
from click.testing import CliRunner

from tests.support.app.kubectl_dumps import encode_list
from tests.support.app.node_group_dumps import pod
from tests.support.app.v1_dumps import member, node_pool
from unmoor.app.cli import main
from unmoor.model import names

REPLAY = ("sim", "replay", "--hours=0.1", "--churn=0")


def build_cluster(capacity_type, *others):
    """Node a is too large for its pod, and the pool launches this capacity type."""
    pool = node_pool()
    allowed = {"key": names.CAPACITY_TYPE, "operator": "In", "values": [capacity_type, "on-demand"]}
    pool["spec"]["template"]["spec"]["requirements"] = [allowed]
    return encode_list(pool, *member("a"), pod("solo-0", "a"), *others)


def run(cluster, *args):
    result = CliRunner().invoke(main, [*args, "--from=-"], input=cluster, catch_exceptions=False)
    return json.loads(result.stdout) if "-ojson" in args else " ".join(result.stdout.split())


def test_a_plan_counts_the_move_to_spot_but_not_the_deletion_of_an_on_demand_node():
    cluster = build_cluster(names.SPOT, *member("empty"))
    plan = run(cluster, "plan", "-ojson")

    [deletion, replacement] = plan["commands"]
    assert (deletion["replacements"], deletion["savingPerHour"] > 0) == ([], True)
    assert plan["savingAtEstimatesPerHour"] == replacement["savingPerHour"]
    assert "The part that rests on that estimate might save" in run(cluster, "plan")


def test_a_plan_without_spot_nodes_rests_on_no_estimate():
    plan = run(build_cluster(names.ON_DEMAND), "plan", "-ojson")

    assert plan["commands"]
    assert "savingAtEstimatesPerHour" not in plan


def test_a_replay_counts_the_spend_on_the_new_spot_node():
    figures = run(build_cluster(names.SPOT), *REPLAY, "-ojson")["figures"]

    assert figures["savingAtEstimatesPerHour"] == pytest.approx(
        -figures["pricePerHourAfter"], abs=1e-4
    )
    assert 0 < figures["spentAtEstimates"] < figures["spent"]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("flags", "text"), [((), "of the change in price (spot)"), (("--compare",), "rest on that")]
)
def test_the_text_of_a_replay_names_the_estimated_part(flags, text):
    assert text in run(build_cluster(names.SPOT), *REPLAY, *flags)


def test_one_spot_node_does_not_make_a_whole_deletion_rest_on_the_estimate():
    spot = member("spot", labels={names.CAPACITY_TYPE: names.SPOT})
    pool = node_pool(disruption={"budgets": [{"nodes": "100%"}]})
    pool["spec"]["template"]["spec"]["requirements"] = []
    plan = run(encode_list(pool, *spot, *member("empty")), "plan", "-ojson")

    [price] = [node["pricePerHour"] for node in plan["nodes"] if node["name"] == "spot"]
    assert sorted(plan["commands"][0]["nodes"]) == ["empty", "spot"]
    assert plan["savingAtEstimatesPerHour"] == pytest.approx(price)
