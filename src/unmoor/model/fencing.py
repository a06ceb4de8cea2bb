"""What a fencing plug-in is asked, and what it answers (ADR 0025)."""

from __future__ import annotations

from enum import StrEnum

import msgspec


class PowerState(StrEnum):
    """Whether anything may be running on a machine."""

    OFF = "off"
    """Powered off, and not in the middle of a restart."""
    ON = "on"
    """Running, starting, restarting, or not yet fully stopped."""
    UNKNOWN = "unknown"


class FencingTarget(msgspec.Struct, frozen=True):
    """The Node whose machine is meant. ``provider_id`` is "" on a node without one."""

    name: str
    uid: str
    provider_id: str
