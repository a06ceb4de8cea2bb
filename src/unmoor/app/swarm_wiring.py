"""Gives the swarm the production code of ``adopt``, ``release`` and beside mode's catalog."""

from __future__ import annotations

from collections.abc import Collection, Sequence

from unmoor.analysis.check.adoption import SURGE_RULE
from unmoor.app.adoption_check import check_pools
from unmoor.app.handover import change_pools, select_pools
from unmoor.app.operator.beside import BesideOptions, KarpenterCatalog
from unmoor.app.snapshot.instance_types import PriceSource
from unmoor.app.snapshot.types import Inventory
from unmoor.runtime.ports import Api, Clock, Cloud
from unmoor.sim.swarm.beside.wiring import BesideWiring


class ProductionWiring(BesideWiring):
    """Runs them with their default flags."""

    def build_catalog(self, api: Api, clock: Clock, cloud: Cloud) -> Cloud:
        return KarpenterCatalog(api, clock, BesideOptions(PriceSource()), cloud)

    async def adopt(self, api: Api, clock: Clock, pools: Sequence[str]) -> Collection[str]:
        selected = await select_pools(api, "adopt", pools)
        report = await check_pools(api, clock, Inventory(), selected)
        changes = change_pools(api, "adopt", selected, report.differences, send="yes", force=True)
        differences = [found async for change in changes for found in change.differences]
        keeping = (found for found in differences if found.unsafe or found.rule == SURGE_RULE)
        return {node for found in keeping for node in found.nodes}

    async def release(self, api: Api, pools: Sequence[str]) -> None:
        selected = await select_pools(api, "release", pools)
        async for _ in change_pools(api, "release", selected, {}, send="yes", force=False):
            pass
