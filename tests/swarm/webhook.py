"""The eviction webhook in a swarm run, and the clients whose drains it holds."""

import asyncio
from collections import Counter
from contextlib import suppress
from functools import partial
from random import Random

from tests.invariants.ground_truth import is_cordoned, is_workload, name_of
from tests.support.sim.drain_clients import HABITS, DrainClient
from tests.swarm.chaos import ChaosRunner
from unmoor.app.webhook.registration import build_webhook
from unmoor.model import kinds
from unmoor.model.core.admission_review import decode_request
from unmoor.model.moment import MINUTE
from unmoor.runtime.ports import ApiError, Unreachable
from unmoor.sim import kubectl_drain
from unmoor.sim.apiserver.client import DirectApi

AUTOSCALER = "scales down"
CLIENTS = (*HABITS, AUTOSCALER)
COVERAGE_POINTS = tuple(f"clients {client}" for client in CLIENTS)
MAX_DRAIN_S = 25 * MINUTE
"""A client then gives up and uncordons the node."""


def has_webhook(seed: int) -> bool:
    return Random(f"swarm/webhook/{seed}").randrange(3) == 0


class DrainingClients:
    """Drains random nodes, often several at once, while the leader answers the reviews.

    The API server fails open while there is no leader. So it does while a process runs without
    leader election, since two webhooks cannot count each other's evictions.
    """

    def __init__(self, chaos: ChaosRunner) -> None:
        self._chaos, self._env, self._truth = chaos, chaos.env, chaos.checker.truth
        self._rng = Random(f"swarm/draining clients/{chaos.scenario.seed}")
        api, clock = DirectApi(self._env.server, manager="kubectl"), self._env.clock
        self._client = DrainClient(api, clock, partial(kubectl_drain.drain, api, clock, force=True))
        self._nodes: set[str] = set()
        self.counts: Counter[str] = Counter()
        chaos.checker.judge.judge.has_webhook = True
        self._env.server.webhooks.in_process.append((build_webhook({}), self._review))

    async def _review(self, body: bytes) -> bytes:
        found = self._chaos.find_leader()
        if found is None or (leader := found[1].webhook) is None:
            raise Unreachable("no endpoints available")
        response, request = await leader.review(body), decode_request(body)
        if leader.is_leading() and not request.is_dry_run:
            self._chaos.checker.judge.record_review(request.namespace, request.name)
        return response

    async def run(self) -> None:
        interval_s = self._rng.choice((300.0, 900.0))
        async with asyncio.TaskGroup() as tasks:
            while True:
                await self._env.clock.sleep(self._rng.expovariate(1 / interval_s))
                nodes = self._list_candidates()
                for node in self._rng.sample(nodes, min(self._rng.choice((1, 1, 3)), len(nodes))):
                    self._nodes.add(node)
                    tasks.create_task(self._drain(node, self._rng.choice(CLIENTS)))

    def _list_candidates(self) -> list[str]:
        truth = self._truth
        free = (name_of(node) for node in truth.all("Node") if not is_cordoned(node))
        return [n for n in free if n not in self._nodes and any(map(is_workload, truth.pods_on(n)))]

    async def _drain(self, node: str, client: str) -> None:
        self.counts[f"clients {client}"] += 1
        with suppress(ApiError, TimeoutError):  # The node may go, and two PDBs end a drain.
            async with asyncio.timeout(MAX_DRAIN_S):
                if client == AUTOSCALER:
                    await self._client.scale_down(node)
                    await self._env.api.delete(kinds.NODES.ref(node))
                else:
                    await self._client.run(node, client)
        await self._give_back(node)

    async def _give_back(self, node: str) -> None:
        with suppress(ApiError):
            await self._client.give_back(node)
        self._nodes.discard(node)

    async def end(self) -> None:
        """Unregister the webhook, since it rightly keeps a deleted node that has no room to go."""
        self._env.server.webhooks.in_process.clear()
        for node in sorted(self._nodes):
            await self._give_back(node)
