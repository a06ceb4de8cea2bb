"""Leader election: at most one leader and bounded takeover, despite clock skew and faults."""

import asyncio

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.support.runtime.leader_election import TIMES, Candidate, Election, run_election
from tests.support.runtime.scripted_api import (
    Fault,
    LostResponse,
    SlowRequest,
    SlowResponse,
    advance_time,
    api_error,
)
from unmoor.runtime.leader_election import RELEASE_TIMEOUT_S, LeaseTimes, SecondControllerError
from unmoor.runtime.ports import Unreachable
from unmoor.sim.virtual_time import run

MAX_TAKEOVER_S = TIMES.duration_s + 2 * TIMES.retry_s
"""The lease duration, plus one retry period each to see the last renewal and the expiry."""


@pytest.mark.parametrize("count", [1, 2, 3])
def test_first_candidate_keeps_leading(count: int) -> None:
    async def scenario(election: Election) -> None:
        await advance_time(0.1)
        assert await election.sample_leaders(300.0) == [[0]] * 1200

    election = run_election(scenario, count)
    assert election.candidates[0].changes == [(0.0, True)]
    assert election.spec()["leaseTransitions"] == 0
    assert election.spec()["leaseDurationSeconds"] == 15


@pytest.mark.parametrize("count", [2, 3])
def test_takeover_after_crash_is_bounded(count: int) -> None:
    async def scenario(election: Election) -> None:
        await advance_time(60.0)
        election.candidates[0].crash()
        seen = await election.sample_leaders(MAX_TAKEOVER_S)
        assert {len(leaders) for leaders in seen} == {0, 1}
        [winner] = election.leaders()
        [(since, _)] = election.candidates[winner].changes
        assert 60.0 + TIMES.duration_s - TIMES.retry_s <= since <= 60.0 + MAX_TAKEOVER_S
        assert election.spec()["leaseTransitions"] == 1
        assert election.spec()["holderIdentity"] == f"c{winner}"

    run_election(scenario, count)


def test_a_clean_stop_hands_over_at_once() -> None:
    async def scenario(election: Election) -> None:
        await advance_time(60.5)
        await election.candidates[0].stop()
        assert not election.candidates[0].leader.may_act()
        assert election.spec()["holderIdentity"] == ""
        await advance_time(TIMES.retry_s)
        assert election.leaders() == [1]

    run_election(scenario)


def test_partitioned_leader_stops_before_takeover() -> None:
    async def scenario(election: Election) -> None:
        await advance_time(60.5)
        election.candidates[0].api.is_partitioned = True
        seen = await election.sample_leaders(60.0, 0.05)
        assert [] in seen
        assert all(len(leaders) <= 1 for leaders in seen)
        election.candidates[0].api.is_partitioned = False
        await advance_time(10.0)
        assert election.leaders() == [1]

    election = run_election(scenario)
    [(_, begun), (stopped_at, ended)] = election.candidates[0].changes
    assert (begun, ended) == (True, False)
    assert 60.0 + TIMES.renew_deadline_s <= stopped_at <= 60.5 + TIMES.renew_deadline_s + 2.0


def test_transient_errors_keep_leadership() -> None:
    async def scenario(election: Election) -> None:
        await advance_time(0.5)
        api = election.candidates[0].api
        for fault in (
            Unreachable("reset"),
            api_error(500, "InternalError"),
            api_error(429, "Slow"),
        ):
            api.inject("get", fault, None, None, None)
            api.inject("patch", None, fault, LostResponse(), None)
        assert await election.sample_leaders(120.0) == [[0]] * 480

    run_election(scenario)


def test_hung_request_times_out_in_time_for_a_retry() -> None:
    async def scenario(election: Election) -> None:
        await advance_time(60.5)
        election.candidates[0].api.inject("patch", SlowRequest(600.0))
        assert await election.sample_leaders(60.0) == [[0]] * 240

    run_election(scenario)


