"""Measures how soon dead bare-metal nodes are tainted, with slow BMCs, in real time."""

import asyncio
import tempfile
from collections.abc import Awaitable, Callable, Iterator
from pathlib import Path
from typing import Any

from tests.bench.harness import Benchmark, BenchSize, Figure
from tests.support.app.redfish import add_node, run_rescue_mode, serve_redfish
from unmoor.app.redfish.config import RedfishConfig
from unmoor.app.redfish.fencing import RedfishFencing
from unmoor.cloud.simulated.provider import SimulatedCloud
from unmoor.kube.client import ClientSettings
from unmoor.model.kinds import NODES
from unmoor.model.names import OUT_OF_SERVICE
from unmoor.runtime.middleware import ApiCall, ApiMiddleware
from unmoor.runtime.ports import Api, Clock, ObjectChange
from unmoor.runtime.rate_limit import TokenBucket
from unmoor.sim.environment import Environment

RESPONSE_S = 2.0
TIMEOUT_S = 180.0


class RateLimitedApi(ApiMiddleware):
    """A client at the default request rate."""

    def __init__(self, api: Api, clock: Clock) -> None:
        super().__init__(api)
        self._clock = clock
        self._bucket = TokenBucket(ClientSettings().rate_per_s, ClientSettings().burst)

    async def _intercept[T](self, _call: ApiCall, send: Callable[[], Awaitable[T]]) -> T:
        await self._clock.sleep(self._bucket.reserve(self._clock.now().mono))
        return await send()


async def measure(directory: Path, dead: int, silent: int) -> float:
    """Return the seconds until the dead nodes are tainted. Silent BMCs are queried first."""
    env = Environment(0, cloud=SimulatedCloud, types={})
    expected = {f"b-{number}" for number in range(dead)}
    async with serve_redfish(directory) as bmc:
        bmc.delays_s |= {f"a-{number}": TIMEOUT_S for number in range(silent)}
        bmc.delays_s |= dict.fromkeys(sorted(expected), RESPONSE_S)
        bmc.write_config(**{node: {} for node in bmc.delays_s})
        for node in bmc.delays_s:
            await add_node(env, node)
        fencing = RedfishFencing(RedfishConfig(bmc.config), env.clock)
        started_at = env.clock.now().mono
        api = RateLimitedApi(env.api, env.clock)
        since = (await env.api.list(NODES, limit=1)).resource_version
        async with run_rescue_mode(env, fencing, api=api), asyncio.timeout(TIMEOUT_S):
            async for event in env.api.watch(NODES, since=since):
                if isinstance(event, ObjectChange) and event.object.has_taint(OUT_OF_SERVICE):
                    expected.remove(event.object.name)
                if not expected:
                    break
            assert not expected, "the watch ended early"
            return env.clock.now().mono - started_at


def run(size: BenchSize) -> dict[str, Any]:
    cases = {"one_s": (1, 0), "beside_silent_s": (1, 1), "all_s": (size.nodes // 5, 0)}
    with tempfile.TemporaryDirectory() as folder:
        return {key: asyncio.run(measure(Path(folder), *case)) for key, case in cases.items()}


def read(raw: dict[str, Any]) -> Iterator[Figure]:
    yield Figure("NotReady to taint, one node", raw["one_s"], "s")
    yield Figure("the same, while another BMC hangs", raw["beside_silent_s"], "s")
    yield Figure("until all nodes are tainted", raw["all_s"], "s")


BENCHMARK = Benchmark("redfish", run, read)
