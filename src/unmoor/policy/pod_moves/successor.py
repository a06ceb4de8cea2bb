"""Says whether the pod that takes the place of another one is ready, and if not, why.

The successor of a released pod exists already. For any other pod, the evidence is what has become
of its workload's newest pods. ``decision`` acts on the result.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Hashable, Iterator, Mapping
from enum import Enum, auto
from itertools import filterfalse

from unmoor.engine.pods.affinity_terms import build_spread_selector
from unmoor.engine.pods.pod_info import required_anti_affinity
from unmoor.engine.reasons import Constraint
from unmoor.model import names
from unmoor.model.core.meta import find_condition
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.disruption import Disruption, MovedOwner
from unmoor.model.kinds import DISRUPTIONS, NODE_CLAIMS, REPLICA_SETS
from unmoor.model.memo import cached_property
from unmoor.model.moment import HOUR, Moment
from unmoor.model.state.snapshot import View
from unmoor.policy.health import node_health
from unmoor.policy.pod_moves import (
    last_replica,
    pod_constraints,
    surge,
    workload_health,
    workload_recovery,
)
from unmoor.policy.pod_moves.workload_health import StartFailure, Workload
from unmoor.policy.verdict import EVENTUAL_METHODS

MEMORY_S = 4 * HOUR
"""For this long, a finished command is read for what it has shown about its workloads."""
LAUNCH_WAIT_S = 2 * workload_recovery.LAUNCH_DELAY_S
"""By then, even a busy provisioner has reacted to an unschedulable pod."""


class SuccessorState(Enum):
    """What the cluster shows about a successor."""

    READY = auto()
    STARTING = auto()
    BLOCKED = auto()
    """The old pod is in the way, through its share of a quota or a topology constraint."""
    FAILING = auto()
    UNKNOWN = auto()


class Successors:
    """Assesses the successors in one view. The replicas of an owner share their results."""

    def __init__(
        self, view: View, moment: Moment, pods_by_node: Mapping[str, tuple[Pod, ...]] | None = None
    ) -> None:
        """With the view's ``pods_by_node``, it is faster if most nodes are queried."""
        self._view, self._moment, self._pods_by_node = view, moment, pods_by_node
        self._is_complete: dict[str, bool] = {}
        self._failures: dict[Hashable, StartFailure | None] = {}
        self._start_failures = workload_health.StartFailures(view, moment)

    def assess(self, pod: Pod) -> SuccessorState:
        view = self._view
        if pod.is_released:
            return self._assess_surge(pod)
        if self.get_failure(pod):
            return SuccessorState.FAILING
        if workload := last_replica.get_protected_workload(view, pod):
            is_constrained = bool(pod_constraints.list_selectors(view, pod))
            if is_constrained and any(map(_is_pending_for_topology, workload.list_pods(view))):
                return SuccessorState.BLOCKED
            if self._expects_replica(workload):
                return SuccessorState.STARTING
        return SuccessorState.READY if self.has_all_replicas(pod) else SuccessorState.UNKNOWN

    def _assess_surge(self, pod: Pod) -> SuccessorState:
        """A pod that waits for the old one's lock looks like any other that is slow or broken."""
        view, moment = self._view, self._moment
        if surge.is_replaced(view, pod):
            is_reachable = not _awaits_load_balancers(view, pod, moment)
            return SuccessorState.READY if is_reachable else SuccessorState.STARTING
        if _is_in_the_way(view, pod, moment):
            return SuccessorState.BLOCKED
        new = surge.list_new_pods(view, pod)
        if any(map(surge.has_error, new)):
            return SuccessorState.FAILING
        is_bound = bool(new) and all(replica.node_name for replica in new)
        return SuccessorState.STARTING if is_bound else SuccessorState.UNKNOWN

    def get_failure(self, pod: Pod, *, only_lasting: bool = False) -> StartFailure | None:
        """Return the result of ``StartFailures.find``, quickly if the owner is healthy."""
        if (owner := pod.metadata.controller) is None or self.has_all_replicas(pod):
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
            self._failures[key] = self._start_failures.find(pod, only_lasting=only_lasting)
        return self._failures[key]

    def find_sharing_volumes(
        self, node: Node, method: str = ""
    ) -> Iterator[tuple[Pod, StartFailure]]:
        """Yield the pods that a move could separate from their volume.

        If they can only land together, all are down meanwhile. Consolidation accepts that only for
        single replicas.
        """
        view = self._view
        is_broken = node_health.is_repair_of_broken(view, node, method)
        if is_broken or not view.settings.checks_workload_health:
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
                    yield pod, failure

    @cached_property
    def _recent_moves(self) -> dict[str, list[tuple[Disruption, MovedOwner]]]:
        """The commands that have recently finished moving pods, by the UID of each owner."""
        moves = defaultdict[str, list[tuple[Disruption, MovedOwner]]](list)
        for command in self._view.sorted(DISRUPTIONS):
            if _has_drained_recently(command, self._moment):
                for owner in command.moved:
                    moves[owner.uid].append((command, owner))
        return moves

    def find_moved_unready(self, pod: Pod) -> str:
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

    def list_lost(self, workload: Workload) -> list[MovedOwner]:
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
        return all(self.has_all_replicas(pod_by_owner[uid]) for uid in unproven)

    def has_all_replicas(self, pod: Pod) -> bool:
        if (owner := pod.metadata.controller) is None:
            return True
        if (is_complete := self._is_complete.get(owner.uid)) is None:
            if self._pods_by_node and owner.uid not in self._owners_on_unreliable_nodes:
                is_complete = workload_health.has_healthy_pods(self._view, pod)
            else:
                by_node = {p.node_name: p for p in self._view.pods_owned_by(owner.uid)}
                is_complete = workload_health.is_complete(self._view, pod) and not any(
                    last_replica.may_go_at_any_time(self._view, p) for p in by_node.values()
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

    def _expects_replica(self, workload: Workload) -> bool:
        """Return whether another pod is starting, or is about to be created in place of one."""
        view, moment = self._view, self._moment
        return any(
            (pod.gone_by is not None and pod.gone_by > moment.wall)
            or workload_health.is_starting(view, pod, moment)
            for uid in workload.controller_uids
            for pod in view.unready_pods_owned_by(uid)
        )


def _has_drained_recently(command: Disruption, moment: Moment) -> bool:
    return command.has_drained and moment.is_recent(command.status.finished_at, MEMORY_S)


def is_needed_history(view: View, command: Disruption, moment: Moment) -> bool:
    """Return whether ``find_moved_unready`` or ``list_lost`` may depend on a finished command.

    They do not once its pods have ready successors, so a healthy cluster keeps no extra history.
    """
    if not _has_drained_recently(command, moment):
        return False
    for owner in command.moved:
        pods = [p for p in view.pods_owned_by(owner.uid) if not (p.is_deleting or p.is_terminal)]
        if any(not p.is_ready and workload_recovery.may_have_moved(command, p) for p in pods):
            return True
        if pods and all(pod.created_at < command.created_at for pod in pods):
            workload = workload_health.get_workload(view, pods[0])
            if workload and workload.replicas is None:
                return True
    return False


def _awaits_load_balancers(view: View, pod: Pod, moment: Moment) -> bool:
    """Without a readiness gate, a pod is Ready before a load balancer sends it traffic."""
    wait_s = view.settings.load_balancer_wait_s
    return wait_s > 0 and any(
        new.created_at >= surge.get_since(pod).replace(microsecond=0)
        and new.is_ready
        and not new.spec.readiness_gates
        and moment.is_recent(new.ready_changed_at, wait_s)
        and not surge.has_timed_out(view, pod, moment, wait_s)
        for new in surge.list_unreleased(view, surge.list_replica_sets(view, pod))
    )


def _is_in_the_way(view: View, pod: Pod, moment: Moment) -> bool:
    if (adopter := surge.find_adopter(view, pod)) is None:
        return False
    if new := workload_health.list_replicas(view, adopter.uid):
        return all(_is_pending_for_topology(r) and _avoids(view, r, pod) for r in new)
    # By the timeout, the ReplicaSet has been refused so often that it would not retry for minutes.
    is_retried = not surge.has_timed_out(view, pod, moment)
    return is_retried and workload_health.frees_quota(view, adopter, pod, moment)


def lacks_room(view: View, pod: Pod, moment: Moment) -> bool:
    """Return whether a released pod's successor cannot be created or scheduled beside it."""
    new = surge.list_new_pods(view, pod)
    if surge.is_replaced(view, pod) or any(replica.node_name for replica in new):
        return False
    if not new:
        return any(map(workload_health.get_quota_refusal, surge.list_replica_sets(view, pod)))
    node = view.node(pod.node_name)
    may_get_node = node is not None and bool(node.node_pool_name)
    if not may_get_node and any(replica.is_unschedulable for replica in new):
        return True
    kept_out = (r for r in new if _is_pending_for_topology(r) and _avoids(view, r, pod))
    if any(not _may_get_new_domain(view, replica, moment) for replica in kept_out):
        return True
    return not moment.is_recent(surge.get_since(pod), workload_health.MIN_FAILING_S)


def _may_get_new_domain(view: View, replica: Pod, moment: Moment) -> bool:
    """Return whether a node may be coming for a pod that a topology constraint keeps out.

    With replicas in two of three zones, provisioning launches a node in the third, as it does for a
    rolling update. With a replica in every zone, it launches none.
    """
    since = replica.created_at
    claims = (c for c in view.all(NODE_CLAIMS).values() if c.created_at >= since)
    nodes = (node for node in view.present_nodes() if node.created_at >= since)
    return (
        moment.is_recent(since, LAUNCH_WAIT_S)
        or any(not (claim.is_initialized or claim.replacement_for) for claim in claims)
        or any(
            not node.is_ready or moment.is_recent(node.created_at, LAUNCH_WAIT_S) for node in nodes
        )
    )


def defeats_spread(view: View, pod: Pod) -> bool:
    """Return whether the surge would leave all replicas in one domain of a required spread.

    kube-scheduler counts the released pod. With one replica in each of two zones, it may therefore
    put the successor into either, whereas after an eviction it must choose the empty one.
    """
    keys = {s.topology_key for s in pod.spec.topology_spread_constraints if s.is_hard}
    if not keys or (own := view.node(pod.node_name)) is None:
        return False
    replicas = [*surge.list_unreleased(view, surge.list_replica_sets(view, pod))]
    hosts = filter(None, (view.node(replica.node_name) for replica in replicas))
    staying = [node for node in hosts if not node.is_cordoned]
    if len(staying) < surge.get_desired(view, pod):
        return False
    for key in sorted(keys - {names.HOSTNAME}):
        domains = {node.metadata.labels.get(key) for node in staying}
        if len(domains) == 1 and own.metadata.labels.get(key) not in domains:
            return True
    return False


def _is_pending_for_topology(replica: Pod) -> bool:
    """kube-scheduler names these constraints only for a node whose taints and room suit the pod."""
    condition = find_condition(replica.status.conditions, "PodScheduled")
    message = condition.message if condition and replica.is_unschedulable else ""
    # Without the punctuation, a node that lacks the topology label would match too.
    return bool(message) and any(
        constraint.scheduler_message + end in message
        for constraint in (Constraint.SPREAD, Constraint.POD_AFFINITY, Constraint.POD_ANTI_AFFINITY)
        for end in ",."
    )


def _avoids(view: View, replica: Pod, pod: Pod) -> bool:
    """A constraint on the hostname rules out only the node that goes anyway."""
    terms = [(term.key, term.pod_selector) for term in required_anti_affinity(replica, view)]
    spreads = (spread for spread in replica.spec.topology_spread_constraints if spread.is_hard)
    terms += [(spread.topology_key, build_spread_selector(replica, spread)) for spread in spreads]
    return any(key != names.HOSTNAME and selector.matches_pod(pod) for key, selector in terms)
