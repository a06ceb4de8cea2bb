"""Tests the instance type and workload cooldowns."""

from typing import Any

import pytest

from tests.support import builders
from tests.support.builders import at
from tests.support.policy.priced_cluster import (
    LARGE,
    MEDIUM,
    SMALL,
    consolidate,
    disrupted_nodes,
    get_verdict,
    node,
    pod,
    replacement_types,
)
from tests.support.pool_kinds import PROVISIONER_ONLY
from unmoor.model import names
from unmoor.model.config.settings import Settings
from unmoor.model.disruption import ActualCosts, DisruptionPhase, MovedOwner
from unmoor.policy.types import Proposal
from unmoor.steps.verdict import Reason

pytestmark = PROVISIONER_ONLY  # Only Provisioners have these cooldowns by default.

HOUR = 3_600.0


def replacement_node(
    types: str, name: str = "a", node_type: Any = LARGE, created_s: float = 0.0
) -> Any:
    """Return a node that replaced nodes of these types."""
    node_obj, node_claim = node(name, node_type)
    annotations = {**node_claim.metadata.annotations, names.REPLACED_TYPES: types}
    metadata = builders.replace_fields(
        node_claim.metadata, annotations=annotations, creation_timestamp=at(created_s)
    )
    return node_obj, builders.replace_fields(node_claim, metadata=metadata)


@pytest.mark.parametrize(
    ("types", "expected"),
    [
        ("", ("small", "medium")),
        ("large", ("small", "medium")),
        ("small", ("medium",)),
        ("medium, large", ("small",)),
        (", ,", ("small", "medium")),
    ],
)
def test_replaced_type_is_excluded(types: str, expected: tuple[str, ...]) -> None:
    proposal = consolidate(replacement_node(types), pod("web-1", "a"))

    assert (disrupted_nodes(proposal), replacement_types(proposal)) == (["a"], [expected])


@pytest.mark.parametrize(
    ("after_s", "settings", "is_disrupted"),
    [
        (6 * HOUR - 1, {}, False),
        (6 * HOUR, {}, True),
        (-6 * HOUR, {}, True),  # clock skew
        (1, {"instance_type_cooldown_s": 0.0}, True),
        (HOUR, {"instance_type_cooldown_s": HOUR}, True),
        (HOUR - 1, {"instance_type_cooldown_s": HOUR}, False),
    ],
)
def test_instance_type_cooldown_expires(
    after_s: float, settings: dict[str, Any], *, is_disrupted: bool
) -> None:
    proposal = consolidate(
        replacement_node("small,medium"),
        pod("web-1", "a"),
        after_s=after_s,
        settings=Settings(**settings),
    )

    assert disrupted_nodes(proposal) == (["a"] if is_disrupted else [])
    if not is_disrupted:
        verdict = get_verdict(proposal, "a")
        assert verdict.reason is Reason.LOW_SAVINGS_OR_COOLDOWN
        assert "node a replaced a node of type small" in verdict.message


def test_instance_type_cooldown_does_not_block_deletion() -> None:
    proposal = consolidate(
        replacement_node("small,medium", node_type=MEDIUM),
        node("b"),
        pod("web-1", "a"),
        pod("api-1", "b", "8"),
    )

    assert "a" in disrupted_nodes(proposal)


def test_cooldown_of_one_node_applies_to_whole_set() -> None:
    """A set cannot become a medium node if one of its members replaced a medium node."""
    others = [node("b"), node("c"), *(pod(f"web{name}-1", name) for name in "abc")]

    assert replacement_types(consolidate(node("a"), *others)) == [("medium",)]
    assert replacement_types(consolidate(replacement_node("medium", "a"), *others)) == []


