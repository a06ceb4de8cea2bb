"""Scheduled capacity shortages."""

import asyncio

from tests.swarm.provisioning_scenario import CapacityShortage, ShortageInjector
from unmoor.model.cluster import SIMULATED_CLOUD_CONFIG, UNAVAILABLE
from unmoor.sim import virtual_time
from unmoor.sim.apiserver import ApiServer
from unmoor.sim.apiserver.client import DirectApi
from unmoor.sim.virtual_time import EPOCH, VirtualClock


def test_shortages_follow_their_schedule_and_end_together() -> None:
    schedule = (
        CapacityShortage(10.0, 30.0, "m5.* * spot"),
        CapacityShortage(20.0, 100.0, "* us-east-1a *"),
    )

    async def main() -> list[str]:
        clock = VirtualClock(EPOCH)
        api = DirectApi(ApiServer(clock=clock.wall, seed=1))
        shortages = ShortageInjector(api, clock, schedule)
        task = asyncio.create_task(shortages.run())
        seen = []
        for at_s in (11.0, 22.0, 33.0):
            await clock.sleep(at_s - clock.now().mono)
            seen.append((await api.get(SIMULATED_CLOUD_CONFIG))["data"][UNAVAILABLE])
        task.cancel()
        await shortages.end()
        seen.append((await api.get(SIMULATED_CLOUD_CONFIG))["data"][UNAVAILABLE])
        return seen

    both = "m5.* * spot\n* us-east-1a *"
    assert virtual_time.run(main()) == ["m5.* * spot", both, "* us-east-1a *", ""]
