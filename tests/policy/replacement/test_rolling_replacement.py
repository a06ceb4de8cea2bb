"""Tests the order, replacements and verdicts of expiration and drift."""

import pytest

from tests.support.builders import pdb, replace_fields, with_budgets
from tests.support.engine.states import instance_type
from tests.support.policy.backoff import cancelled_command
from tests.support.policy.priced_cluster import (
    consolidating_pool,
    disrupted_nodes,
    get_verdict,
    make_context,
    node,
    pod,
    replacement_types,
)
from tests.support.policy.rolling_replacement import (
    EACH_METHOD,
    EXPIRING_POOL,
    PROPOSE,
    due_node,
    propose,
)
from tests.support.pool_kinds import BOTH_KINDS
from unmoor.model import names
from unmoor.model.config.settings import Settings
from unmoor.policy.command_reasons import format_reason
from unmoor.policy.methods import expiration
from unmoor.policy.methods import registry as methods_registry
from unmoor.policy.types import MAX_COMMAND_NODES
from unmoor.steps.verdict import Method, Reason

pytestmark = BOTH_KINDS

THREE_CPU = instance_type("three", cpu=3, memory_gib=8, pods=100, price=0.1)


# T060
@EACH_METHOD
def test_empty_node_is_deleted(method: Method) -> None:
    """Covers T046, T060."""
    proposal = propose(method, due_node("a", method))

    assert disrupted_nodes(proposal) == ["a"]
    assert proposal.command is not None
    assert proposal.command.action == f"{method}/delete"
    assert proposal.eligible == {method: 1}


# T061
@EACH_METHOD
def test_hundred_empty_nodes_are_deleted_together(method: Method) -> None:
    """Covers T047, T061."""
    proposal = propose(method, *(due_node(f"n{i:03}", method) for i in range(100)))

    assert len(disrupted_nodes(proposal)) == 100 <= MAX_COMMAND_NODES


@EACH_METHOD
def test_empty_nodes_go_before_older_non_empty_node(method: Method) -> None:
    proposal = propose(
        method, due_node("a", method, -3600), pod("web-1", "a"), due_node("b", method)
    )

    assert disrupted_nodes(proposal) == ["b"]
    assert get_verdict(proposal, "a").reason is Reason.AWAITING_NEXT_COMMAND


# T045
# T057
# T059
@EACH_METHOD
def test_node_without_condition_is_not_disrupted(method: Method) -> None:
    """Covers T044, T045, T057, T059."""
    for objects in (node("a"), due_node("a", method, status="False")):
        proposal = propose(method, objects)
        assert proposal.command is None
        assert get_verdict(proposal, "a").reason in {Reason.NOT_DRIFTED, Reason.NOT_EXPIRED}


# T063
@EACH_METHOD
def test_node_with_pod_is_replaced(method: Method) -> None:
    """Covers T048, T063."""
    proposal = propose(method, due_node("a", method), pod("web-1", "a"))

    assert disrupted_nodes(proposal) == ["a"]
    assert len(replacement_types(proposal)) == 1
    assert proposal.command is not None
    assert proposal.command.action == f"{method}/replace"
    assert proposal.command.reason.endswith("launching 1 replacement, then evicting 1 pod")
    assert get_verdict(proposal, "a").is_blocking is False


# T065
@EACH_METHOD
def test_multiple_replacements_are_launched_if_needed(method: Method) -> None:
    """Covers T049, T065."""
    pods = [pod(f"web-{i}", "a", cpu="2") for i in range(3)]
    proposal = propose(method, due_node("a", method), *pods, types=(THREE_CPU,))

    assert replacement_types(proposal) == [("three",)] * 3


@EACH_METHOD
def test_no_replacement_if_pods_fit_elsewhere(method: Method) -> None:
    proposal = propose(method, due_node("a", method), pod("web-1", "a"), node("b"))

    assert proposal.command is not None
    assert proposal.command.action == f"{method}/delete"
    assert proposal.command.reason.endswith("evicting 1 pod to existing nodes")


# T058
@EACH_METHOD
def test_node_with_unschedulable_pod_is_skipped(pool_kind, method: Method) -> None:
    """Covers T043, T058."""
    objects = (
        due_node("a", method, -120),
        pod("web-1", "a", cpu="150"),
        due_node("b", method),
        pod("web-2", "b"),
    )
    proposal = propose(method, *objects)

    assert disrupted_nodes(proposal) == ["b"]
    verdict = get_verdict(proposal, "a")
    assert (verdict.reason, verdict.event) == (Reason.PODS_UNSCHEDULABLE, "DeprovisioningBlocked")
    assert "pod shop/web-1" in verdict.message
    assert [ref.kind for ref in verdict.also_publish_on] == [pool_kind.terms.claim_kind]


