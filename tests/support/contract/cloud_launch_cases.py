"""Cloud provider contract: launching instances."""

import asyncio

import msgspec

from tests.support.contract.cloud_env import (
    ON_DEMAND,
    CloudEnv,
    case,
    expect_cloud_error,
    identity,
    list_provider_ids,
    request,
    wait_for_state,
)
from unmoor.model import names, resources
from unmoor.model.cloudprovider.types import InstanceState

# Launching


@case
async def launches_requested_instance(env: CloudEnv) -> None:
    launch_request = request(env)
    instance = await env.cloud.create(launch_request)

    assert (instance.token, instance.cluster, instance.node_claim) == (
        launch_request.token,
        env.cluster,
        "worker-1",
    )
    assert instance.provider_id.startswith(f"{env.cloud.scheme}:///")
    assert instance.state in {InstanceState.PENDING, InstanceState.RUNNING}


@case
async def create_is_idempotent_by_token(env: CloudEnv) -> None:
    launch_request = request(env)
    instance = await env.cloud.create(launch_request)

    assert identity(await env.cloud.create(launch_request)) == identity(instance)
    assert await list_provider_ids(env) == [instance.provider_id]


@case
async def concurrent_creates_with_same_token_launch_once(env: CloudEnv) -> None:
    launch_request = request(env)
    instances = await asyncio.gather(*(env.cloud.create(launch_request) for _ in range(5)))

    assert len({identity(instance) for instance in instances}) == 1
    assert len(await list_provider_ids(env)) == 1


@case
async def same_token_ignores_changed_requirements(env: CloudEnv) -> None:
    launch_request = request(env, ON_DEMAND)
    instance = await env.cloud.create(launch_request)
    spot = (names.CAPACITY_TYPE, "In", (names.SPOT,))
    again = await env.cloud.create(msgspec.structs.replace(launch_request, requirements=(spot,)))

    assert identity(again) == identity(instance)


@case
async def different_tokens_launch_different_instances(env: CloudEnv) -> None:
    first = await env.cloud.create(request(env))
    second = await env.cloud.create(request(env))

    assert first.provider_id != second.provider_id


@case
async def same_token_does_not_relaunch_terminated_instance(env: CloudEnv) -> None:
    launch_request = request(env)
    instance = await env.cloud.create(launch_request)
    await env.cloud.terminate(instance.provider_id)
    await wait_for_state(env, instance.provider_id, InstanceState.TERMINATED)
    again = await env.cloud.create(launch_request)

    assert again.provider_id == instance.provider_id
    assert again.state.is_terminating


@case
async def launches_in_requested_zone(env: CloudEnv) -> None:
    for zone in env.zones:
        instance = await env.cloud.create(request(env, (names.ZONE, "In", (zone,))))
        assert instance.zone == zone


@case
async def launches_spot_when_required(env: CloudEnv) -> None:
    instance = await env.cloud.create(request(env, (names.CAPACITY_TYPE, "In", (names.SPOT,))))

    assert instance.capacity_type == names.SPOT


@case
async def launches_requested_architecture(env: CloudEnv) -> None:
    arch = {
        instance_type.name: instance_type.arch for instance_type in await env.cloud.instance_types()
    }
    for required_arch in ("amd64", "arm64"):
        instance = await env.cloud.create(request(env, (names.ARCH, "In", (required_arch,))))
        assert arch[instance.instance_type] == required_arch


@case
async def launches_requested_instance_type(env: CloudEnv) -> None:
    type_name = (await env.cloud.instance_types())[-1].name
    instance = await env.cloud.create(request(env, (names.INSTANCE_TYPE, "In", (type_name,))))

    assert instance.instance_type == type_name


@case
async def never_launches_excluded_instance_type(env: CloudEnv) -> None:
    first = await env.cloud.create(request(env))
    second = await env.cloud.create(
        request(env, (names.INSTANCE_TYPE, "NotIn", (first.instance_type,)))
    )

    assert second.instance_type != first.instance_type


