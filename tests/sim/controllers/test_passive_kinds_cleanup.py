"""Kinds that are only stored are still garbage collected with owners and namespaces."""

from datetime import UTC, datetime
from typing import Any

import pytest

from tests.support.builders import V1ALPHA5_KINDS
from unmoor.cloud.simulated.provider import SimulatedCloud
from unmoor.model.core.meta import JSON
from unmoor.model.kinds import KINDS, NAMESPACES, OPTIONAL_KINDS, STORAGE_CLASSES
from unmoor.runtime.operator import WATCHED_KINDS
from unmoor.runtime.ports import ApiError
from unmoor.sim import virtual_time
from unmoor.sim.apiserver import LENIENT, LENIENT_ALL_KINDS, ApiServer
from unmoor.sim.apiserver.passive_kinds import PASSIVE_KINDS, SERVED_KINDS
from unmoor.sim.environment import Environment

OWNER = STORAGE_CLASSES.ref("owner")
NAMED: JSON = {"metadata": {"name": "a"}}
NOW = datetime(2026, 1, 1, tzinfo=UTC)
SETTLED_S = 30.0


def run_in_environment(scenario: Any) -> None:
    async def main() -> None:
        async with Environment(
            1, cloud=SimulatedCloud, types={}, features=LENIENT_ALL_KINDS
        ) as env:
            await scenario(env)

    virtual_time.run(main())


@pytest.mark.parametrize("kind", PASSIVE_KINDS)
def test_deleted_with_their_owner(kind: str) -> None:
    ref = PASSIVE_KINDS[kind].ref("a", "default" if PASSIVE_KINDS[kind].is_namespaced else "")

    async def scenario(env: Environment) -> None:
        owner = await env.api.create(OWNER, {"metadata": {"name": "owner"}, "provisioner": "a.b"})
        reference = {
            "apiVersion": STORAGE_CLASSES.api_version,
            "kind": OWNER.kind,
            "name": OWNER.name,
            "uid": owner["metadata"]["uid"],
        }
        meta = {"name": "a", "ownerReferences": [reference]}
        await env.api.create(ref, {"metadata": meta})
        await env.clock.sleep(SETTLED_S)
        assert env.server.has(ref)
        await env.api.delete(OWNER)
        await env.clock.sleep(SETTLED_S)
        assert not env.server.has(ref)

    run_in_environment(scenario)


def test_deleted_with_their_namespace() -> None:
    namespaced = [resource for resource in PASSIVE_KINDS.values() if resource.is_namespaced]

    async def scenario(env: Environment) -> None:
        await env.api.create(NAMESPACES.ref("shop"), {"metadata": {"name": "shop"}})
        for resource in namespaced:
            await env.api.create(resource.ref("a", "shop"), NAMED)
        await env.api.delete(NAMESPACES.ref("shop"))
        await env.clock.sleep(SETTLED_S)
        assert not env.server.has(NAMESPACES.ref("shop"))
        assert [
            resource.kind for resource in namespaced if env.server.has(resource.ref("a", "shop"))
        ] == []

    run_in_environment(scenario)


def test_not_served_by_default_and_never_watched_by_unmoor() -> None:
    server = ApiServer(lambda: NOW, features=LENIENT)

    with pytest.raises(ApiError):
        server.has(PASSIVE_KINDS["Secret"].ref("a", "default"))
    assert PASSIVE_KINDS.keys() & KINDS.keys() == {"Service", "NetworkPolicy"}  # For surges.
    assert SERVED_KINDS.keys() == PASSIVE_KINDS.keys() | (V1ALPHA5_KINDS.keys() - OPTIONAL_KINDS)
    assert not {resource.kind for resource in WATCHED_KINDS} & PASSIVE_KINDS.keys()