# T062
@EACH_METHOD
def test_oldest_condition_goes_first(method: Method) -> None:
    """Covers T050, T062."""
    objects = (due_node("a", method), pod("web-1", "a", cpu="30"), due_node("b", method, -3660))
    proposal = propose(method, *objects, pod("web-2", "b", cpu="30"))

    assert disrupted_nodes(proposal) == ["b"]
    assert get_verdict(proposal, "a").reason is Reason.AWAITING_NEXT_COMMAND


@EACH_METHOD
def test_replacement_price_is_ignored(method: Method) -> None:
    expensive = instance_type("dear", cpu=32, memory_gib=128, pods=100, price=99.0)

    assert replacement_types(
        propose(method, due_node("a", method), pod("web-1", "a"), types=(expensive,))
    ) == [("dear",)]


@EACH_METHOD
def test_spot_node_is_replaced(method: Method) -> None:
    assert disrupted_nodes(
        propose(method, due_node("a", method, kind=names.SPOT), pod("web-1", "a"))
    ) == ["a"]


@EACH_METHOD
def test_pdb_and_do_not_evict_block_node(method: Method) -> None:
    held = pdb("held", namespace="shop", allowed=0, selector={"app": "web"})
    protected = pod("web-1", "a", annotations={names.DO_NOT_EVICT: "true"})
    for objects, reason in (
        ((pod("web-1", "a"), held), Reason.PDB_BLOCKED),
        ((protected,), Reason.DO_NOT_EVICT),
    ):
        proposal = propose(method, due_node("a", method), *objects)
        assert proposal.command is None
        verdict = get_verdict(proposal, "a")
        assert (verdict.reason, verdict.event) == (reason, "DeprovisioningBlocked")  # R10


@EACH_METHOD
@pytest.mark.parametrize(("expected_pods", "launches"), [(1, 0), (2, 1)])
def test_a_due_node_takes_pods_only_if_its_pdb_keeps_it_for_good(
    method: Method, expected_pods: int, launches: int
) -> None:
    held = replace_fields(pdb("held"), status__expected_pods=expected_pods)
    nodes = due_node("a", method), due_node("kept", method)
    movable = pod("api-1", "a", labels={"app": "api"})

    proposal = propose(method, *nodes, movable, pod("web-1", "kept"), held)

    assert disrupted_nodes(proposal) == ["a"]
    assert len(replacement_types(proposal)) == launches


@EACH_METHOD
def test_do_not_consolidate_is_ignored(method: Method) -> None:
    """Covers R16."""
    annotated = due_node("a", method, annotations={names.DO_NOT_CONSOLIDATE: "true"})

    assert disrupted_nodes(propose(method, annotated)) == ["a"]


@EACH_METHOD
def test_node_annotated_by_other_controller_is_skipped(method: Method) -> None:
    """Covers R14."""
    foreign = due_node("a", method, annotations={names.VOLUNTARY_DISRUPTION: "rebooting"})
    proposal = propose(method, foreign)

    assert proposal.command is None
    verdict = get_verdict(proposal, "a")
    assert (verdict.reason, verdict.event) == (Reason.OTHER_CONTROLLER, "DeprovisioningBlocked")
    assert '"rebooting"' in verdict.message
    for value in ("expired", "drifted"):
        annotated = due_node("a", method, annotations={names.VOLUNTARY_DISRUPTION: value})
        assert disrupted_nodes(propose(method, annotated)) == ["a"]


@EACH_METHOD
def test_budget_applies_by_reason(method: Method) -> None:
    reason = {Method.EXPIRATION: "Expired", Method.DRIFT: "Drifted"}[method]
    for budget_reason, count in ((reason, 1), ("Empty", 3)):
        pool = with_budgets(EXPIRING_POOL, {"nodes": "1", "reasons": [budget_reason]}, "100%")
        objects = [due_node(name, method) for name in "abc"]
        assert len(disrupted_nodes(PROPOSE[method](make_context(pool, *objects)))) == count


