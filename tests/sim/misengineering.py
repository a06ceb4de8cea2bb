"""Runs the engine's planted bugs inside a complete controller."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

import msgspec

from tests.engine import planted
from tests.sim import sabotage
from unmoor.engine.plan import SchedulingResult
from unmoor.engine.scene import ClusterState
from unmoor.engine.solving import Solver
from unmoor.lifecycle import provisioning
from unmoor.lifecycle.step import Step
from unmoor.model.moment import Moment
from unmoor.model.pod import Pod
from unmoor.model.snapshot import View


class BuggyEngine(sabotage.ReconcilerBug):
    """Provisioning uses an engine with a planted bug."""

    reconciler_names: tuple[str, ...] = ("provisioning",)

    def __init__(self, engine: planted.Engine) -> None:
        """``engine`` is a patched copy of the bin packer."""
        self._solver = _BuggySolver(engine)

    def step(
        self, step: sabotage.StepFunction, view: View, key: Any, memory: Any, moment: Moment
    ) -> Step[Any]:
        current = memory or provisioning.Memory()
        patched = msgspec.structs.replace(current, solver=self._solver)
        return step(view, key, patched, moment)


class _BuggySolver(Solver):
    def __init__(self, engine: planted.Engine) -> None:
        super().__init__()
        self._greedy = engine("bulk.greedy")

    def solve(self, state: ClusterState, pods: Iterable[Pod]) -> SchedulingResult:
        plan: SchedulingResult = self._greedy.solve(state, pods, optimize=True)
        return plan
