"""A cloud's notice that instances are about to be interrupted, in cloud-neutral terms."""

from __future__ import annotations

from datetime import datetime
from enum import StrEnum

import msgspec

SPOT_NOTICE_S = 120.0
"""From a spot warning until the cloud reclaims the instance."""


class InterruptionKind(StrEnum):
    """What a notice announces."""

    SPOT_WARNING = "spot-warning"
    REBALANCE = "rebalance"
    """The risk of a spot warning is elevated."""
    SCHEDULED_CHANGE = "scheduled-change"
    """Maintenance or retirement, possibly days away."""
    STOPPING = "stopping"
    """Stopping or stopped. The instance may have been started again since."""
    TERMINATING = "terminating"
    IGNORED = "ignored"
    """A well-formed message about something else."""
    MALFORMED = "malformed"


class Interruption(msgspec.Struct, frozen=True, kw_only=True):
    """One notice. A message may be delivered late, repeatedly and in any order."""

    id: str
    """The same for each delivery of a message."""
    kind: InterruptionKind
    instance_ids: tuple[str, ...] = ()
    """As ``instance_id`` returns them. Most belong to other clusters, or to none."""
    sent_at: datetime | None = None
    detail: str = ""
    """The cloud's name for the event, or what is wrong with a malformed message."""
    queue: str = ""
    receipt: str = ""
    """Acknowledges this delivery. Empty, like ``queue``, for an event found by polling."""


def instance_id(provider_id: str) -> str:
    """Return the last segment of a provider id: ``i-1`` of ``aws:///zone/i-1``."""
    return provider_id.rpartition("/")[2]
