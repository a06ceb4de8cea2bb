"""The shutdown manager and logind: start, reconnect, restart."""

from __future__ import annotations

from datetime import timedelta

import pytest
from msgspec.structs import replace

from tests.runtime.shutdown_rig import Rig, periods, pod, table
from tests.sim.actors.cluster import in_virtual_time
from unmoor.lifecycle.shutdown.protocol import Record
from unmoor.policy.shutdown.config import Config
from unmoor.sim.virtual import EPOCH

UNIX_S = int(EPOCH.timestamp())


@pytest.mark.parametrize(
    ("limit_s", "drop_in_s"),
    [
        (5, 30),  # MGR-6
        (30, None),  # MGR-10
        (29, 30),  # MGR-10
    ],
)
@in_virtual_time
async def test_a_shorter_limit_is_raised(limit_s: int, drop_in_s: int | None) -> None:
    rig = await Rig(limit_s=limit_s).shut_down()

    assert rig.logind.drop_in_s == drop_in_s
    assert [grace_s for _, _, grace_s in rig.kills] == [20, 10]


@pytest.mark.parametrize(
    ("config", "limit_s"),
    [
        (periods(30, 10), 5),  # MGR-7
        (periods(5, 5), 0),  # MGR-8
    ],
)
@in_virtual_time
async def test_a_limit_that_stays_too_short_fails_the_start(config: Config, limit_s: int) -> None:
    async with Rig(config, limit_s=limit_s).running() as rig:
        rig.logind.is_limit_fixed = True

        assert await rig.driver.started() == (
            "node shutdown manager was timed out after 5 attempts waiting for logind "
            f"InhibitDelayMaxSec to update to {config.period_s}s (ShutdownGracePeriod), "
            f"current value is {limit_s}s"
        )
        assert rig.times("delay_limit_s")[1:7] == [0, 0.1, 0.3, 0.7, 1.5, 2.5]


@in_virtual_time
async def test_mgr_11_a_slow_reload_is_waited_for() -> None:
    rig = Rig(limit_s=5)
    rig.logind.reload_s = 0.2
    await rig.shut_down()

    assert (rig.times("delay_limit_s")[1:], rig.times("inhibit")) == ([0, 0.1, 0.3], [0.3])


@pytest.mark.parametrize(
    ("method", "prefix"),
    [
        ("connect", ""),
        ("delay_limit_s", ""),  # MGR-12
        ("override", "unable to override inhibit delay by shutdown manager: "),  # MGR-12
        ("reload", ""),  # MGR-12
        ("inhibit", ""),  # MGR-12
        ("subscribe", "failed to monitor shutdown: "),  # MGR-13
    ],
)
@in_virtual_time
async def test_a_failed_start_leaves_nothing_behind(method: str, prefix: str) -> None:
    async with Rig(limit_s=5).running() as rig:
        rig.faults[method] = "error"

        assert await rig.driver.started() == f"{prefix}{method} is broken"
        assert (rig.logind.locks, rig.logind.connections) == (set(), {})


@in_virtual_time
async def test_rst_3_a_first_start_is_given_up_and_the_node_runs_on() -> None:
    """R71: after seven attempts, not after one."""
    async with Rig().running() as rig:
        rig.faults["connect"], rig.node.is_announced = "error", True
        await rig.wait(1000)

        assert rig.times("connect") == [0, 1, 3, 7, 15, 31, 63]
        assert len(rig.logged("Failed to start node shutdown manager")) == 7
        assert (rig.admits(), rig.node.is_announced, rig.task.done()) == (True, False, False)


@in_virtual_time
async def test_an_exit_after_a_failed_start_waits_for_the_marks_to_go() -> None:
    async with Rig().running() as rig:
        rig.faults, rig.node.is_announced = {"connect": "error", ("withdraw", 1): "error"}, True
        await rig.driver.started()
        await rig.driver.prepare_exit()

        assert not rig.node.is_announced


@in_virtual_time
async def test_en_4_an_inactive_manager_never_connects() -> None:
    rig = await Rig(Config()).shut_down()

    assert rig.admits()
    assert [one.method for one in rig.calls] == ["withdraw"]


