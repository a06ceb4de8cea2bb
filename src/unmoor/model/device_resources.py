"""Names each model of device as a resource, such as ``gpu.nvidia.com/dra-1a2b3c4d``.

Devices are of one model if they have the same driver, capacity and attributes, apart from those
that identify a device or its driver's release. A selector that reads none of the latter accepts
all devices of a model or none, so no CEL expression has to be evaluated.

A device also counts as ``DRIVER/dra-any``, which is all that a claim needs if it accepts every
model. A request for a model includes that resource, so no device is counted twice.
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Iterable, Mapping
from functools import lru_cache
from typing import Annotated, TypeAlias, TypeVar

import msgspec

from unmoor.model import names
from unmoor.model.core.devices import Device, DeviceSelector
from unmoor.model.core.node import Node
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.resources import Resources

V = TypeVar("V")
PoolDevices: TypeAlias = Mapping[str, Mapping[str, Resources]]
"""The devices of a new node, by NodePool and instance type."""

PUBLISH_DELAY_S = 600.0
"""A DRA driver may publish its devices this long after its node is ready."""
NVIDIA_DRIVER = "gpu.nvidia.com"
_ANY = "/dra-any"
_RESOURCE = re.compile(r".*/dra-([0-9a-f]{8}|any)")
_DRIVER_TERM = re.compile(r"device\.driver=='([a-z0-9.-]+)'")
_NVIDIA_GPU_TERM = f"device.attributes['{NVIDIA_DRIVER}'].type=='gpu'"
_IDENTIFYING = re.compile(
    r"id|\w*(_id|ID|Id)|(?i:index|minor|mac|pcieRoot|(numa|networkNode)\w*|"
    r"\w*(uuid|guid|serial|serialNumber|address|ifName|driverVersion|firmwareVersion))"
)


_Amounts: TypeAlias = dict[
    Annotated[str, msgspec.Meta(pattern=f"^{_RESOURCE.pattern}$")],
    Annotated[int, msgspec.Meta(gt=0, le=1_000_000)],
]


class DeviceRecord(msgspec.Struct, frozen=True):
    """What a NodePool's annotation keeps after its nodes and pods have gone.

    ``types`` has the devices of a node by instance type, and ``claims`` those that were allocated
    to a claim, by a digest of its requests.
    """

    types: dict[str, _Amounts] = {}
    claims: dict[str, _Amounts] = {}


def read_record(pool: NodePool) -> DeviceRecord:
    """Return the pool's record. A malformed one counts as empty, and is written anew."""
    return _decode_record(pool.metadata.annotations.get(names.DEVICES, "{}"))


@lru_cache(maxsize=256)
def _decode_record(text: str) -> DeviceRecord:
    try:
        return msgspec.json.decode(text, type=DeviceRecord)
    except (msgspec.MsgspecError, UnicodeError, RecursionError):
        return DeviceRecord()


@lru_cache(maxsize=4096)
def find_identifying(text: str) -> str:
    """Return the first word of an attribute's name or an expression that no model covers, or ""."""
    return next(filter(_IDENTIFYING.fullmatch, re.findall(r"\w+", text)), "")


def get_model_attributes(attributes: Mapping[str, V]) -> dict[str, V]:
    return {k: v for k, v in attributes.items() if not find_identifying(k.rpartition("/")[2])}


def get_resource_name(driver: str, device: Device) -> str:
    model = (get_model_attributes(device.attributes), device.capacity)
    return f"{driver}/dra-{compute_digest(model)[:8]}"


def compute_digest(value: object) -> str:
    return hashlib.sha256(msgspec.json.encode(value, order="sorted")).hexdigest()[:16]


def get_any_name(driver: str) -> str:
    """Return the resource that counts a driver's devices of every model."""
    return driver + _ANY


def list_resource_names(driver: str, device: Device) -> tuple[str, ...]:
    """Return the resources that a device counts as. Of NVIDIA's, only GPUs are interchangeable."""
    model = get_resource_name(driver, device)
    if driver == NVIDIA_DRIVER and device.attributes.get("type") != {"string": "gpu"}:
        return (model,)
    return (model, get_any_name(driver))


def find_accepted_driver(selectors: Iterable[DeviceSelector]) -> str:
    """Return the driver if the selectors accept each of its interchangeable devices, or ""."""
    texts = ("".join(s.cel.expression.split()).replace('"', "'") for s in selectors)
    terms = {term for text in texts for term in text.split("&&")}
    if f"device.driver=='{NVIDIA_DRIVER}'" in terms:
        terms.discard(_NVIDIA_GPU_TERM)
    match = _DRIVER_TERM.fullmatch(terms.pop()) if len(terms) == 1 else None
    return match[1] if match else ""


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


def expect_devices(nodes: Iterable[Node], pools: Iterable[NodePool]) -> PoolDevices:
    """Return the devices of new nodes: as existing nodes show them, or else as recorded."""
    expected = {pool.name: dict(types) for pool in pools if (types := read_record(pool).types)}
    for pool, types in learn_devices(nodes).items():
        for name, amounts in types.items():
            if _has_models(amounts) or name not in expected.get(pool, ()):
                expected.setdefault(pool, {})[name] = amounts
    return expected


def _has_models(amounts: Iterable[str]) -> bool:
    """A broken node may show only how many devices its pods hold."""
    return any(not name.endswith(_ANY) for name in amounts)


def learn_devices(nodes: Iterable[Node]) -> dict[str, dict[str, dict[str, int]]]:
    """Return the devices that these nodes show, by NodePool and instance type.

    The models are those of the type's newest node that has any, since an image may change them.
    The amount is the largest on any node, since a taint or a leftover claim only lowers it.
    """
    learned: dict[str, dict[str, dict[str, int]]] = {}
    found = [(n, devices) for n in nodes if (devices := only_devices(n.status.allocatable))]
    found.sort(key=lambda item: (_has_models(item[1]), _get_age_key(item[0])), reverse=True)
    for node, devices in found:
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
