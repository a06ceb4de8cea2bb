"""Keeps each pool's current price and requests, from only the nodes and pods that changed."""

import re
from collections import Counter
from collections.abc import Iterator, Mapping
from operator import add, sub
from typing import NamedTuple

import msgspec

from unmoor.engine.pods.requests import pod_requests
from unmoor.model import names, offering_usage, resources
from unmoor.model.core.meta import Key
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.kinds import NODES, PODS
from unmoor.model.moment import HOUR
from unmoor.model.offering_usage import OfferingUsage, UsageByOffering
from unmoor.model.quantity import QuantityError
from unmoor.model.state.snapshot import View
from unmoor.model.state.versioned_table import TableSnapshot
from unmoor.model.usage_record import MAX_OFFERINGS, Usage
from unmoor.policy.cost.savings import NodePricer

NANO = 10**9
GIB = 2**30
_ACCELERATOR = re.compile(r"/(gpu(\.shared)?|mig-.+|neuron(core|device)?|gaudi|tpu)$")
"""Other extended resources, such as network interfaces, hardly affect the price of a node."""


class Load(NamedTuple):
    """What runs on a node or in a pool. These are integers, so subtracting leaves no remainder."""

    nano_usd_per_h: int = 0
    nodes: int = 0
    unpriced_nodes: int = 0
    milli_cpu: int = 0
    memory_bytes: int = 0
    pods: int = 0
    accelerators: int = 0

    def plus(self, other: Load) -> Load:
        return Load(*map(add, self, other, strict=True))

    def minus(self, other: Load) -> Load:
        return Load(*map(sub, self, other, strict=True))

    def over(self, seconds: float) -> Usage:
        hours = seconds / HOUR
        return Usage(
            hours=hours,
            spend_usd=hours * self.nano_usd_per_h / NANO,
            node_hours=hours * self.nodes,
            unpriced_node_hours=hours * self.unpriced_nodes,
            cpu_hours=hours * self.milli_cpu / resources.MILLI_CORES,
            memory_gib_hours=hours * self.memory_bytes / GIB,
            pod_hours=hours * self.pods,
            accelerator_hours=hours * self.accelerators,
        )


NO_LOAD = Load()


class Member(NamedTuple):
    """A node's pool and offering, and its load without its pods."""

    pool: str
    load: Load
    capacity_type: str
    offering: str


class Meter(msgspec.Struct, frozen=True, kw_only=True):
    """The load of each pool in one view, and what the next update needs."""

    pools: Mapping[str, Load] = {}
    members: Mapping[str, Member] = {}
    requests: Mapping[str, Load] = {}
    """The load of the pods by node name. Such a node need not exist."""
    gone: frozenset[str] = frozenset()
    """The nodes whose instances are terminating, and so are no longer billed."""
    nodes: TableSnapshot[Key, Node] | None = None
    pods: TableSnapshot[Key, Pod] | None = None


def update(meter: Meter, view: View, *, reprices: bool) -> Meter:
    """Return the meter for a later view. With ``reprices``, unchanged nodes are priced again."""
    nodes, pods = view.snapshot(NODES), view.snapshot(PODS)
    members, requests = dict(meter.members), dict(meter.requests)
    pod_changes = _list_changes(meter.pods, pods)
    touched = _update_requests(requests, pod_changes)
    changed = {
        node.name
        for old, new in _list_changes(meter.nodes, nodes)
        if (node := new or old) and is_node_changed(old, new)
    }
    ids = (claim.provider_id for claim in view.gone_node_claims())
    gone = frozenset(node.name for id_ in ids for node in view.nodes_by_provider_id(id_))
    # A Node that outlasts its NodeClaim is not billed again, since nothing about it has changed.
    changed |= gone - meter.gone
    if changed or reprices:
        touched |= _update_members(members, view, changed | members.keys() if reprices else changed)
    pools = dict(meter.pools)
    for name in sorted(touched):
        if before := meter.members.get(name):
            load = before.load.plus(meter.requests.get(name, NO_LOAD))
            pools[before.pool] = pools[before.pool].minus(load)
        if after := members.get(name):
            load = after.load.plus(requests.get(name, NO_LOAD))
            pools[after.pool] = pools.get(after.pool, NO_LOAD).plus(load)
    used = {name: load for name, load in pools.items() if load.nodes}
    return Meter(pools=used, members=members, requests=requests, gone=gone, nodes=nodes, pods=pods)


