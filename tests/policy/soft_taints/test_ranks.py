"""Which nodes get soft taints by default, and which rank a node of a ranked pool gets."""

import pytest
from msgspec.structs import replace

from tests.support import builders
from tests.support.policy.priced_cluster import (
    LARGE,
    SMALL,
    consolidating_pool,
    make_context,
    node,
    pod,
)
from tests.support.policy.rolling_replacement import EXPIRING_POOL, due_node
from unmoor.analysis.check.adoption import HandoverFacts
from unmoor.analysis.check.runner import run_checks
from unmoor.model import names
from unmoor.model.config.settings import Settings
from unmoor.model.config.timing import Timing
from unmoor.model.core.taint import LESS_PREFERRED, SOFT_TAINT, WAITING, Taint
from unmoor.policy.drift.rollout import Rollout, Stage
from unmoor.policy.soft_taints.ranks import add_waves, rank_nodes
from unmoor.steps.verdict import Method

RANKED = Settings(soft_taints=True)


def used_node(name, zone=1, kind=names.ON_DEMAND, cpu="1500m", of=SMALL, **fields):
    labels = {names.ZONE: f"test-zone-{zone}"}
    own = pod(name, name, cpu, labels={"app": name})
    return (*node(name, of, kind=kind, labels=labels, **fields), own)


def rank(*objects, previous=None, commands=(), settings=RANKED, **context):
    return rank_nodes(make_context(*objects, settings=settings, **context), commands, previous)


def annotated_pool(value, name="default"):
    annotations = {names.SOFT_TAINTS: value} if value else {}
    return builders.replace_fields(consolidating_pool(name), metadata__annotations=annotations)


def old_node(method=Method.DRIFT):
    return tuple(due_node("old", method))


@pytest.mark.parametrize(
    ("setting", "annotation", "expected"),
    [
        (None, "", {"old": 2}),
        (None, "true", {"a": 1, "empty": 2, "old": 2}),
        (None, "false", {}),
        (True, "", {"a": 1, "empty": 2, "old": 2}),
        (True, "auto", {"old": 2}),
        (True, "false", {}),
        (False, "true", {}),
    ],
)
def test_only_leaving_nodes_are_tainted_unless_the_ranking_is_chosen(setting, annotation, expected):
    nodes = (used_node("a"), node("empty", LARGE), used_node("spot", kind=names.SPOT, of=LARGE))

    ranking = rank(
        annotated_pool(annotation), *nodes, old_node(), settings=Settings(soft_taints=setting)
    )

    assert ranking.ranks == expected


@pytest.mark.parametrize("method", [Method.DRIFT, Method.EXPIRATION])
@pytest.mark.parametrize(
    ("second", "is_tainted"),
    [
        ({}, True),
        ({"zone": 1}, False),
        ({"cpu": "2"}, False),
        ({"is_cordoned": True}, False),
        ({"taints": (WAITING,)}, False),
        ({"taints": (Taint(key=names.WAITING, effect="PreferNoSchedule"),)}, False),
        ({"taints": (Taint(key="weave.works/kured", effect="PreferNoSchedule"),)}, False),
    ],
)
def test_a_leaving_node_is_tainted_only_while_two_zones_have_room(method, second, is_tainted):
    first, full = used_node("a", cpu="100m"), used_node("c", zone=2, cpu="2")
    other = used_node("b", **{"zone": 2, "cpu": "100m"} | second)
    small = [pod(f"small-{index}", "a", "100m") for index in range(3)]

    ranking = rank(EXPIRING_POOL, first, other, full, *small, old_node(method), settings=Settings())

    assert ranking.ranks == ({"old": 2} if is_tainted else {})


