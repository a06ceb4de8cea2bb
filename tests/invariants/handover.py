"""Invariants for running beside Karpenter. They share no code with the policy that they check."""

from collections.abc import Iterator
from itertools import pairwise
from math import inf

from tests.invariants import repair, replacements, rollout_deadlines, surge
from tests.invariants.audit import AuditedWrite, AuditLog
from tests.invariants.command_history import command_node_uids
from tests.invariants.drain_deadlines import is_deadline_near
from tests.invariants.ground_truth import (
    GroundTruth,
    InvariantTolerances,
    get_status,
    is_adopted,
    is_observed,
    list_drained,
    list_marks,
    name_of,
    pool_name,
)
from tests.invariants.safety import (
    InvariantChecker,
    SafetyCheck,
    check_commands_allow_removal,
    records_alert_status,
)
from tests.invariants.tally import Check
from unmoor.model import names, usage_record
from unmoor.model.core.meta import JSON
from unmoor.sim.apiserver.storage import WriteRecord

OBSERVER = "unmoor-observer"
"""The process that runs with ``--observe``."""
OBSERVER_TIMEOUT_S = 600.0
LEASE_READ_INTERVAL_S = 60.0
ONLY_ADOPTED = "only-adopted-pools-are-disrupted"
OBSERVER_CHANGES_NOTHING = "an-observer-changes-nothing"
OBSERVED_COMMANDS_STAY = "observed-commands-are-left-alone"
DRAINED_FIRST = "a-claim-is-deleted-after-its-drain"


class BesideInvariantChecker(InvariantChecker):
    """Checks the usual invariants, and those of the handover and the observer."""

    def __init__(
        self, truth: GroundTruth, audit_log: AuditLog, tolerances: InvariantTolerances
    ) -> None:
        super().__init__(truth, audit_log, tolerances)
        truth.tally.declare((OBSERVER_CHANGES_NOTHING, *_CHECKS))

    def _check_write(self, write: AuditedWrite, entry: WriteRecord) -> None:
        if write.writer == OBSERVER:
            self._run_check(OBSERVER_CHANGES_NOTHING, _check_observer, write, entry)
            return
        super()._check_write(write, entry)
        for name, check in _CHECKS.items():
            self._run_check(name, check, write, entry)


def _check_observer(
    _checker: InvariantChecker, _write: AuditedWrite, entry: WriteRecord
) -> Iterator[str]:
    """An observer writes only events, its own Lease, the daily record and observed commands."""
    obj = entry.old or entry.obj
    yield Check.APPLIES
    own = {("Lease", names.OBSERVER_LEASE), ("ConfigMap", usage_record.CONFIG_MAP_NAME)}
    if not ((obj["kind"], name_of(obj)) in own or obj["kind"] == "Event" or is_observed(obj)):
        yield "the process only observes"


def _check_observed_command(
    checker: InvariantChecker, _write: AuditedWrite, entry: WriteRecord
) -> Iterator[str]:
    """An acting process does not change a command that the observer still proposes.

    It may end one whose nodes it has taken itself, or whose observer has been gone for a while.
    """
    if entry.obj["kind"] != "Disruption":
        return
    command = entry.old or entry.obj
    proposed = [
        other
        for other in (command, *checker.truth.all("Disruption"))
        if names.OBSERVER in other["metadata"].get("labels", ())
        and not get_status(other).get("finishedAt")
    ]
    if proposed:
        yield Check.APPLIES
    if command in proposed and not _is_observer_gone(checker):
        truth = checker.truth
        known = (*truth.all("Disruption"), *truth.commands_since(checker.tolerances.staleness_s))
        taken = {uid for own in known if not is_observed(own) for uid in command_node_uids(own)}
        if taken.isdisjoint(command_node_uids(command)):
            yield "the command belongs to the observer"


def _is_observer_gone(checker: InvariantChecker) -> bool:
    """A controller reads the observer's Lease only once a minute, so it may miss a return."""
    now_s, tolerances = checker.truth.time_s(), checker.tolerances
    read_s = now_s - LEASE_READ_INTERVAL_S - tolerances.staleness_s
    # The Lease's time comes from one wrong clock before a slow request, and another one reads it.
    limit_s = OBSERVER_TIMEOUT_S - 2 * tolerances.skew_s - tolerances.watch_lag_s
    gaps = pairwise((*checker.truth.observer_renewals, now_s))
    return any(end_s >= read_s and end_s - start_s >= limit_s for start_s, end_s in gaps)