@in_virtual_time
async def test_rst_1_each_loss_of_the_bus_renews_subscription_and_lock() -> None:
    async with Rig().running() as rig:
        for _ in range(3):
            await rig.wait(5)
            rig.logind.drop_bus()
        await rig.wait(5)

        assert rig.times("connect") == rig.times("subscribe") == [0, 6, 11, 16]
        assert rig.order("inhibit", "release") == ["inhibit", *["inhibit", "release"] * 3]


@in_virtual_time
async def test_rst_2_reconnects_go_on_and_do_not_disturb_the_shutdown() -> None:
    async with Rig().running() as rig:
        await rig.signal(0.5)
        rig.logind.drop_bus(20)
        await rig.wait(30)

        assert rig.times("connect")[1:] == [second + 0.5 for second in range(1, 21)]
        assert rig.kills == [(0, "web", 20), (1, "dns", 10)]
        assert (rig.admits(), rig.times("release")) == (False, [2])


@in_virtual_time
async def test_signals_missed_without_a_bus_are_made_up_for() -> None:
    async with Rig().running() as rig:
        await rig.wait(1)
        rig.logind.drop_bus(3)
        await rig.signal(10)
        assert [at for at, _, _ in rig.kills] == [4, 5]

        rig.logind.drop_bus()
        rig.logind.cancel()
        await rig.wait(2)
        assert (rig.admits(), rig.node.is_announced, len(rig.logind.locks)) == (True, False, 1)


@pytest.mark.parametrize(
    ("down_s", "kills"),
    [(7, [(12, "web", 8), (20, "dns", 10)]), (19, [(24, "web", 0), (24, "dns", 6)])],
)
@in_virtual_time
async def test_reg_2_a_restarted_manager_resumes_in_the_time_left(
    down_s: int, kills: object
) -> None:
    async with Rig().running() as rig:
        rig.node.stop_s["web"] = 99
        await rig.signal(5)
    await rig.wait(down_s)
    async with rig.running():
        await rig.wait(60)

        assert rig.kills[1:] == kills
        assert (rig.admits(), rig.times("withdraw"), rig.times("inhibit")) == (False, [0], [0])
        assert rig.records.stored.start_time == EPOCH


@pytest.mark.parametrize("days", [-1, 1])
@in_virtual_time
async def test_the_record_of_another_shutdown_takes_no_time_from_this_one(days: int) -> None:
    rig = Rig()
    rig.records.stored = Record(EPOCH + timedelta(days))
    rig.logind.request_shutdown()
    await rig.shut_down()

    assert rig.kills == [(0, "web", 20), (1, "dns", 10)]


@pytest.mark.parametrize(
    "config", [table({0: 5, 9: 5}), replace(periods(30, 10), priority_gate=False)]
)
@pytest.mark.parametrize(("lasts_s", "end_s"), [(9, UNIX_S + 2), (0.5, 0)])
@in_virtual_time
async def test_sto_4_the_gauges_survive_a_reboot(
    config: Config, lasts_s: float, end_s: int
) -> None:
    """R24: with the priority gate off too. R22: the marks do not survive."""
    async with Rig(config).running() as rig:
        await rig.signal(lasts_s)
    rig.logind, rig.records.gauges = rig.logind.rebooted(), (0, 0)
    async with rig.running():
        await rig.wait(1)

        assert rig.records.gauges == (UNIX_S, end_s)
        assert (rig.admits(), rig.node.is_announced) == (True, False)


@in_virtual_time
async def test_reg_4_the_end_time_goes_into_the_end_gauge() -> None:
    rig = await Rig().shut_down()

    gauges = [one.args for one in rig.calls if one.method == "set_gauges"]
    assert gauges == [(0, 0), (UNIX_S, 0), (UNIX_S, UNIX_S + 2)]


@pytest.mark.parametrize("lasts_s", [0.5, 9])
@in_virtual_time
async def test_a_restart_after_the_phases_keeps_their_times(lasts_s: float) -> None:
    async with Rig().running() as rig:
        await rig.signal(50)
    rig.node.pods["replacement"] = pod("replacement")
    async with rig.running():
        await rig.wait(lasts_s)

    assert rig.kills[2:] == [(50, "replacement", 20)]
    assert rig.records.stored == Record(EPOCH, EPOCH + timedelta(seconds=2))
    assert rig.records.gauges == (UNIX_S, UNIX_S + 2)
