"""Reading a live cluster whose API server throttles, fails or lets a list expire."""

from itertools import cycle
from pathlib import Path

import pytest

from tests.app.small_dumps import node, pod, surveyed
from unmoor.app.replay.world import Restored
from unmoor.app.survey import assemble, live
from unmoor.app.survey.inventory import Inventory
from unmoor.app.survey.offerings import Prices
from unmoor.runtime.around import Call
from unmoor.runtime.ports import ApiError, PortError, Unreachable
from unmoor.sim import virtual
from unmoor.sim.gate import Gate

PODS = live.RETRIES + 2
EXPIRED, THROTTLED, DOWN = (ApiError(code, "", "no") for code in (410, 429, 503))
ANSWERS: dict[str, tuple[list[PortError | None], bool]] = {
    "every page throttled once": ([THROTTLED, None], True),
    "every connection lost once": ([Unreachable("reset"), None], True),
    "expired once": ([None, EXPIRED, *[None] * (PODS + 1)], True),
    "always expired": ([None, EXPIRED], False),
    "down after a page": ([None, *[DOWN] * PODS], False),
}


@pytest.mark.parametrize("case", ANSWERS)
def test_a_kind_is_read_whole_or_reported(tmp_path: Path, case: str) -> None:
    errors, is_read = ANSWERS[case]
    answers, found = cycle(errors), Inventory()

    def answer(call: Call) -> None:
        if call.ref.kind == "Pod" and (error := next(answers)):
            raise error

    async def main() -> None:
        pods = (pod(f"web-{number}", "a") for number in range(PODS))
        async with Restored(surveyed(tmp_path, node("a"), *pods)) as world:
            await live.read(Gate(world.api, before=answer), world.clock, found, page_objects=1)

    virtual.run(main())
    assert (len(found.objects["Pod"]), found.left_out) == (PODS if is_read else 0, [])
    assert assemble(found, Prices()).is_safe is is_read
