"""Behaviour specific to the simulated cloud; the port's contract suite covers the rest."""

from collections.abc import Awaitable
from typing import Any

import pytest
from msgspec.structs import replace

from tests.support.builders import V1ALPHA5_KINDS
from tests.support.sim.cluster import Cluster
from tests.support.virtual_time import in_virtual_time
from unmoor.cloud.simulated.provider import SimulatedCloud, instance_name
from unmoor.model import names
from unmoor.model.cloudprovider.types import LaunchRequest
from unmoor.model.cluster import SIMULATED_CLOUD_CONFIG
from unmoor.model.core.meta import JSON, Ref
from unmoor.model.kinds import INSTANCES, KINDS
from unmoor.runtime.middleware import ApiMiddleware
from unmoor.runtime.ports import Api, ApiError, CloudError, PortError, Unreachable
from unmoor.sim import virtual_time
from unmoor.sim.apiserver import ApiServer
from unmoor.sim.apiserver import errors as apiserver_errors
from unmoor.sim.apiserver.client import DirectApi

REQUEST = LaunchRequest(
    token="5f0c-1", cluster="harbour", node_claim="m", labels={"team": "shop"}, tags={"a": "b"}
)


class RejectingApi:
    """An empty API that rejects every write with the same error."""

    def __init__(self, error: PortError) -> None:
        self.error = error

    async def get(self, ref: Ref) -> JSON:
        status = {"details": {"kind": KINDS[ref.kind].plural, "name": ref.name}}
        raise ApiError(404, "NotFound", f"no {ref}", status=status)

    async def create(self, *_: Any, **__: Any) -> JSON:
        raise self.error


class FailingLookupApi(ApiMiddleware):
    """An API whose first Instance reads raise these errors."""

    def __init__(self, api: Api, *errors: ApiError) -> None:
        super().__init__(api)
        self.errors = [*errors]

    async def get(self, ref: Ref) -> JSON:
        if ref.kind == "Instance" and self.errors:
            raise self.errors.pop(0)
        return await super().get(ref)


def not_found(token: str) -> ApiError:
    return apiserver_errors.not_found(INSTANCES, instance_name(token))


async def catch_error(call: Awaitable[Any]) -> PortError:
    with pytest.raises(PortError) as caught:
        await call
    return caught.value


def cloud_failing_with(error: PortError) -> SimulatedCloud:
    api: Any = RejectingApi(error)
    typed_api: Api = api
    return SimulatedCloud(typed_api)


@in_virtual_time
async def test_instance_is_api_object_named_after_token() -> None:
    cluster = Cluster()
    created = await cluster.cloud.create(REQUEST)
    name = instance_name(REQUEST.token)
    stored = cluster.server.get(INSTANCES.ref(name))

    assert created.provider_id == f"sim:///{created.zone}/{name}"
    assert len(name) == len("i-0123456789abcdef0")
    assert stored["spec"]["token"] == REQUEST.token
    assert stored["spec"]["labels"] == {"team": "shop"}
    assert stored["spec"]["tags"] == {"a": "b"}


@in_virtual_time
async def test_unavailable_offerings_are_read_from_config_map() -> None:
    cluster = Cluster()
    first = await cluster.cloud.create(REQUEST)
    ref = SIMULATED_CLOUD_CONFIG
    body = {
        "apiVersion": "v1",
        "kind": "ConfigMap",
        "metadata": {"name": ref.name, "namespace": ref.namespace},
        "data": {"unavailable": f"{first.instance_type} * *  # all of it"},
    }
    await cluster.api.create(ref, body)
    second = await cluster.cloud.create(
        LaunchRequest(token="5f0c-2", cluster="harbour", node_claim="m")
    )

    assert second.instance_type != first.instance_type


@pytest.mark.parametrize(
    ("api_error", "kind"),
    [
        (ApiError(429, "TooManyRequests", "slow down", retry_after_s=7.0), "rate-limited"),
        (ApiError(422, "Invalid", "no such field"), "invalid"),
        (ApiError(403, "Forbidden", "you may not"), "failed"),
        (ApiError(404, "NotFound", "no such kind"), "failed"),
    ],
)
@in_virtual_time
async def test_api_errors_map_to_cloud_errors(api_error: ApiError, kind: str) -> None:
    error = await catch_error(cloud_failing_with(api_error).create(REQUEST))

    assert isinstance(error, CloudError)
    assert error.kind == kind
    assert error.retry_after_s == api_error.retry_after_s


@pytest.mark.parametrize(
    "api_error",
    [
        Unreachable("connection reset"),
        ApiError(500, "InternalError", ""),
        ApiError(504, "Timeout", ""),
    ],
)
@in_virtual_time
async def test_server_error_makes_launch_outcome_unknown(api_error: PortError) -> None:
    error = await catch_error(cloud_failing_with(api_error).create(REQUEST))

    assert isinstance(error, Unreachable)


@pytest.mark.parametrize("code", [403, 404, 500])
@in_virtual_time
async def test_failed_lookup_makes_launch_outcome_unknown(code: int) -> None:
    """A definite failure would cause a new token, and a second instance."""
    cluster = Cluster()
    await cluster.cloud.create(REQUEST)
    api_error = ApiError(code, "", "no")
    on_lookup = SimulatedCloud(FailingLookupApi(cluster.api, api_error))
    after_create = SimulatedCloud(
        FailingLookupApi(cluster.api, not_found(REQUEST.token), api_error)
    )

    assert isinstance(await catch_error(on_lookup.create(REQUEST)), Unreachable)
    assert isinstance(await catch_error(after_create.create(REQUEST)), Unreachable)


@in_virtual_time
async def test_unserved_kind_is_not_reported_as_instance_not_found() -> None:
    clock = virtual_time.VirtualClock()
    served = [resource for resource in V1ALPHA5_KINDS.values() if resource is not INSTANCES]
    cloud = SimulatedCloud(DirectApi(ApiServer(clock=clock.wall, resources=served)))
    error = await catch_error(cloud.get("sim:///us-east-1a/i-0123456789abcdef0"))

    assert isinstance(error, CloudError)
    assert error.kind == "failed"


@pytest.mark.parametrize(
    ("spreads", "capacity_type", "zones"),
    [(False, "on-demand", "a"), (True, "on-demand", "abc"), (True, "spot", "a")],
)
@in_virtual_time
async def test_launches_spread_only_over_equally_cheap_zones(spreads, capacity_type, zones):
    cloud = Cluster().cloud
    cloud.spreads_zones = spreads
    wanted = {names.CAPACITY_TYPE: capacity_type, names.INSTANCE_TYPE: "m5.large"}
    request = replace(REQUEST, requirements=tuple((k, "In", (v,)) for k, v in wanted.items()))

    launched = [await cloud.create(replace(request, token=str(n))) for n in range(12)]

    assert {instance.zone[-1] for instance in launched} == set(zones)
