"""Describes a workload, and decides which of its replicas serve."""

from collections.abc import Iterable, Iterator

import msgspec

from unmoor.drain.workloads.workload_health.pod_status import keeps_crashing
from unmoor.model.core.pod import Pod
from unmoor.model.disruption import MovedOwner
from unmoor.model.memo import memoize
from unmoor.model.moment import Moment
from unmoor.model.state.snapshot import View

MIN_QUORUM_SIZE = 3


def get_majority(members: int) -> int:
    return members // 2 + 1 if members >= MIN_QUORUM_SIZE else 0


class Workload(msgspec.Struct, frozen=True):
    """The owner of a set of replicas. ``owners.OwnerKind`` explains the flags that it shares."""

    kind: str
    namespace: str
    name: str
    controller_uids: tuple[str, ...]
    """The direct owners of its pods, such as a Deployment's ReplicaSets."""
    replicas: int | None = None
    """The pods that these should have now. It is None if the owner is gone, or if its pods run to
    completion.
    """
    desired: int = 0
    """The same without the extra pods of a rolling update, or 0 if it is unknown."""
    max_unavailable: int = 0
    min_ready_s: int = 0
    is_quorum: bool = False
    can_surge: bool = False
    keeps_names: bool = False
    splits_traffic: bool = False
    is_counted: bool = False
    """The owner is not read, so its pods stand in for its replicas."""

    def __str__(self) -> str:
        return f"{self.kind} {self.namespace}/{self.name}"

    @property
    def majority(self) -> int:
        """The pods that a quorum of three or more needs, and 0 for any other workload."""
        return get_majority(self.desired) if self.is_quorum else 0

    @property
    def may_await_stop(self) -> bool:
        """Whether the owner may create a replacement only once the old pod is gone."""
        return self.keeps_names or self.is_counted

    def list_pods(self, view: View) -> Iterator[Pod]:
        """Yield the pods that are neither terminating nor finished."""
        pods = (pod for uid in self.controller_uids for pod in view.pods_owned_by(uid))
        return (pod for pod in pods if not (pod.is_deleting or pod.is_terminal))

    def list_unready(self, view: View) -> Iterator[Pod]:
        """Yield the pods that are not ready, including terminating ones."""
        return (pod for uid in self.controller_uids for pod in view.unready_pods_owned_by(uid))

    def list_serving(self, view: View) -> Iterator[Pod]:
        return (pod for pod in self.list_pods(view) if is_serving(view, pod))

    def count_serving(self, view: View) -> int:
        if view.has_shifted_zone or view.has_failed_node:
            return sum(1 for _ in self.list_serving(view))
        return sum(count_ready(view, uid) for uid in self.controller_uids)

    def list_reliable(self, view: View, moment: Moment) -> Iterator[Pod]:
        return (pod for pod in self.list_pods(view) if is_reliable(view, pod, moment))

    def has_several_replicas(self, view: View, moved: Iterable[MovedOwner] = ()) -> bool:
        """Return whether the workload should have two or more pods.

        An owner that is not read may not have replaced an evicted pod yet, so its ready pods
        before the command, which ``moved`` records, count too.
        """
        if self.replicas is not None and (self.replicas > 1 or not self.is_counted):
            return self.replicas > 1
        had_several = any(o.ready > 1 and o.uid in self.controller_uids for o in moved)
        return had_several or sum(1 for _ in self.list_pods(view)) > 1


@memoize()
def list_replicas(view: View, owner_uid: str) -> list[Pod]:
    """Return an owner's pods that are neither terminating nor finished."""
    return [p for p in view.pods_owned_by(owner_uid) if not (p.is_deleting or p.is_terminal)]


def is_serving(view: View, pod: Pod) -> bool:
    """Return whether the pod gets traffic, so that evicting it would be a loss.

    A pod stays Ready in a zonal shift, and sometimes also on a node that is unreachable.
    """
    if not pod.is_ready or pod.is_deleting or view.is_in_shifted_zone(pod.node_name):
        return False
    node = view.get_failed_node(pod.node_name)
    return node is None or not node.is_unreachable


def is_reliable(view: View, pod: Pod, moment: Moment) -> bool:
    """Return whether the pod can be expected to go on serving while another one is evicted."""
    return is_serving(view, pod) and not (
        view.get_failed_node(pod.node_name) or keeps_crashing(pod, moment)
    )


def count_ready(view: View, owner_uid: str) -> int:
    """Count an owner's pods that have started, even in a shifted zone."""
    return view.count_pods_owned_by(owner_uid) - view.count_unready_pods(owner_uid)
