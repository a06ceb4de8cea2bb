"""The engine's entry point: schedules pods onto existing nodes and new NodeClaims.

It runs the bin packer and then the cost optimizer. numpy is imported on the first solve.
"""

from collections.abc import Iterable
from operator import is_
from typing import NamedTuple

from unmoor.engine.cluster_state import ClusterState, is_same_state
from unmoor.engine.results import SchedulingResult
from unmoor.engine.scheduling.nodes import PodUsageCache
from unmoor.model.core.pod import Pod
lazy from unmoor.engine.binpacking import kept_packer, scheduler
lazy from unmoor.engine.binpacking.kept_packer import KeptPacker


class Solver:
    """Solves scheduling problems and caches the last result. It is not thread-safe."""

    def __init__(
        self, usage_cache: PodUsageCache | None = None, *, optimizes_cost: bool = True
    ) -> None:
        self._optimizes_cost = optimizes_cost
        self._usage_cache = usage_cache or PodUsageCache()
        self._owns_cache = usage_cache is None
        self._packer: KeptPacker | None = None
        self._last: tuple[SolveInputs, SchedulingResult] | None = None

    def release_view(self) -> None:
        """Drop the cached result and the packer before an idle period.

        Both hold a view, which uses more memory the further the cluster moves on from it.
        """
        self._last = None
        if self._packer is not None:
            self._packer.release()

    def solve(self, state: ClusterState, pods: Iterable[Pod]) -> SchedulingResult:
        """Return a feasible result that costs no more than the reference scheduler's.

        Never raises for the content of an API object: an invalid pod is reported as unschedulable,
        with field and value, and does not affect other pods.
        """
        last, self._last = self._last, None
        pending = tuple(pods)
        if last is not None and last[0].matches(state, pending):
            result = scheduler.reuse_result(last[1])
        else:
            self._packer = self._packer or kept_packer.KeptPacker(optimize=self._optimizes_cost)
            pod_count = len(pending) + sum(len(node.pods) for node in state.nodes)
            if self._owns_cache and self._usage_cache.count > 2 * pod_count:
                self._usage_cache = PodUsageCache()  # Most cached pods no longer exist.
            result = self._packer.solve(state, list(pending), self._usage_cache)
        self._last = SolveInputs(state, pending), result
        return result


class SolveInputs(NamedTuple):
    """The inputs of a cached result."""

    state: ClusterState
    pods: tuple[Pod, ...]

    def matches(self, state: ClusterState, pods: tuple[Pod, ...]) -> bool:
        has_same_pods = len(self.pods) == len(pods) and all(map(is_, self.pods, pods, strict=True))
        return has_same_pods and is_same_state(state, self.state)


def solve(state: ClusterState, pods: Iterable[Pod]) -> SchedulingResult:
    """Solve once, without caching (see :meth:`Solver.solve`)."""
    return Solver().solve(state, pods)
