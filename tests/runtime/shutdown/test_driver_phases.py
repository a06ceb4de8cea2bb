"""One shutdown from the signal to the release of the lock, in virtual time."""

import asyncio

import pytest

from tests.support import builders
from tests.support.runtime.shutdown_harness import BOTH, ShutdownHarness, local_pod, periods, table
from tests.support.virtual_time import in_virtual_time
from unmoor.lifecycle.shutdown.phases import MAX_LATE_PODS
from unmoor.lifecycle.shutdown.protocol import Record
from unmoor.model.core.meta import Condition
from unmoor.model.core.pod import Pod
from unmoor.model.core.taint import Toleration
from unmoor.policy.shutdown.config import CRITICAL_PRIORITY, Bucket, Config
from unmoor.sim.virtual_time import EPOCH

UNMOUNT = "Failed while waiting for all the volumes belonging to Pods in this group to unmount"
FOUR = (*BOTH, local_pod("a", 0, 2), local_pod("b", CRITICAL_PRIORITY, 2))
ANY_PHASE = tuple(local_pod(phase, phase=phase) for phase in ("Running", "Failed", "Succeeded"))


@pytest.mark.parametrize(
    ("config", "pods", "graces"),
    [
        (periods(30, 10), BOTH, [20, 10]),  # MGR-2
        (periods(30, 10), FOUR, [20, 2, 10, 2]),  # MGR-3
        (periods(30, 10), (*FOUR, local_pod("c", 0, 1000)), [20, 2, 20, 10, 2]),  # MGR-4
        (periods(30, 0), BOTH, [30, 0]),  # MGR-5
        (periods(5, 5), BOTH, [0, 5]),  # MGR-9
        (periods(30, 10), (local_pod("a", 0, 20), local_pod("b", 0, 0)), [20, 0]),  # MGR-15
    ],
)
@in_virtual_time
async def test_each_pod_is_killed_once(config: Config, pods: list[Pod], graces: list[int]) -> None:
    async with ShutdownHarness(config, pods, config.period_s).running() as env:
        await env.wait(1)
        assert (env.admits(), len(env.logind.locks)) == (True, 1)
        await env.signal(60)

        assert [grace_s for _, _, grace_s in env.kills] == graces
        assert (env.admits(), len(env.logind.locks), env.logind.drop_in_s) == (False, 0, None)


@in_virtual_time
async def test_pods_of_any_phase_are_killed_once_with_a_reason() -> None:
    """Covers MGR-1."""
    async with ShutdownHarness(periods(30, 10), ANY_PHASE, limit_s=40).running() as env:
        await env.wait(1)
        assert (env.admits(), env.node.is_announced, len(env.logind.locks)) == (True, False, 1)
        await env.signal(60)

        assert (env.admits(), env.node.is_announced, env.logind.drop_in_s) == (False, True, None)
        assert env.kills == [(1, item.name, 20) for item in ANY_PHASE]
        statuses = [env.node.statuses[item.name] for item in ANY_PHASE]
        assert [item["phase"] for item in statuses] == ["Failed", "Failed", "Succeeded"]
        for item in statuses:
            assert item["reason"] == "Terminated"
            assert item["message"] == "Pod was terminated in response to imminent node shutdown."
            assert {c["type"]: c["status"] for c in item["conditions"]}[
                "DisruptionTarget"
            ] == "True"


@in_virtual_time
async def test_30_and_10_seconds_give_regular_pods_20_and_critical_pods_10() -> None:
    env = ShutdownHarness(periods(30, 10), limit_s=30)
    env.node.stop_s = {"web": 99, "dns": 99}
    await env.shut_down()

    assert (env.kills, env.times("release")) == ([(0, "web", 20), (20, "dns", 10)], [30])


