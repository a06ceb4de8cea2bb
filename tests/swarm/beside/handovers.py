"""A user who adopts and releases NodePools, and a tool that reverts half of a handover."""

from collections import Counter
from contextlib import suppress
from random import Random

from tests.invariants.ground_truth import (
    GroundTruth,
    is_adopted,
    list_budgets,
    list_marks,
    name_of,
    pool_name,
    uid_of,
)
from tests.swarm.beside import commands
from tests.swarm.user_actions import UserClient
from unmoor.model import names
from unmoor.model.core.meta import JSON
from unmoor.runtime.ports import ApiError

ADOPTED, RELEASED, RELEASED_IN_USE, HALF_REVERTED = COVERAGE_POINTS = (
    "beside adopted",
    "beside released",
    "beside released with marked nodes",
    "beside half reverted",
)
POLL_S = 2.0
MAX_POLLS = 300


class HandoverUser:
    """Keeps most pools adopted most of the time, and takes one back when unmoor is busy in it."""

    def __init__(self, user: UserClient, truth: GroundTruth) -> None:
        self._user, self._truth = user, truth
        self._rng = Random(f"swarm/handovers/{user.scenario.seed}")
        self.counts: Counter[str] = Counter()

    async def run(self) -> None:
        user, rng = self._user, self._rng
        await user.clock.sleep(rng.choice((0.0, 0.0, 45.0, 300.0)))
        while True:
            unadopted = (pool for pool in self._truth.all("NodePool") if not is_adopted(pool))
            if chosen := [name_of(pool) for pool in unadopted if rng.randrange(5)]:
                await commands.adopt(user, chosen)
                self.counts[ADOPTED] += len(chosen)
            await user.clock.sleep(rng.uniform(0.0, 600.0))
            if (pool := await self._choose_pool()) is None:
                continue
            if rng.randrange(4):
                self.counts[RELEASED_IN_USE if pool in self._list_busy() else RELEASED] += 1
                await commands.release(user.api, [name_of(pool)])
                if rng.randrange(2):  # Karpenter may still be busy with this at the next adoption.
                    edition = {"example.org/handover": str(self.counts.total())}
                    await user.patch_pool(name_of(pool), {"annotations": edition})
                await user.clock.sleep(rng.uniform(0.0, rng.choice((20.0, 600.0))))
            else:
                await self._revert_half(pool)

    async def _choose_pool(self) -> JSON | None:
        for _ in range(MAX_POLLS):
            if self._list_busy():
                break
            await self._user.clock.sleep(POLL_S)
        await self._user.clock.sleep(self._rng.uniform(0.0, self._rng.choice((20.0, 90.0))))
        pools = list(filter(is_adopted, self._list_busy() or self._truth.all("NodePool")))
        return self._rng.choice(pools) if pools else None

    def _list_busy(self) -> list[JSON]:
        marked = {pool_name(node) for node in self._truth.all("Node") if list_marks(node)}
        return [pool for pool in self._truth.all("NodePool") if name_of(pool) in marked]

    async def _revert_half(self, pool: JSON) -> None:
        """``adopt`` restores a lost budget. A lost annotation must be restored by hand."""
        user, rng = self._user, self._rng
        self.counts[HALF_REVERTED] += 1
        no_budget = {"spec": {"disruption": {"budgets": list_budgets(pool)}}}
        no_annotation: JSON = {"metadata": {"annotations": {names.ADOPTED: None}}}
        await user.patch(pool, rng.choice((no_budget, no_annotation)))
        try:
            await user.clock.sleep(rng.uniform(0.0, 300.0))
        finally:
            with suppress(ApiError):  # The pool was deleted meanwhile.
                restored = {"uid": uid_of(pool), "annotations": {names.ADOPTED: names.TRUE}}
                await user.patch(pool, {"metadata": restored})
