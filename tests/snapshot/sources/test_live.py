"""Reading a live cluster whose API server throttles, fails or lets a list expire."""

from itertools import cycle
from pathlib import Path

import pytest

from tests.support.app.node_group_dumps import load_snapshot, node, pod
from unmoor.model.config.settings import CONFIG_MAP_NAME
from unmoor.model.kinds import CONFIG_MAPS
from unmoor.runtime.middleware import ApiCall
from unmoor.runtime.ports import ApiError, PortError, Unreachable
from unmoor.sim import virtual_time
from unmoor.sim.faults.crash_points import ApiGate
from unmoor.sim.replay.world import Restored
from unmoor.snapshot.instance_types import PriceSource
from unmoor.snapshot.loader import assemble
from unmoor.snapshot.sources import live
from unmoor.snapshot.types import Inventory

PODS = live.MAX_RETRIES + 2
EXPIRED, THROTTLED, DOWN = (ApiError(code, "", "no") for code in (410, 429, 503))
RESPONSES: dict[str, tuple[list[PortError | None], bool]] = {
    "every page throttled once": ([THROTTLED, None], True),
    "every connection lost once": ([Unreachable("reset"), None], True),
    "expired once": ([None, EXPIRED, *[None] * (PODS + 1)], True),
    "always expired": ([None, EXPIRED], False),
    "down after a page": ([None, *[DOWN] * PODS], False),
}


@pytest.mark.parametrize("case", RESPONSES)
def test_kind_is_read_completely_or_reported(tmp_path: Path, case: str) -> None:
    errors, is_read = RESPONSES[case]
    responses, inventory = cycle(errors), Inventory()

    def respond(call: ApiCall) -> None:
        if call.ref.kind == "Pod" and (error := next(responses)):
            raise error

    async def main() -> None:
        pods = (pod(f"web-{number}", "a") for number in range(PODS))
        async with Restored(load_snapshot(tmp_path, node("a"), *pods)) as env:
            await live.read_cluster(
                ApiGate(env.api, before=respond), env.clock, inventory, page_size=1
            )

    virtual_time.run(main())
    assert (len(inventory.objects["Pod"]), inventory.skipped) == (PODS if is_read else 0, [])
    assert assemble(inventory, PriceSource()).is_safe is is_read


def test_settings_in_another_namespace_are_reported(tmp_path: Path) -> None:
    inventory = Inventory(("elsewhere", CONFIG_MAP_NAME))

    async def main() -> None:
        async with Restored(load_snapshot(tmp_path, node("a"))) as env:
            ref = CONFIG_MAPS.ref(CONFIG_MAP_NAME, "karpenter")
            env.server.patch(ref, {"data": {"unmoor.paused": "true"}})
            await live.read_cluster(env.api, env.clock, inventory)

    virtual_time.run(main())
    [skipped] = assemble(inventory, PriceSource()).left_out
    assert "--namespace karpenter" in skipped.problem
