"""Leader election with unusual Lease contents and API errors."""

from tests.support.runtime.leader_election import TIMES, Election, run_election
from tests.support.runtime.scripted_api import advance_time, api_error
from unmoor.runtime.leader_election import MAX_TRANSITIONS


def test_maximum_transition_count_does_not_block_takeover() -> None:
    async def scenario(election: Election) -> None:
        await advance_time(60.5)
        election.spec()["leaseTransitions"] = MAX_TRANSITIONS
        await election.candidates[0].stop()
        await advance_time(TIMES.retry_s)
        assert election.leaders() == [1]
        assert election.spec()["leaseTransitions"] == MAX_TRANSITIONS

    run_election(scenario)


def test_lease_errors_are_reported() -> None:
    async def scenario(election: Election) -> None:
        await advance_time(1.0)
        assert election.candidates[0].problems == []
        election.candidates[0].api.is_partitioned = True
        await advance_time(TIMES.retry_s)
        assert election.candidates[0].problems == [
            "failed to acquire or renew lease/karpenter/unmoor: connection reset"
        ]

    run_election(scenario, 1)


def test_forbidden_error_names_the_missing_permissions() -> None:
    async def scenario(election: Election) -> None:
        await advance_time(1.0)
        election.candidates[0].api.inject("patch", api_error(403, "Forbidden", "access denied"))
        await advance_time(TIMES.retry_s)
        (problem,) = election.candidates[0].problems
        assert "access denied" in problem
        assert 'Grant this service account "get", "create" and "patch" on leases' in problem
        assert "in namespace karpenter" in problem

    run_election(scenario, 1)


def test_missing_namespace_error_says_how_to_create_it() -> None:
    async def scenario(election: Election) -> None:
        await advance_time(1.0)
        status = {"details": {"kind": "namespaces", "name": "karpenter"}}
        election.candidates[0].api.inject("patch", api_error(404, "NotFound", status=status))
        await advance_time(TIMES.retry_s)
        (problem,) = election.candidates[0].problems
        assert "`kubectl create namespace karpenter`, or pass --namespace" in problem

    run_election(scenario, 1)


def test_transient_404_keeps_leadership() -> None:
    async def scenario(election: Election) -> None:
        await advance_time(1.0)
        election.candidates[0].api.inject("get", api_error(404, "NotFound", "404 page not found"))
        assert await election.sample_leaders(60.0) == [[0]] * 240
        assert len(election.candidates[0].problems) == 1

    run_election(scenario)
