"""No pod moves to a replacement before its DaemonSets have shown that it works."""

import pytest

from tests.support.sim.simulated_cluster import BESIDE_MODEL, POOL, STANDALONE, with_cluster
from unmoor.model import kinds, names
from unmoor.model.moment import MINUTE
from unmoor.sim import fixtures
from unmoor.sim.node.pod_start import NO_SANDBOX, START_SECONDS, STUCK

pytestmark = pytest.mark.slow


@with_cluster(BESIDE_MODEL, STANDALONE)
async def test_the_drain_begins_once_the_agent_is_ready_on_the_replacement(cluster):
    critical = {"priorityClassName": names.SYSTEM_NODE_CRITICAL}
    template = fixtures.pod_template("agent", {START_SECONDS: "180"}, **critical)
    cluster.create(fixtures.workload(kinds.DAEMON_SETS, "agent", "default", template))
    cluster.add_pool(disruption={"consolidateAfter": "Never"})
    cluster.deploy("web", replicas=1, cpu="500m")
    await cluster.start()
    await cluster.until(lambda: cluster.count_ready() == 2, 10 * MINUTE)

    cluster.server.patch(POOL, {"spec": {"template": {"metadata": {"labels": {"image": "2"}}}}})
    await cluster.until(lambda: "Deleting" in cluster.phases(), 10 * MINUTE)

    assert [pod.is_ready for pod in cluster.pods() if pod.is_daemon] == [True, True]


@pytest.mark.parametrize("has_addresses", [False, True])
@with_cluster(BESIDE_MODEL)
async def test_a_database_moves_only_to_a_node_that_has_addresses(cluster, has_addresses):
    for resource, name in ((kinds.DAEMON_SETS, "agent"), (kinds.STATEFUL_SETS, "db")):
        cluster.create(
            fixtures.workload(resource, name, "default", fixtures.pod_template(name, {}))
        )
    cluster.add_pool(disruption={"consolidateAfter": "Never"})
    await cluster.start(timing__replacementTimeout="3m")
    await cluster.until(lambda: cluster.count_ready() == 2, 10 * MINUTE)
    [before] = cluster.pods("db")

    labels = {"image": "2"} if has_addresses else {STUCK: NO_SANDBOX}
    cluster.server.patch(POOL, {"spec": {"template": {"metadata": {"labels": labels}}}})
    await cluster.until(lambda: {"Succeeded", "Cancelled"} & {*cluster.phases()}, 10 * MINUTE)

    [after] = cluster.pods("db")
    assert (after.is_ready, after.uid != before.uid) == (True, has_addresses)
    assert ("a sandbox" in cluster.last_command.status.message) is not has_addresses
