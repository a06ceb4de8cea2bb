"""Tests how budgets and concurrency limits count nodes that are already disrupted."""

from typing import Any

import pytest

from tests.support import builders
from tests.support.builders import at, with_budgets
from tests.support.engine.states import instance_type
from tests.support.lifecycle.pending_pods import pending_pod
from tests.support.policy.priced_cluster import (
    LARGE,
    SMALL,
    TYPES,
    consolidating_pool,
    make_context,
    node,
    pod,
)
from tests.support.pool_kinds import BOTH_KINDS, PROVISIONER_ONLY
from unmoor.model import names
from unmoor.model.config.settings import Settings
from unmoor.model.core.meta import Object
from unmoor.model.disruption import DisruptionPhase
from unmoor.policy.consolidation import method as consolidation_method
from unmoor.policy.holds.find import find_holds
from unmoor.policy.holds.types import HoldContext, Stage
from unmoor.policy.types import Proposal
from unmoor.steps.verdict import Reason

pytestmark = BOTH_KINDS


def budgeted_pool(*entries: dict[str, Any], name: str = "default") -> Object:
    return with_budgets(consolidating_pool(name), *entries)


def consolidate(*objects: Any, **overrides: Any) -> Proposal:
    return consolidation_method.propose(make_context(*objects, **overrides))


def disrupted_nodes(proposal: Proposal) -> list[str]:
    return [] if proposal.command is None else [ref.name for ref in proposal.command.nodes]


def empty_nodes(count: int, **overrides: Any) -> list[Any]:
    return [node(f"n{number}", SMALL, **overrides) for number in range(count)]


@pytest.mark.parametrize(("nodes", "allowed"), [("0", 0), ("2", 2), ("40%", 2), ("9", 5)])
def test_budget_limits_empty_nodes_per_command(nodes: str, allowed: int) -> None:
    proposal = consolidate(budgeted_pool({"nodes": nodes}), *empty_nodes(5))

    assert disrupted_nodes(proposal) == [f"n{number}" for number in range(allowed)]
    blocked = [
        verdict for verdict in proposal.verdicts if verdict.reason is Reason.BUDGET_EXHAUSTED
    ]
    assert len(blocked) == 5 - allowed
    if blocked:
        share = f"{allowed} of 5 nodes" if allowed else "no disruptions"
        assert f"disruption budget {nodes} allows {share}" in blocked[0].message


@pytest.mark.parametrize(
    "state",
    [{"deleted_at": at(0)}, {"disruption": "drift-1"}, {"is_ready": False}],
)
def test_disrupted_or_unready_node_consumes_budget(state: dict[str, Any]) -> None:
    busy = node("z", SMALL, **state)

    removed = disrupted_nodes(consolidate(budgeted_pool({"nodes": "2"}), *empty_nodes(3), busy))

    assert removed == (["n0", "z"] if "is_ready" in state else ["n0"])


@pytest.mark.parametrize(("nodes", "reasons"), [("1", [Reason.BUDGET_EXHAUSTED]), ("2", [])])
def test_a_draining_node_consumes_the_budget_of_its_own_command(nodes: str, reasons: list) -> None:
    command = builders.disruption(nodes=("a", "b"), method="drift", phase=DisruptionPhase.DELETING)
    draining = node("a", SMALL, disruption=command.name, deleted_at=at(0))
    waiting = node("b", SMALL, disruption=command.name)
    view = make_context(budgeted_pool({"nodes": nodes}), command, draining, waiting).view
    ctx = HoldContext.for_command(view, command, builders.moment(), Stage.DRAIN_START)

    [candidate] = ctx.nodes

    assert [hold.reason for hold in find_holds(ctx, candidate)] == reasons


def test_uninitialized_nodes_do_not_increase_percentage_budget() -> None:
    """Covers W08."""
    uninitialized = [node(f"y{i}", SMALL, labels={names.INITIALIZED: ""}) for i in range(10)]

    assert (
        len(
            disrupted_nodes(
                consolidate(budgeted_pool({"nodes": "10%"}), *empty_nodes(10), *uninitialized)
            )
        )
        == 1
    )


def test_deleted_node_claim_is_counted_once() -> None:
    """Covers W10."""
    busy = node("z", SMALL)
    deleted = builders.replace_fields(busy[1], metadata__deletion_timestamp=at(0))

    assert (
        len(
            disrupted_nodes(
                consolidate(budgeted_pool({"nodes": "100%"}), *empty_nodes(9), (busy[0], deleted))
            )
        )
        == 9
    )


def test_budgets_apply_per_reason() -> None:
    full = [pod("web-1", "n0", "100m"), pod("api-1", "n1", "100m")]
    for_empty = budgeted_pool({"nodes": "0", "reasons": ["Empty"]})
    for_filled = budgeted_pool({"nodes": "0", "reasons": ["Underutilized"]})

    assert disrupted_nodes(consolidate(for_empty, *empty_nodes(2), *full)) == ["n0"]
    assert disrupted_nodes(consolidate(for_filled, *empty_nodes(2), *full)) == []
    assert disrupted_nodes(consolidate(for_filled, *empty_nodes(3), *full)) == ["n2"]


