"""Writes the manual's dump of a rollout that halted because its new nodes cannot pull images.

python -m hack.data.halted_rollout

Run ``make docs`` afterwards. That does not write the dump itself, because any change in the
controller's timing would change its names and times.
"""

import argparse
from pathlib import Path

from hack.data.example_dumps import read_dump, write_example
from tests.support.model.v1_manifests import node_pool
from tests.support.sim.cluster import TYPES_BY_NAME
from tests.support.sim.simulated_cluster import STANDALONE, SimulatedCluster
from unmoor.model import kinds
from unmoor.model.moment import MINUTE
from unmoor.sim import fixtures
from unmoor.sim.node.pod_start import STUCK

PATH = Path(__file__).resolve().parents[2] / "examples/halted-rollout.json.gz"
NODES = 5


async def dump() -> bytes:
    async with SimulatedCluster(STANDALONE, types=TYPES_BY_NAME) as cluster:
        pool = node_pool("shop", disruption={"consolidateAfter": "Never"})
        cluster.create(fixtures.node_class("demo"), (kinds.NODE_POOLS.ref("shop"), pool))
        cluster.deploy(replicas=0, cpu="1500m")
        await cluster.start(aws__clusterName="demo")
        for replicas in range(1, NODES + 1):
            cluster.scale("web", replicas)
            await cluster.run_for(20)
        bad = {"metadata": {"labels": {STUCK: "ImagePullBackOff"}}}
        cluster.server.patch(kinds.NODE_POOLS.ref("shop"), {"spec": {"template": bad}})
        await cluster.run_for(12 * MINUTE)
        return await read_dump(cluster)


if __name__ == "__main__":
    argparse.ArgumentParser(description=__doc__).parse_args()
    write_example(PATH, dump())
