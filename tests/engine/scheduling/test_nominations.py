"""Nominated pods are placed on their nominees first, if they still fit."""

from typing import Any

import pytest
from msgspec import structs

from tests.support.engine.states import (
    instance_type,
    make_state,
    make_state_node,
    pod,
    required,
    solve,
    template,
    term,
)
from unmoor.engine.results import SchedulingResult
from unmoor.engine.scheduling.reference import MAX_NOMINATION_ROUNDS, nominated_pods_in_order
from unmoor.model import names

LARGE = (instance_type("large", cpu=8, pods=20),)


def solve_nominated(
    nominations: dict[str, str], *pods: Any, cpus: tuple[str, ...] = ("4", "4")
) -> SchedulingResult:
    """Solve with starting nodes ``n0``, ``n1`` that have these cpu amounts."""
    starting = [
        make_state_node(f"n{index}", cpu=cpu, is_initialized=False, is_ready=False)
        for index, cpu in enumerate(cpus)
    ]
    state = make_state(*starting, template(types=LARGE))
    kept = {("default", name): target for name, target in nominations.items()}
    return solve(structs.replace(state, nominations=kept), list(pods))


def test_nominated_pod_wins_over_larger_pod() -> None:
    small, large = pod("small", cpu="1"), pod("large", cpu="4")

    assert solve_nominated({}, small, large, cpus=("4",)).placements["default", "large"] == "n0"
    assert dict(solve_nominated({"small": "n0"}, small, large, cpus=("4",)).placements) == {
        ("default", "small"): "n0",
        ("default", "large"): "machine#0",
    }


@pytest.mark.parametrize("target", ["gone", "", "machine#0", "n1"])
def test_infeasible_nomination_is_ignored(target: str) -> None:
    plan = solve_nominated({"p": target}, pod("p", cpu="2"), cpus=("4", "1"))

    assert dict(plan.placements) == {("default", "p"): "n0"}


def test_nominated_pod_relaxes_instead_of_needing_a_node_claim() -> None:
    ssd = {"key": "disk", "operator": "In", "values": ["ssd"]}
    preference = {"preference": {"matchExpressions": [ssd]}, "weight": 1}
    picky = {"nodeAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": [preference]}}

    plan = solve_nominated({"p": "n0"}, pod("p", cpu="1", affinity=picky))

    assert dict(plan.placements) == {("default", "p"): "n0"}
    assert len(plan.relaxed["default", "p"]) == 1


def test_nominations_are_retried_for_limited_rounds() -> None:
    """Each pod has affinity to the next, smaller one; all are nominated to the same node."""

    def chain(length: int) -> SchedulingResult:
        pods = [
            pod(
                f"p{index}",
                labels={"app": f"p{index}"},
                cpu=f"{length - index}00m",
                affinity={"podAffinity": required(term_for(index + 1))}
                if index + 1 < length
                else {},
            )
            for index in range(length)
        ]
        return solve_nominated({member.name: "n1" for member in pods}, *pods)

    def term_for(index: int) -> dict[str, Any]:
        return {**term(names.HOSTNAME), "labelSelector": {"matchLabels": {"app": f"p{index}"}}}

    kept = chain(MAX_NOMINATION_ROUNDS)
    assert set(kept.placements.values()) == {"n1"}
    assert len(kept.placements) == MAX_NOMINATION_ROUNDS
    longer = chain(MAX_NOMINATION_ROUNDS + 2)
    assert set(longer.placements.values()) == {"n1"}, "the remaining pods are placed in queue order"
    assert len(longer.placements) == MAX_NOMINATION_ROUNDS + 2


def test_nomination_order_is_kept_per_node() -> None:
    """The larger pod had relaxed a preference, so the smaller one was placed first."""
    queue = [("default", name) for name in ("third", "second", "first", "other")]
    nominations = {queue[2]: "n0", queue[1]: "n0", queue[3]: "n1", queue[0]: "n2"}

    assert [name for _, name in nominated_pods_in_order(queue, nominations)] == [
        "third",
        "first",
        "second",
        "other",
    ]
