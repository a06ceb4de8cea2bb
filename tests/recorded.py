"""The dump of a cluster that Karpenter v1 ran (tests/data/README.md)."""

from __future__ import annotations

from pathlib import Path

from msgspec.structs import replace

from unmoor.app import loading
from unmoor.app.survey import Options, Survey, adoption, export, from_files
from unmoor.cloud.simulated import SimulatedCloud
from unmoor.model import kinds
from unmoor.model.provisioner import Consolidation
from unmoor.model.settings import CONFIG_MAP_NAME, NAMESPACE
from unmoor.sim.apiserver import ROOMY
from unmoor.sim.manifests import settings
from unmoor.sim.world import Delays, World

DUMP = Path(__file__).parent / "data" / "karpenter-n100.json.gz"
TYPES = DUMP.with_name("karpenter-n100-types.json")


def consolidating() -> Survey:
    """With consolidation switched on, as it was for Karpenter right after the dump."""
    survey = from_files([DUMP], Options(prices=str(TYPES), keeps_raw=True))
    (pool,) = survey.store.sorted(kinds.PROVISIONERS)
    spec = replace(pool.spec, consolidation=Consolidation(enabled=True))
    adoption.put(survey.store, replace(pool, spec=spec))
    return survey


async def world_of(survey: Survey, given: dict[str, str], delays: Delays) -> World:
    """A world with a surveyed cluster in it, and these settings."""
    world = World(
        1,
        cloud=lambda api: SimulatedCloud(api, survey.types),
        types={one.name: one for one in survey.types},
        manners=ROOMY,
        delays=delays,
        epoch=survey.moment.wall,
    )
    cluster = survey.store.identity.cluster
    config = settings(CONFIG_MAP_NAME, NAMESPACE, given | {"aws.clusterName": cluster})
    await loading.load(world.server, [*export.objects_of(survey), config], cluster=cluster)
    return world
