"""The dump of a cluster that Karpenter v1 ran (tests/data/README.md)."""

from __future__ import annotations

from pathlib import Path

from msgspec.structs import replace

from unmoor.app.replay.world import Restored
from unmoor.app.survey import Options, Survey, adoption, from_files
from unmoor.model import kinds
from unmoor.model.provisioner import Consolidation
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
    return Restored(survey, settings=given, delays=delays)
