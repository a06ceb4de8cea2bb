"""Remembers how many pods an owner should have if its replicas are not read.

An evicted pod that such an owner does not replace may be a scale-in, but its operator may also be
down. So the owner keeps its count until it removes a ready pod that no drain has evicted. It also
gets a lower count once it replaces a pod that was evicted at the end of a patience, since that
shows it to be working.

The watch of the pods keeps the counts in memory. For the next process, a command has them in its
Disruption, ``unmoor drain`` on its node, and the webhook on its Lease.
"""

from collections.abc import Iterator
from datetime import datetime
from typing import NamedTuple

from unmoor.drain.clients import waits
from unmoor.drain.workloads.workload_health.replicas import Workload, count_ready
from unmoor.model import kinds, names
from unmoor.model.core.meta import find_condition
from unmoor.model.core.pod import Pod
from unmoor.model.disruption import NOT_RECOVERED
from unmoor.model.memo import memoize
from unmoor.model.moment import MIN_TIME
from unmoor.model.state.observations import QueryKind
from unmoor.model.state.snapshot import View


class OwnerCount(NamedTuple):
    """What the watch has shown about an owner. ``replicas`` is 0 while it lacks no pod."""

    replicas: int = 0
    lowered_at: datetime = MIN_TIME
    """The counts that were stored before this time no longer apply."""
    trial: int = 0
    """The pods that it had when one more was evicted although it could spare none."""


def get_observed(view: View, owner_uid: str) -> OwnerCount:
    seen = view.observation(QueryKind.OWNER_COUNT, owner_uid)
    return seen.result if seen and seen.result else OwnerCount()


def get_remembered(view: View, workload: Workload) -> int:
    """Return the highest count that still applies to the owner, or 0."""
    [uid] = workload.controller_uids
    observed = get_observed(view, uid)
    stored = (*_list_in_commands(view).get(uid, ()), *_list_on_nodes(view).get(str(workload), ()))
    return max([observed.replicas, *(count for at, count in stored if at > observed.lowered_at)])


@memoize(kinds.DISRUPTIONS)
def _list_in_commands(view: View) -> dict[str, list[tuple[datetime, int]]]:
    counts: dict[str, list[tuple[datetime, int]]] = {}
    for command in view.all(kinds.DISRUPTIONS).values():
        if command.is_running or command.status.outcome == NOT_RECOVERED:
            for owner in command.moved:
                counts.setdefault(owner.uid, []).append((command.created_at, owner.replicas))
    return counts


@memoize(kinds.NODES)
def _list_on_nodes(view: View) -> dict[str, list[tuple[datetime, int]]]:
    counts: dict[str, list[tuple[datetime, int]]] = {}
    for node in (n for n in view.all(kinds.NODES).values() if n.is_cordoned_or_tainted):
        for name, wait in waits.read_clients(node).items():
            counts.setdefault(name, []).append((wait.asked_at or wait.since, wait.replicas))
    return counts


def count_present(view: View, owner_uid: str) -> int:
    """Count an owner's pods. A terminating one counts until another has been created after it."""
    replicas = [*_list_running(view, owner_uid)]
    unready = view.unready_pods_owned_by(owner_uid)
    deletions = [pod.deleted_at for pod in unready if pod.deleted_at and not pod.is_terminal]
    if not deletions:
        return len(replicas)
    first_deletion = min(deletions)
    successors = sum(pod.created_at >= first_deletion for pod in replicas)
    return len(replicas) + max(len(deletions) - successors, 0)


def _list_running(view: View, owner_uid: str) -> Iterator[Pod]:
    return filter(_is_running, view.pods_owned_by(owner_uid))


def _is_running(pod: Pod | None) -> bool:
    return pod is not None and not (pod.is_deleting or pod.is_terminal)


def update(
    view: View, workload: Workload, old: Pod | None, new: Pod | None, now: datetime
) -> OwnerCount:
    """Return the count after a change of one of the workload's pods, which the view has."""
    [uid] = workload.controller_uids
    count = get_observed(view, uid)
    running = sum(1 for _ in _list_running(view, uid))
    if old is not None and _is_running(old) and not _is_running(new):
        if _was_drained(view, new or old):
            present = max(count_present(view, uid), running + 1)
            replicas = max(workload.desired, present)
            is_trial = old.is_ready and present <= replicas - max(workload.max_unavailable, 1)
            return count._replace(replicas=replicas, trial=present if is_trial else 0)
        # An owner also deletes a pod that does not start, and creates it again.
        return OwnerCount(running, lowered_at=now) if old.is_ready else count
    if old is None and 0 < count.trial <= running:
        return OwnerCount(count.trial, lowered_at=now)
    is_whole = count_ready(view, uid) >= count.replicas
    return OwnerCount(lowered_at=count.lowered_at) if is_whole else count


def _was_drained(view: View, pod: Pod) -> bool:
    """Kubernetes marks every eviction. A drain deletes pods only at a deadline of their node."""
    if find_condition(pod.status.conditions, "DisruptionTarget"):
        return True
    node = view.node(pod.node_name)
    return node is None or node.is_deleting or names.ENFORCED_DEADLINE in node.metadata.annotations
