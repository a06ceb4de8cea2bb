"""Ends a drain whose pods keep being scheduled back onto the cordoned node.

A pod that has come back ``unmoor.returningPodsThreshold`` times is *returning*. It keeps running
until only such pods are left and its workload has recovered elsewhere. It is then evicted a last
time, and the drain no longer waits for it. If it comes back even then, it goes with the node, as
it would under Karpenter.

A PDB must admit the last eviction of each pod, but may do so for one after another. So the node
could take more pods with it than the PDB allows at once, or the majority of a quorum. Such pods
keep running, and the drain stalls. For drift, expiration and repair, that ends once the drain has
lasted for ``unmoor.maxWait``. For consolidation, it does not end.

A restart resets the count of returns. A pod that is bound to the node within 10 s after the final
check is lost with the instance.
"""

from collections import Counter
from collections.abc import Callable
from datetime import datetime
from functools import cached_property, partial

from unmoor.drain.deadlines.drain_deadline import DrainDeadline
from unmoor.drain.evictions import eviction
from unmoor.drain.evictions.drain_plan import DrainPlan
from unmoor.drain.evictions.events import drain_warning
from unmoor.drain.evictions.eviction import Memory
from unmoor.drain.facts import availability, last_replica, voluntary_drain
from unmoor.drain.facts.availability import ReplicaState
from unmoor.drain.facts.floor import get_floor
from unmoor.drain.pdbs import pdb_checks, pdb_deadlock
from unmoor.drain.pods import tolerates_cordon
from unmoor.drain.recovery import workload_recovery
from unmoor.drain.workloads import workload_health
from unmoor.model import names
from unmoor.model.core.meta import Key
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.disruption import Disruption
from unmoor.model.moment import Moment, rfc3339
from unmoor.model.state.snapshot import View
from unmoor.steps.verdict import EVENTUAL_METHODS, Method, Reason, Verdict


