"""Long lists are fetched in pages and applied in batches."""

import asyncio

import pytest

from tests.support.runtime.informer_harness import InformerHarness, idle, run_informer
from tests.support.runtime.scripted_api import api_error, expired_error
from unmoor.model.config.timing import Timing
from unmoor.runtime.cache.informer import MAX_PAGE_FAILURES, PAGE_SIZE
from unmoor.runtime.cache.store import APPLY_BATCH
from unmoor.runtime.ports import Unreachable

RETRY_S = Timing().watch_backoff_s


def fill(env: InformerHarness, count: int) -> None:
    for number in range(count):
        env.api.put("Node", f"n{number}")


def test_a_long_list_comes_in_pages_of_one_version() -> None:
    def before(env: InformerHarness) -> None:
        fill(env, 2 * PAGE_SIZE + 1)

    finished = run_informer(idle, before=before)

    assert len(finished.names()) == 2 * PAGE_SIZE + 1
    assert len(finished.times("list")) == 3
    assert finished.times("watch") == [0.0]


def test_failed_page_is_retried_alone() -> None:
    retry_after_s = 3.0
    throttled = api_error(429, "TooManyRequests", retry_after_s=retry_after_s)

    async def scenario(env: InformerHarness) -> None:
        await env.informer.wait_synced()
        assert asyncio.get_running_loop().time() == pytest.approx(RETRY_S + retry_after_s)
        assert env.is_in_sync()

    def before(env: InformerHarness) -> None:
        fill(env, 2 * PAGE_SIZE + 1)
        env.api.inject("list", None, None, Unreachable("reset"), throttled)

    finished = run_informer(scenario, before=before)

    assert len(finished.times("list")) == 5
    assert finished.reports == ["nodes: reset", f"nodes: {throttled}"]


def test_repeatedly_failing_page_restarts_the_list() -> None:
    def before(env: InformerHarness) -> None:
        fill(env, PAGE_SIZE + 1)
        env.api.inject("list", None, *[api_error(500, "InternalError")] * MAX_PAGE_FAILURES)

    finished = run_informer(idle, before=before)

    assert finished.is_in_sync()
    assert len(finished.times("list")) == 1 + MAX_PAGE_FAILURES + 2


def test_pages_of_different_versions_are_rejected() -> None:
    def before(env: InformerHarness) -> None:
        fill(env, 2 * PAGE_SIZE)
        env.api.mixes_pages = 2

    finished = run_informer(idle, before=before)

    assert finished.is_in_sync()
    message = (
        "nodes: the list of nodes returned pages with different resource versions: 1100 and 1101"
    )
    assert finished.reports == [message, message]


def test_expired_continue_token_falls_back_to_full_list() -> None:
    def before(env: InformerHarness) -> None:
        fill(env, PAGE_SIZE + 1)
        env.api.inject("list", None, expired_error())

    async def scenario(env: InformerHarness) -> None:
        await env.informer.wait_synced()
        assert asyncio.get_running_loop().time() == 0.0
        assert env.is_in_sync()

    run_informer(scenario, before=before)


def test_repeated_continue_token_is_rejected() -> None:
    def before(env: InformerHarness) -> None:
        fill(env, 2 * PAGE_SIZE)
        env.api.repeats_pages = 3

    finished = run_informer(idle, before=before)

    assert finished.is_in_sync()
    assert set(finished.reports) == {
        "nodes: the list of nodes returned the same continue token twice"
    }


def test_informer_yields_while_applying_a_long_list() -> None:
    sizes: list[int] = []

    async def scenario(env: InformerHarness) -> None:
        while not env.informer.is_synced:
            await asyncio.sleep(0)
            sizes.append(len(env.names()))

    def before(env: InformerHarness) -> None:
        fill(env, 4 * APPLY_BATCH)

    run_informer(scenario, before=before)

    assert {APPLY_BATCH, 2 * APPLY_BATCH, 3 * APPLY_BATCH} <= set(sizes)