@pytest.mark.parametrize(
    ("seconds", "kills"),
    [
        (
            {100000: 10, 10000: 180, 1000: 120, 0: 60},
            [(0, "unset", 60), (60, "c", 120), (180, "b", 180), (360, "a", 10)],
        ),
        (
            {100000: 300, 1000: 120, 0: 60},
            [(0, "unset", 60), (60, "b", 120), (60, "c", 120), (180, "a", 300)],
        ),
    ],
    ids=["dense", "sparse"],
)
@in_virtual_time
async def test_a_priority_table_is_run_as_written(seconds: dict[int, int], kills: object) -> None:
    pods = [local_pod("a", 100000), local_pod("b", 10000), local_pod("c", 1000), local_pod("unset")]
    total_s = sum(seconds.values())
    async with ShutdownHarness(table(seconds), pods, total_s).running() as env:
        env.node.stop_s = dict.fromkeys(env.node.pods, 999)
        await env.signal(999)

        assert (env.kills, env.times("release")) == (kills, [total_s])


@in_virtual_time
async def test_a_kill_that_overruns_does_not_hold_the_next_bucket() -> None:
    """Covers SHD-1."""
    env = ShutdownHarness(table({1: 10, 2: 20}), [local_pod("a", 1), local_pod("b", 2)])
    env.node.stop_s = {"a": 60, "b": 60}
    await env.shut_down()

    assert env.kills == [(0, "a", 10), (10, "b", 20)]
    assert env.logged("Shutdown manager pod killing time out") == ["shop/a", "shop/b"]
    assert [item.reason for item in env.node.notices if item.pod] == ["ExceededGracePeriod"] * 2
    assert env.times("publish") == [0, 15, 40]


@pytest.mark.parametrize(("fault", "released_at"), [("hang", 2), ("error", 1)])
@in_virtual_time
async def test_the_volume_wait_adds_no_time(fault: str, released_at: int) -> None:
    """Covers SHD-2."""
    env = ShutdownHarness(table({1: 2}))
    env.faults["mounted"] = fault
    await env.shut_down()

    assert env.times("release") == [released_at]
    assert env.logged(UNMOUNT)


@in_virtual_time
async def test_empty_buckets_are_skipped() -> None:
    """Covers SHD-3."""
    env = await ShutdownHarness(
        table({0: 3600, 5: 10, 9: 3600}), [local_pod("a", 5)], 8000
    ).shut_down()

    assert (env.kills, env.times("release")) == ([(0, "a", 10)], [1])


@in_virtual_time
async def test_a_bucket_is_killed_at_once_and_waited_for_with_its_volumes() -> None:
    """Covers SHD-4."""
    env = ShutdownHarness(pods=FOUR)
    env.node.stop_s, env.node.unmount_at = {"web": 7}, {"a": 7.5}
    await env.shut_down()

    assert [at for at, _, _ in env.kills] == [0, 0, 7.6, 7.6]
    assert env.times("mounted") == [7, 7.3, 7.6, 8.6]


@in_virtual_time
async def test_a_failed_kill_affects_no_other() -> None:
    """Covers SHD-5."""
    env = ShutdownHarness(pods=FOUR)
    env.faults["kill", 1], env.node.unmount_at = "error", {"web": 1.2}
    await env.shut_down()

    assert list(env.node.pods) == ["web"]
    assert [at for at, _, _ in env.kills] == [0, 0, 1.3, 1.3]


@in_virtual_time
async def test_the_order_of_effects() -> None:
    """A shutdown is announced and saved before any kill, and the lock is released last.

    Covers SHD-6.
    """
    env = await ShutdownHarness().shut_down()

    expected = [
        "publish",
        "announce",
        "active_pods",
        "save",
        "kill",
        "kill",
        "flush",
        "save",
        "release",
    ]
    assert env.order(*expected) == expected


@pytest.mark.parametrize(("write_s", "killed_at"), [(0.01, 0.01), (3, 0.04)])
@in_virtual_time
async def test_the_first_kill_waits_briefly_for_the_condition(
    write_s: float, killed_at: float
) -> None:
    env = ShutdownHarness()
    env.node.write_s = write_s
    await env.shut_down()

    assert env.kills[0] == (killed_at, "web", 20)


