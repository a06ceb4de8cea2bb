"""Crashes of components and of unmoor are propagated."""

from collections.abc import Sequence
from typing import Any, ClassVar

import pytest

from unmoor.cloud.simulated.provider import SimulatedCloud
from unmoor.model.kinds import NODES
from unmoor.model.moment import Moment
from unmoor.runtime.operator import OperatorOptions
from unmoor.runtime.ports import ListPage
from unmoor.sim import virtual_time
from unmoor.sim.controller import Key, SimController
from unmoor.sim.environment import ControllerProcess, Environment
from unmoor.sim.faults.crash_points import ApiGate

SHORT_S = 10.0


class CrashingController(SimController):
    """Crashes on the first node."""

    kinds: ClassVar[tuple[str, ...]] = (NODES.kind,)

    def on_event(self, kind: str, old: Any | None, new: Any | None) -> None:
        del old, new
        self.enqueue((kind,))

    async def sync(self, key: Key, moment: Moment) -> float | None:
        del moment
        raise ZeroDivisionError(f"crashed on {key[0]}")


class CrashingEnvironment(Environment):
    def cast(self) -> Sequence[SimController]:
        return (CrashingController(self.ctx),)


class CrashingApi(ApiGate):
    """Raises an unexpected error from list."""

    async def list(self, *_: Any, **__: Any) -> ListPage[Any]:
        raise ZeroDivisionError("listed")


def test_component_crash_is_raised_immediately() -> None:
    async def main() -> None:
        async with CrashingEnvironment(1, cloud=SimulatedCloud, types={}) as env:
            await env.api.create(NODES.ref("a"), {"metadata": {"name": "a"}})
            await env.last()

    with pytest.raises(ExceptionGroup) as caught:
        virtual_time.run(main())

    assert caught.group_contains(ZeroDivisionError, match="crashed on Node")


def test_controller_crash_is_raised_when_checked() -> None:
    async def main() -> None:
        async with Environment(1, cloud=SimulatedCloud, types={}) as env:
            healthy = ControllerProcess(env, OperatorOptions())
            await healthy.start()
            broken = ControllerProcess(
                env, OperatorOptions(identity="other"), api=CrashingApi(env.api)
            )
            await broken.start()
            await env.clock.sleep(SHORT_S)
            healthy.raise_if_crashed()
            await healthy.stop()
            healthy.raise_if_crashed()
            broken.raise_if_crashed()

    with pytest.raises(ExceptionGroup) as caught:
        virtual_time.run(main())

    assert caught.group_contains(ZeroDivisionError, match="listed")
