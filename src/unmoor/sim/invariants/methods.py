"""An independent specification of when each disruption method may, and must, remove a node.

It deliberately restates the rules on raw objects instead of using the policy's code. A command
whose method is not listed here is a violation.
"""

from __future__ import annotations

from collections.abc import Callable
from datetime import timedelta
from typing import cast

import msgspec

from unmoor.model import names
from unmoor.model.core.meta import JSON
from unmoor.sim.invariants.ground_truth import (
    GroundTruth,
    created_at,
    deleted_at,
    get_annotations,
    is_deleting,
    is_workload,
    name_of,
)

EMPTY_REMOVAL_SLACK_S = 120.0
"""An empty node must be gone this long after its TTL."""
STUCK_S = 60.0
"""A terminating pod occupies its node until this long after its grace period."""


class MethodContract(msgspec.Struct, frozen=True, kw_only=True):
    """What the invariants expect of a disruption method."""

    is_enabled: Callable[[JSON], bool]
    """Whether a NodePool enables the method."""
    request_annotation: str = ""
    """The annotation by which a node asks for the method, whatever its NodePool says."""
    evicts_pods: bool
    """Whether it may delete a node that has workload pods."""
    overdue_reason: Callable[[GroundTruth, JSON, JSON], str]
    """Returns why a node should be gone by now, or "".

    It is not called for starting, terminating or protected nodes.
    """
    budget_reason: str = ""
    """The budget reason; "" means Empty or Underutilized, depending on the node."""
    is_cost_driven: bool = False
    """Whether it must save money and honour the workload cooldown."""
    is_eventual: bool = False
    """Whether it takes a node that never initialized, and, if the NodeClaim has a
    ``terminationGracePeriod``, a node with protected pods or exhausted PDBs.
    """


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


# Emptiness.


def parse_seconds(text: str) -> int | None:
    """Parse a duration in the forms that the scenarios and the defaults of v1 use."""
    return None if text == "Never" else int(text[:-1]) * {"s": 1, "h": 3600}[text[-1]]


def _get_empty_ttl_s(pool: JSON) -> int | None:
    if pool["kind"] == "Provisioner":
        return cast("int | None", pool["spec"].get("ttlSecondsAfterEmpty"))
    disruption = pool["spec"]["disruption"]
    is_when_empty = disruption["consolidationPolicy"] == "WhenEmpty"
    return parse_seconds(disruption["consolidateAfter"]) if is_when_empty else None


def _has_ttl(node_pool: JSON) -> bool:
    return _get_empty_ttl_s(node_pool) is not None


def _emptiness_overdue(truth: GroundTruth, node: JSON, node_pool: JSON) -> str:
    ttl_s = _get_empty_ttl_s(node_pool) or 0
    if any(_occupies_node(truth, pod) for pod in truth.pods_on(name_of(node))):
        return ""
    # Measured from the later of the node's creation and its last pod change.
    age_s = (truth.now() - created_at(node)).total_seconds()
    empty_s = truth.time_s() - truth.pods_changed_at.get(name_of(node), 0.0)
    is_late = min(age_s, empty_s) > ttl_s + EMPTY_REMOVAL_SLACK_S
    return f"it has been empty for longer than {ttl_s} s" if is_late else ""


def _occupies_node(truth: GroundTruth, pod: JSON) -> bool:
    if not is_workload(pod):
        return False
    if not is_deleting(pod):
        return True
    return truth.now() < deleted_at(pod) + timedelta(seconds=STUCK_S)


# Consolidation. Savings are tested in tests/engine and tests/policy.


def _has_consolidation(node_pool: JSON) -> bool:
    if node_pool["kind"] == "NodePool":
        disruption = node_pool["spec"]["disruption"]
        is_on = disruption["consolidationPolicy"] != "WhenEmpty"
        return bool(is_on and disruption["consolidateAfter"] != "Never")
    return bool((node_pool["spec"].get("consolidation") or {}).get("enabled"))


def _never_overdue(_truth: GroundTruth, _node: JSON, _node_pool: JSON) -> str:
    return ""


# Expiration. Only empty nodes can be overdue; others take as long as their drains need.


def _has_lifetime(node_pool: JSON) -> bool:
    if node_pool["kind"] == "NodePool":
        return bool(node_pool["spec"]["template"]["spec"]["expireAfter"] != "Never")
    return node_pool["spec"].get("ttlSecondsUntilExpired") is not None


def _expiration_overdue(truth: GroundTruth, node: JSON, node_pool: JSON) -> str:
    ttl_s = node_pool["spec"].get("ttlSecondsUntilExpired")
    if node_pool["kind"] == "NodePool":  # Each NodeClaim has its own lifetime.
        claim = truth.node_claims_for(node["spec"]["providerID"])[0]
        ttl_s = parse_seconds(claim["spec"]["expireAfter"])
    if ttl_s is None or any(_occupies_node(truth, pod) for pod in truth.pods_on(name_of(node))):
        return ""
    age_s = (truth.now() - created_at(node)).total_seconds()
    empty_s = truth.time_s() - truth.pods_changed_at.get(name_of(node), 0.0)
    is_late = min(age_s - ttl_s, empty_s) > EMPTY_REMOVAL_SLACK_S
    return f"it is empty and older than {ttl_s} s" if is_late else ""


# Drift. It is enabled unless its feature gate is off. Its detection is tested in
# tests/policy.


def _may_drift(_node_pool: JSON) -> bool:
    return True


def _has_repair_rules(node_pool: JSON) -> bool:
    return names.REPAIR in get_annotations(node_pool)


METHODS: dict[str, MethodContract] = {
    "repair": MethodContract(
        is_enabled=_has_repair_rules,
        request_annotation=names.REPLACE,
        evicts_pods=True,
        overdue_reason=_never_overdue,
        budget_reason="Unhealthy",
    ),
    "expiration": MethodContract(
        is_enabled=_has_lifetime,
        evicts_pods=True,
        overdue_reason=_expiration_overdue,
        budget_reason="Expired",
        is_eventual=True,
    ),
    "drift": MethodContract(
        is_enabled=_may_drift,
        evicts_pods=True,
        overdue_reason=_never_overdue,
        budget_reason="Drifted",
        is_eventual=True,
    ),
    "emptiness": MethodContract(
        is_enabled=_has_ttl,
        evicts_pods=False,
        overdue_reason=_emptiness_overdue,
        budget_reason="Empty",
    ),
    "consolidation": MethodContract(
        is_enabled=_has_consolidation,
        evicts_pods=True,
        overdue_reason=_never_overdue,
        is_cost_driven=True,
    ),
}
"""By ``spec.method`` of a Disruption."""
