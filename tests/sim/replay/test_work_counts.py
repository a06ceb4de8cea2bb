"""Guards the controller's speed with counts, which do not depend on the machine."""

import asyncio
from collections import Counter

import pytest

from unmoor.model.moment import HOUR
from unmoor.sim import virtual_time
from unmoor.sim.replay.report import ReplayScenario
from unmoor.sim.replay.trace_cluster import TraceCluster, build_snapshot
from unmoor.sim.traces.objects import send_events
from unmoor.snapshot.instance_types import PriceSource

SCENARIO = ReplayScenario(trace="services", mode="beside", seed=1, hours=0.2, deployments=8)
LIMITS = {"searches": 100, "disruption reconciles": 480, "reconciles": 1_000}
"""About 1.5 times the measured counts, since other commands lead to other counts."""
SEARCH_METRIC = "deprovisioning_eligible_machines"
"""Only a step that has searched reports it."""


async def count_work(snapshot, trace):
    counts = Counter()

    def count(record):
        counts["reconciles"] += 1
        counts["disruption reconciles"] += record.reconciler == "deprovisioning"
        counts["searches"] += any(sample.name == SEARCH_METRIC for sample in record.step.metrics)

    env = TraceCluster(snapshot, seed=SCENARIO.seed, mode=SCENARIO.mode)
    async with env, asyncio.TaskGroup() as tasks:
        controllers = env.karpenter(), env.unmoor(count)
        for controller in controllers:
            await controller.start()
        demand = tasks.create_task(send_events(trace, env.api, env.clock))
        await env.clock.sleep(SCENARIO.hours * HOUR)
        demand.cancel()
        for controller in controllers:
            await controller.stop()
    return counts


@pytest.mark.slow
def test_a_replay_needs_a_limited_number_of_searches_and_reconciles():
    trace = SCENARIO.generate_trace()
    snapshot = build_snapshot(trace, SCENARIO.seed, PriceSource())

    counts = virtual_time.run(count_work(snapshot, trace))

    assert all(0 < counts[name] <= limit for name, limit in LIMITS.items()), counts
