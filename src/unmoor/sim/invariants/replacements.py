"""Invariants for the replacement Machines of disruption commands."""

from __future__ import annotations

from collections.abc import Iterator

from unmoor.model import names
from unmoor.model.core.meta import JSON
from unmoor.sim.invariants.ground_truth import (
    GroundTruth,
    get_annotations,
    get_status,
    is_active,
    is_deleting,
    is_workload,
    name_of,
    uid_of,
)


def replacement_for(machine: JSON) -> str:
    """Return the name of the command that the Machine is a replacement for, or ""."""
    return get_annotations(machine).get(names.REPLACEMENT_FOR, "")


def is_replacement(machine: JSON) -> bool:
    return bool(replacement_for(machine))


def check_replacement_created(
    truth: GroundTruth, machine: JSON, staleness_s: float
) -> Iterator[str]:
    """Yield a violation if no active command needs this replacement, or if the command has already
    launched it.

    A command that has only just ended is excused, because the Machine's creator may not know that
    yet.
    """
    name = replacement_for(machine)
    command = truth.get("Disruption", name)
    if truth.time_s() - truth.ended_at.get(name, -staleness_s) < staleness_s:
        return
    if command is None or not is_active(command):
        yield f"command {name} is not active"
        return
    listed = [replacement["name"] for replacement in command["spec"].get("replacements") or ()]
    status = command.get("status") or {}
    if name_of(machine) not in listed:
        yield f"command {name} does not list this replacement"
    if status.get("phase") != "Launching":
        yield f"command {name} is {status.get('phase', 'Pending')}"
    if name_of(machine) in (status.get("launched") or {}):
        yield f"command {name} has already launched this replacement"


def check_replacements_initialized(truth: GroundTruth, command: JSON) -> Iterator[str]:
    """Yield a violation for each of the command's replacements that never initialized."""
    launched = get_status(command).get("launched") or {}
    for replacement in command["spec"].get("replacements") or ():
        if launched.get(replacement["name"]) not in truth.initialized_machines:
            yield f"replacement {replacement['name']} was never initialized"


def is_abandoned(truth: GroundTruth, machine: JSON) -> bool:
    """Return whether the Machine is a replacement whose command has ended. Such a Machine may be
    deleted while its instance runs.
    """
    command = truth.get("Disruption", replacement_for(machine))
    return is_replacement(machine) and (command is None or not is_active(command))


def workload_pods(truth: GroundTruth, machine: JSON) -> list[JSON]:
    """Return the non-terminating workload pods on a Machine's node."""
    provider_id = get_status(machine).get("providerID", "")
    nodes = truth.nodes_for(provider_id)
    pods = (p for node in nodes for p in truth.pods_on(name_of(node)))
    return [p for p in pods if is_workload(p) and not is_deleting(p)]


def replaced_provider_ids(truth: GroundTruth, machine: JSON) -> frozenset[str]:
    """Return the provider IDs of the nodes that this Machine replaces. They do not count against
    the Provisioner's limits (R41).
    """
    command = truth.get("Disruption", replacement_for(machine)) if is_replacement(machine) else None
    uids = {c["uid"] for c in command["spec"].get("nodes") or ()} if command else set()
    nodes = [node for node in truth.all("Node") if uid_of(node) in uids]
    return frozenset(node["spec"].get("providerID", "") for node in nodes)
