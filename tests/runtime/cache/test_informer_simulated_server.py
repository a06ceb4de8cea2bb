"""The informer and the store against the simulated API server, with injected faults."""

import asyncio
from random import Random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.support.runtime.scripted_api import advance_time
from unmoor.model.config.timing import Timing
from unmoor.model.kinds import NODES
from unmoor.runtime.cache.informer import Informer
from unmoor.runtime.cache.store import Store
from unmoor.runtime.ports import ApiError, PortError
from unmoor.sim.apiserver.client import DirectApi
from unmoor.sim.apiserver.server import ApiServer
from unmoor.sim.faults.injectors import ApiFaults, FaultyApi
from unmoor.sim.virtual_time import VirtualClock, run

TIMING = Timing()
FAULTS = ApiFaults(
    lost_request=(1, 5),
    server_error=(1, 5),
    too_many=(1, 10),
    slow=(1, 5),
    watch_cut=(1, 4),
    watch_expired=(1, 4),
    watch_late=(1, 4),
    watch_silent=(1, 6),
)


async def edit(api: DirectApi, rng: Random) -> None:
    """Create, label or delete a node as another client, ignoring 404 and 409."""
    ref = NODES.ref(rng.choice("abc"))
    label = {"metadata": {"labels": {"turn": f"{rng.random()}"}}}
    try:
        match rng.choice(["create", "patch", "patch", "delete"]):
            case "create":
                await api.create(ref, {"metadata": {"name": ref.name}})
            case "patch":
                await api.patch(ref, label)
            case _:
                await api.delete(ref)
    except ApiError as error:
        if error.code not in {404, 409}:
            raise


@given(st.integers(0, 2**32))
def test_store_converges_after_faults(seed: int) -> None:
    async def main() -> None:
        clock, rng, store = VirtualClock(), Random(seed), Store()
        api = DirectApi(ApiServer(clock.wall, seed))
        faulty = FaultyApi(api, Random(seed + 1), clock, FAULTS)
        task = asyncio.create_task(Informer(faulty, store, clock, jitter=rng.random).run((NODES,)))
        for _ in range(30):
            await edit(api, rng)
            await advance_time(rng.choice([0.0, 0.1, 2.0, 100.0]))
            if rng.random() < 0.3:
                # Live reads go into the store too, and must not conflict with watch events.
                try:
                    store.ingest("Node", await faulty.get(NODES.ref(rng.choice("abc"))))
                except PortError:
                    continue
        faulty.disable_faults()
        await advance_time(4 * TIMING.max_watch_backoff_s + TIMING.watch_idle_timeout_s)
        page = await api.list(NODES)
        assert list(store.sorted(NODES)) == sorted(page.items, key=lambda node: node.name)
        task.cancel()
        with pytest.raises(asyncio.CancelledError):
            await task

    run(main())
