"""The logind contract on the simulated logind."""

from collections.abc import Callable, Coroutine

import pytest

from tests.support.contract.logind_cases import CASES, Host
from unmoor.sim import virtual_time
from unmoor.sim.node.logind import LogindClient, SimulatedLogind


class SimulatedHost:
    def __init__(self) -> None:
        self.logind = SimulatedLogind()

    def client(self) -> LogindClient:
        return LogindClient(self.logind)

    async def count_locks(self) -> int:
        return len(self.logind.locks)

    async def request_reboot(self) -> None:
        self.logind.request_shutdown()

    async def is_shutting_down(self) -> bool:
        return self.logind.going_down.is_set()

    async def cancel(self) -> None:
        self.logind.cancel()

    async def restart_bus(self) -> None:
        self.logind.drop_bus()


@pytest.mark.parametrize("case", CASES)
def test_simulated_logind_meets_contract(
    case: Callable[[Host], Coroutine[None, None, None]],
) -> None:
    virtual_time.run(case(SimulatedHost()))
