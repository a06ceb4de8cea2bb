"""The lifecycle of simulated cloud instances.

An Instance goes from Pending to Running. On termination it goes through ShuttingDown to Terminated,
and is later removed. It can also die, becoming Terminated without notice (``kubectl delete
instance`` has the same effect). It is Terminated two minutes after a spot warning.

Setting ``spec.poweredOff`` cuts the power: Stopping, then Stopped. Clearing it restarts the
instance. For example:
``kubectl patch instance NAME --type merge -p '{"spec":{"poweredOff":true}}'``.
"""

from typing import Any, ClassVar

import msgspec

from unmoor.model.cloudprovider.interruption import SPOT_NOTICE_S
from unmoor.model.cluster import SPOT_WARNING, Instance
from unmoor.model.kinds import INSTANCES
from unmoor.model.moment import HOUR, Moment, earliest, rfc3339
from unmoor.sim.controller import ControllerContext, Key, Seconds, SimController


class InstanceDelays(msgspec.Struct, frozen=True, kw_only=True):
    """Instance latencies. If ``mean_life_h`` is set, instances fail at random."""

    launch_s: Seconds = (2.0, 15.0)
    shut_down_s: Seconds = (60.0, 120.0)
    """As on EC2. The instance is not billed during this time, and its kubelet is silent."""
    stop_s: Seconds = (2.0, 10.0)
    forget_s: Seconds = (600.0, 600.0)
    mean_life_h: float | None = None


class InstanceController(SimController):
    """Drives the phase of every Instance."""

    kinds: ClassVar[tuple[str, ...]] = (INSTANCES.kind,)

    def __init__(self, ctx: ControllerContext, delays: InstanceDelays = InstanceDelays()) -> None:
        super().__init__(ctx)
        self.delays = delays
        self._phase_since: dict[str, tuple[str, float]] = {}
        self._reclaim_at: dict[str, float] = {}

    async def kill(self, name: str) -> None:
        """Terminate an instance immediately, if it exists."""
        instance = self.store.get(INSTANCES, name)
        if instance is not None:
            await self._set_phase(instance, "Terminated")

    async def power_off(self, name: str) -> None:
        """Cut an instance's power. Raises ApiError if it does not exist."""
        await self.api.patch(INSTANCES.ref(name), {"spec": {"poweredOff": True}})

    async def power_on(self, name: str) -> None:
        """Restart a stopped instance. Raises ApiError if it does not exist."""
        await self.api.patch(INSTANCES.ref(name), {"spec": {"poweredOff": False}})

    async def send_notice(self, name: str, label: str) -> None:
        """Send an interruption notice, unless the instance already has one of this kind."""
        instance = await self.api.get(INSTANCES.ref(name))
        if label not in (instance["metadata"].get("labels") or {}):
            now = str(int(self.ctx.clock.now().wall.timestamp()))
            await self.api.patch(INSTANCES.ref(name), {"metadata": {"labels": {label: now}}})

    def on_event(self, kind: str, old: Any | None, new: Any | None) -> None:
        del kind
        if new is None:
            self._phase_since.pop(old.name if old else "", None)
            self._reclaim_at.pop(old.name if old else "", None)
        else:
            self.enqueue((new.name,))

    async def sync(self, key: Key, moment: Moment) -> float | None:
        instance = self.store.get(INSTANCES, key[0])
        if instance is None:
            return None
        phase = instance.status.phase or "Pending"
        since = self._in_phase_since(instance, phase, moment)
        if requested := _requested_phase(instance, phase):
            extra = {"restarts": instance.status.restarts + 1} if requested == "Pending" else None
            await self._set_phase(instance, requested, extra)
            return None
        reclaim_at = None
        if SPOT_WARNING in instance.metadata.labels and phase != "Terminated":
            remaining_s = SPOT_NOTICE_S - moment.since_s(instance.notice_time(SPOT_WARNING))
            reclaim_at = self._reclaim_at.setdefault(instance.name, moment.after(remaining_s))
            if moment.mono >= reclaim_at:
                await self._set_phase(instance, "Terminated")
                return None
        return earliest(reclaim_at, await self._advance(instance, phase, since, moment))

    async def _advance(
        self, instance: Instance, phase: str, since: float, moment: Moment
    ) -> float | None:
        match phase:
            case "Stopping" | "Stopped":
                return await self._sync_stopping(instance, since, moment)
            case "Pending":
                due = since + self._delay_s("launch", instance, self.delays.launch_s)
                if moment.mono < due:
                    return due
                running = {"nodeName": instance.name, "runningAt": rfc3339(moment.wall)}
                await self._set_phase(instance, "Running", running)
            case "Running":
                return await self._sync_running(instance, since, moment)
            case "ShuttingDown":
                due = since + self._delay_s("shut down", instance, self.delays.shut_down_s)
                if moment.mono < due:
                    return due
                await self._set_phase(instance, "Terminated")
            case _:
                due = since + self._delay_s("forget", instance, self.delays.forget_s)
                if moment.mono < due:
                    return due
                await self.ctx.delete(instance)
        return None

    async def _sync_stopping(
        self, instance: Instance, since: float, moment: Moment
    ) -> float | None:
        if instance.status.phase == "Stopping":
            due = since + self._delay_s("stop", instance, self.delays.stop_s)
            if moment.mono < due:
                return due
            await self._set_phase(instance, "Stopped")
        return None

    async def _sync_running(self, instance: Instance, since: float, moment: Moment) -> float | None:
        if self.delays.mean_life_h is None:
            return None
        mean_s = self.delays.mean_life_h * HOUR
        due = since + self.ctx.random_lifetime_s("life", instance.uid, mean_s)
        if moment.mono < due:
            return due
        await self._set_phase(instance, "Terminated")
        return None

    async def _set_phase(
        self, instance: Instance, phase: str, extra_status: dict[str, Any] | None = None
    ) -> None:
        body = {"status": {"phase": phase, **(extra_status or {})}}
        await self.ctx.patch(instance, body, subresource="status")

    def _in_phase_since(self, instance: Instance, phase: str, moment: Moment) -> float:
        """Return when the phase began: from the object if recorded, else when first seen."""
        cached = self._phase_since.get(instance.name)
        if cached is not None and cached[0] == phase:
            return cached[1]
        status, meta = instance.status, instance.metadata
        pending_at = None if status.restarts else meta.creation_timestamp
        stamped = {"Pending": pending_at, "Running": status.running_at}.get(phase)
        since = moment.mono - moment.since_s(stamped)
        self._phase_since[instance.name] = (phase, since)
        return since

    def _delay_s(self, purpose: str, instance: Instance, seconds: Seconds) -> float:
        return self.ctx.random_delay_s(purpose, instance.uid, seconds)


def _requested_phase(instance: Instance, phase: str) -> str:
    """Return the phase transition that the spec requests, or ""."""
    match phase:
        case "Pending" | "Running" | "Stopping" | "Stopped" if instance.spec.is_terminating:
            return "ShuttingDown"
        case "Pending" | "Running" if instance.spec.is_powered_off:
            return "Stopping"
        case "Stopped" if not instance.spec.is_powered_off:
            return "Pending"
        case _:
            return ""