@pytest.mark.parametrize(("has_deadline", "expected"), [(True, {"old": 2}), (False, {})])
def test_a_held_drifted_node_is_tainted_only_if_its_wait_has_a_deadline(has_deadline, expected):
    old, claim = old_node()
    waiting = {names.WAITING_SINCE: builders.at(-60).isoformat()} if has_deadline else {}
    old = builders.replace_fields(old, metadata__annotations=old.metadata.annotations | waiting)
    holding = builders.replace_fields(pod("api", "old", "100m"), spec__scheduler_name="custom")
    others = (used_node("a", cpu="100m"), used_node("b", zone=2, cpu="100m"))

    assert rank(old, claim, holding, *others, settings=Settings()).ranks == expected


def test_a_held_node_stays_open_so_that_a_due_node_keeps_its_taint():
    held, claim = due_node("held", Method.DRIFT)
    waiting = {names.WAITING_SINCE: builders.at(-60).isoformat()}
    held = builders.replace_fields(held, metadata__annotations=held.metadata.annotations | waiting)
    holding = builders.replace_fields(pod("api", "held", "100m"), spec__scheduler_name="custom")
    current = used_node("a", zone=2, cpu="100m")

    assert rank(held, claim, holding, old_node(), current, settings=Settings()).ranks == {"old": 2}


@pytest.mark.parametrize(
    ("stage", "is_running", "expected"),
    [(Stage.WAVE, True, ["emptier", "full"]), (Stage.WAVE, False, []), (Stage.CANARY, True, [])],
)
def test_only_the_fullest_drifted_node_with_room_stays_open_in_a_wave(stage, is_running, expected):
    loads = {"emptier": "100m", "full": "2", "fuller": "1"}
    old = [(*due_node(n, Method.DRIFT, of=SMALL), pod(n, n, cpu)) for n, cpu in loads.items()]
    ctx = make_context(*old, used_node("new", zone=2, cpu="100m"), pod("small", "new", "100m"))
    ctx.rollouts = {"default": Rollout(stage)}
    commands = [builders.disruption(nodes=("gone",), method="drift")] if is_running else []

    assert sorted(rank_nodes(ctx, commands, None).ranks) == expected


def test_by_default_neither_a_wave_nor_an_earlier_ranking_keeps_a_node_tainted():
    wave = builders.disruption(nodes=("a",), method="consolidation")
    wave = builders.replace_fields(wave, spec__next_nodes=("b",))
    last = used_node("c", taints=(LESS_PREFERRED, SOFT_TAINT))
    ctx = make_context(last, *(used_node(name, cpu="100m") for name in "abde"))

    ranking = rank_nodes(ctx, [wave], None)

    assert ranking.ranks == add_waves(ctx.view, ranking, [wave], ctx.moment).ranks == {}


def test_spot_comes_first_and_nodes_that_should_go_come_last():
    nodes = (used_node("a"), node("empty", SMALL), tuple(due_node("old", Method.DRIFT)))
    spot = used_node("spot", kind=names.SPOT)

    assert rank(*nodes).ranks == {"empty": 2, "old": 2}
    assert rank(*nodes, spot).ranks == {"a": 1, "empty": 2, "old": 2}
    assert rank(*nodes, spot, settings=replace(RANKED, observe=("consolidation",))).ranks == {
        "old": 2
    }
    assert rank(*nodes, spot, settings=replace(RANKED, apply_only=True)).ranks == {}


@pytest.mark.parametrize(
    ("pool", "taints", "expected"),
    [
        ("other", (), {}),
        ("other", (Taint(key="gpu", effect="PreferNoSchedule"),), {}),
        ("other", (Taint(key="gpu", effect="NoSchedule"),), {"a": 1}),
        ("", (), {"a": 1}),
    ],
)
def test_pods_are_not_sent_to_a_pool_that_is_not_ranked(pool, taints, expected):
    other = annotated_pool("auto", "other")
    unranked, claim = node("b", SMALL, node_pool=pool, taints=taints)
    claim = builders.replace_fields(claim, spec__taints=taints)
    nodes = (used_node("a"), used_node("spot", kind=names.SPOT), node("empty", SMALL))

    ranking = rank(consolidating_pool(), other, unranked, claim, *nodes)

    assert ranking.ranks == {"empty": 2, **expected}