@case
async def launched_instance_fits_requests(env: CloudEnv) -> None:
    requests = {"cpu": 7000, "memory": 20 * 2**30, "pods": 20}
    instance = await env.cloud.create(request(env, requests=requests))

    assert resources.fits(requests, instance.allocatable)


@case
async def launches_cheapest_offering_that_fits(env: CloudEnv) -> None:
    requests = {"cpu": 3000, "memory": 2**30, "pods": 10}
    instance = await env.cloud.create(request(env, ON_DEMAND, requests=requests))
    prices = {
        (instance_type.name, offering.zone): offering.price_usd_per_h
        for instance_type in await env.cloud.instance_types()
        for offering in instance_type.offerings
        if offering.capacity_type == names.ON_DEMAND
        and resources.fits(requests, instance_type.allocatable)
    }
    known_prices = [price for price in prices.values() if price is not None]

    assert prices[instance.instance_type, instance.zone] == min(known_prices)
    assert instance.price_usd_per_h in {None, min(known_prices)}, "a cloud may omit this"


@case
async def unknown_instance_type_is_invalid(env: CloudEnv) -> None:
    error = await expect_cloud_error(
        env.cloud.create(request(env, (names.INSTANCE_TYPE, "In", ("m5.gigantic",))))
    )

    assert error.kind == "invalid"
    assert await list_provider_ids(env) == []


@case
async def oversized_request_is_invalid(env: CloudEnv) -> None:
    error = await expect_cloud_error(env.cloud.create(request(env, requests={"cpu": 10**9})))

    assert error.kind == "invalid"
    assert await list_provider_ids(env) == []


@case
async def unknown_operator_is_invalid(env: CloudEnv) -> None:
    error = await expect_cloud_error(
        env.cloud.create(request(env, (names.ZONE, "Sounds", ("good",))))
    )

    assert error.kind == "invalid"


# Insufficient capacity


@case
async def no_available_offering_is_insufficient_capacity(env: CloudEnv) -> None:
    await env.make_unavailable("*", "*", "*")
    error = await expect_cloud_error(env.cloud.create(request(env)))

    assert error.kind == "insufficient-capacity"
    assert await list_provider_ids(env) == []


@case
async def capacity_error_lists_unavailable_offerings(env: CloudEnv) -> None:
    first_zone = (names.ZONE, "In", env.zones[:1])
    await env.make_unavailable("*", env.zones[0], names.SPOT)
    error = await expect_cloud_error(
        env.cloud.create(request(env, first_zone, (names.CAPACITY_TYPE, "In", (names.SPOT,))))
    )

    assert len(error.sold_out) > 0
    assert {offering.zone for offering in error.sold_out} == {env.zones[0]}
    assert {offering.capacity_type for offering in error.sold_out} == {names.SPOT}


@case
async def falls_back_to_another_zone(env: CloudEnv) -> None:
    await env.make_unavailable("*", env.zones[0], "*")
    either_zone = (names.ZONE, "In", env.zones[:2])
    instance = await env.cloud.create(request(env, either_zone))

    assert instance.zone == env.zones[1]


@case
async def falls_back_from_spot_to_on_demand(env: CloudEnv) -> None:
    await env.make_unavailable("*", "*", names.SPOT)

    assert (await env.cloud.create(request(env))).capacity_type == names.ON_DEMAND


@case
async def token_of_failed_launch_is_reusable(env: CloudEnv) -> None:
    launch_request = request(env)
    await env.make_unavailable("*", "*", "*")
    await expect_cloud_error(env.cloud.create(launch_request))
    await env.restore_capacity()

    assert (await env.cloud.create(launch_request)).token == launch_request.token


@case
async def capacity_shortage_does_not_affect_existing_token(env: CloudEnv) -> None:
    launch_request = request(env)
    instance = await env.cloud.create(launch_request)
    await env.make_unavailable("*", "*", "*")

    assert identity(await env.cloud.create(launch_request)) == identity(instance)
