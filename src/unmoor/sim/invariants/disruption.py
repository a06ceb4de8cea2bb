"""Invariants for voluntary disruption: cost, protection, workload cooldown and budgets.

They read raw objects and share no code with the policy that they check.
"""

from __future__ import annotations

import json
import re
from collections import Counter
from collections.abc import Iterator
from math import ceil, inf
from typing import Any, Protocol

from unmoor.model import names
from unmoor.model.core.meta import JSON
from unmoor.sim.apiserver.storage import WriteRecord
from unmoor.sim.invariants import command_history, concurrency, repair, surge
from unmoor.sim.invariants.availability import LastReplicaInvariant, is_deadline_near
from unmoor.sim.invariants.command_history import CommandHistory
from unmoor.sim.invariants.commitments import BillInvariant, get_commitments
from unmoor.sim.invariants.devices import DeviceInvariant
from unmoor.sim.invariants.ground_truth import (
    created_at,
    get_annotations,
    get_status,
    has_condition,
    is_active,
    is_deleting,
    kind_of,
    list_budgets,
    name_of,
    owner_uid,
    pdb_selects,
    pool_name,
    uid_of,
)
from unmoor.sim.invariants.methods import METHODS, command_method, is_cost_driven
from unmoor.sim.invariants.running_work import RunningWorkInvariant
from unmoor.sim.invariants.surge_undo import SurgeUndoInvariant
from unmoor.sim.invariants.tally import Check
from unmoor.sim.invariants.windows import WindowInvariant


class CostInvariant:
    """Consolidation never raises cost.

    When a command passes validation, its replacements exist and cost less than its nodes, at the
    prices of the offerings actually launched. With commitments, ``BillInvariant`` applies instead.
    """

    name = "no-bill-rises"

    def __init__(self, history: CommandHistory) -> None:
        self._truth = history.truth
        self._prices = {
            (instance_type.name, offering.zone, offering.capacity_type): offering.price_usd_per_h
            for instance_type in self._truth.types
            for offering in instance_type.offerings
        }
        self._node_prices: dict[str, float] = {}

    def check(self, entry: WriteRecord, writer: str) -> Iterator[str]:
        del writer
        command, old = entry.obj, entry.old
        if command.get("kind") != "Disruption" or not is_cost_driven(command):
            return
        is_validated = (
            command_history.command_phase(command)
            == "Deleting"
            != command_history.command_phase(old or {})
        )
        launched = get_status(command).get("launched") or {}
        if not is_validated or not launched or get_commitments(self._truth):
            return
        left_out = get_status(command).get("leftOut") or {}
        candidates = [c for c in command["spec"].get("nodes") or () if c["name"] not in left_out]
        nodes = (self._truth.get("Node", c["name"]) for c in candidates)
        if all(node is None or is_deleting(node) for node in nodes):
            return  # A user deleted the nodes, so their pods need the replacements at any price.
        yield Check.APPLIES
        old_prices = [self._node_prices.get(c["uid"]) for c in candidates]
        replacements = [m for m in self._truth.all("NodeClaim") if uid_of(m) in launched.values()]
        new_prices = [self._price(m) for m in replacements]
        before, after = (sum(p or 0.0 for p in old_prices), sum(p or 0.0 for p in new_prices))
        if None in old_prices or None in new_prices:
            yield "the price of a node or replacement is unknown"
        elif after >= before:
            yield f"the nodes cost {before:g} USD/h and their replacements cost {after:g} USD/h"

    def record(self, entry: WriteRecord, writer: str) -> None:
        """Record a node's price, which is needed even after the node is gone."""
        del writer
        if entry.obj.get("kind") == "Node" and entry.type != "DELETED":
            price = self._price(entry.obj)
            if price is not None:
                self._node_prices[uid_of(entry.obj)] = price

    def _price(self, obj: JSON) -> float | None:
        """Return the price of the instance behind a Node or NodeClaim."""
        holder = obj["spec"] if obj["kind"] == "Node" else obj.get("status") or {}
        instance = self._truth.instance_for(holder.get("providerID", ""))
        spec = instance["spec"] if instance is not None else {}
        keys = ("instanceType", "zone", "capacityType")
        instance_type, zone, capacity_type = (spec.get(key, "") for key in keys)
        return self._prices.get((instance_type, zone, capacity_type))


