"""The cluster that a plan is applied to: its fresh state, and whether unmoor runs in it.

Must not: write, or answer from a cache.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable
from http import HTTPStatus
from typing import TypeVar

import msgspec

from unmoor.app.cli.command import Failure
from unmoor.app.survey import Options, Survey, assemble, live
from unmoor.lifecycle.planning.applying import Mode
from unmoor.lifecycle.planning.assumptions import Refusal
from unmoor.model.base import Object
from unmoor.model.cluster import Lease
from unmoor.model.kinds import LEASES, Resource
from unmoor.runtime.leader import LEASE, LEASE_OF_OBSERVERS, LeaseTimes
from unmoor.runtime.ports import Api, ApiError, Clock, Query

T = TypeVar("T", bound=Object)
POLL_S = 1.0
"""Between two reads of one object."""
SURVEY_MAX_S = 30.0
"""Between two reads of the whole cluster; the pause doubles up to this."""


def is_rejection(error: ApiError) -> bool:
    """True when the write has certainly not happened; after a server error it may have."""
    return error.code < HTTPStatus.INTERNAL_SERVER_ERROR


class Target:
    """A live cluster. Its methods raise PortError."""

    def __init__(
        self, api: Api, clock: Clock, options: Options, progress: Callable[[str], None]
    ) -> None:
        """``progress`` is given a line for each change. Raises Failure for bad prices."""
        self.api, self.clock = api, clock
        self._options, self._prices = options, options.read_prices()
        self._progress = progress
        self.last_said = ""

    def say(self, text: str) -> None:
        """Report progress, unless it is the same as before."""
        if text != self.last_said:
            self.last_said = text
            self._progress(text)

    async def survey(self) -> Survey:
        """Read everything. Raises Refusal when something is missing that could forbid a command."""
        found = self._options.inventory()
        await live.read(self.api, self.clock, found)
        survey = assemble(found, self._prices, self._options.cluster_name)
        if not survey.is_safe or found.refused:
            raise Refusal(*survey.warnings() or [f"cannot list {', '.join(found.refused)}"])
        return survey

    async def pauses(self) -> AsyncIterator[float]:
        """Yield the seconds since the start: at once, and then after growing pauses, for ever."""
        began, pause_s = self.clock.now().mono, POLL_S
        while True:
            yield self.clock.now().mono - began
            await self.clock.sleep(pause_s)
            pause_s = min(2 * pause_s, SURVEY_MAX_S)

    async def get(self, resource: Resource[T], name: str, namespace: str = "") -> T | None:
        """Read one object as the server has it; None when there is none."""
        ref = resource.ref(name, namespace)
        try:
            return msgspec.convert(await self.api.get(ref), resource.type)
        except msgspec.ValidationError as error:
            raise Refusal(f"{ref} cannot be read: {error}") from None
        except ApiError as error:
            if error.is_absence_of(ref):
                return None
            raise

    async def mode(self) -> Mode:
        """Find out by its Lease whether unmoor runs. Raises Failure where that is not enough."""
        if acting := await self._held(LEASE):
            if self._options.namespace in acting:
                return Mode.CONTROLLER
            raise Failure(f"unmoor runs in another namespace: give --namespace {acting[0]}")
        if await self._held(LEASE_OF_OBSERVERS):
            raise Failure(
                "unmoor runs with --observe and carries nothing out: restart it without, or give "
                "--mode direct for deletions only"
            )
        return Mode.DIRECT

    async def check_mode(self, before: Mode) -> None:
        """Raise Failure when unmoor has started or stopped since ``mode`` gave this answer."""
        if await self.mode() is not before:
            change = "started" if before is Mode.DIRECT else "stopped"
            raise Failure(f"unmoor has {change} meanwhile; nothing was changed: apply again")

    async def _held(self, name: str) -> list[str]:
        """The namespaces in which a Lease of this name is being renewed."""
        try:
            page = await self.api.list(LEASES, Query(fields=f"metadata.name={name}"))
        except ApiError as error:
            raise Failure(
                f"cannot tell whether unmoor runs ({error.message}): give --mode"
            ) from None
        return [one.namespace for one in page.items if await self._is_renewed(one)]

    async def _is_renewed(self, lease: Lease) -> bool:
        """A renewal is waited for, as our clock may differ from the holder's."""
        until = self.clock.now().after(lease.spec.lease_duration_seconds or LeaseTimes().duration_s)
        while lease.spec.holder_identity and self.clock.now().mono < until:
            self.say(f"checking that {lease.spec.holder_identity} renews its lease")
            await self.clock.sleep(POLL_S)
            now = await self.get(LEASES, lease.name, lease.namespace)
            if now and now.spec.holder_identity and now.spec.renew_time != lease.spec.renew_time:
                return True
        return False
