"""Computes a NodePool's ``status.resources``.

Everything that is billed counts: nodes, launched NodeClaims without a node, and both while they
terminate. The total may therefore exceed a limit during a replacement. The limit check itself
leaves out terminating nodes; otherwise a drain could wait for a new NodeClaim that the limit
forbids until the drain ends.

Each instance counts once. If a NodeClaim and its node name different NodePools, it counts for the
NodeClaim's.
"""

from collections import Counter
from collections.abc import Iterator

import msgspec

from unmoor.engine.snapshot.state_node import effective_capacity
from unmoor.model import resources
from unmoor.model.core.node import Node
from unmoor.model.karpenter.node_claim import NodeClaim
from unmoor.model.kinds import NODES
from unmoor.model.resources import Resources
from unmoor.model.state.ownership import is_managed_node, is_managed_node_claim
from unmoor.model.state.snapshot import View

type _Quantities = tuple[tuple[str, str | float], ...]
type _CapacityKey = tuple[_Quantities, _Quantities, bool]


class NodePoolUsage(msgspec.Struct, frozen=True):
    """A NodePool's total capacity. ``is_managed`` is false if it has instances and unmoor
    manages none of them.
    """

    capacity: Resources
    is_managed: bool
    nodes: int = 0


def compute_usage(view: View, node_pool: str) -> NodePoolUsage:
    """Return the usage of the named NodePool, which need not exist or be valid."""
    groups: dict[_CapacityKey, tuple[dict[str, int], int]] = {}
    is_managed, count = False, 0
    for node, node_claim in _list_instances(view, node_pool):
        count += 1
        is_managed = is_managed or _is_managed(view, node, node_claim)
        key = _get_capacity_key(node, node_claim)
        unit, copies = groups.get(key) or (effective_capacity(node, node_claim), 0)
        groups[key] = (unit, copies + 1)
    capacity: Counter[str] = Counter()
    for unit, copies in groups.values():
        for name, amount in unit.items():
            capacity[name] += amount * copies
    bounded = resources.total((capacity,))
    total = {name: bounded[name] for name in sorted(bounded) if bounded[name]}
    return NodePoolUsage(total, is_managed or not count, count)


def _list_instances(view: View, node_pool: str) -> Iterator[tuple[Node | None, NodeClaim | None]]:
    seen = set()
    for node_claim in view.node_claims_launched_by(node_pool):
        if node_claim.provider_id in seen:
            continue
        if node_claim.provider_id:
            seen.add(node_claim.provider_id)
        nodes = view.nodes_by_provider_id(node_claim.provider_id)
        yield (nodes[0] if nodes else None), node_claim
    label = view.identity.api.terms.name_label  # The other version's pool may have this name too.
    for node in view.all(NODES).values():
        if node.metadata.labels.get(label, "") != node_pool or node.provider_id in seen:
            continue
        node_claims = view.node_claims_by_provider_id(node.provider_id)
        if not any(node_claim.node_pool_name for node_claim in node_claims):
            yield node, (node_claims[0] if node_claims else None)


def _is_managed(view: View, node: Node | None, node_claim: NodeClaim | None) -> bool:
    if node_claim is not None:
        return is_managed_node_claim(node_claim, view.identity)
    return node is not None and is_managed_node(view, node)


def _get_capacity_key(node: Node | None, node_claim: NodeClaim | None) -> _CapacityKey:
    """Return a cache key that is equal for instances with the same capacity."""
    reported = node.status.capacity if node is not None else {}
    expected = node_claim.status.capacity if node_claim is not None else {}
    is_initialized = node is not None and node.is_initialized
    return (tuple(reported.items()), tuple(expected.items()), is_initialized)
