"""Maintenance windows and the alert query in virtual time."""

import asyncio
import json
from copy import copy
from datetime import timedelta

import pytest

from tests.support.builders import replace_fields
from tests.support.docs.maintenance import QUERY
from tests.support.scenarios.fleet import BAKE_S, POOL, running_fleet
from unmoor.analysis.check.runner import run_checks
from unmoor.analysis.explain.node_pool import explain_node_pool
from unmoor.analysis.plan.planner import Planner, PlanScope
from unmoor.analysis.plan.projection import Projection
from unmoor.model import names
from unmoor.model.disruption import DisruptionPhase
from unmoor.policy.disruption.health.rollout import Stage
from unmoor.runtime.ports import Unreachable
from unmoor.sim.virtual_time import run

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


def scenario(test):
    async def with_fleet():
        async with running_fleet() as fleet:
            await test(fleet)

    return lambda: run(with_fleet())


def alert_scenario(test):
    async def with_fleet():
        async with running_fleet(unmoor__alertQuery=QUERY) as fleet:
            fleet.cluster.unmoor.prometheus = prometheus = ScriptedPrometheus()
            await fleet.restart()
            await test(fleet, prometheus)

    return lambda: run(with_fleet())


def list_reports(fleet, *, is_live=False):
    """Return what plan, explain and check report, in the controller or in another process."""
    view, now = fleet.store.freeze(), fleet.env.clock.now()
    if not is_live:
        view = copy(view)
        view.identity = replace_fields(view.identity, has_prometheus=False)
    planner = Planner(Projection(view, now), PlanScope())
    list(planner)
    because = explain_node_pool(view, now, view.node_pool(POOL)).because
    return [planner.end_reason, str(because), str(run_checks(view, now))]


async def _wait_for_bake(fleet):
    await fleet.edit("2")
    await fleet.wait(lambda: any(c.status.finished_at for c in fleet.commands.values()))


@scenario
async def test_a_rollout_runs_only_in_its_window_and_finishes_a_started_drain(fleet):
    async def set_window(start, end):
        window = {"reasons": ["Drifted"], "start": f"{start:%H:%M}", "end": f"{end:%H:%M}"}
        await fleet.patch(
            {"metadata": {"annotations": {names.MAINTENANCE_WINDOWS: json.dumps([window])}}}
        )

    start = fleet.env.clock.now().wall.replace(second=0, microsecond=0) + timedelta(minutes=5)
    await set_window(start, start + timedelta(minutes=2))
    await fleet.edit("2")
    await fleet.idle(30)
    assert "replacing 5 drifted nodes takes" in list_reports(fleet)[2]
    await fleet.wait(
        lambda: any(c.phase is DisruptionPhase.DELETING for c in fleet.commands.values())
    )
    await set_window(start - timedelta(hours=1), start)
    await fleet.idle(600)

    [canary] = fleet.commands.values()
    assert start <= canary.metadata.creation_timestamp < start + timedelta(minutes=1)
    assert canary.phase is DisruptionPhase.SUCCEEDED


@alert_scenario
async def test_an_alert_holds_commands_for_five_more_minutes_despite_a_restart(fleet, prometheus):
    prometheus.series = (ALERT,)
    await fleet.idle(31)
    await fleet.edit("2")
    await fleet.idle(300)

    for is_live in (True, False):
        assert all("CheckoutDown" in text for text in list_reports(fleet, is_live=is_live))
    assert prometheus.queries == 12
    prometheus.series = ()
    await fleet.restart()
    await fleet.idle(260)
    assert fleet.sizes == []
    await fleet.wait_until_rolled("2")


@alert_scenario
async def test_an_alert_during_the_bake_halts_the_rollout(fleet, prometheus):
    await _wait_for_bake(fleet)
    prometheus.series = (ALERT,)
    await fleet.idle(31)
    prometheus.series = ()
    await fleet.idle(600)

    assert (fleet.stage, fleet.sizes) == (Stage.HALTED, [1])
    assert ALERT in (await fleet.cluster.events("RolloutHalted", POOL))[0]


@alert_scenario
async def test_an_alert_after_the_bake_only_holds_the_waves(fleet, prometheus):
    await fleet.edit("2")
    await fleet.wait(lambda: len(fleet.sizes) == 2)
    prometheus.series = (ALERT,)
    await fleet.idle(400)

    assert (fleet.stage, fleet.sizes) == (Stage.WAVE, [1, 2])


@alert_scenario
async def test_an_error_during_the_bake_only_delays_the_rollout(fleet, prometheus):
    await _wait_for_bake(fleet)
    prometheus.error = "connection refused"
    await fleet.idle(BAKE_S + 300)

    assert (fleet.stage, fleet.sizes) == (Stage.WAITING, [1])
    prometheus.error = ""
    await fleet.wait(lambda: len(fleet.sizes) == 2, within_s=60)


@alert_scenario
async def test_a_hanging_query_delays_no_running_command(fleet, prometheus):
    prometheus.delay_s = 10**6
    await _wait_for_bake(fleet)
    await fleet.idle(300)
    await fleet.edit("3")
    commands = list(fleet.commands.values())
    await fleet.idle(120)

    assert {command.phase for command in commands} == {DisruptionPhase.SUCCEEDED}
    assert len(fleet.commands) == len(commands)
    assert "more than 2m old" in list_reports(fleet, is_live=True)[0]
