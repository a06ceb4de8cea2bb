"""The fields by which a user enables each disruption method, and the budgets that limit it.

A command whose method is not listed here is a violation.
"""

from collections.abc import Callable, Iterable
from math import inf

import msgspec

from tests.invariants.ground_truth import get_annotations
from unmoor.model import duration, names
from unmoor.model.core.meta import JSON


class MethodContract(msgspec.Struct, frozen=True, kw_only=True):
    """What the invariants expect of a disruption method."""

    is_enabled: Callable[[JSON], bool]
    """Whether a NodePool enables the method."""
    request_annotation: str = ""
    """The annotation by which a node asks for the method, whatever its NodePool says."""
    evicts_pods: bool
    """Whether it may delete a node that has workload pods."""
    budget_reason: str = ""
    """The budget reason; "" means Empty or Underutilized, depending on the node."""
    is_cost_driven: bool = False
    """Whether it must save money and honour the workload cooldown."""
    is_eventual: bool = False
    """Whether a ``terminationGracePeriod`` lets it take protected pods and pass PDBs."""


def command_method(command: JSON) -> str:
    return str(command["spec"].get("method", ""))


def may_evict_pods(command: JSON) -> bool:
    contract = METHODS.get(command_method(command))
    return contract is not None and contract.evicts_pods


def is_cost_driven(command: JSON) -> bool:
    contract = METHODS.get(command_method(command))
    return contract is not None and contract.is_cost_driven


def may_end_wait(command: JSON) -> bool:
    """Return whether the command may evict running work when its node's wait has ended."""
    return is_eventual(command) or command_method(command) == "repair"


def is_eventual(command: JSON) -> bool:
    contract = METHODS.get(command_method(command))
    return contract is not None and contract.is_eventual


def _to_seconds(value: str | int | None) -> float:
    if value is None or value == "Never":
        return inf
    return duration.parse(value) if isinstance(value, str) else value


def get_empty_ttl_s(pool: JSON) -> float:
    if pool["kind"] == "Provisioner":
        return _to_seconds(pool["spec"].get("ttlSecondsAfterEmpty"))
    disruption = pool["spec"]["disruption"]
    is_when_empty = disruption["consolidationPolicy"] == "WhenEmpty"
    return _to_seconds(disruption["consolidateAfter"]) if is_when_empty else inf


def get_lifetime_s(pool: JSON, claim: JSON | None = None) -> float:
    """Return the lifetime of the NodeClaim, or of the pool's new ones."""
    if pool["kind"] == "Provisioner":
        return _to_seconds(pool["spec"].get("ttlSecondsUntilExpired"))
    return _to_seconds((claim or pool["spec"]["template"])["spec"].get("expireAfter"))


def is_in_capacity_block(node: JSON, node_classes: Iterable[JSON]) -> bool:
    """Such a node expires with its block, whatever its lifetime."""
    name = node["metadata"].get("labels", {}).get(names.RESERVATION_ID)
    return any(
        (reservation.get("id"), reservation.get("reservationType")) == (name, names.CAPACITY_BLOCK)
        for node_class in node_classes
        for reservation in node_class.get("status", {}).get("capacityReservations") or ()
    )


def _has_consolidation(node_pool: JSON) -> bool:
    if node_pool["kind"] == "NodePool":
        disruption = node_pool["spec"]["disruption"]
        is_on = disruption["consolidationPolicy"] != "WhenEmpty"
        return bool(is_on and disruption["consolidateAfter"] != "Never")
    return bool((node_pool["spec"].get("consolidation") or {}).get("enabled"))


METHODS: dict[str, MethodContract] = {
    "repair": MethodContract(
        is_enabled=lambda pool: names.REPAIR in get_annotations(pool),
        request_annotation=names.REPLACE,
        evicts_pods=True,
        budget_reason="Unhealthy",
    ),
    "expiration": MethodContract(
        is_enabled=lambda pool: get_lifetime_s(pool) < inf,
        evicts_pods=True,
        budget_reason="Expired",
        is_eventual=True,
    ),
    "drift": MethodContract(
        is_enabled=lambda _pool: True,
        evicts_pods=True,
        budget_reason="Drifted",
        is_eventual=True,
    ),
    "emptiness": MethodContract(
        is_enabled=lambda pool: get_empty_ttl_s(pool) < inf,
        evicts_pods=False,
        budget_reason="Empty",
    ),
    "consolidation": MethodContract(
        is_enabled=_has_consolidation,
        evicts_pods=True,
        is_cost_driven=True,
    ),
}
"""By ``spec.method`` of a Disruption."""
