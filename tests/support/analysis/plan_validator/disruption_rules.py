"""Checks that a disruption is allowed: annotations, ownership, PDBs and node budgets."""

import json
import re
from collections import Counter, defaultdict
from collections.abc import Iterator
from datetime import datetime, timedelta
from math import ceil
from zoneinfo import ZoneInfo

from cronsim import CronSim

from tests.support.analysis.plan_validator.cluster import DumpedCluster
from tests.support.analysis.plan_validator.objects import (
    JSON,
    ZONE,
    Node,
    Pod,
    dig,
    is_ready,
    parse_seconds,
)

type Violations = Iterator[tuple[str, str]]
"""The name of a rule, and what breaks it."""
DO_NOT_DISRUPT = "karpenter.sh/do-not-disrupt"
MANAGED_BY = "unmoor.dev/managed-by"
INITIALIZED = "karpenter.sh/initialized"
ZONAL_SHIFT = "eks-arc-zonal-shift/impaired-zone"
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


class DisruptionRules:
    """Tracks a plan from its start. A pod that is not recreated consumes its PDB for good."""

    def __init__(self, cluster: DumpedCluster) -> None:
        self._cluster = cluster
        self._allowed: dict[str, int] = {}
        self._pdbs: dict[Pod, list[str]] = defaultdict(list)
        for key, pdb in cluster.objects["PodDisruptionBudget"].items():
            self._allowed[key] = dig(pdb, "status.disruptionsAllowed") or 0
            term = {"namespaces": [key.split("/")[0]], "labelSelector": pdb["spec"].get("selector")}
            for pod in cluster.find_matches(term):
                self._pdbs[pod].append(key)
        self._managed = {
            dig(node_claim, "status").get("providerID")
            for node_claim in cluster.objects["Machine"].values()
            if MANAGED_BY in dig(node_claim, "metadata.annotations")
        }

    def _get_grace_period_s(self, method: str, node: Node | None) -> float | None:
        """Return after how long this method may delete the node's pods, or None if it never may."""
        if node is None or method not in {"expiration", "drift"}:
            return None
        claims = self._cluster.objects["NodeClaim"].values()
        own = (c["spec"] for c in claims if dig(c, "status.nodeName") == node.name)
        spec = next(own, dig(self._cluster.pools.get(node.pool, {}), "spec.template.spec"))
        period = spec.get("terminationGracePeriod")
        return parse_seconds(period) if period else None

    def _is_forced(self, command: JSON, pod: Pod) -> bool:
        """A pod may be deleted by force only after a grace period, and as a named risk."""
        risks = {(risk["pod"], risk["kind"]) for risk in command["risks"]}
        has_period = self._get_grace_period_s(command["method"], pod.node) is not None
        return has_period and (pod.key, "deleted-at-deadline") in risks

    def check_zonal_shift(self, command: JSON) -> Violations:
        nodes = self._cluster.nodes.values()
        shifted = {n.name: n for n in nodes if any(t["key"] == ZONAL_SHIFT for t in n.taints)}
        used = {*command["nodes"], *(move["to"] for move in command["moves"])}
        used.update(partial["node"] for partial in command.get("partialDrains", ()))
        yield from (("zonal-shift", name) for name in sorted(used & shifted.keys()))
        zones = {node.labels.get(ZONE) for node in shifted.values()}
        launched = (new["name"] for new in command["replacements"] if new["zone"] in zones)
        yield from (("zonal-shift", name) for name in launched)

    def check_protections(self, command: JSON, node: Node, now: datetime) -> Violations:
        method = command["method"]
        pools, annotations = self._cluster.pools, dig(node.raw, "metadata.annotations")
        pool = pools.get(node.pool, {})
        if node.raw and not (self._is_managed(node) if self._managed else pool or not pools):
            yield "not-managed", node.name
        keys = [DO_NOT_DISRUPT]
        keys += ["karpenter.sh/do-not-consolidate"] if method == "consolidation" else []
        keys += [] if pools else [f"{AUTOSCALER}/scale-down-disabled"]
        yield from (
            ("protected-node", f"{node.name}: {k}") for k in keys if annotations.get(k) == "true"
        )
        if _is_paused(node.raw, now) or _is_paused(pool, now):
            yield "protected-node", f"{node.name} is paused"
        # A forced drain waits out a protection that expires before its deadline.
        until = now + timedelta(seconds=self._get_grace_period_s(method, node) or 0)
        for pod in (pod for pod in node.pods.values() if not pod.is_terminating):
            if _is_protected(pod, pool, until) and not self._is_forced(command, pod):
                yield "protected-pod", f"{pod.key} on {node.name}"
        named = {risk["pod"] for risk in command["risks"]}
        for pod in node.pods.values():
            is_run_once = pod.spec.get("restartPolicy") in {"Never", "OnFailure"}
            is_evicted = pod.key in {move["pod"] for move in command["moves"]}
            if is_run_once and is_evicted and pod.key not in named:
                yield "unnamed-lost-work", f"{pod.key} on {node.name}"

    def _is_managed(self, node: Node) -> bool:
        is_annotated = MANAGED_BY in dig(node.raw, "metadata.annotations")
        return not node.raw or is_annotated or node.raw["spec"].get("providerID") in self._managed

    def recover_pdbs(self, draining: list[Node], dumped_at: datetime) -> None:
        """A spent PDB counts the pods that running drains have evicted as healthy again."""
        evicted, starting = Counter[str](), Counter[str]()
        for pod, keys in self._pdbs.items() if draining else ():
            created = dig(pod.raw, "metadata.creationTimestamp") or "2000-01-01T00:00:00Z"
            is_young = dumped_at - datetime.fromisoformat(created) < timedelta(minutes=5)
            if pod.owner and pod.is_terminating and pod.node in draining:
                evicted.update(keys)
            elif pod.owner and is_young and not (pod.is_terminating or is_ready(pod.raw)):
                starting.update(keys)
        for key, count in (evicted | starting).items():
            status = self._cluster.objects["PodDisruptionBudget"][key].get("status", {})
            healthy = min(status.get("currentHealthy", 0) + count, status.get("expectedPods", 0))
            if not self._allowed[key]:
                self._allowed[key] = max(healthy - status.get("desiredHealthy", 0), 0)

    def _passes_by_surge(self, pod: Pod, key: str) -> bool:
        """An annotated pod of a Deployment passes a PDB that lacks just one more ready pod."""
        objects = self._cluster.objects
        status, owners = dig(objects["PodDisruptionBudget"][key], "status"), [pod.raw]
        for kind in ("ReplicaSet", "Deployment"):
            names = (o["name"] for o in dig(owners[-1], "metadata.ownerReferences"))
            if (owner := objects[kind].get(f"{pod.namespace}/{next(names, '')}")) is None:
                return False
            owners.append(owner)
        sources = (pod.raw, owners[-1], objects["Namespace"].get(pod.namespace, {}))
        values = (dig(obj, "metadata.annotations").get("unmoor.dev/surge") for obj in sources)
        is_annotated = next(filter(None, values), "") in {"true", "best-effort"}
        return is_annotated and status.get("currentHealthy", 0) >= status.get("desiredHealthy", 0)

    def check_pdbs(self, command: JSON, evicted: list[Pod]) -> Violations:
        """Recreated pods are evicted in batches, so one allowed disruption suffices for all."""
        used = Counter(key for pod in evicted for key in self._pdbs[pod])
        actual = {key: (count, self._allowed[key]) for key, count in used.items()}
        uses = (entry for entry in command["budgets"] if entry["kind"] == "PodDisruptionBudget")
        if actual != (
            reported := {entry["name"]: (entry["used"], entry["allowed"]) for entry in uses}
        ):
            yield "pdb-figures", f"used and allowed are {actual}, not {reported}"
        moved = {entry["pod"] for entry in command["moves"]}
        for pod in sorted(evicted, key=lambda entry: entry.key not in moved):
            for key in self._pdbs[pod]:
                spec = self._cluster.objects["PodDisruptionBudget"][key]["spec"]
                is_healthy = is_ready(pod.raw)
                counts = is_healthy or spec.get("unhealthyPodEvictionPolicy") != "AlwaysAllow"
                is_held = counts and not (self._allowed[key] or self._passes_by_surge(pod, key))
                is_rejected = len(self._pdbs[pod]) > 1 or is_held
                may_wait = command["method"] == "termination" or self._is_forced(command, pod)
                if is_rejected and not (may_wait or _awaits_switchover(command, spec)):
                    yield "pdb", f"{key} refuses the eviction of {pod.key}"
                if is_healthy and pod.key not in moved:
                    self._allowed[key] = max(self._allowed[key] - 1, 0)

    def check_node_budgets(self, method: str, removed: list[Node], now: datetime) -> Violations:
        """A node that is NotReady, or empty and uninitialized, needs only a budget above zero.

        That does not hold for a node with pods during its first five minutes of being NotReady.
        """
        for name in sorted({node.pool for node in removed} & self._cluster.pools.keys()):
            pool_nodes = [node for node in removed if node.pool == name]
            members = [
                node
                for node in self._cluster.nodes.values()
                if node.pool == name
                and _is_initialized(node)
                and (not self._managed or self._is_managed(node))
            ]
            serving = [node for node in pool_nodes if _may_serve(node, now)]
            down = len({*serving, *(node for node in members if not node.is_up)}) if serving else 1
            is_empty = all(pod.is_fixed for node in pool_nodes for pod in node.pods.values())
            reason = _REASONS.get(method, "Empty" if is_empty else "Underutilized")
            text = dig(self._cluster.pools[name], "metadata.annotations").get("unmoor.dev/windows")
            naming = [w for w in json.loads(text or "[]") if reason in w.get("reasons", [reason])]
            if naming and not any(_is_window_open(window, now) for window in naming):
                yield "node-budget", f"no maintenance window of {name} is open for {reason}"
            size_of_pool = len(members) or 1
            for size in _active_budgets(self._cluster.pools[name], reason, now):
                limit = ceil(int(size[:-1]) * size_of_pool / 100) if "%" in size else int(size)
                if down > limit:
                    yield "node-budget", f"{down} nodes of {name} are down, {limit} may be"


