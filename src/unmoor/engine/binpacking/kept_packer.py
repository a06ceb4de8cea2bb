"""Keeps one bin packer for successive solves, since building it takes longer than most solves.

The packer stays in its final state until the next solve, so that the latest result can diagnose
its unschedulable pods without packing them again.
"""

from unmoor.engine.binpacking import scheduler
from unmoor.engine.binpacking.existing_nodes import ExistingNodes
from unmoor.engine.binpacking.instance_types import InstanceTypeCache
from unmoor.engine.binpacking.scheduler import BinPacker, Diagnoser
from unmoor.engine.cluster_state import ClusterState, is_view_unchanged
from unmoor.engine.results import SchedulingResult
from unmoor.engine.scheduling.nodes import PodUsageCache
from unmoor.model.core.pod import Pod


class _Diagnosis:
    """Diagnoses the pods of one result, even after its packer has moved on."""

    def __init__(self, packer: BinPacker, pods: list[Pod], *, optimize: bool) -> None:
        self._state, self._pods, self._optimize = packer.state, pods, optimize
        self._diagnoser: Diagnoser | None = Diagnoser(packer)

    def release_packer(self) -> None:
        self._diagnoser = None

    def get_diagnoser(self) -> Diagnoser:
        if self._diagnoser is None:
            packer = BinPacker(self._state, self._pods)
            scheduler.pack(packer, self._pods, optimize=self._optimize)
            self._diagnoser = Diagnoser(packer)
        return self._diagnoser


class KeptPacker:
    """Gives the results of ``scheduler.solve``. It is not thread-safe."""

    def __init__(self, *, optimize: bool) -> None:
        self._optimize = optimize
        self._type_cache = InstanceTypeCache()
        self._last: tuple[BinPacker, _Diagnosis] | None = None

    def release(self) -> None:
        """Drop the packer, and with it the view that it holds."""
        self._last = None

    def solve(self, state: ClusterState, pods: list[Pod], usage: PodUsageCache) -> SchedulingResult:
        """If this raises, the next solve builds a new packer."""
        packer = self._prepare(state, pods, usage)
        prices = scheduler.pack(packer, pods, optimize=self._optimize)
        diagnosis = _Diagnosis(packer, pods, optimize=self._optimize)
        result = scheduler.build_result(packer, prices, diagnosis.get_diagnoser)
        self._last = packer, diagnosis
        return result

    def _prepare(self, state: ClusterState, pods: list[Pod], usage: PodUsageCache) -> BinPacker:
        """Return a packer for the state, with as much of the last one as is still valid."""
        last, self._last = self._last, None
        if last is None or not _has_valid_classes(last[0], state, pods, usage):
            return BinPacker(state, pods, self._type_cache, usage)
        packer, diagnosis = last
        diagnosis.release_packer()
        packer.classes.set_view(state.view)
        if not packer.supports(state, pods):
            return BinPacker(state, pods, self._type_cache, usage, packer.classes)
        packer.undo()
        packer.set_state(state, ExistingNodes(state.nodes, packer.classes, usage, packer.existing))
        return packer


def _has_valid_classes(
    packer: BinPacker, state: ClusterState, pods: list[Pod], usage: PodUsageCache
) -> bool:
    """The classes keep their pods in memory, so they also go once most of those have gone."""
    pod_count = len(pods) + sum(len(node.pods) for node in state.nodes)
    return (
        packer.usage_cache is usage
        and len(packer.classes.pods) <= 2 * pod_count
        and is_view_unchanged(state.view, packer.state.view)
    )
