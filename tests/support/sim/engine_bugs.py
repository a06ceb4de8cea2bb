"""Runs the engine's planted bugs inside a complete controller."""

from collections.abc import Iterable
from typing import Any

import msgspec

from tests.support.engine import mutants
from tests.support.sim import planted_bugs
from unmoor.engine.cluster_state import ClusterState
from unmoor.engine.results import SchedulingResult
from unmoor.engine.solver import Solver
from unmoor.lifecycle.provisioning.controller import Memory
from unmoor.model.core.pod import Pod
from unmoor.model.moment import Moment
from unmoor.model.state.snapshot import View
from unmoor.steps.step import Step


class BuggyEngine(planted_bugs.ReconcilerBug):
    """Provisioning uses an engine with a planted bug."""

    reconciler_names: tuple[str, ...] = ("provisioning",)

    def __init__(self, engine: mutants.Engine) -> None:
        """``engine`` is a patched copy of the bin packer."""
        self._solver = _BuggySolver(engine)

    def step(
        self, step: planted_bugs.StepFunction, view: View, key: Any, memory: Any, moment: Moment
    ) -> Step[Any]:
        current = memory or Memory()
        patched = msgspec.structs.replace(current, solver=self._solver)
        return step(view, key, patched, moment)


class _BuggySolver(Solver):
    def __init__(self, engine: mutants.Engine) -> None:
        super().__init__()
        self._greedy = engine("binpacking.scheduler")

    def solve(self, state: ClusterState, pods: Iterable[Pod]) -> SchedulingResult:
        plan: SchedulingResult = self._greedy.solve(state, pods, optimize=True)
        return plan
