"""Network faults against the embedded server: the informer cache must always converge.

tests/chaos/e2e runs the same scenarios against a real API server.
"""

from functools import partial

from tests.support.chaos import scenarios
from tests.support.chaos.client import FAST_TIMING
from tests.support.chaos.faults import (
    BETWEEN_LINE_FAULT_NAMES,
    LINE_FAULT_NAMES,
    READ_FAULT_NAMES,
    RESPONSE_FAULT_NAMES,
    WRITE_FAULT_NAMES,
    Fault,
    RandomFaults,
)
from tests.support.chaos.network_faults import SINGLE_FAULTS, run_concurrently
from tests.support.chaos.response_faults import REQUEST_FAULTS, RESPONSE_FAULTS
from tests.support.chaos.watch_faults import BETWEEN_LINE_FAULTS, LINE_FAULTS
from tests.support.real_time import in_idle_time
from unmoor.steps.effects import Delete, Evict

SEEDS = range(1, 13)


@in_idle_time
async def test_cache_converges_after_random_faults() -> None:
    await run_concurrently(partial(scenarios.run_random_faults, seed=seed) for seed in SEEDS)


@in_idle_time
async def test_cache_recovers_from_each_single_fault() -> None:
    # Bookmarks keep recovered clients from reconnecting while the others recover.
    bookmark_interval_s = FAST_TIMING.watch_idle_timeout_s / 2
    await run_concurrently(
        (partial(scenarios.run_single_faults, faults=faults) for faults in SINGLE_FAULTS.values()),
        bookmark_interval_s,
    )


@in_idle_time
async def test_each_increment_is_written_exactly_once() -> None:
    await run_concurrently(partial(scenarios.run_counter, seed=seed) for seed in (1, 2))


@in_idle_time
async def test_replacement_pod_with_same_name_is_not_removed() -> None:
    await run_concurrently(
        partial(scenarios.run_pod_removal, seed=1, effect_type=effect_type)
        for effect_type in (Delete, Evict)
    )


def test_same_seed_gives_same_faults() -> None:
    def draw_faults(seed: int) -> list[Fault | None]:
        schedule = RandomFaults(seed)
        paths = ("/nodes", "/pods")
        return [schedule.on_connection() for _ in range(50)] + [
            hook(path)
            for hook in (schedule.on_read, schedule.on_write, schedule.on_watch)
            for path in paths
            for _ in range(50)
        ]

    assert draw_faults(1) == draw_faults(1) != draw_faults(2)


def test_every_fault_name_has_an_implementation() -> None:
    assert REQUEST_FAULTS.keys() | RESPONSE_FAULTS.keys() == {
        *READ_FAULT_NAMES,
        *WRITE_FAULT_NAMES,
        "",
    }
    assert set(RESPONSE_FAULT_NAMES) <= RESPONSE_FAULTS.keys()
    assert LINE_FAULTS.keys() == set(LINE_FAULT_NAMES)
    assert BETWEEN_LINE_FAULTS.keys() | {"slow headers", "invalid gzip"} == set(
        BETWEEN_LINE_FAULT_NAMES
    )