def test_invalid_budget_blocks_only_its_node_pool() -> None:
    """W01."""
    broken, other = budgeted_pool({"nodes": "many"}), consolidating_pool("other")
    nodes = [node("a", SMALL), node("b", SMALL, node_pool="other")]

    proposal = consolidate(broken, other, *nodes)

    assert disrupted_nodes(proposal) == ["b"]
    [blocked] = [verdict for verdict in proposal.verdicts if verdict.subject.name == "a"]
    assert "[0].nodes" in blocked.message


@PROVISIONER_ONLY  # A NodePool's search merges the two only once the pod is bound.
@pytest.mark.parametrize(("nodes", "allowed"), [("1", 1), ("2", 2)])
def test_empty_and_underutilized_nodes_share_a_budget(nodes: str, allowed: int) -> None:
    """A pending pod needs the empty node, so the two can only be replaced together."""
    between = instance_type("between", cpu=64, memory_gib=128, pods=100, price=2.0)
    full = (
        node("e", LARGE),
        node("f", LARGE),
        pod("web-1", "f", "31"),
        pending_pod("new", cpu="20"),
    )

    proposal = consolidate(budgeted_pool({"nodes": nodes}), *full, types=(*TYPES, between))

    assert len(disrupted_nodes(proposal)) <= allowed
    assert (len(disrupted_nodes(proposal)) == 2) is (allowed == 2)


@pytest.mark.parametrize(
    ("limits", "busy", "count", "message"),
    [
        ({}, 0, 6, ""),
        (
            {"max_disrupted_nodes": 2},
            0,
            2,
            "unmoor.maxDisruptedNodes allows disrupting 2 nodes at once",
        ),
        ({"max_disrupted_nodes": "10%"}, 0, 1, "(10%) allows disrupting 1 node at once"),
        ({"max_disrupted_nodes": "50%"}, 1, 3, "(50%) allows disrupting 4 nodes at once"),
        ({"max_disrupted_nodes_per_provisioner": "50%"}, 0, 4, "2 nodes of default at once"),
        ({"max_disrupted_nodes": 2}, 1, 1, "; 2 disrupted now"),
        ({"max_disrupted_nodes": 1}, 1, 0, "; 1 disrupted now"),
        (
            {"max_disrupted_nodes": 0},
            0,
            0,
            "unmoor.maxDisruptedNodes allows disrupting 0 nodes at once",
        ),
        (
            {"max_disrupted_nodes_per_provisioner": 2},
            0,
            4,
            "unmoor.maxDisruptedNodesPerProvisioner allows disrupting 2 nodes",
        ),
        (
            {"max_disrupted_nodes_per_provisioner": 2},
            1,
            3,
            "nodes of default at once; 2 disrupted now",
        ),
        (
            {"max_disrupted_nodes_per_provisioner": 2, "max_disrupted_nodes": 3},
            0,
            3,
            "unmoor.maxDisruptedNodes ",
        ),
    ],
)
def test_settings_limit_concurrent_disruptions(
    limits: dict[str, Any], busy: int, count: int, message: str
) -> None:
    """The limit covers the command's nodes and those already deleted or in a command."""
    disrupting = [node(f"z{number}", SMALL, disruption="drift-1") for number in range(busy)]
    others = [node(f"m{number}", SMALL, node_pool="other") for number in range(3)]
    both = (consolidating_pool(), consolidating_pool("other"))

    proposal = consolidate(
        *both, *empty_nodes(3), *others, *disrupting, settings=Settings(**limits)
    )

    assert len(disrupted_nodes(proposal)) == count
    blocked = [
        verdict for verdict in proposal.verdicts if verdict.reason is Reason.CONCURRENCY_LIMIT
    ]
    assert len(blocked) == 6 - count
    assert message in " | ".join(verdict.message for verdict in blocked)


def test_not_ready_node_does_not_count_against_concurrency_limit() -> None:
    broken = node("z", SMALL, is_ready=False)

    assert (
        len(
            disrupted_nodes(
                consolidate(*empty_nodes(3), broken, settings=Settings(max_disrupted_nodes=2))
            )
        )
        == 2
    )


@pytest.mark.parametrize(
    "limits", [{"max_disrupted_nodes": 1}, {"max_disrupted_nodes_per_provisioner": 1}]
)
def test_unremovable_first_candidate_does_not_block_next(
    limits: dict[str, Any],
) -> None:
    own = {"nodeSelector": {"example.com/foo": "1"}}
    first = node("a", SMALL, labels={"example.com/foo": "1"})
    pods = [pod("web-1", "a", "100m", spec=own), pod("api-1", "b", "100m"), pod("api-2", "b", "1m")]
    nodes = [
        first,
        node("b", SMALL),
        node("c", SMALL),
        pod("db-1", "c", "1"),
        pod("db-2", "c", "1m"),
    ]
    nodes.append(pod("db-3", "c", "1m"))

    assert disrupted_nodes(consolidate(*nodes, *pods, settings=Settings(**limits))) == ["b"]
    assert disrupted_nodes(consolidate(budgeted_pool({"nodes": "1"}), *nodes, *pods)) == ["b"]


def test_multi_node_command_respects_concurrency_limit() -> None:
    nodes = [node(name, SMALL) for name in "abcd"]
    pods = [pod(f"{name}-1", name, "100m") for name in "abcd"]

    assert len(disrupted_nodes(consolidate(*nodes, *pods))) == 3
    assert (
        len(disrupted_nodes(consolidate(*nodes, *pods, settings=Settings(max_disrupted_nodes=2))))
        == 2
    )
