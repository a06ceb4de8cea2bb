"""Tests that a rolling replacement avoids moving pods onto other due nodes."""

from typing import Any

from tests.support.policy.priced_cluster import disrupted_nodes, node, pod, replacement_types
from tests.support.policy.rolling_replacement import EACH_METHOD, due_node, propose
from tests.support.pool_kinds import BOTH_KINDS
from unmoor.model import names
from unmoor.model.config.settings import Settings
from unmoor.policy.types import Proposal
from unmoor.steps.verdict import Method

pytestmark = BOTH_KINDS


def two_due_nodes(method: Method, **b_overrides: Any) -> tuple[Any, ...]:
    return (
        due_node("a", method, -120),
        pod("web-1", "a"),
        due_node("b", method, **b_overrides),
        pod("web-2", "b"),
    )


def destinations(proposal: Proposal) -> list[str]:
    assert proposal.command is not None
    assert disrupted_nodes(proposal) == ["a"]
    return list(proposal.command.plan.placements.values())


@EACH_METHOD
def test_replacement_is_launched_if_only_due_nodes_have_capacity(method: Method) -> None:
    assert len(replacement_types(propose(method, *two_due_nodes(method)))) == 1


@EACH_METHOD
def test_capacity_on_remaining_node_is_used(method: Method) -> None:
    assert destinations(propose(method, *two_due_nodes(method), node("c"))) == ["c"]
    protected = two_due_nodes(method, annotations={names.DO_NOT_DISRUPT: "true"})
    assert destinations(propose(method, *protected)) == ["b"]


@EACH_METHOD
def test_due_node_is_used_if_nothing_can_be_launched(method: Method) -> None:
    assert destinations(propose(method, *two_due_nodes(method), types=())) == ["b"]


@EACH_METHOD
def test_due_node_is_used_if_soft_taint_is_disabled(method: Method) -> None:
    assert destinations(
        propose(method, *two_due_nodes(method), settings=Settings(soft_taints=False))
    ) == ["b"]
