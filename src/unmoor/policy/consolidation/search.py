"""Finds the best of some given sets of nodes, such as the empty ones, or each node alone.

The sets come in rounds (``node_sets``). Within a round, the set with the highest bound is evaluated
first. A removal wins as soon as no remaining set could be worth more, and only then is its drain
predicted. If a rejection names the nodes that caused it, the set is queued again without them. The
first round with a winner ends the search.

Every simulation is charged to the budget of the pass (``work``). Once that is spent, the best
removal so far wins. If there is none, a reserve pays for trying the remaining nodes alone, and they
take turns at it from pass to pass.
"""

from __future__ import annotations

from bisect import insort_left
from collections.abc import Iterable
from typing import NamedTuple

from msgspec.structs import replace

from unmoor.policy.consolidation.bounds import Bounds
from unmoor.policy.consolidation.evaluation import NodeSet, check_drain, evaluate, get_worth
from unmoor.policy.disruption.context import DisruptionContext
from unmoor.policy.disruption.types import RemovalRejection
from unmoor.policy.disruption.worth.removal import Removal
from unmoor.policy.verdict import Reason

DEFERRED = RemovalRejection(
    Reason.AWAITING_NEXT_COMMAND, "this pass has spent its budget of work, so a later one tries it"
)


class _Entry(NamedTuple):
    """A set in the queue. Until it has a removal, ``worth`` is its bound."""

    worth: float
    node_set: NodeSet
    removal: Removal | None = None


class Search:
    """One search. Afterwards, ``rejections`` says by name why nodes cannot go alone."""

    def __init__(self, ctx: DisruptionContext) -> None:
        self._ctx = ctx
        self.rejections: dict[str, RemovalRejection] = {}
        self._queue: list[_Entry] = []
        self._seen: set[object] = set()
        self._deferred: dict[str, NodeSet] = {}

    def run(self, rounds: Iterable[Iterable[NodeSet]]) -> Removal | None:
        for node_sets in rounds:
            for node_set in node_sets:
                self._add(node_set)
            if removal := self._find_best():
                return removal
        return self._try_deferred()

    def _try_deferred(self) -> Removal | None:
        """Return the first node that can go alone, starting with those that have waited longest."""
        ctx, turns = self._ctx, self._ctx.turns
        for name in [name for name in turns if not ctx.view.node(name)]:
            del turns[name]
        turn = max(turns.values(), default=0) + 1
        for name, node_set in sorted(self._deferred.items(), key=lambda i: turns.get(i[0], 0)):
            if not ctx.work.has_reserve:
                self.rejections.setdefault(name, DEFERRED)
                continue
            ctx.work.charge_reserve_placements(node_set.pod_count)
            if isinstance(result := evaluate(ctx, node_set), Removal):
                if (rejection := check_drain(ctx, result)) is None:
                    return result
                ctx.work.charge_reserve_drain(len(ctx.required_simulation.state.nodes))
                result = rejection
            self.rejections[name], turns[name] = result, turn
        return None

    def _find_best(self) -> Removal | None:
        while self._queue:
            _, node_set, removal = self._queue.pop()
            if removal is None:
                self._try(node_set)
            elif rejection := check_drain(self._ctx, removal):
                self._reject(node_set, rejection)
            else:
                return removal
        return None

    def _try(self, node_set: NodeSet) -> None:
        """Evaluate a set if there is work left for it."""
        half = node_set.nodes[: (len(node_set.nodes) + 1) // 2]
        if not self._ctx.work.can_search:
            if node_set.is_single:
                self._deferred[node_set.names[0]] = node_set
        elif len(half) > 1 and self._ctx.work.is_too_large(node_set.pod_count):
            # Otherwise large sets that fail could use up the work before a smaller one is tried.
            self._add(replace(node_set, nodes=half))
        elif isinstance(result := evaluate(self._ctx, node_set), Removal):
            self._push(_Entry(get_worth(self._ctx, result), node_set, result))
        else:
            self._reject(node_set, result)

    def _reject(self, node_set: NodeSet, rejection: RemovalRejection) -> None:
        if node_set.is_single:
            self.rejections[node_set.names[0]] = rejection
        rest = [c for c in node_set.nodes if c.node.name not in rejection.nodes]
        if len(rest) > 1:  # The rounds have the single nodes already, in their proper order.
            self._add(replace(node_set, nodes=rest))

    def _add(self, node_set: NodeSet) -> None:
        key = (frozenset(node_set.names), node_set.may_launch)
        if key in self._seen:
            return
        self._seen.add(key)
        if (bound := self._ctx.get_cached(Bounds).get_max_worth(node_set)) >= 0:
            self._push(_Entry(bound, node_set))

    def _push(self, entry: _Entry) -> None:
        """Keep the best entry last. In a tie, a removal is better, and then the earlier entry."""
        insort_left(self._queue, entry, key=lambda e: (round(e.worth, 9), e.removal is not None))