def test_labelling_the_lease_keeps_leadership() -> None:
    async def scenario(election: Election) -> None:
        await advance_time(60.5)
        api = election.candidates[0].api
        for number in range(3):
            api.inject("patch", SlowRequest(0.5))
            await advance_time(1.7)
            election.server.put("Lease", "unmoor", "karpenter", meta={"labels": {"n": f"{number}"}})
            assert await election.sample_leaders(0.3, 0.125) == [[0]] * 3
        assert election.leaders() == [0]

    run_election(scenario)


def test_only_one_candidate_creates_a_missing_lease() -> None:
    async def scenario(election: Election) -> None:
        for candidate in election.candidates:
            candidate.api.inject("create", SlowRequest(0.5))
        seen = await election.sample_leaders(10.0)
        assert len(seen[-1]) == 1
        assert all(leaders in ([], seen[-1]) for leaders in seen)

    run_election(scenario, 3)


def test_deleted_lease_is_not_taken_over_early() -> None:
    async def scenario(election: Election) -> None:
        await advance_time(60.5)
        election.candidates[0].api.is_partitioned = True
        election.server.remove("Lease", "unmoor", "karpenter")
        seen = await election.sample_leaders(60.0, 0.05)
        assert all(len(leaders) <= 1 for leaders in seen)
        assert seen[-1] == [1]

    run_election(scenario)


def test_lease_with_null_fields_is_acquired() -> None:
    async def scenario(election: Election) -> None:
        await advance_time(0.1)
        assert election.leaders() == [0]

    election = Election(1)
    election.server.put("Lease", "unmoor", "karpenter", spec={"leaseTransitions": None})

    async def main() -> None:
        election.candidates[0].start()
        await scenario(election)

    run(main())
    assert election.spec()["leaseTransitions"] == 1


@pytest.mark.parametrize("fault", ["never led", "unreachable", "hangs", "taken"])
def test_releasing_is_quick_and_never_raises(fault: str) -> None:
    async def scenario(election: Election) -> None:
        await advance_time(60.5)
        target = election.candidates[1 if fault == "never led" else 0]
        match fault:
            case "unreachable":
                target.api.is_partitioned = True
            case "hangs":
                target.api.inject("get", SlowRequest(600.0))
            case "taken":
                spec = {**election.spec(), "holderIdentity": "c9"}
                election.server.put("Lease", "unmoor", "karpenter", spec=spec)
            case _:
                pass
        before = asyncio.get_running_loop().time()
        await target.stop()
        assert asyncio.get_running_loop().time() <= before + RELEASE_TIMEOUT_S
        assert election.spec()["holderIdentity"] == ("c9" if fault == "taken" else "c0")

    run_election(scenario)


def test_lease_acquired_with_lost_response_is_released() -> None:
    async def scenario(election: Election) -> None:
        election.candidates[0].api.inject("create", LostResponse())
        await advance_time(0.5)
        assert election.leaders() == []
        await election.candidates[0].stop()
        assert election.spec()["holderIdentity"] == ""

    run_election(scenario, 1)


@pytest.mark.parametrize(
    "times", [(15.0, 16.0, 2.0), (15.0, 10.0, 11.0), (15.0, 10.0, 0.0), (0.0, 0.0, 0.0)]
)
def test_times_that_allow_two_leaders_are_rejected(times: tuple[float, float, float]) -> None:
    with pytest.raises(ValueError, match="keep 0 < retry_s <= renew_deadline_s <= duration_s"):
        LeaseTimes(*times)


def test_short_times_are_rounded_to_the_safe_side() -> None:
    """The lease counts whole seconds; 1.4 must not become 1."""
    times = LeaseTimes(1.4, 1.2, 0.1)

    async def scenario(election: Election) -> None:
        await advance_time(10.05)
        election.candidates[0].api.is_partitioned = True
        seen = await election.sample_leaders(5.0, 0.01)
        assert all(len(leaders) <= 1 for leaders in seen)
        assert seen[-1] == [1]

    election = run_election(scenario, times=times)
    assert election.spec()["leaseDurationSeconds"] == 2


FAULTS: list[Fault] = [
    None,
    Unreachable("reset"),
    LostResponse(),
    SlowRequest(1.0),
    SlowRequest(4.0),
    SlowRequest(30.0),
    SlowResponse(4.0),
    api_error(409, "Conflict"),
    api_error(500, "InternalError"),
]
ACTIONS = ["cut 0", "cut 1", "cut 2", "heal 0", "heal 1", "heal 2", "crash 0", "crash 1", "label"]


