"""An in-memory copy of the cluster on which a plan's commands are applied.

Nodes are removed, replacements launch as the offering that the cloud would pick, pods move as
planned, the history grows and time passes. Machines get the conditions that a running controller
would write. The source view is never modified.
"""

from __future__ import annotations

from unmoor.engine.scenery import ClusterStateBuilder
from unmoor.engine.scheduler.floor import SchedulerPodCache
from unmoor.engine.solving import Solver
from unmoor.lifecycle import provisioning
from unmoor.policy.simulation import SimulationCache


class PlanCaches:
    """Caches shared by disruption, provisioning and scheduling, by one planner at a time.

    They affect only speed. They retain every pod seen, so they must not outlive the plan.
    """

    def __init__(self) -> None:
        """Start empty."""
        builder = ClusterStateBuilder()
        self.usage = SchedulerPodCache()
        self.simulator = SimulationCache(builder, self.usage)
        self.provisioning = provisioning.Memory(state_builder=builder, solver=Solver(self.usage))
