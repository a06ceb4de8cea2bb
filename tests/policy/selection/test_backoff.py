"""Tests backoff after failed validation and after failed replacements."""

from typing import Any

import pytest

from tests.support.builders import disruption, replace_fields
from tests.support.policy.backoff import cancelled_command
from tests.support.policy.priced_cluster import (
    LARGE,
    SMALL,
    consolidate,
    consolidating_pool,
    disrupted_nodes,
    get_verdict,
    make_context,
    node,
    pod,
    replacement_types,
)
from tests.support.pool_kinds import BOTH_KINDS, PROVISIONER_ONLY
from unmoor.model.disruption import (
    Disruption,
    DisruptionPhase,
    ExclusionReason,
    NodeExclusion,
    ReplacementSpec,
)
from unmoor.policy.context import unschedulable_pods
from unmoor.policy.methods import registry
from unmoor.policy.types import Proposal
from unmoor.steps.verdict import Reason

pytestmark = BOTH_KINDS

MINUTE = 60.0


def propose_deletion(*history: Disruption, after_s: float) -> Proposal:
    """Node ``a`` is removable alone, since its pod fits on the protected node ``b``."""
    pods = [pod("web-1", "a", "100m"), *(pod(f"api-{number}", "b", "1m") for number in range(3))]
    pinned = pod("db-1", "b", "1m", annotations={"karpenter.sh/do-not-evict": "true"})
    return consolidate(node("a", SMALL), node("b", SMALL), *pods, pinned, *history, after_s=after_s)


@pytest.mark.parametrize(
    ("times", "after_s", "is_disrupted"),
    [
        ([0], MINUTE - 1, False),
        ([0], MINUTE, True),
        ([0, 60], 60 + 2 * MINUTE - 1, False),
        ([0, 60], 60 + 2 * MINUTE, True),
        ([0, 60, 180], 180 + 4 * MINUTE - 1, False),
        ([0, 60, 180], 180 + 4 * MINUTE, True),
        ([60 * number for number in range(20)], 19 * 60 + 30 * MINUTE - 1, False),
        ([60 * number for number in range(20)], 19 * 60 + 30 * MINUTE, True),
        ([0, 2 * 60 * 60], 2 * 60 * 60 + MINUTE, True),  # the first has expired
        ([1_000_000], 0, True),  # clock skew
    ],
)
def test_validation_backoff_doubles(
    times: list[int], after_s: float, *, is_disrupted: bool
) -> None:
    history = [cancelled_command("a", f"consolidation-{n}", ended) for n, ended in enumerate(times)]

    proposal = propose_deletion(*history, after_s=after_s)

    assert disrupted_nodes(proposal) == (["a"] if is_disrupted else [])
    if not is_disrupted:
        verdict = get_verdict(proposal, "a")
        assert (verdict.reason, verdict.event) == (Reason.VALIDATION_BACKOFF, "Unconsolidatable")
        assert "its pods would need 1 new node; trying again at" in verdict.message


@pytest.mark.parametrize(
    "other",
    [
        cancelled_command("ab"),
        cancelled_command("b"),
        cancelled_command("a", method="drift"),
        cancelled_command("a", replacements=(ReplacementSpec(name="m"),)),
        cancelled_command("a", is_observed=True),
        cancelled_command("a", phase=DisruptionPhase.SUCCEEDED),
        cancelled_command("ab", excluded={"a": NodeExclusion(ExclusionReason.INELIGIBLE)}),
        cancelled_command("a", excluded={"a": NodeExclusion(ExclusionReason.INELIGIBLE)}),
    ],
)
def test_different_command_is_not_delayed(other: Disruption) -> None:
    assert disrupted_nodes(propose_deletion(other, after_s=1)) == ["a"]


def test_backoff_key_ignores_excluded_nodes() -> None:
    assert (
        disrupted_nodes(
            propose_deletion(
                cancelled_command("ac", excluded={"c": NodeExclusion(ExclusionReason.INELIGIBLE)}),
                after_s=1,
            )
        )
        == []
    )


@PROVISIONER_ONLY  # A NodePool has no fixed order of nodes, so another pair goes instead.
def test_cancelled_multi_node_command_falls_back_to_single_node() -> None:
    nodes = [node(name, SMALL) for name in "abc"]
    pods = [pod(f"{name}-1", name, "100m") for name in "abc"]
    assert disrupted_nodes(consolidate(*nodes, *pods)) == ["a", "b"]

    assert disrupted_nodes(consolidate(*nodes, *pods, cancelled_command("ab"), after_s=1)) == ["a"]


def test_cancelled_replacement_is_delayed() -> None:
    cancelled = cancelled_command("a", replacements=(ReplacementSpec(name="m"),))

    assert replacement_types(consolidate(node("a", LARGE), pod("web-1", "a"))) == [
        ("small", "medium")
    ]
    assert (
        disrupted_nodes(consolidate(node("a", LARGE), pod("web-1", "a"), cancelled, after_s=1))
        == []
    )


def test_empty_nodes_cancelled_together_are_deleted_singly() -> None:
    nodes = [node("a", SMALL), node("b", SMALL)]

    assert disrupted_nodes(consolidate(*nodes, cancelled_command("ab"), after_s=1)) == ["a"]


