"""Invariant: without the ranking, only leaving nodes get soft taints, and others stay open.

While a rollout moves a single replica, no outdated node needs to stay open, and one in the last
quarter of its lifetime counts as outdated.

It reads raw objects and shares no code with the policy that it checks.
"""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Iterator
from datetime import datetime
from math import ceil, inf

from unmoor.model import duration, names, quantity
from unmoor.model.config.settings import CONFIG_MAP_NAME, NAMESPACE
from unmoor.model.core.meta import JSON
from unmoor.sim.apiserver.storage import WriteRecord
from unmoor.sim.invariants.command_history import CommandHistory
from unmoor.sim.invariants.ground_truth import (
    GroundTruth,
    created_at,
    get_annotations,
    get_status,
    get_zone,
    has_condition,
    is_active,
    is_deleting,
    is_workload,
    kind_of,
    list_budgets,
    list_marks,
    name_of,
    owner_uid,
    pool_name,
    uid_of,
)
from unmoor.sim.invariants.methods import parse_seconds
from unmoor.sim.invariants.repair import is_unhealthy_or_requested
from unmoor.sim.invariants.tally import Check

SETTING = "unmoor.softTaints"
DECISION_AGE_S = 180.0
"""A write may rest on a decision of this age, on top of the staleness of the cache."""
MIN_UNREADY_S = 300.0
MAX_CRASH_AGE_S = 900.0
"""The kubelet restarts a container within five minutes, and forgets its crashes ten later."""
_CLUSTER_LIMITS = ("unmoor.maxDisruptedNodes", "unmoor.maxConcurrentCommands")
_EXPIRY_TURN_S = 1800.0
"""Enough to launch a node, and to stop and start the swarm's pods."""


def list_soft_taints(node: JSON) -> list[JSON]:
    keys, taints = (names.LESS_PREFERRED, names.SOFT_TAINT), node["spec"].get("taints") or ()
    return [taint for taint in taints if taint["key"] in keys and taint.get("value") == names.TRUE]


def get_choice(truth: GroundTruth, node: JSON) -> str:
    """Return "true", "false" or "auto" for the node's pool."""
    config = truth.get("ConfigMap", CONFIG_MAP_NAME, NAMESPACE) or {}
    cluster = str((config.get("data") or {}).get(SETTING, "auto"))
    pool = truth.node_pool_for(node) or {"metadata": {}}
    own = get_annotations(pool).get(names.SOFT_TAINTS, cluster)
    return cluster if cluster == names.FALSE else own


def is_due(truth: GroundTruth, node: JSON) -> bool:
    claims = truth.node_claims_for(node["spec"].get("providerID", ""))
    has_reason = any(has_condition(c, kind) for c in claims for kind in ("Drifted", "Expired"))
    return has_reason or is_unhealthy_or_requested(truth, node)


def _is_leaving(truth: GroundTruth, node: JSON, skew_s: float = 0.0) -> bool:
    """Beside Karpenter, no condition marks an expiry. It is due in the last quarter of the
    lifetime, or earlier if the pool or a pod has maintenance windows. A node that may have to wait
    for its turn can be due that much earlier, once it is 30 minutes old and past its first quarter.
    """
    claims = truth.node_claims_for(node["spec"].get("providerID", "")) if truth.is_beside else []
    pool = truth.node_pool_for(node) or {"metadata": {}}
    sources = (pool, *truth.all("Namespace"), *truth.pods_on(name_of(node))) if claims else ()
    has_windows = any(names.MAINTENANCE_WINDOWS in get_annotations(obj) for obj in sources)
    share = 0.0 if has_windows else 0.75
    for claim in claims:
        if (ttl_s := parse_seconds(claim["spec"]["expireAfter"])) is None:
            continue
        age_s = (truth.now() - created_at(claim)).total_seconds() + skew_s + 1
        wait_s = _get_max_expiry_wait_s(truth, pool, node) if age_s >= max(ttl_s / 4, 1800) else 0.0
        if age_s + wait_s >= share * ttl_s:
            return True
    return is_due(truth, node)


