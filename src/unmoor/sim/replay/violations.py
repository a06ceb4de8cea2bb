"""Detects harm that unmoor does to workloads in a replay, such as evicting a protected pod.

Problems that the dump already had are ignored.
"""

from collections import Counter
from collections.abc import Container, Iterator, Mapping
from enum import StrEnum
from typing import Any

import msgspec

from unmoor.drain.facts import pod_protection
from unmoor.drain.pdbs import pdb_checks
from unmoor.drain.surges import surge
from unmoor.drain.workloads.workload_health import get_workload
from unmoor.model import kinds
from unmoor.model.core import label_selector
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.core.pod_spec import Affinity, PodAffinityTerm
from unmoor.model.duration import format_duration
from unmoor.model.karpenter.api import Origin
from unmoor.model.state.snapshot import View
from unmoor.runtime.middleware import ApiCall
from unmoor.sim.controller import Key
from unmoor.sim.controllers.replay import workload_uid
from unmoor.sim.replay.eviction_counter import MAX_LISTED, get_removed_pod
from unmoor.sim.replay.world import Restored


class ViolationKind(StrEnum):
    """The kinds of violation (docs/reference/formats.md)."""

    PROTECTED_POD = "protectedPodEvicted"
    PDB = "budgetOverrun"
    BARE_POD = "nakedPodLost"
    WORKLOAD_DOWN = "workloadDown"
    REPLICATED_WORKLOAD_DOWN = "multiReplicaWorkloadDown"
    GRACE_PERIOD = "graceCutShort"
    UNSCHEDULABLE = "movedPodUnschedulable"
    PREFERENCE = "preferenceGivenUp"


class ReplayViolation(msgspec.Struct, frozen=True, rename="camel"):
    """One violation for one pod (``namespace/name``), ``at_seconds`` into the replay."""

    at_seconds: int
    kind: ViolationKind = msgspec.field(name="wish")
    pod: str
    message: str


