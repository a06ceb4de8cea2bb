"""Discovery and OpenAPI."""

from typing import Any

import pytest

from tests.support.builders import V1ALPHA5_KINDS
from tests.support.sim.discovery import legacy_discovery
from tests.support.sim.http_client import AGGREGATED, HttpClient
from unmoor.model.kinds import OPTIONAL_KINDS


async def aggregated_discovery(client: HttpClient) -> dict[tuple[str, str], dict[str, Any]]:
    """Return all resources from aggregated discovery, keyed as in legacy discovery."""
    discovered = {}
    for path in ("/api", "/apis"):
        response = await client.get(path, f"{AGGREGATED},application/json")
        assert response.headers["Content-Type"] == AGGREGATED
        for group, entry in resources(response.body):
            discovered[group, entry["resource"]] = entry
            for subresource in entry.get("subresources", ()):
                discovered[group, f"{entry['resource']}/{subresource['subresource']}"] = subresource
    return discovered


def resources(listing: Any) -> list[tuple[str, Any]]:
    return [
        (group["metadata"].get("name", ""), entry)
        for group in listing["items"]
        for version in group["versions"]
        for entry in version["resources"]
    ]


async def test_legacy_and_aggregated_discovery_agree(client: HttpClient) -> None:
    legacy, merged = await legacy_discovery(client), await aggregated_discovery(client)

    assert legacy.keys() == merged.keys()
    for key, resource in legacy.items():
        assert resource["kind"] == merged[key]["responseKind"]["kind"]
        assert resource["verbs"] == merged[key]["verbs"]
        assert resource.get("shortNames") == merged[key].get("shortNames")
        assert resource.get("categories") == merged[key].get("categories")


@pytest.mark.parametrize("kind", sorted(V1ALPHA5_KINDS.keys() - OPTIONAL_KINDS))
async def test_every_kind_is_discoverable(client: HttpClient, kind: str) -> None:
    resource = V1ALPHA5_KINDS[kind]
    entry = (await legacy_discovery(client))[resource.group, resource.plural]

    assert entry["kind"] == resource.kind
    assert entry["namespaced"] == resource.is_namespaced
    assert {"get", "list", "watch"} <= set(entry["verbs"])
    assert (await client.get(resource.path())).code == 200


async def test_subresources(client: HttpClient) -> None:
    discovered = await legacy_discovery(client)

    eviction = discovered["", "pods/eviction"]
    assert (eviction["group"], eviction["version"], eviction["kind"]) == (
        "policy",
        "v1",
        "Eviction",
    )
    assert discovered["apps", "deployments/scale"]["kind"] == "Scale"
    assert ("apps", "daemonsets/scale") not in discovered
    assert discovered["karpenter.sh", "machines/status"]["verbs"] == ["get", "patch", "update"]
    assert discovered["", "namespaces/finalize"]["verbs"] == ["update"]


async def test_events_are_served_in_both_groups(client: HttpClient) -> None:
    discovered = await legacy_discovery(client)

    assert (
        discovered["", "events"]["kind"] == discovered["events.k8s.io", "events"]["kind"] == "Event"
    )


async def test_v2beta1_aggregated_and_legacy_documents(client: HttpClient) -> None:
    old = AGGREGATED.replace("v=v2", "v=v2beta1")

    assert (await client.get("/apis", old)).body["apiVersion"] == "apidiscovery.k8s.io/v2beta1"
    assert (await client.get("/apis")).body["kind"] == "APIGroupList"
    assert (await client.get("/api")).body["versions"] == ["v1"]
    assert (await client.get("/apis/apps")).body["preferredVersion"]["version"] == "v1"


async def test_openapi_references_resolve(client: HttpClient) -> None:
    index = (await client.get("/openapi/v3")).body["paths"]
    assert {"api/v1", "apis/apps/v1", "apis/karpenter.sh/v1alpha5"} <= index.keys()
    for name, location in index.items():
        document = (await client.get(location["serverRelativeURL"])).body
        schemas = document["components"]["schemas"]
        missing = references(document) - schemas.keys()
        assert missing == set(), name
        for path, methods in document["paths"].items():
            assert methods, path


async def test_openapi_advertises_field_validation(client: HttpClient) -> None:
    document = (await client.get("/openapi/v3/apis/karpenter.sh/v1alpha5")).body
    patch = document["paths"]["/apis/karpenter.sh/v1alpha5/machines/{name}"]["patch"]

    assert "fieldValidation" in {entry["name"] for entry in patch["parameters"]}
    assert patch["x-kubernetes-group-version-kind"]["kind"] == "Machine"


def references(value: Any) -> set[str]:
    if isinstance(value, list):
        return set().union(*map(references, value))
    if not isinstance(value, dict):
        return set()
    refs = set().union(*map(references, value.values()))
    if isinstance(value.get("$ref"), str):
        refs.add(value["$ref"].removeprefix("#/components/schemas/"))
    return refs


async def test_all_paths_are_listed_at_the_root(client: HttpClient) -> None:
    paths = (await client.get("/")).body["paths"]

    for path in paths:
        assert (await client.get(path)).code == 200, path