@EACH_METHOD
def test_unremovable_node_consumes_no_budget(method: Method) -> None:
    """Otherwise a rollout would stop at the first node with unschedulable pods."""
    pool = with_budgets(EXPIRING_POOL, "1")
    stuck = (due_node("a", method, -120), pod("web-1", "a", cpu="150"))
    objects = (*stuck, due_node("b", method), pod("web-2", "b"))

    assert disrupted_nodes(PROPOSE[method](make_context(pool, *objects))) == ["b"]


@EACH_METHOD
def test_non_empty_node_is_blocked_while_instance_types_are_unknown(method: Method) -> None:
    ctx = make_context(EXPIRING_POOL, due_node("a", method), pod("web-1", "a"))
    ctx.view._observations.clear()
    proposal = PROPOSE[method](ctx)

    assert proposal.command is None
    assert get_verdict(proposal, "a").reason is Reason.TYPES_UNKNOWN


def test_unconfigured_expiration_does_nothing() -> None:
    proposal = expiration.propose(
        make_context(consolidating_pool(), due_node("a", Method.EXPIRATION))
    )

    assert proposal.command is None
    assert get_verdict(proposal, "a").reason is Reason.NOT_CONFIGURED  # R6


def test_disabled_feature_gate_stops_drift() -> None:
    """Covers T042."""
    disabled = Settings(drift_enabled=False)
    proposal = propose(Method.DRIFT, due_node("a", Method.DRIFT), settings=disabled)

    assert proposal.command is None
    assert get_verdict(proposal, "a").reason is Reason.NOT_CONFIGURED


def test_drift_reason_shows_old_and_new_value() -> None:
    proposal = propose(Method.DRIFT, due_node("a", Method.DRIFT), pod("web-1", "a"))

    assert proposal.command is not None
    assert proposal.command.reason.startswith("AMIDrift: image ami-1 -> ami-2; ")
    message = get_verdict(proposal, "a").message
    assert message == "node a has drifted, AMIDrift: image ami-1 -> ami-2"


@pytest.mark.parametrize(("max_ratio", "count"), [(1.0, 2), (0.5, 2), (0.49, 0)])
def test_drift_ratio_limit(pool_kind, max_ratio: float, count: int) -> None:
    settings = Settings(max_drifted_ratio=max_ratio)
    objects = [due_node(name, Method.DRIFT) for name in "ab"] + [node(name) for name in "cd"]
    proposal = propose(Method.DRIFT, *objects, settings=settings)

    assert len(disrupted_nodes(proposal)) == count
    if not count:
        verdict = get_verdict(proposal, "a")
        assert verdict.reason is Reason.TOO_MANY_DRIFTED
        claims, pool = f"{pool_kind.terms.claim_noun}s", f"{pool_kind.terms.noun} default"
        assert f"2 of the 4 {claims} of {pool} have drifted" in verdict.message


def test_method_order_is_repair_expiration_drift_emptiness() -> None:
    order = [spec.method for spec in methods_registry.METHODS]

    assert order[:4] == [Method.REPAIR, Method.EXPIRATION, Method.DRIFT, Method.EMPTINESS]
    both = make_context(
        EXPIRING_POOL, due_node("a", Method.DRIFT), due_node("b", Method.EXPIRATION)
    )
    command = methods_registry.propose(both).command
    assert command is not None
    assert command.method is Method.EXPIRATION


@EACH_METHOD
def test_node_in_validation_backoff_does_not_block_others(method: Method) -> None:
    """Otherwise every pass would select it first and then cancel it."""
    both = [
        due_node("a", method, -3600),
        pod("web-1", "a"),
        due_node("b", method),
        pod("api-1", "b"),
    ]
    assert disrupted_nodes(propose(method, *both)) == ["a"]

    before = cancelled_command("a", method=str(method))
    proposal = propose(method, *both, before, after_s=1)

    assert disrupted_nodes(proposal) == ["b"]
    verdict = get_verdict(proposal, "a")
    assert (verdict.reason, verdict.event) == (Reason.VALIDATION_BACKOFF, "DeprovisioningBlocked")
    assert disrupted_nodes(propose(method, *both, before, after_s=60)) == ["a"]


def test_command_reason_keeps_the_stored_format() -> None:
    """Covers R54."""
    reason = format_reason("AMIDrift: ami-1 -> ami-2", "evicting 1 pod")

    assert reason == "AMIDrift: ami-1 -> ami-2; evicting 1 pod"
