"""Provisioner limits may be reached but not exceeded; invalid limits allow nothing."""

from typing import Any

import msgspec
import pytest

from unmoor.engine.limits import RemainingLimits, compute_remaining
from unmoor.engine.reasons import Constraint
from unmoor.model import resources
from unmoor.model.karpenter.provisioner import Provisioner
from unmoor.model.karpenter.v1alpha5 import read_pool
from unmoor.model.resources import Quantities

MACHINE = {"cpu": "4", "memory": "16Gi", "pods": "110"}


def remaining_after(limits: Any, **used: str) -> RemainingLimits:
    raw = {"metadata": {"name": "default"}, "spec": {"limits": limits}}
    used_up = {name.replace("_", "-"): value for name, value in used.items()}
    return compute_remaining(
        read_pool(msgspec.convert(raw, Provisioner)), resources.parse_resources(used_up)
    )


def exceeded(remaining: RemainingLimits, capacity: Quantities = MACHINE) -> list[tuple[str, int]]:
    """Return the exceeded limits with their shortfalls; no other constraint may fail."""
    reasons = remaining.check(resources.parse_resources(capacity))
    assert {failure.constraint for failure in reasons} <= {Constraint.LIMITS}
    return [(failure.subject, failure.shortfall) for failure in reasons]


@pytest.mark.parametrize(
    ("used", "expected"),
    [
        pytest.param("15", [], id="below"),
        pytest.param("16", [], id="equal"),
        pytest.param("16001m", [("cpu", 1)], id="above"),
        pytest.param("17", [("cpu", 1000)], id="far above"),
    ],
)
def test_limit_may_be_reached_but_not_exceeded(used: str, expected: Any) -> None:
    """Covers T371."""
    assert exceeded(remaining_after({"resources": {"cpu": "20"}}, cpu=used)) == expected


@pytest.mark.parametrize("limits", [None, {}, {"resources": {}}], ids=["absent", "none", "empty"])
def test_without_limits_everything_is_allowed(limits: Any) -> None:
    remaining = remaining_after(limits, cpu="100000")

    assert (remaining.amounts, remaining.problem, exceeded(remaining)) == ({}, "", [])


def test_limit_applies_only_to_its_resource() -> None:
    remaining = remaining_after(
        {"resources": {"nvidia.com/gpu": 2, "memory": "20Gi"}}, cpu="100000"
    )

    assert exceeded(remaining, {**MACHINE, "nvidia.com/gpu": 2}) == []
    assert exceeded(remaining, {**MACHINE, "nvidia.com/gpu": 3}) == [("nvidia.com/gpu", 1)]
    assert exceeded(remaining, {"nvidia.com/gpu": 4, "memory": "21Gi"}) == [
        ("memory", 2**30),
        ("nvidia.com/gpu", 2),
    ]


def test_zero_limit_allows_only_node_claims_without_the_resource() -> None:
    assert exceeded(remaining_after({"resources": {"cpu": 0}})) == [("cpu", 4000)]
    assert exceeded(remaining_after({"resources": {"nvidia.com/gpu": "0"}})) == []


def test_exceeded_limit_blocks_all_node_claims() -> None:
    remaining = remaining_after({"resources": {"nvidia.com/gpu": 1}}, **{"nvidia.com/gpu": "3"})

    assert remaining.amounts == {"nvidia.com/gpu": -2}
    assert exceeded(remaining) == [("nvidia.com/gpu", 2)]
    assert (
        "is limited to 1 (spec.limits.resources), 3 already in use"
        in remaining.check({})[0].message
    )


def test_failure_names_amounts_and_node_pool() -> None:
    remaining = remaining_after({"resources": {"memory": "20Gi"}}, memory="10Gi")
    (reason,) = remaining.check(resources.parse_resources(MACHINE))

    assert str(reason) == (
        "for memory, provisioner default is limited to 20Gi (spec.limits.resources), 10Gi in "
        "use, this node needs 16Gi"
    )
    assert reason.destination == "default"


@pytest.mark.parametrize(
    ("used", "message"), [("10Gi", "10Gi in use"), ("21Gi", "21Gi already in use")]
)
def test_failure_explains_in_flight_accounting(used: str, message: str) -> None:
    remaining = remaining_after({"resources": {"memory": "20Gi"}}, memory=used)
    with_in_flight = msgspec.structs.replace(remaining, has_in_flight=True)
    (reason,) = with_in_flight.check(resources.parse_resources(MACHINE))

    note = "an unlaunched node counts as its largest possible type"
    assert f"{message} or in flight ({note})" in str(reason)


@pytest.mark.parametrize("value", ["lots", "", "-1", -1, "1e30", "x" * 10_000])
def test_invalid_limits_allow_nothing(value: Any) -> None:
    remaining = remaining_after({"resources": {"cpu": value, "memory": "1Ti"}})
    (reason,) = remaining.check({})

    assert remaining.problem.startswith("provisioner/default: spec.limits.resources.cpu")
    assert (reason.constraint, reason.destination) == (Constraint.NODE_POOL, "default")
    assert reason.message == remaining.problem


def test_huge_limits_do_not_overflow() -> None:
    maximum = str(resources.MAX_AMOUNT - 1)
    remaining = remaining_after({"resources": {"memory": maximum}}, memory=maximum)

    assert remaining.amounts == {"memory": 0}
    assert exceeded(remaining, {"memory": 1}) == [("memory", 1)]
