"""The fencing plug-in for shutdown runs: it reports whether a machine has power, as a BMC would.

Each response was true when it was read, but can be stale when it arrives.
"""

from collections.abc import Awaitable, Callable
from random import Random

from tests.swarm.chaos import ChaosRunner
from tests.swarm.shutdown.invariants import OFF_PHASES, get_phase, get_taints
from unmoor.model.fencing import FencingTarget, PowerState
from unmoor.runtime.ports import Unreachable

RESPONSE_DELAYS_S = (0.5, 2.0, 9.0)


class FaultyFencing:
    """Reports power states unreliably until ``faults_disabled`` is set.

    A response can be late or fail, and a machine can be powered on just after it was read as off.
    """

    def __init__(self, chaos: ChaosRunner, power_on: Callable[[str], Awaitable[None]]) -> None:
        """``power_on`` starts an instance by name. Faults are counted in ``chaos.counts``."""
        self.faults_disabled = False
        self._chaos, self._power_on = chaos, power_on
        self._rng = Random(f"fencing/{chaos.scenario.seed}")

    async def power_state(self, target: FencingTarget) -> PowerState:
        """Return the power state of the machine's Instance. May raise an injected Unreachable."""
        truth = self._chaos.checker.truth
        instance_phase = get_phase(truth.get("Instance", target.name))
        if self._should_inject("fencing failed", 8):
            raise Unreachable("the BMC is unreachable (injected)")
        if not instance_phase or self._should_inject("fencing unknown", 8):
            return PowerState.UNKNOWN
        is_proof = instance_phase == "Stopped" and not get_taints(truth.get("Node", target.name))
        if is_proof and self._should_inject("power-on during the proof", 3):
            await self._power_on(target.name)
        if not self.faults_disabled:
            await self._chaos.env.clock.sleep(self._rng.choice(RESPONSE_DELAYS_S))
        return PowerState.OFF if instance_phase in OFF_PHASES else PowerState.ON

    def _should_inject(self, fault: str, one_in: int) -> bool:
        if self.faults_disabled or self._rng.randrange(one_in):
            return False
        self._chaos.counts[fault] += 1
        return True
