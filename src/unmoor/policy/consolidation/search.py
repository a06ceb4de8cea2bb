"""The queue that ranks the suggestions of all sources, and verifies the best ones.

Suggestions rank by their tier, and within a tier by their worth. Until one is verified, an upper
bound stands for its worth. A removal wins as soon as no other could be worth more, and only then is
its drain predicted. Tiers are read one at a time, so a source costs nothing until it is reached.

Every simulation is charged to the budget of the pass (``work``). Once that is spent, the best
removal so far wins. If there is none, a reserve pays for trying the remaining nodes alone, and they
take turns at it from pass to pass.
"""

from bisect import insort_left
from collections.abc import Iterable
from math import inf
from typing import NamedTuple

from msgspec.structs import replace

from unmoor.policy.consolidation import drifted_targets
from unmoor.policy.consolidation.bounds import Bounds
from unmoor.policy.consolidation.evaluation import MissingRoom, check_drain, get_worth, verify
from unmoor.policy.consolidation.repack_types import add_pinned
from unmoor.policy.consolidation.suggestion import Suggestion, Tier
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.cost.removal import Removal
from unmoor.policy.selection.availability import Availability
from unmoor.policy.types import RemovalRejection
from unmoor.steps.verdict import Reason

DEFERRED = RemovalRejection(
    Reason.AWAITING_NEXT_COMMAND, "this pass has spent its budget of work, so a later one tries it"
)


class _Entry(NamedTuple):
    """A suggestion in the queue. Until it has a removal, ``worth`` is its bound."""

    worth: float
    suggestion: Suggestion
    removal: Removal | None = None


