"""Leader election on a Lease, compatible with client-go's.

A candidate takes over when the Lease has not changed for its duration, measured on the candidate's
own monotonic clock; wall clocks are never compared. The holder stops starting work earlier, at
``renew_deadline_s``. Requests already in flight may still arrive, which is safe because every
effect carries preconditions.

A controller with another ``--namespace`` has a Lease of its own. So a term begins only once no
other namespace has a held Lease of this name. That is checked before and after the acquisition, so
that of two controllers that start together, at least one sees the other.

The elector cancels nothing. Callers check ``may_act`` before each step and each effect.
"""

import asyncio
import math
from collections.abc import Awaitable, Callable, Mapping
from datetime import datetime

import msgspec

from unmoor.model import names
from unmoor.model.cluster import Lease
from unmoor.model.core.meta import JSON
from unmoor.model.kinds import LEASES
from unmoor.model.moment import rfc3339_micro
from unmoor.runtime.ports import Api, ApiError, Clock, PortError, Query

LEASE_NAME = names.CONTROLLER_LEASE
RESCUE_LEASE_NAME = names.RESCUE_LEASE
"""Rescue mode runs no commands, so ``apply`` and ``adopt`` must not find it under LEASE_NAME."""
OBSERVER_LEASE_NAME = names.OBSERVER_LEASE
"""Observe mode uses its own Lease, so it can run beside an active controller."""
MAX_TRANSITIONS = 2**31 - 1
"""leaseTransitions is an int32; the server rejects larger values."""
RELEASE_TIMEOUT_S = 1.0
"""How long a clean stop tries to release the Lease, unless its process allows more."""
_FORBIDDEN = 403
_CONFLICT = 409


class LeaseTimes(msgspec.Struct, frozen=True):
    """The election's timings. A leader that cannot renew for ``renew_deadline_s`` stops acting."""

    duration_s: float = 15.0
    renew_deadline_s: float = 10.0
    retry_s: float = 2.0
    release_s: float = RELEASE_TIMEOUT_S

    def __post_init__(self) -> None:
        """Reject times that would allow two leaders at once."""
        if not 0 < self.retry_s <= self.renew_deadline_s <= self.duration_s:
            raise ValueError(f"{self}: keep 0 < retry_s <= renew_deadline_s <= duration_s")


class SecondControllerError(Exception):
    """A controller with another namespace is running, so this process must stop."""


