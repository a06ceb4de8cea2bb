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

SCENARIO = ReplayScenario(trace="services", mode="beside", seed=1, hours=0.2, deployments=16)
LIMITS = {
    "searches": 70,
    "upkeeps": 400,
    "search reconciles": 300,
    "disruption reconciles": 1_000,
    "reconciles": 2_900,
}
"""These allow for other commands. The first two are exceeded if the controller skips nothing."""
SEARCH_RECONCILER = "deprovisioning"
PASS_METRIC, UPKEEP_METRIC = "deprovisioning_eligible_machines", "deprovisioning_paused"
"""Only a step that has run that part reports its metric."""


async def count_work(snapshot, trace):
    counts = Counter()
    last_search = None

    def count(record):
        nonlocal last_search
        counts["reconciles"] += 1
        counts["disruption reconciles"] += record.reconciler == "disruption-commands"
        counts["search reconciles"] += record.reconciler == SEARCH_RECONCILER
        metrics = {sample.name for sample in record.step.metrics}
        counts["upkeeps"] += UPKEEP_METRIC in metrics
        if PASS_METRIC in metrics:
            current = record.step.memory.search.last_searches[False]
            counts["searches"] += current is None or current is not last_search
            last_search = current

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
