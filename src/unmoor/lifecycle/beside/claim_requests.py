"""Lowers a claim's resource requests to what Karpenter's provider expects of its instance types.

The provider drops every type that is too small by its own figures. Those leave out what a
node advertises later, such as time-sliced GPUs or the resources of another device plugin.
"""

from __future__ import annotations

from contextlib import suppress

from msgspec.structs import replace

from unmoor.engine import node_classes
from unmoor.engine.results import NewNodeClaim
from unmoor.model import device_resources, names, resources
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.kinds import NODE_CLAIMS
from unmoor.model.quantity import QuantityError
from unmoor.model.resources import Resources
from unmoor.model.state.snapshot import View
from unmoor.policy.provisioning import offerings


def cap_requests(view: View, pool: NodePool, planned: NewNodeClaim) -> Resources:
    """Return requests that rule out none of the claim's types, all of which fit its pods."""
    if planned.has_unknown_type:
        requests = device_resources.without_devices(planned.requests)
        return {name: n for name, n in requests.items() if _is_known_to_provider(view, name)}
    figures = _get_provider_figures(view, pool, planned.instance_types)
    capped = {
        name: min(amount, *(figures.get(kind, {}).get(name, 0) for kind in planned.instance_types))
        for name, amount in device_resources.without_devices(planned.requests).items()
    }
    return {name: amount for name, amount in capped.items() if amount > 0}


def _is_known_to_provider(view: View, name: str) -> bool:
    return (
        not resources.is_added_by_node(name)
        or name in names.DEVICE_RESOURCES
        or any(name in claim.status.allocatable for claim in view.all(NODE_CLAIMS).values())
    )


def _get_provider_figures(
    view: View, pool: NodePool, type_names: tuple[str, ...]
) -> dict[str, dict[str, int]]:
    """Return, by type, the lower of the modelled allocatable and that of the pool's claims.

    The provider writes its own figures into the status of a claim when it launches it.
    """
    resolved, listed = node_classes.for_node_pool(view, pool), offerings.get_types_by_name(view)
    unmeasured = replace(resolved.node_class.imported, allocatable={})
    modelled = replace(resolved, node_class=replace(resolved.node_class, imported=unmeasured))
    types = modelled.resolve(listed[name] for name in type_names if name in listed)
    figures = {it.name: dict(it.allocatable) for it in types}
    for claim in view.node_claims_launched_by(pool.name):
        if (known := figures.get(claim.metadata.labels.get(names.INSTANCE_TYPE, ""))) is not None:
            with suppress(QuantityError):
                for name, amount in resources.parse_resources(claim.status.allocatable).items():
                    known[name] = min(amount, known.get(name, amount))
    return figures
