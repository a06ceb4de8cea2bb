"""Invariants for a NodePool's disruption budgets: when a command is created, and when it drains."""

import re
from collections import Counter
from collections.abc import Iterator
from math import ceil, inf
from typing import Any, NamedTuple

from tests.invariants import command_history, surge
from tests.invariants.command_history import CommandHistory, WriteInvariant
from tests.invariants.ground_truth import (
    get_annotations,
    get_evicted_pod,
    get_status,
    has_condition,
    is_active,
    is_deleting,
    is_terminating,
    is_workload,
    kind_of,
    list_budgets,
    list_drained,
    list_partly_drained,
    name_of,
    pool_name,
    uid_of,
)
from tests.invariants.methods import METHODS, command_method
from tests.invariants.tally import Check
from unmoor.model import names
from unmoor.model.cluster import MAINTENANCE, SPOT_WARNING
from unmoor.model.core.meta import JSON
from unmoor.model.disruption import HEALTH_FAILURES
from unmoor.sim.apiserver.storage import WriteRecord

HOUR_S = 3600.0
POD_EVICTION_DELAY_S = 300.0
DEFAULT_REASONS = frozenset(("Empty", "Drifted", "Underutilized"))
HOURLY_SCHEDULE = re.compile(r"(\d+) \* \* \* \*")
DURATION_MINUTES = re.compile(r"(\d+)m")


class _Outage(NamedTuple):
    """When a node last became NotReady, and when it was Ready again, if it has been."""

    start_s: float
    end_s: float | None = None


class _PartialDrains(NamedTuple):
    """The nodes on which a command is to make room, and since when."""

    node_uids: set[str]
    since_s: float


class _GoneNode(NamedTuple):
    """The NodePool of a node that is removed or terminating, and since when it is."""

    node_pool: str
    since_s: float


class _BudgetVersion(NamedTuple):
    """A NodePool's budgets, and when they were set."""

    budgets: list[JSON]
    since_s: float


class _Drain(NamedTuple):
    """A drain that counts against the budget: its command, the process and its start."""

    command: str
    writer: str
    since_s: float


