"""Writes the manual's dump of a rollout whose pace is too slow for its deadline.

python -m hack.data.deadline_rollout

Run ``make docs`` afterwards, as for ``halted_rollout``.
"""

import argparse
from pathlib import Path

from hack.data.example_dumps import read_dump, write_example
from tests.support.model.v1_manifests import node_pool
from tests.support.sim.cluster import TYPES_BY_NAME
from tests.support.sim.simulated_cluster import STANDALONE, SimulatedCluster
from unmoor.model import kinds, names
from unmoor.model.moment import HOUR, MINUTE
from unmoor.sim import fixtures
from unmoor.sim.node.kubelet import RUN_SECONDS

PATH = Path(__file__).resolve().parents[2] / "examples/deadline-rollout.json.gz"
POOL = kinds.NODE_POOLS.ref("shop")


def build_template(app: str, annotations: dict[str, str]) -> dict:
    """The host port gives each pod a node of its own."""
    template = fixtures.pod_template(app, annotations)
    template["spec"]["containers"][0]["ports"] = [{"containerPort": 80, "hostPort": 80}]
    return template


async def dump() -> bytes:
    async with SimulatedCluster(STANDALONE, types=TYPES_BY_NAME) as cluster:
        pool = node_pool("shop", disruption={"consolidateAfter": "Never"})
        pool["metadata"]["annotations"] = {names.PACE: "1h"}
        job = fixtures.job("train", "ml", build_template("train", {RUN_SECONDS: str(24 * HOUR)}), 1)
        job[1]["spec"]["backoffLimit"] = 0
        protected = build_template("ledger", {names.DO_NOT_DISRUPT: names.TRUE})
        cluster.create(
            fixtures.node_class("demo"),
            (POOL, pool),
            *(fixtures.manifest(kinds.NAMESPACES, name) for name in ("ml", "shop")),
            fixtures.workload(
                kinds.DEPLOYMENTS, "web", "shop", build_template("web", {}), replicas=4
            ),
            fixtures.workload(kinds.DEPLOYMENTS, "ledger", "shop", protected, replicas=1),
            job,
        )
        await cluster.start(aws__clusterName="demo")
        await cluster.run_for(5 * MINUTE)
        patch = {
            "metadata": {"annotations": {names.ROLLOUT_DEADLINE: "4h"}},
            "spec": {"template": {"metadata": {"labels": {"patch": "2"}}}},
        }
        cluster.server.patch(POOL, patch)
        await cluster.run_for(10 * MINUTE)
        return await read_dump(cluster)


if __name__ == "__main__":
    argparse.ArgumentParser(description=__doc__).parse_args()
    write_example(PATH, dump())
