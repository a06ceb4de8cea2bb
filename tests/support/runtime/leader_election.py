"""Shared setup for the leader election tests."""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any

import pytest

from tests.support.runtime.scripted_api import LostResponse, ScriptedApi, SlowResponse, advance_time
from unmoor.model.core.meta import JSON, Ref
from unmoor.runtime.leader_election import LeaderElector, LeaseTimes
from unmoor.runtime.ports import ALL, Unreachable
from unmoor.sim.virtual_time import VirtualClock, run

TIMES = LeaseTimes()
LEASE = ("karpenter", "unmoor")


class Connection(ScriptedApi):
    """One candidate's connection to the shared server, with its own faults."""

    def __init__(self, server: ScriptedApi) -> None:
        super().__init__()
        self.server = server
        self.is_partitioned = False

    async def _forward(self, verb: str, call: Callable[[], Awaitable[JSON]]) -> JSON:
        fault = await self._begin(verb, "")
        if self.is_partitioned:
            raise Unreachable("connection reset")
        response = await call()
        if isinstance(fault, LostResponse):
            raise Unreachable("the response was lost")
        if isinstance(fault, SlowResponse):
            await advance_time(fault.delay_s)
        return response

    async def get(self, ref: Ref) -> JSON:
        return await self._forward("get", lambda: self.server.get(ref))

    async def list(self, resource: Any, query: Any = ALL, **_: Any) -> Any:
        return await self._forward("list", lambda: self.server.list(resource, query))

    async def create(self, ref: Ref, body: JSON, **_: Any) -> JSON:
        return await self._forward("create", lambda: self.server.create(ref, body))

    async def patch(self, ref: Ref, body: Any, **_: Any) -> JSON:
        return await self._forward("patch", lambda: self.server.patch(ref, body))


class Candidate:
    """One replica; ``changes`` records (time, is_leading)."""

    def __init__(
        self,
        server: ScriptedApi,
        identity: str,
        skew_s: float = 0.0,
        times: LeaseTimes = TIMES,
        namespace: str = "karpenter",
        name: str = "unmoor",
    ) -> None:
        self.api = Connection(server)
        clock = VirtualClock()
        clock.skew_s = skew_s
        self.leader = LeaderElector(
            self.api, clock, identity=identity, namespace=namespace, name=name, times=times
        )
        self.changes: list[tuple[float, bool]] = []
        self.problems: list[str] = []
        self.task: asyncio.Task[None] | None = None

    def start(self) -> None:
        self.task = asyncio.create_task(self.leader.run(self._record_change, self.problems.append))

    async def stop(self) -> None:
        """Stop as a process does: end the renewals, then release the Lease."""
        assert self.task is not None
        self.task.cancel()
        with pytest.raises(asyncio.CancelledError):
            await self.task
        await self.leader.release()

    def crash(self) -> None:
        assert self.task is not None
        self.task.cancel()
        self.leader._renewed_at = None

    def _record_change(self, is_leading: bool) -> None:  # noqa: FBT001 - as the leader calls it
        self.changes.append((asyncio.get_running_loop().time(), is_leading))


class Election:
    """Some candidates for one lease."""

    def __init__(self, count: int, times: LeaseTimes = TIMES) -> None:
        self.server = ScriptedApi()
        skews = (0.0, 3600.0, -3600.0)
        self.candidates = [
            Candidate(self.server, f"c{number}", skews[number % 3], times)
            for number in range(count)
        ]

    def leaders(self) -> list[int]:
        return [n for n, c in enumerate(self.candidates) if c.leader.may_act()]

    def spec(self) -> JSON:
        spec: JSON = self.server.objects["Lease"][LEASE]["spec"]
        return spec

    async def sample_leaders(self, seconds: float, step_s: float = 0.25) -> list[list[int]]:
        """Sample the current leaders every ``step_s`` seconds."""
        seen: list[list[int]] = []
        end = asyncio.get_running_loop().time() + seconds
        while asyncio.get_running_loop().time() < end:
            seen.append(self.leaders())
            await advance_time(step_s)
        return seen


def run_election(
    scenario: Callable[[Election], Awaitable[None]], count: int = 2, times: LeaseTimes = TIMES
) -> Election:
    election = Election(count, times)

    async def main() -> None:
        for candidate in election.candidates:
            candidate.start()
        await scenario(election)
        for candidate in election.candidates:
            if candidate.task is not None:
                candidate.task.cancel()

    run(main())
    return election
