"""The history sums up observed and executed commands by pool."""

import json
import re

import msgspec
import pytest

from tests.support.app import v1_dumps
from tests.support.builders import at, disruption, replace_fields
from tests.support.lifecycle.environment import FakeEnvironment
from tests.support.policy.priced_cluster import (
    SMALL,
    consolidating_pool,
    node,
)
from unmoor.analysis import history, pool_history
from unmoor.analysis.kept_nodes import group_kept_nodes
from unmoor.model import names
from unmoor.model.disruption import (
    ActualCosts,
    DisruptionPhase,
    Health,
    HealthResult,
    PoolShare,
    PricedNode,
    ReplacementSpec,
)
from unmoor.model.kinds import DISRUPTIONS, NODES
from unmoor.reports.render.history_text import format_history
from unmoor.steps.verdict import Method, Reason, Verdict

HOUR = 3600


def command(name, pools, *, start, phase=DisruptionPhase.OBSERVED, saving="1", **status):
    """``pools`` maps each pool to its one node and that node's price."""
    nodes = tuple(node_name for node_name, _ in pools.values())
    return replace_fields(
        disruption(name, nodes=nodes, phase=phase, **status),
        metadata__creation_timestamp=at(start),
        spec__is_observed=phase in {DisruptionPhase.OBSERVED, DisruptionPhase.CANCELLED},
        spec__saving_per_hour=saving,
        spec__node_pools={pool: PoolShare((n,), price) for pool, (n, price) in pools.items()},
    )


def succeeded(name, price, end, launched=-1000 * HOUR):
    actual = ActualCosts((PricedNode(name, price, launched_at=launched and at(launched)),))
    phase = DisruptionPhase.SUCCEEDED
    return command(
        name,
        {"web": (name, price)},
        start=end - 60,
        phase=phase,
        finished_at=at(end),
        actual=actual,
    )


def report(*objects, since=None):
    env = FakeEnvironment(*objects)
    commands = history.list_commands(env.view, since)
    pools = pool_history.summarize(env.view, commands, env.moment, since)
    pools = pool_history.add_blockers(pools, env.view, env.moment)
    entries = history.list_entries(env.view, since)
    lines = format_history(entries, history.sum_entries(entries, pools.undone_per_hour), pools)
    return pools, " ".join(" ".join(lines).split())


def test_observed_saving_counts_only_while_a_command_was_valid():
    pools, text = report(
        *node("c", SMALL),
        command(
            "matched",
            {"web": ("a", "1")},
            start=-10 * HOUR,
            finished_at=at(-8 * HOUR),
            matched_nodes=("a",),
        ),
        command(
            "withdrawn",
            {"web": ("b", "1")},
            start=-5 * HOUR,
            phase=DisruptionPhase.CANCELLED,
            finished_at=at(-4 * HOUR),
            message="observed only: a PDB blocks it",
        ),
        command("open", {"web": ("c", "1")}, start=-2 * HOUR, saving="0.25"),
        command("abandoned", {"web": ("gone", "1")}, start=-2 * HOUR),
    )

    assert [pool.saved_usd for pool in pools.observed] == [2 + 1 + 0.5]
    assert "In pool web, unmoor would have saved 3.50 USD in the last 10h." in text
    assert "remove or replace 1 node, which saves 0.25 USD/h" in text
    assert "Karpenter removed 1 of the nodes that unmoor chose, on average 2h later." in text
    assert "withdrew 1 command. The last reason was: a PDB blocks it." in text


def test_a_pool_on_which_unmoor_acts_is_no_longer_described_as_observed():
    pool = replace_fields(consolidating_pool(), metadata__name="web")
    observed = command("c", {"web": ("a", "1")}, start=-10 * HOUR, finished_at=at(-8 * HOUR))

    _, before = report(pool, observed)
    pools, after = report(pool, observed, succeeded("b", "1", -HOUR))

    for sentence in ("would have saved", "are not unmoor's"):
        assert (sentence in before, sentence in after) == (True, False)
    assert [(found.saved_usd, found.has_ended) for found in pools.observed] == [(2, True)]


def test_since_cuts_the_time_that_is_counted():
    matched = command("c", {"web": ("a", "1")}, start=-10 * HOUR, finished_at=at(-HOUR))

    [pool] = report(matched, since=at(-3 * HOUR))[0].observed

    assert (pool.saved_usd, pool.seconds) == (2, 3 * HOUR)


