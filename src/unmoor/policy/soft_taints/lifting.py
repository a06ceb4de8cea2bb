"""Finds the nodes whose soft taints would make Karpenter launch a node that is not needed.

Karpenter plans for the pods of a node about a second after it begins to remove it, and takes a soft
taint for a hard one. Pending pods need no such care: kube-scheduler has found no room for them on
the tainted nodes either.
"""

from collections.abc import Iterator, Sequence
from itertools import chain, zip_longest

from unmoor.drain.deadlines.capacity_blocks import find_block
from unmoor.engine.pods.affinity_terms import content_key
from unmoor.engine.scheduling.nodes import PodUsageCache
from unmoor.model import names
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.karpenter.node_claim import NodeClaim, parse_seconds
from unmoor.model.kinds import NODE_CLAIMS, NODES
from unmoor.model.moment import MINUTE, Moment
from unmoor.model.state.modes import get_mode
from unmoor.model.state.snapshot import View
from unmoor.policy.context.node_fit import NodeFit, build_constraints_key
from unmoor.policy.context.simulation import is_reschedulable

EXPIRY_LEAD_S = 1 * MINUTE
"""An expiry is known in advance, so its taints are lifted this much earlier."""
MIN_NODES_PER_ZONE = 3
"""Even a single pod gets a choice of nodes, since the estimate ignores some of its constraints."""


def find_needed_nodes(view: View, ranked: Sequence[Node], moment: Moment) -> list[str]:
    """Return the ``ranked`` nodes that Karpenter should see, the most useful ones first."""
    if not (ranked and get_mode(view.identity).provisioner_avoids_soft_taints):
        return []
    removed = {node.name for node in _list_removed(view, moment)}
    pods = [p for name in sorted(removed) for p in view.pods_on(name) if is_reschedulable(p)]
    if not pods:
        return []
    fit = NodeFit(view, (node for node in ranked if node.name not in removed), PodUsageCache())
    # Pods with the same constraints and size fit on the same nodes, so one stands for all.
    alike = {(build_constraints_key(p), content_key(fit.usage.for_pod(p))): p for p in pods}
    # Pods of different sizes may select the same nodes, so each selects enough for all pods.
    count = max(len(pods), MIN_NODES_PER_ZONE)
    choices = zip_longest(*(_select_nodes(fit, pod, count) for pod in alike.values()))
    return list(dict.fromkeys(filter(None, chain.from_iterable(choices))))


def is_removed(obj: Node | NodeClaim) -> bool:
    return obj.is_deleting or (isinstance(obj, Node) and obj.has_taint(names.KARPENTER_DISRUPTED))


def _list_removed(view: View, moment: Moment) -> Iterator[Node]:
    yield from filter(is_removed, view.all(NODES).values())
    for claim in view.all(NODE_CLAIMS).values():
        ttl_s = parse_seconds(claim.spec.expire_after)
        age_s = moment.since_s(claim.metadata.creation_timestamp)
        is_expiring = ttl_s is not None and age_s >= ttl_s - EXPIRY_LEAD_S
        if block := find_block(view, claim.metadata.labels):
            is_expiring |= (block.deleted_at - moment.wall).total_seconds() <= EXPIRY_LEAD_S
        if claim.is_deleting or is_expiring:
            yield from view.nodes_by_provider_id(claim.provider_id)


def _select_nodes(fit: NodeFit, pod: Pod, count: int) -> Iterator[str]:
    """Yield up to ``count`` nodes with room in each zone, starting with those that are open."""
    by_zone: dict[str | None, int] = {}
    for node in sorted(fit.list_allowed(pod), key=lambda node: node.has_soft_taint):
        zone = node.metadata.labels.get(names.ZONE)
        if by_zone.get(zone, 0) < count and fit.has_room(node, pod):
            by_zone[zone] = by_zone.get(zone, 0) + 1
            yield node.name