class ProtectionInvariant:
    """Commands do not disrupt protected pods or nodes.

    A pod is protected by ``karpenter.sh/do-not-evict``, by an exhausted PDB while it is ready, or
    by more than one PDB. A node is protected by ``do-not-disrupt``. Protection counts if it began
    before validation and still holds when the drain starts. A PDB does not count while a
    command that has evicted one of its pods is running, since later commands queue behind that one.
    Nor does it count for a pod whose owner has asked for a surge, or if a repair moves the unready
    pods that exhaust it. Several PDBs protect an unready pod from every method but repair.

    Expiration and drift may take a node with protected pods if its NodeClaim has a
    ``terminationGracePeriod``. An annotated pod then stays until it needs the rest of the drain to
    stop, and ``a-pod-leaves-by-eviction`` holds PDBs until then. A protected node always stays.
    """

    name = "what-is-protected-stays"

    def __init__(self, history: CommandHistory) -> None:
        self._history = history
        self._truth = history.truth
        self._ready_at: dict[str, float] = {}
        """By UID: since when a pod has been continuously ready."""
        self._annotated_at: dict[str, float] = {}
        """By UID: since when a pod or node has had its protecting annotation."""
        self._pdb_changed_at: dict[str, float] = {}
        """By UID: when a PDB's spec last changed."""
        self._pdb_exhausted_at: dict[str, float] = {}
        """By UID: since when a PDB has continuously allowed no disruptions."""
        self._pdb_users: dict[str, set[str]] = {}
        """By UID: the commands that have evicted a pod of the PDB."""
        self._ended_at: dict[str, float] = {}
        """By UID: when a command ceased to run."""

    def check(self, entry: WriteRecord, writer: str) -> Iterator[str]:
        yield from self._check_forced_drain(entry, writer)
        for node, command in self._history.drains_by_command(entry):
            yield Check.APPLIES
            cutoff_s = self._history.knowledge_cutoff_s(command)
            if self._annotated_at.get(uid_of(node), cutoff_s) < cutoff_s:
                yield f'the node has the annotation "{names.DO_NOT_DISRUPT}"'
            if not self._history.is_forced(node, command):
                for pod in self._history.known_pods(node, command):
                    yield from self._check_pod(node, pod, command, cutoff_s)

    def _check_forced_drain(self, entry: WriteRecord, writer: str) -> Iterator[str]:
        pod, history = entry.old, self._history
        if pod is None or pod.get("kind") != "Pod" or is_deleting(pod):
            return
        if (found := history.voluntary_drain(pod, writer)) is None or not history.is_forced(*found):
            return
        yield Check.APPLIES
        cutoff_s = self._truth.time_s() - history.tolerances.staleness_s
        is_protected = self._annotated_at.get(uid_of(pod), cutoff_s) < cutoff_s
        if is_protected and not is_deadline_near(history, found[0], pod):
            yield f'the pod has the annotation "{names.DO_NOT_EVICT}", and the deadline is not near'

    def _check_pod(self, node: JSON, pod: JSON, command: JSON, cutoff_s: float) -> Iterator[str]:
        name = f"{pod['metadata']['namespace']}/{name_of(pod)}"
        if self._annotated_at.get(uid_of(pod), cutoff_s) < cutoff_s:
            yield f'pod {name} has the annotation "{names.DO_NOT_EVICT}"'
        pdbs = [
            pdb
            for pdb in self._truth.all("PodDisruptionBudget")
            if pdb_selects(pdb, pod) and self._pdb_changed_at.get(uid_of(pdb), cutoff_s) < cutoff_s
        ]
        is_ready = self._ready_at.get(uid_of(pod), cutoff_s) < cutoff_s
        if len(pdbs) > 1 and not repair.passes_pdbs(command, is_ready=is_ready):
            yield f"pod {name} is covered by {len(pdbs)} PDBs"
        for pdb in pdbs if is_ready and not surge.is_annotated(self._truth, pod) else ():
            if repair.restores_pdb(self._history, command, node, pdb):
                continue
            users = self._pdb_users.get(uid_of(pdb), set()) - {uid_of(command)}
            is_in_use = any(self._ended_at.get(uid, cutoff_s) >= cutoff_s for uid in users)
            if self._pdb_exhausted_at.get(uid_of(pdb), cutoff_s) < cutoff_s and not is_in_use:
                yield f"PDB {name_of(pdb)} of pod {name} allows no disruptions"

    def record(self, entry: WriteRecord, writer: str) -> None:
        obj, exists = entry.obj, entry.type != "DELETED"
        match obj.get("kind"):
            case "Disruption":
                self._track(self._ended_at, obj, holds=not (exists and is_active(obj)))
            case "Pod":
                if writer and (command := command_history.evicting_command(self._truth, obj)):
                    for pdb in self._truth.all("PodDisruptionBudget"):
                        if pdb_selects(pdb, obj):
                            self._pdb_users.setdefault(uid_of(pdb), set()).add(uid_of(command))
                is_annotated = get_annotations(obj).get(names.DO_NOT_EVICT) == names.TRUE
                self._track(self._annotated_at, obj, holds=exists and is_annotated)
                self._track(self._ready_at, obj, holds=exists and has_condition(obj, "Ready"))
            case "Node":
                is_annotated = names.DO_NOT_DISRUPT in get_annotations(obj)
                self._track(self._annotated_at, obj, holds=exists and is_annotated)
            case "PodDisruptionBudget":
                is_same = entry.old is not None and entry.old["spec"] == obj["spec"]
                self._track(self._pdb_changed_at, obj, holds=exists and is_same)
                self._track(self._pdb_changed_at, obj, holds=exists)
                status = obj.get("status") or {}
                is_exhausted = status.get("disruptionsAllowed", 0) <= 0
                self._track(self._pdb_exhausted_at, obj, holds=exists and is_exhausted)
            case _:
                pass

    def _track(self, since: dict[str, float], obj: JSON, *, holds: bool) -> None:
        if holds:
            since.setdefault(uid_of(obj), self._truth.time_s())
        else:
            since.pop(uid_of(obj), None)


