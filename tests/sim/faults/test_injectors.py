import asyncio
import contextlib
from collections.abc import Awaitable, Callable
from random import Random
from typing import Any

import msgspec
import pytest

from tests.support.sim.cluster import Cluster
from tests.support.virtual_time import in_virtual_time
from unmoor.model.cloudprovider.types import InstanceState, LaunchRequest
from unmoor.model.core.meta import JSON
from unmoor.model.kinds import CONFIG_MAPS
from unmoor.runtime.ports import ApiError, CloudError, ObjectChange, PortError, Unreachable
from unmoor.sim.faults.injectors import (
    WATCH_CATCH_UP_S,
    ApiFaults,
    CloudFaults,
    FaultyApi,
    FaultyCloud,
    Ratio,
)

REF = CONFIG_MAPS.ref("a", "default")
BODY: JSON = {
    "apiVersion": "v1",
    "kind": "ConfigMap",
    "metadata": {"name": "a", "namespace": "default"},
    "data": {"key": "old"},
}
NEW: JSON = {"data": {"key": "new"}}
REQUEST = LaunchRequest(token="t", cluster="c", node_claim="m")


def faulty_api(cluster: Cluster, **faults: Any) -> FaultyApi:
    return FaultyApi(cluster.api, Random(0), cluster.clock, ApiFaults(**faults))


ALWAYS: Ratio = (1, 1)


def faulty_cloud(cluster: Cluster, **faults: Any) -> FaultyCloud:
    return FaultyCloud(cluster.cloud, Random(0), cluster.clock, CloudFaults(**faults))


async def expect_error(call: Awaitable[Any]) -> PortError:
    with pytest.raises(PortError) as caught:
        await call
    return caught.value


def stored_value(cluster: Cluster) -> str:
    config_map = cluster.find(REF)
    return "" if config_map is None else str(config_map["data"]["key"])


# API faults.


@in_virtual_time
async def test_without_faults_everything_goes_through() -> None:
    cluster = Cluster()
    api = faulty_api(cluster)
    await api.create(REF, BODY)
    await api.patch(REF, NEW)
    assert (await api.get(REF))["data"] == NEW["data"]
    assert [config_map.name for config_map in (await api.list(CONFIG_MAPS)).items] == ["a"]
    await api.delete(REF)

    assert cluster.find(REF) is None
    assert not api.counts


@pytest.mark.parametrize(
    ("fault", "code", "is_applied"),
    [
        ("lost_request", None, False),
        ("lost_answer", None, True),
        ("conflict", 409, False),
        ("too_many", 429, False),
        ("server_error", 500, False),
    ],
)
@in_virtual_time
async def test_each_fault_of_a_write(fault: str, code: int | None, *, is_applied: bool) -> None:
    cluster = Cluster()
    await cluster.api.create(REF, BODY)
    api = faulty_api(cluster, **{fault: ALWAYS})
    error = await expect_error(api.patch(REF, NEW))

    assert stored_value(cluster) == ("new" if is_applied else "old")
    assert (error.code if isinstance(error, ApiError) else None) == code
    assert isinstance(error, Unreachable) == (code is None)
    assert api.counts == {fault: 1}


@in_virtual_time
async def test_conflict_is_never_injected_into_create_or_read() -> None:
    cluster = Cluster()
    api = faulty_api(cluster, conflict=ALWAYS)
    await api.create(REF, BODY)
    await api.get(REF)
    await api.list(CONFIG_MAPS)

    assert not api.counts


@in_virtual_time
async def test_lost_response_also_hides_an_error() -> None:
    cluster = Cluster()
    error = await expect_error(faulty_api(cluster, lost_answer=ALWAYS).patch(REF, NEW))

    assert isinstance(error, Unreachable)


@in_virtual_time
async def test_slow_fault_delays_the_call() -> None:
    cluster = Cluster()
    await cluster.api.create(REF, BODY)
    await faulty_api(cluster, slow=ALWAYS, slow_s=(7, 7)).get(REF)

    assert cluster.now_s == 7


