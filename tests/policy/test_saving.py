"""Every command says what it changes on the bill, where the prices are known."""

from typing import Any

import pytest

from tests.builders import changed, condition
from tests.policy.test_graceful import BOTH, OWNER, due
from tests.policy.underused import LARGE, SMALL, consolidated, look, node, pod
from unmoor.model.machine import MACHINE_EMPTY
from unmoor.policy import methods
from unmoor.policy.verdict import Method


def saving(*objects: Any, **given: Any) -> float | None:
    command = methods.propose(look(*objects, **given)).command
    assert command is not None
    return command.saving_usd_per_h


def test_emptiness_saves_the_price_of_its_nodes() -> None:
    empty, machine = node("a")
    machine = changed(machine, status__conditions=(condition(MACHINE_EMPTY),))
    owner = consolidated(consolidation=None, ttlSecondsAfterEmpty=30)
    assert saving(owner, empty, machine) == pytest.approx(1.6)


@BOTH
def test_a_roll_saves_or_costs_the_difference(of: Method) -> None:
    assert saving(OWNER, due("a", of), due("b", of)) == pytest.approx(3.2)
    assert saving(OWNER, due("a", of), pod("web-1", "a")) == pytest.approx(1.5)
    outgrown = (due("a", of, of=SMALL), pod("web-1", "a", cpu="3"))
    assert saving(OWNER, *outgrown) == pytest.approx(-0.1)


@BOTH
def test_one_unknown_price_leaves_it_unknown(of: Method) -> None:
    assert saving(OWNER, due("a", of), due("b", of, of=SMALL), types=(LARGE,)) is None
