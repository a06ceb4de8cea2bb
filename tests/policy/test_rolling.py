"""A roll plans no pod onto a node that is due as well, as long as there is another way."""

from typing import Any

from tests.policy.test_graceful import BOTH, due, proposed
from tests.policy.underused import bought, going, node, pod
from unmoor.model import names
from unmoor.model.settings import Settings
from unmoor.policy.command import Proposal
from unmoor.policy.verdict import Method


def fleet(of: Method, **of_b: Any) -> tuple[Any, ...]:
    return (due("a", of, -120), pod("web-1", "a"), due("b", of, **of_b), pod("web-2", "b"))


def destinations(proposal: Proposal) -> list[str]:
    assert proposal.command is not None
    assert going(proposal) == ["a"]
    return list(proposal.command.plan.placements.values())


@BOTH
def test_a_machine_comes_where_only_due_nodes_have_room(of: Method) -> None:
    assert len(bought(proposed(of, *fleet(of)))) == 1


@BOTH
def test_room_on_a_node_that_stays_is_used(of: Method) -> None:
    assert destinations(proposed(of, *fleet(of), node("c"))) == ["c"]
    kept = fleet(of, annotations={names.DO_NOT_DISRUPT: "true"})
    assert destinations(proposed(of, *kept)) == ["b"]


@BOTH
def test_where_nothing_can_be_bought_the_roll_goes_on(of: Method) -> None:
    assert destinations(proposed(of, *fleet(of), types=())) == ["b"]


@BOTH
def test_without_steering_any_room_is_used(of: Method) -> None:
    assert destinations(proposed(of, *fleet(of), settings=Settings(steering=False))) == ["b"]
