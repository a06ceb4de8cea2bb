"""A provisioner on hold launches nothing, except for one probe machine if allowed."""

from typing import Any

import pytest

from tests.support.engine.states import (
    WEB,
    ZONES,
    instance_type,
    make_pods,
    make_state,
    make_state_node,
    pod,
    required,
    solve,
    template,
    term,
)
from unmoor.engine.cluster_state import NodePoolHold
from unmoor.engine.reasons import Constraint
from unmoor.engine.results import SchedulingResult
from unmoor.model import names

HELD, PROBING = (
    NodePoolHold("launches are paused"),
    NodePoolHold("Machines are rejected", allows_probe=True),
)
ANTI_AFFINITY = {"podAntiAffinity": required(term())}


def node_pools_used(plan: SchedulingResult) -> list[str]:
    return [node_claim.node_pool for node_claim in plan.node_claims]


def test_pods_fall_back_to_next_node_pool_by_weight() -> None:
    state = make_state(
        template("heavy", weight=9, hold=HELD), template("next", weight=5), template("last")
    )

    assert node_pools_used(solve(state, [pod("p")])) == ["next"]


def test_probe_launches_one_node_claim_then_falls_back() -> None:
    state = make_state(template("heavy", weight=9, hold=PROBING), template("next"))
    plan = solve(state, make_pods(3, labels=WEB, affinity=ANTI_AFFINITY))

    assert node_pools_used(plan) == ["heavy", "next", "next"]
    assert not plan.unschedulable


@pytest.mark.parametrize(("hold", "placed"), [(HELD, 0), (PROBING, 1)])
def test_unschedulable_pods_report_the_hold(hold: NodePoolHold, placed: int) -> None:
    plan = solve(make_state(template(hold=hold)), make_pods(3, labels=WEB, affinity=ANTI_AFFINITY))
    reasons = [failure for failures in plan.unschedulable.values() for failure in failures]

    assert len(plan.placements) == placed
    assert {(failure.constraint, failure.subject, failure.message) for failure in reasons} == {
        (Constraint.ON_HOLD, "default", hold.message)
    }


def test_affinity_does_not_rely_on_held_node_pool() -> None:
    """The leader can run only on the held provisioner, and the follower only next to it."""
    at_heavy = {names.PROVISIONER_NAME: "heavy", names.ZONE: ZONES[0]}
    pod_affinity = {"podAffinity": required(term(names.ZONE))}
    leader = pod("leader", labels=WEB, nodeSelector=at_heavy)
    follower = pod("follower", affinity=pod_affinity)
    heavy: dict[str, Any] = {"name": "heavy", "weight": 9}

    assert len(solve(make_state(template(**heavy), template()), [leader, follower]).placements) == 2
    assert not solve(
        make_state(template(**heavy, hold=HELD), template()), [leader, follower]
    ).placements


@pytest.mark.parametrize(
    ("others", "cpu", "constraint"),
    [
        pytest.param(
            (template("tiny", remaining={"cpu": 1}),), "1", Constraint.ON_HOLD, id="limit"
        ),
        pytest.param(
            (make_state_node("full", cpu="0"),), "1", Constraint.ON_HOLD, id="a full node"
        ),
        pytest.param((), "64", Constraint.INSTANCE_TYPE, id="no instance type fits the pod"),
    ],
)
def test_held_node_pool_is_reported_first_if_it_would_fit(
    others: Any, cpu: str, constraint: Constraint
) -> None:
    held = template("held", (instance_type("any"),), hold=HELD)
    [[reason, *_]] = solve(make_state(held, *others), [pod("p", cpu=cpu)]).unschedulable.values()

    assert (reason.constraint, reason.destination) == (constraint, "held")
