"""Replays one rollout under one controller. Runs as its own process.

python -m tests.bench.rollout_replay unmoor services good 100% 621 30 120

The arguments are the controller, the trace, the template, the budget, the seed, the Deployments
and the time limit in minutes. ``--rollout-earlier`` runs this module with the source of an earlier
commit, so it may import only what that commit has too.
"""

import asyncio
import json
import sys
from typing import Any

import msgspec

from tests.bench import policies, unfinished
from tests.bench.availability_meter import AvailabilityMeter
from unmoor.analysis.rollout.status import get_status
from unmoor.model import kinds
from unmoor.sim import virtual_time
from unmoor.sim.replay import trace_cluster
from unmoor.sim.replay.report import ReplayScenario
from unmoor.sim.replay.rollout import Template
from unmoor.sim.replay.run import replay
from unmoor.sim.replay.world import Restored
from unmoor.sim.traces.objects import POOL
from unmoor.snapshot import loader
from unmoor.snapshot.instance_types import PriceSource
from unmoor.snapshot.sources import live
from unmoor.snapshot.types import ClusterSnapshot, Inventory

FORECAST = "forecastSeconds"
"""The key of the time at which ``rollout status`` expected unmoor's run to end, or of None."""
FORECAST_AFTER_S = 15
"""By then, the template has changed and Karpenter has marked the nodes as drifted."""


def build_scenario(
    trace: str, template: Template, seed: int, deployments: int, minutes: int
) -> ReplayScenario:
    hours = minutes / 60 / (2 if template == "bad" else 1)
    size = {"seed": seed, "deployments": deployments, "hours": hours}
    return ReplayScenario(trace=trace, rollout=template, mode="beside", churn=0, **size)


def build_budget_patch(pool: dict[str, Any], budget: str) -> dict[str, Any]:
    """An adopted pool has a second budget, which must stay because it stops Karpenter."""
    _, *others = pool["spec"]["disruption"]["budgets"]
    return {"spec": {"disruption": {"budgets": [{"nodes": budget}, *others]}}}


def measure(name: str, scenario: ReplayScenario, budget: str) -> dict[str, Any]:
    """Return the totals of the run ``name`` of ``policies.RUNS``."""
    snapshot = trace_cluster.build_snapshot(scenario.generate_trace(), scenario.seed, PriceSource())
    own = msgspec.structs.replace(scenario, **policies.get_scenario_fields(name))
    return virtual_time.run(_replay(snapshot, own, budget))


async def _replay(
    snapshot: ClusterSnapshot, scenario: ReplayScenario, budget: str
) -> dict[str, Any]:
    started: list[tuple[Restored, AvailabilityMeter]] = []
    forecasts: list[asyncio.Task[float | None]] = []

    def on_start(env: Restored) -> None:
        pool = kinds.NODE_POOLS.ref(POOL)
        env.server.patch(pool, build_budget_patch(env.server.get(pool), budget))
        started.append((env, AvailabilityMeter(env.ctx.store, env.clock)))
        if scenario.mode == "beside" and scenario.rollout == "good":
            forecasts.append(asyncio.create_task(_read_forecast_s(env)))

    report = await replay(snapshot, scenario, on_start=on_start)
    assert not report.crashes, report.crashes
    totals = msgspec.to_builtins(report.stats) | msgspec.to_builtins(report.rollout)
    [(env, availability)] = started
    totals[unfinished.BLOCKING_PDBS] = unfinished.find_blocking_pdbs(env.ctx.store)
    totals[FORECAST] = await forecasts[0] if forecasts else None
    return totals | availability.get_result()


async def _read_forecast_s(env: Restored) -> float | None:
    started_at, identity = env.clock.wall(), env.survey.store.identity
    await env.clock.sleep(FORECAST_AFTER_S)
    inventory = Inventory((identity.namespace, identity.settings_name))
    await live.read_cluster(env.api, env.clock, inventory)
    snapshot = loader.assemble(inventory, PriceSource())
    # The command itself would give no estimate, since the controller of a replay holds no Lease.
    [pool], settings = snapshot.store.sorted(kinds.NODE_POOLS), snapshot.store.settings
    status = get_status(snapshot.store.freeze(), snapshot.moment, pool)
    if status.estimated_end is None:
        return None
    # A rollout's time is measured without the bake time of its last nodes, which this includes.
    return (status.estimated_end - started_at).total_seconds() - settings.drift_bake_time_s


if __name__ == "__main__":
    name, trace, template, budget, *numbers = sys.argv[1:]
    print(json.dumps(measure(name, build_scenario(trace, template, *map(int, numbers)), budget)))
