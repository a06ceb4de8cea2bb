"""Harness for the cloud provider contract.

Each case gets a ``CloudEnv``: a cloud, a clock and hooks for provider-side events such as capacity
shortages. Cases never check which provider they run on. A new provider adds one factory to
``test_cloud_port.py``.
"""

import itertools
from collections.abc import Awaitable, Callable
from typing import Protocol

import pytest

from unmoor.model import names, resources
from unmoor.model.cloudprovider.types import CloudInstance, InstanceState, LaunchRequest
from unmoor.model.karpenter.launch_config import LaunchConfig
from unmoor.runtime.ports import Clock, Cloud, CloudError

TIMEOUT_S = 60.0
POLL_INTERVAL_S = 0.1

Requirement = tuple[str, str, tuple[str, ...]]
SMALL: resources.Resources = {"cpu": 500, "memory": 2**28, "pods": 4}
ON_DEMAND: Requirement = (names.CAPACITY_TYPE, "In", (names.ON_DEMAND,))


class CloudEnv(Protocol):
    """The environment of one case, with its own ``cluster`` name."""

    cloud: Cloud
    clock: Clock
    cluster: str
    zones: tuple[str, ...]
    node_class: LaunchConfig

    async def make_unavailable(self, instance_type: str, zone: str, capacity_type: str) -> None:
        """Make matching offerings unavailable; ``*`` matches any value."""
        ...

    async def restore_capacity(self) -> None:
        """Make all offerings available again."""
        ...

    async def set_power(self, provider_id: str, *, is_on: bool) -> None:
        """Stop or start an instance."""
        ...

    async def kill_instance(self, provider_id: str) -> None:
        """Terminate an instance without notice."""
        ...


Case = Callable[[CloudEnv], Awaitable[None]]
CASES: dict[str, Case] = {}
_tokens = itertools.count()


def case(function: Case) -> Case:
    """Register a case under its function name."""
    CASES[function.__name__] = function
    return function


def request(
    env: CloudEnv,
    *requirements: Requirement,
    token: str = "",
    requests: resources.Resources = SMALL,
    cluster: str = "",
) -> LaunchRequest:
    return LaunchRequest(
        token=token or f"{env.cluster}-{next(_tokens)}",
        cluster=cluster or env.cluster,
        node_claim="worker-1",
        requirements=requirements,
        requests=requests,
        labels={"team": "shop"},
        tags={"paid-by": "shop"},
        node_class=env.node_class,
    )


async def expect_cloud_error(call: Awaitable[object]) -> CloudError:
    with pytest.raises(CloudError) as caught:
        await call
    return caught.value


async def eventually(env: CloudEnv, probe: Callable[[], Awaitable[bool]]) -> None:
    deadline = env.clock.now().mono + TIMEOUT_S
    while not await probe():
        assert env.clock.now().mono < deadline, "the condition was not met in time"
        await env.clock.sleep(POLL_INTERVAL_S)


async def get_state(env: CloudEnv, provider_id: str) -> InstanceState:
    """Return the instance's state, treating not-found as TERMINATED."""
    try:
        return (await env.cloud.get(provider_id)).state
    except CloudError as error:
        if error.kind != "not-found":
            raise
        return InstanceState.TERMINATED


async def wait_for_state(env: CloudEnv, provider_id: str, state: InstanceState) -> None:
    async def has_state() -> bool:
        return await get_state(env, provider_id) is state

    await eventually(env, has_state)


async def list_provider_ids(env: CloudEnv) -> list[str]:
    return [instance.provider_id for instance in await env.cloud.list(env.cluster)]


def identity(instance: CloudInstance) -> tuple[str, ...]:
    return (
        instance.provider_id,
        instance.instance_type,
        instance.zone,
        instance.capacity_type,
        instance.cluster,
        instance.token,
    )
