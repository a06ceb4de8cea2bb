"""List and watch: failures lose no change and are retried with backoff."""

import asyncio
from itertools import pairwise

import pytest

from tests.support.runtime.informer_harness import SETTLE_S, InformerHarness, idle, run_informer
from tests.support.runtime.scripted_api import (
    SlowRequest,
    WatchCut,
    advance_time,
    api_error,
    expired_error,
)
from unmoor.model.config.timing import Timing
from unmoor.model.core.meta import JSON, Key
from unmoor.model.kinds import NODES, PODS
from unmoor.model.state.observations import MAX_RETRY_AFTER_S
from unmoor.runtime.cache.informer import HEALTHY_WATCH_S, MAX_WATCH_FAILURES, RELIST_DELAY_S
from unmoor.runtime.ports import Query, Unreachable
from unmoor.sim.virtual_time import run

RETRY_S = Timing().watch_backoff_s
MAX_RETRY_S = Timing().max_watch_backoff_s
SILENCE_S = Timing().watch_idle_timeout_s

# Normal operation


def test_existing_objects_and_changes_are_synced() -> None:
    async def scenario(env: InformerHarness) -> None:
        assert not env.informer.is_synced
        await env.informer.wait_synced()
        assert env.names() == ["a"]
        env.api.put("Node", "b")
        env.api.put("Node", "a", spec={"unschedulable": True})
        env.api.put("Node", "c")
        env.api.remove("Node", "b")
        await advance_time(0.1)
        assert env.names() == ["a", "c"]
        assert env.is_in_sync()

    def before(env: InformerHarness) -> None:
        env.api.put("Node", "a")

    run_informer(scenario, before=before)


def test_synced_only_after_every_kind_is_listed() -> None:
    async def scenario(env: InformerHarness) -> None:
        await advance_time(1.0)
        assert not env.informer.is_synced
        await env.informer.wait_synced()
        assert asyncio.get_running_loop().time() == 2.0

    run_informer(
        scenario,
        resources=(NODES, PODS),
        before=lambda env: env.api.inject("list", None, SlowRequest(2.0)),
    )


def test_informer_without_kinds_is_synced_at_once() -> None:
    async def main() -> None:
        env = InformerHarness()
        await env.informer.run(())
        assert env.informer.is_synced

    run(main())


def test_query_filters_objects() -> None:
    async def scenario(env: InformerHarness) -> None:
        env.api.put("Node", "b")
        env.api.put("Node", "a")
        await advance_time(1)

    finished = run_informer(scenario, query=Query(fields="metadata.name=a"))

    assert finished.names() == ["a"]


# Failures


def test_interrupted_watch_resumes_from_last_version() -> None:
    async def scenario(env: InformerHarness) -> None:
        await env.informer.wait_synced()
        for name in "abcd":
            env.api.put("Node", name)
        await advance_time(SETTLE_S)

    finished = run_informer(
        scenario,
        before=lambda env: env.api.inject(
            "watch", WatchCut(1, Unreachable("reset")), WatchCut(2), WatchCut(0)
        ),
    )

    assert finished.is_in_sync()
    assert len(finished.times("list")) == 1
    versions = [target for _, verb, target in finished.api.calls if verb == "watch"]
    assert versions == ["Node 100", "Node 101", "Node 103", "Node 103"]
    assert finished.reports == ["nodes: reset"]


@pytest.mark.parametrize("how", ["opened", "running"])
def test_expired_version_causes_relist(how: str) -> None:
    async def scenario(env: InformerHarness) -> None:
        await env.informer.wait_synced()
        await advance_time(1)
        env.api.put("Node", "late")
        env.api.objects["Node"].pop(("", "a"))  # without a watch event
        env.api.compact()
        await advance_time(SETTLE_S)

    def before(env: InformerHarness) -> None:
        env.api.put("Node", "a")
        env.api.inject("watch", SlowRequest(5.0) if how == "opened" else None)

    finished = run_informer(scenario, before=before)

    assert finished.names() == ["late"]
    assert len(finished.times("list")) == 2


def test_repeated_410_relists_with_backoff() -> None:
    finished = run_informer(
        lambda _: advance_time(60.0),
        before=lambda env: env.api.inject("watch", *[expired_error()] * 1000),
    )
    gaps = [later - at for at, later in pairwise(finished.times("list"))]

    assert gaps[:4] == pytest.approx([0.2, 0.4, 0.8, 1.6])
    assert gaps[-1] == pytest.approx(MAX_RETRY_S)


