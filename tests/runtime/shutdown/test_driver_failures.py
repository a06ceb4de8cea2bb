"""The lock is released on every path: each call fails in each way, and events come in any order."""

from collections import Counter

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from tests.support.runtime.shutdown_harness import (
    FAULTS,
    ShutdownHarness,
    local_pod,
    periods,
    table,
)
from tests.support.virtual_time import in_virtual_time
from unmoor.lifecycle.shutdown import graceful, protocol
from unmoor.lifecycle.shutdown.protocol import (
    BusLost,
    CallDone,
    LoadRecord,
    LogindCall,
    ShutdownSignal,
)
from unmoor.model.moment import Moment
from unmoor.runtime.shutdown.ports import Killer, LocalNode, Logind, StateStore, Telemetry
from unmoor.sim import virtual_time

PORTS = (Logind, Killer, LocalNode, StateStore, Telemetry)
METHODS = sorted(name for port in PORTS for name in vars(port) if not name.startswith("_"))
LIMIT_S = 30


async def run_scenario(faults: dict[str | tuple[str, int], str]) -> ShutdownHarness:
    """A start with a drop-in, a lost bus, a cancelled shutdown and a complete one."""
    async with ShutdownHarness(limit_s=5).running() as env:
        env.faults = faults
        await env.wait(8)
        env.logind.drop_bus()
        await env.wait(8)
        env.logind.request_shutdown()
        await env.wait(0.5)
        env.logind.cancel()
        await env.wait(8)
        env.node.pods["new"] = local_pod("new")
        env.logind.request_shutdown()
        await env.wait(LIMIT_S + 0.001)
        assert not env.logind.locks, faults
    await env.wait(200)
    assert not env.logind.locks, faults
    assert "KeyError" not in str(env.records.lines), f"closed twice: {faults}"
    return env


@pytest.mark.parametrize("fault", [*FAULTS, "exit"])
def test_the_lock_is_released_whichever_call_fails(fault: str) -> None:
    counts = Counter(call.method for call in virtual_time.run(run_scenario({})).calls)
    assert sorted(counts) == METHODS

    for method, count in counts.items():
        virtual_time.run(run_scenario({method: fault}))
        for number in range(1, count + 1):
            env = virtual_time.run(run_scenario({(method, number): fault}))
            if fault != "exit":
                assert {name for _, name, _ in env.kills} == {"web", "new", "dns"}, (method, number)


@in_virtual_time
async def test_a_bug_in_the_state_machine_is_raised_and_frees_the_lock() -> None:
    env = ShutdownHarness(pods=[replace(local_pod("broken"), spec=None)])

    with pytest.raises(AttributeError):
        await env.shut_down()

    assert env.times("release") == [0]


def effects_after(*events: protocol.Input) -> tuple[protocol.Effect, ...]:
    """Return the last event's effects, in a manager that is reading ``PreparingForShutdown``."""
    step = graceful.start(periods(30, 10))
    start: tuple[protocol.Call, ...] = (
        LoadRecord(),
        LogindCall("connect"),
        LogindCall("subscribe"),
    )
    for event in (*map(CallDone, start), CallDone(LogindCall("delay_limit_s"), 30), *events):
        step = graceful.reconcile(step.state, event, Moment(virtual_time.EPOCH, 0))
    return step.effects


def test_signal_overrides_an_earlier_property_read() -> None:
    assert effects_after(ShutdownSignal(True), CallDone(LogindCall("is_preparing"), False)) == ()
    assert effects_after(ShutdownSignal(False), CallDone(LogindCall("is_preparing"), True)) == (
        LogindCall("inhibit"),
    )


def test_late_lock_is_released() -> None:
    events = (
        CallDone(LogindCall("is_preparing"), False),
        BusLost(),
        CallDone(LogindCall("inhibit"), 7),
    )

    assert effects_after(*events) == (protocol.ReleaseLock(7),)


ACTIONS = st.sampled_from(["request_shutdown", "request_shutdown", "cancel", "drop_bus"])
STEPS = st.lists(st.tuples(ACTIONS, st.sampled_from([0, 0.02, 0.5, 1, 4, 20])), max_size=6)


@given(
    st.dictionaries(st.integers(0, 4), st.integers(0, 6), min_size=1),
    st.lists(st.sampled_from([0, 0.5, 3, 50]), max_size=6),
    st.lists(STEPS, min_size=1, max_size=3),
    st.dictionaries(
        st.tuples(st.sampled_from(METHODS), st.integers(1, 3)),
        st.sampled_from(FAULTS[:-1]),
        max_size=4,
    ),
)
@in_virtual_time
async def test_after_any_events_the_manager_agrees_with_logind(
    seconds: dict[int, int],
    stops_s: list[float],
    processes: list[list[tuple[str, float]]],
    faults: dict[str | tuple[str, int], str],
) -> None:
    env = ShutdownHarness(
        table(seconds), [local_pod(str(n), n) for n in range(len(stops_s))], limit_s=5
    )
    env.node.stop_s = dict(zip(env.node.pods, stops_s, strict=True))
    env.faults = faults
    for number, steps in enumerate(processes, 1):
        async with env.running():
            for action, pause_s in steps:
                await env.wait(pause_s)
                getattr(env.logind, action)()
            if number == len(processes):
                await env.wait(200)
                assert env.logind.is_preparing == env.node.is_announced != env.admits()
                assert len(env.logind.locks) == env.admits()
        assert not env.logind.locks

    last = -1
    for _, method, args in env.calls:
        if method == "active_pods":
            last = -1
        elif method == "kill":
            assert args[0].spec.priority > last
            last = args[0].spec.priority