class ReturningPods:
    """The returning pods of a node, in one step of its drain."""

    def __init__(
        self,
        view: View,
        node: Node,
        deadline: DrainDeadline,
        memory: Memory,
        moment: Moment,
        get_wait_end: Callable[[Disruption], datetime | None],
    ) -> None:
        """``get_wait_end`` says when the pods go with the due node of this command."""
        self._get_wait_end = get_wait_end
        self._view = view
        self._node = node
        self._memory = memory
        self._moment = moment
        self._deadline = deadline
        self._pods = [p for p in view.pods_on(node.name) if eviction.is_returning(view, memory, p)]
        self._running = [p for p in self._pods if not (p.is_deleting or self._is_evicted(p))]
        self._command = voluntary_drain.get_draining_command(view, node) if self._pods else None
        self.uids = frozenset(pod.uid for pod in self._pods)

    def find_skipped(self) -> frozenset[str]:
        """Return the UIDs of those for which the drain no longer waits.

        A pod that was deleted in another way, such as by a scale-down, keeps its grace period.
        """
        evicted = filter(self._is_evicted, self._pods)
        staying = filter(self._has_had_last_eviction, self._running)
        return frozenset(pod.uid for pod in (*evicted, *filter(self._may_go_with_node, staying)))

    def find_postponed(self, plan: DrainPlan) -> set[str]:
        """Return the UIDs of those that stay for now.

        A last eviction helps only if the node can go right afterwards.
        """
        has_other_pods = any(pod.uid not in self.uids for pod in plan.waiting)
        return {
            pod.uid
            for pod in self._running
            if has_other_pods
            or self._has_had_last_eviction(pod)
            or self._awaits_recovery(pod)
            or self._describe_joint_loss(pod)
        }

    def find_leaving_together(self) -> frozenset[str]:
        """Return the UIDs of those whose floor cannot hold, as their node takes several at once."""
        if self._command is None:
            return frozenset()  # A manual drain leaves the node running.
        by_owner = Counter(pod.metadata.controller for pod in self._running)
        return frozenset(pod.uid for pod in self._running if by_owner[pod.metadata.controller] > 1)

    def report_blocked(self, plan: DrainPlan, method: Method) -> list[Verdict]:
        """Report what keeps the pods for which no further eviction is sent."""
        staying = (p for p in plan.waiting if self._has_had_last_eviction(p) and not p.is_deleting)
        blocks = [(Reason.PDB_BLOCKED, t) for p in staying if (t := self._describe_pdb_block(p))]
        blocks += filter(None, map(self._describe_joint_loss, self._running))
        return [drain_warning(self._node, method, *block) for block in dict.fromkeys(blocks)]

    def _is_evicted(self, pod: Pod) -> bool:
        attempt = self._memory.attempts.get(pod.uid)
        return pod.is_evicted or (attempt is not None and attempt.is_accepted)

    def _has_had_last_eviction(self, pod: Pod) -> bool:
        evictions = self._memory.counts.get_earlier_evictions(pod)
        return evictions > self._view.settings.returning_pods_threshold

    def _may_wait(self, pod: Pod) -> bool:
        has_time = not self._deadline.is_urgent(pod, self._moment.wall)
        return has_time and workload_health.is_serving(self._view, pod)

    def _may_go_with_node(self, pod: Pod) -> bool:
        if not self._may_wait(pod):
            return True
        if self._awaits_recovery(pod) or self._describe_pdb_block(pod):
            return False
        if self._describe_joint_loss(pod):
            return False
        return not (self._is_optional and self._has_no_replica_elsewhere(pod))

    @property
    def _is_optional(self) -> bool:
        return self._command is not None and self._command.spec.method not in EVENTUAL_METHODS

    def _has_no_replica_elsewhere(self, pod: Pod) -> bool:
        node_names = [self._node.name]
        return bool(last_replica.predict_kept_pods(self._view, node_names, [pod], self._moment))

    def _describe_pdb_block(self, pod: Pod) -> str | None:
        pdbs = pdb_checks.get_pdbs(self._view, pod)
        if pdb_checks.is_blocked_by_pdbs(pod, pdbs):
            return pdb_checks.describe_pdb_block(self._view, pod, pdbs)
        return None if tolerates_cordon(pod) else self._describe_too_strict_pdb(pod)

    def _describe_too_strict_pdb(self, pod: Pod) -> str | None:
        for pdb in pdb_checks.get_pdbs(self._view, pod):
            if (needed := self._too_strict_pdbs.get(pdb.key, 0)) > 1:
                return pdb_deadlock.describe_returning_pods(pdb.key, needed)
        return None

    def _describe_joint_loss(self, pod: Pod) -> tuple[Reason, str] | None:
        """Say why the pod's workload cannot spare all its returning pods at once."""
        if self._command is None or not self._may_wait(pod):
            return None
        end, note = self._wait_end, ""
        if end is not None:
            if self._moment.wall >= end:
                return None
            note = f"; otherwise they go with the node by {rfc3339(end)}"
        if text := self._describe_too_strict_pdb(pod):
            return Reason.PDB_BLOCKED, text + note
        if (floor := get_floor(self._view, pod)) is None or not floor.majority:
            return None
        replicas = availability.measure(self._view, floor.workload, 0, self._moment)
        if replicas.count(ReplicaState.UNRELIABLE, without=self._pods) >= floor.majority:
            return None
        return Reason.MAX_UNAVAILABLE, (
            f"pods of {floor.workload} keep returning to the node, which would take its majority "
            f"with it; remove their toleration of {names.UNSCHEDULABLE}{note}"
        )

    @cached_property
    def _wait_end(self) -> datetime | None:
        return (
            None
            if self._command is None or self._is_optional
            else self._get_wait_end(self._command)
        )

    @cached_property
    def _too_strict_pdbs(self) -> dict[Key, int]:
        return pdb_deadlock.find_too_strict_pdbs(
            self._running, partial(pdb_checks.get_pdbs, self._view)
        )

    def _awaits_recovery(self, pod: Pod) -> bool:
        """Return whether a sibling that the command has moved may yet become ready elsewhere."""
        view = self._view
        owner = pod.metadata.controller
        if self._command is None or owner is None or not self._may_wait(pod):
            return False
        moved = [recorded for recorded in self._command.moved if recorded.uid == owner.uid]
        timeout_s = workload_recovery.get_timeout_s(view, moved)
        if not moved or self._moment.mono >= self._memory.progressed_at + timeout_s:
            return False
        siblings = [p for p in self._pods if p.metadata.controller == owner and not p.is_deleting]
        if any(map(self._is_evicted, siblings)):
            return True  # The view still counts that sibling as ready.
        unready_here = sum(not sibling.is_ready for sibling in siblings)
        unrecovered = workload_recovery.find_unrecovered(view, moved)
        return any(workload.ready + unready_here < workload.desired for workload in unrecovered)
