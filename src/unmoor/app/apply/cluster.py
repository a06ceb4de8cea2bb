"""Uncached, read-only access to the cluster that a plan is applied to."""

from collections.abc import AsyncIterator, Callable
from http import HTTPStatus

import msgspec

from unmoor.analysis.apply.next_action import ApplyMode
from unmoor.analysis.apply.preconditions import PreconditionError
from unmoor.analysis.plan.schema import PlanDocument
from unmoor.errors import Failure
from unmoor.model.cluster import Lease
from unmoor.model.core.meta import Object
from unmoor.model.installation import choose_namespace
from unmoor.model.kinds import LEASES, Resource
from unmoor.model.state import modes
from unmoor.runtime.leader_election import LEASE_NAME, OBSERVER_LEASE_NAME, LeaseTimes
from unmoor.runtime.ports import Api, ApiError, Clock, Query
from unmoor.snapshot.loader import SnapshotOptions, assemble, has_adopted_pool
from unmoor.snapshot.sources import live
from unmoor.snapshot.types import ClusterSnapshot

POLL_S = 1.0
"""Interval between two reads of one object."""
MAX_SNAPSHOT_INTERVAL_S = 30.0
"""The interval between two reads of the whole cluster doubles up to this limit."""


def is_rejection(error: ApiError) -> bool:
    """Return True if the write certainly failed; after a 5xx it may have succeeded."""
    return error.code < HTTPStatus.INTERNAL_SERVER_ERROR


class TargetCluster:
    """The live cluster that a plan is applied to. Failed API calls raise PortError."""

    def __init__(
        self, api: Api, clock: Clock, options: SnapshotOptions, progress: Callable[[str], None]
    ) -> None:
        """``progress`` receives a line for each change. Raises Failure for invalid prices."""
        self.api, self.clock = api, clock
        self._options, self._prices = options, options.read_prices()
        self._progress = progress
        self.last_message = ""

    def report(self, text: str) -> None:
        """Report progress, unless the message repeats the previous one."""
        if text != self.last_message:
            self.last_message = text
            self._progress(text)

    def follow_rules_of(self, plan: PlanDocument) -> None:
        """Use the plan's mode. Up to 0.3.0, a plan named none and followed standalone rules."""
        mode = "" if plan.mode == modes.BESIDE.name else modes.STANDALONE.name
        self._options = msgspec.structs.replace(self._options, mode=mode)

    async def take_snapshot(self) -> ClusterSnapshot:
        """Read the whole cluster. Raises if missing data could hide a reason to block a command."""
        inventory = self._options.inventory()
        await live.read_cluster(self.api, self.clock, inventory)
        # Once a pool is adopted, the controller's rules decide, whichever the plan has followed.
        mode = "" if has_adopted_pool(inventory) else self._options.mode
        snapshot = assemble(inventory, self._prices, self._options.cluster_name, mode)
        if not snapshot.is_safe or inventory.planning_errors:
            raise PreconditionError(
                *snapshot.warnings() or [f"cannot list {', '.join(inventory.planning_errors)}"]
            )
        return snapshot

    async def backoff(self) -> AsyncIterator[float]:
        """Yield the elapsed seconds forever: immediately, then after exponential delays."""
        started_s, delay_s = self.clock.now().mono, POLL_S
        while True:
            yield self.clock.now().mono - started_s
            await self.clock.sleep(delay_s)
            delay_s = min(2 * delay_s, MAX_SNAPSHOT_INTERVAL_S)

    async def get[T: Object](
        self, resource: Resource[T], name: str, namespace: str = ""
    ) -> T | None:
        """Read one object from the API server; return None if it does not exist."""
        ref = resource.ref(name, namespace)
        try:
            return msgspec.convert(await self.api.get(ref), resource.type)
        except msgspec.ValidationError as error:
            raise PreconditionError(f"cannot decode {ref}: {error}") from None
        except ApiError as error:
            if error.is_not_found(ref):
                return None
            raise

    async def detect_mode(self) -> ApplyMode:
        """Choose the mode by whether a running unmoor controller renews its Lease.

        Raises Failure if the Leases cannot be listed, or if unmoor runs in another namespace or
        with ``--observe``.
        """
        if namespaces := await self._find_active_leases(LEASE_NAME):
            if choose_namespace(self._options.namespace, namespaces) in namespaces:
                return ApplyMode.CONTROLLER
            raise Failure(
                f"unmoor is running in another namespace: use --namespace {namespaces[0]}"
            )
        if await self._find_active_leases(OBSERVER_LEASE_NAME):
            raise Failure(
                "unmoor is running with --observe and does not execute commands: restart it "
                "without that flag, or use --mode direct for deletions only"
            )
        return ApplyMode.DIRECT

    async def check_mode(self, before: ApplyMode) -> None:
        """Raise Failure if unmoor has started or stopped since ``before`` was detected."""
        if await self.detect_mode() is not before:
            change = "started" if before is ApplyMode.DIRECT else "stopped"
            raise Failure(
                f"unmoor has {change} since the preview; nothing was changed: run apply again"
            )

    async def _find_active_leases(self, name: str) -> list[str]:
        """Return the namespaces in which a Lease of this name is being renewed."""
        try:
            page = await self.api.list(LEASES, Query(fields=f"metadata.name={name}"))
        except ApiError as error:
            raise Failure(
                f"cannot determine whether unmoor is running ({error.message}): specify --mode"
            ) from None
        return [lease.namespace for lease in page.items if await self._is_being_renewed(lease)]

    async def _is_being_renewed(self, lease: Lease) -> bool:
        """Return True if the Lease is renewed before its duration has passed.

        Its timestamp alone proves nothing, because the holder's clock may differ from the local
        one.
        """
        until = self.clock.now().after(lease.spec.lease_duration_seconds or LeaseTimes().duration_s)
        while lease.spec.holder_identity and self.clock.now().mono < until:
            self.report(f"checking that {lease.spec.holder_identity} renews its lease")
            await self.clock.sleep(POLL_S)
            current = await self.get(LEASES, lease.name, lease.namespace)
            if (
                current
                and current.spec.holder_identity
                and current.spec.renew_time != lease.spec.renew_time
            ):
                return True
        return False
