"""The spot market of a trace: a discount for each type and zone, and interruptions.

All figures are assumptions, not market data. Like demand, they never depend on the cluster.
"""

import asyncio
import itertools
from collections.abc import Iterable, Iterator
from functools import lru_cache
from random import Random
from typing import NamedTuple

from msgspec.structs import replace

from unmoor.cloud.catalog import instance_types
from unmoor.model import kinds, names
from unmoor.model.cloudprovider.interruption import SPOT_NOTICE_S
from unmoor.model.cloudprovider.types import InstanceType, Offering
from unmoor.model.core.meta import Object
from unmoor.runtime.ports import Api, ApiError, Clock, DeleteOptions, Query
from unmoor.sim.controller import NOT_FOUND

SPOT_SHARE_OF_TYPE = (0.3, 0.6)
"""The range of a type's spot price, as a share of its on-demand price."""
ZONE_FACTOR = (0.8, 1.2)
SPOT_NOTE = "spot drawn by the trace"
RECLAIMED_SHARE = 0.5
"""The chance that an interruption takes a given node of its type and zone."""


class SpotInterruption(NamedTuple):
    """The cloud reclaims some of the spot nodes of one type in one zone."""

    at_s: float
    instance_type: str
    zone: str


@lru_cache(maxsize=4)
def draw_catalog(prefix: str) -> tuple[InstanceType, ...]:
    """Return the bundled catalog with the spot prices of one seed.

    They are what the trace's nodes really cost, so unlike the catalog's they are no estimates.
    """
    return tuple(
        _draw_prices(Random(f"{prefix}/{t.name}"), t) for t in instance_types.all_ec2_types()
    )


def _draw_prices(rng: Random, kind: InstanceType) -> InstanceType:
    on_demand = instance_types.on_demand_prices().get(kind.name)
    share = rng.uniform(*SPOT_SHARE_OF_TYPE)

    def draw(offering: Offering) -> Offering:
        if offering.capacity_type != names.SPOT or not on_demand:
            return offering
        price = round(on_demand * share * rng.uniform(*ZONE_FACTOR), 5)
        return replace(offering, price_usd_per_h=price, is_estimate=False)

    offerings = tuple(map(draw, kind.offerings))
    return replace(kind, offerings=offerings, spot_price_book=f"{kind.price_book}, {SPOT_NOTE}")


def draw_interruptions(
    rng: Random, type_names: Iterable[str], mean_life_s: float, duration_s: float
) -> Iterator[SpotInterruption]:
    """Yield interruptions in the order of time, so that a spot node lives ``mean_life_s``."""
    offerings = [*itertools.product(type_names, instance_types.load().spot_share)]
    rate, at_s = len(offerings) / (mean_life_s * RECLAIMED_SHARE), 0.0
    while rate and (at_s := at_s + rng.expovariate(rate)) < duration_s:
        yield SpotInterruption(at_s, *rng.choice(offerings))


async def send_interruptions(
    interruptions: Iterable[SpotInterruption], api: Api, clock: Clock
) -> None:
    """Interrupt nodes at the given times, counted from now.

    Only the Kubernetes API is used, since the kwok provider of real Karpenter has no interruption
    queue. A notice deletes the NodeClaim, as Karpenter does when it receives one.
    """
    started_at = clock.now().mono
    async with asyncio.TaskGroup() as tasks:
        for event in interruptions:
            await clock.sleep(started_at + event.at_s - clock.now().mono)
            selector = (
                f"{names.CAPACITY_TYPE}={names.SPOT},{names.ZONE}={event.zone},"
                f"{names.INSTANCE_TYPE}={event.instance_type}"
            )
            rng = Random(event.at_s)
            for claim in (await api.list(kinds.NODE_CLAIMS, Query(labels=selector))).items:
                if rng.random() < RECLAIMED_SHARE:
                    await _delete(api, claim, DeleteOptions())
                    tasks.create_task(_end_pods(claim.node_name, api, clock))


async def _end_pods(node_name: str, api: Api, clock: Clock) -> None:
    """The instance is gone when the notice ends, whatever protects the pods that are left."""
    if node_name:
        await clock.sleep(SPOT_NOTICE_S)
        for pod in (await api.list(kinds.PODS, Query(fields=f"spec.nodeName={node_name}"))).items:
            if not pod.is_daemon_or_static:
                await _delete(api, pod, DeleteOptions(grace_s=0))


async def _delete(api: Api, obj: Object, options: DeleteOptions) -> None:
    try:
        await api.delete(kinds.object_ref(obj), options)
    except ApiError as error:
        if error.code != NOT_FOUND:
            raise
