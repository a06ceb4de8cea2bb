"""Unhealthy nodes in a swarm run: a detector sets a node condition, or a user asks to replace."""

from contextlib import suppress
from random import Random

from tests.invariants.ground_truth import GroundTruth, get_status, has_condition, name_of
from tests.swarm.scenario import SICK_CONDITION
from tests.swarm.user_actions import UserClient
from unmoor.model import kinds, names
from unmoor.model.core.meta import JSON
from unmoor.model.moment import rfc3339
from unmoor.runtime.ports import ApiError


class SicknessInjector:
    """Makes nodes of the pools with repair rules unhealthy, sometimes many, and heals some."""

    def __init__(self, user: UserClient, truth: GroundTruth, seed: int) -> None:
        self._user, self._truth, self._rng = user, truth, Random(f"swarm/sick nodes/{seed}")
        self.pools = {
            name
            for name, (_, body) in user.node_pools.items()
            if names.REPAIR in body["metadata"].get("annotations", {})
        }

    async def run(self) -> None:
        while True:
            await self._user.clock.sleep(self._rng.uniform(60.0, 300.0))
            with suppress(ApiError):
                await self._act()

    async def _act(self) -> None:
        truth, rng = self._truth, self._rng
        nodes = [
            node
            for node in sorted(truth.all("Node"), key=name_of)
            if truth.is_managed_node(node)
            and (pool := truth.node_pool_for(node))
            and name_of(pool) in self.pools
        ]
        action = rng.choice(("one", "one", "one", "many", "heal", "heal", "request"))
        if action == "heal":
            for node in (node for node in nodes if has_condition(node, SICK_CONDITION)):
                await self._set_condition(node, "False")
            return
        for node in rng.sample(nodes, min(len(nodes), 3 if action == "many" else 1)):
            if action == "request":
                body = {"metadata": {"annotations": {names.REPLACE: names.TRUE}}}
                await self._user.patch(node, body)
            elif not has_condition(node, SICK_CONDITION):
                await self._set_condition(node, "True")

    async def _set_condition(self, node: JSON, status: str) -> None:
        others = [c for c in get_status(node)["conditions"] if c["type"] != SICK_CONDITION]
        since = rfc3339(self._truth.now())
        condition = {"type": SICK_CONDITION, "status": status, "lastTransitionTime": since}
        body = {
            "metadata": {"resourceVersion": node["metadata"]["resourceVersion"]},
            "status": {"conditions": [*others, condition]},
        }
        await self._user.api.patch(kinds.NODES.ref(name_of(node)), body, subresource="status")