@in_virtual_time
async def test_faults_can_be_disabled_and_enabled() -> None:
    cluster = Cluster()
    await cluster.api.create(REF, BODY)
    api = faulty_api(cluster, lost_request=ALWAYS, slow=ALWAYS, watch_expired=ALWAYS)
    api.disable_faults()
    await api.get(REF)
    api.enable_faults()

    assert isinstance(await expect_error(api.get(REF)), Unreachable)


@in_virtual_time
async def test_stale_since_is_the_start_of_consecutive_hung_watches() -> None:
    """An abandoned watch resumes from its last version and hangs again immediately."""
    cluster = Cluster()
    api = faulty_api(cluster, watch_silent=ALWAYS)
    since = cluster.server.version
    assert api.stale_since is None

    async def follow() -> None:
        async for _ in api.watch(CONFIG_MAPS, since=since):
            pass

    await cluster.wait(10.0)
    await cluster.api.create(REF, BODY)
    stale_times: list[float | None] = []
    for wait_s in (0.0, WATCH_CATCH_UP_S + 1.0):
        await cluster.wait(wait_s)
        for _ in range(2):
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(follow(), 100.0)
            stale_times.append(api.stale_since)
            await cluster.wait(1.0)
    await cluster.wait(WATCH_CATCH_UP_S)

    second = 10.0 + 2 * 101.0 + WATCH_CATCH_UP_S + 1.0
    assert stale_times == [10.0, 10.0, second, second]
    assert api.stale_since is None


@in_virtual_time
async def test_fault_frequency_matches_its_ratio() -> None:
    cluster = Cluster()
    await cluster.api.create(REF, BODY)
    api = faulty_api(cluster, lost_request=(1, 4))
    for _ in range(1000):
        try:
            await api.get(REF)
        except Unreachable:
            continue

    assert 200 < api.counts["lost_request"] < 300


async def collect_events(cluster: Cluster, api: FaultyApi, count: int) -> list[tuple[float, str]]:
    """Watch like an informer, resuming from each version, until ``count`` values are seen."""
    seen: list[tuple[float, str]] = []
    since = cluster.server.version
    await cluster.api.create(REF, BODY)
    for number in range(count - 1):
        await cluster.api.patch(REF, {"data": {"key": str(number)}})
    while len(seen) < count:
        async for event in api.watch(CONFIG_MAPS, since=since):
            assert isinstance(event, ObjectChange)
            since = event.object.metadata.resource_version
            seen.append((cluster.now_s, event.object.data["key"]))
            if len(seen) == count:
                break
    return seen


@in_virtual_time
async def test_cut_and_late_watches_lose_nothing_and_keep_the_order() -> None:
    cluster = Cluster()
    api = faulty_api(cluster, watch_cut=(1, 3), watch_late=(1, 3), late_s=(5, 5))
    seen = await collect_events(cluster, api, 50)

    assert [key for _, key in seen] == ["old", *(str(number) for number in range(49))]
    assert api.counts["watch_cut"] > 5
    assert seen[-1][0] == 5 * api.counts["watch_late"] > 0


@in_virtual_time
async def test_a_watch_may_have_expired() -> None:
    cluster = Cluster()
    api = faulty_api(cluster, watch_expired=ALWAYS)

    async def first() -> Any:
        return await anext(aiter(api.watch(CONFIG_MAPS, since=cluster.server.version)))

    error = await expect_error(first())
    assert isinstance(error, ApiError)
    assert error.code == 410


# Cloud faults.


@pytest.mark.parametrize(
    ("fault", "kind", "launched"),
    [
        ("lost_request", "", 0),
        ("lost_answer", "", 1),
        ("rate_limited", "rate-limited", 0),
        ("stock_out", "insufficient-capacity", 0),
        ("failed", "failed", 0),
    ],
)
@in_virtual_time
async def test_each_fault_of_a_launch(fault: str, kind: str, launched: int) -> None:
    cluster = Cluster()
    cloud = faulty_cloud(cluster, **{fault: ALWAYS})
    error = await expect_error(cloud.create(REQUEST))

    assert (error.kind if isinstance(error, CloudError) else "") == kind
    assert len(await cluster.cloud.list("c")) == launched
    cloud.disable_faults()
    instance = await cloud.create(REQUEST)
    assert [listed.provider_id for listed in await cloud.list("c")] == [instance.provider_id]


