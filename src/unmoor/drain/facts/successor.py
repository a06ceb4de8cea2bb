"""Says whether the pod that takes the place of another one is ready, and if not, why.

The successor of a released pod exists already. For any other pod, the evidence is what has become
of its workload's newest pods. ``table`` acts on the result.
"""

from collections.abc import Iterator, Mapping
from datetime import datetime
from enum import Enum, auto
from functools import cached_property
from itertools import filterfalse
from typing import NamedTuple

from unmoor.drain.facts import last_replica, load_balancers
from unmoor.drain.surges import surge, surge_room, surge_timeout
from unmoor.drain.workloads import deployments, owners, pod_constraints, workload_health
from unmoor.drain.workloads.workload_health import StartFailure, Workload
from unmoor.drain.workloads.workload_health.pod_status import TEMPLATE_ERRORS
from unmoor.model import names
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.memo import memoize
from unmoor.model.moment import Moment
from unmoor.model.state.snapshot import View
from unmoor.steps.verdict import EVENTUAL_METHODS


class SuccessorState(Enum):
    """What the cluster shows about a successor."""

    READY = auto()
    STARTING = auto()
    BLOCKED = auto()
    """The old pod is in the way, through its share of a quota or a topology constraint."""
    FAILING = auto()
    UNKNOWN = auto()


class _FailureKey(NamedTuple):
    """The replicas that agree in all of these would have successors that fail alike."""

    owner_uid: str
    member: str | None
    """The pod's name, if it has an ordinal."""
    arch: str | None
    is_crashing: bool
    only_lasting: bool


class Successors:
    """Assesses the successors in one view. The replicas of an owner share their results."""

    def __init__(
        self, view: View, moment: Moment, pods_by_node: Mapping[str, tuple[Pod, ...]] | None = None
    ) -> None:
        """With the view's ``pods_by_node``, it is faster if most nodes are queried."""
        self._view = view
        self._moment = moment
        self._pods_by_node = pods_by_node
        self._is_complete: dict[str, bool] = {}
        self._failures: dict[_FailureKey, StartFailure | None] = {}

    @cached_property
    def _start_failures(self) -> workload_health.StartFailures:
        return workload_health.StartFailures(self._view, self._moment)

    def assess(self, pod: Pod) -> SuccessorState:
        view = self._view
        if pod.is_released:
            return self._assess_surge(pod)
        if self.get_failure(pod):
            return SuccessorState.FAILING
        if workload := last_replica.get_protected_workload(view, pod):
            is_constrained = bool(pod_constraints.list_selectors(view, pod))
            if is_constrained and any(
                map(pod_constraints.is_pending_for_topology, workload.list_pods(view))
            ):
                return SuccessorState.BLOCKED
            if self._expects_replica(workload):
                return SuccessorState.STARTING
        return SuccessorState.READY if self.has_all_replicas(pod) else SuccessorState.UNKNOWN

    def _assess_surge(self, pod: Pod) -> SuccessorState:
        """A pod that waits for the old one's lock looks like any other that is slow or broken."""
        view = self._view
        moment = self._moment
        if surge.is_replaced(view, pod):
            is_reachable = not _awaits_load_balancers(view, pod, moment)
            return SuccessorState.READY if is_reachable else SuccessorState.STARTING
        if surge_room.is_in_the_way(view, pod, moment):
            return SuccessorState.BLOCKED
        if surge.has_failing_new_pod(view, pod):
            return SuccessorState.FAILING
        is_bound = surge.are_new_pods_bound(view, pod)
        return SuccessorState.STARTING if is_bound else SuccessorState.UNKNOWN

    def get_failure(self, pod: Pod, *, only_lasting: bool = False) -> StartFailure | None:
        """Return the result of ``StartFailures.find``, quickly if the owner is healthy."""
        if (owner := pod.metadata.controller) is None or self.has_all_replicas(pod):
            return None
        node = self._view.node(pod.node_name)
        key = _FailureKey(
            owner_uid=owner.uid,
            member=pod.name if owners.get_row(owner.qualified_kind).keeps_names else None,
            arch=node.metadata.labels.get(names.ARCH) if node else None,
            is_crashing=workload_health.keeps_crashing(pod, self._moment),
            only_lasting=only_lasting,
        )
        if key not in self._failures:
            self._failures[key] = self._start_failures.find(pod, only_lasting=only_lasting)
        return self._failures[key]

    def cannot_start(self, pod: Pod) -> bool:
        """Return whether no successor can be created or pull its image, even without this pod."""
        view = self._view
        if not pod.is_released:
            return self._start_failures.cannot_start(pod)
        if not surge.count_bound_new_pods(view, pod) and self._start_failures.lacks_image(pod):
            return True
        if new_pods := surge.list_new_pods(view, pod):
            return any(workload_health.get_start_error(new) in TEMPLATE_ERRORS for new in new_pods)
        return any(
            workload_health.describe_refusal(view, replica_set)
            and not workload_health.frees_quota(view, replica_set, pod, self._moment)
            for replica_set in surge.list_replica_sets(view, pod)
        )

    def is_not_created(self, pod: Pod) -> bool:
        """Return whether its StatefulSet would wait for a member that is stuck."""
        return self._start_failures.awaits_earlier_ordinal(pod)

    def find_sharing_volumes(
        self, node: Node, method: str = ""
    ) -> Iterator[tuple[Pod, StartFailure]]:
        """Yield the pods that a move could separate from their volume.

        If they can only land together, all are down meanwhile. Consolidation accepts that only for
        single replicas.
        """
        view = self._view
        if not view.settings.checks_workload_health:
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

    def are_complete(self, pod_by_owner: Mapping[str, Pod]) -> bool:
        """Return whether these owners, each given by its UID and one pod, have all replicas."""
        unproven = filterfalse(self._is_complete.get, pod_by_owner)
        return all(self.has_all_replicas(pod_by_owner[uid]) for uid in unproven)

    def has_all_replicas(self, pod: Pod) -> bool:
        """Return True only if the owner's pods are all healthy, and on nodes that stay."""
        if (owner := pod.metadata.controller) is None:
            return True
        if (is_complete := self._is_complete.get(owner.uid)) is None:
            is_complete = self._check_replicas(pod, owner.uid)
            self._is_complete[owner.uid] = is_complete
        return is_complete

    def _check_replicas(self, pod: Pod, owner_uid: str) -> bool:
        view = self._view
        if deployments.has_several_revisions(view, pod):
            return False  # The pods of the other revision may be stuck.
        if not workload_health.has_healthy_partners(view, pod):
            return False
        if self._pods_by_node and owner_uid not in self._owners_on_unreliable_nodes:
            return workload_health.has_healthy_pods(view, pod)
        if not workload_health.is_complete(view, pod):
            return False
        one_per_node = {p.node_name: p for p in view.pods_owned_by(owner_uid)}.values()
        return not any(last_replica.may_go_at_any_time(view, p) for p in one_per_node)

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
        for pod in workload.list_unready(self._view):
            is_stopping = pod.gone_by is not None and pod.gone_by > self._moment.wall
            if is_stopping or workload_health.is_starting(self._view, pod, self._moment):
                return True
        return False


