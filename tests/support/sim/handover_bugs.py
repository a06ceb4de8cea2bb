"""Planted bugs in the handover of a NodePool, and the swarm run that finds them."""

from msgspec.structs import replace

from tests.support.sim.planted_bugs import DISRUPTION_RECONCILERS, TYPES, PatchedView, ReconcilerBug
from tests.swarm.beside.runner import run_beside_seed
from tests.swarm.chaos import Interceptor
from tests.swarm.scenario import SWARM_INSTANCE_TYPES
from unmoor.cloud.simulated.provider import SimulatedCloud
from unmoor.model import kinds, names
from unmoor.runtime.middleware import ApiMiddleware
from unmoor.runtime.ports import ALL, ObjectChange


def run_seed(seed, hours, bug=None):
    types = {it.name: it for it in TYPES if it.name in SWARM_INSTANCE_TYPES}
    return run_beside_seed(
        seed,
        hours,
        cloud=lambda api: SimulatedCloud(api, tuple(types.values())),
        types=types,
        interceptor=bug,
    )


class ReleaseMissed(Interceptor):
    """Follows a pool only while it is adopted, and so never sees its release."""

    def wrap_api(self, api):
        class OnlyAdoptedPools(ApiMiddleware):
            async def watch(self, resource, query=ALL, *, since):
                async for event in api.watch(resource, query, since=since):
                    is_pool = resource.kind == kinds.NODE_POOLS.kind and isinstance(
                        event, ObjectChange
                    )
                    if not is_pool or names.ADOPTED in event.object.metadata.annotations:
                        yield event

        return OnlyAdoptedPools(api)


class DriftLeftToKarpenter(ReconcilerBug):
    """Replaces no drifted node, although the adoption has stopped Karpenter from doing so."""

    reconciler_names = DISRUPTION_RECONCILERS

    def step(self, step, view, key, memory, moment):
        settings = replace(view.settings, drift_enabled=False)
        return step(PatchedView(view, settings=settings), key, memory, moment)
