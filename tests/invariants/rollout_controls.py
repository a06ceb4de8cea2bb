"""Invariants for topology keys, paces and the windows of pods, and that no rollout stays held.

They read the annotations in the form in which the swarm writes them, and find domains from the
nodes' labels, with no code of the policy.
"""

import json
from collections.abc import Iterator
from datetime import datetime
from math import inf

import msgspec

from tests.invariants import rollout_deadlines
from tests.invariants.command_history import CommandHistory, WriteInvariant, command_phase
from tests.invariants.ground_truth import (
    get_annotations,
    get_evicted_pod,
    get_status,
    has_condition,
    is_active,
    is_deleting,
    name_of,
    pool_name,
    starts_partial_drain,
    uid_of,
)
from tests.invariants.holds import REPORT_INTERVAL_S
from tests.invariants.methods import METHODS, command_method
from tests.invariants.tally import Check
from tests.invariants.windows import ALL_REASONS, list_live_nodes, may_seem_allowed
from unmoor.model import duration, names
from unmoor.model.core.meta import JSON
from unmoor.runtime.trace import StepRecord
from unmoor.sim.apiserver.storage import WriteRecord

ROLLOUT_ENDS = "every-rollout-ends"
CONTROL_REASONS = frozenset({"pace", "pod-window", "other-domain", "domain-not-recovered"})
_TURN_REASONS = frozenset(
    {"next-command", "in-disruption", "command-running", "outside-window", "rollout-waiting"}
)
"""A node with one of these waits its turn, which does not explain why it stays."""


class _Drain(msgspec.Struct):
    """A voluntary command that has begun to drain, and its last write."""

    command: JSON
    domains: dict[str, set[str]]
    reasons: dict[str, set[str]]
    """The budget reasons that certainly apply, by pool."""
    writer: str = ""
    written_s: float = 0.0


class _DrainInvariant(WriteInvariant):
    """Compares each drain that begins with the earlier ones."""

    checked_kinds: tuple[str, ...] = ("Disruption", "Pod")
    recorded_kinds: tuple[str, ...] = ("Disruption",)

    def __init__(self, history: CommandHistory) -> None:
        super().__init__(history)
        self._drains: dict[str, _Drain] = {}

    def check(self, entry: WriteRecord, writer: str) -> Iterator[str]:
        if (drain := self._find_start(entry)) is None:
            return
        since_s = self._truth.time_s() - self._history.tolerances.staleness_s
        known = (d for d in self._drains.values() if d.writer == writer or d.written_s < since_s)
        yield from self._compare(
            drain, [d for d in known if uid_of(d.command) != uid_of(entry.obj)]
        )

    def _compare(self, drain: _Drain, earlier: list[_Drain]) -> Iterator[str]:
        raise NotImplementedError

    def record(self, entry: WriteRecord, writer: str) -> None:
        """A command that a user deletes no longer counts, but one that unmoor prunes still does."""
        uid = uid_of(entry.obj)
        if not writer and (entry.type == "DELETED" or is_deleting(entry.obj)):
            self._drains.pop(uid, None)
        elif drain := self._drains.get(uid) or self._find_start(entry):
            drain.command, drain.writer, drain.written_s = entry.obj, writer, self._truth.time_s()
            self._drains[uid] = drain

    def _find_start(self, entry: WriteRecord) -> _Drain | None:
        command = entry.obj
        if command.get("kind") != "Disruption" or not _get_eviction_reason(command):
            return None
        is_validated = command_phase(command) == "Deleting" != command_phase(entry.old or {})
        if not (is_validated or starts_partial_drain(entry, "taintedAt")):
            return None
        drain = _Drain(command, {}, {})
        for node in list_live_nodes(self._truth, command):
            pool = self._truth.node_pool_for(node) or {"metadata": {}}
            has_pods = bool(self._history.known_pods(node, command))
            if has_pods and (key := get_annotations(pool).get(names.ROLLOUT_TOPOLOGY_KEY)):
                label = names.ZONE if key == "zone" else key
                value = node["metadata"]["labels"].get(label, name_of(node))
                drain.domains.setdefault(key, set()).add(value)
            if has_pods or METHODS[command_method(command)].budget_reason:
                drain.reasons.setdefault(pool_name(node), set()).add(_get_eviction_reason(command))
        return drain


