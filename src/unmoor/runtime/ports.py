"""The ports, which are the interfaces to external systems, and the errors that they may raise.

The API and cloud ports each have a contract test suite that runs against every implementation.
Ports raise only the errors defined here. The interpreter handles the errors that effects cause; the
informer, leader elector and recorder handle their own.
"""

from collections.abc import AsyncIterator, Callable, Mapping
from datetime import datetime
from http import HTTPStatus
from typing import Any, Literal, Protocol, runtime_checkable

import msgspec

from unmoor.model.cloudprovider.interruption import Interruption
from unmoor.model.cloudprovider.types import (
    CloudInstance,
    InstanceType,
    LaunchRequest,
    OfferingName,
)
from unmoor.model.core.meta import JSON, Ref
from unmoor.model.fencing import FencingTarget, PowerState
from unmoor.model.karpenter.discovery import Selection, SelectorTerms
from unmoor.model.kinds import ADDRESSABLE_KINDS, Resource
from unmoor.model.moment import Moment
from unmoor.steps.effects import Publish


class PortError(Exception):
    """Base class for failures of an external system. Never raised directly."""


class ApiError(PortError):
    """The API server returned a failure Status.

    ``code`` is the HTTP code. ``reason`` is the Status reason ("Conflict", "NotFound",
    "AlreadyExists", "Invalid", "TooManyRequests", "Expired", ...). ``status`` is the whole Status
    object. ``retry_after_s`` is the Retry-After header, or None if there is none.
    """

    def __init__(
        self,
        code: int,
        reason: str,
        message: str,
        *,
        retry_after_s: float | None = None,
        status: JSON | None = None,
    ) -> None:
        super().__init__(f"{code} {reason}: {message}")
        self.code = code
        self.reason = reason
        self.message = message
        self.retry_after_s = retry_after_s
        self.status = status or {}

    @property
    def is_namespace_missing(self) -> bool:
        details = self.status.get("details")
        kind = details.get("kind") if isinstance(details, dict) else None
        return self.code == HTTPStatus.NOT_FOUND and kind == "namespaces"

    def is_not_found(self, ref: Ref) -> bool:
        """Return whether the Status reports that this very object does not exist.

        A 404 alone is not enough: it may also refer to an unserved path or kind, or to another
        object such as a namespace or PDB.
        """
        details = self.status.get("details")
        if self.code != HTTPStatus.NOT_FOUND or not isinstance(details, dict):
            return False
        plural = ADDRESSABLE_KINDS[ref.kind].plural
        return (details.get("kind"), details.get("name")) == (plural, ref.name)


class Unreachable(PortError):
    """Timeout or broken connection: the request may or may not have been executed."""


type CloudErrorKind = Literal[
    "not-found", "insufficient-capacity", "rate-limited", "invalid", "failed"
]


class CloudError(PortError):
    """The cloud rejected a request and changed nothing. ``message`` is the cloud's own.

    After a launch, ``sold_out`` lists the offerings known to be unavailable.

    ``keeps_token`` means that a launch failed before the cloud checked its idempotency token, so an
    earlier call with that token may have succeeded. The launch is retried with the same token.
    """

    def __init__(
        self,
        kind: CloudErrorKind,
        message: str,
        *,
        retry_after_s: float | None = None,
        sold_out: tuple[OfferingName, ...] = (),
        keeps_token: bool = False,
    ) -> None:
        super().__init__(f"{kind}: {message}")
        self.kind = kind
        self.message = message
        self.retry_after_s = retry_after_s
        self.sold_out = sold_out
        self.keeps_token = keeps_token


class Query(msgspec.Struct, frozen=True):
    """Filters a list or watch; the default selects everything. Selectors are in text form."""

    namespace: str = ""
    labels: str = ""
    fields: str = ""


class Undecodable(msgspec.Struct, frozen=True, gc=False):
    """An object that fails to decode. It is skipped and reported, and never stops an informer.

    ``is_deleted`` means that it came in a DELETED event. ``node`` is its ``spec.nodeName``, or ""
    if that is absent or unreadable too.
    """

    ref: Ref
    resource_version: str
    problem: str
    is_deleted: bool = False
    node: str = ""


