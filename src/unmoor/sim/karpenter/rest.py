"""Karpenter's rest after a consolidation search that found nothing.

The method is not tried again until a pod is bound or deleted, a node comes, initializes or goes, a
NodePool's spec changes, or five minutes have passed since the last such change. The end of a node's
``consolidateAfter`` and a PDB that recovers are not among them, so Karpenter misses brief openings.
"""

from typing import NamedTuple

from unmoor.model import kinds
from unmoor.model.moment import MINUTE, Moment
from unmoor.model.state.snapshot import View

MAX_REST_S = 5 * MINUTE


class WatchedState(NamedTuple):
    """The parts of the cluster whose change ends a rest. The keys are UIDs."""

    bound_pods: dict[str, str]
    pending_pods: frozenset[str]
    nodes: dict[str, tuple[bool, bool]]
    """Whether each Node and NodeClaim is initialized, and whether it is being removed."""
    pool_generations: dict[str, int]

    def has_changed_since(self, earlier: WatchedState) -> bool:
        """A new pod counts only once it is bound, but the deletion of any pod counts."""
        return (
            self.bound_pods != earlier.bound_pods
            or not self.pending_pods >= earlier.pending_pods
            or self.nodes != earlier.nodes
            or self.pool_generations != earlier.pool_generations
        )


class Rest(NamedTuple):
    """The positions in ``METHODS`` of those that rest, at most until the monotonic ``ends_at``."""

    state: WatchedState
    ends_at: float
    methods: frozenset[int] = frozenset()


def update_rest(view: View, rest: Rest | None, moment: Moment) -> Rest:
    """Return the rest at this moment. After a change or a timeout, no method rests."""
    state = _read_state(view)
    if rest is None or moment.mono >= rest.ends_at or state.has_changed_since(rest.state):
        return Rest(state, moment.after(MAX_REST_S))
    return rest._replace(state=state)


def _read_state(view: View) -> WatchedState:
    pods = view.all(kinds.PODS).values()
    nodes = {
        node.uid: (node.is_initialized, node.is_deleting or bool(node.disruption))
        for node in view.all(kinds.NODES).values()
    }
    claims = {
        claim.uid: (claim.is_initialized, claim.is_deleting)
        for claim in view.all(kinds.NODE_CLAIMS).values()
    }
    return WatchedState(
        {pod.uid: pod.node_name for pod in pods if pod.node_name},
        frozenset(pod.uid for pod in view.pods_without_node()),
        nodes | claims,
        {pool.uid: pool.metadata.generation for pool in view.all(kinds.NODE_POOLS).values()},
    )