@pytest.mark.parametrize(("price", "shares"), [("3", [3, 1]), ("", [2, 2]), ("nan", [2, 2])])
def test_command_is_shared_among_its_pools(price, shares):
    both = {"api": ("a", price), "web": ("b", "1")}
    ended = {"finished_at": at(0), "matched_nodes": ("b",)}

    pools, _ = report(command("c", both, start=-HOUR, saving="4", **ended))

    assert [pool.saved_usd for pool in pools.observed] == shares
    assert [pool.matched_nodes for pool in pools.observed] == [0, 1]


def test_command_of_an_earlier_release_has_no_pool():
    old = replace_fields(succeeded("a", "1", -HOUR), spec__node_pools={})

    assert [pool.pool for pool in report(old)[0].savings] == [""]


def test_observed_pool_without_commands_shows_its_blockers():
    pool, objects = consolidating_pool(), node("a", SMALL)
    pool.metadata.annotations[names.OBSERVE] = "true"
    pool.metadata.annotations[names.PAUSED] = "audit"

    pools, text = report(pool, *objects)

    assert [(group.reason, group.nodes) for group in pools.observed[0].blockers] == [("paused", 1)]
    assert "In pool default, unmoor has found no node to remove." in text
    assert "1 node stays because disruption is paused: a." in text


def test_a_kept_node_has_one_reason_and_a_node_that_would_go_has_none():
    def verdict(name, method, reason):
        subject, is_blocking = NODES.ref(name), reason is not Reason.DRIFTED
        return Verdict(
            subject=subject, method=method, reason=reason, message="", is_blocking=is_blocking
        )

    observed = command("open", {"default": ("a", "1")}, start=-HOUR)
    view = FakeEnvironment(observed, *(obj for name in "abcd" for obj in node(name, SMALL))).view
    verdicts = (
        *(verdict(name, Method.CONSOLIDATION, Reason.NOT_CONFIGURED) for name in "abcd"),
        verdict("b", Method.DRIFT, Reason.DRIFTED),
        verdict("c", Method.DRIFT, Reason.BUDGET_EXHAUSTED),
        verdict("c", Method.EMPTINESS, Reason.TTL_NOT_EXPIRED),
    )

    groups = {g.reason: g.node_names for g in group_kept_nodes(view, verdicts)["default"]}

    assert groups == {Reason.BUDGET_EXHAUSTED: ("c",), Reason.NOT_CONFIGURED: ("d",)}


def test_savings_add_up_over_time():
    days = (succeeded("a", "1", -120 * HOUR), succeeded("b", "0.5", -120 * HOUR))
    [pool] = report(*days, succeeded("c", "2", -24 * HOUR))[0].savings

    rows = [(p.nodes_removed, p.saving_per_hour, p.total_per_hour) for p in pool.periods]
    assert rows == [(2, 1.5, 1.5), (1, 2, 3.5)]
    assert pool.saved_usd == 1.5 * 120 + 2 * 24


def test_capacity_that_is_launched_and_removed_again_is_saved_once():
    cycles = (succeeded(f"n{h}", "1", -h * HOUR, launched=-(h + 1) * HOUR) for h in (5, 3, 1))

    pools, text = report(*cycles)

    [pool] = pools.savings
    assert [period.total_per_hour for period in pool.periods] == [1, 0, 1, 0, 1]
    assert (pool.saved_usd, pool.undone_per_hour) == (3, 2)
    assert "pool web: n5" in text


@pytest.mark.parametrize(("is_replacement", "total"), [(False, 5), (True, 6)])
def test_a_launch_undoes_at_most_what_was_saved_and_a_replacement_nothing(is_replacement, total):
    second = succeeded("b", "5", -HOUR, launched=-2 * HOUR - 30)
    planned = (ReplacementSpec(second.nodes[0].node_claim, "web"),) if is_replacement else ()
    first = replace_fields(succeeded("a", "1", -2 * HOUR), spec__replacements=planned)

    [pool] = report(first, second)[0].savings

    assert pool.periods[-1].total_per_hour == total


