"""Liveness properties: what must eventually hold once faults and user actions stop.

Each property yields what has not converged yet. Cases that only a user can resolve are exempt, and
each exemption is stated. The checks share no code with the policy that they check.
"""

from __future__ import annotations

from collections.abc import Iterator

from unmoor.model.base import JSON
from unmoor.sim import past
from unmoor.sim import truth as raw
from unmoor.sim.past import CommandHistory
from unmoor.sim.truth import GroundTruth


def find_partial_commands(history: CommandHistory) -> Iterator[tuple[str, JSON]]:
    """Yield (message, command) for each command that was only partly carried out.

    After success, all its nodes are gone except those it left out. After cancellation before
    validation, it has deleted no node and has no replacement in flight.
    """
    truth = history.truth
    nodes = {raw.uid(node): node for node in truth.all("Node")}
    for command in truth.all("Disruption"):
        phase = past.command_phase(command)
        status = command.get("status") or {}
        left_out = status.get("leftOut") or {}
        candidates = [
            candidate
            for candidate in command["spec"].get("nodes") or ()
            if candidate["name"] not in left_out
        ]
        for candidate in candidates if phase == "Succeeded" else ():
            node = nodes.get(candidate["uid"])
            if node is not None and not raw.is_deleting(node):
                yield f"it has succeeded, and node {candidate['name']} is there", command
        was_validated = raw.uid(command) in history.validated_at
        for candidate in () if was_validated else command["spec"].get("nodes") or ():
            if history.deleted_for.get(candidate["uid"]) == raw.uid(command):
                yield (
                    f"it was never past its last look, and has deleted {candidate['name']}",
                    command,
                )
        if phase == "Cancelled" and not was_validated:
            for replacement in _in_flight_replacements(truth, command):
                yield f"it was cancelled, and {replacement} still comes", command


def _in_flight_replacements(truth: GroundTruth, command: JSON) -> Iterator[str]:
    """Yield the command's Machines that were never initialized."""
    replacement_names = {
        replacement["name"] for replacement in command["spec"].get("replacements") or ()
    }
    for machine in truth.all("Machine"):
        is_replacement = (
            raw.name(machine) in replacement_names and raw.uid(machine) in truth.created_machines
        )
        if is_replacement and raw.uid(machine) not in truth.initialized_machines:
            yield raw.name(machine)