def test_bookmarks_advance_the_version() -> None:
    async def scenario(env: InformerHarness) -> None:
        await env.informer.wait_synced()
        env.api.bookmark("Node")
        await advance_time(SETTLE_S)

    finished = run_informer(scenario, before=lambda env: env.api.inject("watch", WatchCut(1)))

    versions = [target for _, verb, target in finished.api.calls if verb == "watch"]
    assert versions == ["Node 100", "Node 110"]


def test_short_lived_watches_are_reopened_with_backoff() -> None:
    finished = run_informer(
        lambda _: advance_time(60.0),
        before=lambda env: env.api.inject("watch", *[WatchCut(0)] * 1000),
    )
    gaps = [later - at for at, later in pairwise(finished.times("watch"))]

    assert gaps[:4] == pytest.approx([0.2, 0.4, 0.8, 1.6])
    assert max(gaps) == pytest.approx(MAX_RETRY_S)
    assert finished.reports == []


def test_a_quiet_watch_that_the_server_closes_is_reopened_at_once() -> None:
    ends = [WatchCut(0, after_s=HEALTHY_WATCH_S)] * 3
    finished = run_informer(idle, before=lambda env: env.api.inject("watch", *ends))

    assert finished.times("watch") == [0.0, 5.0, 10.0, 15.0]
    assert len(finished.times("list")) == 1


def test_repeatedly_rejected_version_causes_relist() -> None:
    """As after a restore from a backup, when the server is behind the client."""
    errors = [api_error(504, "Timeout", "Too large resource version")] * MAX_WATCH_FAILURES
    finished = run_informer(idle, before=lambda env: env.api.inject("watch", *errors))

    assert len(finished.times("list")) == 2
    assert finished.informer.is_synced


def test_informer_recovers_after_server_restore() -> None:
    async def scenario(env: InformerHarness) -> None:
        await env.informer.wait_synced()
        env.api.put("Node", "b")
        await advance_time(0.1)
        assert env.names() == ["a", "b"]
        env.api.restore(backup)
        await advance_time(SETTLE_S)
        assert env.names() == ["a"]
        env.api.put("Node", "a")
        env.api.put("Node", "c")
        await advance_time(SETTLE_S)
        assert env.is_in_sync()

    backup: dict[Key, JSON] = {}

    def before(env: InformerHarness) -> None:
        env.api.put("Node", "a")
        backup.update(env.api.objects["Node"])
        env.api.inject("watch", WatchCut(1), *[api_error(504, "Timeout")] * MAX_WATCH_FAILURES)

    finished = run_informer(scenario, before=before)
    assert len(finished.times("list")) == 2


@pytest.mark.parametrize(("jitter", "pause"), [(0.0, RETRY_S / 2), (1.0, RETRY_S)])
def test_backoff_is_jittered(jitter: float, pause: float) -> None:
    finished = run_informer(
        idle, jitter=jitter, before=lambda env: env.api.inject("list", Unreachable("down"))
    )

    assert finished.times("list") == [0.0, pause]


@pytest.mark.parametrize(
    ("retry_after_s", "pause_s"), [(0.0, RETRY_S), (3.0, 3.0), (3600.0, MAX_RETRY_AFTER_S)]
)
@pytest.mark.parametrize("verb", ["list", "watch"])
def test_retry_after_is_honored(verb: str, retry_after_s: float, pause_s: float) -> None:
    busy = api_error(429, "TooManyRequests", retry_after_s=retry_after_s)
    finished = run_informer(
        lambda _: advance_time(2 * MAX_RETRY_AFTER_S), before=lambda env: env.api.inject(verb, busy)
    )

    assert finished.times(verb) == [0.0, pytest.approx(pause_s)]


# Idle watches

HUNG = WatchCut(0, after_s=1e9)


def test_silent_watch_is_reopened() -> None:
    async def scenario(env: InformerHarness) -> None:
        await env.informer.wait_synced()
        env.api.put("Node", "a")
        await advance_time(SILENCE_S + 1)
        assert env.names() == ["a"]

    finished = run_informer(scenario, before=lambda env: env.api.inject("watch", HUNG))

    assert finished.times("watch") == [0.0, SILENCE_S]
    assert len(finished.times("list")) == 1