def test_renew_deadline_counts_from_the_request() -> None:
    times = LeaseTimes(3.0, 3.0, 0.5)

    async def scenario(election: Election) -> None:
        await advance_time(10.1)
        election.candidates[0].api.inject("patch", SlowResponse(1.4))
        await advance_time(1.5)
        election.candidates[0].api.is_partitioned = True
        seen = await election.sample_leaders(20.0, 0.01)
        assert all(len(leaders) <= 1 for leaders in seen)
        assert seen[-1] == [1]

    run_election(scenario, times=times)


@given(
    faults=st.lists(
        st.tuples(
            st.integers(0, 2),
            st.sampled_from(["get", "patch", "create"]),
            st.sampled_from(FAULTS),
        ),
        max_size=30,
    ),
    actions=st.lists(st.sampled_from(ACTIONS), max_size=8),
)
def test_never_two_leaders_and_eventually_one(
    faults: list[tuple[int, str, Fault]], actions: list[str]
) -> None:
    async def scenario(election: Election) -> None:
        for index, method, fault in faults:
            election.candidates[index].api.inject(method, fault)
        seen: list[list[int]] = []
        for action in actions:
            verb, _, number = action.partition(" ")
            match verb:
                case "label" if election.server.objects["Lease"]:
                    election.server.put("Lease", "unmoor", "karpenter", meta={"labels": {"a": "b"}})
                case "crash":
                    election.candidates[int(number)].crash()
                case "cut" | "heal":
                    election.candidates[int(number)].api.is_partitioned = verb == "cut"
                case _:
                    pass
            seen += await election.sample_leaders(7.0)
        for candidate in election.candidates:
            candidate.api.clear_faults()
            candidate.api.is_partitioned = False
        seen += await election.sample_leaders(60.0)
        assert all(len(leaders) <= 1 for leaders in seen)
        assert len(seen[-1]) == 1

    run_election(scenario, 3)


@pytest.mark.parametrize("namespace", ["apps", "ops"])
@pytest.mark.parametrize("delay_s", [0.0, 60.0])
def test_of_two_controllers_with_different_namespaces_one_stops(
    namespace: str, delay_s: float
) -> None:
    async def scenario(election: Election) -> None:
        # With slow requests, two that start together both acquire their Leases.
        election.candidates.append(second := Candidate(election.server, "x", namespace=namespace))
        for candidate in election.candidates:
            candidate.api.inject("create", SlowRequest(1.0))
        await advance_time(delay_s)
        second.start()

        seen = await election.sample_leaders(60.0)

        assert max(map(len, seen)) == 1
        [leader] = election.leaders()
        assert leader == 0 or not delay_s
        with pytest.raises(SecondControllerError, match="another controller is running"):
            election.candidates[1 - leader].task.result()

    run_election(scenario, count=1)


@pytest.mark.parametrize(("is_released", "wait_s"), [(True, 0.1), (False, MAX_TAKEOVER_S)])
def test_a_controller_that_has_moved_to_another_namespace_leads(
    *, is_released: bool, wait_s: float
) -> None:
    async def scenario(election: Election) -> None:
        await advance_time(10.0)
        [first] = election.candidates
        if is_released:
            await first.stop()
        else:
            first.crash()
        election.candidates.append(moved := Candidate(election.server, "x", namespace="apps"))
        moved.start()

        await advance_time(wait_s)

        assert election.leaders() == [1]

    run_election(scenario, count=1)


def test_a_second_installation_of_the_webhook_stops_without_leading() -> None:
    async def scenario(election: Election) -> None:
        for namespace in ("first", "second"):
            webhook = Candidate(election.server, "x", namespace=namespace, name="unmoor-webhook")
            election.candidates.append(webhook)
            webhook.start()
            await advance_time(10.0)

        assert election.leaders() == [0, 1]
        assert not webhook.changes
        with pytest.raises(SecondControllerError, match="Lease first/unmoor-webhook"):
            webhook.task.result()

    run_election(scenario, count=1)