@pytest.mark.parametrize("fault", ["stock_out", "failed"])
@in_virtual_time
async def test_retry_of_a_launched_token_never_fails(fault: str) -> None:
    cluster = Cluster()
    instance = await cluster.cloud.create(REQUEST)
    retried = await faulty_cloud(cluster, **{fault: ALWAYS}).create(REQUEST)

    assert retried.provider_id == instance.provider_id


Call = Callable[[FaultyCloud, str], Awaitable[Any]]
CALLS: dict[str, Call] = {
    "get": lambda cloud, provider_id: cloud.get(provider_id),
    "list": lambda cloud, _: cloud.list("c"),
    "terminate": lambda cloud, provider_id: cloud.terminate(provider_id),
    "instance_types": lambda cloud, _: cloud.instance_types(),
}


@pytest.mark.parametrize("name", CALLS)
@in_virtual_time
async def test_every_call_may_fail_and_be_slow(name: str) -> None:
    cluster = Cluster()
    provider_id = (await cluster.cloud.create(REQUEST)).provider_id
    faults = {"rate_limited": ALWAYS, "slow": ALWAYS, "slow_s": (3, 3)}
    error = await expect_error(CALLS[name](faulty_cloud(cluster, **faults), provider_id))

    assert isinstance(error, CloudError)
    assert error.retry_after_s
    assert cluster.now_s == 3
    await CALLS[name](faulty_cloud(cluster), provider_id)


@in_virtual_time
async def test_lists_may_lag_but_get_does_not() -> None:
    cluster = Cluster()
    cloud = faulty_cloud(cluster, lagging=ALWAYS, lag_s=(30, 30))
    instance = await cloud.create(REQUEST)
    assert await cloud.list("c") == ()
    assert (await cloud.get(instance.provider_id)).provider_id == instance.provider_id

    await cluster.wait(31)
    assert len(await cloud.list("c")) == 1
    await cloud.terminate(instance.provider_id)
    (listed,) = await cloud.list("c")
    assert listed.state is InstanceState.PENDING
    assert (await cloud.get(instance.provider_id)).state is InstanceState.SHUTTING_DOWN

    await cluster.wait(31)
    (listed,) = await cloud.list("c")
    assert listed.state is InstanceState.SHUTTING_DOWN


@in_virtual_time
async def test_a_new_instance_is_invisible_to_every_process_for_a_while() -> None:
    cluster = Cluster()
    faults = {"invisible": ALWAYS, "invisible_s": (30, 30), "token_pending": ALWAYS}
    instance = await faulty_cloud(cluster, **faults).create(REQUEST)
    cloud = faulty_cloud(cluster, **faults)

    assert await cloud.list("c") == ()
    assert (await expect_error(cloud.get(instance.provider_id))).kind == "not-found"
    assert (await expect_error(cloud.terminate(instance.provider_id))).kind == "not-found"
    assert (await expect_error(cloud.create(REQUEST))).keeps_token
    assert cloud.counts == {"invisible": 3, "token_pending": 1}

    await cluster.wait(31)
    assert await cloud.list("c") == (await cloud.create(REQUEST),)
    assert not (await cloud.get(instance.provider_id)).state.is_terminating


@in_virtual_time
async def test_an_error_that_keeps_the_token_may_hide_a_launch() -> None:
    cluster = Cluster()
    cloud = faulty_cloud(cluster, keeps_token=ALWAYS)
    for number in range(10):
        request = msgspec.structs.replace(REQUEST, token=f"t{number}")
        assert (await expect_error(cloud.create(request))).keeps_token

    assert 0 < len(await cloud.list("c")) < 10


@in_virtual_time
async def test_same_seed_injects_the_same_faults() -> None:
    traces = []
    for _ in range(2):
        cluster = Cluster()
        await cluster.api.create(REF, BODY)
        faults = msgspec.structs.asdict(ApiFaults(lost_request=(1, 3), too_many=(1, 5)))
        api = faulty_api(cluster, **faults)
        trace = ""
        for _ in range(200):
            try:
                await api.get(REF)
                trace += "."
            except ApiError:
                trace += "t"
            except Unreachable:
                trace += "l"
        traces.append(trace)

    assert traces[0] == traces[1]
    assert set(traces[0]) == set(".tl")