class CooldownInvariant:
    """A consolidation that launches replacements does not move a workload again within its
    cooldown. On NodePools, that holds only if a user has set the cooldown.

    A workload counts as moved when the server admits the eviction of one of its pods from a
    command's node.
    """

    name = "a-workload-is-moved-once"

    def __init__(self, history: CommandHistory) -> None:
        self._history = history
        self._truth = history.truth
        self._moved: dict[str, dict[str, float]] = {}
        """By owner UID, then command UID: when the command last evicted one of its pods."""

    def check(self, entry: WriteRecord, writer: str) -> Iterator[str]:
        del writer
        tolerances = self._history.tolerances
        for node, command in self._history.drains_by_command(entry):
            if not command["spec"].get("replacements") or not is_cost_driven(command):
                continue
            pool = self._truth.node_pool_for(node) or {}
            if not tolerances.is_cooldown_set and pool.get("kind") != "Provisioner":
                continue
            yield Check.APPLIES
            validated_s = self._history.knowledge_cutoff_s(command) + tolerances.staleness_s
            after_s = validated_s - max(tolerances.cooldown_s - tolerances.skew_s, 0.0)
            for pod in self._history.known_pods(node, command):
                yield from self._check_pod(pod, command, after_s)

    def _check_pod(self, pod: JSON, command: JSON, after_s: float) -> Iterator[str]:
        for command_uid, at_s in self._moved.get(owner_uid(pod), {}).items():
            if command_uid != uid_of(command) and at_s > after_s:
                yield (f"the workload of pod {name_of(pod)} was already moved at t={at_s:.0f}s")

    def record(self, entry: WriteRecord, writer: str) -> None:
        old, new = entry.old, entry.obj
        if new.get("kind") == "Disruption":
            if entry.type == "DELETED" and not writer:
                self._forget(uid_of(new))
            return
        if new.get("kind") != "Pod" or not writer or old is None or is_deleting(old):
            return
        command = command_history.evicting_command(self._truth, old)
        if command is None:
            return
        # Skip a pod that arrived after validation by tolerating the cordon: the command could not
        # have known about it.
        if created_at(old) > created_at(command) and not _is_in_moved_status(old, command):
            return
        # A command deletes nothing before validation, so this drain follows a user's deletion.
        if uid_of(command) not in self._history.validated_at:
            return
        if owner_uid(old):
            by_command = self._moved.setdefault(owner_uid(old), {})
            by_command[uid_of(command)] = self._truth.time_s()

    def _forget(self, command: str) -> None:
        """Forget the evictions of a Disruption that a user deleted, because unmoor has lost them
        too.
        """
        for moved in self._moved.values():
            moved.pop(command, None)


