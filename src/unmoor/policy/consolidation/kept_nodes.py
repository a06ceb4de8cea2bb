"""Remembers why each node stays, so that a search can try only the nodes that have changed.

``policy/methods/last_search.py`` decides when that is enough. Such a search still goes on to all
nodes if one can go alone, or if together they have become noticeably more worth removing.
"""

from collections.abc import Mapping, Sequence
from math import inf
from typing import NamedTuple

from unmoor.model.moment import rfc3339
from unmoor.policy.consolidation.bounds import Bounds
from unmoor.policy.consolidation.search import DEFERRED, Search
from unmoor.policy.consolidation.suggestion import Suggestion
from unmoor.policy.consolidation.verdicts import find_causes
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.cost import cooldown
from unmoor.policy.cost.objective import Objective
from unmoor.policy.cost.removal import Removal, get_billed_price
from unmoor.policy.types import Candidate, RemovalRejection

MIN_PODS = 200
"""With fewer pods to move, a search is quick and is simply repeated."""
RELEVANT_SHARE = 0.03
"""A gain of less than this share of the price is not noticeable."""


class _Prospect(NamedTuple):
    """A node's price, the part of it that a removal might gain, and what restricts the removal."""

    usd_per_h: float
    gain_usd_per_h: float
    restrictions: int

    def get_rise(self, earlier: _Prospect | None) -> float:
        if earlier is None or self.restrictions < earlier.restrictions:
            return self.usd_per_h
        return max(self.gain_usd_per_h - earlier.gain_usd_per_h, 0.0)


class _KeptNode(NamedTuple):
    """Why a node stays, and its prospect at the time when it was last tried."""

    prospect: _Prospect
    cause: RemovalRejection


class NodeResults(NamedTuple):
    """What the searches have found for each node, by name.

    ``prospects`` are from the last search of all nodes, at the monotonic time ``all_tried_at``.
    """

    all_tried_at: float = -inf
    prospects: Mapping[str, _Prospect] = {}
    kept: Mapping[str, _KeptNode] = {}


class KeptNodes:
    """The results of one pass, which may continue from an earlier one. Use ``ctx.get_cached``."""

    def __init__(self, _ctx: DisruptionContext) -> None:
        self.results = NodeResults()

    def resume(self, earlier: NodeResults, *, tries_all: bool) -> None:
        self.results = NodeResults(prospects=earlier.prospects) if tries_all else earlier

    def try_changed(
        self, ctx: DisruptionContext, nodes: Sequence[Candidate]
    ) -> Removal | Mapping[str, RemovalRejection] | None:
        """Try each node alone that was deferred or has become more promising.

        Return a removal, or else why each node stays. Return None if all nodes must be searched.
        """
        if not self.results.kept:
            return None
        prospects = _get_prospects(ctx, nodes)
        rise = sum(p.get_rise(self.results.prospects.get(name)) for name, p in prospects.items())
        if rise >= RELEVANT_SHARE * sum(p.usd_per_h for p in prospects.values()):
            return None
        kept = dict(self.results.kept)
        changed = [
            candidate
            for candidate in nodes
            if _has_changed(ctx, kept.get(candidate.node.name), prospects[candidate.node.name])
        ]
        search = Search(ctx)
        if removal := search.run([Suggestion([candidate])] for candidate in changed):
            return removal
        for name, cause in find_causes(ctx, changed, search).items():
            kept[name] = _KeptNode(prospects[name], cause)
        self.results = self.results._replace(kept=kept)
        return {name: node.cause for name, node in kept.items()}

    def record_all(
        self,
        ctx: DisruptionContext,
        nodes: Sequence[Candidate],
        causes: Mapping[str, RemovalRejection],
    ) -> None:
        """Remember a search that found nothing, if it tried every node and took long."""
        if len(causes) != len(nodes) or sum(len(c.pods) for c in nodes) < MIN_PODS:
            self.results = NodeResults()
            return
        prospects = _get_prospects(ctx, nodes)
        # A node that is briefly blocked is not new when it becomes a candidate again.
        earlier = {name: p for name, p in self.results.prospects.items() if ctx.view.node(name)}
        kept = {name: _KeptNode(prospects[name], cause) for name, cause in causes.items()}
        self.results = NodeResults(ctx.moment.mono, earlier | prospects, kept)


def _has_changed(ctx: DisruptionContext, earlier: _KeptNode | None, now: _Prospect) -> bool:
    if earlier is None or earlier.cause is DEFERRED:
        return True
    # The comparison of gains below would miss this for a node without a price.
    if now.restrictions < earlier.prospect.restrictions:
        return True
    until = earlier.cause.evidence.get("until")
    if until is not None and until <= rfc3339(ctx.moment.wall):
        return True
    return now.get_rise(earlier.prospect) > RELEVANT_SHARE * earlier.prospect.usd_per_h


def _get_prospects(ctx: DisruptionContext, nodes: Sequence[Candidate]) -> dict[str, _Prospect]:
    objective = ctx.get_cached(Objective)
    stranded = ctx.get_cached(Bounds).stranded
    prospects = {}
    for c in nodes:
        name = c.node.name
        price = get_billed_price(ctx, [c]) or 0.0
        pods_usd_per_h = min(ctx.required_simulation.estimate_pod_cost(name), price)
        gain = objective.get_worth([c], price, pods_usd_per_h, 1) / objective.get_horizon_h([c])
        held = (not cooldown.filter_deletable(ctx, [c]), not cooldown.filter_replaceable(ctx, [c]))
        prospects[name] = _Prospect(price, gain, sum((name in stranded, bool(c.pods), *held)))
    return prospects