def propose_after_move(
    after_s: float,
    *,
    deletions: bool = False,
    unschedulable_owner: str = "",
    pod_on_b: str = "api-1",
) -> Proposal:
    """A command moved the workload on ``a``, which would also fit on ``b``.

    ``unschedulable_owner`` is the UID of an owner whose pod was unschedulable after that move.
    """
    owner = MovedOwner(kind="ReplicaSet", namespace="shop", name="web", uid="uid-ReplicaSet-web")
    before = builders.disruption(
        "consolidation-1", phase=DisruptionPhase.SUCCEEDED, finished_at=at(0)
    )
    status = builders.replace_fields(
        before.status,
        unschedulable={unschedulable_owner: "shop/web-7"} if unschedulable_owner else {},
    )
    spec = builders.replace_fields(before.spec, moved=(owner,))
    before = builders.replace_fields(before, spec=spec, status=status)
    pods = [pod("web-1", "a", "100m"), pod(pod_on_b, "b", "100m"), pod("api-2", "b", "100m")]
    settings = Settings(workload_move_cooldown_on_delete=deletions)
    nodes = [node("a", SMALL), node("b", SMALL)]
    return consolidate(*nodes, *pods, before, after_s=after_s, settings=settings)


@pytest.mark.parametrize(
    ("after_s", "deletions", "expected"),
    [(1_799, False, ["a"]), (1_799, True, ["b"]), (1_800, True, ["a"])],
)
def test_deletion_respects_workload_cooldown_if_configured(
    after_s: float, *, deletions: bool, expected: list[str]
) -> None:
    proposal = propose_after_move(after_s, deletions=deletions)

    assert disrupted_nodes(proposal) == expected


@pytest.mark.parametrize(
    ("after_s", "unschedulable_owner", "expected"),
    [
        (1_799, "uid-ReplicaSet-web", ["b"]),
        (1_800, "uid-ReplicaSet-web", ["a"]),
        (1_799, "uid-ReplicaSet-other", ["a"]),
    ],
)
def test_deletion_respects_cooldown_after_unschedulable_pod(
    after_s: float, unschedulable_owner: str, expected: list[str]
) -> None:
    proposal = propose_after_move(after_s, unschedulable_owner=unschedulable_owner)

    assert disrupted_nodes(proposal) == expected


def test_message_names_unschedulable_pod() -> None:
    proposal = propose_after_move(1, unschedulable_owner="uid-ReplicaSet-web", pod_on_b="web-2")

    assert disrupted_nodes(proposal) == []
    verdict = get_verdict(proposal, "a")
    assert verdict.reason is Reason.LOW_SAVINGS_OR_COOLDOWN
    assert (
        "its pod shop/web-7 was unschedulable; consolidation cannot move it again"
        in verdict.message
    )


def test_multi_node_deletion_skips_workloads_in_cooldown() -> None:
    owner = MovedOwner(kind="ReplicaSet", namespace="shop", name="a", uid="uid-ReplicaSet-a")
    before = builders.disruption(
        "consolidation-1", phase=DisruptionPhase.SUCCEEDED, finished_at=at(0)
    )
    before = builders.replace_fields(
        before, spec=builders.replace_fields(before.spec, moved=(owner,))
    )
    nodes = [node(name, SMALL) for name in "abcd"]
    pods = [pod(f"{name}-1", name, "100m") for name in "abcd"]
    settings = Settings(workload_move_cooldown_on_delete=True)

    proposal = consolidate(*nodes, *pods, before, after_s=1, settings=settings)

    assert len(disrupted_nodes(proposal)) == 3
    assert "a" not in disrupted_nodes(proposal)


@pytest.mark.parametrize(
    ("nodes", "actual", "is_disrupted"),
    [(("a", "b"), None, False), (("a",), ActualCosts(), False), (("a",), None, True)],
)
def test_cancelled_command_starts_cooldown_only_if_node_was_drained_or_deleted(
    nodes, actual, is_disrupted
):
    """Node ``b`` is already gone. The actual costs are recorded when the drain starts."""
    moved = MovedOwner(kind="ReplicaSet", namespace="shop", name="web", uid="uid-ReplicaSet-web")
    cancelled = builders.disruption(
        "drift-1", nodes=nodes, phase=DisruptionPhase.CANCELLED, finished_at=at(0)
    )
    cancelled = builders.replace_fields(
        cancelled,
        spec=builders.replace_fields(cancelled.spec, moved=(moved,)),
        status=builders.replace_fields(cancelled.status, actual=actual),
    )

    assert disrupted_nodes(consolidate(node("a"), pod("web-1", "a"), cancelled)) == (
        ["a"] if is_disrupted else []
    )