@in_virtual_time
async def test_a_cancel_stops_the_phases_not_yet_begun() -> None:
    """R22: at once, not after the last phase. Covers SHD-7."""
    async with ShutdownHarness().running() as env:
        env.node.write_s = 3  # the withdrawal must not overtake the announcement
        await env.signal(0.5)
        env.logind.cancel()
        await env.wait(60)

        assert list(env.node.pods) == ["dns"]
        assert (env.admits(), env.node.is_announced, len(env.logind.locks)) == (True, False, 1)
        assert [item.message for item in env.node.notices] == [
            "Shutdown manager detected shutdown event",
            "Shutdown manager detected shutdown cancellation",
        ]


@pytest.mark.parametrize("failures", [0, 1])
@in_virtual_time
async def test_the_old_lock_is_closed_only_after_a_new_one(failures: int) -> None:
    """Covers MGR-14."""
    async with ShutdownHarness().running() as env:
        env.faults["inhibit", 2] = "error" if failures else ""
        await env.signal(0.5)
        env.logind.cancel()
        await env.wait(5)

        assert env.order("inhibit", "release") == ["inhibit"] * (2 + failures) + ["release"]


@in_virtual_time
async def test_lock_is_released_at_once_without_pods() -> None:
    """Covers SHD-8."""
    env = await ShutdownHarness(pods=[]).shut_down()

    assert (env.records.stored, env.times("release")) == (Record(EPOCH, EPOCH), [0])


@in_virtual_time
async def test_a_second_signal_after_the_end_runs_again() -> None:
    """Covers SHD-9."""
    async with ShutdownHarness().running() as env:
        await env.signal(0.5)
        env.logind.emit(True)  # R71: this one is part of the run
        await env.wait(9.5)
        env.node.pods["late"] = local_pod("late")
        env.logind.emit(True)
        await env.wait(10)

        assert env.kills == [(0, "web", 20), (1, "dns", 10), (10, "late", 20)]


@in_virtual_time
async def test_malformed_signals_are_skipped() -> None:
    """Covers SHD-10."""
    async with ShutdownHarness().running() as env:
        for junk in (None, "true", 1, [True]):
            await env.wait(1)
            env.logind.emit(junk)
        await env.wait(1)
        await env.signal(5)

        assert (env.times("kill"), env.times("connect")) == ([5, 6], [0])


@pytest.mark.parametrize(
    ("count", "unmount_at", "errors"),
    [
        (1, 0, 0),  # VOL-1
        (1, 9, 1),  # VOL-2
        (10, 9, 10),  # VOL-3
        (20, 9, 20),  # VOL-4
        (10, 0, 0),  # VOL-5
        (0, 9, 0),  # VOL-6
        (1, 1, 0),  # VOL-7
    ],
)
@in_virtual_time
async def test_one_error_for_each_pod_still_mounted(
    count: int, unmount_at: int, errors: int
) -> None:
    names = [f"p{number}" for number in range(count)]
    env = ShutdownHarness(table({0: 1}), [local_pod(name) for name in names])
    env.node.stop_s, env.node.unmount_at = dict.fromkeys(names, 0), dict.fromkeys(names, unmount_at)
    await env.shut_down()

    assert [item for line in env.logged(UNMOUNT) for item in line.split("; ")] == [
        f"pod shop/{name}: mounted volumes=[{name}-data {name}-logs]: deadline exceeded"
        for name in names[:errors]
    ]
    assert env.times("release") == [min(count, unmount_at, 1)]


@in_virtual_time
async def test_volumes_are_waited_for_123_seconds_at_most() -> None:
    env = ShutdownHarness(table({0: 600}), limit_s=600)
    env.node.unmount_at["web"] = 999
    await env.shut_down()

    assert env.times("release") == [124]


@pytest.mark.parametrize(("limit_s", "fault", "at"), [(40, "", 6), (40, "error", 7), (5, "", 5)])
@in_virtual_time
async def test_the_flush_holds_the_lock_while_time_is_left(
    limit_s: int, fault: str, at: int
) -> None:
    """Covers REG-1."""
    async with ShutdownHarness(periods(4, 2), limit_s=limit_s).running() as env:
        await env.signal(0.5)
        env.node.write_s, env.faults["flush", 1] = 4, fault
        await env.wait(60)

        assert env.times("release") == [at]


