"""Invariant: a command starts, and begins to drain, only inside its pools' maintenance windows.

It compares local clock readings, and shares no code with the policy's arithmetic on periods.
"""

import json
from collections.abc import Iterator
from datetime import datetime, timedelta
from math import ceil
from zoneinfo import ZoneInfo

from tests.invariants.command_history import CommandHistory, WriteInvariant, command_phase
from tests.invariants.ground_truth import (
    GroundTruth,
    get_annotations,
    get_status,
    is_deleting,
    list_drained,
    starts_partial_drain,
    uid_of,
)
from tests.invariants.methods import METHODS, command_method
from tests.invariants.tally import Check
from unmoor.model import names
from unmoor.model.core.meta import JSON
from unmoor.sim.apiserver.storage import WriteRecord

ALL_REASONS = ("Underutilized", "Empty", "Drifted", "Expired")
"""What a window without reasons names. No window limits repair."""


class WindowInvariant(WriteInvariant):
    """A reason that a window names acts only inside its windows. A started drain may finish."""

    name = "maintenance-windows-hold"
    checked_kinds: tuple[str, ...] = ("Disruption",)

    def check(self, entry: WriteRecord, _writer: str) -> Iterator[str]:
        command = entry.obj
        if command["spec"].get("observed"):
            return
        starts_drain = command_phase(command) == "Deleting" != command_phase(entry.old or {})
        starts_drain = starts_drain or starts_partial_drain(entry)
        if entry.type != "ADDED" and not starts_drain:
            return
        for node in list_live_nodes(self._truth, command):
            pool = self._truth.node_pool_for(node) or {"metadata": {}}
            windows = json.loads(get_annotations(pool).get(names.MAINTENANCE_WINDOWS, "[]"))
            if windows:
                yield Check.APPLIES
            reasons = self._list_reasons(command, node)
            if not any(may_seem_allowed(self._history, windows, reason) for reason in reasons):
                action = "drains" if starts_drain else "takes"
                yield (
                    f"the command {action} node {node['metadata']['name']} outside the windows for "
                    f"{' and '.join(reasons)}"
                )

    def _list_reasons(self, command: JSON, node: JSON) -> tuple[str, ...]:
        """Return the reasons under which unmoor may see the node's removal."""
        if (method := METHODS.get(command_method(command))) and method.budget_reason:
            return (method.budget_reason,)
        has_pods = self._history.known_pods(node, command)
        return ("Underutilized",) if has_pods else ("Empty", "Underutilized")


def list_live_nodes(truth: GroundTruth, command: JSON) -> Iterator[JSON]:
    """Yield the command's nodes, except those that are being deleted anyway."""
    left_out = get_status(command).get("leftOut") or {}
    for listed in list_drained(command):
        node = truth.get("Node", listed["name"])
        if node is not None and uid_of(node) == listed["uid"] and listed["name"] not in left_out:
            claims = truth.node_claims_of(node)
            if not any(map(is_deleting, (node, *claims))):
                yield node


def may_seem_allowed(history: CommandHistory, windows: list[JSON] | JSON, reason: str) -> bool:
    """Allow for a skewed clock, and for the time between a decision and its write."""
    listed = windows if isinstance(windows, list) else [windows]
    naming = [window for window in listed if reason in window.get("reasons", ALL_REASONS)]
    late_s = ceil(history.tolerances.skew_s)
    early_s = ceil(history.tolerances.staleness_s) + late_s
    offsets = (*range(-early_s, late_s, 60), late_s)
    times = [history.truth.now() + timedelta(seconds=offset_s) for offset_s in offsets]
    return not naming or any(is_open(window, at) for window in naming for at in times)


def is_open(window: JSON, at: datetime) -> bool:
    """Evaluate a window whose days have three letters and whose times have four digits."""
    local = at.astimezone(ZoneInfo(window.get("timeZone", "UTC")))
    start, end, clock = window["start"], window["end"], f"{local:%H:%M}"
    if start > end > clock:
        local -= timedelta(days=1)
    elif clock < start or start < end <= clock:
        return False
    return "days" not in window or f"{local:%a}".lower() in window["days"]