class BudgetInvariant(WriteInvariant):
    """No command exceeds a NodePool's disruption budgets.

    Checked against ``unmoor.dev/budgets`` when the Disruption is created. Only hourly schedules are
    supported; any other fails an assertion rather than passing unchecked.

    A NotReady node counts against the budget whether or not a command removes it. So a command of
    only such nodes exceeds no budget but one of zero.
    Against a repair, only the nodes that are being removed count. A node whose instance is
    terminating counts neither against a budget nor for the size of its pool.
    """

    name = "budgets-of-nodes-hold"
    checked_kinds: tuple[str, ...] = ("Disruption",)
    recorded_kinds: tuple[str, ...] = ("Disruption", "NodePool", "Node", "NodeClaim")

    def __init__(self, history: CommandHistory) -> None:
        super().__init__(history)
        self._leaving_since: dict[str, float] = {}
        """By UID: since when a node has continuously been deleted or in a command."""
        self._partial_drains: dict[str, _PartialDrains] = {}
        """By the UID of the command."""
        self._outages: dict[str, _Outage] = {}
        """By the UID of each node that has ever been NotReady."""
        self._gone_nodes: dict[str, _GoneNode] = {}
        """By UID."""
        self._budget_history: dict[str, list[_BudgetVersion]] = {}
        """By NodePool name, oldest first."""

    def check(self, entry: WriteRecord, writer: str) -> Iterator[str]:
        command = entry.obj
        is_new = entry.type == "ADDED"
        if not is_new or command["spec"].get("observed"):
            return
        yield Check.APPLIES
        requested: dict[str, Counter[str]] = {}
        for candidate in list_drained(command):
            node = self._truth.get("Node", candidate["name"])
            if node is None or uid_of(node) != candidate["uid"]:
                continue
            if reason := self._reason(command, node):
                # A NotReady node uses the budget already, so removing it takes no more.
                counts = requested.setdefault(_budget_node_pool(node), Counter())
                is_free = self._find_visible_outage(node) or self._is_failed_replacement(node)
                counts[reason] += 0 if is_free else 1
        for node_pool, counts in sorted(requested.items()):
            yield from self._check_node_pool(node_pool, counts, command, writer)

    def _reason(self, command: JSON, node: JSON) -> str:
        """Return the budget reason under which the node is disrupted, such as Empty.

        Return "" if its pods changed so recently that unmoor may see it as either empty or
        underutilized.
        """
        spec = METHODS.get(command_method(command))
        if spec is not None and spec.budget_reason:
            return spec.budget_reason
        if self._history.known_pods(node, command):
            return "Underutilized"
        changed_s = self._truth.pods_changed_at.get(name_of(node), -inf)
        is_recent = changed_s >= self._truth.time_s() - self._history.tolerances.staleness_s
        return "" if is_recent else "Empty"

    def _check_node_pool(
        self, node_pool: str, requested: Counter[str], command: JSON, writer: str
    ) -> Iterator[str]:
        cutoff_s = self._get_cutoff_s()
        own = (node["uid"] for node in list_drained(command))
        excluded = {uid for uid in own if not self._is_known_unready(uid)}
        for other in self._truth.all("Disruption"):
            if self._truth.is_unseen_command(other, writer, self._history.tolerances.staleness_s):
                excluded |= {node["uid"] for node in list_drained(other)}
        owned, size = self._list_owned(node_pool)
        for reason, count in requested.items():
            disrupting = sum(
                self._leaving_since.get(uid_of(node), inf) < cutoff_s
                or self._is_partly_drained(node)
                or self._counts_as_unready(node, reason)
                for node in owned
                if uid_of(node) not in excluded
            )
            allowed = self._max_allowed(node_pool, reason, size)
            used = count + disrupting if count else 0
            if allowed is not None and max(used, 1) > allowed:
                yield (
                    f"the command disrupts {count} nodes of {node_pool} for {reason} with "
                    f"{disrupting} already disrupting, but the budget allows {allowed}"
                )

    def _is_failed_replacement(self, node: JSON) -> bool:
        """Return whether no pod is ready on the node, and a rollout has failed in its pool."""
        recent = self._truth.pods_since(name_of(node), self._history.tolerances.staleness_s)
        pods = [pod for pod in recent if is_workload(pod)]
        if not pods or any(has_condition(pod, "Ready") for pod in pods):
            return False
        results = (get_status(c).get("health", {}) for c in self._truth.all("Disruption"))
        return any(
            r.get(_budget_node_pool(node), {}).get("result") in HEALTH_FAILURES for r in results
        )

    def _is_known_unready(self, uid: str) -> bool:
        """Return whether the node is NotReady, and has been for so long that unmoor must know."""
        outage = self._outages.get(uid)
        return outage is not None and outage.end_s is None and outage.start_s < self._get_cutoff_s()

    def _find_visible_outage(self, node: JSON) -> _Outage | None:
        """Return the node's outage if unmoor may see it: it lasts, or has only just ended."""
        outage = self._outages.get(uid_of(node))
        if outage is None or (outage.end_s is not None and outage.end_s < self._get_cutoff_s()):
            return None
        return outage

    def _counts_as_unready(self, node: JSON, reason: str) -> bool:
        return reason != "Unhealthy" and self._is_known_unready(uid_of(node))

    def _is_partly_drained(self, node: JSON) -> bool:
        return any(
            uid_of(node) in drains.node_uids and drains.since_s < self._get_cutoff_s()
            for drains in self._partial_drains.values()
        )

    def _record_partial_drains(self, entry: WriteRecord) -> None:
        command = entry.obj
        previous = self._partial_drains.pop(uid_of(command), None)
        is_launching = command_history.command_phase(command) == "Launching"
        if is_launching and entry.type != "DELETED" and is_active(command):
            uids = {node["uid"] for node in list_partly_drained(command)}
            since_s = previous.since_s if previous else self._truth.time_s()
            self._partial_drains[uid_of(command)] = _PartialDrains(uids, since_s)

    def _get_cutoff_s(self) -> float:
        """Return the time after which a change may be unknown to unmoor."""
        return self._truth.time_s() - self._history.tolerances.staleness_s

    def _list_owned(self, node_pool: str) -> tuple[list[JSON], int]:
        """Return a NodePool's nodes, and the most that it may seem to have."""
        owned = [n for n in self._truth.all("Node") if _budget_node_pool(n) == node_pool]
        owned = [node for node in owned if self._truth.is_managed_node(node)]
        owned = [node for node in owned if uid_of(node) not in self._gone_nodes]
        just_gone = sum(
            gone.node_pool == node_pool and gone.since_s >= self._get_cutoff_s()
            for gone in self._gone_nodes.values()
        )
        return owned, len(owned) + just_gone

    def _max_allowed(self, node_pool: str, reason: str, node_count: int) -> int | None:
        """Return the most generous limit among the versions of the budgets that unmoor may still
        have cached, or None for no limit.
        """
        limits = []
        for version in reversed(self._budget_history.get(node_pool, [])):
            limit = self._allowed_disruptions(version.budgets, reason, node_count)
            if limit is None:
                return None
            limits.append(limit)
            if version.since_s < self._get_cutoff_s():
                break  # unmoor has seen this version, so it cannot have an older one.
        return max(limits, default=None)

    def _allowed_disruptions(self, budgets: list[JSON], reason: str, node_count: int) -> int | None:
        amounts = [
            _resolve_node_count(budget["nodes"], node_count)
            for budget in budgets
            if reason in budget.get("reasons", (reason,)) and self._is_active(budget)
        ]
        return min(amounts, default=None)

    def _is_active(self, budget: JSON) -> bool:
        """Return whether unmoor must see the budget as active, even with clock skew and a stale
        cache.

        With a skew of 5s and a cache that is up to 20s old, a budget that is active from 10:15:00
        for ten minutes must be seen as active from 10:15:25 until 10:24:55.
        """
        if "schedule" not in budget:
            return True
        minute = HOURLY_SCHEDULE.fullmatch(budget["schedule"])
        length = DURATION_MINUTES.fullmatch(budget["duration"])
        assert minute is not None, "the budget invariant supports only hourly schedules"
        assert length is not None, "the budget invariant supports only durations in minutes"
        skew_s = self._history.tolerances.skew_s
        lag_s = self._history.tolerances.staleness_s + skew_s
        certain_for_s = 60.0 * int(length[1]) - lag_s - skew_s
        certain_since_s = (self._truth.now().timestamp() - lag_s - 60.0 * int(minute[1])) % HOUR_S
        return certain_since_s < certain_for_s

    def record(self, entry: WriteRecord, _writer: str) -> None:
        obj = entry.obj
        match kind_of(obj):
            case "Disruption":
                self._record_partial_drains(entry)
            case "NodePool":
                self._record_budgets(name_of(obj), list_effective_budgets(obj))
            case "Node" if entry.type == "DELETED":
                self._leaving_since.pop(uid_of(obj), None)
                self._record_gone(obj)
            case "Node":
                self._record_readiness(obj)
                self._record_disrupting(obj)
            case "NodeClaim" if is_deleting(obj) or entry.type == "DELETED":
                provider_id = get_status(obj).get("providerID", "")
                for node in self._truth.nodes_for(provider_id):
                    self._record_disrupting(node)
                    if self._is_terminating(obj):
                        self._record_gone(node)
            case _:
                pass

    def _is_terminating(self, claim: JSON) -> bool:
        """A claim's condition frees the budget only if the cloud agrees with it."""
        instance = self._truth.instance_for(get_status(claim).get("providerID", ""))
        is_marked = has_condition(claim, "InstanceTerminating")
        return is_marked and (instance is None or is_terminating(instance))

    def _record_gone(self, node: JSON) -> None:
        gone = _GoneNode(_budget_node_pool(node), self._truth.time_s())
        self._gone_nodes.setdefault(uid_of(node), gone)

    def _record_budgets(self, node_pool: str, budgets: list[JSON]) -> None:
        versions = self._budget_history.setdefault(node_pool, [])
        if not versions or versions[-1].budgets != budgets:
            versions.append(_BudgetVersion(budgets, self._truth.time_s()))

    def _record_readiness(self, node: JSON) -> None:
        outage = self._outages.get(uid_of(node))
        is_ready = has_condition(node, "Ready")
        if outage is not None and outage.end_s is None:
            if is_ready:
                self._outages[uid_of(node)] = outage._replace(end_s=self._truth.time_s())
        elif not is_ready:
            self._outages[uid_of(node)] = _Outage(self._truth.time_s())

    def _record_disrupting(self, node: JSON) -> None:
        if self._truth.is_leaving(node):
            self._leaving_since.setdefault(uid_of(node), self._truth.time_s())
        else:
            self._leaving_since.pop(uid_of(node), None)