class ListPage[T](msgspec.Struct, frozen=True, gc=False):
    """One page of a list. ``next`` is the token of the next page, or "" on the last."""

    items: tuple[T, ...]
    undecodable: tuple[Undecodable, ...] = ()
    resource_version: str = ""
    next: str = ""


class ObjectChange[T](msgspec.Struct, frozen=True, gc=False):
    """One watch event about an object."""

    type: Literal["ADDED", "MODIFIED", "DELETED"]
    object: T


class Bookmark(msgspec.Struct, frozen=True, gc=False):
    """A watch bookmark: all events up to this version have been sent."""

    resource_version: str


type WatchEvent[T] = ObjectChange[T] | Undecodable | Bookmark
type PatchType = Literal["merge", "strategic", "json", "apply"]


class DeleteOptions(msgspec.Struct, frozen=True):
    """API reference: metav1.DeleteOptions. Empty strings and None leave a field out."""

    uid: str = ""
    resource_version: str = ""
    grace_s: int | None = None
    propagation: Literal["", "Background", "Foreground", "Orphan"] = ""
    dry_run: bool = False


class Api(Protocol):
    """The Kubernetes API. Every method raises ApiError or Unreachable and nothing else.

    Lists and watches decode to ``resource.type`` (use ``resource.raw()`` for plain JSON). Writes
    take and return plain JSON. Preconditions (``metadata.uid``, ``metadata.resourceVersion``) go in
    the body, as in the real API.
    """

    async def list[T](
        self,
        resource: Resource[T],
        query: Query = ...,
        *,
        limit: int = ...,
        continue_token: str = ...,
    ) -> ListPage[T]:
        """Return one page, or everything if ``limit`` is 0.

        ``continue_token`` is the previous page's ``next``.
        """
        ...

    def watch[T](
        self, resource: Resource[T], query: Query = ..., *, since: str
    ) -> AsyncIterator[WatchEvent[T]]:
        """Yield the changes after version ``since`` until the server closes the watch.

        An expired version (410 Gone) raises ApiError.
        """
        ...

    async def get(self, ref: Ref) -> JSON:
        """One object as it is now."""
        ...

    async def create(
        self, ref: Ref, body: JSON, *, subresource: str = ..., dry_run: bool = ...
    ) -> JSON:
        """POST the object, or a ``subresource`` ("eviction", "binding") of an existing one."""
        ...

    async def replace(self, ref: Ref, body: JSON, *, subresource: str = ...) -> JSON:
        """PUT the whole object. For simulated controllers and tests; unmoor itself only patches."""
        ...

    async def patch(
        self,
        ref: Ref,
        body: Any,
        *,
        patch_type: PatchType = ...,
        subresource: str = ...,
        dry_run: bool = ...,
    ) -> JSON:
        """PATCH; ``body`` is a list of operations for ``json``, else an object."""
        ...

    async def delete(self, ref: Ref, options: DeleteOptions = ...) -> JSON:
        """DELETE the object. Return it if finalizers or a grace period keep it, else a Status."""
        ...


class Cloud(Protocol):
    """A cloud provider. Methods raise CloudError or Unreachable and nothing else.

    ``scheme`` is the prefix of its provider ids, as in ``aws:///zone/i-123``.
    """

    scheme: str

    async def create(self, request: LaunchRequest) -> CloudInstance:
        """Launch an instance. Repeating a request with the same token returns the same one."""
        ...

    async def get(self, provider_id: str) -> CloudInstance:
        """Return one instance, or raise "not-found" if it does not exist or no longer does.

        The result must never come from a cache, because callers rely on "stopped" and "terminated"
        to mean that nothing runs on the instance. For ``timing.instanceVisibilityTimeout`` after a
        launch, ``get``, ``list`` and ``terminate`` may not find the instance.
        """
        ...

    async def list(self, cluster: str) -> tuple[CloudInstance, ...]:
        """The instances of one cluster; may lag behind ``get``."""
        ...

    async def terminate(self, provider_id: str) -> None:
        """Request termination and return once it is accepted. Raises "not-found" if it is gone."""
        ...

    async def instance_types(self) -> tuple[InstanceType, ...]:
        """The instance types on offer, with zones, capacity types and prices."""
        ...

    async def discover(self, terms: SelectorTerms) -> Selection:
        """Resolve a node template's selectors. Raises "invalid" if one is malformed."""
        ...


