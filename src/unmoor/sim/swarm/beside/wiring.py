"""The parts of beside mode that are in a higher layer, and that the caller therefore supplies."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from typing import Protocol

from unmoor.runtime.ports import Api, Clock, Cloud


class BesideWiring(Protocol):
    """``app/swarm_wiring.py`` implements it."""

    def build_catalog(self, api: Api, clock: Clock, cloud: Cloud) -> Cloud:
        """Return the cloud port of ``unmoor run --mode beside``."""

    async def adopt(self, api: Api, clock: Clock, pools: Sequence[str]) -> Collection[str]:
        """Run ``unmoor adopt --force``, and return the nodes that its unsafe differences name."""

    async def release(self, api: Api, pools: Sequence[str]) -> None:
        """Run ``unmoor release``."""
