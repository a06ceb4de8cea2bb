"""Finds the evidence that lets a default surge end in an eviction, allowing for stale views."""

from __future__ import annotations

import re
from collections import deque
from collections.abc import Iterator

from unmoor.model import names
from unmoor.model.core.meta import JSON
from unmoor.model.karpenter.node_claim import CLAIM_DRIFTED
from unmoor.sim.apiserver.storage import WriteRecord
from unmoor.sim.invariants.command_history import CommandHistory
from unmoor.sim.invariants.ground_truth import (
    created_at,
    get_status,
    has_condition,
    is_deleting,
    is_unschedulable,
    is_workload,
    kind_of,
    name_of,
    owner_uid,
    pool_name,
    typed,
    uid_of,
)

EXTRA_HISTORY_S = 3600.0
"""A stalled watch widens the margin only at the next write, so older versions may be needed."""
_REQUIRED = "requiredDuringSchedulingIgnoredDuringExecution"
_TOPOLOGY_CAUSE = re.compile(r"match pod (topology spread constraints|anti-affinity rules)[,.]")


class FallbackEvidence:
    """Keeps the recent writes, since a cache may still have the versions that they replaced."""

    def __init__(self, history: CommandHistory) -> None:
        self._truth, self._tolerances = history.truth, history.tolerances
        self._writes: deque[tuple[float, WriteRecord]] = deque()

    def record(self, entry: WriteRecord) -> None:
        if kind_of(entry.obj) in {"Pod", "Node", "NodeClaim"}:
            self._writes.append((self._truth.time_s(), entry))
            while self._is_known(self._writes[0][0] + EXTRA_HISTORY_S):
                self._writes.popleft()

    def is_overdue(self, node: JSON, command: JSON) -> bool:
        """Return whether the node had been drifted for ``unmoor.maxWait`` before the command."""
        start = created_at(command)
        times = (typed(claim).since(CLAIM_DRIFTED) or start for claim in self._list_claims(node))
        return any((start - at).total_seconds() >= self._tolerances.max_wait_s for at in times)

    def do_templates_work(self, replica_sets: set[str]) -> bool:
        """Return whether a workload is ready on the template of each replica that has a node."""
        pods = self._list_versions("Pod")
        unbound = {uid_of(pod) for pod in pods if not pod["spec"].get("nodeName")}
        ready = (pod for pod in pods if is_workload(pod) and has_condition(pod, "Ready"))
        working = {pod["spec"].get("nodeName") for pod in ready}
        nodes = (node for node in self._list_versions("Node") if name_of(node) in working)
        pools = {pool_name(node) for node in nodes if not self._is_drifted(node)}
        return all(
            name_of(host) in working or pool_name(host) in pools
            for pod in self._list_known_replicas(replica_sets)
            if uid_of(pod) not in unbound
            if (host := self._truth.get("Node", pod["spec"]["nodeName"]))
        )

    def is_kept_out(self, released: JSON, replica_sets: set[str]) -> bool:
        """Return whether the released pod keeps all replicas unschedulable."""
        owned = (pod for pod in self._list_versions("Pod") if owner_uid(pod) in replica_sets)
        kept_out = {uid_of(p) for p in owned if _waits_for_topology(p) and _avoids(p, released)}
        known = map(uid_of, self._list_known_replicas(replica_sets))
        return bool(kept_out) and kept_out.issuperset(known)

    def _is_known(self, at_s: float) -> bool:
        return at_s < self._truth.time_s() - self._tolerances.staleness_s

    def _list_recent(self, kind: str) -> Iterator[WriteRecord]:
        return (
            e for at_s, e in self._writes if kind_of(e.obj) == kind and not self._is_known(at_s)
        )

    def _list_versions(self, kind: str) -> list[JSON]:
        return [*self._truth.all(kind), *(e.old or e.obj for e in self._list_recent(kind))]

    def _list_known_replicas(self, replica_sets: set[str]) -> Iterator[JSON]:
        new = {uid_of(entry.obj) for entry in self._list_recent("Pod") if entry.old is None}
        owned = (pod for pod in self._truth.all("Pod") if owner_uid(pod) in replica_sets)
        return (p for p in owned if is_workload(p) and not is_deleting(p) and uid_of(p) not in new)

    def _list_claims(self, node: JSON) -> list[JSON]:
        claims, provider_id = self._list_versions("NodeClaim"), node["spec"].get("providerID", "")
        return [claim for claim in claims if get_status(claim).get("providerID") == provider_id]

    def _is_drifted(self, node: JSON) -> bool:
        return {has_condition(claim, CLAIM_DRIFTED) for claim in self._list_claims(node)} == {True}


def _waits_for_topology(pod: JSON) -> bool:
    messages = (c.get("message", "") for c in get_status(pod).get("conditions") or ())
    return is_unschedulable(pod) and any(map(_TOPOLOGY_CAUSE.search, messages))


def _avoids(replica: JSON, released: JSON) -> bool:
    """The selectors of simulated users have only matchLabels."""
    spec, labels = replica["spec"], released["metadata"]["labels"]
    return any(
        term["labelSelector"].get("matchLabels", {}).items() <= labels.items()
        for term in (
            *spec.get("topologySpreadConstraints", ()),
            *spec.get("affinity", {}).get("podAntiAffinity", {}).get(_REQUIRED, ()),
        )
        if "labelSelector" in term and term["topologyKey"] != names.HOSTNAME
        if term.get("whenUnsatisfiable") != "ScheduleAnyway"
    )