class ViolationWatcher:
    """Watches each pod that unmoor removes, and where its replacement pod is scheduled."""

    def __init__(self, env: Restored, origins: Mapping[Key, Key]) -> None:
        """Call ``after_call`` after each of unmoor's successful API calls.

        ``origins`` maps each replacement pod to the original pod.
        """
        self._env, self._view, self._origins = env, env.ctx.store, origins
        self._satisfied_preferences: dict[tuple[str, ...], set[str]] = {}
        """The preferred affinity terms that each removed pod satisfied, until its replacement is
        bound.

        The key identifies the original pod, as in ``removed``.
        """
        self.removed: dict[str, tuple[str, ...]] = {}
        """Maps each removed pod's UID to the original pod: itself, or the one that it replaced."""
        self._replicated: set[tuple[str, ...]] = set()
        """The workloads that had several replicas when one of their pods was removed."""
        self._deleted_claims: set[str] = set()
        self._recorded: set[tuple[str, ViolationKind]] = set()
        self.violations: list[ReplayViolation] = []
        self.counts: Counter[ViolationKind] = Counter()
        self._view.subscribe(self._on_change)

    def after_call(self, call: ApiCall) -> None:
        """Check an eviction or deletion of a pod, before the store has seen it."""
        if call.verb == "delete" and call.ref.kind == kinds.NODE_CLAIMS.kind:
            self._deleted_claims.add(call.ref.name)
        pod = get_removed_pod(self._view, call)
        if pod is None or pod.uid in self.removed:
            return
        origin = self.removed[pod.uid] = self._origins.get(pod.key, pod.key)
        self._satisfied_preferences[origin] = set(list_satisfied_preferences(self._view, pod))
        for kind, message in self._check_removal(pod, is_eviction=bool(call.subresource)):
            self._record(pod, kind, message)

    def after_karpenter_call(self, call: ApiCall) -> None:
        """Check a removal by Karpenter if unmoor caused it, by deleting the pod's NodeClaim."""
        if (pod := get_removed_pod(self._view, call)) and (node := self._view.node(pod.node_name)):
            claim = self._view.node_claim_for_node(node)
            if claim is not None and claim.name in self._deleted_claims:
                self.after_call(call)

    def prune(self, uids: Container[str], origins: Container[Key]) -> None:
        """Forget all pods but those with these UIDs or origins."""
        self.removed = {uid: origin for uid, origin in self.removed.items() if uid in uids}
        self._deleted_claims = set(filter(self._view.node_claim, self._deleted_claims))
        self._recorded = {entry for entry in self._recorded if entry[0] in uids}
        self._satisfied_preferences = {
            key: terms for key, terms in self._satisfied_preferences.items() if key in origins
        }
        self._replicated = {
            owners for owners in self._replicated if any(map(self._view.pods_owned_by, owners))
        }

    def _check_removal(self, pod: Pod, *, is_eviction: bool) -> Iterator[tuple[ViolationKind, str]]:
        view = self._view
        node_claim = view.node_claim_for_node(node) if (node := view.node(pod.node_name)) else None
        origin = node_claim.origin if node_claim else Origin.PROVISIONER
        if blocker := pod_protection.get_pod_protection(pod, self._env.clock.now(), origin):
            yield ViolationKind.PROTECTED_POD, f"it is annotated {blocker.annotation}"
        if not is_eviction:
            for pdb in pdb_checks.get_pdbs(view, pod):
                if pdb_checks.is_pdb_exhausted(pdb, pod):
                    yield (
                        ViolationKind.PDB,
                        f"deleted while PodDisruptionBudget {pdb.name} allowed none",
                    )
        yield from self._check_availability(pod)

    def _check_availability(self, pod: Pod) -> Iterator[tuple[ViolationKind, str]]:
        view, owner = self._view, pod.metadata.controller
        if pod.is_released:
            replica_sets = surge.list_replica_sets(view, pod)
            replicas = (p for rs in replica_sets for p in view.pods_owned_by(rs.uid))
            if not any(p.is_ready and p.uid not in self.removed for p in replicas):
                yield ViolationKind.WORKLOAD_DOWN, "its surge ended without another ready pod"
        elif owner is None:
            yield ViolationKind.BARE_POD, "no controller recreates it"
        elif pod.is_ready and not any(
            sibling.is_ready and not sibling.is_deleting and sibling.uid not in self.removed
            for sibling in view.pods_owned_by(owner.uid)
        ):
            yield (
                ViolationKind.WORKLOAD_DOWN,
                f"it was the last ready pod of {owner.kind} {owner.name}",
            )
        if pod.is_ready and (workload := get_workload(view, pod)):
            remaining = (p for p in workload.list_pods(view) if p.uid not in self.removed)
            is_down = not any(sibling.is_ready for sibling in remaining)
            if workload.has_several_replicas(view) and workload.desired != 1:
                self._replicated.add(workload.controller_uids)
            elif workload.replicas is not None:  # It may have been scaled down since.
                self._replicated.discard(workload.controller_uids)
            if is_down and workload.controller_uids in self._replicated:
                yield (
                    ViolationKind.REPLICATED_WORKLOAD_DOWN,
                    f"it was the last ready pod of {workload}",
                )

    def _on_change(self, kind: str, old: Any | None, pod: Any | None) -> None:
        del old
        if kind != "Pod" or pod is None:
            return
        origin = self._origins.get(pod.key, ())
        if pod.uid in self.removed:
            if 0 < (granted_s := pod.metadata.deletion_grace_period_seconds or 0) < pod.grace_s:
                granted, requested = format_duration(granted_s), format_duration(pod.grace_s)
                self._record(
                    pod,
                    ViolationKind.GRACE_PERIOD,
                    f"its grace period was shortened from {requested} to {granted}",
                )
        elif not workload_uid(pod) or origin not in self._satisfied_preferences:
            return
        elif pod.node_name:
            if lost := self._satisfied_preferences.pop(origin) - set(
                list_satisfied_preferences(self._view, pod)
            ):
                self._record(
                    pod,
                    ViolationKind.PREFERENCE,
                    f"{min(lost)} is not satisfied on {pod.node_name}",
                )
        elif pod.is_unschedulable:
            self._record(
                pod,
                ViolationKind.UNSCHEDULABLE,
                "it replaces an evicted pod and had to wait for a node",
            )

    def _record(self, pod: Pod, kind: ViolationKind, message: str) -> None:
        if (pod.uid, kind) in self._recorded:
            return
        self._recorded.add((pod.uid, kind))
        self.counts[kind] += 1
        if len(self.violations) < MAX_LISTED:
            at_s = round(self._env.clock.now().mono)
            self.violations.append(ReplayViolation(at_s, kind, "/".join(pod.key), message))


def list_satisfied_preferences(view: View, pod: Pod) -> Iterator[str]:
    """Yield the pod's preferred affinity terms that are satisfied on its node."""
    node, affinity = view.node(pod.node_name), pod.spec.affinity or Affinity()
    if node is None:
        return
    if affinity.node_affinity:
        for index, term in enumerate(affinity.node_affinity.preferred):
            if term.preference.matches(node.metadata.labels, node.name):
                yield f"preferred nodeAffinity[{index}]"
    for field, terms, expects_neighbor in (
        ("podAffinity", affinity.pod_affinity, True),
        ("podAntiAffinity", affinity.pod_anti_affinity, False),
    ):
        if not terms:
            continue
        for index, weighted in enumerate(terms.preferred):
            if _has_neighbor(view, pod, node, weighted.pod_affinity_term) is expects_neighbor:
                yield f"preferred {field}[{index}]"


def _has_neighbor(view: View, pod: Pod, node: Node, term: PodAffinityTerm) -> bool:
    domain = node.metadata.labels.get(term.topology_key)
    if domain is None or any(
        map(label_selector.check_selector, (term.label_selector, term.namespace_selector))
    ):
        return False
    namespaces = {*term.namespaces} | {
        namespace.name
        for namespace in view.sorted(kinds.NAMESPACES)
        if label_selector.matches(term.namespace_selector, namespace.metadata.labels)
    }
    if not term.namespaces and term.namespace_selector is None:
        namespaces = {pod.namespace}
    return any(
        label_selector.matches(term.label_selector, other.metadata.labels)
        for peer in view.all(kinds.NODES).values()
        if peer.metadata.labels.get(term.topology_key) == domain
        for other in view.pods_on(peer.name)
        if other.uid != pod.uid and other.namespace in namespaces and not other.is_deleting
    )
