import asyncio
import json
import threading
from datetime import timedelta

import pytest
from msgspec.structs import replace
from structlog.testing import capture_logs

from tests.support.aws.fake import INSTANCE_TYPES
from unmoor.cloud.aws.client import AwsClient
from unmoor.cloud.aws.instance_types import (
    DESCRIBE_OFFERINGS,
    DESCRIBE_TYPES,
    RETRY_S,
    InstanceTypeProvider,
)
from unmoor.cloud.aws.pricing import GET_PRODUCTS, SPOT_PRICE_HISTORY
from unmoor.cloud.catalog import instance_types
from unmoor.model import names
from unmoor.model.config.settings import DEFAULTS, AWSSettings
from unmoor.model.moment import HOUR
from unmoor.runtime.ports import CloudError

ACTIONS = (DESCRIBE_TYPES, DESCRIBE_OFFERINGS, GET_PRODUCTS, SPOT_PRICE_HISTORY)
BUNDLED = instance_types.list_name()


@pytest.fixture
async def provider(aws_client, clock):
    provider = InstanceTypeProvider(aws_client, lambda: DEFAULTS, clock)
    yield provider
    await provider.aclose()


async def list_once(clock, region="", settings=DEFAULTS):
    async with AwsClient(AWSSettings, clock, region=region) as client:
        return await InstanceTypeProvider(client, lambda: settings, clock).list()


async def refreshed(provider, clock, after_s=12 * HOUR):
    clock.advance(after_s)
    await provider.refresh()
    return await provider.list()


def find_type(types, name="m5.large"):
    (kind,) = (kind for kind in types if kind.name == name)
    return kind


def prices(types, capacity_type, name="m5.large"):
    return {
        offering.zone[-1]: offering.price_usd_per_h
        for offering in find_type(types, name).offerings
        if offering.capacity_type == capacity_type and offering.is_available
    }


async def test_all_pages_are_read_and_types_equal_the_bundled_ones(aws, provider):
    aws.page_size = 5

    types = await provider.list()

    assert [kind.name for kind in types] == sorted(INSTANCE_TYPES)
    for kind in types:
        bundled = find_type(instance_types.all_ec2_types(), kind.name)
        assert (kind.labels, kind.data_sheet) == (bundled.labels, bundled.data_sheet)
        assert kind.allocatable == bundled.allocatable
        assert len(kind.offerings) == 6
        assert all(offering.price_usd_per_h for offering in kind.offerings)


async def test_offerings_follow_zones_and_usage_classes(aws, provider):
    aws.instance_types = ["m5.large", "m6g.large", "u7in-16tb.224xlarge", "mac1.metal"]
    offered = [("m5.large", "b"), ("u7in-16tb.224xlarge", "a"), ("mac1.metal", "a")]
    aws.handlers[DESCRIBE_OFFERINGS] = lambda _: {
        "InstanceTypeOfferings": [
            {"InstanceType": name, "Location": f"us-east-1{zone}"} for name, zone in offered
        ]
    }

    types = await provider.list()

    assert {kind.name: [(o.zone, o.capacity_type) for o in kind.offerings] for kind in types} == {
        "m5.large": [("us-east-1b", "on-demand"), ("us-east-1b", "spot")],
        "u7in-16tb.224xlarge": [("us-east-1a", "on-demand")],
    }


async def test_an_incomplete_description_is_skipped(aws, provider):
    describe = aws.handlers[DESCRIBE_TYPES]
    aws.instance_types = ["m5.large"]
    aws.handlers[DESCRIBE_TYPES] = lambda params: {
        "InstanceTypes": [{"InstanceType": "m99.large"}, *describe(params)["InstanceTypes"]]
    }

    assert [kind.name for kind in await provider.list()] == ["m5.large"]


