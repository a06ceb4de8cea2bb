"""A disruption context in which the methods evaluate only selected nodes.

Budgets, pending pods and the nodes that pods can move to still cover the whole cluster, so each
verdict is the same as the controller's. With one candidate, multi-node consolidation has nothing
to do.
"""

from collections.abc import Iterable
from functools import cached_property

from msgspec.structs import replace

from unmoor.engine.results import SchedulingResult
from unmoor.lifecycle.node_claim import disruption_conditions
from unmoor.lifecycle.provisioning import exclusions
from unmoor.model.core.node import Node
from unmoor.model.formatting import format_names
from unmoor.model.karpenter.node_claim import NodeClaim
from unmoor.model.kinds import PODS
from unmoor.model.message import Message
from unmoor.model.moment import Moment
from unmoor.model.state.snapshot import View
from unmoor.policy.context.candidate_cache import CandidateCache
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.context.simulation import diagnose
from unmoor.policy.drift.static import get_missing_annotations

MAX_PODS_FOR_DETAILS = 10_000
"""With more pods than this, the diagnosis of unschedulable pods is left to ``explain pod``, as it
needs a second simulation.
"""


def has_details(view: View) -> bool:
    return len(view.all(PODS)) <= MAX_PODS_FOR_DETAILS


class FocusedContext(DisruptionContext):
    """The controller's DisruptionContext, restricted to some nodes."""

    def __init__(self, view: View, moment: Moment, nodes: Iterable[Node] = ()) -> None:
        # Like the controller, place no pod on nodes or offerings that are known to be unusable.
        super().__init__(view, moment, exclusions=exclusions.find_exclusions(view, {}, moment))
        self._names = frozenset(node.name for node in nodes)

    @cached_property
    def candidate_cache(self) -> CandidateCache:
        """Per-node data for the selected nodes.

        Uninitialized nodes are kept too, because the verdict for a selected node may name them.
        """
        cache = _CacheWithConditions(self.view, self.moment)
        cache.named_only = {
            n.name
            for n in cache.nodes
            if not n.is_initialized and self._names and n.name not in self._names
        }
        cache.restrict(lambda node: node.name in self._names or not node.is_initialized)
        return cache

    def explain_unschedulable(self, outcome: SchedulingResult) -> Message:
        """Return why the pods are unschedulable, or only their names in a large cluster."""
        if has_details(self.view):
            return diagnose(outcome)
        pods = ["/".join(key) for key in outcome.unschedulable]
        return Message(f"unschedulable: {format_names(pods)}")


class _CacheWithConditions(CandidateCache):
    def get_node_claim(self, node: Node) -> NodeClaim | None:
        """Return the NodeClaim with the conditions that a running controller would have written."""
        node_claim = super().get_node_claim(node)
        if node_claim is not None and node.name in self.named_only:
            return replace(node_claim, status=replace(node_claim.status, conditions=()))
        node_pool = self.view.node_pool(node_claim.node_pool_name) if node_claim else None
        if node_claim is None or node_pool is None or self.get_errors(node_pool):
            return node_claim
        annotations = get_missing_annotations(self.view, node_claim, node_pool)
        annotated = disruption_conditions.with_hashes(node_claim, node_pool, annotations)
        updates = [
            compute(self.view, *annotated, self.moment) for compute in disruption_conditions.CHECKS
        ]
        return disruption_conditions.apply_results(node_claim, updates, self.moment)
