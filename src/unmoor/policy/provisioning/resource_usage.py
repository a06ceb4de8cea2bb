"""Computes a provisioner's ``status.resources``.

Everything that is billed counts: nodes, launched machines without a node, and both while they
terminate. The total may therefore exceed a limit during a replacement. The limit check itself
leaves out terminating nodes; otherwise a drain could wait for a new machine that the limit forbids
until the drain ends.

Each instance counts once. If a machine and its node name different provisioners, it counts for the
machine's.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from typing import TypeAlias

import msgspec

from unmoor.engine.snapshot.state_node import effective_capacity
from unmoor.model import resources
from unmoor.model.core.node import Node
from unmoor.model.karpenter.node_claim import NodeClaim
from unmoor.model.kinds import NODES
from unmoor.model.resources import Resources
from unmoor.model.state.snapshot import View
from unmoor.policy.ownership import is_managed_machine, is_managed_node

_Quantities: TypeAlias = tuple[tuple[str, str | float], ...]
_CapacityKey: TypeAlias = tuple[_Quantities, _Quantities, bool]


class ProvisionerUsage(msgspec.Struct, frozen=True):
    """A provisioner's total capacity. ``is_managed`` is false if it has instances and unmoor
    manages none of them.
    """

    capacity: Resources
    is_managed: bool
    nodes: int = 0


def compute_usage(view: View, provisioner: str) -> ProvisionerUsage:
    """Return the usage of the named provisioner, which need not exist or be valid."""
    groups: dict[_CapacityKey, tuple[dict[str, int], int]] = {}
    is_managed, count = False, 0
    for node, machine in _list_instances(view, provisioner):
        count += 1
        is_managed = is_managed or _is_managed(view, node, machine)
        key = _get_capacity_key(node, machine)
        unit, copies = groups.get(key) or (effective_capacity(node, machine), 0)
        groups[key] = (unit, copies + 1)
    capacity: Counter[str] = Counter()
    for unit, copies in groups.values():
        for name, amount in unit.items():
            capacity[name] += amount * copies
    bounded = resources.total((capacity,))
    total = {name: bounded[name] for name in sorted(bounded) if bounded[name]}
    return ProvisionerUsage(total, is_managed or not count, count)


def _list_instances(view: View, provisioner: str) -> Iterator[tuple[Node | None, NodeClaim | None]]:
    seen = set()
    for machine in view.machines_launched_by(provisioner):
        if machine.provider_id in seen:
            continue
        if machine.provider_id:
            seen.add(machine.provider_id)
        nodes = view.nodes_by_provider_id(machine.provider_id)
        yield (nodes[0] if nodes else None), machine
    label = view.identity.api.terms.name_label  # The other version's pool may have this name too.
    for node in view.all(NODES).values():
        if node.metadata.labels.get(label, "") != provisioner or node.provider_id in seen:
            continue
        machines = view.machines_by_provider_id(node.provider_id)
        if not any(machine.provisioner_name for machine in machines):
            yield node, (machines[0] if machines else None)


def _is_managed(view: View, node: Node | None, machine: NodeClaim | None) -> bool:
    if machine is not None:
        return is_managed_machine(machine, view.identity)
    return node is not None and is_managed_node(view, node)


def _get_capacity_key(node: Node | None, machine: NodeClaim | None) -> _CapacityKey:
    """Return a cache key that is equal for instances with the same capacity."""
    reported = node.status.capacity if node is not None else {}
    expected = machine.status.capacity if machine is not None else {}
    is_initialized = node is not None and node.is_initialized
    return (tuple(reported.items()), tuple(expected.items()), is_initialized)