@in_virtual_time
async def test_each_lock_is_closed_once() -> None:
    """Covers REG-3."""
    async with ShutdownHarness().running() as env:
        await env.signal(5)
        env.logind.cancel()
        foreign = env.logind.lock()  # reuses the released descriptor number
        await env.wait(5)
        await env.signal(5)

    assert env.order("inhibit", "release") == ["inhibit", "release"] * 2
    assert env.logind.locks == {foreign}


@pytest.mark.parametrize(
    ("at", "killed"),
    [
        (0.02, (0.04, "late", 20)),
        (1.5, (1.5, "late", 18)),
        (2.5, (2.5, "late", 18)),
        (4, (4, "late", 16)),
    ],
    ids=["announcing", "unmounting", "settling", "flushing"],
)
@in_virtual_time
async def test_a_late_pod_holds_the_lock_in_any_stage(at: float, killed: object) -> None:
    async with ShutdownHarness(pods=[local_pod("web")]).running() as env:
        env.node.write_s, env.node.unmount_at, env.node.stop_s = 3, {"web": 2}, {"late": 10}
        await env.signal(at)
        env.driver.pod_bound(local_pod("late"))
        await env.wait(60)

        assert env.kills[1:] == [killed]
        assert env.times("release") == [env.times("kill")[1] + 10 + 3]


@pytest.mark.parametrize(
    ("how", "kills"), [("tolerates", 0), ("sets nodeName", 0), ("scheduled", MAX_LATE_PODS)]
)
@in_virtual_time
async def test_late_replacement_pod_kills_are_capped(how: str, kills: int) -> None:
    scheduled = Condition(type="PodScheduled", status="True")
    first = builders.replace_fields(
        builders.pod(),
        spec__tolerations=(Toleration(operator="Exists"),) if how == "tolerates" else (),
        status__conditions=() if how == "sets nodeName" else (scheduled,),
    )
    async with ShutdownHarness(pods=[first]).running() as env:
        await env.signal(0.5)
        for number in range(MAX_LATE_PODS + 1):
            env.driver.pod_bound(builders.replace_fields(first, metadata__uid=str(number)))
        await env.wait(60)

        assert len(env.kills) == 1 + kills


@pytest.mark.parametrize(("fault", "exit_at"), [("", 3), ("error", 10.5), ("hang", 10.5)])
@in_virtual_time
async def test_exit_after_cancel_waits_for_mark_removal(fault: str, exit_at: float) -> None:
    async with ShutdownHarness().running() as env:
        env.node.write_s = 3
        await env.signal(0.25)
        exiting = asyncio.create_task(env.driver.prepare_exit())
        await env.wait(0.25)
        env.faults["withdraw"] = fault
        env.logind.cancel()
        await exiting

        assert (env.clock.now().mono, env.node.is_announced) == (exit_at, bool(fault))


@in_virtual_time
async def test_a_late_pod_waits_for_its_phase_when_a_priority_is_listed_twice() -> None:
    config = Config(by_priority=(Bucket(0, 5), Bucket(0, 5), Bucket(9, 5)))
    async with ShutdownHarness(config, [local_pod("a", 0), local_pod("b", 1)]).running() as env:
        await env.signal(0.5)
        env.driver.pod_bound(local_pod("late", 9))
        await env.wait(60)

        assert env.kills == [(0, "a", 5), (1, "b", 5), (2, "late", 5)]


@in_virtual_time
async def test_a_late_pod_after_the_last_phase_gets_the_time_that_is_left() -> None:
    async with ShutdownHarness().running() as env:
        env.node.write_s, env.node.stop_s["web"] = 3, 20
        await env.signal(22)
        env.driver.pod_bound(local_pod("late"))
        await env.wait(60)

        assert env.kills[2:] == [(22, "late", 8)]
