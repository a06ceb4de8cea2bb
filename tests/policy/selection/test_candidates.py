"""Tests which nodes are disruption candidates, and the verdicts for the others."""

from typing import Any

import pytest

from tests.support import builders
from tests.support.builders import (
    at,
    daemon_pod,
    disruption,
    make_view,
    moment,
    node,
    node_claim,
    node_pool,
    pdb,
    pod,
)
from tests.support.pool_kinds import BOTH_KINDS, PROVISIONER_ONLY
from unmoor.lifecycle.shutdown import node_patches
from unmoor.model import names
from unmoor.model.core.meta import Condition, Object
from unmoor.model.disruption import Disruption, DisruptionPhase, ExclusionReason, NodeExclusion
from unmoor.model.karpenter.api import Origin
from unmoor.model.moment import Moment
from unmoor.policy.context.candidate_cache import CandidateCache
from unmoor.policy.selection import eligibility
from unmoor.policy.types import (
    Candidate,
    CandidateResult,
    accept_candidate,
    build_proposal,
    reject_candidate,
)
from unmoor.steps.verdict import Method, Reason, Verdict

pytestmark = BOTH_KINDS

METHOD = Method.DRIFT
BLOCKED = "DeprovisioningBlocked"
DO_NOT_EVICT = {names.DO_NOT_EVICT: "true"}
STATIC_DO_NOT_EVICT = builders.mirror_pod().metadata.annotations | DO_NOT_EVICT


def accept_all(candidate: Candidate, _moment: Moment) -> Verdict:
    return accept_candidate(candidate, METHOD, Reason.EMPTY_FOR_TTL, "it is eligible")


def reject_all(candidate: Candidate, _moment: Moment) -> Verdict:
    return reject_candidate(candidate, METHOD, Reason.NOT_CONFIGURED, "it is not eligible")


def evaluate(*objects: Object, after_s: float = 0.0, **overrides: Any) -> CandidateResult:
    view = make_view(node_pool(**overrides), *objects)
    (target,) = [obj for obj in objects if isinstance(obj, type(node()))]
    return eligibility.evaluate_node(
        CandidateCache(view, moment(after_s)), target, METHOD, accept_all
    )


def blocking_verdict(*objects: Object, after_s: float = 0.0, **overrides: Any) -> Verdict:
    result = evaluate(*objects, after_s=after_s, **overrides)
    assert result.candidate is None
    assert result.verdict.is_blocking
    return result.verdict


def test_candidate_includes_counted_pods() -> None:
    result = evaluate(node(), node_claim(), pod(), daemon_pod())

    assert result.candidate is not None
    assert [member.name for member in result.candidate.pods] == ["web-1"]
    assert result.candidate.identity.node_claim == "m-a"
    assert result.verdict.message == "it is eligible"


@pytest.mark.parametrize(
    ("objects", "reason", "event"),
    [
        ([node(is_ours=False), node_claim(is_ours=False)], Reason.NOT_MANAGED, ""),
        ([node()], Reason.NO_NODE_CLAIM, ""),
        ([node(deleted_at=at(0)), node_claim()], Reason.BEING_DELETED, ""),
        ([node(), node_claim(deleted_at=at(0))], Reason.BEING_DELETED, ""),
        ([node(disruption="x"), node_claim(), disruption("x")], Reason.IN_DISRUPTION, ""),
        (
            [node(labels={names.INITIALIZED: ""}, created_at=at(0)), node_claim()],
            Reason.NOT_INITIALIZED,
            "",
        ),
        ([node(labels={names.NODE_POOL: ""}), node_claim()], Reason.LABEL_MISSING, ""),
        (
            [node(labels={names.NODE_POOL: "gone"}), node_claim()],
            Reason.NODE_POOL_MISSING,
            BLOCKED,
        ),
        (
            [node(annotations={names.DO_NOT_DISRUPT: "true"}), node_claim()],
            Reason.DO_NOT_DISRUPT,
            BLOCKED,
        ),
        (
            [node(), node_claim(), pod("coming", on="", nominated_to="a", phase="Pending")],
            Reason.NOMINATED,
            BLOCKED,
        ),
        ([node(), node_claim(), pod(), pdb()], Reason.PDB_BLOCKED, BLOCKED),
        ([node(), node_claim(), pod(annotations=DO_NOT_EVICT)], Reason.DO_NOT_EVICT, BLOCKED),
    ],
)
def test_blocking_reason_and_event(objects: list[Object], reason: Reason, event: str) -> None:
    verdict = blocking_verdict(*objects)

    assert (verdict.reason, verdict.event, verdict.method) == (reason, event, METHOD)
    assert verdict.subject.name == "a"


