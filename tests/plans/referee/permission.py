"""May these nodes be disrupted voluntarily? Annotations, ownership, and both kinds of budget."""

from __future__ import annotations

import json
import re
from collections import Counter, defaultdict
from collections.abc import Iterator
from datetime import datetime, timedelta
from math import ceil
from typing import TypeAlias

from cronsim import CronSim

from tests.plans.referee.cluster import Cluster
from tests.plans.referee.objects import JSON, Node, Pod, dig, is_ready, seconds

Faults: TypeAlias = Iterator[tuple[str, str]]
"""The name of a rule, and what breaks it."""
DO_NOT_DISRUPT = "karpenter.sh/do-not-disrupt"
MANAGED_BY = "unmoor.dev/managed-by"
AUTOSCALER = "cluster-autoscaler.kubernetes.io"
_REASONS = {"expiration": "Expired", "drift": "Drifted", "emptiness": "Empty"}
_MACROS = {
    "@hourly": "0 * * * *",
    "@daily": "0 0 * * *",
    "@midnight": "0 0 * * *",
    "@weekly": "0 0 * * 0",
    "@monthly": "0 0 1 * *",
    "@yearly": "0 0 1 1 *",
    "@annually": "0 0 1 1 *",
}


class Permission:
    """Follows a plan from its start: a pod that is lost uses its budget up for good."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._allowed: dict[str, int] = {}
        self._budgets: dict[Pod, list[str]] = defaultdict(list)
        for key, one in cluster.objects["PodDisruptionBudget"].items():
            self._allowed[key] = dig(one, "status.disruptionsAllowed") or 0
            term = {"namespaces": [key.split("/")[0]], "labelSelector": one["spec"].get("selector")}
            for pod in cluster.selected(term):
                self._budgets[pod].append(key)
        self._managed = {
            dig(one, "status").get("providerID")
            for one in cluster.objects["Machine"].values()
            if MANAGED_BY in dig(one, "metadata.annotations")
        }

    def protections(self, method: str, node: Node, now: datetime) -> Faults:
        pools, said = self._cluster.pools, dig(node.raw, "metadata.annotations")
        pool = pools.get(node.pool, {})
        if node.raw and not (self._is_ours(node) if self._managed else pool or not pools):
            yield "not-ours", node.name
        keys = [DO_NOT_DISRUPT]
        keys += ["karpenter.sh/do-not-consolidate"] if method == "consolidation" else []
        keys += [] if pools else [f"{AUTOSCALER}/scale-down-disabled"]
        yield from (("protected-node", f"{node.name}: {k}") for k in keys if said.get(k) == "true")
        if _is_paused(node.raw, now) or _is_paused(pool, now):
            yield "protected-node", f"{node.name} is paused"
        for pod in node.pods.values():
            if not pod.is_terminating and _is_protected(pod, pool, now):
                yield "protected-pod", f"{pod.key} on {node.name}"

    def _is_ours(self, node: Node) -> bool:
        is_marked = MANAGED_BY in dig(node.raw, "metadata.annotations")
        return not node.raw or is_marked or node.raw["spec"].get("providerID") in self._managed

    def pod_budgets(self, command: JSON, evicted: list[Pod]) -> Faults:
        """Pods with a successor go in turns, so one allowed disruption is enough for them all."""
        used = Counter(key for pod in evicted for key in self._budgets[pod])
        found = {key: (count, self._allowed[key]) for key, count in used.items()}
        uses = (one for one in command["budgets"] if one["kind"] == "PodDisruptionBudget")
        if found != (said := {one["name"]: (one["used"], one["allowed"]) for one in uses}):
            yield "pod-budget-figures", f"used and allowed are {found}, not {said}"
        moved = {one["pod"] for one in command["moves"]}
        for pod in sorted(evicted, key=lambda one: one.key not in moved):
            for key in self._budgets[pod]:
                spec = self._cluster.objects["PodDisruptionBudget"][key]["spec"]
                is_healthy = is_ready(pod.raw)
                counts = is_healthy or spec.get("unhealthyPodEvictionPolicy") != "AlwaysAllow"
                is_refused = len(self._budgets[pod]) > 1 or (counts and not self._allowed[key])
                if is_refused and command["method"] != "termination":
                    yield "pod-budget", f"{key} refuses the eviction of {pod.key}"
                if is_healthy and pod.key not in moved:
                    self._allowed[key] = max(self._allowed[key] - 1, 0)

    def node_budgets(self, method: str, going: list[Node], now: datetime) -> Faults:
        for name in sorted({one.pool for one in going} & self._cluster.pools.keys()):
            mine = [one for one in going if one.pool == name]
            members = [
                one
                for one in self._cluster.nodes.values()
                if one.pool == name
                and (not one.raw or one.labels.get("karpenter.sh/initialized") == "true")
                and (not self._managed or self._is_ours(one))
            ]
            down = len({*mine, *(one for one in members if not one.is_up)})
            is_empty = all(pod.is_fixed for one in mine for pod in one.pods.values())
            reason = _REASONS.get(method, "Empty" if is_empty else "Underutilized")
            for size in _open_budgets(self._cluster.pools[name], reason, now):
                most = ceil(int(size[:-1]) * len(members) / 100) if "%" in size else int(size)
                if down > most:
                    yield "node-budget", f"{down} nodes of {name} are down, {most} may be"


def _open_budgets(pool: JSON, reason: str, now: datetime) -> Iterator[str]:
    default = [{"nodes": "10%"}] if pool["kind"] == "NodePool" else []
    text = dig(pool, "metadata.annotations").get("unmoor.dev/budgets")
    for one in json.loads(text) if text else dig(pool, "spec.disruption").get("budgets", default):
        if schedule := one.get("schedule"):
            earliest = now - timedelta(seconds=seconds(one["duration"]))
            if next(CronSim(_MACROS.get(schedule, schedule), earliest)) > now:
                continue
        if reason in (one.get("reasons") or [reason]):
            yield str(one["nodes"])


def _is_paused(obj: JSON, now: datetime) -> bool:
    text = dig(obj, "metadata.annotations").get("unmoor.dev/paused", "")
    until = re.search(r"until=([^,\s]+)", text)
    return now < datetime.fromisoformat(until[1]) if until else text not in {"", "false"}


def _is_protected(pod: Pod, pool: JSON, now: datetime) -> bool:
    value, started = pod.annotations.get(DO_NOT_DISRUPT, ""), dig(pod.raw, "status.startTime")
    age_s = max((now - datetime.fromisoformat(started)).total_seconds(), 0) if started else 0
    is_undisturbed = value == "true" or age_s < seconds(value)
    if pod.is_fixed:
        return is_undisturbed and pool.get("kind") == "NodePool"
    is_unsafe = not pool and pod.annotations.get(f"{AUTOSCALER}/safe-to-evict") == "false"
    return is_undisturbed or is_unsafe or pod.annotations.get("karpenter.sh/do-not-evict") == "true"
