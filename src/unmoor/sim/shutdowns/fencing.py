"""The fencing plug-in of a shutdown world.

Must not: lie. Each answer was true when it was read, though it may no longer be when it arrives.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from random import Random

from unmoor.model.fencing import FencingTarget, PowerState
from unmoor.runtime.ports import Unreachable
from unmoor.sim.mischief import Crew
from unmoor.sim.shutdowns.truth import OFF, phase, taints

ANSWER_S = (0.5, 2.0, 9.0)


class FaultyFencing:
    """Slow, failing and overtaken by power-ons, until ``is_calm`` is set."""

    def __init__(self, crew: Crew, power_on: Callable[[str], Awaitable[None]]) -> None:
        """``power_on`` starts the machine of that name. Faults are counted in ``crew.counts``."""
        self.is_calm = False
        self._crew, self._power_on = crew, power_on
        self._dice = Random(f"fencing/{crew.draw.seed}")

    async def power_state(self, target: FencingTarget) -> PowerState:
        """Read the machine's Instance. Raises Unreachable."""
        truth = self._crew.checkers.truth
        now = phase(truth.get("Instance", target.name))
        if self._strikes("fencing failed", 8):
            raise Unreachable("the BMC does not answer (injected)")
        if not now or self._strikes("fencing unknown", 8):
            return PowerState.UNKNOWN
        is_proof = now == "Stopped" and not taints(truth.get("Node", target.name))
        if is_proof and self._strikes("power-on during the proof", 3):
            await self._power_on(target.name)
        if not self.is_calm:
            await self._crew.world.clock.sleep(self._dice.choice(ANSWER_S))
        return PowerState.OFF if now in OFF else PowerState.ON

    def _strikes(self, fault: str, one_in: int) -> bool:
        if self.is_calm or self._dice.randrange(one_in):
            return False
        self._crew.counts[fault] += 1
        return True
