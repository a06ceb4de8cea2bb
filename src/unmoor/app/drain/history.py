"""Stores a manual drain as a Disruption, for ``unmoor history``.

The object has no ``spec.nodes``, so no controller of any release acts on it.
"""

import asyncio
import hashlib
from collections.abc import Sequence
from datetime import datetime
from http import HTTPStatus

import msgspec

from unmoor.lifecycle.disruption.record import HASH_CHARS
from unmoor.model.disruption import MANUAL_DRAIN, DisruptionPhase, DisruptionSpec, DisruptionStatus
from unmoor.model.kinds import DISRUPTIONS
from unmoor.model.move_record import MoveRecord, StoredMoves
from unmoor.runtime.ports import Api, ApiError, PortError

TIMEOUT_S = 5.0


class ManualDrain:
    """One run of ``unmoor drain`` on one node. ``name`` is that of its Disruption."""

    def __init__(self, node: str, started_at: datetime) -> None:
        digest = hashlib.sha256(f"{node} {started_at.isoformat()}".encode()).hexdigest()
        self.name = f"{MANUAL_DRAIN}-{digest[:HASH_CHARS]}"
        self._node, self._started_at = node, started_at

    async def store(
        self, api: Api, moves: Sequence[MoveRecord], now: datetime, *, is_drained: bool
    ) -> str:
        """Return a warning if the moves cannot be stored in a cluster that has a history."""
        if not moves:
            return ""
        spec = DisruptionSpec(
            method=MANUAL_DRAIN, action=MANUAL_DRAIN, reason=moves[0].cause, summary=self._node
        )
        status = DisruptionStatus(
            phase=DisruptionPhase.SUCCEEDED if is_drained else DisruptionPhase.CANCELLED,
            message="" if is_drained else "it ended before the node was drained",
            started_at=self._started_at.replace(microsecond=0),
            finished_at=now.replace(microsecond=0),
            pod_moves=StoredMoves().extend(moves),
        )
        ref = DISRUPTIONS.ref(self.name)
        body = {
            "apiVersion": DISRUPTIONS.api_version,
            "kind": DISRUPTIONS.kind,
            "metadata": {"name": self.name},
            "spec": msgspec.to_builtins(spec),
        }
        try:
            async with asyncio.timeout(TIMEOUT_S):
                await api.create(ref, body)
                await api.patch(ref, {"status": msgspec.to_builtins(status)}, subresource="status")
        except (PortError, TimeoutError) as error:
            if isinstance(error, ApiError) and error.code == HTTPStatus.NOT_FOUND:
                return ""  # unmoor is not installed, which a drain does not need.
            return (
                f"unmoor history will not show this drain ({str(error) or 'timed out'}); it needs "
                "create on disruptions.unmoor.dev and patch on their status"
            )
        return ""