class OscillationInvariant:
    """Consolidation does not go round in circles.

    Every command lowers the price, as ``no-bill-rises`` checks. An earlier state can therefore
    return only if a moved pod finds no room and a node is launched for it. After that, no
    consolidation that begins within the cooldown moves its workload again.
    """

    name = "consolidation-does-not-oscillate"

    def __init__(self, history: CommandHistory) -> None:
        self._history = history
        self._stranded: dict[str, tuple[float, list[str]]] = {}
        """By command UID: when it succeeded, and the owners whose pods found no room."""
        self._created_at: dict[str, float] = {}

    def check(self, entry: WriteRecord, writer: str) -> Iterator[str]:
        del writer
        history, tolerances = self._history, self._history.tolerances
        for node, command in history.drains_by_command(entry):
            if not is_cost_driven(command):
                continue
            yield Check.APPLIES
            owners = {owner_uid(pod): pod for pod in history.known_pods(node, command)}
            known_until_s = self._created_at.get(uid_of(command), -inf) - tolerances.staleness_s
            since_s = history.truth.time_s() - tolerances.cooldown_s + tolerances.skew_s
            for at_s, uids in self._stranded.values():
                for uid in owners.keys() & uids if since_s < at_s < known_until_s else ():
                    yield f"the workload of pod {name_of(owners[uid])} had no room at t={at_s:.0f}s"

    def record(self, entry: WriteRecord, writer: str) -> None:
        del writer
        command, now_s = entry.obj, self._history.truth.time_s()
        if command.get("kind") != "Disruption":
            return
        self._created_at.setdefault(uid_of(command), now_s)
        if entry.type == "DELETED":
            self._stranded.pop(uid_of(command), None)
        elif command_history.command_phase(command) == "Succeeded":
            owners = list(get_status(command).get("homeless") or ())
            self._stranded.setdefault(uid_of(command), (now_s, owners))


def _is_in_moved_status(pod: JSON, command: JSON) -> bool:
    """Return whether validation recorded the pod's owner in ``status.moved``."""
    moved = get_status(command).get("moved") or ()
    return owner_uid(pod) in {owner["uid"] for owner in moved}


HOUR_S = 3600.0
POD_EVICTION_DELAY_S = 300.0
HOURLY_SCHEDULE = re.compile(r"(\d+) \* \* \* \*")
DURATION_MINUTES = re.compile(r"(\d+)m")


