"""The network fault scenarios against a real API server, and with more seeds."""

import asyncio
import gc
import random
import tracemalloc
from collections.abc import AsyncIterator, Iterator
from functools import partial

import pytest

from tests.support import controlplane
from tests.support.chaos import churn, scenarios
from tests.support.chaos.client import Endpoint, assert_no_leaks
from tests.support.chaos.faults import (
    BETWEEN_LINE_FAULT_NAMES,
    CONNECTION_FAULT_NAMES,
    LINE_FAULT_NAMES,
    Fault,
)
from tests.support.chaos.network_faults import SINGLE_FAULTS, run_concurrently
from tests.support.controlplane import ControlPlane
from unmoor.kube.client import KubeApi
from unmoor.kube.config import loader as config_loader
from unmoor.runtime.clock import SystemClock
from unmoor.runtime.ports import Api
from unmoor.steps.effects import Delete, Evict

BATCHES = [range(start, start + 12) for start in range(100, 160, 12)]
MAX_RETAINED_BYTES = 2**20
"""Memory that a dozen runs may retain, to allow for cache growth."""


@pytest.fixture(scope="module")
def plane() -> Iterator[ControlPlane]:
    with ControlPlane(components=()) as started:
        yield started


@pytest.fixture
def endpoint(plane: ControlPlane) -> Endpoint:
    port = int(plane.url.rpartition(":")[2])
    return Endpoint(port, plane.ca_file.read_text(), controlplane.ADMIN_TOKEN)


@pytest.fixture
async def direct(plane: ControlPlane) -> AsyncIterator[Api]:
    rest_config = config_loader.load(path=str(plane.kubeconfig))
    async with KubeApi(rest_config, clock=SystemClock(), random=random.Random(1)) as api:
        await churn.delete_all(api)
        yield api


# Real API server


@pytest.mark.parametrize("seed", range(1, 13))
async def test_cache_converges_after_random_faults(
    endpoint: Endpoint, direct: Api, seed: int
) -> None:
    async with assert_no_leaks():
        await scenarios.run_random_faults(endpoint, direct, seed)


OFFSET_FAULTS = {
    "earlier on the wire": [("wire", Fault(name, 500)) for name in CONNECTION_FAULT_NAMES],
    "later in the watch": [
        ("watch", Fault(name, 1)) for name in (*LINE_FAULT_NAMES, *BETWEEN_LINE_FAULT_NAMES)
    ],
}


@pytest.mark.parametrize("group", SINGLE_FAULTS | OFFSET_FAULTS)
async def test_cache_recovers_from_each_single_fault(
    endpoint: Endpoint, direct: Api, group: str
) -> None:
    async with assert_no_leaks():
        await scenarios.run_single_faults(endpoint, direct, (SINGLE_FAULTS | OFFSET_FAULTS)[group])


@pytest.mark.parametrize("seed", range(1, 5))
async def test_each_increment_is_written_exactly_once(
    endpoint: Endpoint, direct: Api, seed: int
) -> None:
    async with assert_no_leaks():
        await scenarios.run_counter(endpoint, direct, seed)


@pytest.mark.parametrize("seed", range(1, 4))
@pytest.mark.parametrize("effect_type", [Delete, Evict])
async def test_replacement_pod_with_same_name_is_not_removed(
    endpoint: Endpoint, direct: Api, seed: int, effect_type: type[Delete | Evict]
) -> None:
    async with assert_no_leaks():
        await scenarios.run_pod_removal(endpoint, direct, seed, effect_type)


async def test_cache_converges_after_api_server_restart(
    plane: ControlPlane, endpoint: Endpoint, direct: Api
) -> None:
    async def restart() -> None:
        await asyncio.to_thread(plane.restart_apiserver)

    async with assert_no_leaks():
        await scenarios.run_random_faults(endpoint, direct, 99, after_first_round=restart)


# More seeds


@pytest.mark.parametrize("seeds", BATCHES, ids=lambda seeds: f"{seeds[0]}-{seeds[-1]}")
async def test_cache_converges_with_more_seeds(seeds: range) -> None:
    await run_concurrently(partial(scenarios.run_random_faults, seed=seed) for seed in seeds)


async def test_faults_leak_no_memory() -> None:
    await run_concurrently(partial(scenarios.run_random_faults, seed=seed) for seed in BATCHES[0])
    tracemalloc.start()
    try:
        sizes = []
        for seeds in BATCHES[1:3]:
            await run_concurrently(
                partial(scenarios.run_random_faults, seed=seed) for seed in seeds
            )
            gc.collect()
            sizes.append(tracemalloc.get_traced_memory()[0])
    finally:
        tracemalloc.stop()

    assert sizes[1] - sizes[0] < MAX_RETAINED_BYTES