@pytest.mark.parametrize(
    ("by", "ready", "after_s", "expected"),
    [
        ("kubelet", "False", 3600, "it is shutting down"),
        ("agent", "True", 3600, "it is shutting down"),
        ("agent", "Unknown", 899, "it may be rebooting"),
        ("agent", "Unknown", 900, "it is eligible"),
        ("none", "Unknown", 1, "it is eligible"),
    ],
)
def test_shutting_down_node_is_blocked(by: str, ready: str, after_s: float, expected: str) -> None:
    message = "node is shutting down" if by == "kubelet" else ""
    ready_condition = Condition(
        type="Ready", status=ready, message=message, last_transition_time=at(0)
    )
    tainted = node(taints=(node_patches.TAINT,) if by == "agent" else ())
    result = evaluate(
        builders.replace_fields(tainted, status__conditions=(ready_condition,)),
        node_claim(),
        after_s=after_s,
    )

    assert expected in result.verdict.message
    assert (result.candidate is None) == (result.verdict.reason is Reason.SHUTTING_DOWN)


@PROVISIONER_ONLY  # A NodePool does not require these labels.
@pytest.mark.parametrize("label", [names.CAPACITY_TYPE, names.ZONE])
def test_missing_required_label_blocks_node(label: str) -> None:
    full = node()
    labels = {key: value for key, value in full.metadata.labels.items() if key != label}
    verdict = blocking_verdict(builders.replace_fields(full, metadata__labels=labels), node_claim())

    assert verdict.reason is Reason.LABEL_MISSING
    assert f'"{label}"' in verdict.message
    assert [ref.kind for ref in (verdict.subject, *verdict.also_publish_on)] == ["Node", "Machine"]


def test_blockers_are_reported_only_if_method_would_disrupt() -> None:
    protected = node(annotations={names.DO_NOT_DISRUPT: "true"})
    view = make_view(node_pool(), protected, node_claim())

    result = eligibility.evaluate_node(
        CandidateCache(view, moment()), protected, METHOD, reject_all
    )

    assert result.verdict.reason is Reason.NOT_CONFIGURED


def test_invalid_node_pool_blocks_only_its_nodes(
    pool_kind,
) -> None:
    bad = node_pool("bad", weight=1000)
    bad_node = node("b", labels={names.NODE_POOL: "bad"})
    other = node_claim("m-b", node_name="b", node_pool="bad")
    view = make_view(node_pool(), node(), node_claim(), bad, bad_node, other)

    scan = eligibility.scan_nodes(view, METHOD, accept_all, moment())

    assert [candidate.node.name for candidate in scan.candidates] == ["a"]
    assert scan.results[1].verdict.reason is Reason.NODE_POOL_INVALID
    assert (
        f"spec.weight of {pool_kind.terms.format_ref('bad')} is '1000'"
        in scan.results[1].verdict.message
    )


def test_nodes_of_deleted_node_pool_are_not_candidates() -> None:
    """Covers T07."""
    assert blocking_verdict(node(), node_claim(), deleted_at=at(0)).reason is Reason.BEING_DELETED


# pod protections


@pytest.mark.parametrize(
    "objects",
    [
        [pod(), pdb(allowed=1)],
        [pod(), pdb(selector={"app": "other"})],
        [pod(is_ready=False), pdb(policy="AlwaysAllow")],
        [pod(annotations={names.DO_NOT_EVICT: "yes"})],
        [pod(phase="Succeeded", annotations=DO_NOT_EVICT), pdb()],
        [pod(gone_by=at(20), annotations=DO_NOT_EVICT), pdb()],
        [pod(owners=(builders.DAEMON_SET,), annotations=DO_NOT_EVICT), pdb()],
        [
            builders.replace_fields(
                builders.mirror_pod(), metadata__annotations=STATIC_DO_NOT_EVICT
            ),
            pdb(),
        ],
    ],
    ids=[
        *("allowed", "other pods", "unhealthy", "not true"),
        *("finished", "terminating", "daemon", "static"),
    ],
)
def test_pods_that_do_not_block(objects: list[Object]) -> None:
    """A node stays a candidate if no annotation or PDB protects a pod that must move. E05."""
    assert evaluate(node(), node_claim(), *objects).candidate is not None


