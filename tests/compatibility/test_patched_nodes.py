"""An upgrade loses nothing of a ``drain --exec`` that a release has left unfinished."""

import pytest

from tests.compatibility.clusters import read_cluster, restore
from tests.compatibility.test_stored_data import each_cluster
from tests.support.app.maintenance import PatchedCluster, create_environment
from unmoor.errors import Failure
from unmoor.sim.virtual_time import run


async def resume(path, check):
    async with create_environment() as env:
        cluster = PatchedCluster(env)
        await restore(cluster, read_cluster(path))
        await cluster.run_for(1)
        cluster.exit_with()
        await check(cluster)


@each_cluster(
    *(f"patch-killed-{p}.json.gz" for p in ("draining", "returning", "recovering", "done"))
)
def test_the_same_command_patches_only_the_remaining_nodes(path):
    async def check(cluster):
        await cluster.run(reboots=False)

        assert cluster.executed == (["b", "c"] if "draining" in path.name else ["c"])
        assert (cluster.cordoned, cluster.phases) == ([], {})

    run(resume(path, check))


@each_cluster("patch-killed-running.json.gz")
def test_a_command_with_an_unknown_outcome_is_not_repeated(path):
    async def check(cluster):
        with pytest.raises(Failure, match="node/b is unknown"):
            await cluster.run(reboots=False)

        assert (cluster.executed, cluster.cordoned) == ([], ["b"])

    run(resume(path, check))