def test_a_watch_that_falls_silent_is_opened_again() -> None:
    async def scenario(env: InformerHarness) -> None:
        await env.informer.wait_synced()
        await advance_time(100.0)
        env.api.put("Node", "a")
        await advance_time(1.0)
        env.api.put("Node", "b")
        await advance_time(SILENCE_S)
        assert env.names() == ["a", "b"]

    finished = run_informer(
        scenario, before=lambda env: env.api.inject("watch", WatchCut(1, after_s=1e9))
    )

    assert finished.times("watch") == [0.0, 100.0 + SILENCE_S]


def test_two_silent_watches_cause_relist() -> None:
    """A proxy may buffer the whole response until the stream ends."""
    finished = run_informer(
        lambda _: advance_time(4.5 * SILENCE_S),
        before=lambda env: env.api.inject("watch", *[HUNG] * 9),
    )

    assert [at / SILENCE_S for at in finished.times("watch")] == [0, 1, 2, 3, 4]
    assert [at / SILENCE_S for at in finished.times("list")] == [0, 2, 4]


def test_bookmarks_reset_the_idle_timer() -> None:
    async def scenario(env: InformerHarness) -> None:
        for _ in range(10):
            await advance_time(SILENCE_S - 1)
            env.api.bookmark("Node")

    finished = run_informer(scenario)

    assert finished.times("watch") == [0.0]


# Undecodable objects


def test_undecodable_object_does_not_hide_others() -> None:
    def before(env: InformerHarness) -> None:
        env.api.unreadable.add(("Node", ("", "odd")))
        env.api.put("Node", "odd")
        env.api.put("Node", "a")

    async def scenario(env: InformerHarness) -> None:
        await env.informer.wait_synced()
        assert env.names() == ["a"]
        assert dict(env.store.decode_errors(NODES)) == {("", "odd"): "odd"}
        env.api.put("Node", "odd")
        env.api.put("Node", "b")
        await advance_time(1)
        assert env.names() == ["a", "b"]
        env.api.unreadable.clear()
        env.api.put("Node", "odd")
        await advance_time(1)
        assert env.names() == ["a", "b", "odd"]
        assert dict(env.store.decode_errors(NODES)) == {}

    finished = run_informer(scenario, before=before)

    assert finished.reports == ["nodes: failed to decode node/odd: odd"] * 2
    assert len(finished.times("watch")) == 1


def test_undecodable_deletion_removes_the_object() -> None:
    async def scenario(env: InformerHarness) -> None:
        await env.informer.wait_synced()
        env.api.unreadable.add(("Node", ("", "a")))
        env.api.put("Node", "a")
        await advance_time(1)
        assert dict(env.store.decode_errors(NODES)) == {("", "a"): "odd"}
        env.api.remove("Node", "a")
        await advance_time(1)
        assert env.names() == ["b"]
        assert dict(env.store.decode_errors(NODES)) == {}

    def before(env: InformerHarness) -> None:
        env.api.put("Node", "a")
        env.api.put("Node", "b")

    finished = run_informer(scenario, before=before)
    assert len(finished.times("list")) == 1


@pytest.mark.parametrize("connection", ["good", "bad"])
def test_deletion_without_uid_causes_relist(connection: str) -> None:
    async def scenario(env: InformerHarness) -> None:
        await env.informer.wait_synced()
        env.api.hides_uids = True
        env.api.unreadable.add(("Node", ("", "a")))
        env.api.remove("Node", "a")
        await advance_time(1)
        assert env.names() == ["a", "b"]
        assert dict(env.store.decode_errors(NODES)) == {("", "a"): "odd"}
        await advance_time(RELIST_DELAY_S)
        assert env.names() == ["b"]
        assert dict(env.store.decode_errors(NODES)) == {}

    def before(env: InformerHarness) -> None:
        env.api.put("Node", "a")
        env.api.put("Node", "b")
        if connection == "bad":
            env.api.inject("watch", WatchCut(1), WatchCut(0), WatchCut(0, Unreachable("reset")))

    finished = run_informer(scenario, before=before)
    assert len(finished.times("list")) == 2
