"""The final check of a stalled drain blames the stall only for what the stall causes."""

from msgspec.structs import asdict

from tests.support.scenarios import objects
from tests.support.sim.crash_harness import CrashHarness, machine
from unmoor.model import names
from unmoor.model.moment import rfc3339
from unmoor.sim.swarm import stalls
from unmoor.sim.swarm.scenario import SwarmScenario, generate_scenario
from unmoor.sim.swarm.user_actions import UserClient
from unmoor.sim.virtual_time import run


class HarnessScenario(SwarmScenario):
    claim_owner = objects.CLUSTER


def test_a_zone_that_was_lost_earlier_does_not_keep_the_empty_node():
    settings = {"aws.clusterName": objects.CLUSTER, "timing.drainStallTimeout": "20s"}

    async def check():
        harness = CrashHarness(None)
        scenario = HarnessScenario(**asdict(generate_scenario(1, ["m5.large"])))
        user = UserClient(harness.env.api, harness.env.clock, scenario, harness.checker.tolerances)
        injector = stalls.StallInjector(user, harness.checker, scenario.seed)
        async with harness.env:
            await harness.process.start()
            await harness.create_nodes(machine("m1"))
            record = {names.ZONE_OUTAGES: f"us-east-1z={rfc3339(harness.truth.now())}"}
            await user.patch(harness.all("Node")[0], {"metadata": {"annotations": record}})
            await injector.check_stalled_drain(settings)
            await harness.process.kill()
        return injector.counts["checked"], harness.checker.violations

    assert run(check()) == (1, [])