async def test_prices_come_from_the_apis_and_fall_back_to_the_catalogue(aws, provider, clock):
    """Covers T432."""
    aws.on_demand_prices |= {"m5.large": 0.2, "m5.metal": 9.0}
    aws.spot_prices = {("m5.large", "us-east-1a"): 0.05, ("m5.large", "us-east-1b"): 0.06}
    aws.fail(GET_PRODUCTS, "AccessDeniedException")
    aws.fail(SPOT_PRICE_HISTORY, "UnauthorizedOperation")

    with capture_logs() as logs:
        fallback = await provider.list()
    live = await refreshed(provider, clock, RETRY_S)

    assert prices(fallback, names.ON_DEMAND) == dict.fromkeys("abc", 0.096)
    assert prices(fallback, names.SPOT) == dict.fromkeys("abc", 0.03936)
    assert find_type(fallback).price_book == BUNDLED
    assert find_type(fallback).spot_price_book == f"{BUNDLED}, spot assumed"
    on_demand_line, spot_line = (entry["event"] for entry in logs)
    assert "allow pricing:GetProducts" in on_demand_line
    assert BUNDLED in on_demand_line
    assert "allow ec2:DescribeSpotPriceHistory" in spot_line

    assert prices(live, names.ON_DEMAND) == dict.fromkeys("abc", 0.2)
    assert prices(live, names.ON_DEMAND, "m5.metal") == dict.fromkeys("abc", 9.0)
    assert prices(live, names.SPOT) == {"a": 0.05, "b": 0.06}
    assert find_type(live).price_book == "AWS us-east-1"
    assert find_type(live).spot_price_book == "AWS us-east-1, spot market"
    descriptions = aws.calls_to(SPOT_PRICE_HISTORY)[-1]["ProductDescriptions"]
    assert descriptions == ["Linux/UNIX", "Linux/UNIX (Amazon VPC)"]


async def test_the_newest_spot_price_counts(aws, provider, clock):
    now = clock.now().wall
    pool = {"InstanceType": "m5.large", "AvailabilityZone": "us-east-1a"}
    aws.handlers[SPOT_PRICE_HISTORY] = lambda _: {
        "SpotPriceHistory": [
            pool | {"SpotPrice": price, "Timestamp": now - timedelta(hours=age)}
            for price, age in (("0.03", 5), ("0.04", 2), ("0.05", 9), ("n/a", 1))
        ]
    }

    assert prices(await provider.list(), names.SPOT) == {"a": 0.04}


async def test_zero_missing_and_unreadable_prices_are_unknown(aws, provider):
    aws.on_demand_prices = {"m5.large": 0, "m5.xlarge": 0.3}
    products = aws.handlers[GET_PRODUCTS]
    aws.handlers[GET_PRODUCTS] = lambda params: {
        "PriceList": ["{", json.dumps({"product": {}}), *products(params)["PriceList"]]
    }

    types = await provider.list()

    for name, price in (("m5.large", None), ("m5.xlarge", 0.3), ("m5.2xlarge", None)):
        assert prices(types, names.ON_DEMAND, name) == dict.fromkeys("abc", price)


@pytest.mark.parametrize(
    ("region", "endpoint"),
    [("eu-west-1", "eu-central-1"), ("ap-northeast-1", "ap-south-1"), ("sa-east-1", "us-east-1")],
)
async def test_nearest_price_list_endpoint_is_queried_for_the_region(aws, clock, region, endpoint):
    types = await list_once(clock, region)

    calls = [call for call in aws.calls if call.action == GET_PRODUCTS]
    assert [call.region for call in calls] == [endpoint] * 2
    expected = {"Type": "TERM_MATCH", "Field": "regionCode", "Value": region}
    assert all(expected in call.params["Filters"] for call in calls)
    assert (find_type(types).labels[names.REGION], find_type(types).price_book) == (
        region,
        f"AWS {region}",
    )


@pytest.mark.parametrize(
    ("region", "is_isolated", "spot_source"),
    [
        ("us-gov-west-1", False, "spot market us-gov-west-1"),
        ("eu-west-1", True, "spot market eu-west-1"),
        ("cn-north-1", False, "spot assumed"),
    ],
)
async def test_bundled_prices_are_used_where_the_price_list_has_none_in_usd(
    aws, clock, region, is_isolated, spot_source
):
    settings = replace(DEFAULTS, aws=AWSSettings(isolated_vpc=is_isolated))

    kind = find_type(await list_once(clock, region, settings))

    assert (kind.price_book, kind.spot_price_book) == (BUNDLED, f"{BUNDLED}, {spot_source}")
    assert not aws.calls_to(GET_PRODUCTS)
    assert bool(aws.calls_to(SPOT_PRICE_HISTORY)) == ("market" in spot_source)


