"""Reads a cluster from its API server, with list requests only.

Must not: write, watch, or ask for Secrets or for any ConfigMap but the settings.
"""

from __future__ import annotations

from http import HTTPStatus
from typing import Any

import msgspec
from msgspec.structs import replace

from unmoor.app.cli.command import Failure
from unmoor.app.survey import v1
from unmoor.app.survey.inventory import READ, Inventory, TypeMeta, Where
from unmoor.model import names
from unmoor.model.kinds import Resource
from unmoor.runtime.ports import Api, ApiError, Clock, Query, Unreachable

PAGE_OBJECTS = 500
RETRIES = 3
"""Of a page after throttling, a server error or no answer; of a list after it has expired."""
PAUSE_MAX_S = 10.0
ROLE = "deploy/rbac-reader.yaml"
_TRANSIENT = {410, 429, 500, 502, 503, 504}


async def read(api: Api, clock: Clock, into: Inventory, page_objects: int = PAGE_OBJECTS) -> None:
    """List every kind; those that the server refuses are noted in ``into.refused``.

    Raises Failure when the credentials are rejected or nodes cannot be listed, and Unreachable.
    """
    for kind, resource in READ.items():
        try:
            version, items = await _in_any_version(api, clock, resource, into, page_objects)
        except ApiError as error:
            is_forbidden = error.code == HTTPStatus.FORBIDDEN
            why = f"forbidden; grant {ROLE}" if is_forbidden else f"HTTP {error.code}"
            if error.code == HTTPStatus.UNAUTHORIZED:
                why = "the credentials are rejected; check the user in the kubeconfig"
            if error.code == HTTPStatus.UNAUTHORIZED or kind == "Node":
                raise Failure(f"cannot list {resource.plural} ({error.message}): {why}") from None
            into.refused[kind] = why
            continue
        into.listed.add(kind)
        for index, item in enumerate(items):
            where = Where(into.source, f"{resource.plural}[{index}]")
            into.add(item, where, TypeMeta(version, kind))
    into.taken_at = clock.now().wall


async def _in_any_version(
    api: Api, clock: Clock, resource: Resource[Any], into: Inventory, limit: int
) -> tuple[str, list[msgspec.Raw]]:
    """A custom kind that is not installed has no objects."""
    for version in v1.VERSIONS if resource in v1.RESOURCES else (resource.version,):
        served = replace(resource, version=version)
        try:
            return served.api_version, await _listed(api, clock, served, into, limit)
        except ApiError as error:
            if error.code != HTTPStatus.NOT_FOUND or resource.is_built_in:
                raise
    return resource.api_version, []


async def _listed(
    api: Api, clock: Clock, resource: Resource[Any], into: Inventory, limit: int
) -> list[msgspec.Raw]:
    namespace, name = into.settings_key
    query = {
        "ConfigMap": Query(namespace=namespace, fields=f"metadata.name={name}"),
        "Lease": Query(namespace=names.NODE_LEASES),
    }.get(resource.kind, Query())
    undecoded = replace(resource, type=msgspec.Raw)
    items: list[msgspec.Raw] = []
    after, failures, restarts = "", 0, 0
    while True:
        into.progress(f"listing {resource.plural}: {len(items):,}")
        try:
            page = await api.list(undecoded, query, limit=limit, after=after)
        except Unreachable:
            failures += 1
            if failures > RETRIES or not (into.listed or items):  # never answered: fail at once
                raise
            await clock.sleep(1.0)
            continue
        except ApiError as error:
            failures += 1
            if error.code == HTTPStatus.GONE:
                items, after, restarts = [], "", restarts + 1
            if error.code not in _TRANSIENT or max(failures, restarts) > RETRIES:
                raise
            await clock.sleep(min(error.retry_after_s or 1.0, PAUSE_MAX_S))
            continue
        items += page.items
        failures = 0
        if not (after := page.next):
            return items
