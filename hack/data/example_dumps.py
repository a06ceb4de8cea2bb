"""Writes the dump of a simulated cluster as an example of the manual."""

import gzip
from collections.abc import Coroutine
from pathlib import Path

from tests.support.sim.simulated_cluster import SimulatedCluster
from unmoor.reports.dump.writer import encode_dump
from unmoor.sim import virtual_time
from unmoor.snapshot.loader import SnapshotOptions
from unmoor.snapshot.sources import live


async def read_dump(cluster: SimulatedCluster) -> bytes:
    inventory = SnapshotOptions(keeps_raw=True).inventory(lambda _: None)
    await live.read_cluster(cluster.env.api, cluster.env.clock, inventory)
    return encode_dump(inventory)


def write_example(path: Path, dump: Coroutine[None, None, bytes]) -> None:
    path.write_bytes(gzip.compress(virtual_time.run(dump), mtime=0))
    print(f"wrote examples/{path.name}")
