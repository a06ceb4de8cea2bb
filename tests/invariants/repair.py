"""Invariant: repair takes only a node that is due, one per pool, and none in a wide outage."""

import json
from collections.abc import Iterator
from datetime import datetime
from math import ceil, inf

from tests.invariants.command_history import CommandHistory, WriteInvariant, command_phase
from tests.invariants.ground_truth import (
    GroundTruth,
    created_at,
    get_annotations,
    get_status,
    has_condition,
    is_active,
    is_deleting,
    is_workload,
    name_of,
    pdb_selects,
    pool_name,
    uid_of,
)
from tests.invariants.methods import command_method
from tests.invariants.tally import Check
from unmoor.model import duration, names
from unmoor.model.core.meta import JSON
from unmoor.sim.apiserver.storage import WriteRecord

INITIALIZATION_TIMEOUT_S = 1800.0
STATUS_CHECK_TIMEOUT_S = 300.0
MIN_UNREADY_S = 60.0
STARTING, REQUESTED = "starting", "requested"


class RepairInvariant(WriteInvariant):
    """It is checked when a command is created, and again when it begins to drain."""

    name = "repair-takes-one-unhealthy-node"
    checked_kinds: tuple[str, ...] = ("Disruption",)
    recorded_kinds: tuple[str, ...] = ("Node",)

    def __init__(self, history: CommandHistory) -> None:
        super().__init__(history)
        self._states: dict[str, dict[str, tuple[float, float]]] = {}
        """By node UID and then by state, such as ``Ready=False``: when it last began and ended."""

    def check(self, entry: WriteRecord, writer: str) -> Iterator[str]:
        command = entry.obj
        if not _is_repair(command):
            return
        starts_drain = command_phase(command) == "Deleting" != command_phase(entry.old or {})
        if entry.type != "ADDED" and not starts_drain:
            return
        yield Check.APPLIES
        if len(listed := command["spec"]["nodes"]) != 1:
            yield f"the command repairs {len(listed)} nodes"
        node = self._truth.get("Node", listed[0]["name"])
        if node is None or is_deleting(node) or get_status(command).get("leftOut"):
            return
        pool = self._truth.node_pool_for(node) or {"metadata": {}}
        rules = json.loads(get_annotations(pool).get(names.REPAIR, "[]"))
        if not self._may_seem_due(node, rules):
            yield f"node {name_of(node)} is not due for repair"
        yield from self._check_outage(node, rules)
        staleness_s = self._history.tolerances.staleness_s
        for other in self._truth.all("Disruption"):
            is_rival = _is_repair(other) and is_active(other) and uid_of(other) != uid_of(command)
            if is_rival and pool_name(node) in other["spec"].get("nodePools", ()):
                is_seen = not self._truth.is_unseen_command(other, writer, staleness_s)
                if command_phase(other) == "Deleting" if starts_drain else is_seen:
                    yield f"{name_of(other)} is repairing a node of the same pool"

    def record(self, entry: WriteRecord, _writer: str) -> None:
        node = entry.obj
        current = {f"{c['type']}={c['status']}" for c in get_status(node).get("conditions") or ()}
        if (node["metadata"].get("labels") or {}).get(names.INITIALIZED) != names.TRUE:
            current.add(STARTING)
        if get_annotations(node).get(names.REPLACE) == names.TRUE:
            current.add(REQUESTED)
        if names.STATUS_CHECK_FAILED in get_annotations(node):
            current.add(names.STATUS_CHECK_FAILED)
        states, now_s = self._states.setdefault(uid_of(node), {}), self._truth.time_s()
        for condition in get_status(node).get("conditions") or ():
            # The conditions of a restored node began before its first write.
            if entry.old is None and (since := condition.get("lastTransitionTime")):
                age_s = (self._truth.now() - datetime.fromisoformat(since)).total_seconds()
                states[f"{condition['type']}={condition['status']}"] = (now_s - age_s, inf)
        for state in sorted(current | states.keys()):
            start_s, end_s = states.get(state, (now_s, inf))
            if state not in current:
                states[state] = (start_s, min(end_s, now_s))
            else:
                states[state] = (start_s if end_s == inf else now_s, inf)

    def _check_outage(self, node: JSON, rules: list[JSON]) -> Iterator[str]:
        """Count only the faults that unmoor must have seen, among all nodes that it may count."""
        cutoff_s = self._truth.time_s() - self._history.tolerances.staleness_s
        members = [n for n in self._truth.all("Node") if pool_name(n) == pool_name(node)]
        unhealthy = 0
        for member in (member for member in members if not is_deleting(member)):
            states = self._states.get(uid_of(member), {})
            if states.get(STARTING, (0.0, 0.0))[1] >= cutoff_s:
                continue
            spans = (states.get(f"{rule['type']}={rule['status']}") for rule in rules)
            unhealthy += any(span and span[0] < cutoff_s and span[1] == inf for span in spans)
        if unhealthy > ceil(len(members) / 5) + 1:  # One more, for a node that has just gone.
            yield f"{unhealthy} of the {len(members)} nodes of its pool are unhealthy"

    def _may_seem_due(self, node: JSON, rules: list[JSON]) -> bool:
        """A stale cache may show a state that has ended, and a skewed clock may add to its age."""
        tolerances, now_s = self._history.tolerances, self._truth.time_s()
        age_s = (self._truth.now() - created_at(node)).total_seconds()
        timeouts = {f"{r['type']}={r['status']}": duration.parse(r["for"]) for r in rules}
        timeouts |= {REQUESTED: 0.0, STARTING: INITIALIZATION_TIMEOUT_S}
        timeouts[names.STATUS_CHECK_FAILED] = STATUS_CHECK_TIMEOUT_S
        states = self._states.get(uid_of(node), {})
        is_starting = states.get(STARTING, (0.0, 0.0))[1] == inf
        for state, (start_s, end_s) in states.items():
            if is_starting and state not in {STARTING, REQUESTED}:
                continue  # The conditions of a node that is still starting match no rule.
            length_s = age_s if state == STARTING else now_s - start_s
            is_visible = end_s >= now_s - tolerances.staleness_s
            # The API's timestamps are rounded down to whole seconds.
            if is_visible and length_s + tolerances.skew_s + 1 >= timeouts.get(state, inf):
                return True
        return False


