"""Soft taints stay only on leaving nodes, and do not steer new pods to one node or zone.

They are checked at each write that taints a node, and again once the cluster is at rest.
"""

from collections.abc import Iterator
from math import inf

from tests.invariants.command_history import CommandHistory, WriteInvariant
from tests.invariants.ground_truth import (
    GroundTruth,
    get_annotations,
    get_status,
    get_zone,
    has_condition,
    is_active,
    is_deleting,
    kind_of,
    list_marks,
    name_of,
    pool_name,
    uid_of,
)
from tests.invariants.methods import get_lifetime_s, may_end_wait
from tests.invariants.repair import is_unhealthy_or_requested
from tests.invariants.tally import Check
from unmoor.model import names
from unmoor.model.config.settings import CONFIG_MAP_NAME, NAMESPACE
from unmoor.model.core.meta import JSON
from unmoor.sim.apiserver.storage import WriteRecord

SETTING = "unmoor.softTaints"
DECISION_AGE_S = 180.0
"""A write may rest on a ranking of this age, on top of the staleness of the cache."""
MIN_FAILING_PODS = 2
"""A node on which this many pods do not start may be tainted in any case."""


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
    usable = _list_usable(truth, pool)
    return _describe_lack([node for node in usable if not list_soft_taints(node)], usable)


def _list_usable(truth: GroundTruth, pool: str) -> list[JSON]:
    members = (node for node in truth.all("Node") if pool_name(node) == pool)
    return [node for node in members if truth.is_managed_node(node) and _takes_pods(node)]


def _describe_lack(preferred: list[JSON], usable: list[JSON]) -> str:
    if len(preferred) <= 1:
        return "fewer than two nodes of its pool are open to new pods"
    if len(set(map(get_zone, preferred))) == 1 < len(set(map(get_zone, usable))):
        return "its pool is open to new pods in only one of its zones"
    return ""


def _takes_pods(node: JSON) -> bool:
    marks = set(list_marks(node)) - {names.WAITING_SINCE, names.WAITING_FOR}
    is_closed = node["spec"].get("unschedulable") or is_deleting(node) or marks
    return has_condition(node, "Ready") and not is_closed


class SoftTaintInvariant(WriteInvariant):
    """Without the ranking, a write taints only a node that is leaving, and leaves others open.

    A rollout may steer its pods away from every node that is outdated or will expire.
    """

    name = "only-leaving-nodes-are-tainted"
    checked_kinds: tuple[str, ...] = ("Node",)
    recorded_kinds: tuple[str, ...] = ("Pod", "Node", "NodeClaim", "Disruption")

    def __init__(self, history: CommandHistory) -> None:
        super().__init__(history)
        self._rollout_until = -inf
        self._due_until: dict[str, float] = {}
        """By node name: the last write before which it was due for replacement."""
        self._failing_until: dict[str, float] = {}
        """By node name: the last write before which several of its pods were failing."""
        self._opened_at: dict[str, float] = {}
        """By node name: when it last began to take pods."""
        self._closed: dict[str, tuple[JSON, float]] = {}
        """By node name: the node as it last took pods, and when it ceased to."""

    def check(self, entry: WriteRecord, _writer: str) -> Iterator[str]:
        truth = self._truth
        node = entry.obj
        is_newly_tainted = list_soft_taints(node) and not list_soft_taints(entry.old or node)
        if not is_newly_tainted or get_choice(truth, node) == names.TRUE:
            return
        yield Check.APPLIES
        since_s = truth.time_s() - self._history.tolerances.staleness_s - DECISION_AGE_S
        was_failing = self._failing_until.get(name_of(node), -inf) >= since_s
        if was_failing or _are_failing(truth.pods_on(name_of(node))):
            return
        is_leaving = may_leave(truth, node) or self._due_until.get(name_of(node), -inf) >= since_s
        has_rollout = self._rollout_until >= since_s or any(
            map(_is_rollout, truth.all("Disruption"))
        )
        if has_rollout and (is_leaving or _will_expire(truth, node)):
            return
        if not is_leaving:
            yield "the node is not due for drift, expiration or repair"
        elif lack := self._describe_known_lack(node, since_s):
            yield f"the node is tainted although {lack}"

    def _describe_known_lack(self, node: JSON, since_s: float) -> str:
        """The writes of a step are unordered, so a node that is not due may yet lose its taints."""
        usable = _list_usable(self._truth, pool_name(node))
        closed = (other for other, at_s in self._closed.values() if at_s >= since_s)
        peers = {name_of(n): n for n in (*closed, *usable) if pool_name(n) == pool_name(node)}
        peers.pop(name_of(node), None)
        preferred = [
            n for n in peers.values() if not (list_soft_taints(n) and is_due(self._truth, n))
        ]
        known = [other for other in usable if self._opened_at.get(name_of(other), -inf) < since_s]
        return _describe_lack(preferred, known)

    def record(self, entry: WriteRecord, _writer: str) -> None:
        """Record the state before the write, which a process may still see afterwards."""
        if (old := entry.old) is None:
            return
        now_s = self._truth.time_s()
        match kind_of(old):
            case "Pod" if (node := old["spec"].get("nodeName")) and _has_failed(old):
                others = (pod for pod in self._truth.pods_on(node) if uid_of(pod) != uid_of(old))
                if _are_failing([old, *others]):
                    self._failing_until[node] = now_s
            case "NodeClaim" if has_condition(old, "Drifted") or has_condition(old, "Expired"):
                self._due_until[get_status(old).get("nodeName", "")] = now_s
            case "Disruption" if _is_rollout(old):
                self._rollout_until = now_s
            case "Node":
                self._record_node(
                    old, takes_pods=entry.type != "DELETED" and _takes_pods(entry.obj)
                )
            case _:
                pass

    def _record_node(self, old: JSON, *, takes_pods: bool) -> None:
        now_s = self._truth.time_s()
        if is_unhealthy_or_requested(self._truth, old):
            self._due_until[name_of(old)] = now_s
        if takes_pods and not _takes_pods(old):
            self._opened_at[name_of(old)] = now_s
        elif _takes_pods(old) and not takes_pods:
            self._closed[name_of(old)] = (old, now_s)


def _are_failing(pods: list[JSON]) -> bool:
    return sum(map(_has_failed, pods)) >= MIN_FAILING_PODS


def _is_rollout(command: JSON) -> bool:
    return is_active(command) and may_end_wait(command)


def _will_expire(truth: GroundTruth, node: JSON) -> bool:
    pool = truth.node_pool_for(node)
    claims = truth.node_claims_of(node)
    return pool is not None and any(get_lifetime_s(pool, claim) < inf for claim in claims)
