"""Pod affinity and anti-affinity (T348-T363)."""

import random
from typing import Any

import msgspec
import pytest

from tests.support.engine.rounds import Rounds
from tests.support.engine.states import (
    WEB,
    ZONES,
    as_object,
    make_pods,
    make_state_node,
    pod,
    preferred,
    required,
    spread,
    template,
    term,
)
from unmoor.engine.results import SchedulingResult
from unmoor.model import names
from unmoor.model.cluster import Namespace
from unmoor.model.core.pod import Pod

ZONE, HOST, ARCH = names.ZONE, names.HOSTNAME, names.ARCH
ONE, TWO, THREE = ZONES
OTHER = {"app": "other"}
LARGE: dict[str, Any] = {"cpu": "2"}
SMALL: dict[str, Any] = {"cpu": "1"}
"""Larger pods are placed first."""


def affinity_to(key: str = HOST, labels: dict[str, str] = WEB, **extra: Any) -> Any:
    return {"podAffinity": required(term(key, labels, **extra))}


def anti_affinity_to(key: str = HOST, labels: dict[str, str] = WEB) -> Any:
    return {"podAntiAffinity": required(term(key, labels))}


def in_zone(*zones: str) -> Any:
    term = {"matchExpressions": [{"key": ZONE, "operator": "In", "values": list(zones)}]}
    terms = {"nodeSelectorTerms": [term]}
    return {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": terms}}


def placed(plan: SchedulingResult) -> set[str]:
    return {name for _, name in plan.placements}


def destinations(plan: SchedulingResult, pods: list[Pod]) -> set[str]:
    return {plan.placements[member.key] for member in pods}


def one_per_zone(**attrs: Any) -> list[Pod]:
    return [pod(f"pinned-{zone}", nodeSelector={ZONE: zone}, **attrs) for zone in ZONES]


@pytest.mark.parametrize("affinity", [{"podAffinity": {}}, {"podAntiAffinity": {}}])
def test_empty_affinity_has_no_effect(affinity: Any) -> None:
    """Covers T348."""
    assert placed(Rounds(template()).schedule(pod("p", affinity=affinity))) == {"p"}


def test_affinity_finds_target_among_other_pods() -> None:
    """Covers T349."""
    others = make_pods(
        10, "other", labels=OTHER, topologySpreadConstraints=[spread(HOST, labels=OTHER)]
    )
    target, follower = pod("target", labels=WEB), pod("follower", affinity=affinity_to())

    plan = Rounds(template()).schedule(*others, target, follower)

    assert not plan.unschedulable
    assert len(destinations(plan, others)) == 10
    assert plan.placements[follower.key] == plan.placements[target.key]


def test_affinity_on_architecture() -> None:
    """A pod follows its target to the same architecture, on another node. Covers T350."""
    on_arm: dict[str, Any] = {"nodeSelector": {ARCH: "arm64"}}
    hosts = [spread(HOST)]
    target = pod("target", labels=WEB, topologySpreadConstraints=hosts, **LARGE, **on_arm)
    follower = pod(
        "follower", labels=WEB, topologySpreadConstraints=hosts, affinity=affinity_to(ARCH), **SMALL
    )
    sim = Rounds(template())

    sim.schedule(target, follower)

    assert sim.by_domain(ARCH) == {"arm64": 2}
    assert sim.counts(HOST) == [1, 1]


def test_self_affinity_on_hostname_uses_one_node() -> None:
    """Covers T351."""
    sim = Rounds(template())

    plan = sim.add(3, labels=WEB, affinity=affinity_to())

    assert not plan.unschedulable
    assert sim.counts(HOST) == [3]


def test_self_affinity_overflow_is_unschedulable() -> None:
    """Covers T351."""
    sim = Rounds(template())
    first = sim.add(10, labels=WEB, affinity=affinity_to())
    second = sim.add(10, labels=WEB, affinity=affinity_to())

    assert (len(first.placements), len(first.unschedulable)) == (5, 5)
    assert (len(second.placements), len(second.unschedulable)) == (0, 10)


def test_affinity_conflicting_with_zone_is_unschedulable() -> None:
    """Covers T351."""
    sim = Rounds(template())
    sim.schedule(pod("first", labels=WEB, nodeSelector={ZONE: ONE}))

    plan = sim.schedule(
        *make_pods(3, "later", labels=WEB, affinity={**affinity_to(), **in_zone(TWO, THREE)})
    )

    assert len(plan.unschedulable) == 3


@pytest.mark.parametrize(
    ("extra", "expected"),
    [
        pytest.param({}, None, id="T352"),  # T352
        pytest.param(in_zone(THREE), THREE, id="T352 explicit zone"),
    ],
)
def test_self_affinity_on_zone_uses_one_zone(extra: Any, expected: str | None) -> None:
    sim = Rounds(template())
    constrained: dict[str, Any] = {"labels": WEB, "affinity": {**affinity_to(ZONE), **extra}}

    plan = sim.add(3, **constrained, topologySpreadConstraints=[spread(HOST)])

    assert not plan.unschedulable
    assert sim.counts(HOST) == [1, 1, 1]
    ((zone, count),) = sim.by_domain(ZONE).items()
    assert (expected or zone, count) == (zone, 3)


def test_unsatisfiable_preferred_affinity_is_relaxed() -> None:
    """Covers T353."""
    lonely = pod("lonely", affinity={"podAffinity": preferred(term(HOST, OTHER))})

    plan = Rounds(template()).schedule(pod("p", labels=WEB), lonely)

    assert placed(plan) == {"p", "lonely"}
    assert list(plan.relaxed) == [lonely.key]


def test_unsatisfiable_preferred_anti_affinity_is_relaxed() -> None:
    """On one label that all nodes share. Covers T353."""
    preference = {"podAntiAffinity": preferred(term(names.OS))}
    sim = Rounds(template())

    plan = sim.add(4, labels=WEB, affinity=preference)

    assert not plan.unschedulable
    assert len(plan.relaxed) == 3


def test_anti_affinity_on_hostname_separates_pods() -> None:
    """Covers T354."""
    for _ in range(10):
        sim = Rounds(template())
        sim.add(2, labels=WEB, affinity=anti_affinity_to())

        assert sim.counts(HOST) == [1, 1]


def test_anti_affinity_fails_when_every_zone_has_a_match() -> None:
    """Covers T355."""
    anti_affine = pod("averse", affinity=anti_affinity_to(ZONE), **SMALL)

    plan = Rounds(template()).schedule(*one_per_zone(labels=WEB, **LARGE), anti_affine)

    assert list(plan.unschedulable) == [anti_affine.key]


def test_anti_affinity_fails_when_match_may_be_in_any_zone() -> None:
    """Covers T355."""
    anti_affine = pod("averse", affinity=anti_affinity_to(ZONE), **SMALL)

    plan = Rounds(template()).schedule(pod("somewhere", labels=WEB, **LARGE), anti_affine)

    assert list(plan.unschedulable) == [anti_affine.key]


def test_anti_affine_pod_with_open_zone_blocks_others_until_launched() -> None:
    """Covers T355."""
    anti_affine, other = (
        pod("averse", affinity=anti_affinity_to(ZONE), **LARGE),
        pod("other", labels=WEB, **SMALL),
    )
    sim = Rounds(template())

    first = sim.schedule(anti_affine, other)
    second = sim.schedule(other)

    assert list(first.unschedulable) == [other.key]
    assert not second.unschedulable
    assert sim.counts(ZONE, {}) == [1, 1]


def test_anti_affine_pods_in_every_zone_block_others() -> None:
    """Covers T355."""
    other = pod("other", labels=WEB, **SMALL)

    plan = Rounds(template()).schedule(
        *one_per_zone(affinity=anti_affinity_to(ZONE), **LARGE), other
    )

    assert list(plan.unschedulable) == [other.key]


def test_anti_affinity_on_architecture() -> None:
    """A pod that avoids its target's architecture gets the other one. Covers T356."""
    sim = Rounds(template())
    hosts: dict[str, Any] = {"labels": WEB, "topologySpreadConstraints": [spread(HOST)]}

    sim.schedule(
        pod("target", nodeSelector={ARCH: "arm64"}, **hosts, **LARGE),
        pod("averse", affinity=anti_affinity_to(ARCH), **hosts, **SMALL),
    )

    assert sim.by_domain(ARCH) == {"arm64": 1, "amd64": 1}


PREFERRED_ANTI_AFFINITY = {"podAntiAffinity": preferred(term(ZONE))}


@pytest.mark.parametrize(
    ("affinity", "is_blocked"),
    [
        pytest.param(anti_affinity_to(ZONE), True, id="T357 required"),
        pytest.param(PREFERRED_ANTI_AFFINITY, False, id="T357 preferred"),
    ],
)
@pytest.mark.parametrize("rounds", [1, 2])
def test_only_required_anti_affinity_is_symmetric(
    affinity: Any, rounds: int, *, is_blocked: bool
) -> None:
    """Covers T357."""
    sim = Rounds(template())
    anti_affine, other = one_per_zone(affinity=affinity, **LARGE), pod("other", labels=WEB, **SMALL)
    if rounds == 2:
        sim.schedule(*anti_affine)
        anti_affine = []

    plan = sim.schedule(*anti_affine, other)

    assert list(plan.unschedulable) == ([other.key] if is_blocked else [])


def test_spread_wins_over_preferred_affinity() -> None:
    """Covers T358."""
    preference = {"podAffinity": preferred(term(HOST))}
    sim = Rounds(template())

    sim.add(3, labels=WEB, affinity=preference, topologySpreadConstraints=[spread(HOST)])

    assert sim.counts(HOST) == [1, 1, 1]


def test_zonal_anti_affinity_fills_one_zone_per_round() -> None:
    """Covers T359."""
    sim = Rounds(template())
    result = []
    for number in range(4):
        sim.schedule(*make_pods(3, f"round-{number}", labels=WEB, affinity=anti_affinity_to(ZONE)))
        result.append(sim.counts(ZONE))

    assert result == [[1], [1, 1], [1, 1, 1], [1, 1, 1]]


def test_affinity_without_target_is_unschedulable() -> None:
    """Covers T360."""
    plan = Rounds(template()).add(10, affinity=affinity_to(ZONE))

    assert len(plan.unschedulable) == 10


def test_affinity_waits_until_target_zone_is_known() -> None:
    """Covers T361."""
    target = pod("target", labels=WEB, **LARGE)
    followers = make_pods(10, "follower", affinity=affinity_to(ZONE))
    sim = Rounds(template())

    first = sim.schedule(target, *followers)
    second = sim.schedule(*followers)

    assert placed(first) == {"target"}
    assert not second.unschedulable
    assert sim.counts(ZONE, {}) == [11]


def test_affinity_to_pinned_target_is_placed_at_once() -> None:
    """Covers T361."""
    target = pod("target", labels=WEB, nodeSelector={ZONE: ONE}, **LARGE)
    sim = Rounds(template())

    plan = sim.schedule(target, *make_pods(10, "follower", affinity=affinity_to(ZONE)))

    assert not plan.unschedulable
    assert sim.by_domain(ZONE, {}) == {ONE: 11}


CHAIN = [("db", ""), ("web", "db"), ("cache", "web"), ("ui", "cache")]


def chain(*, links: list[tuple[str, str]], key: str = HOST) -> list[Pod]:
    return [
        pod(
            name,
            labels={"app": name},
            **({"affinity": affinity_to(key, {"app": target})} if target else {}),
        )
        for name, target in links
    ]


@pytest.mark.parametrize("seed", range(50))
def test_affinity_chain_resolves_in_any_order(seed: int) -> None:
    """Covers T362."""
    pods = chain(links=CHAIN)
    random.Random(seed).shuffle(pods)
    named = [with_ordered_uid(member, index) for index, member in enumerate(pods)]

    plan = Rounds(template()).schedule(*named)

    assert not plan.unschedulable
    assert len(destinations(plan, named)) == 1


def with_ordered_uid(member: Pod, index: int) -> Pod:
    """Equal pods are tried in the order of their uids."""
    metadata = msgspec.structs.replace(member.metadata, uid=f"uid-{index:02}")
    return msgspec.structs.replace(member, metadata=metadata)


def test_affinity_chain_without_root_is_unschedulable() -> None:
    """Covers T362."""
    plan = Rounds(template()).schedule(*chain(links=[("db", "nonexistent"), *CHAIN[1:]]))

    assert len(plan.unschedulable) == 4


@pytest.mark.parametrize(
    ("extra", "is_found"),
    [
        pytest.param({}, False, id="T363 no match in its own namespace"),
        pytest.param({"namespaces": ["other"]}, True, id="T363 named"),
        pytest.param({"namespaceSelector": {}}, True, id="T363 all"),
    ],
)
def test_affinity_namespaces(extra: dict[str, Any], *, is_found: bool) -> None:
    """A target in another namespace counts only if the term selects that namespace. Covers T363."""
    namespaces = [
        as_object(Namespace, {"metadata": {"name": name}}) for name in ("default", "other")
    ]
    target = pod("target", labels=WEB, namespace="other")
    follower = pod("follower", affinity=affinity_to(**extra))
    sim = Rounds(template(), make_state_node("apart", ONE, room="0"), objects=namespaces)

    plan = sim.schedule(
        *make_pods(
            3, "filler", labels=OTHER, topologySpreadConstraints=[spread(HOST, labels=OTHER)]
        ),
        target,
        follower,
    )

    assert (follower.key in plan.placements) == is_found
    assert is_found == (plan.placements.get(follower.key) == plan.placements[target.key])