class DomainInvariant(_DrainInvariant):
    """A drain begins in one domain, and only once the commands in other domains have ended.

    A command runs until its pods are ready again. One that has stalled lets another domain begin,
    and then evicts no pod meanwhile, except at a deadline or from a deleted node.
    """

    name = "drains-stay-in-one-domain"

    def check(self, entry: WriteRecord, writer: str) -> Iterator[str]:
        yield from super().check(entry, writer)
        pod = get_evicted_pod(entry) if self._drains else None
        if pod is None or not (found := self._history.voluntary_drain(pod, writer)):
            return
        node, command = found
        drain = self._drains.get(uid_of(command))
        if not (drain and drain.domains) or is_deleting(node):
            return
        pool = self._truth.node_pool_for(node) or {"metadata": {}}
        key = get_annotations(pool).get(names.ROLLOUT_TOPOLOGY_KEY, "")
        if key not in drain.domains or _must_leave(self._history, pod, node, command):
            return
        # An eviction may have been under way when the other drain began.
        since_s = self._truth.time_s() - self._history.tolerances.staleness_s
        drains = [*self._drains.values()]
        for other in drains[drains.index(drain) + 1 :]:
            is_running = is_active(other.command) and not _get_stall_time(other.command)
            elsewhere = other.domains.get(key, set()) - drain.domains[key]
            if is_running and elsewhere and other.written_s < since_s:
                yield (
                    f"pod {name_of(pod)} is evicted in {min(drain.domains[key])} while "
                    f"{name_of(other.command)} has not ended in {min(elsewhere)}"
                )

    def _compare(self, drain: _Drain, earlier: list[_Drain]) -> Iterator[str]:
        running = [d for d in earlier if is_active(d.command) and not _get_stall_time(d.command)]
        for key, values in drain.domains.items():
            yield Check.APPLIES
            if len(values) > 1:
                yield f"the command drains {' and '.join(sorted(values))} at once"
            for other in running:
                if elsewhere := other.domains.get(key, set()) - values:
                    yield (
                        f"the command drains {min(values)} while {name_of(other.command)} has not "
                        f"ended in {min(elsewhere)}"
                    )


class PaceInvariant(_DrainInvariant):
    """A drain begins at least the pool's interval after the last one has ended or stalled."""

    name = "the-pace-holds"

    def _compare(self, drain: _Drain, earlier: list[_Drain]) -> Iterator[str]:
        for pool, reasons in drain.reasons.items():
            for interval_s, paced in self._list_paces(pool):
                if reasons.isdisjoint(paced):
                    continue
                yield Check.APPLIES
                for other in (d for d in earlier if d.reasons.get(pool, set()) & paced):
                    gap_s = self._get_idle_s(other.command)
                    if gap_s + 2 * self._history.tolerances.skew_s + 1 < interval_s:
                        when = "before" if gap_s == -inf else f"{gap_s:.0f}s after"
                        yield (
                            f"the command drains pool {pool} {when} the end of "
                            f"{name_of(other.command)}, but its pace is {interval_s:.0f}s"
                        )

    def _list_paces(self, pool: str) -> Iterator[tuple[float, set[str]]]:
        annotations = get_annotations(self._truth.get("NodePool", pool) or {"metadata": {}})
        text = annotations.get(names.PACE, "[]")
        items: list[JSON] = json.loads(text) if text.startswith("[") else [{"interval": text}]
        for item in items:
            yield duration.parse(item["interval"]), set(item.get("reasons", ALL_REASONS))

    def _get_idle_s(self, command: JSON) -> float:
        status = get_status(command)
        end = status.get("drainedAt") or status.get("finishedAt") or _get_stall_time(command)
        return (self._truth.now() - datetime.fromisoformat(end)).total_seconds() if end else -inf