class BudgetInvariant:
    """No command exceeds a NodePool's disruption budgets.

    Checked against ``unmoor.dev/budgets`` when the Disruption is created. Only hourly schedules are
    supported; any other fails an assertion rather than passing unchecked.

    A NotReady node counts against the budget whether or not a command removes it. So a command of
    only such nodes exceeds no budget but one of zero, unless a node's pods may still be serving:
    for its first five minutes, a NotReady node with pods must itself be within the budget.
    Against a repair, only the nodes that are being removed count.
    """

    name = "budgets-of-nodes-hold"

    def __init__(self, history: CommandHistory) -> None:
        self._history = history
        self._truth = history.truth
        self._disrupting_since: dict[str, float] = {}
        """By UID: since when a node has continuously counted against the budget."""
        self._leaving_since: dict[str, float] = {}
        """The same, for the nodes that are deleted or in a command."""
        self._unready: dict[str, tuple[float, float]] = {}
        """By UID: when a node last became NotReady, and when it was Ready again."""
        self._deleted_nodes: dict[str, tuple[str, float]] = {}
        """By UID: a deleted node's NodePool and deletion time."""
        self._budget_history: dict[str, list[tuple[float, str]]] = {}
        """By NodePool name: each version of its budgets and when it was set."""

    def check(self, entry: WriteRecord, writer: str) -> Iterator[str]:
        command = entry.obj
        is_new = command.get("kind") == "Disruption" and entry.type == "ADDED"
        if not is_new or command["spec"].get("observed"):
            return
        yield Check.APPLIES
        requested: dict[str, Counter[str]] = {}
        may_serve: set[str] = set()
        cutoff_s = self._truth.time_s() - self._history.tolerances.staleness_s
        for candidate in command["spec"].get("nodes") or ():
            node = self._truth.get("Node", candidate["name"])
            if node is None or uid_of(node) != candidate["uid"]:
                continue
            if reason := self._reason(command, node):
                was_ready = self._unready.get(uid_of(node), (-inf, -inf))[1] < cutoff_s
                requested.setdefault(_budget_node_pool(node), Counter())[reason] += was_ready
                if self._may_still_serve(node, command):
                    may_serve.add(_budget_node_pool(node))
        for node_pool, counts in sorted(requested.items()):
            yield from self._check_node_pool(
                node_pool, counts, command, writer, may_serve=node_pool in may_serve
            )

    def _may_still_serve(self, node: JSON, command: JSON) -> bool:
        """Return whether the node has pods, and cannot seem to be NotReady for five minutes."""
        start_s, _ = self._unready.get(uid_of(node), (-inf, -inf))
        age_s = self._truth.time_s() - start_s + self._history.tolerances.skew_s
        return age_s < POD_EVICTION_DELAY_S and bool(self._history.known_pods(node, command))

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
        self,
        node_pool: str,
        requested: Counter[str],
        command: JSON,
        writer: str,
        *,
        may_serve: bool,
    ) -> Iterator[str]:
        cutoff_s = self._truth.time_s() - self._history.tolerances.staleness_s
        excluded = {node["uid"] for node in command["spec"]["nodes"]}
        excluded -= {
            uid for uid, (start, end) in self._unready.items() if start < cutoff_s and end == inf
        }
        for other in self._truth.all("Disruption"):
            if self._truth.is_unseen_command(other, writer, self._history.tolerances.staleness_s):
                excluded |= {node["uid"] for node in other["spec"].get("nodes") or ()}
        owned = [n for n in self._truth.all("Node") if _budget_node_pool(n) == node_pool]
        owned = [node for node in owned if self._truth.is_managed_node(node)]
        recently_deleted = [
            at
            for owner, at in self._deleted_nodes.values()
            if owner == node_pool and at >= cutoff_s
        ]
        for reason, count in requested.items():
            since = self._leaving_since if reason == "Unhealthy" else self._disrupting_since
            disrupting = sum(
                uid_of(node) not in excluded and since.get(uid_of(node), cutoff_s) < cutoff_s
                for node in owned
            )
            allowed = self._max_allowed(node_pool, reason, len(owned) + len(recently_deleted))
            used = count + disrupting if count or may_serve else 0
            if allowed is not None and max(used, 1) > allowed:
                yield (
                    f"the command disrupts {count} nodes of {node_pool} for {reason} with "
                    f"{disrupting} already disrupting, but the budget allows {allowed}"
                )

    def _max_allowed(self, node_pool: str, reason: str, node_count: int) -> int | None:
        """Return the most generous limit among the versions of the budgets that unmoor may still
        have cached, or None for no limit.
        """
        cutoff_s = self._truth.time_s() - self._history.tolerances.staleness_s
        versions = self._budget_history.get(node_pool, [])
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
        """Return whether unmoor must see the budget as active, even with clock skew and a stale
        cache.
        """
        if "schedule" not in budget:
            return True
        minute = HOURLY_SCHEDULE.fullmatch(budget["schedule"])
        length = DURATION_MINUTES.fullmatch(budget["duration"])
        assert minute is not None, "the budget invariant supports only hourly schedules"
        assert length is not None, "the budget invariant supports only durations in minutes"
        skew_s = self._history.tolerances.skew_s
        early_s = self._history.tolerances.staleness_s + skew_s
        since_s = (self._truth.now().timestamp() - early_s - 60.0 * int(minute[1])) % HOUR_S
        return since_s + early_s + skew_s < 60.0 * int(length[1])

    def record(self, entry: WriteRecord, writer: str) -> None:
        del writer
        obj, now_s = entry.obj, self._truth.time_s()
        match kind_of(obj):
            case "NodePool":
                self._record_budgets(name_of(obj), json.dumps(list_budgets(obj)))
            case "Node" if entry.type == "DELETED":
                self._disrupting_since.pop(uid_of(obj), None)
                self._leaving_since.pop(uid_of(obj), None)
                self._deleted_nodes[uid_of(obj)] = (_budget_node_pool(obj), now_s)
            case "Node":
                self._record_readiness(obj)
                self._record_disrupting(obj)
            case "NodeClaim" if is_deleting(obj) or entry.type == "DELETED":
                provider_id = get_status(obj).get("providerID", "")
                for node in self._truth.nodes_for(provider_id):
                    self._record_disrupting(node)
            case _:
                pass

    def _record_budgets(self, node_pool: str, text: str) -> None:
        versions = self._budget_history.setdefault(node_pool, [])
        if not versions or versions[-1][1] != text:
            versions.append((self._truth.time_s(), text))

    def _record_readiness(self, node: JSON) -> None:
        start_s, end_s = self._unready.get(uid_of(node), (-inf, -inf))
        if has_condition(node, "Ready") == (end_s == inf):
            now_s = self._truth.time_s()
            self._unready[uid_of(node)] = (start_s, now_s) if end_s == inf else (now_s, inf)

    def _record_disrupting(self, node: JSON) -> None:
        node_claims = self._truth.node_claims_for(node["spec"].get("providerID", ""))
        is_deleted = is_deleting(node) or any(is_deleting(m) for m in node_claims)
        is_leaving = is_deleted or names.DISRUPTION in get_annotations(node)
        for since, is_counted in (
            (self._leaving_since, is_leaving),
            (self._disrupting_since, is_leaving or not has_condition(node, "Ready")),
        ):
            if is_counted:
                since.setdefault(uid_of(node), self._truth.time_s())
            else:
                since.pop(uid_of(node), None)


