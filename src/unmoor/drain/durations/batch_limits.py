"""Finds how many pods of a workload can move at once, and how long such a batch takes."""

from collections import Counter
from collections.abc import Iterable, Sequence
from math import ceil
from typing import NamedTuple

from unmoor.drain.durations.pod_times import POD_START_S
from unmoor.drain.facts.batches import count_optional_surges, get_batch_size
from unmoor.drain.facts.floor import get_floor
from unmoor.drain.pdbs import pdb_checks
from unmoor.drain.surges import surge
from unmoor.drain.workloads import deployments, workload_health
from unmoor.drain.workloads.workload_health.start_time import IMAGE_PULL_S
from unmoor.model.core.pdb import PodDisruptionBudget
from unmoor.model.core.pod import Pod
from unmoor.model.kinds import PDBS
from unmoor.model.state.snapshot import View

USUAL_STOP_S = 30
"""Few pods use a longer grace period in full, so only a deadline is checked against all of it."""


class Limit(NamedTuple):
    """A workload of which only some ``pods`` may move at once.

    A batch needs up to ``stop_s`` until its successors exist, and ``start_s`` until they are
    available. ``surging`` of the pods do so by optional surges, which may find no room.
    """

    workload: workload_health.Workload
    pods: int
    stop_s: float
    start_s: float
    surging: int = 0

    @property
    def batch_s(self) -> float:
        return self.stop_s + self.start_s

    def cap_stop(self, max_stop_s: float) -> Limit:
        return self._replace(stop_s=min(self.stop_s, max_stop_s))

    def without_surges(self) -> Limit:
        """Return the limit that a deadline can rely on."""
        return self._replace(pods=self.pods - self.surging, surging=0)

    def estimate_moves_s(self, count: int) -> float:
        return ceil(count / self.pods) * self.batch_s

    def describe(self) -> str:
        return (
            f"{self.workload}, whose pods move {'one' if self.pods == 1 else self.pods} at a time"
        )


def find_limit(view: View, pod: Pod, starting: int = 0) -> Limit | None:
    """Return the limit that a PDB or a rolling update sets for the pod's workload.

    A PDB allows one more disruption for each of the ``starting`` pods, once that is ready,
    unless it replaces a released pod.
    """
    pdbs, surging = pdb_checks.get_pdbs(view, pod), count_optional_surges(view, pod)
    if starting and surging:
        starting -= surge.count_marked(view, deployments.get_deployment(view, pod)).released
    allowed = [max(pdb.status.disruptions_allowed + starting, 1) for pdb in pdbs]
    size = min(filter(None, [*allowed, get_batch_size(view, pod)]), default=None)
    if size is None or (workload := workload_health.get_workload(view, pod)) is None:
        return None
    limit = build_limit(view, pod, workload, size + surging)
    return limit._replace(surging=surging)


def find_ranking_limit(
    view: View, workload: workload_health.Workload, pods: Sequence[Pod], starting: int = 0
) -> Limit:
    """Return the limit by which workloads are compared. Pods without one are a single batch.

    Running pods may have started long ago or from a warm cache, and a slow workload that is ranked
    too low is still moving after all others have finished. So a start counts as halfway between
    the usual and the longest.
    """
    limit = find_limit(view, pods[0], starting) or build_limit(view, pods[0], workload, len(pods))
    start = workload_health.get_start_time(view, pods[0])
    uncertainty_s = max(start.limit_s - IMAGE_PULL_S - start.usual_s, 0)
    return limit.cap_stop(USUAL_STOP_S)._replace(start_s=limit.start_s + uncertainty_s / 2)


def build_limit(view: View, pod: Pod, workload: workload_health.Workload, size: int) -> Limit:
    stop_s = pod.grace_s if workload.may_await_stop else 0
    min_ready_s = floor.min_ready_s if (floor := get_floor(view, pod)) else 0
    start_s = max(workload_health.get_start_time(view, pod).usual_s, POD_START_S)
    return Limit(workload, size, stop_s, start_s + min_ready_s)


def group_ready(view: View, pods: Iterable[Pod]) -> dict[workload_health.Workload, list[Pod]]:
    """Return the pods that need a turn to move, by workload."""
    by_owner: dict[str, list[Pod]] = {}
    for pod in pods:
        if pod.is_ready and not pod.is_deleting and (owner := pod.metadata.controller):
            by_owner.setdefault(owner.uid, []).append(pod)
    by_workload: dict[workload_health.Workload, list[Pod]] = {}
    for owned in by_owner.values():
        if workload := workload_health.get_workload(view, owned[0]):
            by_workload.setdefault(workload, []).extend(owned)
    return by_workload


def count_limited(view: View, evicted: Iterable[Pod]) -> Counter[Limit]:
    """Count the ready pods of each workload that a PDB or its rolling update limits."""
    groups = group_ready(view, evicted).values()
    return Counter({limit: len(pods) for pods in groups if (limit := find_limit(view, pods[0]))})


def count_pdb_use(view: View, evicted: Iterable[Pod]) -> list[tuple[PodDisruptionBudget, int]]:
    """Return each PDB with the number of disruptions that these evictions take from it."""
    used = Counter(pdb.key for pod in evicted for pdb in pdb_checks.get_consumed_pdbs(view, pod))
    return [(view.all(PDBS)[key], times) for key, times in sorted(used.items())]
