"""The cycle collector is disabled during the initial cache sync only."""

import asyncio
import gc

import pytest

from tests.support.runtime.informer_harness import InformerHarness
from tests.support.runtime.scripted_api import SlowRequest, advance_time
from unmoor.model.kinds import NODES
from unmoor.runtime.gc_tuning import INITIAL_SYNC_TIMEOUT_S, pause_gc_until_synced
from unmoor.sim.virtual_time import run


@pytest.mark.parametrize("delay_s", [1.0, INITIAL_SYNC_TIMEOUT_S + 60.0], ids=["quick", "slow"])
def test_gc_is_disabled_during_initial_sync_up_to_timeout(delay_s: float) -> None:
    harness = InformerHarness()
    harness.api.put("Node", "a")
    harness.api.inject("list", SlowRequest(delay_s))
    frozen = gc.get_freeze_count()

    async def main() -> None:
        informer_task = asyncio.create_task(harness.informer.run((NODES,)))
        gc_task = asyncio.create_task(pause_gc_until_synced(harness.informer))
        await advance_time(0.5)
        assert not gc.isenabled()
        await gc_task
        assert gc.isenabled()
        assert asyncio.get_running_loop().time() == min(delay_s, INITIAL_SYNC_TIMEOUT_S)
        informer_task.cancel()

    run(main())
    assert gc.get_freeze_count() > frozen


def test_cancellation_reenables_gc() -> None:
    harness = InformerHarness()
    harness.api.inject("list", SlowRequest(5.0))

    async def main() -> None:
        gc_task = asyncio.create_task(pause_gc_until_synced(harness.informer))
        await advance_time(1.0)
        gc_task.cancel()

    run(main())

    assert gc.isenabled()