class Interruptions(Protocol):
    """A cloud's interruption notices. Methods raise CloudError or Unreachable and nothing else."""

    async def receive(
        self, queue: str, *, wait_s: float, visibility_s: float
    ) -> tuple[Interruption, ...]:
        """Return some messages as soon as there are any, or none after ``wait_s``.

        A message that is not acknowledged within ``visibility_s`` is delivered again.
        """
        ...

    async def acknowledge(self, notice: Interruption) -> None:
        """Delete a message from its queue, using the receipt of its latest delivery."""
        ...

    async def scheduled(self) -> tuple[Interruption, ...]:
        """Return the account's pending maintenance events, for all clusters. No queue is needed."""
        ...


@runtime_checkable
class SendsInterruptions(Protocol):
    """Implemented by the cloud providers that can deliver interruption notices."""

    def interruptions(self, clock: Clock) -> Interruptions:
        """Return its interruptions port. A process calls this once."""
        ...


def build_eviction_body(ref: Ref, grace_s: int | None = None) -> JSON:
    """Return the Eviction of exactly this pod, not of a later one with the same name."""
    grace = {} if grace_s is None else {"gracePeriodSeconds": grace_s}
    return {
        "apiVersion": "policy/v1",
        "kind": "Eviction",
        "metadata": {"name": ref.name, "namespace": ref.namespace},
        "deleteOptions": {"preconditions": {"uid": ref.uid}, **grace},
    }


def get_interruptions(cloud: object, clock: Clock) -> Interruptions | None:
    return cloud.interruptions(clock) if isinstance(cloud, SendsInterruptions) else None


@runtime_checkable
class StatusChecks(Protocol):
    """Implemented by the cloud providers that check the health of their instances."""

    async def list_failed_status_checks(self) -> Mapping[str, datetime | None]:
        """Return the IDs of failing instances, each with the start of its failure if it is known.

        Raises CloudError or Unreachable and nothing else.
        """
        ...


def get_status_checks(cloud: object) -> StatusChecks | None:
    return cloud if isinstance(cloud, StatusChecks) else None


class Prometheus(Protocol):
    """A server with Prometheus's query API."""

    async def query(self, expression: str) -> tuple[str, ...]:
        """Describe the first few series of an instant query. Raises Unreachable on any failure."""
        ...


class Fencing(Protocol):
    """A fencing plug-in, which reports the power state of hosts, e.g. from a BMC or hypervisor."""

    async def power_state(self, target: FencingTarget) -> PowerState:
        """Return the current, uncached state; UNKNOWN for an unknown host.

        Raises CloudError or Unreachable.
        """
        ...


class Clock(Protocol):
    """The wall and monotonic clocks."""

    def now(self) -> Moment:
        """Read both clocks."""
        ...

    async def sleep(self, delay_s: float) -> None:
        """Wait on the monotonic clock."""
        ...


class Executor(Protocol):
    """Runs a step that evaluates the whole cluster: on a thread, or inline in a simulation."""

    async def run[R](self, work: Callable[[], R]) -> R:
        """Run ``work`` and return its result; whatever it raises is raised here."""
        ...

    def pause(self, duration_s: float) -> None:
        """Leave the interpreter to the other threads for about this long, if that is possible."""
        ...


class Recorder(Protocol):
    """Publishes Kubernetes events: aggregated, rate limited, never blocking, never raising."""

    def publish(self, event: Publish, now: datetime, repeat_after_s: float) -> None:
        """Queue an event, which is later sent, or dropped and counted.

        A repeat of the same event within ``repeat_after_s`` is suppressed.
        """
        ...


ALL = Query()
"""Every object of a kind."""
