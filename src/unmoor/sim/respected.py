"""Workload cooldown invariant."""

from __future__ import annotations

from collections.abc import Iterator

from unmoor.model.base import JSON
from unmoor.sim import past
from unmoor.sim import truth as raw
from unmoor.sim.apiserver.storage import WriteRecord
from unmoor.sim.methods import is_cost_driven
from unmoor.sim.past import CommandHistory


class CooldownInvariant:
    """No replacement moves a workload again within its cooldown.

    A workload counts as moved when the server admits the eviction of one of its pods from a
    command's node.
    """

    name = "a-workload-is-moved-once"

    def __init__(self, history: CommandHistory) -> None:
        """Start with no state."""
        self._history = history
        self._truth = history.truth
        self._moved: dict[str, dict[str, float]] = {}
        """By owner UID, then command UID: when the command last evicted one of its pods."""

    def check(self, entry: WriteRecord, writer: str) -> Iterator[str]:
        """Yield a violation for each pod whose workload is still cooling down."""
        del writer
        tolerances = self._history.tolerances
        for node, command in self._history.deletions_by_command(entry):
            if not command["spec"].get("replacements") or not is_cost_driven(command):
                continue
            validated_s = self._history.knowledge_cutoff_s(command) + tolerances.staleness_s
            after_s = validated_s - max(tolerances.cooldown_s - tolerances.skew_s, 0.0)
            for pod in self._history.known_pods(node, command):
                yield from self._check_pod(pod, command, after_s)

    def _check_pod(self, pod: JSON, command: JSON, after_s: float) -> Iterator[str]:
        for command_uid, at_s in self._moved.get(raw.owner_uid(pod), {}).items():
            if command_uid != raw.uid(command) and at_s > after_s:
                yield f"pod {raw.name(pod)} is of a workload that was moved at t={at_s:.0f}s"

    def record(self, entry: WriteRecord, writer: str) -> None:
        """Record an eviction."""
        old, new = entry.old, entry.obj
        if new.get("kind") == "Disruption":
            if entry.type == "DELETED" and not writer:
                self._forget(raw.uid(new))
            return
        if new.get("kind") != "Pod" or not writer or old is None or raw.is_deleting(old):
            return
        command = past.evicting_command(self._truth, old)
        if command is None:
            return
        # A pod that arrived after validation tolerates the cordon; the command could not know.
        if raw.created_at(old) > raw.created_at(command) and not _is_in_moved_status(old, command):
            return
        # A command deletes nothing before validation, so this drain follows a user's deletion.
        if raw.uid(command) not in self._history.validated_at:
            return
        if raw.owner_uid(old):
            by_command = self._moved.setdefault(raw.owner_uid(old), {})
            by_command[raw.uid(command)] = self._truth.time_s()

    def _forget(self, command: str) -> None:
        """A user deleted the Disruption, so unmoor has lost the record too."""
        for moved in self._moved.values():
            moved.pop(command, None)


def _is_in_moved_status(pod: JSON, command: JSON) -> bool:
    """Return whether validation recorded the pod's owner in ``status.moved``."""
    moved = (command.get("status") or {}).get("moved") or ()
    return raw.owner_uid(pod) in {owner["uid"] for owner in moved}
