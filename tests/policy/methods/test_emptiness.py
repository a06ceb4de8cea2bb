"""Tests the emptiness method."""

from typing import Any

import pytest

from tests.support import builders
from tests.support.builders import (
    at,
    condition,
    daemon_pod,
    make_view,
    moment,
    node,
    node_claim,
    node_pool,
    pod,
)
from tests.support.pool_kinds import BOTH_KINDS
from unmoor.model import names
from unmoor.model.core.meta import Object
from unmoor.model.karpenter.node_claim import CLAIM_EMPTY, LIFECYCLE_CONDITIONS, NodeClaim
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.methods import emptiness
from unmoor.policy.types import MAX_COMMAND_NODES, Proposal
from unmoor.steps.verdict import Method, Reason, Verdict

pytestmark = BOTH_KINDS

LIVING = tuple(condition(kind) for kind in LIFECYCLE_CONDITIONS)


def empty_node_claim(since_s: float = -30.0, **fields: Any) -> NodeClaim:
    return node_claim(conditions=(*LIVING, condition(CLAIM_EMPTY, since=at(since_s))), **fields)


def propose(*objects: Object, ttl_s: int | None = 30, **overrides: Any) -> Proposal:
    pool = node_pool(ttl_after_empty_s=ttl_s, **overrides)
    return emptiness.propose(DisruptionContext(make_view(pool, *objects), moment()))


def first_verdict(*objects: Object, **overrides: Any) -> Verdict:
    proposal = propose(*objects, **overrides)
    assert proposal.command is None
    return proposal.verdicts[0]


@pytest.mark.parametrize(("ahead_s", "is_disrupted"), [(29, False), (30, True), (1e9, True)])
def test_future_empty_time_delays_by_at_most_one_ttl(ahead_s: float, *, is_disrupted: bool) -> None:
    """The clock was skewed when the condition was set."""
    assert (propose(node(), empty_node_claim(ahead_s)).command is not None) is is_disrupted


def test_replacement_of_a_deleted_command_is_left_to_the_cleanup() -> None:
    claim = empty_node_claim(annotations={names.REPLACEMENT_FOR: "drift-1"})

    assert first_verdict(node(), claim).reason is Reason.BEING_DELETED


def test_node_is_deleted_after_ttl() -> None:
    """Covers T051."""
    proposal = propose(node(), empty_node_claim())

    assert proposal.command is not None
    assert proposal.command.action == "emptiness/delete"
    assert [ref.uid for ref in proposal.command.nodes] == ["uid-node-a"]
    assert proposal.command.nodes[0].node_claim_uid == "uid-machine-m-a"
    assert [verdict.reason for verdict in proposal.verdicts] == [Reason.EMPTY_FOR_TTL]
    assert [verdict.is_blocking for verdict in proposal.verdicts] == [False]
    assert proposal.eligible == {Method.EMPTINESS: 1}


@pytest.mark.parametrize(
    ("objects", "reason", "event"),
    [
        ([node(), node_claim(conditions=LIVING)], Reason.NOT_EMPTY, ""),  # T052
        (
            [node(), node_claim(conditions=(*LIVING, condition(CLAIM_EMPTY, "False")))],
            Reason.NOT_EMPTY,
            "",
        ),  # T053
        ([node(), empty_node_claim(-29)], Reason.TTL_NOT_EXPIRED, ""),
        ([node(), empty_node_claim(), pod()], Reason.NOT_EMPTY, ""),
        ([node(), empty_node_claim(), pod(gone_by=at(20))], Reason.NOT_EMPTY, ""),  # R5
        (
            [node(annotations={names.DO_NOT_DISRUPT: "true"}), empty_node_claim()],
            Reason.DO_NOT_DISRUPT,
            "DeprovisioningBlocked",
        ),
    ],
)
def test_blocking_reason_and_event(objects: list[Object], reason: Reason, event: str) -> None:
    verdict = first_verdict(*objects)

    assert (verdict.reason, verdict.event, verdict.method) == (reason, event, Method.EMPTINESS)
    assert verdict.subject.name == "a"


def test_blockers_are_reported_only_after_ttl() -> None:
    blocked = node(annotations={names.DO_NOT_DISRUPT: "true"})

    assert first_verdict(blocked, empty_node_claim(-1)).reason is Reason.TTL_NOT_EXPIRED
    assert first_verdict(blocked, empty_node_claim(), ttl_s=None).reason is Reason.NOT_CONFIGURED


@pytest.mark.parametrize("is_consolidated", [None, True])
def test_unset_ttl_never_deletes(*, is_consolidated: bool | None) -> None:
    """Covers R6."""
    verdict = first_verdict(
        node(), empty_node_claim(-9e6), ttl_s=None, is_consolidated=is_consolidated
    )

    assert verdict.reason is Reason.NOT_CONFIGURED


def test_daemon_set_pod_does_not_count() -> None:
    assert propose(node(), empty_node_claim(), daemon_pod()).command is not None


def test_protected_daemon_set_pod_is_ignored() -> None:
    protected = builders.pod(
        "agent",
        owners=(builders.DAEMON_SET,),
        annotations={names.DO_NOT_EVICT: "true"},
    )

    assert propose(node(), empty_node_claim(), protected, builders.pdb()).command is not None


def test_protected_pod_makes_node_non_empty_without_event() -> None:
    protected = pod(annotations={names.DO_NOT_EVICT: "true"})
    verdict = first_verdict(node(), empty_node_claim(), protected, builders.pdb())

    assert (verdict.reason, verdict.event) == (Reason.NOT_EMPTY, "")


def test_empty_nodes_are_batched_up_to_command_limit() -> None:
    node_names = [f"n{number:04}" for number in range(MAX_COMMAND_NODES + 5)]
    nodes = [node(name) for name in node_names]
    node_claims = [
        node_claim(f"m-{name}", node_name=name, conditions=(*LIVING, condition(CLAIM_EMPTY)))
        for name in node_names
    ]
    proposal = propose(*nodes, *node_claims)

    assert proposal.command is not None
    assert [ref.name for ref in proposal.command.nodes] == node_names[:MAX_COMMAND_NODES]
    assert proposal.eligible == {Method.EMPTINESS: MAX_COMMAND_NODES + 5}
    reasons = [verdict.reason for verdict in proposal.verdicts]
    assert (
        reasons == [Reason.EMPTY_FOR_TTL] * MAX_COMMAND_NODES + [Reason.AWAITING_NEXT_COMMAND] * 5
    )


@pytest.mark.parametrize("ttl_s", [10**12, 2**63 - 1])
def test_huge_ttl_affects_only_its_own_nodes(ttl_s: int) -> None:
    endless = node_pool("endless", ttl_after_empty_s=ttl_s)
    kept = node("kept", labels={names.NODE_POOL: "endless"})
    objects = (
        endless,
        kept,
        empty_node_claim(name="m-kept", node="kept"),
        node(),
        empty_node_claim(),
    )

    proposal = propose(*objects)

    assert proposal.command is not None
    assert [ref.uid for ref in proposal.command.nodes] == ["uid-node-a"]
