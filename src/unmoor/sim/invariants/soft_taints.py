"""Soft taints stay only on leaving nodes, and do not steer new pods to one node or zone.

A soft taint evicts no pod, so only those that remain once the cluster is at rest are checked.
"""

from __future__ import annotations

from collections.abc import Iterator

from unmoor.model import names
from unmoor.model.config.settings import CONFIG_MAP_NAME, NAMESPACE
from unmoor.model.core.meta import JSON
from unmoor.sim.invariants.ground_truth import (
    GroundTruth,
    get_annotations,
    get_status,
    get_zone,
    has_condition,
    is_active,
    is_deleting,
    list_marks,
    name_of,
    pool_name,
)
from unmoor.sim.invariants.repair import is_unhealthy_or_requested

SETTING = "unmoor.softTaints"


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
    claims = truth.node_claims_of(node)
    has_reason = any(has_condition(c, kind) for c in claims for kind in ("Drifted", "Expired"))
    return has_reason or is_unhealthy_or_requested(truth, node)


def list_lasting(truth: GroundTruth) -> Iterator[JSON]:
    """Yield the nodes whose soft taints no ranking, running command or failing pod explains."""
    if any(map(is_active, truth.all("Disruption"))):
        return
    for node in filter(list_soft_taints, truth.all("Node")):
        is_failing = any(map(_has_failed, truth.pods_on(name_of(node))))
        if not (is_failing or is_deleting(node) or get_choice(truth, node) == names.TRUE):
            yield node


def _has_failed(pod: JSON) -> bool:
    statuses = get_status(pod).get("containerStatuses") or ()
    return not has_condition(pod, "Ready") or any(s.get("restartCount") for s in statuses)


def may_leave(truth: GroundTruth, node: JSON) -> bool:
    """Beside Karpenter, a node is replaced before it expires, and no condition shows that."""
    claims = truth.node_claims_of(node) if truth.is_beside else []
    return is_due(truth, node) or any(claim["spec"]["expireAfter"] != "Never" for claim in claims)


def describe_concentration(truth: GroundTruth, pool: str) -> str:
    """Return how the soft taints of a pool concentrate its new pods, or ""."""
    usable = [
        node
        for node in truth.all("Node")
        if pool_name(node) == pool and truth.is_managed_node(node) and _takes_pods(node)
    ]
    preferred = [node for node in usable if not list_soft_taints(node)]
    if len(preferred) <= 1:
        return "fewer than two nodes of its pool are open to new pods"
    if len(set(map(get_zone, preferred))) == 1 < len(set(map(get_zone, usable))):
        return "its pool is open to new pods in only one of its zones"
    return ""


def _takes_pods(node: JSON) -> bool:
    marks = set(list_marks(node)) - {names.WAITING_SINCE}
    is_closed = node["spec"].get("unschedulable") or is_deleting(node) or marks
    return has_condition(node, "Ready") and not is_closed
