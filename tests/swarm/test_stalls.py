"""The final check of a stalled drain blames the stall only for what the stall causes."""

from msgspec.structs import asdict

from tests.support.scenarios import objects
from tests.support.scenarios.settings import SETTINGS
from tests.support.sim.machines import create_nodes, machine
from tests.support.sim.simulated_cluster import V1ALPHA5, with_cluster
from tests.swarm import stalls
from tests.swarm.scenario import APPS_NAMESPACE, SwarmScenario, generate_scenario
from tests.swarm.user_actions import UserClient
from unmoor.model import kinds, names
from unmoor.model.moment import rfc3339


class HarnessScenario(SwarmScenario):
    claim_owner = objects.CLUSTER


@with_cluster(V1ALPHA5)
async def test_a_zone_that_was_lost_earlier_does_not_keep_the_empty_node(cluster):
    settings = {"aws.clusterName": objects.CLUSTER, "timing.drainStallTimeout": "20s"}

    scenario = HarnessScenario(**asdict(generate_scenario(1, ["m5.large"])))
    user = UserClient(cluster.env.api, cluster.env.clock, scenario, cluster.checker.tolerances)
    injector = stalls.StallInjector(user, cluster.checker, scenario.seed)
    cluster.create(objects.namespace(APPS_NAMESPACE))
    await cluster.start(**SETTINGS)
    await create_nodes(cluster, machine("m1"))
    record = {names.ZONE_OUTAGES: f"us-east-1z={rfc3339(cluster.truth.now())}"}
    await user.patch(cluster.get_all(kinds.NODES)[0], {"metadata": {"annotations": record}})
    await injector.check_stalled_drain(settings)

    assert injector.counts["checked"] == 1