def _is_window_open(window: dict, now: datetime) -> bool:
    """Try the window that opened today and the one that opened yesterday."""
    local = now.astimezone(ZoneInfo(window.get("timeZone", "UTC"))).replace(tzinfo=None)
    for day in (local.date(), local.date() - timedelta(days=1)):
        start, end = (datetime.fromisoformat(f"{day}T{window[k]}") for k in ("start", "end"))
        name = f"{day:%a}".lower()
        if name in window.get("days", [name]) and start <= local < end + timedelta(end <= start):
            return True
    return False


def _is_initialized(node: Node) -> bool:
    return not node.raw or node.labels.get(INITIALIZED) == "true"


def _may_serve(node: Node, now: datetime) -> bool:
    has_pods = not all(pod.is_fixed for pod in node.pods.values())
    if not node.raw or is_ready(node.raw):
        return _is_initialized(node) or has_pods
    ready = (c for c in dig(node.raw, "status.conditions") if c["type"] == "Ready")
    since = next((c.get("lastTransitionTime") for c in ready), None)
    return bool(has_pods and since and now - datetime.fromisoformat(since) < timedelta(minutes=5))


def _active_budgets(pool: JSON, reason: str, now: datetime) -> Iterator[str]:
    default = [{"nodes": "10%"}] if pool["kind"] == "NodePool" else []
    text = dig(pool, "metadata.annotations").get("unmoor.dev/budgets")
    for budget in (
        json.loads(text) if text else dig(pool, "spec.disruption").get("budgets", default)
    ):
        if schedule := budget.get("schedule"):
            earliest = now - timedelta(seconds=parse_seconds(budget["duration"]))
            if next(CronSim(_MACROS.get(schedule, schedule), earliest)) > now:
                continue
        reasons = set(budget.get("reasons") or [reason])
        if pool["kind"] == "NodePool" and reasons >= {"Empty", "Drifted", "Underutilized"}:
            reasons.add("Expired")
        if reason in reasons:
            yield str(budget["nodes"])