def is_unhealthy_or_requested(truth: GroundTruth, node: JSON) -> bool:
    is_requested = get_annotations(node).get(names.REPLACE) == names.TRUE
    return is_requested or _matches_rule(node, truth.node_pool_for(node))


def is_for_unhealthy_node(command: JSON, node: JSON, pool: JSON | None) -> bool:
    """Return whether the command is a repair, other than ``unmoor replace`` of a healthy node."""
    annotations = get_annotations(node)
    is_down = not has_condition(node, "Ready") or names.STATUS_CHECK_FAILED in annotations
    is_requested = annotations.get(names.REPLACE) == names.TRUE
    return _is_repair(command) and (not is_requested or is_down or _matches_rule(node, pool))


def _matches_rule(node: JSON, pool: JSON | None) -> bool:
    rules = json.loads(get_annotations(pool).get(names.REPAIR, "[]")) if pool else []
    conditions = {(c["type"], c["status"]) for c in get_status(node).get("conditions") or ()}
    return any((rule["type"], rule["status"]) in conditions for rule in rules)


def may_delete_pod(history: CommandHistory, node: JSON, pod: JSON) -> bool:
    """Return whether a repair may delete the pod: it is under a PDB, it has been unready for a
    minute, and no pod on the node is ready that unmoor must have seen so.

    On an unhealthy node, the ``terminationGracePeriod`` also ends the wait for a ready pod, if its
    PDB lacks healthy pods.
    """
    truth, tolerances = history.truth, history.tolerances
    commands = (c for c in history.commands_for_node(node) if uid_of(c) in history.validated_at)
    pdbs = [get_status(pdb) for pdb in truth.all("PodDisruptionBudget") if pdb_selects(pdb, pod)]
    starts = [history.validated_at[uid_of(c)] for c in commands if _is_repair(c)]
    if not (pdbs and starts):
        return False
    draining_s = truth.time_s() - min(starts) + 2 * tolerances.skew_s + 1
    is_overdue = draining_s >= (history.grace_period_s(node) or inf)
    lacks_pods = all(pdb.get("currentHealthy", 0) < pdb.get("expectedPods", 0) for pdb in pdbs)
    if is_overdue and lacks_pods and _matches_rule(node, truth.node_pool_for(node)):
        return True
    if has_condition(pod, "Ready"):
        return False
    wait_s = min(MIN_UNREADY_S, history.grace_period_s(node) or inf)
    running = (p for p in truth.pods_on(name_of(node)) if is_workload(p) and not is_deleting(p))
    return _get_ready_age_s(truth, pod) + tolerances.staleness_s + 1 >= wait_s and not any(
        has_condition(p, "Ready") and _get_ready_age_s(truth, p) > tolerances.staleness_s + 1
        for p in running
    )


def _get_ready_age_s(truth: GroundTruth, pod: JSON) -> float:
    """Return for how long the pod's Ready condition has had its status."""
    for condition in get_status(pod).get("conditions") or ():
        if condition["type"] == "Ready" and (since := condition.get("lastTransitionTime")):
            return (truth.now() - datetime.fromisoformat(since)).total_seconds()
    return inf


def _is_repair(command: JSON) -> bool:
    return command_method(command) == "repair" and not command["spec"].get("observed")
