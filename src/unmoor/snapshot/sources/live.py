"""Reads a cluster from its API server, with list requests only.

It never requests Secrets, or a ConfigMap with another name than the settings or the daily record.
"""

from collections.abc import Iterable
from contextlib import suppress
from datetime import datetime
from http import HTTPStatus
from typing import Any

import msgspec
from msgspec.structs import replace

from unmoor.analysis.status.setup import list_leaders
from unmoor.errors import ClusterForbidden, Failure
from unmoor.model import karpenter_v1, names, usage_record
from unmoor.model.core.meta import JSON
from unmoor.model.installation import Leader, choose_namespace
from unmoor.model.kinds import (
    CONFIG_MAPS,
    EVENTS,
    LEASES,
    OPTIONAL_KINDS,
    REPORT_KINDS,
    Resource,
    list_versions,
)
from unmoor.policy.modes import karpenter_lease
from unmoor.runtime.ports import Api, ApiError, Clock, Query, Unreachable
from unmoor.snapshot.types import (
    FORBIDDEN,
    INPUT_KINDS,
    RBAC_REMEDY,
    InputLocation,
    Inventory,
    TypeMeta,
)

PAGE_SIZE = 500
MAX_EVENT_PAGES = 20
MAX_RETRIES = 3
"""The retry limit per page for transient errors, and per list for an expired continue token."""
MAX_RETRY_DELAY_S = 10.0
_TRANSIENT_CODES = {410, 429, 500, 502, 503, 504}


async def read_cluster(
    api: Api, clock: Clock, inventory: Inventory, page_size: int = PAGE_SIZE
) -> None:
    """List every kind, recording failures in ``inventory.list_errors``.

    Raises Failure if the credentials are rejected or nodes cannot be listed. Connection errors
    propagate.
    """
    for kind, resource in INPUT_KINDS.items():
        try:
            version, items = await _list_any_version(api, clock, resource, inventory, page_size)
        except ApiError as error:
            is_forbidden = error.code == HTTPStatus.FORBIDDEN
            reason = FORBIDDEN if is_forbidden else f"HTTP {error.code}"
            if error.code == HTTPStatus.UNAUTHORIZED:
                reason = "the credentials were rejected; check the user in the kubeconfig"
            if error.code == HTTPStatus.UNAUTHORIZED or kind == "Node":
                failure = ClusterForbidden if is_forbidden else Failure
                raise failure(
                    f"cannot list {resource.plural} ({error.message}): {reason}"
                ) from None
            inventory.list_errors[kind] = reason
            continue
        inventory.listed.add(kind)
        for index, item in enumerate(items):
            location = InputLocation(inventory.source, f"{resource.plural}[{index}]")
            inventory.add(item, location, TypeMeta(version, kind))
    for name in (inventory.settings_key[1], usage_record.CONFIG_MAP_NAME):
        await _read_other_namespaces(api, inventory, name)
    await _read_record(api, inventory)
    # A Lease expires within seconds, so it is read last.
    await _read_leaders(api, inventory)
    inventory.taken_at = clock.now().wall
    await _follow_controller(api, inventory, inventory.taken_at)


async def _follow_controller(api: Api, inventory: Inventory, now: datetime) -> None:
    """Use the settings and the record of the running controller's namespace."""
    leaders, (requested, name) = list_leaders(inventory.installation, now), inventory.settings_key
    namespace = choose_namespace(requested, [leader.namespace for leader in leaders[:1]])
    if namespace == requested:
        return
    with suppress(ApiError, Unreachable):  # The reports then say that their settings are wrong.
        query = Query(namespace=namespace, fields=f"metadata.name={name}")
        page = await api.list(CONFIG_MAPS.raw(), query, limit=PAGE_SIZE)
        inventory.settings_key, inventory.record_problem = (namespace, name), ""
        known = inventory.objects[CONFIG_MAPS.kind]
        _add_config_maps(inventory, () if inventory.settings_key in known else page.items)
        if (namespace, usage_record.CONFIG_MAP_NAME) not in known:
            await _read_record(api, inventory)


async def read_warnings(api: Api, inventory: Inventory) -> None:
    """Add the warning events. They only explain symptoms, so the input is complete without them.

    Scheduling failures are listed separately, so that they cannot use up the limit on pages.
    """
    with suppress(ApiError, Unreachable):
        for operator in ("!=", "="):
            query, token = Query(fields=f"type=Warning,reason{operator}FailedScheduling"), ""
            for _ in range(MAX_EVENT_PAGES):
                page = await api.list(EVENTS, query, limit=PAGE_SIZE, continue_token=token)
                inventory.events += page.items
                if not (token := page.next):
                    break


