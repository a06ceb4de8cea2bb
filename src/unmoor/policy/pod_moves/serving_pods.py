"""Decides which serving pods keep their node because no ready pod would replace them.

A pod stays if the cluster shows that its successor would fail, or if it is the last serving replica
of its workload and no other one is on its way. Consolidation is optional, so it never passes such a
pod. For repair, expiration and drift, ``max_wait`` ends the wait.

The same rules apply before a command and during its drain.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Hashable, Iterable, Iterator, Mapping
from functools import cached_property
from itertools import filterfalse
from typing import NamedTuple

from unmoor.model import names
from unmoor.model.config.settings import LAST_REPLICA_WAIT
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.disruption import Disruption, MovedOwner
from unmoor.model.karpenter.node_claim import CLAIM_DRIFTED
from unmoor.model.kinds import DISRUPTIONS, REPLICA_SETS
from unmoor.model.moment import HOUR, Moment
from unmoor.model.state.snapshot import View
from unmoor.policy.disruption.health import rollout, rollout_health
from unmoor.policy.disruption.types import RemovalRejection
from unmoor.policy.pod_moves import (
    last_replica,
    pod_constraints,
    surge_eligibility,
    workload_health,
    workload_recovery,
)
from unmoor.policy.pod_moves.workload_health import StartFailure, Workload
from unmoor.policy.verdict import EVENTUAL_METHODS, Method, Reason

MEMORY_S = 4 * HOUR
"""For this long, a finished command is read for what it has shown about its workloads."""


class KeptPod(NamedTuple):
    """A serving pod that must stay. Without ``failure``, it is the last serving replica.

    A failure that ``is_new`` may end with the kubelet's next retry, so it is no cause for alarm.
    """

    pod: Pod
    workload: Workload
    failure: StartFailure | None = None
    is_new: bool = False

    @property
    def remedy(self) -> str:
        if self.failure:
            fix = self.failure.remedy or f"fix {self.workload}, scale it down"
        else:
            fix = f"wait for the other pods, fix {self.workload}"
        return f"{fix}, or {workload_health.describe_opt_out(self.pod)}"

    @property
    def rejection(self) -> RemovalRejection:
        name = "/".join(self.pod.key)
        evidence = {"pod": name, "owner": str(self.workload)}
        if self.failure:
            message = (
                f"pod {name} would not come back after an eviction: {self.failure.cause}; "
                f"{self.remedy}"
            )
            return RemovalRejection(Reason.PODS_CANNOT_START, message, evidence)
        message = (
            f"pod {name} is the last serving replica of {self.workload}, whose other pods are "
            "missing, not ready, crashing, in a shifted zone or on nodes that are down or being "
            f"removed; {self.remedy}"
        )
        return RemovalRejection(Reason.LAST_REPLICA, message, evidence)


class ServingPods:
    """Finds the kept pods of one view. The replicas of an owner share their results."""

    def __init__(
        self, view: View, moment: Moment, pods_by_node: Mapping[str, tuple[Pod, ...]] | None = None
    ) -> None:
        """With the view's ``pods_by_node``, it is faster if most nodes are queried."""
        self._view, self._moment, self._pods_by_node = view, moment, pods_by_node
        self._is_complete: dict[str, bool] = {}
        self._failures: dict[Hashable, StartFailure | None] = {}
        self._failing_by_pool: dict[str, dict[str, str]] = {}
        self._start_failures = workload_health.StartFailures(view, moment)

    def find_kept(self, node: Node, node_pods: Iterable[Pod], method: str) -> Iterator[KeptPod]:
        """Yield the pods that keep the node from being chosen by a method."""
        view = self._view
        yield from self.find_sharing_volumes(node, method)
        for pod, workload in self._list_at_risk(node, node_pods, method):
            if failure := self.get_failure(pod):
                yield KeptPod(pod, workload, failure, not self.get_failure(pod, only_lasting=True))
            elif cause := self._find_moved_unready(pod) or self._find_rollout_failure(node, pod):
                yield KeptPod(pod, workload, StartFailure(cause))
            elif self._is_last(pod, workload, self._list_lost(workload), method) and not (
                method in EVENTUAL_METHODS
                and (self._expects_replica(workload) or may_take_last(view, pod, workload, method))
            ):
                yield KeptPod(pod, workload)

    def find_held(
        self, node: Node, node_pods: Iterable[Pod], method: str, moved: Iterable[MovedOwner]
    ) -> Iterator[KeptPod]:
        """Yield the pods that a drain does not evict, however long it has waited."""
        for pod, workload in self._list_at_risk(node, node_pods, method):
            if failure := self.get_failure(pod):
                yield KeptPod(pod, workload, failure, not self.get_failure(pod, only_lasting=True))
            elif self._is_last(pod, workload, moved, method) and not may_take_last(
                self._view, pod, workload, method
            ):
                yield KeptPod(pod, workload)

    def get_failure(self, pod: Pod, *, only_lasting: bool = False) -> StartFailure | None:
        """Return the result of ``StartFailures.find``, quickly if the owner is healthy."""
        if (owner := pod.metadata.controller) is None or self._has_all_replicas(pod):
            return None
        # Replicas differ in their ordinal, in the platform of their image, and in their crashes.
        ordinal, node = (
            pod.name if owner.kind == "StatefulSet" else "",
            self._view.node(pod.node_name),
        )
        arch = node.metadata.labels.get(names.ARCH) if node else None
        is_crashing = workload_health.keeps_crashing(pod, self._moment)
        key = (owner.uid, ordinal, arch, is_crashing, only_lasting)
        if key not in self._failures:
            failure = self._start_failures.find(pod, only_lasting=only_lasting)
            self._failures[key] = self._name_halted_pool(failure) if failure else None
        return self._failures[key]

    def _name_halted_pool(self, failure: StartFailure) -> StartFailure:
        """Point to the template if an image cannot be pulled on a new node of a halted rollout.

        The pod is kept all the same. An image that has left its registry also fails only on new
        nodes, and halts a rollout in the same way.
        """
        view = self._view
        node = view.node(failure.pull_node)
        claim = view.node_claim_for_node(node) if node else None
        if claim is None or claim.has(CLAIM_DRIFTED):
            return failure
        pool = view.node_pool(claim.node_pool_name)
        if pool is None or not rollout.find_halt(view, pool, self._moment):
            return failure
        return failure._replace(
            cause=f"{failure.cause} on the new node {failure.pull_node} of {pool.display_name}, "
            "whose rollout is halted",
            remedy=f"fix the template of {pool.display_ref} if its new nodes cannot pull images; "
            f"otherwise {failure.remedy}",
        )

    def find_sharing_volumes(self, node: Node, method: str = "") -> Iterator[KeptPod]:
        """Yield the pods that a move could separate from their volume.

        If they can only land together, all are down meanwhile. Consolidation accepts that only for
        single replicas.
        """
        view = self._view
        if method == Method.REPAIR or not view.settings.checks_workload_health:
            return
        for shared in workload_health.list_shared_volumes(view, node.name):
            is_together = shared.moves_together
            for pod in (p for p in shared.pods if workload_health.is_serving(view, p)):
                if (workload := last_replica.get_protected_workload(view, pod)) is None:
                    continue
                may_be_down = method in EVENTUAL_METHODS or not workload.has_several_replicas(view)
                if not (is_together and may_be_down):
                    other = next(other for other in shared.pods if other is not pod)
                    failure = StartFailure(
                        f"it shares the ReadWriteOnce volume of claim {shared.claim} with pod "
                        f"{'/'.join(other.key)}, and only one node can attach it",
                        "give each pod its own claim, use a ReadWriteMany volume",
                    )
                    yield KeptPod(pod, workload, failure)

    @cached_property
    def _recent_moves(self) -> dict[str, list[tuple[Disruption, MovedOwner]]]:
        """The commands that have recently finished moving pods, by the UID of each owner."""
        moves = defaultdict[str, list[tuple[Disruption, MovedOwner]]](list)
        for command in self._view.sorted(DISRUPTIONS):
            if command.has_drained and self._moment.is_recent(command.status.finished_at, MEMORY_S):
                for owner in command.moved:
                    moves[owner.uid].append((command, owner))
        return moves

    def _find_moved_unready(self, pod: Pod) -> str:
        """Name a sibling that was unready before a command moved it, and only looks new."""
        view, uid = self._view, (pod.metadata.controller or pod).uid
        for command, moved in self._recent_moves.get(uid, ()):
            if moved.ready != workload_health.count_ready(view, uid):
                continue
            ended_at = command.status.finished_at or self._moment.wall
            for sibling in view.unready_pods_owned_by(uid):
                # A ReplicaSet replaces an evicted pod at once, so a later pod is from a scale-up.
                delay_s = (sibling.created_at - ended_at).total_seconds()
                if moved.kind == REPLICA_SETS.kind and delay_s > workload_recovery.CLOCK_MARGIN_S:
                    continue
                is_moved = workload_recovery.may_have_moved(command, sibling)
                if is_moved and workload_health.is_starting(view, sibling, self._moment):
                    name = "/".join(sibling.key)
                    return f"pod {name} replaces an unready pod, and is not ready either"
        return ""

    def _find_rollout_failure(self, node: Node, pod: Pod) -> str:
        """A rollout goes on despite one failing workload, but moves no more of its serving pods."""
        view, failing = self._view, self._failing_by_pool
        if (pool := view.node_pool(node.node_pool_name)) is None:
            return ""
        if pool.name not in failing:
            failing[pool.name] = rollout.find_failing_workloads(view, pool, self._moment)
        return failing[pool.name].get(rollout_health.describe_workload(view, pod), "")

    def _list_lost(self, workload: Workload) -> list[MovedOwner]:
        """Return the earlier ready counts of a custom owner that has not replaced evicted pods.

        Its replica count is unknown, so a refusal looks like a scale-in to a single replica.
        """
        if workload.replicas is not None:
            return []
        newest = max(pod.created_at for pod in workload.list_pods(self._view))
        moves = (m for uid in workload.controller_uids for m in self._recent_moves.get(uid, ()))
        return [moved for command, moved in moves if newest < command.created_at]

    def are_complete(self, pod_by_owner: Mapping[str, Pod]) -> bool:
        """Return whether these owners, each given by its UID and one pod, have all replicas."""
        unproven = filterfalse(self._is_complete.get, pod_by_owner)
        return all(self._has_all_replicas(pod_by_owner[uid]) for uid in unproven)

    def _has_all_replicas(self, pod: Pod) -> bool:
        if (owner := pod.metadata.controller) is None:
            return True
        if (is_complete := self._is_complete.get(owner.uid)) is None:
            if self._pods_by_node and owner.uid not in self._owners_on_unreliable_nodes:
                is_complete = workload_health.has_healthy_pods(self._view, pod)
            else:
                # If two replicas are on nodes that stay, no pod of the owner is the last one.
                is_complete = workload_health.is_complete(self._view, pod) and not any(
                    last_replica.may_go_at_any_time(self._view, replica)
                    for replica in self._view.pods_owned_by(owner.uid)[:2]
                )
            self._is_complete[owner.uid] = is_complete
        return is_complete

    @cached_property
    def _owners_on_unreliable_nodes(self) -> set[str]:
        """The UIDs of the owners with a pod on a node that has failed, or may go at any time."""
        view = self._view
        return {
            owner.uid
            for name, node_pods in (self._pods_by_node or {}).items()
            if view.get_failed_node(name) or last_replica.may_go_at_any_time(view, node_pods[0])
            for pod in node_pods
            for owner in pod.metadata.owner_references
        }

    def _list_at_risk(
        self, node: Node, node_pods: Iterable[Pod], method: str
    ) -> Iterator[tuple[Pod, Workload]]:
        """Yield the serving pods whose owners lack a serving replica."""
        view = self._view
        if not view.settings.checks_workload_health:
            return
        for pod in node_pods:
            if self._has_all_replicas(pod) or not workload_health.is_serving(view, pod):
                continue
            workload = last_replica.get_protected_workload(view, pod)
            if workload and not _is_cured_by_removal(view, node, workload, method):
                yield pod, workload

    def _is_last(
        self, pod: Pod, workload: Workload, moved: Iterable[MovedOwner], method: str
    ) -> bool:
        view = self._view
        if view.settings.last_replica_wait_s is None or pod.runs_to_completion:
            return False
        others = last_replica.list_other_replicas(view, pod, workload, self._moment)
        if method not in EVENTUAL_METHODS:
            # Its drain never relies on such a replica, and has no timeout that would end the wait.
            others = (p for p in others if not last_replica.may_go_at_any_time(view, p))
        if any(others):
            return False
        if not last_replica.can_have_other_replica(view, pod, workload, moved, self._moment):
            return False
        return not surge_eligibility.will_surge(view, pod)

    def _expects_replica(self, workload: Workload) -> bool:
        """Return whether another pod is starting, or is about to be created in place of one."""
        view, moment = self._view, self._moment
        return any(
            (pod.gone_by is not None and pod.gone_by > moment.wall)
            or workload_health.is_starting(view, pod, moment)
            for uid in workload.controller_uids
            for pod in view.pods_owned_by(uid)
        )


