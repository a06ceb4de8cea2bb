"""Chaos scenarios: inject network faults during writes, then check convergence."""

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Sequence
from random import Random

from tests.support.chaos import churn, writes
from tests.support.chaos.client import (
    CONVERGENCE_TIMEOUT_S,
    Endpoint,
    connect_with_faults,
    list_server_versions,
)
from tests.support.chaos.faults import Fault, RandomFaults, SingleFault
from unmoor.model.kinds import CONFIG_MAPS, NODES, PODS
from unmoor.runtime.ports import Api
from unmoor.steps.effects import Delete, Evict

ROUNDS = 2
MAX_FAULTS_PER_ROUND = 10
MAX_CONCURRENT_CLIENTS = 8
"""More clients would slow each other down with TLS handshakes."""
FAULT_TIMEOUT_S = 120.0
MAX_CONNECTIONS = 24
"""Three kinds are watched, each with one request at a time."""
MIN_COUNT = 8


async def no_op() -> None: ...


async def run_random_faults(
    endpoint: Endpoint,
    direct: Api,
    seed: int,
    after_first_round: Callable[[], Awaitable[None]] = no_op,
) -> None:
    """Check that the store converges to the server once faults stop."""
    rng, schedule = Random(f"hands/{seed}"), RandomFaults(seed)
    async with connect_with_faults(endpoint, schedule) as client:
        for number in range(ROUNDS):
            for _ in range(rng.randint(1, 5)):
                await churn.mutate_randomly(direct, rng)
            await schedule.wait_for_faults(rng.randint(1, MAX_FAULTS_PER_ROUND), FAULT_TIMEOUT_S)
            if number == 0:
                await after_first_round()
        schedule.is_disabled = True
        client.relax_timeouts()
        try:
            for _ in range(2):  # and stays converged
                await churn.mutate_randomly(direct, rng)
                await client.wait_until_equal(await list_server_versions(direct))
        except AssertionError as error:
            error.add_note(f"seed {seed}, troubles: {dict(schedule.injected)}")
            raise
        assert client.tcp_proxy.peak_connections <= MAX_CONNECTIONS


async def run_single_faults(
    endpoint: Endpoint, direct: Api, faults: Sequence[tuple[str, Fault]]
) -> None:
    """Inject each fault once into its own client, and check that all recover."""
    for start in range(0, len(faults), MAX_CONCURRENT_CLIENTS):
        await _run_batch(endpoint, direct, faults[start : start + MAX_CONCURRENT_CLIENTS])
        await churn.delete_all(direct)


async def _run_batch(endpoint: Endpoint, direct: Api, faults: Sequence[tuple[str, Fault]]) -> None:
    schedules = [SingleFault(stage, fault) for stage, fault in faults]
    async with contextlib.AsyncExitStack() as stack:
        for name in "abc":
            await churn.create(direct, NODES, name)
        clients = [
            await stack.enter_async_context(connect_with_faults(endpoint, schedule, (NODES,)))
            for schedule in schedules
        ]
        for schedule, client in zip(schedules, clients, strict=True):
            schedule.on_inject = client.relax_timeouts
        async with asyncio.timeout(CONVERGENCE_TIMEOUT_S):
            await asyncio.gather(*(client.informer.wait_synced() for client in clients))
        for name in "def":
            await churn.create(direct, NODES, name)
        await direct.delete(NODES.ref("a"))
        expected = await list_server_versions(direct)
        await asyncio.gather(*(client.wait_until_equal(expected) for client in clients))
    assert [schedule.fault for schedule in schedules if not schedule.was_injected] == []


async def run_counter(endpoint: Endpoint, direct: Api, seed: int) -> None:
    """Check that each increment is written once; ambiguous writes must be read back."""
    schedule = RandomFaults(seed)
    async with (
        writes.record_changes(direct, CONFIG_MAPS, writes.COUNTER.name) as recorder,
        connect_with_faults(endpoint, schedule) as client,
    ):
        call_log = await writes.increment_counter(client, MIN_COUNT)
        schedule.is_disabled = True
        client.relax_timeouts()
        counter = await direct.get(writes.COUNTER)
        count = int(counter["metadata"]["annotations"][writes.COUNT_ANNOTATION])
        await recorder.wait_until(lambda: len(recorder.changes) > count)
        await client.wait_until_equal(await list_server_versions(direct))
        history = [(change, obj["metadata"]["annotations"]) for change, obj in recorder.changes]
        assert history == [
            ("MODIFIED" if number else "ADDED", {writes.COUNT_ANNOTATION: str(number)})
            for number in range(count + 1)
        ]
        assert call_log.unverified_writes() == []


async def run_pod_removal(
    endpoint: Endpoint, direct: Api, seed: int, effect_type: type[Delete | Evict]
) -> None:
    """Check that a pod is removed once and its same-named replacement is not."""
    name, schedule = "guest", RandomFaults(seed)
    first = await churn.create(direct, PODS, name)
    async with (
        writes.record_changes(direct, PODS, name) as recorder,
        connect_with_faults(endpoint, schedule) as client,
    ):
        recreate_task = asyncio.create_task(writes.replace_when_gone(direct, recorder, name))
        await writes.remove_pod(client, name, effect_type)
        await recreate_task
        schedule.is_disabled = True
        client.relax_timeouts()
        await client.wait_until_equal(await list_server_versions(direct))
    deleted_uids = [
        obj["metadata"]["uid"] for change, obj in recorder.changes if change == "DELETED"
    ]
    assert deleted_uids == [first["metadata"]["uid"]]
    replacement = await direct.get(churn.make_ref(PODS, name))
    assert "deletionTimestamp" not in replacement["metadata"]
