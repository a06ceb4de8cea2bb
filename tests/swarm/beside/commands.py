"""Runs the production code of ``adopt`` and ``release`` in the swarm."""

from collections.abc import Collection, Sequence

from tests.swarm.user_actions import UserClient
from unmoor.analysis.check.adoption import FLOOR_RULE, SURGE_RULE
from unmoor.app.adoption_check import check_pools
from unmoor.app.handover import ChangeOptions, change_pools, select_pools
from unmoor.runtime.ports import Api
from unmoor.snapshot.types import Inventory


async def adopt(user: UserClient, pools: Sequence[str]) -> Collection[str]:
    """Run ``unmoor adopt --force``, and return the nodes that it says unmoor may keep."""
    api, options = user.api, ChangeOptions(force=True, surge=True)
    selected = await select_pools(api, "adopt", pools)
    report = await check_pools(api, user.clock, Inventory(), selected, surge=options.surge)
    changes = change_pools(api, "adopt", selected, report.differences, options)
    differences = [found async for change in changes for found in change.differences]
    keeping = (
        found for found in differences if found.unsafe or found.rule in {SURGE_RULE, FLOOR_RULE}
    )
    return {node for found in keeping for node in found.nodes}


async def release(api: Api, pools: Sequence[str]) -> None:
    selected = await select_pools(api, "release", pools)
    async for _ in change_pools(api, "release", selected, {}, ChangeOptions()):
        pass