def _get_max_expiry_wait_s(truth: GroundTruth, pool: JSON, node: JSON) -> float:
    """Return an upper bound on how long an expiring node waits for its turn beside Karpenter.

    It assumes that the nodes go one at a time, and is infinite if a window, a scheduled budget or a
    gang sets the time.
    """
    pools = {name_of(p): p for p in truth.all("NodePool") if _take_turns(truth, pool, p)}
    claims = [c for c in truth.all("NodeClaim") if c["spec"]["expireAfter"] != "Never"]
    if not (claims := [claim for claim in claims if pool_name(claim) in pools]):
        return 0.0
    pods = (pod for c in claims for pod in truth.pods_on(get_status(c).get("nodeName", "-")))
    budgets = (budget for member in pools.values() for budget in list_budgets(member))
    labels = (pod["metadata"].get("labels") or {} for pod in truth.pods_on(name_of(node)))
    if (
        any(names.MAINTENANCE_WINDOWS in get_annotations(obj) for obj in (*pools.values(), *pods))
        or any("schedule" in budget and _limits_expiration(budget) for budget in budgets)
        or any(key in own for own in labels for key in names.GANG_LABELS)
    ):
        return inf
    paces_s = sum(_get_pace_s(pools[pool_name(claim)]) for claim in claims)
    return paces_s + (len(claims) - 1) * _get_turn_s(truth)


def _take_turns(truth: GroundTruth, pool: JSON, other: JSON) -> bool:
    settings = (truth.get("ConfigMap", CONFIG_MAP_NAME, NAMESPACE) or {}).get("data") or {}
    if pool == other or any(limit in settings for limit in _CLUSTER_LIMITS):
        return True
    key, other_key = (get_annotations(p).get(names.ROLLOUT_TOPOLOGY_KEY) for p in (pool, other))
    return key is not None and key == other_key


def _limits_expiration(limit: JSON) -> bool:
    return "reasons" not in limit or "Expired" in limit["reasons"]


def _get_pace_s(pool: JSON) -> float:
    text = get_annotations(pool).get(names.PACE, "[]")
    paces: list[JSON] = json.loads(text) if text.startswith("[") else [{"interval": text}]
    return max((duration.parse(p["interval"]) for p in paces if _limits_expiration(p)), default=0.0)


def _get_turn_s(truth: GroundTruth) -> float:
    """A turn may be expected to take as long as any earlier command, rounded up."""
    lengths_s = (
        (datetime.fromisoformat(end) - created_at(command)).total_seconds()
        for command in truth.all("Disruption")
        if (end := get_status(command).get("finishedAt"))
    )
    return _EXPIRY_TURN_S * ceil(max([_EXPIRY_TURN_S, *lengths_s]) / _EXPIRY_TURN_S)


def explain_needless(truth: GroundTruth, node: JSON) -> str:
    """Say why a node of a pool without the ranking must lose its soft taints, or return ""."""
    if names.DISRUPTION in get_annotations(node) or _may_be_stuck(truth, node):
        return ""
    is_steering = any(_moves_single_replica(truth, c) for c in truth.all("Disruption"))
    if is_steering and (_is_leaving(truth, node) or _expires_soon(truth, node, 0.0)):
        return ""
    if not _is_leaving(truth, node):
        return "it is not leaving"
    pool = _list_pool(truth, node)
    pods = (pod for other in pool for pod in truth.pods_on(name_of(other)) if is_workload(pod))
    smallest = min(map(_get_cpu, pods), default=0)
    untainted = (other for other in pool if _is_usable(other) and not list_soft_taints(other))
    with_room = [other for other in untainted if _get_free_cpu(truth, other) >= smallest]
    return _describe_lack(with_room, [other for other in pool if _is_usable(other)])