def _awaits_load_balancers(view: View, pod: Pod, moment: Moment) -> bool:
    """Without a readiness gate, a pod is Ready before a load balancer sends it traffic."""
    wait_s = view.settings.load_balancer_wait_s
    if wait_s <= 0 and not load_balancers.is_local_target(view, pod):
        return False
    released_at = surge.get_since(pod).replace(microsecond=0)
    newest_local, newest_ungated = _find_newest_registering(view, pod, moment)
    if newest_local and newest_local >= released_at:
        margin_s = max(wait_s, load_balancers.REGISTRATION_S)
        return not surge_timeout.has_timed_out(view, pod, moment, margin_s)
    is_registering = newest_ungated is not None and newest_ungated >= released_at
    return is_registering and not surge_timeout.has_timed_out(view, pod, moment, wait_s)


@memoize(key=surge.by_surge)
def _find_newest_registering(
    view: View, pod: Pod, moment: Moment
) -> tuple[datetime | None, datetime | None]:
    """Return when the newest replica was created that load balancers may not know yet.

    The first time is for a replica whose node is being registered, and the second for one that has
    only just become ready.
    """
    replicas = surge.list_unreleased(view, surge.list_replica_sets(view, pod))
    ready = [replica for replica in replicas if replica.is_ready]
    wait_s = view.settings.load_balancer_wait_s
    local = (r.created_at for r in ready if load_balancers.awaits_registration(view, r, moment))
    ungated = (r for r in ready if not r.spec.readiness_gates)
    recent = (r.created_at for r in ungated if moment.is_recent(r.ready_changed_at, wait_s))
    return max(local, default=None), max(recent, default=None)
