"""Decides from a BMC's replies whether a node's machine is powered off.

It is off only if the system has the UUID that the node's kubelet reported, and reads as Off twice
with a pause in between. No power state is remembered from one query to the next.

The UUID catches swapped entries and reused addresses, and the pause rules out a short power cycle.
Every error or doubtful state counts as unknown. After a rejected login, the next attempt waits
unless the entry changes, so that the BMC does not lock the account.
"""

from uuid import UUID

import aiohttp
import msgspec

from unmoor.app.redfish.client import LoginRejectedError, fetch_system, open_session
from unmoor.app.redfish.config import RedfishConfig, RedfishError, RedfishSystem
from unmoor.cloud.fencing import TIMEOUT_S
from unmoor.model.fencing import FencingTarget, PowerState
from unmoor.runtime.ports import Clock, Unreachable

CONFIRMATION_DELAY_S = 3.0
"""A machine in the middle of a power cycle reads as Off for a moment."""
LOGIN_RETRY_S = 60.0
"""BMCs lock an account after a few failed logins in quick succession."""
_POWER_STATES = {
    "Off": PowerState.OFF,
    "On": PowerState.ON,
    "PoweringOn": PowerState.ON,
    "Paused": PowerState.ON,
}
_UNRELIABLE_STATES = frozenset({"Absent", "Starting", "UnavailableOffline", "Updating"})
"""In these, a system is about to start, or its BMC may report only the last known power state."""
_UNSET_UUIDS = frozenset({UUID(int=0), UUID(int=2**128 - 1)})


class _Status(msgspec.Struct, rename="pascal"):
    state: str | None = None


class _ComputerSystem(msgspec.Struct, rename="pascal"):
    type: str = msgspec.field(name="@odata.type")
    uuid: str | None = msgspec.field(default=None, name="UUID")
    power_state: str | None = None
    status: _Status | None = None


class RedfishFencing:
    """The ``Fencing`` port for Redfish. An unknown state is raised, so that it has a cause."""

    max_concurrent_calls = 250
    """The BMCs of a rack without power each use up the timeout, and must not delay the others.
    With many more calls, the TLS handshakes on a busy CPU would outlast the proof.
    """

    def __init__(self, config: RedfishConfig, clock: Clock, timeout_s: float = TIMEOUT_S) -> None:
        self._config, self._clock, self._timeout_s = config, clock, timeout_s
        self._rejected_logins: dict[RedfishSystem, tuple[float, str]] = {}

    async def power_state(self, target: FencingTarget) -> PowerState:
        async with open_session() as session:
            state = await self._read(session, target)
            if state is not PowerState.OFF:
                return state
            await self._clock.sleep(CONFIRMATION_DELAY_S)
            return await self._read(session, target)

    async def _read(self, session: aiohttp.ClientSession, target: FencingTarget) -> PowerState:
        try:
            system = self._config.get_system(target.name)
        except RedfishError as error:
            raise Unreachable(str(error)) from None
        try:
            reply = _decode(await self._fetch(session, system))
            if system.verifies_uuid:
                _check_uuid(reply, target)
            return _to_power_state(reply)
        except RedfishError as error:
            raise Unreachable(f"{system.url}: {error}") from None

    async def _fetch(self, session: aiohttp.ClientSession, system: RedfishSystem) -> bytes:
        if system in self._rejected_logins:
            retry_at, problem = self._rejected_logins[system]
            if self._clock.now().mono < retry_at:
                raise RedfishError(problem)
        try:
            return await fetch_system(session, system, self._timeout_s)
        except LoginRejectedError as error:
            self._rejected_logins[system] = (self._clock.now().after(LOGIN_RETRY_S), str(error))
            raise


def _decode(body: bytes) -> _ComputerSystem:
    reply: _ComputerSystem | None
    try:
        reply = msgspec.json.decode(body, type=_ComputerSystem)
    except msgspec.DecodeError, ValueError, RecursionError:
        reply = None
    # A Chassis or a Manager has a PowerState too, but not that of the node.
    if reply is None or not reply.type.startswith("#ComputerSystem."):
        raise RedfishError("the reply is not a ComputerSystem; /redfish/v1/Systems lists them")
    return reply


def _check_uuid(reply: _ComputerSystem, target: FencingTarget) -> None:
    """Catch an entry that names another machine, which may be off while the node is running."""
    reported, expected = _parse_uuid(reply.uuid or ""), _parse_uuid(target.system_uuid)
    if reported is None or expected is None:
        raise RedfishError(
            f"the {'kubelet' if reported else 'BMC'} reports no system UUID; make sure that this "
            "is the node's machine, and set verifyUUID: false"
        )
    # Firmware disagrees on the byte order of the first three fields.
    if expected.bytes not in {reported.bytes, reported.bytes_le}:
        raise RedfishError(
            f"the system has the UUID {reported}, but node {target.name} has {expected}; correct "
            "its address or system"
        )


def _parse_uuid(text: str) -> UUID | None:
    try:
        parsed = UUID(text)
    except ValueError:
        return None
    return None if parsed in _UNSET_UUIDS else parsed


def _to_power_state(reply: _ComputerSystem) -> PowerState:
    if reply.power_state == "PoweringOff":
        raise RedfishError("PowerState is PoweringOff, so it may still write; wait until it is Off")
    if (state := _POWER_STATES.get(reply.power_state or "")) is None:
        raise RedfishError("PowerState is missing or not a standard value; check the BMC")
    if state is PowerState.OFF and reply.status and reply.status.state in _UNRELIABLE_STATES:
        raise RedfishError(
            f"PowerState is Off, but Status.State is {reply.status.state}; check the machine"
        )
    return state