class Search:
    """One search. Afterwards, ``rejections`` says by name why nodes cannot go alone."""

    def __init__(self, ctx: DisruptionContext) -> None:
        self._ctx = ctx
        self.rejections: dict[str, RemovalRejection] = {}
        self.rejected_merges: list[tuple[Suggestion, RemovalRejection]] = []
        self.delayed: dict[str, RemovalRejection] = {}
        """The nodes of trials that wait for a retry after the same command was cancelled."""
        self.undrainable: frozenset[str] = frozenset()
        """The nodes of the last tier's trial that cannot be drained now."""
        self._queue: list[_Entry] = []
        self._seen: set[object] = set()
        self._deferred: dict[str, Suggestion] = {}

    def run(self, tiers: Iterable[Tier]) -> Removal | None:
        """Return the best removal of the first tier that has one."""
        for suggestions in tiers:
            self.undrainable = frozenset()
            for suggestion in suggestions:
                self._add(suggestion)
            if removal := self._find_best():
                return removal
        return self._try_deferred()

    def _try_deferred(self) -> Removal | None:
        """Return the first node that can go alone, starting with those that have waited longest."""
        ctx, turns = self._ctx, self._ctx.turns
        for name in [name for name in turns if not ctx.view.node(name)]:
            del turns[name]
        turn = max(turns.values(), default=0) + 1
        for name, suggestion in sorted(self._deferred.items(), key=lambda i: turns.get(i[0], 0)):
            if not ctx.work.has_reserve:
                self.rejections.setdefault(name, DEFERRED)
                continue
            ctx.work.charge_reserve_placements(suggestion.pod_count)
            if isinstance(result := verify(ctx, suggestion), Removal):
                result = drifted_targets.steer(ctx, result)
                if (rejection := check_drain(ctx, result)) is None:
                    return result
                ctx.work.charge_reserve_drain(len(ctx.required_simulation.state.nodes))
                result = rejection
            self.rejections[name], turns[name] = result, turn
        return None

    def _find_best(self) -> Removal | None:
        while self._queue:
            _, suggestion, removal = self._queue.pop()
            if removal is None:
                self._try(suggestion)
                continue
            removal = drifted_targets.steer(self._ctx, removal)
            if (rejection := check_drain(self._ctx, removal)) is None:
                removed = set(suggestion.names)
                later = tuple(name for name in suggestion.closed if name not in removed)
                return replace(removal, next_nodes=later)
            if suggestion.source == "trials" and rejection.nodes:
                # The trial's ordinary removal and its repack both have those nodes.
                self.undrainable, self._queue = rejection.nodes, []
            else:
                self._reject(suggestion, rejection)
        return None

    def _try(self, suggestion: Suggestion) -> None:
        """Verify a suggestion. All sources but "order" have already checked that work is left."""
        work, is_limited = self._ctx.work, suggestion.source == "order"
        half = suggestion.nodes[: (len(suggestion.nodes) + 1) // 2]
        if is_limited and not work.can_search:
            if suggestion.is_single:
                self._deferred[suggestion.names[0]] = suggestion
        elif is_limited and len(half) > 1 and work.is_too_large(suggestion.pod_count):
            # Otherwise large sets that fail could use up the work before a smaller one is tried.
            self._add(replace(suggestion, nodes=half))
        elif isinstance(result := verify(self._ctx, suggestion), Removal):
            worth = inf if _matches_trial(suggestion, result) else get_worth(self._ctx, result)
            self._push(_Entry(worth, suggestion, result))
        else:
            self._reject(suggestion, result)

    def _reject(self, suggestion: Suggestion, rejection: RemovalRejection) -> None:
        """Record the cause, and queue a set again without the nodes that it names."""
        if suggestion.source == "merges":
            self.rejected_merges.append((suggestion, rejection))
        elif suggestion.source == "order":
            if suggestion.is_single:
                self.rejections[suggestion.names[0]] = rejection
            rest = [c for c in suggestion.nodes if c.node.name not in rejection.nodes]
            if len(rest) > 1:  # The tiers have the single nodes already, in their proper order.
                self._add(replace(suggestion, nodes=rest))
        elif rejection.reason is Reason.VALIDATION_BACKOFF and not rejection.nodes:
            self.delayed |= dict.fromkeys(suggestion.names, rejection)
        elif isinstance(rejection, MissingRoom) and suggestion.source == "trials":
            self._complete(suggestion, rejection)

    def _complete(self, trial: Suggestion, missing: MissingRoom) -> None:
        """Queue the trial of a single node once more, with the replacements that it lacked.

        The trials do not know every constraint, such as an anti-affinity between workloads, and no
        other source gives a node more than one replacement.
        """
        if len(trial.nodes) > 1 or trial.partly_drained or not missing.node_claims:
            return
        simulation, availability = (
            self._ctx.required_simulation,
            Availability(self._ctx, trial.names),
        )
        claims = add_pinned(simulation, trial.replacements, missing.node_claims, availability)
        if claims and len(claims) > 1:
            self._add(replace(trial, replacements=claims, source="completion"))

    def _add(self, suggestion: Suggestion) -> None:
        if suggestion.source != "order":  # Its source has already found it promising.
            self._push(_Entry(inf, suggestion))
        elif (key := (frozenset(suggestion.names), suggestion.may_launch)) not in self._seen:
            self._seen.add(key)
            if (bound := self._ctx.get_cached(Bounds).get_max_worth(suggestion)) >= 0:
                self._push(_Entry(bound, suggestion))

    def _push(self, entry: _Entry) -> None:
        """Keep the best entry last. In a tie, a removal is better, and then the earlier entry."""
        insort_left(self._queue, entry, key=lambda e: (round(e.worth, 9), e.removal is not None))


def _matches_trial(suggestion: Suggestion, removal: Removal) -> bool:
    """Return whether an ordinary removal launches nothing, or can launch what its trial chose.

    It then ranks above the repack, which seems cheaper only because it is priced in its one zone,
    and leaves the cloud fewer zones and types.
    """
    pinned, is_ordinary = suggestion.replacements, not suggestion.is_repack
    return (
        suggestion.source == "trials"
        and is_ordinary
        and all(
            len(pinned) == 1
            and pinned[0].node_pool == own.node_pool
            and pinned[0].instance_types[0] in own.instance_types
            and own.requirements.has_intersection(pinned[0].requirements)
            for own in removal.plan.node_claims
        )
    )
