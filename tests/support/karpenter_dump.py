"""The dump of a cluster that Karpenter v1 managed (tests/data/README.md)."""

from pathlib import Path

from unmoor.model import kinds
from unmoor.model.karpenter.node_pool import with_consolidation
from unmoor.sim.environment import Environment, SimDelays
from unmoor.sim.replay.world import Restored
from unmoor.snapshot.conversion import adoption
from unmoor.snapshot.loader import SnapshotOptions, from_files
from unmoor.snapshot.types import ClusterSnapshot

DUMP = Path(__file__).parents[1] / "data" / "karpenter-n100.json.gz"
TYPES = DUMP.with_name("karpenter-n100-types.json")


def load_with_consolidation(dump: Path = DUMP, prices: str = str(TYPES)) -> ClusterSnapshot:
    """Load the dump with consolidation enabled, as it was for Karpenter right afterwards."""
    snapshot = from_files([dump], SnapshotOptions(prices=prices, keeps_raw=True))
    (pool,) = snapshot.store.sorted(kinds.NODE_POOLS)
    adoption.overwrite(snapshot.store, with_consolidation(pool))
    return snapshot


async def restore_env(
    snapshot: ClusterSnapshot, overrides: dict[str, str], delays: SimDelays
) -> Environment:
    """Restore a snapshot into a simulated cluster with these settings."""
    return Restored(snapshot, settings=overrides, delays=delays)