async def _read_leaders(api: Api, inventory: Inventory) -> None:
    """Add the Leases of the controllers. No plan needs them, so the input is complete without."""
    leaders = list[Leader]()
    try:
        for name in (karpenter_lease.LEASE_NAME, *reversed(names.OWN_LEASES)):
            page = await api.list(LEASES, Query(fields=f"metadata.name={name}"), limit=PAGE_SIZE)
            leaders += map(Leader.from_lease, page.items)
    except (ApiError, Unreachable) as error:
        is_forbidden = isinstance(error, ApiError) and error.code == HTTPStatus.FORBIDDEN
        problem = FORBIDDEN if is_forbidden else "the request failed"
        inventory.installation = replace(inventory.installation, lease_problem=problem)
    else:
        inventory.installation = replace(inventory.installation, leaders=tuple(leaders))


async def _read_other_namespaces(api: Api, inventory: Inventory, name: str) -> None:
    """Add the ConfigMaps of that name in other namespaces, if the user may list them."""
    namespace = inventory.settings_key[0]
    with suppress(ApiError, Unreachable):
        page = await api.list(
            CONFIG_MAPS.raw(), Query(fields=f"metadata.name={name}"), limit=PAGE_SIZE
        )
        _add_config_maps(
            inventory, (i for i in page.items if i["metadata"]["namespace"] != namespace)
        )


async def _read_record(api: Api, inventory: Inventory) -> None:
    """Add the daily record. No decision needs it, so the input is complete without it."""
    query = Query(
        namespace=inventory.settings_key[0], fields=f"metadata.name={usage_record.CONFIG_MAP_NAME}"
    )
    try:
        _add_config_maps(
            inventory, (await api.list(CONFIG_MAPS.raw(), query, limit=PAGE_SIZE)).items
        )
    except (ApiError, Unreachable) as error:
        inventory.record_problem = (
            f"configmap {query.namespace}/{usage_record.CONFIG_MAP_NAME} cannot be listed "
            f"({error}); {RBAC_REMEDY}"
        )


def _add_config_maps(inventory: Inventory, items: Iterable[JSON]) -> None:
    location = InputLocation(inventory.source)
    for item in items:
        raw = msgspec.Raw(msgspec.json.encode(item))
        inventory.add(raw, location, TypeMeta(CONFIG_MAPS.api_version, CONFIG_MAPS.kind))


async def _list_any_version(
    api: Api, clock: Clock, resource: Resource[Any], inventory: Inventory, limit: int
) -> tuple[str, list[msgspec.Raw]]:
    """List a kind in the first API version that is served; return that version and the items.

    A custom or optional kind that is not served has no items.
    """
    versions = list_versions(resource)
    if resource in karpenter_v1.RESOURCES:
        versions = [replace(resource, version=version) for version in karpenter_v1.VERSIONS]
    is_required = resource.is_built_in and resource.kind not in {*OPTIONAL_KINDS, *REPORT_KINDS}
    for served in versions:
        try:
            return served.api_version, await _list_all(api, clock, served, inventory, limit)
        except ApiError as error:
            if error.code != HTTPStatus.NOT_FOUND or is_required:
                raise
    unserved = (*inventory.installation.unserved_kinds, resource.kind)
    inventory.installation = replace(inventory.installation, unserved_kinds=unserved)
    return resource.api_version, []


async def _list_all(
    api: Api, clock: Clock, resource: Resource[Any], inventory: Inventory, limit: int
) -> list[msgspec.Raw]:
    namespace, name = inventory.settings_key
    query = {
        "ConfigMap": Query(namespace=namespace, fields=f"metadata.name={name}"),
        "Lease": Query(namespace=names.NODE_LEASES),
    }.get(resource.kind, Query())
    undecoded = replace(resource, type=msgspec.Raw)
    items: list[msgspec.Raw] = []
    continue_token, failures, restarts = "", 0, 0
    while True:
        inventory.progress(f"listing {resource.plural}: {len(items):,}")
        try:
            page = await api.list(undecoded, query, limit=limit, continue_token=continue_token)
        except Unreachable:
            failures += 1
            # A server that never answered is not retried.
            if failures > MAX_RETRIES or not (inventory.listed or items):
                raise
            await clock.sleep(1.0)
            continue
        except ApiError as error:
            failures += 1
            if error.code == HTTPStatus.GONE:
                items, continue_token, restarts = [], "", restarts + 1
            if error.code not in _TRANSIENT_CODES or max(failures, restarts) > MAX_RETRIES:
                raise
            await clock.sleep(min(error.retry_after_s or 1.0, MAX_RETRY_DELAY_S))
            continue
        items += page.items
        failures = 0
        if not (continue_token := page.next):
            return items
