"""Tests the method order and the revalidation of a running command's nodes."""

import re

from tests.support.builders import (
    condition,
    disruption,
    make_view,
    moment,
    node,
    node_claim,
    node_pool,
)
from tests.support.pool_kinds import BOTH_KINDS
from unmoor.model.karpenter.node_claim import CLAIM_EMPTY, LIFECYCLE_CONDITIONS
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.methods import registry as methods_registry
from unmoor.policy.methods.registry import METHODS
from unmoor.steps.verdict import Method

pytestmark = BOTH_KINDS

EMPTY = node_claim(
    conditions=tuple(condition(kind) for kind in (*LIFECYCLE_CONDITIONS, CLAIM_EMPTY))
)


def test_methods_are_registered_once_in_enum_order() -> None:
    registered = [spec.method for spec in METHODS]

    assert registered == [method for method in Method if method in registered]


def test_method_names_are_valid_object_name_prefixes() -> None:
    assert [method for method in Method if not re.fullmatch("[a-z][a-z-]*[a-z]", method)] == []


def test_first_method_with_command_wins() -> None:
    view = make_view(node(), EMPTY, node_pool(ttl_after_empty_s=30))

    proposal = methods_registry.propose(DisruptionContext(view, moment()))

    assert proposal.command is not None
    assert proposal.command.method is Method.EMPTINESS
    assert proposal.eligible[Method.EMPTINESS] == 1


def test_every_method_reports_when_there_is_no_command() -> None:
    view = make_view(node(), EMPTY, node_pool())

    proposal = methods_registry.propose(DisruptionContext(view, moment()))

    assert proposal.command is None
    assert proposal.eligible == {spec.method: 0 for spec in METHODS}
    assert {verdict.method for verdict in proposal.verdicts} == set(proposal.eligible) - {
        Method.REPAIR  # It has no verdicts for pools that do not use it.
    }


def test_running_command_does_not_block_its_own_nodes() -> None:
    annotated = node(disruption="emptiness-1")
    view = make_view(annotated, EMPTY, node_pool(ttl_after_empty_s=30))

    assert (
        methods_registry.revalidate_nodes(view, disruption(), [annotated], moment())[0].candidate
        is not None
    )
    assert (
        methods_registry.revalidate_nodes(view, disruption("other"), [annotated], moment())[
            0
        ].candidate
        is None
    )
    unknown = methods_registry.revalidate_nodes(
        view, disruption(method="magic"), [annotated], moment()
    )[0]
    assert unknown.candidate is None
    assert "magic" in unknown.verdict.message
