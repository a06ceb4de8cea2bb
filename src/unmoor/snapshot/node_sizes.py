"""Learns from existing nodes what a new node will offer.

A broken node may have lost a device or some memory that its replacement will have, so it never
makes its instance type smaller.
"""

from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress

from unmoor.model import device_resources, names, resources
from unmoor.model.cloudprovider.ec2_capacity import NetworkLimits
from unmoor.model.cloudprovider.types import InstanceType
from unmoor.model.core.node import Node
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.quantity import QuantityError
from unmoor.policy.repair.node_health import is_broken


def measure_allocatable(
    instance_type: InstanceType, nodes: Sequence[Node], pool: NodePool | None = None
) -> dict[str, int]:
    """Return the allocatable resources of a new node of this type, or {} if no node shows any.

    Devices count with their largest number, and other resources with their lowest amount. A
    resource that the catalog does not list counts only if every working node has it.
    """
    working = [*_list_amounts(instance_type, (n for n in nodes if not is_broken(n, pool)))]
    if not working:
        # Broken nodes still show what the pool adds to a type, such as time-sliced GPUs.
        broken = [*_list_amounts(instance_type, nodes)]
        largest = resources.max_resources(instance_type.allocatable, *broken) if broken else {}
        return {name: amount for name, amount in largest.items() if amount > 0}
    measured = {}
    for name in dict.fromkeys(name for amounts in working for name in amounts):
        reported = [amounts[name] for amounts in working if name in amounts]
        # A device plugin that is down leaves its resource on the node, with an amount of zero.
        counted = reported if _is_device(name) else [amount for amount in reported if amount > 0]
        if any(counted) and (name in instance_type.allocatable or len(counted) == len(working)):
            measured[name] = max(counted) if _is_device(name) else min(counted)
    return measured


def _is_device(name: str) -> bool:
    return "/" in name


def _list_amounts(instance_type: InstanceType, nodes: Iterable[Node]) -> Iterator[dict[str, int]]:
    """Yield each node's allocatable resources as they would be with all its devices working."""
    for node in nodes:
        with suppress(QuantityError):
            capacity, amounts = (
                resources.parse_resources(device_resources.without_devices(quantities))
                for quantities in (node.status.capacity, node.status.allocatable)
            )
            # An unhealthy device leaves the allocatable resources, but stays in the capacity.
            for name in filter(_is_device, capacity.keys() & amounts.keys()):
                amounts[name] = max(amounts[name], capacity[name])
            # One that the driver no longer finds leaves both.
            for name in amounts.keys() & names.DEVICE_RESOURCES:
                if not _is_partitioned(name, amounts):
                    amounts[name] = max(amounts[name], instance_type.capacity.get(name, 0))
            if amounts:
                yield amounts


def _is_partitioned(name: str, amounts: dict[str, int]) -> bool:
    """Check for GPUs that are offered under other names, as MIG slices and shared GPUs are."""
    others = (other for other, amount in amounts.items() if amount > 0 and other != name)
    return name != names.NEURON and any(o.startswith(name.partition("/")[0]) for o in others)


def count_reserved_enis(node: Node, network: NetworkLimits) -> int:
    """Return the number of reserved network interfaces that explains the node's pod limit, or 0."""
    pods = str(node.status.capacity.get(resources.PODS))
    return next((n for n in range(network.count) if str(network.max_pods(n)) == pods), 0)