def measure_offerings(meter: Meter, seconds: float) -> dict[str, UsageByOffering]:
    """Return what the current nodes of each pool use in this time."""
    rows: dict[str, list[offering_usage.Row]] = {}
    for member, count in Counter(meter.members.values()).items():
        if not member.load.unpriced_nodes:
            hours = count * seconds / HOUR
            usage = OfferingUsage(hours, hours * member.load.nano_usd_per_h / NANO)
            rows.setdefault(member.pool, []).append((member.capacity_type, member.offering, usage))
    return {
        pool: offering_usage.truncate(offering_usage.sum_rows(sorted(used)), MAX_OFFERINGS)
        for pool, used in rows.items()
    }


def is_node_changed(old: Node | None, new: Node | None) -> bool:
    """Return whether the change may affect the price of a pool."""
    return old is None or new is None or old.metadata.labels != new.metadata.labels


def _list_changes[T](
    before: TableSnapshot[Key, T] | None, after: TableSnapshot[Key, T]
) -> Iterator[tuple[T | None, T | None]]:
    if before is None:
        return ((None, obj) for obj in after.values())
    keys = before.changed_keys(after)
    pairs = ((before.get(k), after.get(k)) for k in ({*before, *after} if keys is None else keys))
    return ((old, new) for old, new in pairs if old is not new)


def _update_members(members: dict[str, Member], view: View, node_names: set[str]) -> set[str]:
    """Return the names of the nodes whose entry has changed."""
    pricer, touched = NodePricer(view), set()
    for name in sorted(node_names):
        node, before = view.node(name), members.pop(name, None)
        if node is not None and node.node_pool_name and not view.is_gone(node):
            price = pricer.get_price(node)
            load = Load(round((price or 0.0) * NANO), nodes=1, unpriced_nodes=int(price is None))
            # A listing of the instance types that fails does not make a known price unknown.
            if price is None and before is not None:
                load = before.load
            labels = node.metadata.labels
            offering = f"{labels.get(names.INSTANCE_TYPE, '')}/{labels.get(names.ZONE, '')}"
            capacity_type = labels.get(names.CAPACITY_TYPE, "")
            members[name] = Member(node.node_pool_name, load, capacity_type, offering)
        if members.get(name) != before:
            touched.add(name)
    return touched


def _update_requests(
    requests: dict[str, Load], changes: Iterator[tuple[Pod | None, Pod | None]]
) -> set[str]:
    """Return the names of the nodes whose entry has changed."""
    touched = set()
    for before, after in changes:
        old, new = _if_counted(before), _if_counted(after)
        if old is not None and new is not None and old.spec == new.spec:
            continue
        for pod, apply in ((old, Load.minus), (new, Load.plus)):
            if pod is not None:
                touched.add(pod.node_name)
                load = apply(requests.pop(pod.node_name, NO_LOAD), _get_load(pod))
                if load != NO_LOAD:
                    requests[pod.node_name] = load
    return touched


def _if_counted(pod: Pod | None) -> Pod | None:
    """Per-node pods are overhead, and a terminating pod has been replaced already."""
    if pod is None or not pod.node_name or pod.is_deleting or pod.is_terminal:
        return None
    return None if pod.is_daemon_or_static else pod


def _get_load(pod: Pod) -> Load:
    try:
        requested = pod_requests(pod)
    except QuantityError:
        return Load(pods=1)
    cpu, memory = requested.get(resources.CPU, 0), requested.get(resources.MEMORY, 0)
    # Most ResourceClaims are for one GPU, and the report only needs to notice a change.
    accelerators = len(pod.spec.resource_claims) + sum(
        amount for name, amount in requested.items() if "/" in name and _ACCELERATOR.search(name)
    )
    return Load(milli_cpu=cpu, memory_bytes=memory, pods=1, accelerators=accelerators)
