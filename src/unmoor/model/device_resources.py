"""The names of the resources that count DRA devices, and a NodePool's record of its devices.

``DRIVER/dra-any`` counts all devices of a driver. A name such as ``DRIVER/dra-1a2b3c4d`` counts
those that certain selectors accept; ``device_index`` decides which such resources there are.
"""

import hashlib
import re
from collections.abc import Iterable, Mapping
from functools import lru_cache
from typing import Annotated

import msgspec

from unmoor.model import names
from unmoor.model.core.devices import Device
from unmoor.model.core.meta import Struct
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.resources import Resources

PUBLISH_DELAY_S = 600.0
"""A DRA driver may publish its devices this long after its node is ready."""
NVIDIA_DRIVER = "gpu.nvidia.com"
CATALOG_GPU = Device(attributes={"type": {"string": "gpu"}})
"""All that is known of the NVIDIA GPUs of an instance type that has never run."""
SEVERAL_DRIVERS = names.UNMOOR_GROUP
"""Takes the driver's place in the name of a resource that spans drivers."""
SERVES_EXTENDED = f"{SEVERAL_DRIVERS}/dra-extended"
"""Marks the allocatable of a node on which a pod gets an extended resource from a DRA driver."""
_ANY = "/dra-any"
_RESOURCE = re.compile(r".*/dra-([0-9a-f]{8}|any|extended)")
_UNIQUE_VALUE = re.compile(
    r"(?i)[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}|([0-9a-f]{2}:){5,}[0-9a-f]{2}"
)
"""A UUID or a hardware address."""
_Count = Annotated[int, msgspec.Meta(gt=0, le=10_000)]
_Amounts = dict[Annotated[str, msgspec.Meta(pattern=f"^{_RESOURCE.pattern}$")], _Count]


class DeviceGroup(Struct):
    """Equal devices of one node.

    0.3.0 recorded no attributes, but the claims that such devices had satisfied. ``claims`` has the
    number of devices that each of them requested, by a digest of its requests.
    """

    driver: str
    count: _Count
    device: Device = Device()
    claims: dict[str, int] = {}


class RecordedNode(Struct):
    """The devices of an instance type, and the creation time of the newest node that it had."""

    devices: tuple[DeviceGroup, ...] = ()
    created_s: float = 0.0


class DeviceRecord(Struct):
    """What a NodePool's annotation keeps after its nodes have gone, by instance type.

    ``types`` and ``claims`` are the fields of 0.3.0, which ``read_record`` converts.
    """

    nodes: dict[str, RecordedNode] = {}
    types: dict[str, _Amounts] = {}
    claims: dict[str, _Amounts] = {}


class PoolDevices(msgspec.Struct, frozen=True):
    """The devices of a pool's new nodes, by instance type.

    The types in ``at_least`` have only broken nodes, so a new node may have more devices.
    ``extended`` has the resources that a DeviceClass names, each with whether a new node serves it
    by DRA, and therefore never lists it, rather than by a device plugin.
    """

    by_type: Mapping[str, Resources] = {}
    at_least: frozenset[str] = frozenset()
    extended: Mapping[str, bool] = {}


def read_record(pool: NodePool) -> DeviceRecord:
    return decode_record(pool.metadata.annotations.get(names.DEVICES, "{}"))


@lru_cache(maxsize=256)
def decode_record(text: str) -> DeviceRecord:
    """Return a pool's record. A malformed one counts as empty, and is written anew."""
    try:
        record = msgspec.json.decode(text, type=DeviceRecord)
    except msgspec.MsgspecError, UnicodeError, RecursionError:
        return DeviceRecord()
    converted = {name: _convert(amounts, record.claims) for name, amounts in record.types.items()}
    return DeviceRecord(nodes=converted | record.nodes)


def _convert(amounts: Mapping[str, int], claims: Mapping[str, Mapping[str, int]]) -> RecordedNode:
    """Convert the amounts that 0.3.0 recorded for each model of device, and for ``dra-any``."""
    groups = []
    for driver in list_drivers(amounts):
        own = {name: count for name, count in amounts.items() if name.startswith(f"{driver}/")}
        total = own.pop(get_any_name(driver), 0)
        for model, count in (own or {"": total}).items():
            # Of NVIDIA's devices, only whole GPUs counted as dra-any.
            device = CATALOG_GPU if driver == NVIDIA_DRIVER and count == total else Device()
            satisfied = {digest: held[model] for digest, held in claims.items() if model in held}
            groups.append(DeviceGroup(driver=driver, count=count, device=device, claims=satisfied))
    return RecordedNode(devices=tuple(groups))


def predict_device(device: Device) -> Device:
    """Return the device that another node of the same type would have in its place.

    Its UUIDs and hardware addresses are zeros, since a selector that names one cannot accept it.
    """

    def clear(value: object) -> object:
        if not isinstance(value, str):
            return value
        return _UNIQUE_VALUE.sub(lambda match: re.sub(r"\w", "0", match[0]), value)

    attributes = {
        name: {kind: clear(value) for kind, value in attribute.items()}
        for name, attribute in device.attributes.items()
    }
    return Device(attributes=attributes, capacity=device.capacity)


def compute_digest(value: object) -> str:
    return hashlib.sha256(msgspec.json.encode(value, order="sorted")).hexdigest()[:16]


def get_any_name(driver: str) -> str:
    """Return the resource that counts all devices of a driver."""
    return driver + _ANY


def count_devices(amounts: Mapping[str, object]) -> int:
    """Return the number of devices in the allocatable of a stored node."""
    return sum(n for name, n in amounts.items() if name.endswith(_ANY) and isinstance(n, int))


def is_device(resource_name: str) -> bool:
    return _RESOURCE.fullmatch(resource_name) is not None


def get_display_name(resource_name: str) -> str:
    """Return the name of any resource for messages, which never show the name of a device count."""
    if not is_device(resource_name):
        return resource_name
    driver = resource_name.partition("/")[0]
    devices = "devices" if driver == SEVERAL_DRIVERS else f"{driver} devices"
    return devices if resource_name.endswith(_ANY) else f"matching {devices}"


def summarize(amounts: Mapping[str, int]) -> dict[str, int]:
    """Return amounts by display name. A device counts once, although several resources count it."""
    shown = without_devices(amounts)
    for name, amount in only_devices(amounts).items():
        key = get_display_name(get_any_name(name.partition("/")[0]))
        shown[key] = max(shown.get(key, 0), amount)
    return shown


def only_devices[V](amounts: Mapping[str, V]) -> dict[str, V]:
    return {name: amount for name, amount in amounts.items() if is_device(name)}


def without_devices[V](amounts: Mapping[str, V]) -> dict[str, V]:
    return {name: amount for name, amount in amounts.items() if not is_device(name)}


def list_drivers(amounts: Iterable[str]) -> list[str]:
    return sorted({n.partition("/")[0] for n in amounts if is_device(n)} - {SEVERAL_DRIVERS})


def is_published(resource_name: str, allocatable: Iterable[str]) -> bool:
    """Check whether a node has any device of the resource's driver."""
    driver, published = resource_name.partition("/")[0], list_drivers(allocatable)
    return driver in published or (driver == SEVERAL_DRIVERS and bool(published))


def get_publish_delay_s(requests: Iterable[Iterable[str]]) -> float:
    """Return how much longer it may take until nodes with these requests are ready."""
    return PUBLISH_DELAY_S if any(is_device(n) for amounts in requests for n in amounts) else 0.0