class LeaderElector:
    """Acquires and renews one Lease."""

    def __init__(
        self,
        api: Api,
        clock: Clock,
        *,
        identity: str,
        namespace: str,
        name: str = LEASE_NAME,
        times: LeaseTimes = LeaseTimes(),
    ) -> None:
        """``identity`` must be unique among the controller's replicas."""
        assert identity, "leader election needs a non-empty identity"
        self._api = api
        self._clock = clock
        self._identity = identity
        self._ref = LEASES.ref(name, namespace)
        self._times = times
        self._renewed_at: float | None = None
        self._has_written = False
        self._has_other_holder = False
        self._observed: dict[str, tuple[str, float]] = {}
        """By namespace, the last version of its Lease, and when that was first seen."""
        self.get_annotations: Callable[[], Mapping[str, str | None]] = dict
        """Returns the annotations that are written with each renewal. None removes one."""
        self.get_counts: Callable[[], str | None] | None = None
        """Returns what the webhook's next leader must know. It is published with the Lease."""
        self.inherit_counts: Callable[[str], None] = lambda _: None
        """Receives those of the last leader, before this replica acts."""
        self.address = ""
        """Where the other replicas reach this one's webhook. It is published with the Lease."""
        self.holder_address = ""
        """That of another replica, if it held the Lease when that was last read."""
        self.sees_other_leader = False
        """Whether the last attempt found the Lease renewed in time by another replica."""
        self.is_forbidden = False
        """Whether the last attempt failed for lack of a permission."""

    def may_act(self) -> bool:
        if self._renewed_at is None:
            return False
        return self._clock.now().mono < self._renewed_at + self._times.renew_deadline_s

    async def run(
        self,
        on_change: Callable[[bool], None] = lambda _: None,
        on_problem: Callable[[str], None] = lambda _: None,
    ) -> None:
        """Acquire and renew until cancelled.

        ``on_change`` is called when leadership changes, ``on_problem`` when a request fails.
        Raises SecondControllerError.
        """
        was_leading = False
        while True:
            started_at = self._clock.now().mono
            try:
                # Time out early enough to try again before the renew deadline.
                async with asyncio.timeout(self._times.renew_deadline_s / 2):
                    self._renewed_at = started_at if await self._try_lead() else None
                self.is_forbidden = False
            except (PortError, TimeoutError) as error:
                self.sees_other_leader = False
                self.is_forbidden = isinstance(error, ApiError) and error.code == _FORBIDDEN
                # A held Lease stays valid until its renew deadline.
                on_problem(self._describe_error(error))
            is_leading = self.may_act()
            if is_leading != was_leading:
                was_leading = is_leading
                on_change(is_leading)
            await self._clock.sleep(self._times.retry_s)

    def _describe_error(self, error: PortError | TimeoutError) -> str:
        message = f"failed to acquire or renew {self._ref}: {str(error) or 'timed out'}"
        if self.is_forbidden:
            message += (
                '; the controller does nothing without it. Grant this service account "get", '
                '"create" and "patch" on leases.coordination.k8s.io in namespace '
                f"{self._ref.namespace}, as in deploy/rbac.yaml"
            )
        elif isinstance(error, ApiError) and error.is_namespace_missing:
            message += (
                "; the controller does nothing without it. Run `kubectl create namespace "
                f"{self._ref.namespace}`, or pass --namespace"
            )
        return message

    async def release(self) -> None:
        """Release the Lease on a clean stop, so that the next leader need not wait for it to
        expire.
        """
        self._renewed_at = None
        if not self._has_written:
            return
        try:
            async with asyncio.timeout(self._times.release_s):
                lease = await self._api.get(self._ref)
                if _lease_spec(lease).get("holderIdentity") == self._identity:
                    await self._write(lease, {"holderIdentity": "", "leaseDurationSeconds": 1})
        except PortError, TimeoutError:
            return

    async def _try_lead(self) -> bool:
        is_new_term = not self.may_act()
        is_held = await self._try_acquire_or_renew()
        return is_held and not (is_new_term and await self._is_held_elsewhere())

    async def _is_held_elsewhere(self) -> bool:
        """Return whether another namespace has a Lease that may be in use, and raise if it is."""
        if self._ref.name not in {LEASE_NAME, names.WEBHOOK_LEASE}:
            return False  # The other modes move no pods by themselves.
        try:
            page = await self._api.list(LEASES, Query(fields=f"metadata.name={self._ref.name}"))
        except ApiError as error:
            if error.code == _FORBIDDEN:
                return False  # A role that was written by hand may cover only some namespaces.
            raise
        others = (lease for lease in page.items if lease.namespace != self._ref.namespace)
        in_use = [lease for lease in others if self._may_be_in_use(lease)]
        return bool(in_use)

    def _may_be_in_use(self, lease: Lease) -> bool:
        holder, namespace = lease.spec.holder_identity, lease.namespace
        if not holder:
            return False
        renewal = str(lease.spec.renew_time)
        if self._observed.get(namespace, (renewal,))[0] != renewal:
            raise SecondControllerError(
                f"another controller is running: {holder} renews the Lease {namespace}/"
                f"{lease.name}, and both would move the same pods; stop that controller, or pass "
                f"--namespace {namespace} to run this one as its standby"
            )
        duration_s = lease.spec.lease_duration_seconds or self._times.duration_s
        # If two controllers wait for each other, one must give up its wait first.
        periods = 2 if namespace < self._ref.namespace else 1
        return not self._is_expired(namespace, renewal, periods * duration_s)

    async def _try_acquire_or_renew(self) -> bool:
        """Return whether the Lease is held now. If this raises, the outcome is unknown."""
        namespace = self._ref.namespace
        try:
            lease = await self._api.get(self._ref)
        except ApiError as error:
            if not error.is_not_found(self._ref):
                raise
            # The Lease was deleted, and its holder may not have noticed yet.
            if self._has_other_holder and not self._is_expired(
                namespace, "", self._times.duration_s
            ):
                return False
            return await self._try_write(self._create)
        spec = _lease_spec(lease)
        holder = spec.get("holderIdentity") or ""
        is_other = holder not in {"", self._identity}
        published = lease["metadata"].get("annotations") or {}
        self.holder_address = published.get(names.WEBHOOK_ADDRESS, "") if is_other else ""
        if holder == self._identity:
            # A conflict here raises but does not end leadership, because it may only mean that
            # someone edited the Lease's labels.
            if not self.may_act():
                if await self._is_held_elsewhere():
                    return False
                self.inherit_counts(published.get(names.WEBHOOK_COUNTS, ""))
            await self._write(lease, {})
            return True
        version = str(lease["metadata"]["resourceVersion"])
        self._has_other_holder = bool(holder)
        duration_s = float(spec.get("leaseDurationSeconds") or self._times.duration_s)
        self.sees_other_leader = bool(holder) and not self._is_expired(
            namespace, version, duration_s
        )
        if self.sees_other_leader:
            return False
        self.inherit_counts(published.get(names.WEBHOOK_COUNTS, ""))
        acquisition = {
            "acquireTime": rfc3339_micro(self._clock.now().wall),
            "leaseTransitions": min(int(spec.get("leaseTransitions") or 0) + 1, MAX_TRANSITIONS),
        }
        return await self._try_write(lambda: self._write(lease, acquisition))

    def _is_expired(self, namespace: str, version: str, duration_s: float) -> bool:
        """Return whether this version has been unchanged for ``duration_s`` on the local clock."""
        now = self._clock.now().mono
        observed = self._observed.get(namespace)
        if observed is None or observed[0] != version:
            observed = self._observed[namespace] = (version, now)
        return now >= observed[1] + duration_s

    async def _try_write(self, write: Callable[[], Awaitable[None]]) -> bool:
        if await self._is_held_elsewhere():
            return False
        try:
            await write()
        except ApiError as error:
            if error.code == _CONFLICT:  # Another candidate won.
                return False
            raise
        return True

    async def _create(self) -> None:
        now = self._clock.now().wall
        self._has_written = True
        body: JSON = {
            "apiVersion": LEASES.api_version,
            "kind": LEASES.kind,
            "metadata": {"name": self._ref.name, "namespace": self._ref.namespace},
            "spec": {
                "acquireTime": rfc3339_micro(now),
                "leaseTransitions": 0,
                **self._holder_fields(now),
            },
        }
        if annotations := {k: v for k, v in self._list_annotations().items() if v is not None}:
            body["metadata"]["annotations"] = annotations
        await self._api.create(self._ref, body)

    async def _write(self, lease: JSON, spec: JSON) -> None:
        self._has_written = True
        metadata = {"resourceVersion": lease["metadata"]["resourceVersion"]}
        if annotations := self._list_annotations():
            metadata["annotations"] = annotations
        body = {
            "metadata": metadata,
            "spec": {**self._holder_fields(self._clock.now().wall), **spec},
        }
        await self._api.patch(self._ref, body)

    def _list_annotations(self) -> dict[str, str | None]:
        address = {names.WEBHOOK_ADDRESS: self.address} if self.address else {}
        counts = {names.WEBHOOK_COUNTS: self.get_counts()} if self.get_counts else {}
        return {**self.get_annotations(), **address, **counts}

    def _holder_fields(self, now: datetime) -> JSON:
        return {
            "holderIdentity": self._identity,
            # Round up, so that the Lease outlasts the renew deadline.
            "leaseDurationSeconds": math.ceil(self._times.duration_s),
            "renewTime": rfc3339_micro(now),
        }


def _lease_spec(lease: JSON) -> JSON:
    spec: JSON = lease.get("spec") or {}
    return spec
