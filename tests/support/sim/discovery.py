"""Shared setup for the http discovery tests."""

from typing import Any

from tests.support.sim.http_client import HttpClient


async def legacy_discovery(client: HttpClient) -> dict[tuple[str, str], dict[str, Any]]:
    """Return all resources from legacy discovery."""
    discovered = {}
    groups = (await client.get("/apis")).body["groups"]
    versions = [("", "/api/v1")]
    versions += [
        (group["name"], f"/apis/{entry['groupVersion']}")
        for group in groups
        for entry in group["versions"]
    ]
    for group, path in versions:
        for entry in (await client.get(path)).body["resources"]:
            discovered[group, entry["name"]] = entry
    return discovered
