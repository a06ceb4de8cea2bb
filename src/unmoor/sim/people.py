"""The random user."""

from __future__ import annotations

from unmoor.model import kinds
from unmoor.runtime.ports import ApiError
from unmoor.sim.acts import ACTION_HANDLERS
from unmoor.sim.person import UserClient

EXPIRATION_TTL = "ttlSecondsUntilExpired"
RECOVERY_EXPIRATION_TTL_S = 86_400
"""Longer than any run: a cluster whose nodes keep expiring never converges."""


class RandomUser(UserClient):
    """Performs the scenario's actions at random intervals."""

    async def run(self) -> None:
        """Perform actions until cancelled."""
        actions = [action for action, _ in self.scenario.action_weights]
        weights = [weight for _, weight in self.scenario.action_weights]
        while True:
            await self.clock.sleep(self.rng.expovariate(1 / self.scenario.action_interval_s))
            (action,) = self.rng.choices(actions, weights)
            try:
                await ACTION_HANDLERS[action](self)
            except ApiError:
                continue

    async def remove_blockers(self) -> None:
        """Remove whatever would block drains forever or keep starting new ones."""
        for provisioner in await self.all(kinds.PROVISIONERS):
            if (
                provisioner["spec"].get(EXPIRATION_TTL, RECOVERY_EXPIRATION_TTL_S)
                < RECOVERY_EXPIRATION_TTL_S
            ):
                await self.patch(provisioner, {"spec": {EXPIRATION_TTL: RECOVERY_EXPIRATION_TTL_S}})
        for pdb in await self.all(kinds.PDBS):
            await self.delete(pdb)
        for pod in await self.all(kinds.PODS):
            if pod["metadata"].get("finalizers"):
                await self.patch(pod, {"metadata": {"finalizers": None}})