def _awaits_switchover(command: JSON, pdb_spec: JSON) -> bool:
    roles = dig(pdb_spec, "selector.matchLabels").values()
    is_due = command["method"] in {"drift", "expiration", "repair"}
    return is_due and not {"primary", "master"}.isdisjoint(roles)


def _is_paused(obj: JSON, now: datetime) -> bool:
    text = dig(obj, "metadata.annotations").get("unmoor.dev/paused", "")
    until = re.search(r"until=([^,\s]+)", text)
    return now < datetime.fromisoformat(until[1]) if until else text not in {"", "false"}


def _is_protected(pod: Pod, pool: JSON, now: datetime) -> bool:
    value, started = pod.annotations.get(DO_NOT_DISRUPT, ""), dig(pod.raw, "status.startTime")
    age_s = max((now - datetime.fromisoformat(started)).total_seconds(), 0) if started else 0
    is_do_not_disrupt = value == "true" or age_s < parse_seconds(value)
    if pod.is_fixed:
        return is_do_not_disrupt and pool.get("kind") == "NodePool"
    is_unsafe = not pool and pod.annotations.get(f"{AUTOSCALER}/safe-to-evict") == "false"
    return (
        is_do_not_disrupt or is_unsafe or pod.annotations.get("karpenter.sh/do-not-evict") == "true"
    )
