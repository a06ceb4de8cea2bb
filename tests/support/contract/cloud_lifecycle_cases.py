"""Cloud provider contract: reading, listing and terminating instances, and discovery."""

import msgspec

from tests.support.contract.cloud_env import (
    CloudEnv,
    case,
    eventually,
    expect_cloud_error,
    get_state,
    identity,
    list_provider_ids,
    request,
    wait_for_state,
)
from unmoor.model import names, resources
from unmoor.model.cloudprovider.types import InstanceState
from unmoor.model.karpenter.discovery import Selection, SelectorTerms
from unmoor.runtime.ports import CloudError

# Reading


@case
async def get_matches_create(env: CloudEnv) -> None:
    instance = await env.cloud.create(request(env))

    assert identity(await env.cloud.get(instance.provider_id)) == identity(instance)


@case
async def instance_reaches_running(env: CloudEnv) -> None:
    instance = await env.cloud.create(request(env))
    await wait_for_state(env, instance.provider_id, InstanceState.RUNNING)
    running = await env.cloud.get(instance.provider_id)

    assert running.launched_at is not None
    assert identity(running) == identity(instance)


@case
async def unknown_instance_is_not_found(env: CloudEnv) -> None:
    instance = await env.cloud.create(request(env))
    error = await expect_cloud_error(env.cloud.get(instance.provider_id[:-4] + "0000"))

    assert error.kind == "not-found"


@case
async def provider_id_with_wrong_zone_is_not_found(env: CloudEnv) -> None:
    instance = await env.cloud.create(request(env, (names.ZONE, "In", env.zones[:1])))
    wrong_zone_id = instance.provider_id.replace(env.zones[0], env.zones[1])
    error = await expect_cloud_error(env.cloud.get(wrong_zone_id))

    assert error.kind == "not-found"


@case
async def malformed_provider_id_is_invalid(env: CloudEnv) -> None:
    for text in ("", "nonsense", f"{env.cloud.scheme}:///", "other:///zone/i-1"):
        assert (await expect_cloud_error(env.cloud.get(text))).kind == "invalid"
        assert (await expect_cloud_error(env.cloud.terminate(text))).kind == "invalid"


@case
async def instance_reports_capacity_and_allocatable(env: CloudEnv) -> None:
    instance = await env.cloud.create(request(env))
    types = {
        instance_type.name: instance_type for instance_type in await env.cloud.instance_types()
    }
    instance_type = types[instance.instance_type]

    assert instance.capacity == dict(instance_type.capacity)
    assert instance.allocatable == dict(instance_type.allocatable)


@case
async def instance_reports_node_labels(env: CloudEnv) -> None:
    instance = await env.cloud.create(request(env))

    assert instance.labels[names.ZONE] == instance.zone
    assert instance.labels[names.CAPACITY_TYPE] == instance.capacity_type
    assert instance.labels[names.INSTANCE_TYPE] == instance.instance_type
    assert instance.labels["team"] == "shop"


@case
async def list_is_scoped_to_cluster(env: CloudEnv) -> None:
    other = f"{env.cluster}-other"
    own_instances = [await env.cloud.create(request(env)) for _ in range(3)]
    foreign = await env.cloud.create(request(env, cluster=other))

    assert sorted(await list_provider_ids(env)) == sorted(
        listed_instance.provider_id for listed_instance in own_instances
    )
    assert [listed_instance.provider_id for listed_instance in await env.cloud.list(other)] == [
        foreign.provider_id
    ]


@case
async def unknown_cluster_has_no_instances(env: CloudEnv) -> None:
    await env.cloud.create(request(env))

    assert await env.cloud.list(f"{env.cluster}-nonexistent") == ()


@case
async def any_cluster_name_is_accepted(env: CloudEnv) -> None:
    odd_name = f"{env.cluster} of Mr. O'Neill / " + "x" * 80
    instance = await env.cloud.create(request(env, cluster=odd_name))

    assert [listed_instance.provider_id for listed_instance in await env.cloud.list(odd_name)] == [
        instance.provider_id
    ]


# Termination


@case
async def terminated_instance_shuts_down(env: CloudEnv) -> None:
    instance = await env.cloud.create(request(env))
    await wait_for_state(env, instance.provider_id, InstanceState.RUNNING)
    await env.cloud.terminate(instance.provider_id)

    assert (await get_state(env, instance.provider_id)).is_terminating
    await wait_for_state(env, instance.provider_id, InstanceState.TERMINATED)


@case
async def pending_instance_can_be_terminated(env: CloudEnv) -> None:
    instance = await env.cloud.create(request(env))
    await env.cloud.terminate(instance.provider_id)

    await wait_for_state(env, instance.provider_id, InstanceState.TERMINATED)


@case
async def terminate_is_idempotent(env: CloudEnv) -> None:
    instance = await env.cloud.create(request(env))
    await env.cloud.terminate(instance.provider_id)
    try:
        await env.cloud.terminate(instance.provider_id)
    except CloudError as error:
        if error.kind != "not-found":
            raise