def _budget_node_pool(node: JSON) -> str:
    """Return an initialized node's NodePool, or "" for a node that does not count."""
    labels = node["metadata"].get("labels") or {}
    is_initialized = labels.get(names.INITIALIZED) == names.TRUE
    return pool_name(node) if is_initialized else ""


def _resolve_node_count(nodes: Any, total: int) -> int:
    text = str(nodes)
    return ceil(int(text[:-1]) * total / 100) if text.endswith("%") else int(text)


class DisruptionInvariant(Protocol):
    """A stateful invariant about disruption commands."""

    name: str

    def check(self, entry: WriteRecord, writer: str) -> Iterator[str]:
        """Yield the violations in one of unmoor's writes. Called before ``record``."""

    def record(self, entry: WriteRecord, writer: str) -> None:
        """Record a write. ``writer`` is "" unless unmoor made it."""


def disruption_invariants(history: CommandHistory) -> tuple[DisruptionInvariant, ...]:
    return (
        ProtectionInvariant(history),
        BudgetInvariant(history),
        WindowInvariant(history),
        repair.RepairInvariant(history),
        CooldownInvariant(history),
        CostInvariant(history),
        BillInvariant(history),
        OscillationInvariant(history),
        concurrency.CommandLimitInvariant(history),
        concurrency.ReservationInvariant(history),
        LastReplicaInvariant(history),
        RunningWorkInvariant(history),
        surge.SurgeInvariant(history),
        SurgeUndoInvariant(history),
        DeviceInvariant(history),
    )
