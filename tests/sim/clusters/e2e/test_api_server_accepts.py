"""A real API server with its default admission plugins accepts every generated object."""

import asyncio
import functools
from collections.abc import AsyncIterator, Iterator
from http import HTTPStatus

import pytest

from tests.support.controlplane import Component, ControlPlane
from tests.support.e2e.raw_client import RawClient, RequestError
from tests.support.real_time import eventually
from tests.support.sim.generated_clusters import generate, without_server_fields
from unmoor.model.core.meta import JSON
from unmoor.model.crds import definitions
from unmoor.sim.apiserver.passive_kinds import SERVED_KINDS
from unmoor.sim.clusters.profile import ClusterFeature, ClusterProfile, hard_profile

PREREQUISITE_KINDS = ("Namespace", "PriorityClass", "RuntimeClass")
"""Admission of other objects needs these; the rest are created as dry runs."""
NO_ACCOUNTS = ["--disable-admission-plugins=ServiceAccount"]
PROFILES = (
    *(hard_profile(seed) for seed in range(12)),
    *(hard_profile(3, feature) for feature in ClusterFeature),
    ClusterProfile(nodes=20),
)


@pytest.fixture(scope="module")
def plane(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ControlPlane]:
    directory = tmp_path_factory.mktemp("plane")
    extra: dict[Component, list[str]] = {"kube-apiserver": NO_ACCOUNTS}
    with ControlPlane(directory=directory, components=(), extra_args=extra) as started:
        started.create(*definitions.all_crds())
        for crd in definitions.all_crds():
            name = crd["metadata"]["name"]
            eventually("the CRD is served", functools.partial(is_served, started, name))
        yield started


def is_served(plane: ControlPlane, name: str) -> bool:
    conditions = plane.get("crd", name).get("status", {}).get("conditions", [])
    return {condition["type"]: condition["status"] for condition in conditions}.get(
        "Established"
    ) == "True"


@pytest.fixture
async def rest(plane: ControlPlane) -> AsyncIterator[RawClient]:
    async with RawClient(plane) as client:
        yield client


async def rejection(rest: RawClient, body: JSON) -> str:
    """Return the server's error for an object, or "" if it is accepted."""
    resource = SERVED_KINDS[body["kind"]]
    path = resource.path(body["metadata"].get("namespace", ""))
    query = "" if body["kind"] in PREREQUISITE_KINDS else "&dryRun=All"
    try:
        await rest.post(f"{path}?fieldValidation=Strict{query}", without_server_fields(body))
    except RequestError as error:
        if error.status != HTTPStatus.CONFLICT:
            return f"{body['kind']} {body['metadata']['name']}: {error}"
    return ""


async def test_every_object_is_accepted(rest: RawClient) -> None:
    bodies = [body for profile in PROFILES for _, body in generate(profile)]
    for is_first in (True, False):
        batch = [body for body in bodies if (body["kind"] in PREREQUISITE_KINDS) == is_first]
        errors = await asyncio.gather(*(rejection(rest, body) for body in batch))
        assert [error for error in errors if error] == []
    assert len(bodies) > 3000

    pod = next(body for body in bodies if body["kind"] == "Pod")
    misspelt = {**pod, "spec": {**pod["spec"], "nodename": "a"}}
    assert "nodename" in await rejection(rest, misspelt)