def may_take_last(view: View, pod: Pod, workload: Workload, method: str) -> bool:
    """Return whether the method evicts a last replica once ``unmoor.lastReplicaWait`` has passed.

    Expiration and drift do so if the user has set that limit, or if a topology constraint may keep
    another replica Pending until this one is gone.
    """
    if method not in EVENTUAL_METHODS:
        return False
    if method == Method.REPAIR or view.settings.is_set(LAST_REPLICA_WAIT):
        return True
    is_pending = any(not other.node_name for other in workload.list_pods(view))
    return is_pending and bool(pod_constraints.list_selectors(view, pod))


def _is_cured_by_removal(view: View, node: Node, workload: Workload, method: str) -> bool:
    """Return whether the node is the likely reason why a pod of the workload is not ready.

    That is so for a node that is being repaired, and for one that has halted a rollout.
    """
    if method not in EVENTUAL_METHODS:
        return False
    unready = (p for uid in workload.controller_uids for p in view.unready_pods_owned_by(uid))
    if not any(pod.node_name == node.name and not pod.is_deleting for pod in unready):
        return False
    if method == Method.REPAIR:
        return True
    claim = view.node_claim_for_node(node)
    failed = (command for command in view.all(DISRUPTIONS).values() if command.has_failed_health)
    return claim is not None and any(r.name == claim.name for c in failed for r in c.replacements)