# A provisioner's replacements fail (R59).


def failed_command(name: str, ended_s: float, by: str = "default", **overrides: Any) -> Disruption:
    """Return a command for another node whose replacement failed."""
    excluded = {"z": NodeExclusion(ExclusionReason.REPLACEMENT_FAILED)}
    node_claim = ReplacementSpec(name=f"m-{name}", node_pool=by)
    return cancelled_command(
        "z", name, ended_s, excluded=excluded, replacements=(node_claim,), **overrides
    )


def succeeded_command(name: str, ended_s: float, by: str = "default") -> Disruption:
    node_claim = ReplacementSpec(name=f"m-{name}", node_pool=by)
    done = DisruptionPhase.SUCCEEDED
    return cancelled_command("z", name, ended_s, phase=done, replacements=(node_claim,))


def propose_replacement(*history: Disruption, after_s: float) -> Proposal:
    """Node ``a`` can be replaced by a cheaper machine of its provisioner."""
    return consolidate(node("a", LARGE), pod("web-1", "a"), *history, after_s=after_s)


@pytest.mark.parametrize(
    ("history", "after_s", "is_disrupted"),
    [
        ([failed_command("1", 0)], 1, True),  # one failure may be specific to its node
        ([failed_command("1", 0), failed_command("2", 600)], 600 + MINUTE - 1, False),
        ([failed_command("1", 0), failed_command("2", 600)], 600 + MINUTE, True),
        (
            [failed_command("1", 0), failed_command("2", 600), failed_command("3", 700)],
            700 + 2 * MINUTE - 1,
            False,
        ),
        (
            [failed_command("1", 0), failed_command("2", 600), failed_command("3", 700)],
            700 + 2 * MINUTE,
            True,
        ),
        ([failed_command(str(at), at) for at in range(20)], 19 + 30 * MINUTE - 1, False),
        ([failed_command(str(at), at) for at in range(20)], 19 + 30 * MINUTE, True),
        (
            [failed_command("1", 0), failed_command("2", 1, method="drift")],
            2,
            False,
        ),  # any method counts
        ([failed_command("1", 0), succeeded_command("2", 1), failed_command("3", 2)], 3, True),
        (
            [failed_command("1", 0), succeeded_command("2", 1, by="other"), failed_command("3", 2)],
            3,
            False,
        ),
        ([failed_command("1", 0, by="other"), failed_command("2", 1)], 2, True),
        (
            [failed_command("1", 0), failed_command("2", 2 * 60 * MINUTE)],
            2 * 60 * MINUTE,
            True,
        ),  # expired
    ],
)
def test_node_pool_backs_off_after_failed_replacements(
    pool_kind, history: list[Disruption], after_s: float, *, is_disrupted: bool
) -> None:
    """Covers R59."""
    proposal = propose_replacement(*history, after_s=after_s)

    assert disrupted_nodes(proposal) == (["a"] if is_disrupted else [])
    if not is_disrupted:
        verdict = get_verdict(proposal, "a")
        assert (verdict.reason, verdict.event) == (Reason.REPLACEMENT_FAILED, "Unconsolidatable")
        assert f"{pool_kind.terms.noun} default failed" in verdict.message


def test_launch_backoff_does_not_block_deletion() -> None:
    """Covers R59."""
    assert disrupted_nodes(
        propose_deletion(failed_command("1", 0), failed_command("2", 1), after_s=2)
    ) == ["a"]


OTHER_FAILS = (
    consolidating_pool(),
    consolidating_pool("other", weight=10),
    failed_command("1", 0, by="other"),
    failed_command("2", 1, by="other"),
)
"""The preferred pool is in backoff until a minute after its second failure."""


@pytest.mark.parametrize(("after_s", "pool"), [(MINUTE, "default"), (1 + MINUTE, "other")])
def test_launch_backoff_is_per_node_pool(after_s: float, pool: str) -> None:
    """Covers R59."""
    proposal = consolidate(*OTHER_FAILS, node("a", LARGE), pod("web-1", "a"), after_s=after_s)

    assert [claim.node_pool for claim in proposal.command.replacements] == [pool]


def test_pod_that_needs_the_pool_in_backoff_keeps_its_node(pool_kind) -> None:
    web = pod("web-1", "a", spec={"nodeSelector": {pool_kind.terms.name_label: "other"}})
    ctx = make_context(*OTHER_FAILS, node("a", LARGE, node_pool="other"), web, after_s=2)

    proposal = registry.propose(ctx)

    assert proposal.command is None
    assert "other failed in 2 consecutive commands" in proposal.verdicts[-1].message
    # Otherwise the end of an expired node's wait would evict the pod without room.
    assert not unschedulable_pods.find_pods(ctx.required_simulation, "a")


@pytest.mark.parametrize("pool", ["default", "other"])
def test_command_is_validated_with_the_pool_of_its_replacement(pool: str) -> None:
    command = replace_fields(disruption(), spec__replacements=(ReplacementSpec("new", pool),))
    ctx = make_context(*OTHER_FAILS, node("a", LARGE), pod("web-1", "a"), command, after_s=2)

    plan = ctx.for_command(command).required_simulation.simulate_removal(["a"])

    assert [claim.node_pool for claim in plan.node_claims] == [pool]