def _moves_single_replica(truth: GroundTruth, command: JSON) -> bool:
    """Such a pod must land on a node that stays, so all that leave may be tainted meanwhile."""
    spec = command["spec"]
    if spec.get("method") not in {"drift", "expiration", "repair"} or not is_active(command):
        return False
    owners = (*spec.get("moved", ()), *get_status(command).get("moved", ()))
    # A pod that became ready after the command was created is not recorded until the drain.
    pods = (pod for node in spec.get("nodes", ()) for pod in truth.pods_on(node["name"]))
    replicas = Counter(owner_uid(pod) for pod in truth.all("Pod") if is_workload(pod))
    is_single = any(owner_uid(pod) and replicas[owner_uid(pod)] == 1 for pod in pods)
    return is_single or any(owner.get("ready", 0) <= 1 for owner in owners)


def _expires_soon(truth: GroundTruth, node: JSON, skew_s: float) -> bool:
    pool = truth.node_pool_for(node) or {"spec": {}}
    for claim in truth.node_claims_for(node["spec"].get("providerID", "")):
        own = claim["spec"].get("expireAfter")
        ttl_s = parse_seconds(own) if own else pool["spec"].get("ttlSecondsUntilExpired")
        age_s = (truth.now() - created_at(claim)).total_seconds() + skew_s + 1
        if ttl_s is not None and age_s >= 0.75 * ttl_s:
            return True
    return False


def _list_pool(truth: GroundTruth, node: JSON) -> list[JSON]:
    in_pool = (other for other in truth.all("Node") if pool_name(other) == pool_name(node))
    return [other for other in in_pool if truth.is_managed_node(other)]


def _may_be_stuck(truth: GroundTruth, node: JSON, skew_s: float = 0.0) -> bool:
    """A node on which the pods of several workloads do not start is tainted in any case."""
    return sum(_has_not_started(truth, pod, skew_s) for pod in truth.pods_on(name_of(node))) > 1


def _has_not_started(truth: GroundTruth, pod: JSON, skew_s: float) -> bool:
    """A running pod counts only if it stays unready or keeps crashing, while a sibling is ready
    on another node.
    """
    is_working = has_condition(pod, "Ready") and not _has_just_crashed(truth, pod, skew_s)
    if (phase := get_status(pod).get("phase")) != "Running" or is_working:
        return phase == "Pending"
    age_s = (truth.now() - created_at(pod)).total_seconds() + skew_s
    return age_s >= MIN_UNREADY_S and any(
        has_condition(other, "Ready") and other["spec"].get("nodeName") != pod["spec"]["nodeName"]
        for other in truth.all("Pod")
        if owner_uid(other) == owner_uid(pod)
    )


def _has_just_crashed(truth: GroundTruth, pod: JSON, skew_s: float) -> bool:
    for status in get_status(pod).get("containerStatuses") or ():
        ended = ((status.get("lastState") or {}).get("terminated") or {}).get("finishedAt")
        since_s = (truth.now() - datetime.fromisoformat(ended)).total_seconds() if ended else inf
        if status.get("restartCount", 0) > 1 and since_s < MAX_CRASH_AGE_S + skew_s:
            return True
    return False


def _is_usable(node: JSON) -> bool:
    """The annotation of a wait only records its start, so the node still takes pods."""
    marks = set(list_marks(node)) - {names.WAITING_SINCE}
    is_closed = node["spec"].get("unschedulable") or is_deleting(node) or marks
    return has_condition(node, "Ready") and not is_closed


def _get_cpu(pod: JSON) -> int:
    requests = ((c.get("resources") or {}).get("requests") or {} for c in pod["spec"]["containers"])
    return sum(quantity.parse(request.get("cpu", "0")) for request in requests)


def _get_free_cpu(truth: GroundTruth, node: JSON) -> int:
    used = sum(_get_cpu(pod) for pod in truth.pods_on(name_of(node)) if is_workload(pod))
    return quantity.parse(get_status(node)["allocatable"]["cpu"]) - used


def _describe_lack(open_nodes: list[JSON], pool: list[JSON]) -> str:
    if len(open_nodes) <= 1:
        return "fewer than two nodes of its pool are open to new pods"
    if len(set(map(get_zone, open_nodes))) == 1 < len(set(map(get_zone, pool))):
        return "its pool is open to new pods in only one of its zones"
    return ""