class PodWindowInvariant(WriteInvariant):
    """A command evicts a pod only inside its windows, or those of its namespace.

    The end of its node's wait excuses an eviction by expiration or drift. So does the deadline of a
    forced drain, once the pod needs the remaining time to stop.
    """

    name = "pods-stay-outside-their-windows"
    checked_kinds: tuple[str, ...] = ("Pod",)

    def check(self, entry: WriteRecord, writer: str) -> Iterator[str]:
        pod, history = get_evicted_pod(entry), self._history
        if pod is None:
            return
        namespace = self._truth.get("Namespace", pod["metadata"]["namespace"]) or {"metadata": {}}
        text = (get_annotations(namespace) | get_annotations(pod)).get(names.MAINTENANCE_WINDOWS)
        found = (
            (history.voluntary_drain(pod, writer) or history.partial_drain(pod)) if text else None
        )
        if not (text and found):
            return
        node, command = found
        if not (reason := _get_eviction_reason(command)):
            return
        yield Check.APPLIES
        if may_seem_allowed(history, json.loads(text), reason):
            return
        # A deletion cannot be undone, so it also takes the pods that arrive afterwards.
        cutoff_s = history.knowledge_cutoff_s(command)
        is_late = is_deleting(node) and self._truth.bound_at.get(uid_of(pod), inf) >= cutoff_s
        if not (is_late or _must_leave(history, pod, node, command)):
            yield f"pod {name_of(pod)} is evicted outside its windows for {reason}"


class RolloutTracker:
    """Records whether one of these controls keeps a drifted node, or something else does."""

    def __init__(self, history: CommandHistory) -> None:
        self._truth = history.truth
        self._held: dict[str, tuple[float, str]] = {}
        self._excused_s: dict[str, float] = {}
        """By name: when a node, or under "" every node, last had another reason to stay."""

    def record(self, record: StepRecord) -> None:
        for verdict in record.step.verdicts:
            name = verdict.subject.name if verdict.subject.kind == "Node" else ""
            is_drift = verdict.method == "drift" and name
            if is_drift and verdict.reason in CONTROL_REASONS:
                self._held[name] = self._truth.time_s(), verdict.message
            elif verdict.reason == "braked" or (
                is_drift and verdict.is_blocking and verdict.reason not in _TURN_REASONS
            ):
                self._excused_s[name] = self._truth.time_s()

    def list_drifted(self) -> set[str]:
        truth = self._truth
        return {
            name_of(node)
            for node in truth.all("Node")
            if truth.may_disrupt(node) and not is_deleting(node)
            for claim in truth.node_claims_of(node)
            if has_condition(claim, "Drifted") and not is_deleting(claim)
        }

    def list_waiting(self, within_s: float = REPORT_INTERVAL_S) -> set[str]:
        """Name the drifted nodes that have had no other reason to stay for this long."""
        since_s = self._truth.time_s() - within_s
        return {
            name
            for name in self.list_drifted()
            if all(self._excused_s.get(key, -inf) < since_s for key in ("", name))
        }

    def find_held(self, within_s: float) -> dict[str, str]:
        """Return the nodes that only the controls have kept for this long, with a message."""
        since_s = self._truth.time_s() - within_s
        held = ((name, self._held.get(name)) for name in sorted(self.list_waiting(within_s)))
        return {name: last[1] for name, last in held if last and last[0] >= since_s}


def _get_eviction_reason(command: JSON) -> str:
    """Return the reason for which the command evicts pods, or "" if the controls do not apply."""
    method = METHODS.get(command_method(command))
    reason = method and (method.budget_reason or "Underutilized")
    return reason if reason in ALL_REASONS and not command["spec"].get("observed") else ""


def _get_stall_time(command: JSON) -> str:
    return str((get_status(command).get("stalled") or {}).get("since", ""))


def _must_leave(history: CommandHistory, pod: JSON, node: JSON, command: JSON) -> bool:
    """Return whether a user has requested the node's repair, or its deadline has come."""
    if get_annotations(node).get(names.REPLACE) == names.TRUE:
        return True
    if command_method(command) not in {"drift", "expiration"}:
        return False
    if rollout_deadlines.has_given_way(node):
        return True
    ends_s = [history.wait_end_s(node)]
    if history.is_forced(node, command):
        grace_s = pod["spec"].get("terminationGracePeriodSeconds", 30)
        started_s = history.validated_at[uid_of(command)]
        ends_s.append(started_s + min(history.drain_deadlines_s(node)) - grace_s)
    margin_s = 2 * history.tolerances.skew_s + history.tolerances.staleness_s
    return any(end_s <= history.truth.time_s() + margin_s for end_s in ends_s if end_s is not None)