@pytest.mark.parametrize(
    ("pdbs", "is_ready", "reason"),
    [
        ([], True, None),
        ([pdb(selector={"app": "other"})], True, None),
        ([pdb(allowed=1)], True, None),
        ([pdb()], True, Reason.PDB_BLOCKED),
        ([pdb(healthy=0)], False, Reason.PDB_BLOCKED),
        ([pdb()], False, None),
        ([pdb(policy="AlwaysAllow")], True, Reason.PDB_BLOCKED),
        ([pdb(policy="AlwaysAllow")], False, None),
        ([pdb(allowed=9), pdb("too", allowed=9)], True, Reason.MULTIPLE_PDBS),
    ],
    ids=[
        *("none", "other selector", "allowed", "exhausted", "exhausted and unready"),
        "met without the unready pod",
        *("AlwaysAllow and ready", "AlwaysAllow and unready", "two"),
    ],
)
def test_pdbs_that_block_node(pdbs: list[Object], reason: Reason | None, *, is_ready: bool) -> None:
    """A PDB blocks a node only if it selects one of its pods and would refuse the eviction.

    Covers V412.
    """
    result = evaluate(node(), node_claim(), pod(is_ready=is_ready), *pdbs)

    assert (result.candidate is None) == (reason is not None)
    assert reason is None or result.verdict.reason is reason


def test_multiple_pdbs_always_block() -> None:
    result = blocking_verdict(node(), node_claim(), pod(), pdb(allowed=9), pdb("too", allowed=9))

    assert result.reason is Reason.MULTIPLE_PDBS
    assert "shop/too, shop/web" in result.message


def test_pdb_is_reported_before_annotation() -> None:
    first = pod("a-1", labels={}, annotations=DO_NOT_EVICT)

    assert blocking_verdict(node(), node_claim(), first, pod(), pdb()).reason is Reason.PDB_BLOCKED


def test_all_blockers_are_reported(
    pool_kind,
) -> None:
    objects = [
        node(annotations={names.DO_NOT_DISRUPT: "true", names.PAUSED: "maintenance"}),
        node_claim(),
        pod("coming", on="", nominated_to="a", phase="Pending"),
        pod("web-1"),
        pod("web-2"),
        pdb(),
        pod("db-1", labels={}, annotations=DO_NOT_EVICT),
    ]
    result = evaluate(*objects, weight=1000)

    assert result.candidate is None
    assert [verdict.reason for verdict in result.verdicts] == [
        Reason.DO_NOT_DISRUPT,
        Reason.PAUSED,
        Reason.NODE_POOL_INVALID,
        Reason.NOMINATED,
        Reason.PDB_BLOCKED,
        Reason.DO_NOT_EVICT,
    ]
    assert {verdict.event for verdict in result.verdicts} == {BLOCKED}
    assert {ref.kind for verdict in result.verdicts for ref in verdict.also_publish_on} == {
        pool_kind.terms.claim_kind
    }


def test_each_pdb_is_reported_once_and_pod_verdicts_are_capped() -> None:
    web_pods = [pod(f"web-{number}", annotations=DO_NOT_EVICT) for number in range(9)]
    other = pod("db-1", labels={"app": "db"})
    result = evaluate(
        node(), node_claim(), *web_pods, other, pdb(), pdb("db", selector={"app": "db"})
    )

    reported = [verdict.evidence.get("budget", verdict.reason) for verdict in result.verdicts]
    assert reported == ["shop/db", "shop/web", *3 * [Reason.DO_NOT_EVICT]]


def test_method_rejection_does_not_hide_other_blockers() -> None:
    def reject_with_event(candidate: Candidate, at: Moment) -> Verdict:
        return builders.replace_fields(reject_all(candidate, at), event="Unconsolidatable")

    protected = node(annotations={names.DO_NOT_DISRUPT: "true"})
    view = make_view(node_pool(), protected, node_claim())
    result = eligibility.evaluate_node(
        CandidateCache(view, moment()), protected, METHOD, reject_with_event
    )

    reasons = [verdict.reason for verdict in result.verdicts]
    assert reasons == [Reason.NOT_CONFIGURED, Reason.DO_NOT_DISRUPT]