def test_a_launch_time_that_was_not_recorded_is_pointed_out():
    assert report(succeeded("a", "1", -HOUR, launched=None))[0].savings[0].unknown_launches == 1
    assert report(succeeded("a", "1", -HOUR))[0].savings[0].unknown_launches == 0


def test_running_command_is_not_counted_as_failed():
    _, text = report(succeeded("a", "1", -HOUR), disruption("b", phase=DisruptionPhase.DELETING))

    assert "1 of 1 finished command succeeded" in text
    assert "1 command is still running." in text


def test_totals_fit_the_terminal(monkeypatch):
    monkeypatch.setenv("COLUMNS", "80")
    env = FakeEnvironment(succeeded("a", "0.096", -HOUR))
    entries = history.list_entries(env.view, None)
    pools = pool_history.summarize(env.view, (), env.moment, None)
    totals = replace_fields(
        history.sum_entries(entries),
        compared=1,
        compared_predicted_per_hour=0.096,
        compared_real_per_hour=0.096,
    )

    text = "\n".join(format_history(entries, totals, pools)).partition("\n\n")[0]

    assert "predicted" in text
    assert max(map(len, text.splitlines())) <= 80


@pytest.mark.parametrize(("name", "saving"), [("a", 0.5), ("b", 1.5), ("c", 2), ("", 4), ("x", 0)])
def test_one_node_bears_only_its_share_of_later_launches(name, saving):
    commands = (
        succeeded("a", "1", -5 * HOUR),
        succeeded("b", "3", -4 * HOUR),
        succeeded("c", "2", -HOUR, launched=-2 * HOUR),
    )
    kind = {"apiVersion": DISRUPTIONS.api_version, "kind": DISRUPTIONS.kind}
    items = [
        v1_dumps.node_pool(),
        *v1_dumps.members(1),
        *(msgspec.to_builtins(c) | kind for c in commands),
    ]

    result = json.loads(v1_dumps.run(items, "history", f"--node={name}", "-o", "json"))

    assert result["totals"]["realSavingPerHour"] == saving


@pytest.mark.parametrize(
    ("pools", "changes", "outcome"),
    [
        ({}, {}, "Executed"),
        ({"api": ("b", "1")}, {}, "PartlyExecuted"),
        ({}, {"status__phase": DisruptionPhase.CANCELLED}, "Withdrawn"),
        ({}, {"spec__method": "repair"}, "Withdrawn"),
    ],
)
def test_an_observed_command_that_ran_later_is_not_called_withdrawn(pools, changes, outcome):
    ended = {"phase": DisruptionPhase.CANCELLED, "finished_at": at(-HOUR), "outcome": "Withdrawn"}

    summary, text = report(
        command("earlier", {"web": ("a", "1")}, start=-3 * HOUR, **ended),
        command("last", {"web": ("a", "1")} | pools, start=-2 * HOUR, **ended),
        replace_fields(succeeded("a", "1", 0), **changes),
    )

    web, has_run = summary.observed[-1], outcome != "Withdrawn"
    assert re.search(r"earlier Observed [^A-Z]+ Withdrawn, started", text)
    assert re.search(rf"last Observed [^A-Z]+ {outcome}, started", text)
    assert (web.executed, web.withdrawn) == (has_run, 2 - has_run)
    assert ("did not run" in text) != has_run


@pytest.mark.parametrize("result", [HealthResult.POD_NOT_READY, HealthResult.HEALTHY])
def test_a_canary_that_removed_its_node_but_failed_is_named_with_the_cause(result):
    health = {"web": Health(result, "pod shop/cart-1 is in ImagePullBackOff")}

    _, text = report(replace_fields(succeeded("canary", "1", -HOUR), status__health=health))

    has_failed = result is HealthResult.POD_NOT_READY
    assert ("The health check of a rollout failed for canary." in text) is has_failed
    assert ("health check: pod shop/cart-1 is in ImagePullBackOff" in text) is has_failed
    assert f"{0 if has_failed else 1} of 1 finished command succeeded" in text


def test_the_cause_of_a_cancelled_command_follows_its_row_without_another_name():
    message = "drift-1: replacement web-1 failed: no capacity"
    cancelled = disruption("drift-1", phase=DisruptionPhase.CANCELLED, message=message)

    _, text = report(cancelled)

    assert text.index("drift-1 Cancelled") < text.index(message) < text.index("PODS: moved")
    assert f"drift-1: {message}" not in text
