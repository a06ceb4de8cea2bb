"""A lost response or a restart never launches a second instance."""

import pytest

from tests.support.aws.account import Account, launch_request
from tests.support.aws.wire import ServiceError
from unmoor.cloud.aws.launch import CONSISTENCY_WINDOW_S
from unmoor.model import names
from unmoor.runtime.ports import CloudError, Unreachable

pytestmark = pytest.mark.slow
REQUEST = launch_request(types=["m5.large"], capacity_types=(names.SPOT, names.ON_DEMAND))


@pytest.fixture
def account(aws):
    aws.fleets.lag_s = 120
    return Account(aws)


async def launch_and_lose_response(aws, cloud):
    def create_fleet(params):
        response = aws.fleets.create_fleet(params)
        if "Instances" in response:
            raise ServiceError("InternalError")
        return response

    aws.handlers["ec2:CreateFleet"] = create_fleet
    with pytest.raises(Unreachable):
        await cloud.create(REQUEST)
    aws.handlers["ec2:CreateFleet"] = aws.fleets.create_fleet


def assert_only_instance(account, instance):
    assert list(account.live_instances()) == [instance.provider_id.rpartition("/")[2]]


async def test_retry_resends_the_same_fleet_although_the_image_changed(aws, account):
    async with account.connect() as cloud:
        await launch_and_lose_response(aws, cloud)
        account.publish_images()
        aws.clock.advance(100)

        assert_only_instance(account, await cloud.create(REQUEST))


@pytest.mark.parametrize("spot_unavailable", [False, True])
async def test_restart_gets_the_instance_before_ec2_shows_it(aws, account, spot_unavailable):
    if spot_unavailable:
        aws.fleets.exhaust_capacity(capacity_type=names.SPOT)
    async with account.connect() as cloud:
        await launch_and_lose_response(aws, cloud)
    aws.fleets.capacity_errors.clear()

    async with account.connect() as restarted:
        instance = await restarted.create(REQUEST)

    assert_only_instance(account, instance)
    assert instance.capacity_type == (names.ON_DEMAND if spot_unavailable else names.SPOT)


async def test_restart_with_other_parameters_waits_for_the_tagged_instance(aws, account):
    async with account.connect() as cloud:
        await launch_and_lose_response(aws, cloud)
    account.publish_images()

    async with account.connect() as restarted:
        for _ in range(2):
            with pytest.raises(Unreachable, match="earlier launch call"):
                await restarted.create(REQUEST)
            aws.clock.advance(60)

        assert_only_instance(account, await restarted.create(REQUEST))


async def test_token_is_abandoned_only_after_the_consistency_window(aws, account):
    aws.fleets.exhaust_capacity()
    async with account.connect() as cloud:
        with pytest.raises(CloudError):
            await cloud.create(REQUEST)
    aws.fleets.capacity_errors.clear()
    account.publish_images()

    async with account.connect() as restarted:
        for wait_s in (CONSISTENCY_WINDOW_S - 30, 30):
            with pytest.raises(Unreachable):
                await restarted.create(REQUEST)
            aws.clock.advance(wait_s)
        with pytest.raises(CloudError) as raised:
            await restarted.create(REQUEST)

    assert not raised.value.keeps_token
    assert account.live_instances() == {}


@pytest.mark.parametrize(
    ("action", "code"),
    [
        ("ec2:DescribeInstances", "RequestExpired"),
        ("ec2:DescribeSubnets", "UnauthorizedOperation"),
        ("ec2:CreateLaunchTemplate", "UnauthorizedOperation"),
        ("ec2:CreateFleet", "UnauthorizedOperation"),
        ("ec2:CreateFleet", "InvalidAMIID.NotFound"),
    ],
)
async def test_error_after_a_restart_keeps_the_token(aws, account, action, code):
    async with account.connect() as cloud:
        await launch_and_lose_response(aws, cloud)
    aws.fail(action, code)

    async with account.connect() as restarted:
        with pytest.raises(CloudError, match=action) as raised:
            await restarted.create(REQUEST)

        assert raised.value.keeps_token
        assert_only_instance(account, await restarted.create(REQUEST))


async def test_throttling_among_fleet_errors_is_not_insufficient_capacity(aws, account):
    aws.fleets.exhaust_capacity(code="RequestLimitExceeded")

    async with account.connect() as cloud:
        with pytest.raises(CloudError) as raised:
            await cloud.create(REQUEST)
        aws.fleets.capacity_errors.clear()

        assert (raised.value.kind, raised.value.sold_out) == ("rate-limited", ())
        assert_only_instance(account, await cloud.create(REQUEST))


async def test_rejected_fleet_is_not_followed_by_one_with_the_next_client_token(aws, account):
    """EC2 has no record of a rejected call, so after a restart its repeat may launch."""
    aws.fail("ec2:CreateFleet", "MaxFleetCountExceeded")
    async with account.connect() as cloud:
        with pytest.raises(CloudError, match="quota") as raised:
            await cloud.create(REQUEST)

    assert raised.value.kind == "insufficient-capacity"
    assert [offering.capacity_type for offering in raised.value.sold_out] == [names.SPOT] * 3
    async with account.connect() as restarted:
        assert_only_instance(account, await restarted.create(REQUEST))
