"""Names each model of device as a resource, such as ``gpu.nvidia.com/dra-1a2b3c4d``.

Devices are of one model if they have the same driver, capacity and attributes, apart from those
that identify a device or its driver's release. A selector that reads none of the latter accepts
all devices of a model or none, so no CEL expression has to be evaluated.
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Iterable, Mapping
from functools import lru_cache
from typing import TypeAlias, TypeVar

import msgspec

from unmoor.model import names
from unmoor.model.core.devices import Device
from unmoor.model.core.node import Node
from unmoor.model.resources import Resources

V = TypeVar("V")
PoolDevices: TypeAlias = Mapping[str, Mapping[str, Resources]]
"""The devices of a new node, by NodePool and instance type."""

PUBLISH_DELAY_S = 600.0
"""A DRA driver may publish its devices this long after its node is ready."""
_RESOURCE = re.compile(r".*/dra-[0-9a-f]{8}")
_IDENTIFYING = re.compile(
    r"id|\w*(_id|ID|Id)|(?i:index|minor|mac|pcieRoot|(numa|networkNode)\w*|"
    r"\w*(uuid|guid|serial|serialNumber|address|ifName|driverVersion|firmwareVersion))"
)


@lru_cache(maxsize=4096)
def find_identifying(text: str) -> str:
    """Return the first word of an attribute's name or an expression that no model covers, or ""."""
    return next(filter(_IDENTIFYING.fullmatch, re.findall(r"\w+", text)), "")


def get_model_attributes(attributes: Mapping[str, V]) -> dict[str, V]:
    return {k: v for k, v in attributes.items() if not find_identifying(k.rpartition("/")[2])}


def get_resource_name(driver: str, device: Device) -> str:
    model = (get_model_attributes(device.attributes), device.capacity)
    digest = hashlib.sha256(msgspec.json.encode(model, order="sorted")).hexdigest()
    return f"{driver}/dra-{digest[:8]}"


def is_device(resource_name: str) -> bool:
    return _RESOURCE.fullmatch(resource_name) is not None


def only_devices(amounts: Mapping[str, V]) -> dict[str, V]:
    return {name: amount for name, amount in amounts.items() if is_device(name)}


def without_devices(amounts: Mapping[str, V]) -> dict[str, V]:
    return {name: amount for name, amount in amounts.items() if not is_device(name)}


def list_drivers(amounts: Iterable[str]) -> list[str]:
    return sorted({name.partition("/")[0] for name in amounts if is_device(name)})


def get_publish_delay_s(requests: Iterable[Iterable[str]]) -> float:
    """Return how much longer it may take until nodes with these requests are ready."""
    return PUBLISH_DELAY_S if any(map(list_drivers, requests)) else 0.0


def learn_devices(nodes: Iterable[Node]) -> PoolDevices:
    """Return the devices that new nodes are expected to have.

    The models are those of the type's newest node that has any, since an image may change them.
    The amount is the largest on any node, since a taint or a shared claim only lowers it.
    """
    learned: dict[str, dict[str, dict[str, int]]] = {}
    found = [(n, devices) for n in nodes if (devices := only_devices(n.status.allocatable))]
    for node, devices in sorted(found, key=lambda item: _get_age_key(item[0]), reverse=True):
        by_type = learned.setdefault(node.node_pool_name, {})
        type_name = node.metadata.labels.get(names.INSTANCE_TYPE, "")
        amounts = by_type.setdefault(type_name, dict.fromkeys(devices, 0))
        for name, amount in amounts.items():
            count = devices.get(name)
            amounts[name] = max(amount, count) if isinstance(count, int) else amount
    return learned


def _get_age_key(node: Node) -> tuple[float, str]:
    created = node.metadata.creation_timestamp
    return (created.timestamp() if created else 0.0, node.name)