def test_a_surplus_node_comes_last_once_it_is_found_twice():
    nodes = (
        used_node("a", annotations={names.DO_NOT_CONSOLIDATE: "true"}),
        used_node("idle", of=LARGE, cpu="100m"),
    )
    first = rank(*nodes)

    assert (first.ranks, rank(*nodes, previous=first).ranks) == ({}, {"idle": 2})


def test_the_next_nodes_of_a_wave_come_last_at_once():
    wave = builders.disruption(nodes=("a",), method="consolidation")
    wave = builders.replace_fields(wave, spec__next_nodes=("b",))

    assert rank(*map(used_node, "abc"), commands=[wave]).ranks == {"b": 2}
    view = make_context(used_node("b"), settings=RANKED).view
    assert add_waves(view, rank(), [wave], builders.moment()).ranks == {"b": 2}


def test_a_longer_ttl_keeps_the_taints_after_a_command_and_delays_no_ranking():
    wave = builders.disruption(nodes=("a",), method="consolidation")
    wave = builders.replace_fields(wave, spec__next_nodes=("b",))
    nodes = [used_node(name, kind=names.SPOT, cpu="2") for name in "abc"]
    usual = rank(*nodes, commands=[wave])
    longer = rank(
        *nodes, commands=[wave], settings=replace(RANKED, timing=Timing(soft_taint_ttl_s=1800))
    )

    later = [rank(*nodes, previous=first, after_s=1800).ranks for first in (usual, longer)]

    assert later == [{}, {"b": 2}]
    assert longer.expires_at == usual.expires_at


def test_after_a_restart_a_node_stays_last_for_a_while_unless_it_is_protected():
    taints, protected = (LESS_PREFERRED, SOFT_TAINT), {names.DO_NOT_CONSOLIDATE: "true"}
    nodes = (
        used_node("a", kind=names.SPOT, cpu="2", taints=taints),
        used_node("b", kind=names.SPOT, cpu="2", taints=taints, annotations=protected),
    )
    first = rank(*nodes)

    assert (first.ranks, rank(*nodes, previous=first, after_s=300).ranks) == ({"a": 2}, {})


@pytest.mark.parametrize(
    ("second_spot", "tainted"),
    [({"zone": 2}, "cd"), ({"zone": 1}, "c"), ({"zone": 2, "cpu": "2"}, "cd")],
)
def test_the_first_rank_has_two_zones_for_replicas(second_spot, tainted):
    spot = (used_node("a", kind=names.SPOT), used_node("b", kind=names.SPOT, **second_spot))
    replicas = (pod(f"web-{on}", on, "100m") for on in "ac")

    assert (
        "".join(rank(*spot, used_node("c"), used_node("d", zone=3, of=LARGE), *replicas).ranks)
        == tainted
    )


@pytest.mark.parametrize("has_controller", [True, False])
def test_check_names_the_taints_of_a_stopped_controller(has_controller):
    ctx = make_context(used_node("a", taints=(LESS_PREFERRED,)), used_node("b"))

    findings = run_checks(ctx.view, ctx.moment, facts=HandoverFacts(has_controller=has_controller))

    left = [name for f in findings if f.rule == "soft-taints-left" for name in f.nodes]
    assert left == ([] if has_controller else ["a"])


@pytest.mark.parametrize(
    ("pools", "command"),
    [({}, "uninstall"), ({"default": consolidating_pool()}, "release nodepool/default")],
)
def test_check_names_the_command_that_removes_the_taints(pools, command):
    ctx = make_context(used_node("a", taints=(LESS_PREFERRED,)))
    facts = HandoverFacts(pools=pools, has_controller=False)

    fixes = {finding.rule: finding.fix for finding in run_checks(ctx.view, ctx.moment, facts=facts)}

    assert f"`unmoor {command}`" in fixes["soft-taints-left"]
