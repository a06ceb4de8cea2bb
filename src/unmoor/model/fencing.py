"""Request and result types of fencing plug-ins, which report whether a host is powered off."""

from enum import StrEnum

import msgspec

from unmoor.model.core.node import Node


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
    system_uuid: str = ""
    """As the kubelet reported it. Use it to reject a wrong machine, never to choose one."""


def build_fencing_target(node: Node) -> FencingTarget:
    return FencingTarget(node.name, node.uid, node.provider_id, node.status.node_info.system_uuid)
