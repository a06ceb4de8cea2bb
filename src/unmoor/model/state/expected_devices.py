"""Predicts the devices of a new node from the healthy nodes of its NodePool and instance type.

The newest node counts, since a new image may change attributes. If it has only a part of the
devices of another node, it has lost some or has not published all yet, and the other one counts.

If a claim accepts only the devices of the old image, its drifted node therefore stays. If NVIDIA's
DeviceClass exists, a type that has never run is expected to have the GPUs of the catalog. Their
attributes are unknown, so only claims for any whole GPU count on them.
"""

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence

import msgspec

from unmoor.model import device_resources, kinds, names, resources
from unmoor.model.core.node import Node
from unmoor.model.device_resources import (
    DeviceGroup,
    DeviceRecord,
    PoolDevices,
    RecordedNode,
    count_devices,
)
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.resources import Resources
from unmoor.model.state import extended_resources, node_devices
from unmoor.model.state.snapshot import View

MAX_RECORD_BYTES = 100_000
"""All annotations of an object may have 256 KiB together."""


def get_pool_devices(view: View) -> Mapping[str, PoolDevices]:
    """Return the devices that a new node is expected to publish, by NodePool."""
    if view.cached_pool_devices is None:
        view.cached_pool_devices = _expect_devices(view)
    return view.cached_pool_devices


def _expect_devices(view: View) -> dict[str, PoolDevices]:
    by_pool: dict[str, list[Node]] = {}
    has_devices = bool(view.all(kinds.RESOURCE_SLICES)) or bool(view.all(kinds.RESOURCE_CLAIMS))
    if has_devices:
        for node in view.all(kinds.NODES).values():
            if count_devices(node.status.allocatable):
                by_pool.setdefault(node.node_pool_name, []).append(node)
    records = {p.name: device_resources.read_record(p) for p in view.all(kinds.NODE_POOLS).values()}
    named = {c.spec.extended_resource_name for c in view.all(kinds.DEVICE_CLASSES).values()} - {""}
    expected = {}
    for name in sorted(by_pool.keys() | records.keys()):
        nodes = by_pool.get(name, [])
        learned = _learn(view, nodes, records.get(name, DeviceRecord()))
        known = {key: view.device_index.count(found.devices) for key, found in learned.items()}
        at_least: dict[str, Resources] = {}
        for node in (node for node in nodes if _get_type(node) not in known):
            # The allocatable includes what the node's pods hold, even if that has vanished.
            shown = device_resources.only_devices(node.status.allocatable)
            amounts = {key: n for key, n in shown.items() if isinstance(n, int) and n}
            type_name = _get_type(node)
            at_least[type_name] = resources.max_resources(at_least.get(type_name, {}), amounts)
        if known or at_least:
            extended = _expect_extended(view, name, named)
            expected[name] = PoolDevices(known | at_least, frozenset(at_least), extended)
    return expected


def _expect_extended(view: View, pool: str, named: set[str]) -> dict[str, bool]:
    """Return whether the newest node that has an extended resource serves it by DRA."""
    nodes = [n for n in view.all(kinds.NODES).values() if n.node_pool_name == pool] if named else []
    nodes.sort(key=lambda n: (n.name not in view.broken_device_nodes, _get_created_s(n), n.name))
    expected: dict[str, bool] = {}
    for node in nodes:
        published = extended_resources.list_published(view, node.status.allocatable)
        expected |= {name: True for name in published if name in named}
        expected |= {name: False for name in named if extended_resources.has_plugin(node, name)}
    return expected


def update_record(view: View, pool: NodePool) -> DeviceRecord:
    """Return the pool's record with what its nodes show now. The largest entries may not fit."""
    with_slices = {item.spec.node_name for item in view.all(kinds.RESOURCE_SLICES).values()}
    nodes = [
        node
        for node in filter(None, map(view.node, with_slices))
        if node.node_pool_name == pool.name
        and count_devices(node.status.allocatable)
        and node_devices.is_consistent(view, node.name)
    ]
    learned = _learn(view, nodes, device_resources.read_record(pool))
    sizes = {name: len(name) + len(msgspec.json.encode(found)) for name, found in learned.items()}
    while sum(sizes.values()) > MAX_RECORD_BYTES:
        del sizes[max(sorted(sizes), key=sizes.__getitem__)]
    return DeviceRecord(nodes={name: learned[name] for name in sizes})


def _learn(view: View, nodes: Iterable[Node], record: DeviceRecord) -> dict[str, RecordedNode]:
    by_type: dict[str, list[Node]] = {}
    for node in sorted(nodes, key=lambda node: (_get_created_s(node), node.name), reverse=True):
        if node.is_ready and node.name not in view.broken_device_nodes:
            by_type.setdefault(_get_type(node), []).append(node)
    return record.nodes | {
        name: _choose(view, newest_first, record.nodes.get(name))
        for name, newest_first in by_type.items()
    }


def _choose(view: View, nodes: Sequence[Node], recorded: RecordedNode | None) -> RecordedNode:
    """Return the devices of the first node, unless another node or the record has these and more.

    The record counts only until a newer node has appeared, which may have fewer devices by design.
    """
    chosen, created_s = _describe(view, nodes[0]), _get_created_s(nodes[0])

    def list_larger() -> Iterator[tuple[DeviceGroup, ...]]:
        for node in nodes[1:]:
            if count_devices(node.status.allocatable) > sum(group.count for group in chosen):
                yield _describe(view, node)
        if recorded is not None and recorded.created_s >= created_s:
            yield recorded.devices

    for other in list_larger():
        if _count_sizes(other) > _count_sizes(chosen):
            chosen = other
    return RecordedNode(devices=chosen, created_s=created_s)


def _count_sizes(groups: Iterable[DeviceGroup]) -> Counter[tuple[str, bytes]]:
    """Count devices by driver and capacity, which tells a GPU from its partitions."""
    sizes: Counter[tuple[str, bytes]] = Counter()
    for group in groups:
        capacity = msgspec.json.encode(group.device.capacity, order="sorted")
        sizes[group.driver, capacity] += group.count
    return sizes


def _describe(view: View, node: Node) -> tuple[DeviceGroup, ...]:
    """Return the devices that a copy of the node would have free."""
    devices = [*node_devices.list_free(view, node.name)]
    for pod, entry in node_devices.list_claims(view, node.name):
        devices += node_devices.list_held(view, pod, entry)
    predicted = [(driver, device_resources.predict_device(device)) for driver, device in devices]
    keys = [msgspec.json.encode(item, order="sorted") for item in predicted]
    by_key = dict(zip(keys, predicted, strict=True))
    return tuple(
        DeviceGroup(driver=by_key[key][0], count=count, device=by_key[key][1])
        for key, count in sorted(Counter(keys).items())
    )


def _get_type(node: Node) -> str:
    return node.metadata.labels.get(names.INSTANCE_TYPE, "")


def _get_created_s(node: Node) -> float:
    created = node.metadata.creation_timestamp
    return created.timestamp() if created else 0.0
