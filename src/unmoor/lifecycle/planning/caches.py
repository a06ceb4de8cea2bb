"""What the methods, provisioning and the scheduler of one plan share, so that a pod is read once.

Must not: change any answer, or outlive the plan: it keeps every pod that it has seen.
"""

from __future__ import annotations

from unmoor.engine.scenery import Scenery
from unmoor.engine.scheduler.floor import Usage
from unmoor.engine.solving import Solver
from unmoor.lifecycle import provisioning
from unmoor.policy.simulation import Simulator


class Caches:
    """For sequences on similar worlds, one at a time. Dropping it costs time only."""

    def __init__(self) -> None:
        """Start empty."""
        scenery = Scenery()
        self.usage = Usage()
        self.simulator = Simulator(scenery, self.usage)
        self.provisioning = provisioning.Memory(scenery=scenery, solver=Solver(self.usage))