@case
async def terminating_terminated_instance_is_not_found(env: CloudEnv) -> None:
    instance = await env.cloud.create(request(env))
    await env.cloud.terminate(instance.provider_id)
    await wait_for_state(env, instance.provider_id, InstanceState.TERMINATED)

    assert (await expect_cloud_error(env.cloud.terminate(instance.provider_id))).kind == "not-found"


@case
async def terminating_unknown_instance_is_not_found(env: CloudEnv) -> None:
    instance = await env.cloud.create(request(env))
    error = await expect_cloud_error(env.cloud.terminate(instance.provider_id[:-4] + "0000"))

    assert error.kind == "not-found"


@case
async def terminated_instance_is_not_listed_as_live(env: CloudEnv) -> None:
    kept, instance = [await env.cloud.create(request(env)) for _ in range(2)]
    await env.cloud.terminate(instance.provider_id)

    async def is_only_kept_live() -> bool:
        instances = await env.cloud.list(env.cluster)
        return [
            listed_instance.provider_id
            for listed_instance in instances
            if not listed_instance.state.is_terminating
        ] == [kept.provider_id]

    await eventually(env, is_only_kept_live)


async def _launch_stopped(env: CloudEnv) -> str:
    instance = await env.cloud.create(request(env))
    await wait_for_state(env, instance.provider_id, InstanceState.RUNNING)
    await env.set_power(instance.provider_id, is_on=False)
    await wait_for_state(env, instance.provider_id, InstanceState.STOPPED)
    return instance.provider_id


@case
async def stopped_instance_is_listed_and_can_be_terminated(env: CloudEnv) -> None:
    provider_id = await _launch_stopped(env)

    assert await list_provider_ids(env) == [provider_id]
    await env.cloud.terminate(provider_id)
    await wait_for_state(env, provider_id, InstanceState.TERMINATED)


@case
async def restarted_instance_is_not_reported_stopped(env: CloudEnv) -> None:
    provider_id = await _launch_stopped(env)
    await env.set_power(provider_id, is_on=True)

    assert not (await get_state(env, provider_id)).is_powered_off
    await wait_for_state(env, provider_id, InstanceState.RUNNING)


@case
async def lost_instance_is_reported_terminated(env: CloudEnv) -> None:
    instance = await env.cloud.create(request(env))
    await wait_for_state(env, instance.provider_id, InstanceState.RUNNING)
    await env.kill_instance(instance.provider_id)

    await wait_for_state(env, instance.provider_id, InstanceState.TERMINATED)


# Instance types


@case
async def instance_types_are_well_formed(env: CloudEnv) -> None:
    types = await env.cloud.instance_types()

    assert len({instance_type.name for instance_type in types}) == len(types) > 0
    for instance_type in types:
        assert instance_type.labels[names.INSTANCE_TYPE] == instance_type.name
        assert instance_type.labels[names.ARCH] == instance_type.arch
        assert resources.fits(instance_type.allocatable, instance_type.capacity)
        assert {offering.zone for offering in instance_type.offerings} <= set(env.zones)
        for offering in instance_type.offerings:
            assert offering.capacity_type in {names.SPOT, names.ON_DEMAND}
            assert offering.price_usd_per_h is None or offering.price_usd_per_h > 0


# Discovery

MATCH_ALL = SelectorTerms(family="AL2", subnets={"team": "*"}, security_groups={"team": "*"})


@case
async def discovery_finds_resources_and_is_stable(env: CloudEnv) -> None:
    discovered = await env.cloud.discover(MATCH_ALL)

    assert discovered.subnets
    assert {subnet.zone for subnet in discovered.subnets} <= set(env.zones)
    assert discovered.security_groups
    assert discovered.images
    assert await env.cloud.discover(MATCH_ALL) == discovered


@case
async def selector_without_matches_is_not_an_error(env: CloudEnv) -> None:
    ids = {"aws-ids": "subnet-nonexistent"}
    discovered = await env.cloud.discover(SelectorTerms(subnets=ids, is_launch_template=True))

    assert discovered == Selection()


@case
async def instance_uses_discovered_resources(env: CloudEnv) -> None:
    discovered = await env.cloud.discover(MATCH_ALL)
    node_class = msgspec.structs.replace(env.node_class, selectors=MATCH_ALL)
    launch_request = msgspec.structs.replace(request(env), node_class=node_class)
    instance = await env.cloud.create(launch_request)
    fetched = await env.cloud.get(instance.provider_id)

    assert fetched.image in {resource.id for resource in discovered.images}
    assert fetched.subnet in {
        resource.id for resource in discovered.subnets if resource.zone == instance.zone
    }
    assert sorted(fetched.security_groups) == sorted(
        resource.id for resource in discovered.security_groups
    )
