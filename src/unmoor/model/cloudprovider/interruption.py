"""A cloud's notice that instances are about to be interrupted, in cloud-neutral terms."""

from datetime import datetime
from enum import StrEnum

import msgspec

SPOT_NOTICE_S = 120.0
"""The time from a spot warning until the cloud reclaims the instance."""


class InterruptionKind(StrEnum):
    """What a notice announces."""

    SPOT_WARNING = "spot-warning"
    REBALANCE = "rebalance"
    """The risk of a spot warning is elevated."""
    SCHEDULED_CHANGE = "scheduled-change"
    """Maintenance or retirement, possibly days away."""
    STOPPING = "stopping"
    """The instance is stopping or has stopped. It may have been started again since."""
    TERMINATING = "terminating"
    IGNORED = "ignored"
    """The message is well-formed, but does not announce an interruption."""
    MALFORMED = "malformed"


class Interruption(msgspec.Struct, frozen=True, kw_only=True):
    """One notice. A message may be delivered late, repeatedly and in any order."""

    id: str
    """The message's ID, which stays the same when it is delivered again."""
    kind: InterruptionKind
    instance_ids: tuple[str, ...] = ()
    """IDs in the format of ``instance_id``. Most are of instances outside this cluster."""
    sent_at: datetime | None = None
    detail: str = ""
    """The cloud's name for the event, or what is wrong with a malformed message."""
    queue: str = ""
    receipt: str = ""
    """The handle that acknowledges this delivery.

    It is empty, like ``queue``, for a scheduled event that was found by polling.
    """


def instance_id(provider_id: str) -> str:
    """Return the last segment of a provider id: ``i-1`` of ``aws:///zone/i-1``."""
    return provider_id.rpartition("/")[2]
