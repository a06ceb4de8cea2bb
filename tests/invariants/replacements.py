"""Invariants for the replacement NodeClaims of disruption commands."""

from collections.abc import Iterator

from tests.invariants.ground_truth import (
    GroundTruth,
    get_annotations,
    get_status,
    is_active,
    is_deleting,
    is_workload,
    name_of,
    uid_of,
)
from tests.invariants.methods import is_cost_driven
from unmoor.model import names
from unmoor.model.core.meta import JSON


def replacement_for(node_claim: JSON) -> str:
    """Return the name of the command that the NodeClaim is a replacement for, or ""."""
    return get_annotations(node_claim).get(names.REPLACEMENT_FOR, "")


def is_replacement(node_claim: JSON) -> bool:
    return bool(replacement_for(node_claim))


def check_replacement_created(
    truth: GroundTruth, node_claim: JSON, writer: str, staleness_s: float
) -> Iterator[str]:
    """Yield a violation if no active command needs this replacement, or if the command has already
    launched it.

    Two cases are excused for as long as a cache may be stale: the command has just ended, or
    another process has just created, recorded and lost the replacement. A create request cannot
    carry a precondition on the Disruption, so no controller could avoid either. The process that
    made the record is never excused, and ``no-machine-waits-for-a-command`` checks that the
    NodeClaim is released or deleted.
    """
    name = replacement_for(node_claim)
    command = truth.get("Disruption", name)
    if truth.time_s() - truth.ended_at.get(name, -staleness_s) < staleness_s:
        return
    if command is None or not is_active(command):
        yield f"command {name} is not active"
        return
    listed = _list_needed(command)
    status = command.get("status") or {}
    if name_of(node_claim) not in listed:
        yield f"command {name} does not list this replacement"
    if status.get("phase") != "Launching":
        yield f"command {name} is {status.get('phase', 'Pending')}"
    if name_of(node_claim) in (status.get("launched") or {}):
        recorder, at_s = truth.recorded_replacements[uid_of(command), name_of(node_claim)]
        if recorder in {"", writer} or truth.time_s() - at_s >= staleness_s:
            yield f"command {name} has already launched this replacement"


def check_replacements_initialized(truth: GroundTruth, command: JSON) -> Iterator[str]:
    """Yield a violation for each of the command's replacements that never initialized."""
    launched = get_status(command).get("launched") or {}
    for name in _list_needed(command):
        if launched.get(name) not in truth.initialized_node_claims:
            yield f"replacement {name} was never initialized"


def _list_needed(command: JSON) -> list[str]:
    """Name the replacements to launch. Only a command that has dropped nodes may skip some."""
    status = get_status(command)
    skipped = status.get("skipped") or () if status.get("leftOut") else ()
    return [spec["name"] for spec in list_replacements(command) if spec["name"] not in skipped]


def list_replacements(command: JSON) -> list[JSON]:
    """Return the planned replacements, and those that the command may have added.

    Consolidation may add none, and other methods as many as they planned, or two.
    """
    planned = command["spec"].get("replacements") or []
    added = (get_status(command).get("added") or {}).get("replacements") or []
    return [*planned, *added[: 0 if is_cost_driven(command) else max(len(planned), 2)]]


def get_moves(command: JSON) -> JSON:
    """Return the pods by their expected target, which adding a replacement changes."""
    return (get_status(command).get("added") or command["spec"]).get("moves") or {}


def is_abandoned(truth: GroundTruth, node_claim: JSON) -> bool:
    """Return whether the NodeClaim is a replacement whose command has ended. Such a NodeClaim may
    be deleted while its instance runs.
    """
    command = truth.get("Disruption", replacement_for(node_claim))
    return is_replacement(node_claim) and (command is None or not is_active(command))


def workload_pods(truth: GroundTruth, node_claim: JSON) -> list[JSON]:
    """Return the non-terminating workload pods on a NodeClaim's node."""
    provider_id = get_status(node_claim).get("providerID", "")
    nodes = truth.nodes_for(provider_id)
    pods = (p for node in nodes for p in truth.pods_on(name_of(node)))
    return [p for p in pods if is_workload(p) and not is_deleting(p)]


def replaced_provider_ids(truth: GroundTruth, node_claim: JSON) -> frozenset[str]:
    """Return the provider IDs of the nodes that this NodeClaim replaces. They do not count against
    the NodePool's limits.
    """
    command = (
        truth.get("Disruption", replacement_for(node_claim)) if is_replacement(node_claim) else None
    )
    uids = {c["uid"] for c in command["spec"].get("nodes") or ()} if command else set()
    nodes = [node for node in truth.all("Node") if uid_of(node) in uids]
    return frozenset(node["spec"].get("providerID", "") for node in nodes)
