"""Capacity shortages."""

from __future__ import annotations

from collections.abc import Sequence

from unmoor.model.cluster import SIMULATED_CLOUD_CONFIG, UNAVAILABLE
from unmoor.runtime.ports import Api, ApiError, Clock
from unmoor.sim.demands import CapacityShortage


class ShortageInjector:
    """Makes offerings unavailable on a schedule; overlapping shortages all apply."""

    def __init__(self, api: Api, clock: Clock, shortages: Sequence[CapacityShortage]) -> None:
        """Nothing is unavailable before ``run``."""
        self._api = api
        self._clock = clock
        self._shortages = shortages

    async def run(self) -> None:
        """Begin and end each shortage, relative to now."""
        start_s = self._clock.now().mono
        for at_s in sorted(
            {at_s for shortage in self._shortages for at_s in (shortage.begins_s, shortage.ends_s)}
        ):
            await self._clock.sleep(start_s + at_s - self._clock.now().mono)
            patterns = [
                shortage.pattern
                for shortage in self._shortages
                if shortage.begins_s <= at_s < shortage.ends_s
            ]
            await self._write(patterns)

    async def end(self) -> None:
        """Make all offerings available again."""
        if self._shortages:
            await self._write(())

    async def _write(self, patterns: Sequence[str]) -> None:
        data = {UNAVAILABLE: "\n".join(patterns)}
        try:
            await self._api.patch(SIMULATED_CLOUD_CONFIG, {"data": data})
        except ApiError as error:
            if not error.is_not_found(SIMULATED_CLOUD_CONFIG):
                raise
            body = {"apiVersion": "v1", "kind": "ConfigMap", "data": data}
            name = {
                "name": SIMULATED_CLOUD_CONFIG.name,
                "namespace": SIMULATED_CLOUD_CONFIG.namespace,
            }
            await self._api.create(SIMULATED_CLOUD_CONFIG, {**body, "metadata": name})