class SoftTaintInvariant:
    """Checks each write that taints a node. Free room is only checked once the cluster rests."""

    name = "only-leaving-nodes-are-tainted"

    def __init__(self, history: CommandHistory) -> None:
        self._history, self._truth = history, history.truth
        self._leaving_at: dict[str, float] = {}
        """By node name: the last write at which it was due."""
        self._steered_at = -inf
        self._stuck_at: dict[str, float] = {}
        self._closed: dict[str, tuple[JSON, float]] = {}
        """By UID: a node as it last took pods, and when it stopped."""
        self._opened_at: dict[str, float] = {}

    def check(self, entry: WriteRecord, writer: str) -> Iterator[str]:
        del writer
        truth, node = self._truth, entry.obj
        if node.get("kind") != "Node" or not list_soft_taints(node):
            return
        if list_soft_taints(entry.old or node) or get_choice(truth, node) == names.TRUE:
            return
        yield Check.APPLIES
        since_s = truth.time_s() - self._history.tolerances.staleness_s - DECISION_AGE_S
        skew_s = self._history.tolerances.skew_s
        if _may_be_stuck(truth, node, skew_s) or self._stuck_at.get(name_of(node), -inf) >= since_s:
            return
        was_leaving = self._leaving_at.get(name_of(node), -inf) >= since_s
        is_leaving = was_leaving or _is_leaving(truth, node, skew_s)
        commands = truth.all("Disruption")
        is_steering = self._steered_at >= since_s or any(
            _moves_single_replica(truth, c) for c in commands
        )
        if is_steering and (is_leaving or _expires_soon(truth, node, skew_s)):
            return
        if not is_leaving:
            yield "the node is not due for drift, expiration or repair"
        usable = [n for n in _list_pool(truth, node) if _is_usable(n)]
        closed = (n for n, at_s in self._closed.values() if at_s >= since_s)
        others = {uid_of(n): n for n in (*closed, *usable) if pool_name(n) == pool_name(node)}
        peers = (n for uid, n in others.items() if uid != uid_of(node))
        open_nodes = [n for n in peers if not (list_soft_taints(n) and _is_leaving(truth, n))]
        known = [n for n in usable if self._opened_at.get(uid_of(n), inf) < since_s]
        if lack := _describe_lack(open_nodes, known):
            yield f"the node is tainted although {lack}"

    def record(self, entry: WriteRecord, writer: str) -> None:
        """Note the state before a write, which a process may still see afterwards."""
        del writer
        truth, old, now_s = self._truth, entry.old, self._truth.time_s()
        if old is None:
            return
        skew_s = self._history.tolerances.skew_s
        if kind_of(old) == "Pod" and (name := old["spec"].get("nodeName")):
            if _has_not_started(truth, old, skew_s) and any(
                uid_of(pod) != uid_of(old) and _has_not_started(truth, pod, skew_s)
                for pod in truth.pods_on(name)
            ):
                self._stuck_at[name] = now_s
        elif kind_of(old) == "NodeClaim":
            if has_condition(old, "Drifted") or has_condition(old, "Expired"):
                self._leaving_at[get_status(old).get("nodeName", "")] = now_s
        elif kind_of(old) == "Node":
            self._record_node(old, entry)
        elif kind_of(old) == "Disruption" and _moves_single_replica(truth, old):
            self._steered_at = now_s

    def _record_node(self, old: JSON, entry: WriteRecord) -> None:
        truth, now_s = self._truth, self._truth.time_s()
        if is_unhealthy_or_requested(truth, old):
            self._leaving_at[name_of(old)] = now_s
        if not _is_usable(old):
            self._opened_at.pop(uid_of(old), None)
        elif entry.type == "DELETED" or not _is_usable(entry.obj):
            self._closed[uid_of(old)] = old, now_s
        if _is_usable(entry.obj):
            self._opened_at.setdefault(uid_of(old), now_s)
