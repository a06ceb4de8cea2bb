"""Request and result types of fencing plug-ins, which report whether a host is powered off."""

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
    """The Node whose power state is queried. ``provider_id`` is "" if it has none."""

    name: str
    uid: str
    provider_id: str