# manual uncordon


def uncordoned_command(
    name: str = "emptiness-1", uid: str = "uid-node-a", since_s: float = 0.0
) -> Disruption:
    command = disruption(
        name,
        phase=DisruptionPhase.CANCELLED,
        finished_at=at(since_s),
        excluded={"a": NodeExclusion(reason=ExclusionReason.UNCORDONED)},
    )
    (identity,) = command.spec.nodes
    return builders.replace_fields(
        command, spec__nodes=(builders.replace_fields(identity, uid=uid),)
    )


def test_manually_uncordoned_node_has_cooldown() -> None:
    result = blocking_verdict(node(), node_claim(), uncordoned_command(), after_s=899)

    assert (result.reason, result.event) == (Reason.MANUALLY_UNCORDONED, BLOCKED)
    assert "emptiness-1" in result.message
    assert "2024-05-01T12:15:00Z" in result.message
    assert evaluate(node(), node_claim(), uncordoned_command(), after_s=900).candidate is not None


def test_latest_uncordon_sets_cooldown() -> None:
    older = uncordoned_command("emptiness-0", since_s=-3600)

    assert (
        blocking_verdict(node(), node_claim(), older, uncordoned_command()).reason
        is Reason.MANUALLY_UNCORDONED
    )


def test_cooldown_requires_uncordon_of_same_node() -> None:
    unfit = NodeExclusion(
        reason=ExclusionReason.INELIGIBLE, message="node a runs 1 pod: shop/web-1"
    )
    excluded = builders.replace_fields(uncordoned_command(), status__excluded={"a": unfit})

    assert evaluate(node(), node_claim(), excluded).candidate is not None
    assert (
        evaluate(node(), node_claim(), uncordoned_command(uid="uid-of-another")).candidate
        is not None
    )
    unfinished = builders.replace_fields(uncordoned_command(), status__finished_at=None)
    assert evaluate(node(), node_claim(), unfinished).candidate is not None


# --------------------------------------------------------------------------------- one command


def test_other_candidates_wait_for_next_command() -> None:
    pairs = [(node(name), node_claim(f"m-{name}", node_name=name)) for name in "abcd"]
    view = make_view(node_pool(), *(obj for pair in pairs for obj in pair))
    scan = eligibility.scan_nodes(view, METHOD, accept_all, moment())

    proposed = build_proposal(scan, scan.candidates[:3], "old")

    assert proposed.command is not None
    assert [ref.name for ref in proposed.command.nodes] == ["a", "b", "c"]
    assert proposed.eligible == {METHOD: 4}
    assert [verdict.reason for verdict in proposed.verdicts[:3]] == [Reason.EMPTY_FOR_TTL] * 3
    waiting = proposed.verdicts[3]
    assert (waiting.reason, waiting.is_blocking, waiting.subject.name) == (
        Reason.AWAITING_NEXT_COMMAND,
        True,
        "d",
    )
    assert "a, b and 1 more" in waiting.message


def test_no_command_without_candidates() -> None:
    view = make_view(node_pool(), node())
    proposed = build_proposal(eligibility.scan_nodes(view, METHOD, accept_all, moment()), (), "old")

    assert proposed.command is None
    assert proposed.eligible == {METHOD: 0}
    assert [verdict.reason for verdict in proposed.verdicts] == [Reason.NO_NODE_CLAIM]


@pytest.mark.parametrize("other", [{"is_ready": False}, {"is_ready": False, "phase": "Pending"}])
@pytest.mark.parametrize("name", ["web-0", "web-2"])
def test_admitted_pod_does_not_hide_a_blocked_one(name: str, other: dict[str, Any]) -> None:
    admitted = (node(), node_claim(), pdb(), pod(name, **other))

    assert evaluate(*admitted).candidate is not None
    assert evaluate(*admitted, pod("web-1")).verdict.reason is Reason.PDB_BLOCKED


def test_only_a_provisioner_takes_any_value_of_do_not_disrupt_for_true(pool_kind) -> None:
    result = evaluate(node(annotations={names.DO_NOT_DISRUPT: "any"}), node_claim())

    assert (result.candidate is None) == (pool_kind is Origin.PROVISIONER)
