"""The lock is released on every path: each call fails in each way, and events come in any order."""

from __future__ import annotations

from collections import Counter

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from tests.runtime.shutdown_rig import FAULTS, Rig, periods, pod, table
from tests.sim.actors.cluster import in_virtual_time
from unmoor.lifecycle.shutdown import graceful, protocol
from unmoor.lifecycle.shutdown.protocol import Bus, BusLost, Done, Load, Signal
from unmoor.model.moment import Moment
from unmoor.runtime.shutdown_ports import Killer, LocalNode, Logind, StateStore, Telemetry
from unmoor.sim import virtual

PORTS = (Logind, Killer, LocalNode, StateStore, Telemetry)
METHODS = sorted(name for port in PORTS for name in vars(port) if not name.startswith("_"))
LIMIT_S = 30


async def story(faults: dict[str | tuple[str, int], str]) -> Rig:
    """A start with a drop-in, a lost bus, a cancelled shutdown and a complete one."""
    async with Rig(limit_s=5).running() as rig:
        rig.faults = faults
        await rig.wait(8)
        rig.logind.drop_bus()
        await rig.wait(8)
        rig.logind.request_shutdown()
        await rig.wait(0.5)
        rig.logind.cancel()
        await rig.wait(8)
        rig.node.pods["new"] = pod("new")
        rig.logind.request_shutdown()
        await rig.wait(LIMIT_S + 0.001)
        assert not rig.logind.locks, faults
    await rig.wait(200)
    assert not rig.logind.locks, faults
    assert "KeyError" not in str(rig.records.lines), f"closed twice: {faults}"
    return rig


@pytest.mark.parametrize("fault", [*FAULTS, "exit"])
def test_the_lock_is_released_whichever_call_fails(fault: str) -> None:
    counts = Counter(one.method for one in virtual.run(story({})).calls)
    assert sorted(counts) == METHODS

    for method, count in counts.items():
        virtual.run(story({method: fault}))
        for number in range(1, count + 1):
            rig = virtual.run(story({(method, number): fault}))
            if fault != "exit":
                assert {name for _, name, _ in rig.kills} == {"web", "new", "dns"}, (method, number)


@in_virtual_time
async def test_a_bug_in_the_state_machine_is_raised_and_frees_the_lock() -> None:
    rig = Rig(pods=[replace(pod("broken"), spec=None)])

    with pytest.raises(AttributeError):
        await rig.shut_down()

    assert rig.times("release") == [0]


def effects_after(*events: protocol.Input) -> tuple[protocol.Effect, ...]:
    """Of the last event, in a manager that has just asked for ``PreparingForShutdown``."""
    step = graceful.start(periods(30, 10))
    start: tuple[protocol.Call, ...] = (Load(), Bus("connect"), Bus("subscribe"))
    for event in (*map(Done, start), Done(Bus("delay_limit_s"), 30), *events):
        step = graceful.advance(step.state, event, Moment(virtual.EPOCH, 0))
    return step.effects


def test_a_signal_outranks_a_property_that_was_read_before_it() -> None:
    assert effects_after(Signal(True), Done(Bus("is_preparing"), False)) == ()
    assert effects_after(Signal(False), Done(Bus("is_preparing"), True)) == (Bus("inhibit"),)


def test_a_lock_that_comes_too_late_is_closed() -> None:
    events = (Done(Bus("is_preparing"), False), BusLost(), Done(Bus("inhibit"), 7))

    assert effects_after(*events) == (protocol.Release(7),)


ACTS = st.sampled_from(["request_shutdown", "request_shutdown", "cancel", "drop_bus"])
STEPS = st.lists(st.tuples(ACTS, st.sampled_from([0, 0.02, 0.5, 1, 4, 20])), max_size=6)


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
    rig = Rig(table(seconds), [pod(str(n), n) for n in range(len(stops_s))], limit_s=5)
    rig.node.stop_s = dict(zip(rig.node.pods, stops_s, strict=True))
    rig.faults = faults
    for number, steps in enumerate(processes, 1):
        async with rig.running():
            for act, pause_s in steps:
                await rig.wait(pause_s)
                getattr(rig.logind, act)()
            if number == len(processes):
                await rig.wait(200)
                assert rig.logind.is_preparing == rig.node.is_announced != rig.admits()
                assert len(rig.logind.locks) == rig.admits()
        assert not rig.logind.locks

    last = -1
    for _, method, args in rig.calls:
        if method == "active_pods":
            last = -1
        elif method == "kill":
            assert args[0].spec.priority > last
            last = args[0].spec.priority
