"""Tests that every command reports its saving when prices are known."""

from typing import Any

import pytest

from tests.support.builders import condition, replace_fields
from tests.support.policy.priced_cluster import (
    LARGE,
    SMALL,
    consolidating_pool,
    make_context,
    node,
    pod,
)
from tests.support.policy.rolling_replacement import EACH_METHOD, EXPIRING_POOL, due_node
from unmoor.model.karpenter.node_claim import CLAIM_EMPTY
from unmoor.policy.methods import registry as methods_registry
from unmoor.steps.verdict import Method


def command_saving(*objects: Any, **overrides: Any) -> float | None:
    command = methods_registry.propose(make_context(*objects, **overrides)).command
    assert command is not None
    return command.saving_usd_per_h


def test_emptiness_saves_node_price() -> None:
    empty, node_claim = node("a")
    node_claim = replace_fields(node_claim, status__conditions=(condition(CLAIM_EMPTY),))
    pool = consolidating_pool(consolidation=None, ttlSecondsAfterEmpty=30)
    assert command_saving(pool, empty, node_claim) == pytest.approx(1.6)


@EACH_METHOD
def test_rolling_replacement_saving_is_price_difference(method: Method) -> None:
    assert command_saving(
        EXPIRING_POOL, due_node("a", method), due_node("b", method)
    ) == pytest.approx(3.2)
    assert command_saving(EXPIRING_POOL, due_node("a", method), pod("web-1", "a")) == pytest.approx(
        1.5
    )
    outgrown = (due_node("a", method, of=SMALL), pod("web-1", "a", cpu="3"))
    assert command_saving(EXPIRING_POOL, *outgrown) == pytest.approx(-0.1)


@EACH_METHOD
def test_one_unknown_price_makes_saving_unknown(method: Method) -> None:
    assert (
        command_saving(
            EXPIRING_POOL, due_node("a", method), due_node("b", method, of=SMALL), types=(LARGE,)
        )
        is None
    )
