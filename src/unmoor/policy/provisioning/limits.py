"""Keeps replacements within their NodePool's limits, which Karpenter does not check for them.

Old and new nodes count together: while a pool is over a limit, Karpenter launches nothing in it
for pending pods.
"""

from collections.abc import Iterable, Mapping, Sequence

from unmoor.engine.limits import compute_remaining
from unmoor.engine.results import NewNodeClaim
from unmoor.engine.snapshot.state_node import effective_capacity
from unmoor.model import names, resources
from unmoor.model.cloudprovider.types import InstanceType
from unmoor.model.disruption import ReplacementSpec
from unmoor.model.karpenter.node_claim import NodeClaim
from unmoor.model.karpenter.node_pool import NODES_LIMIT, NodePool
from unmoor.model.kinds import NODES
from unmoor.model.memo import by_identity, memoize
from unmoor.model.message import Message
from unmoor.model.resources import Resources
from unmoor.model.state.snapshot import View
from unmoor.policy.provisioning import offerings


def fit_types(
    view: View, planned: Sequence[ReplacementSpec | NewNodeClaim]
) -> dict[str, tuple[str, ...]]:
    """Return, by replacement, the instance types that fit, whichever Karpenter picks for each.

    Room is kept for the first type of each later replacement.
    """
    fitting = {new.name: new.instance_types for new in planned}
    for name in dict.fromkeys(new.node_pool for new in planned):
        pool = view.node_pool(name)
        if pool is None or not pool.spec.limits:
            continue
        types = offerings.get_types_by_name(view)
        room, own = _get_room(view, pool, types), [n for n in planned if n.node_pool == name]
        for index, new in enumerate(own):
            later = (_get_max_usage(types, other.instance_types[:1]) for other in own[index + 1 :])
            left = resources.subtract(room, resources.total(later))
            usages = ((kind, _get_max_usage(types, [kind])) for kind in new.instance_types)
            fitting[new.name] = tuple(
                kind for kind, usage in usages if all(usage.get(r, 0) <= left[r] for r in room)
            )
            usage = _get_max_usage(types, fitting[new.name])
            room = {r: amount - usage.get(r, 0) for r, amount in room.items()}
    return fitting


def explain_over_limits(pool: str) -> Message:
    return Message(
        f"spec.limits of NodePool {pool} leaves no room for a replacement while the old nodes "
        "still exist",
        "raise the limits",
    )


def find_over_limits(
    view: View, planned: Sequence[ReplacementSpec | NewNodeClaim]
) -> dict[str, str]:
    """Return a message, by name, for each replacement of which no instance type fits."""
    fitting = fit_types(view, planned)
    return {
        new.name: str(explain_over_limits(new.node_pool))
        for new in planned
        if not fitting[new.name]
    }


def list_exceeded(view: View, pool: NodePool) -> list[str]:
    """Name the limits that the pool's claims exceed."""
    room = _get_room(view, pool, offerings.get_types_by_name(view)) if pool.spec.limits else {}
    return sorted(name for name, amount in room.items() if amount < 0)


@memoize(key=by_identity)
def _get_room(view: View, pool: NodePool, types: Mapping[str, InstanceType]) -> Resources:
    claims = [claim for claim in view.node_claims_launched_by(pool.name) if not claim.is_deleting]
    capacities = [_get_capacity(view, claim, types) for claim in claims]
    capacities += (  # As in the simulation, a node counts even if it has lost its claim.
        effective_capacity(node, None)
        for node in view.all(NODES).values()
        if node.node_pool_name == pool.name and not node.is_deleting
        if not view.node_claims_by_provider_id(node.provider_id)
    )
    used = resources.total(capacities)
    nodes = {} if pool.max_nodes is None else {NODES_LIMIT: pool.max_nodes - len(claims)}
    return {**compute_remaining(pool, used).amounts, **nodes}


def _get_capacity(view: View, claim: NodeClaim, types: Mapping[str, InstanceType]) -> Resources:
    """Return a claim's capacity. Until it is launched, that of its largest type counts."""
    if claim.provider_id:
        return effective_capacity(
            next(iter(view.nodes_by_provider_id(claim.provider_id)), None), claim
        )
    listed = (req.values for req in claim.spec.requirements if req.key == names.INSTANCE_TYPE)
    return _get_max_usage(types, next(listed, ()))


def _get_max_usage(types: Mapping[str, InstanceType], type_names: Iterable[str]) -> Resources:
    capacities = (types[name].capacity for name in type_names if name in types)
    return {**resources.max_resources(*capacities), NODES_LIMIT: 1}