async def test_concurrent_callers_share_one_fetch_and_one_tuple(aws, provider, clock):
    first, *others = await asyncio.gather(*(provider.list() for _ in range(20)))

    assert all(other is first for other in others)
    assert await refreshed(provider, clock, 11 * HOUR) is first
    assert len(aws.calls_to(DESCRIBE_TYPES)) == 1
    assert await refreshed(provider, clock, HOUR) is first
    assert len(aws.calls_to(DESCRIBE_TYPES)) == 2


async def test_prices_refresh_at_their_own_interval(aws, aws_client, clock):
    settings = replace(DEFAULTS, timing=replace(DEFAULTS.timing, pricing_refresh_interval_s=HOUR))
    provider = InstanceTypeProvider(aws_client, lambda: settings, clock)
    await provider.list()
    aws.on_demand_prices["m5.large"] = 0.5

    assert prices(await refreshed(provider, clock, HOUR), names.ON_DEMAND)["a"] == 0.5
    assert len(aws.calls_to(DESCRIBE_TYPES)) == 1


def block_action(aws, action):
    """Block the responses to an action; return the events (reached, release)."""
    reached, release, respond = threading.Event(), threading.Event(), aws.handlers[action]

    def handler(params):
        reached.set()
        release.wait(20)
        return respond(params)

    aws.handlers[action] = handler
    return reached, release


async def test_a_slow_refresh_does_not_delay_callers(aws, provider, clock):
    first = await provider.list()
    reached, release = block_action(aws, DESCRIBE_TYPES)
    aws.instance_types = ["m5.large"]
    clock.advance(12 * HOUR)

    assert await provider.list() is first
    assert await asyncio.to_thread(reached.wait, 20)
    assert await provider.list() is first

    release.set()
    assert len(await refreshed(provider, clock, 0)) == 1


async def test_a_cancelled_caller_does_not_cancel_the_shared_fetch(aws, provider):
    reached, release = block_action(aws, DESCRIBE_TYPES)
    cancelled, waiting = asyncio.create_task(provider.list()), asyncio.create_task(provider.list())
    assert await asyncio.to_thread(reached.wait, 20)

    cancelled.cancel()
    release.set()

    assert await waiting
    assert len(aws.calls_to(DESCRIBE_TYPES)) == 1


@pytest.mark.parametrize("action", ACTIONS)
@pytest.mark.parametrize("is_empty", [False, True], ids=["denied", "empty"])
async def test_a_bad_refresh_keeps_the_list_and_logs_once(aws, provider, clock, action, is_empty):
    first = await provider.list()
    if is_empty:
        aws.handlers[action] = lambda _: {}
    else:
        aws.fail(action, "UnauthorizedOperation", times=100)

    with capture_logs() as logs:
        assert await refreshed(provider, clock) is first
        calls = len(aws.calls)
        assert await refreshed(provider, clock, 1) is first
        assert len(aws.calls) == calls
        assert await refreshed(provider, clock, RETRY_S) is first
        assert {call.action for call in aws.calls[calls:]} == {action}

    (entry,) = logs
    assert (f"{action} returned nothing" if is_empty else f"allow {action}") in entry["event"]
    assert entry["event"].endswith("keeping the last good list")


@pytest.mark.parametrize("action", [DESCRIBE_TYPES, DESCRIBE_OFFERINGS])
async def test_without_a_list_the_error_is_raised_and_the_next_call_retries(aws, provider, action):
    aws.fail(action, "UnauthorizedOperation")

    with pytest.raises(CloudError, match=f"allow {action} "):
        await provider.list()

    assert len(await provider.list()) == len(INSTANCE_TYPES)
