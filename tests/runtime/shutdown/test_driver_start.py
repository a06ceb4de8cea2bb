"""The shutdown manager and logind: start, reconnect, restart."""

from datetime import timedelta

import pytest
from msgspec.structs import replace

from tests.support.runtime.shutdown_harness import ShutdownHarness, local_pod, periods, table
from tests.support.virtual_time import in_virtual_time
from unmoor.lifecycle.shutdown.protocol import Record
from unmoor.policy.shutdown.config import Config
from unmoor.sim.virtual_time import EPOCH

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
    env = await ShutdownHarness(limit_s=limit_s).shut_down()

    assert env.logind.drop_in_s == drop_in_s
    assert [grace_s for _, _, grace_s in env.kills] == [20, 10]


@pytest.mark.parametrize(
    ("config", "limit_s"),
    [
        (periods(30, 10), 5),  # MGR-7
        (periods(5, 5), 0),  # MGR-8
    ],
)
@in_virtual_time
async def test_a_limit_that_stays_too_short_fails_the_start(config: Config, limit_s: int) -> None:
    async with ShutdownHarness(config, limit_s=limit_s).running() as env:
        env.logind.is_limit_fixed = True

        assert await env.driver.started() == (
            "node shutdown manager was timed out after 5 attempts waiting for logind "
            f"InhibitDelayMaxSec to update to {config.period_s}s (ShutdownGracePeriod), "
            f"current value is {limit_s}s"
        )
        assert env.times("delay_limit_s")[1:7] == [0, 0.1, 0.3, 0.7, 1.5, 2.5]


@in_virtual_time
async def test_a_slow_reload_is_waited_for() -> None:
    """Covers MGR-11."""
    env = ShutdownHarness(limit_s=5)
    env.logind.reload_s = 0.2
    await env.shut_down()

    assert (env.times("delay_limit_s")[1:], env.times("inhibit")) == ([0, 0.1, 0.3], [0.3])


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
    async with ShutdownHarness(limit_s=5).running() as env:
        env.faults[method] = "error"

        assert await env.driver.started() == f"{prefix}{method} is broken"
        assert (env.logind.locks, env.logind.connections) == (set(), {})


@in_virtual_time
async def test_first_start_is_abandoned_after_retries_and_node_keeps_running() -> None:
    """R71: after seven attempts, not after one. Covers RST-3."""
    async with ShutdownHarness().running() as env:
        env.faults["connect"], env.node.is_announced = "error", True
        await env.wait(1000)

        assert env.times("connect") == [0, 1, 3, 7, 15, 31, 63]
        assert len(env.logged("Failed to start node shutdown manager")) == 7
        assert (env.admits(), env.node.is_announced, env.task.done()) == (True, False, False)


@in_virtual_time
async def test_exit_after_failed_start_waits_for_mark_removal() -> None:
    async with ShutdownHarness().running() as env:
        env.faults, env.node.is_announced = {"connect": "error", ("withdraw", 1): "error"}, True
        await env.driver.started()
        await env.driver.prepare_exit()

        assert not env.node.is_announced


@in_virtual_time
async def test_an_inactive_manager_never_connects() -> None:
    """Covers EN-4."""
    env = await ShutdownHarness(Config()).shut_down()

    assert env.admits()
    assert [call.method for call in env.calls] == ["withdraw"]


@in_virtual_time
async def test_each_loss_of_the_bus_renews_subscription_and_lock() -> None:
    """Covers RST-1."""
    async with ShutdownHarness().running() as env:
        for _ in range(3):
            await env.wait(5)
            env.logind.drop_bus()
        await env.wait(5)

        assert env.times("connect") == env.times("subscribe") == [0, 6, 11, 16]
        assert env.order("inhibit", "release") == ["inhibit", *["inhibit", "release"] * 3]


@in_virtual_time
async def test_reconnects_do_not_disturb_the_shutdown() -> None:
    """Covers RST-2."""
    async with ShutdownHarness().running() as env:
        await env.signal(0.5)
        env.logind.drop_bus(20)
        await env.wait(30)

        assert env.times("connect")[1:] == [second + 0.5 for second in range(1, 21)]
        assert env.kills == [(0, "web", 20), (1, "dns", 10)]
        assert (env.admits(), env.times("release")) == (False, [2])


@in_virtual_time
async def test_signals_missed_while_disconnected_are_recovered() -> None:
    async with ShutdownHarness().running() as env:
        await env.wait(1)
        env.logind.drop_bus(3)
        await env.signal(10)
        assert [at for at, _, _ in env.kills] == [4, 5]

        env.logind.drop_bus()
        env.logind.cancel()
        await env.wait(2)
        assert (env.admits(), env.node.is_announced, len(env.logind.locks)) == (True, False, 1)


@pytest.mark.parametrize(
    ("down_s", "kills"),
    [(7, [(12, "web", 8), (20, "dns", 10)]), (19, [(24, "web", 0), (24, "dns", 6)])],
)
@in_virtual_time
async def test_a_restarted_manager_resumes_in_the_time_left(down_s: int, kills: object) -> None:
    """Covers REG-2."""
    async with ShutdownHarness().running() as env:
        env.node.stop_s["web"] = 99
        await env.signal(5)
    await env.wait(down_s)
    async with env.running():
        await env.wait(60)

        assert env.kills[1:] == kills
        assert (env.admits(), env.times("withdraw"), env.times("inhibit")) == (False, [0], [0])
        assert env.records.stored.start_time == EPOCH


@pytest.mark.parametrize("days", [-1, 1])
@in_virtual_time
async def test_the_record_of_another_shutdown_takes_no_time_from_this_one(days: int) -> None:
    env = ShutdownHarness()
    env.records.stored = Record(EPOCH + timedelta(days))
    env.logind.request_shutdown()
    await env.shut_down()

    assert env.kills == [(0, "web", 20), (1, "dns", 10)]


@pytest.mark.parametrize(
    "config", [table({0: 5, 9: 5}), replace(periods(30, 10), priority_gate=False)]
)
@pytest.mark.parametrize(("lasts_s", "end_s"), [(9, UNIX_S + 2), (0.5, 0)])
@in_virtual_time
async def test_the_gauges_survive_a_reboot(config: Config, lasts_s: float, end_s: int) -> None:
    """R24: with the priority gate off too. R22: the marks do not survive. Covers STO-4."""
    async with ShutdownHarness(config).running() as env:
        await env.signal(lasts_s)
    env.logind, env.records.gauges = env.logind.rebooted(), (0, 0)
    async with env.running():
        await env.wait(1)

        assert env.records.gauges == (UNIX_S, end_s)
        assert (env.admits(), env.node.is_announced) == (True, False)


@in_virtual_time
async def test_the_end_time_goes_into_the_end_gauge() -> None:
    """Covers REG-4."""
    env = await ShutdownHarness().shut_down()

    gauges = [call.args for call in env.calls if call.method == "set_gauges"]
    assert gauges == [(0, 0), (UNIX_S, 0), (UNIX_S, UNIX_S + 2)]


@pytest.mark.parametrize("lasts_s", [0.5, 9])
@in_virtual_time
async def test_a_restart_after_the_phases_keeps_their_times(lasts_s: float) -> None:
    async with ShutdownHarness().running() as env:
        await env.signal(50)
    env.node.pods["replacement"] = local_pod("replacement")
    async with env.running():
        await env.wait(lasts_s)

    assert env.kills[2:] == [(50, "replacement", 20)]
    assert env.records.stored == Record(EPOCH, EPOCH + timedelta(seconds=2))
    assert env.records.gauges == (UNIX_S, UNIX_S + 2)