def _check_adopted(
    checker: InvariantChecker, write: AuditedWrite, entry: WriteRecord
) -> Iterator[str]:
    """Nodes are selected, marked, drained, replaced and deleted only in adopted pools."""
    truth = checker.truth
    if surge.is_for_held_drain(truth, entry):
        return
    cutoff_s = truth.time_s() - checker.tolerances.staleness_s
    for name in sorted(set(map(pool_name, filter(None, _list_disrupted(checker, write, entry))))):
        yield Check.APPLIES
        if (
            not is_adopted(truth.get("NodePool", name))
            and truth.released_at.get(name, -inf) <= cutoff_s
        ):
            yield f"nodepool {name} is not adopted"


def _list_disrupted(
    checker: InvariantChecker, write: AuditedWrite, entry: WriteRecord
) -> Iterator[JSON | None]:
    """Yield the nodes and NodeClaims whose disruption the write advances. An undo has none."""
    truth, obj = checker.truth, entry.obj
    match obj["kind"], entry.old:
        case "Disruption", None:
            yield from (truth.get("Node", node["name"]) for node in list_drained(obj))
        case "NodeClaim", None:
            yield obj
        case "NodeClaim", _:
            yield from (node for node, _ in checker.history.deletions_by_command(entry))
        case "Node", dict(old) if set(list_marks(obj)).difference(list_marks(old)):
            yield obj
        case "Pod", dict(old) if not surge.is_released(old):
            if write.call.verb != "patch" or (
                surge.is_release(entry) and not surge.has_target(entry)
            ):
                yield truth.get("Node", old["spec"].get("nodeName", ""))
        case _:
            pass


def _check_drained_first(
    checker: InvariantChecker, _write: AuditedWrite, entry: WriteRecord
) -> Iterator[str]:
    """A drain starts once the replacements are up, and the NodeClaim is deleted after it.

    A forced drain and a repair delete the claim earlier, so that Karpenter deletes a pod for them.
    """
    history = checker.history
    for node, _ in history.drains_by_command(entry):
        yield from check_commands_allow_removal(checker, node)
    for node, command in history.deletions_by_command(entry):
        yield Check.APPLIES
        pods = checker.truth.pods_on(name_of(node))
        # The pod that needed the deletion may have stopped while the request was on its way.
        known = checker.truth.pods_since(name_of(node), checker.tolerances.staleness_s)
        is_due = any(is_deadline_near(history, node, pod) for pod in known)
        if not (
            (is_due and history.is_forced(node, command))
            or any(repair.may_delete_pod(history, node, pod) for pod in pods)
        ):
            left = (pod for pod in pods if not checker.may_terminate_under(node, pod))
            yield from (f"pod {name_of(pod)} is still on its node" for pod in left)


def _check_karpenters_work(
    checker: InvariantChecker, write: AuditedWrite, entry: WriteRecord
) -> Iterator[str]:
    """Only Karpenter provisions, deletes nodes and pods, and writes to pools and instances."""
    kind, call = entry.obj["kind"], write.call
    if kind in {"Disruption", "Event", "Lease"} or call.ref.name == usage_record.CONFIG_MAP_NAME:
        return
    yield Check.APPLIES
    if kind == "NodeClaim":
        is_allowed = not call.subresource if entry.old else replacements.is_replacement(entry.obj)
    elif (kind, call.verb) == ("Pod", "delete"):
        node = checker.history.recent_node(entry.obj["spec"].get("nodeName", ""))
        is_allowed = rollout_deadlines.may_delete_pod(checker.truth, node, entry.obj)
    elif kind == "ConfigMap":
        is_allowed = records_alert_status(entry)
    else:
        is_allowed = call.subresource == "eviction" or (
            kind in {"Node", "Pod"} and call.verb == "patch"
        )
    if not is_allowed:
        yield "beside Karpenter, unmoor must leave this write to it"


_CHECKS: dict[str, SafetyCheck] = {
    ONLY_ADOPTED: _check_adopted,
    OBSERVED_COMMANDS_STAY: _check_observed_command,
    DRAINED_FIRST: _check_drained_first,
    "karpenter-launches-and-terminates": _check_karpenters_work,
}
