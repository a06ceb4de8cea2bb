"""Finds the pods of a rollout that cannot wait for their turn without prolonging its command.

The eviction order keeps the packing tight, but a workload that moves in batches holds up all later
ones until its last batch has begun. A command cannot end before its slowest workload has moved, so
a wait costs nothing as long as the waiting workload would still end by then.

Take three workloads in this order, whose batches need 100 seconds each. The first has three batches
and the second two, so both begin at once. The third has one, so it waits until their last ones.
"""

from collections import defaultdict
from collections.abc import Iterable
from typing import NamedTuple

from unmoor.drain.durations import batch_limits
from unmoor.drain.workloads import workload_health
from unmoor.model.core.pod import Pod
from unmoor.model.disruption import Disruption, EvictionPriority
from unmoor.model.state.snapshot import View
from unmoor.policy.rescheduling.remaining_pods import RemainingPods

TOLERANCE_S = 30.0
"""The order may prolong a command by this much, so that pods which start quickly keep to it."""


class _Estimate(NamedTuple):
    """The time until a workload's last batch begins, and until it has ended."""

    hold_s: float = 0.0
    move_s: float = 0.0


class CriticalPath:
    """Estimates each workload of a command again only when its move has advanced.

    Until then, an estimate ignores changes to the workload's PDB or strategy. This is an exception
    to the rule of ``View.get_cache``: after a restart, pods may go in another order. Floors and
    PDBs are checked elsewhere, so they are not affected.
    """

    def __init__(self, command: Disruption) -> None:
        self._owner_uids = [owner.uid for owner in command.moved]
        self._estimates: dict[str, tuple[tuple[int, int], _Estimate]] = {}

    def select(
        self,
        view: View,
        remaining: RemainingPods,
        awaited: Iterable[EvictionPriority],
        waiting: Iterable[Pod],
    ) -> list[Pod]:
        """Return those of the ``waiting`` pods that must go ahead of the ``awaited`` owners."""
        estimates = {uid: self._get(view, remaining, uid) for uid in self._owner_uids}
        longest_s = max((estimate.move_s for estimate in estimates.values()), default=0.0)
        holds_s = defaultdict[int, float](float)
        for owner in awaited:
            hold_s = estimates.get(owner.uid, _Estimate()).hold_s
            holds_s[owner.batch] = max(holds_s[owner.batch], hold_s)

        def is_critical(pod: Pod) -> bool:
            group = remaining.get_group(pod)
            wait_s = sum(hold_s for batch, hold_s in holds_s.items() if batch < group)
            move_s = estimates.get((pod.metadata.controller or pod).uid, _Estimate()).move_s
            return wait_s + move_s > longest_s + TOLERANCE_S

        return [pod for pod in waiting if is_critical(pod)]

    def _get(self, view: View, remaining: RemainingPods, uid: str) -> _Estimate:
        progress = remaining.get_progress(uid)
        if uid not in self._estimates or self._estimates[uid][0] != progress:
            self._estimates[uid] = progress, _estimate(view, uid, *progress)
        return self._estimates[uid][1]


def _estimate(view: View, owner_uid: str, unmoved: int, starting: int) -> _Estimate:
    ready = [pod for pod in workload_health.list_replicas(view, owner_uid) if pod.is_ready]
    workload = workload_health.get_workload(view, ready[0]) if unmoved and ready else None
    if workload is None:
        return _Estimate()
    limit = batch_limits.find_ranking_limit(view, workload, ready, starting)
    move_s = limit.estimate_moves_s(unmoved + min(starting, limit.pods))
    return _Estimate(move_s - limit.batch_s, move_s)
