"""An upper bound on how long an expiring node waits for its turn beside Karpenter.

It assumes that the nodes go one at a time, and shares no code with the policy's schedule.
"""

from __future__ import annotations

import json
from datetime import datetime
from math import ceil, inf

from unmoor.model import duration, names
from unmoor.model.config.settings import CONFIG_MAP_NAME, NAMESPACE
from unmoor.model.core.meta import JSON
from unmoor.sim.invariants.ground_truth import (
    GroundTruth,
    created_at,
    get_annotations,
    get_status,
    list_budgets,
    name_of,
    pool_name,
)

CLUSTER_LIMITS = ("unmoor.maxDisruptedNodes", "unmoor.maxConcurrentCommands")
TURN_S = 1800.0
"""Enough to launch a node, and to stop and start the swarm's pods."""


def get_max_wait_s(truth: GroundTruth, pool: JSON, node: JSON) -> float:
    """Return the bound, or infinity if a window, a scheduled budget or a gang sets the time."""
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
    if pool == other or any(limit in settings for limit in CLUSTER_LIMITS):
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
    return TURN_S * ceil(max([TURN_S, *lengths_s]) / TURN_S)