class DrainBudgetInvariant(BudgetInvariant):
    """No drain starts beyond its NodePool's budgets, however long ago the command was created.

    The node itself counts, as does each other node that is being drained, is deleted or, except
    against a repair, is NotReady. A node that has been NotReady for five minutes, or is NotReady
    and empty, needs only a budget above zero. If it recovers before it is deleted, it counts again:
    the next step of its drain is a new start. So is each eviction of a partial drain.
    """

    name = "no-drain-starts-beyond-its-budget"
    checked_kinds: tuple[str, ...] = ("Pod", "Node", "NodeClaim")
    recorded_kinds: tuple[str, ...] = ("Pod", "Disruption", "NodePool", "Node", "NodeClaim")

    def __init__(self, history: CommandHistory) -> None:
        super().__init__(history)
        self._drains: dict[str, _Drain] = {}
        """By the UID of the node."""
        self._deleted_at: dict[str, float] = {}
        """By provider ID: when the deletion of the node or its NodeClaim began."""
        self._failed_uids: set[str] = set()
        """The nodes whose drain began as that of a failed replacement."""

    def check(self, entry: WriteRecord, writer: str) -> Iterator[str]:
        starts = [*self._list_starts(entry, writer)]
        if (pod := get_evicted_pod(entry)) and (found := self._history.partial_drain(pod)):
            starts.append(found)
        for node, command in starts:
            yield Check.APPLIES
            pool = _budget_node_pool(node)
            reason = self._get_reason_now(command, node)
            owned, size = self._list_owned(pool)
            allowed = self._max_allowed(pool, reason, size)
            others = []
            if not self._is_exempt(node):
                others = [
                    name_of(other)
                    for other in owned
                    if uid_of(other) != uid_of(node) and self._is_counted(other, reason, writer)
                ]
            if allowed is not None and len(others) >= allowed:
                yield (
                    f"the drain of node {name_of(node)} starts, but the budget of {pool} allows "
                    f"{allowed} for {reason or 'any reason'}, and it is used by {others}"
                )

    def _list_starts(self, entry: WriteRecord, writer: str) -> Iterator[tuple[JSON, JSON]]:
        """Yield (node, command) if the write is a step of a drain that has not counted so far."""
        old = entry.old
        history = self._history
        steps = [*history.deletions_by_command(entry), *history.announcements_by_command(entry)]
        is_pod = old is not None and old.get("kind") == "Pod" and not is_deleting(old)
        is_moved = entry.type == "DELETED" or is_deleting(entry.obj) or surge.is_release(entry)
        if old and is_pod and is_moved and (drain := history.voluntary_drain(old, writer)):
            steps.append(drain)
        for node, command in steps[:1]:
            counted = self._drains.get(uid_of(node))
            is_new = counted is None or counted.command != name_of(command)
            is_due = command_history.command_phase(command) == "Deleting"
            if is_new and is_due and _budget_node_pool(node) and not self._is_going_anyway(node):
                yield node, command

    def _is_going_anyway(self, node: JSON) -> bool:
        provider_id = node["spec"].get("providerID", "")
        instance = self._truth.instance_for(provider_id)
        labels = (instance["metadata"].get("labels") or {}) if instance else {}
        return provider_id in self._deleted_at or not {SPOT_WARNING, MAINTENANCE}.isdisjoint(labels)

    def _get_reason_now(self, command: JSON, node: JSON) -> str:
        """Return "" if the node may seem either empty or underutilized."""
        if reason := METHODS[command_method(command)].budget_reason:
            return reason
        pods = [*filter(is_workload, self._truth.pods_on(name_of(node)))]
        if self._have_pods_changed(node) or any(map(is_deleting, pods)):
            return ""
        return "Underutilized" if pods else "Empty"

    def _have_pods_changed(self, node: JSON) -> bool:
        return self._truth.pods_changed_at.get(name_of(node), -inf) >= self._get_cutoff_s()

    def _is_exempt(self, node: JSON) -> bool:
        """Return whether unmoor may see the node as NotReady or failed, and as serving no pod."""
        pods = [pod for pod in self._truth.pods_on(name_of(node)) if not is_deleting(pod)]
        is_emptied = uid_of(node) in self._failed_uids and not any(map(is_workload, pods))
        if is_emptied or self._is_failed_replacement(node):
            return True
        outage = self._find_visible_outage(node)
        if outage is None:
            return False
        age_s = self._truth.time_s() - outage.start_s + self._history.tolerances.skew_s
        known = (p for p in pods if self._truth.bound_at.get(uid_of(p), inf) < self._get_cutoff_s())
        return age_s >= POD_EVICTION_DELAY_S or not any(map(is_workload, known))

    def _is_counted(self, node: JSON, reason: str, writer: str) -> bool:
        """Return whether the writer must know that the node uses the budget."""
        cutoff_s = self._get_cutoff_s()
        drain = self._drains.get(uid_of(node))
        is_drained = drain is not None and (drain.writer == writer or drain.since_s < cutoff_s)
        if is_drained or self._is_partly_drained(node) or self._counts_as_unready(node, reason):
            return True
        return self._deleted_at.get(node["spec"]["providerID"], inf) < cutoff_s

    def record(self, entry: WriteRecord, writer: str) -> None:
        obj = entry.obj
        now_s = self._truth.time_s()
        if writer:
            for node, command in [*self._list_starts(entry, writer)]:
                if self._is_failed_replacement(node):
                    self._failed_uids.add(uid_of(node))
                elif not self._is_exempt(node):
                    self._drains[uid_of(node)] = _Drain(name_of(command), writer, now_s)
        if (kind := kind_of(obj)) in {"Node", "NodeClaim"} and is_deleting(obj):
            holder = obj["spec"] if kind == "Node" else get_status(obj)
            self._deleted_at.setdefault(holder.get("providerID", "-"), now_s)
        elif kind == "Node" and names.DISRUPTION not in get_annotations(obj):
            self._drains.pop(uid_of(obj), None)
            self._failed_uids.discard(uid_of(obj))
        super().record(entry, writer)


def _budget_node_pool(node: JSON) -> str:
    """Return an initialized node's NodePool, or "" for a node that does not count."""
    labels = node["metadata"].get("labels") or {}
    is_initialized = labels.get(names.INITIALIZED) == names.TRUE
    return pool_name(node) if is_initialized else ""


def list_effective_budgets(pool: JSON) -> list[JSON]:
    """Return the pool's budgets, and those that they imply for the expiration of a NodePool."""
    budgets = list_budgets(pool)
    if pool["kind"] != "NodePool" or not budgets:
        return budgets
    general = [b for b in budgets if DEFAULT_REASONS.issubset(b.get("reasons", DEFAULT_REASONS))]
    implied: list[JSON] = general or [{"nodes": "10%"}]
    return [*budgets, *(budget | {"reasons": ["Expired"]} for budget in implied)]


def _resolve_node_count(nodes: Any, total: int) -> int:
    text = str(nodes)
    return ceil(int(text[:-1]) * total / 100) if text.endswith("%") else int(text)
