"""Disruption budget invariant."""

from __future__ import annotations

import json
import re
from collections import Counter
from collections.abc import Iterator
from math import ceil, inf
from typing import Any

from unmoor.model import names
from unmoor.model.base import JSON
from unmoor.sim import truth as raw
from unmoor.sim.apiserver.storage import WriteRecord
from unmoor.sim.methods import METHODS, command_method
from unmoor.sim.past import CommandHistory

HOUR_S = 3600.0
HOURLY_SCHEDULE = re.compile(r"(\d+) \* \* \* \*")
DURATION_MINUTES = re.compile(r"(\d+)m")


class BudgetInvariant:
    """No command exceeds a Provisioner's disruption budgets.

    Checked against ``unmoor.dev/budgets`` when the Disruption is created. Only hourly schedules are
    supported; any other fails an assertion rather than passing unchecked.
    """

    name = "budgets-of-nodes-hold"

    def __init__(self, history: CommandHistory) -> None:
        """Start with no state."""
        self._history = history
        self._truth = history.truth
        self._disrupting_since: dict[str, float] = {}
        """By UID: since when a node has continuously counted against the budget."""
        self._deleted_nodes: dict[str, tuple[str, float]] = {}
        """By UID: a deleted node's Provisioner and deletion time."""
        self._budget_history: dict[str, list[tuple[float, str]]] = {}
        """By Provisioner name: each version of its budgets and when it was set."""

    def check(self, entry: WriteRecord, writer: str) -> Iterator[str]:
        """Yield a violation for each budget that a new command exceeds."""
        command = entry.obj
        is_new = command.get("kind") == "Disruption" and entry.type == "ADDED"
        if not is_new or command["spec"].get("observed"):
            return
        requested: dict[str, Counter[str]] = {}
        for candidate in command["spec"].get("nodes") or ():
            node = self._truth.get("Node", candidate["name"])
            if node is None or raw.uid(node) != candidate["uid"]:
                continue
            if reason := self._reason(command, node):
                requested.setdefault(_budget_provisioner(node), Counter())[reason] += 1
        for provisioner, counts in sorted(requested.items()):
            yield from self._check_provisioner(provisioner, counts, command, writer)

    def _reason(self, command: JSON, node: JSON) -> str:
        """Return the node's budget reason, or "" if a recent pod change makes it ambiguous."""
        spec = METHODS.get(command_method(command))
        if spec is not None and spec.budget_reason:
            return spec.budget_reason
        if self._history.known_pods(node, command):
            return "Underutilized"
        changed_s = self._truth.pods_changed_at.get(raw.name(node), -inf)
        is_recent = changed_s >= self._truth.time_s() - self._history.tolerances.staleness_s
        return "" if is_recent else "Empty"

    def _check_provisioner(
        self, provisioner: str, requested: Counter[str], command: JSON, writer: str
    ) -> Iterator[str]:
        cutoff_s = self._truth.time_s() - self._history.tolerances.staleness_s
        excluded = {node["uid"] for node in command["spec"]["nodes"]}
        for other in self._truth.all("Disruption"):
            if self._truth.is_unseen_command(other, writer, self._history.tolerances.staleness_s):
                excluded |= {node["uid"] for node in other["spec"].get("nodes") or ()}
        owned = [
            node for node in self._truth.all("Node") if _budget_provisioner(node) == provisioner
        ]
        owned = [node for node in owned if self._truth.is_managed_node(node)]
        recently_deleted = [
            at
            for owner, at in self._deleted_nodes.values()
            if owner == provisioner and at >= cutoff_s
        ]
        disrupting = sum(
            raw.uid(node) not in excluded
            and self._disrupting_since.get(raw.uid(node), cutoff_s) < cutoff_s
            for node in owned
        )
        for reason, count in requested.items():
            allowed = self._max_allowed(provisioner, reason, len(owned) + len(recently_deleted))
            if allowed is not None and count + disrupting > allowed:
                yield (
                    f"it takes {count} nodes of {provisioner} for {reason}, {disrupting} are "
                    f"going, and {allowed} may"
                )

    def _max_allowed(self, provisioner: str, reason: str, node_count: int) -> int | None:
        """Return the highest limit among the budget versions that the process may be using."""
        cutoff_s = self._truth.time_s() - self._history.tolerances.staleness_s
        versions = self._budget_history.get(provisioner, [])
        current = [
            text
            for index, (_, text) in enumerate(versions)
            if index + 1 == len(versions) or versions[index + 1][0] >= cutoff_s
        ]
        limits = [self._allowed_disruptions(text, reason, node_count) for text in current or [""]]
        return None if None in limits else max(limit for limit in limits if limit is not None)

    def _allowed_disruptions(self, text: str, reason: str, node_count: int) -> int | None:
        budgets: list[JSON] = json.loads(text) if text else []
        amounts = [
            _resolve_node_count(budget["nodes"], node_count)
            for budget in budgets
            if reason in budget.get("reasons", (reason,)) and self._is_active(budget)
        ]
        return min(amounts, default=None)

    def _is_active(self, budget: JSON) -> bool:
        """Return whether the budget is active under any tolerated skew and staleness."""
        if "schedule" not in budget:
            return True
        minute, length = (
            HOURLY_SCHEDULE.fullmatch(budget["schedule"]),
            DURATION_MINUTES.fullmatch(budget["duration"]),
        )
        assert minute is not None, "a schedule that this rule cannot read"
        assert length is not None, "a duration that this rule cannot read"
        skew_s = self._history.tolerances.skew_s
        early_s = self._history.tolerances.staleness_s + skew_s
        since_s = (self._truth.now().timestamp() - early_s - 60.0 * int(minute[1])) % HOUR_S
        return since_s + early_s + skew_s <= 60.0 * int(length[1])

    def record(self, entry: WriteRecord, writer: str) -> None:
        """Track budgets and disrupting nodes."""
        del writer
        obj, now_s = entry.obj, self._truth.time_s()
        match obj.get("kind"):
            case "Provisioner":
                self._record_budgets(raw.name(obj), raw.get_annotations(obj).get(names.BUDGETS, ""))
            case "Node" if entry.type == "DELETED":
                self._disrupting_since.pop(raw.uid(obj), None)
                self._deleted_nodes[raw.uid(obj)] = (_budget_provisioner(obj), now_s)
            case "Node":
                self._record_disrupting(obj)
            case "Machine" if raw.is_deleting(obj) or entry.type == "DELETED":
                provider_id = (obj.get("status") or {}).get("providerID", "")
                for node in self._truth.all("Node") if provider_id else ():
                    if node["spec"].get("providerID") == provider_id:
                        self._record_disrupting(node)
            case _:
                pass

    def _record_budgets(self, provisioner: str, text: str) -> None:
        versions = self._budget_history.setdefault(provisioner, [])
        if not versions or versions[-1][1] != text:
            versions.append((self._truth.time_s(), text))

    def _record_disrupting(self, node: JSON) -> None:
        machines = self._truth.machines_for(node["spec"].get("providerID", ""))
        is_deleting = raw.is_deleting(node) or any(raw.is_deleting(machine) for machine in machines)
        if is_deleting or names.DISRUPTION in raw.get_annotations(node) or not _is_node_ready(node):
            self._disrupting_since.setdefault(raw.uid(node), self._truth.time_s())
        else:
            self._disrupting_since.pop(raw.uid(node), None)


def _budget_provisioner(node: JSON) -> str:
    """Return an initialized node's Provisioner; "" for a node that does not count."""
    labels = node["metadata"].get("labels") or {}
    is_initialized = labels.get(names.INITIALIZED) == names.TRUE
    return str(labels.get(names.PROVISIONER_NAME, "")) if is_initialized else ""


def _is_node_ready(node: JSON) -> bool:
    conditions = (node.get("status") or {}).get("conditions") or ()
    return any(
        (condition["type"], condition["status"]) == ("Ready", "True") for condition in conditions
    )


def _resolve_node_count(nodes: Any, total: int) -> int:
    text = str(nodes)
    return ceil(int(text[:-1]) * total / 100) if text.endswith("%") else int(text)
