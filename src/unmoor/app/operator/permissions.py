"""Asks the API server whether the controller may make the writes of its mode.

A failing watch reveals a missing read permission at once. A write may first be needed days later,
in the middle of a command, and a standby makes none.
"""

import asyncio
from typing import Any, NamedTuple

import msgspec
import structlog

from unmoor.kube.client import KubeApi
from unmoor.kube.request import ApiRequest
from unmoor.model import kinds, names
from unmoor.model.kinds import Resource
from unmoor.runtime.operator import OperatorOptions
from unmoor.runtime.ports import Clock, PortError

REVIEW_INTERVAL_S = 300.0
RETRY_S = 5.0
"""The interval while a permission is missing."""
_REVIEW_PATH = "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews"
_MAX_REVIEW_BYTES = 2**16

log = structlog.get_logger()


class Permission(NamedTuple):
    """One permission. An empty ``namespace`` means all namespaces."""

    verb: str
    resource: Resource[Any]
    subresource: str = ""
    namespace: str = ""

    def __str__(self) -> str:
        path = "/".join(filter(None, (self.resource.plural, self.subresource)))
        return f"{self.verb} {path}" + (f" in {self.namespace}" if self.namespace else "")


class _ReviewStatus(msgspec.Struct):
    allowed: bool


class _Review(msgspec.Struct):
    status: _ReviewStatus


def list_writes(options: OperatorOptions) -> list[Permission]:
    """Return the writes that the chart grants in this mode.

    Leader election reports its own Lease, and only some API servers check ``finalizers``.
    """
    pools, claims, classes = (
        kinds.served_as(resource.kind, options.api)
        for resource in (kinds.PROVISIONERS, kinds.MACHINES, kinds.NODE_TEMPLATES)
    )
    writes = [Permission(verb, kinds.EVENTS) for verb in ("create", "patch")]
    if options.is_rescue_only or options.is_webhook_only:
        evictions = [Permission("create", kinds.PODS, "eviction")] if options.has_webhook else []
        changes = [Permission("patch", kinds.NODES), *evictions]
        return writes if options.is_observing else [*writes, *changes]
    writes += [Permission(verb, kinds.DISRUPTIONS) for verb in ("create", "delete")]
    writes.append(Permission("patch", kinds.DISRUPTIONS, "status"))
    if options.is_observing:
        return writes
    writes += [Permission("patch", kinds.NODES), Permission("create", kinds.PODS, "eviction")]
    writes.append(Permission("patch", kinds.DISRUPTIONS))
    writes += [Permission(verb, claims) for verb in ("create", "patch", "delete")]
    if options.is_beside:
        return writes
    writes += [Permission("delete", resource) for resource in (kinds.NODES, kinds.PODS)]
    writes += [Permission("patch", resource) for resource in (pools, classes)]
    writes += [Permission("patch", resource, "status") for resource in (pools, claims, classes)]
    return [*writes, Permission("delete", kinds.LEASES, namespace=names.NODE_LEASES)]


class WritePermissions:
    """Tracks the missing permissions. It does not stop the controller from using the others."""

    def __init__(self, api: KubeApi, clock: Clock, writes: list[Permission]) -> None:
        self._api, self._clock, self._writes = api, clock, writes
        self._missing: list[Permission] = []

    @property
    def problem(self) -> str:
        """The missing permissions, or ""."""
        return f"forbidden to {', '.join(map(str, self._missing))}" if self._missing else ""

    async def review(self) -> None:
        """Check the missing permissions, or all if none is missing. Log those that are new."""
        writes, before = self._missing or self._writes, self._missing
        denials = await asyncio.gather(*map(self._is_denied, writes))
        self._missing = [write for write, denied in zip(writes, denials, strict=True) if denied]
        if self._missing and not before:
            remedy = "upgrade the Helm release, or apply deploy/rbac.yaml"
            log.error("write permissions are missing", problem=self.problem, remedy=remedy)
        elif before and not self._missing:
            log.info("write permissions are granted")

    async def run(self) -> None:
        """Repeat the review until cancelled."""
        while True:
            await self._clock.sleep(RETRY_S if self._missing else REVIEW_INTERVAL_S)
            await self.review()

    async def _is_denied(self, write: Permission) -> bool:
        """Ask the API server. If it does not answer, keep the previous result."""
        allowed = await review_access(self._api, write)
        return write in self._missing if allowed is None else not allowed


async def review_access(api: KubeApi, permission: Permission) -> bool | None:
    """Return whether the permission is granted, or None if the API server does not answer."""
    attributes = {
        "verb": permission.verb,
        "group": permission.resource.group,
        "resource": permission.resource.plural,
        "subresource": permission.subresource,
        "namespace": permission.namespace,
    }
    body = msgspec.json.encode({"spec": {"resourceAttributes": attributes}})
    try:
        response = await api.send(
            ApiRequest(method="POST", path=_REVIEW_PATH, body=body), _MAX_REVIEW_BYTES
        )
        return msgspec.json.decode(response, type=_Review).status.allowed
    except PortError, msgspec.MsgspecError:
        return None
