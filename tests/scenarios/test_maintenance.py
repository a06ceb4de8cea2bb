"""Maintenance windows and the alert query in virtual time."""

import asyncio
import json
from copy import copy
from datetime import timedelta

import pytest

from tests.support.builders import replace_fields
from tests.support.docs.maintenance import QUERY
from tests.support.scenarios import fleet
from tests.support.scenarios.fleet import BAKE_S, POOL
from tests.support.sim.simulated_cluster import STANDALONE, with_cluster
from unmoor.analysis.check.runner import run_checks
from unmoor.analysis.explain.node_pool import explain_node_pool
from unmoor.analysis.plan.planner import Planner, PlanScope
from unmoor.analysis.plan.projection import Projection
from unmoor.model import kinds, names
from unmoor.model.disruption import DisruptionPhase
from unmoor.policy.drift.rollout import Stage
from unmoor.runtime.ports import Unreachable
from unmoor.sim.node.pod_start import START_SECONDS

pytestmark = pytest.mark.slow

ALERT = 'ALERTS{alertname="CheckoutDown"}'


class ScriptedPrometheus:
    def __init__(self):
        self.series, self.error, self.delay_s, self.queries = (), "", 0, 0

    async def query(self, expression):
        assert expression == QUERY
        self.queries += 1
        await asyncio.sleep(self.delay_s)
        if self.error:
            raise Unreachable(self.error)
        return self.series


async def start_with_alerts(cluster):
    cluster.prometheus = ScriptedPrometheus()
    await fleet.start(cluster, unmoor__alertQuery=QUERY)
    return cluster.prometheus


def list_reports(cluster, *, is_live=False):
    """Return what plan, explain and check report, in the controller or in another process."""
    view, now = cluster.view.freeze(), cluster.env.clock.now()
    if not is_live:
        view = copy(view)
        view.identity = replace_fields(view.identity, has_prometheus=False)
    planner = Planner(Projection(view, now), PlanScope())
    list(planner)
    because = explain_node_pool(view, now, view.node_pool(POOL)).because
    return [planner.end_reason, str(because), str(run_checks(view, now))]


async def _wait_for_bake(cluster):
    fleet.edit(cluster, "2")
    await cluster.until(lambda: any(c.status.finished_at for c in cluster.commands.values()))


@with_cluster(STANDALONE)
async def test_a_rollout_runs_only_in_its_window_and_finishes_a_started_drain(cluster):
    await fleet.start(cluster)

    def set_window(start, end):
        window = {"reasons": ["Drifted"], "start": f"{start:%H:%M}", "end": f"{end:%H:%M}"}
        fleet.patch(
            cluster,
            {"metadata": {"annotations": {names.MAINTENANCE_WINDOWS: json.dumps([window])}}},
        )

    start = cluster.env.clock.now().wall.replace(second=0, microsecond=0) + timedelta(minutes=5)
    set_window(start, start + timedelta(minutes=2))
    fleet.edit(cluster, "2")
    await cluster.run_for(30)
    assert "replacing 5 drifted nodes takes" in list_reports(cluster)[2]
    await cluster.until(
        lambda: any(c.phase is DisruptionPhase.DELETING for c in cluster.commands.values())
    )
    set_window(start - timedelta(hours=1), start)
    await cluster.run_for(3 * BAKE_S)

    [canary] = cluster.commands.values()
    assert start <= canary.metadata.creation_timestamp < start + timedelta(minutes=1)
    assert canary.phase is DisruptionPhase.SUCCEEDED


@with_cluster(STANDALONE)
async def test_an_alert_holds_commands_for_five_more_minutes_despite_a_restart(cluster):
    prometheus = await start_with_alerts(cluster)
    prometheus.series = (ALERT,)
    await cluster.run_for(31)
    fleet.edit(cluster, "2")
    await cluster.run_for(300)

    for is_live in (True, False):
        assert all("CheckoutDown" in text for text in list_reports(cluster, is_live=is_live))
    assert prometheus.queries == 1 + cluster.now_s() // 30
    prometheus.series = ()
    await cluster.start()
    await cluster.run_for(260)
    assert fleet.list_sizes(cluster) == []
    await fleet.expect_rolled(cluster, "2")


@with_cluster(STANDALONE)
async def test_an_alert_during_the_bake_halts_the_rollout(cluster):
    prometheus = await start_with_alerts(cluster)
    await _wait_for_bake(cluster)
    prometheus.series = (ALERT,)
    await cluster.run_for(31)
    prometheus.series = ()
    await cluster.run_for(360)

    assert (fleet.get_stage(cluster), fleet.list_sizes(cluster)) == (Stage.HALTED, [1])
    assert ALERT in (cluster.list_events("RolloutHalted", POOL))[0]


@with_cluster(STANDALONE)
async def test_an_alert_after_the_bake_only_holds_the_waves(cluster):
    prometheus = await start_with_alerts(cluster)
    # A wave must last until the next query, for the alert to be known before the next wave.
    cluster.annotate(kinds.DEPLOYMENTS.ref("web", POOL), {START_SECONDS: "30"})
    fleet.edit(cluster, "2")
    await cluster.until(lambda: len(fleet.list_sizes(cluster)) == 2)
    prometheus.series = (ALERT,)
    await cluster.run_for(400)

    assert (fleet.get_stage(cluster), fleet.list_sizes(cluster)) == (Stage.WAVE, [1, 2])


@with_cluster(STANDALONE)
async def test_an_error_during_the_bake_only_delays_the_rollout(cluster):
    prometheus = await start_with_alerts(cluster)
    await _wait_for_bake(cluster)
    prometheus.error = "connection refused"
    await cluster.run_for(BAKE_S + 300)

    assert (fleet.get_stage(cluster), fleet.list_sizes(cluster)) == (Stage.WAITING, [1])
    prometheus.error = ""
    await cluster.until(lambda: len(fleet.list_sizes(cluster)) == 2, 60)


@with_cluster(STANDALONE)
async def test_a_hanging_query_delays_no_running_command(cluster):
    prometheus = await start_with_alerts(cluster)
    prometheus.delay_s = 10**6
    await _wait_for_bake(cluster)
    await cluster.run_for(300)
    fleet.edit(cluster, "3")
    commands = list(cluster.commands.values())
    await cluster.run_for(120)

    assert {command.phase for command in commands} == {DisruptionPhase.SUCCEEDED}
    assert len(cluster.commands) == len(commands)
    assert "more than 2m old" in list_reports(cluster, is_live=True)[0]
