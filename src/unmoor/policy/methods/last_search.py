"""Decides whether consolidation searches, from the last search that found nothing.

The result of that search is reused, and the less has changed since, the longer.

- After a change of the configuration, the progress of a command or a pause, the next pass searches
  all nodes.
- After any other change, only the other methods run for 30 seconds, or for a minute if the search
  before also found nothing. Consolidation then tries the nodes that have become more promising, and
  all nodes once its last full search is five minutes old. A small cluster is quick to search, so it
  has neither delay. If a node becomes empty or gets its first pod, consolidation does not wait, but
  still tries only the more promising nodes.
- Without any change, only the age of pods can make a small saving worth its evictions. So whole
  passes are skipped, for as long as the cluster has already stood still, and up to 15 minutes.

The end of a timed wait, such as a cooldown, also starts a search. The result holds only reasons
against a removal. A saving can therefore be late, but no command rests on an old result, and losing
it only makes the search run sooner.
"""

from collections.abc import Collection, Sequence
from enum import Enum, auto
from typing import NamedTuple

from unmoor.engine.cluster_state import Exclusions
from unmoor.model import names
from unmoor.model.kinds import DISRUPTIONS, PODS
from unmoor.model.moment import MINUTE, Moment
from unmoor.model.state.snapshot import View
from unmoor.policy.consolidation import long_rollouts
from unmoor.policy.consolidation.kept_nodes import KeptNodes, NodeResults
from unmoor.policy.consolidation.target import list_moving_waves
from unmoor.policy.consolidation.trial_history import get_configuration
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.methods import registry, timers, unused_nodes
from unmoor.policy.modes.observe_mode import is_left_to_observer
from unmoor.policy.types import Proposal
from unmoor.steps.verdict import NOT_APPLICABLE_REASONS, Method, Reason, Verdict

FIRST_DELAY_S = 30.0
MAX_DELAY_S = 1 * MINUTE
MAX_NODE_RESULT_AGE_S = 5 * MINUTE
MAX_IDLE_S = 15 * MINUTE
MIN_UNCHANGED_S = 1 * MINUTE
"""Nominations and other short waits end soon after a change, so no pass is skipped before."""
MIN_PODS_FOR_DELAY = 100
EARLY_S = 1.0
"""Passes are not exactly on time and verdicts round their times, so a result expires early."""

_OTHER_METHODS = [spec.method for spec in registry.METHODS if not spec.is_cost_driven]
_NOT_TRIED = frozenset({Reason.TYPES_UNKNOWN, Reason.AWAITING_NEXT_COMMAND})
_NOT_DUE = frozenset({*NOT_APPLICABLE_REASONS, Reason.NOT_MANAGED, Reason.OBSERVED})
_LASTING_REASONS = frozenset(
    {
        Reason.DO_NOT_CONSOLIDATE,
        Reason.DO_NOT_DISRUPT,
        Reason.DO_NOT_EVICT,
        Reason.LAST_REPLICA,
        Reason.LOW_SAVINGS_OR_COOLDOWN,
        Reason.MAX_UNAVAILABLE,
        Reason.NODE_POOL_CONSTRAINT,
        Reason.NOT_CHEAPER,
        Reason.PDB_BLOCKED,
        Reason.PODS_UNSCHEDULABLE,
        Reason.PRICE_UNKNOWN,
        Reason.SPOT_TO_SPOT,
        Reason.TOO_MANY_REPLACEMENTS,
        Reason.TTL_NOT_EXPIRED,
    }
)
"""The reasons against consolidation that end only with a change, or at a time that they state."""


class _Work(Enum):
    """How much consolidation does in a pass."""

    NONE = auto()
    CHANGED_NODES = auto()
    ALL_NODES = auto()


class _Triggers(NamedTuple):
    """What starts a search as soon as it changes. Only ``for_all_nodes`` makes it a full one."""

    for_all_nodes: object = None
    empty_nodes: Sequence[str] = ()


class LastSearch(NamedTuple):
    """A search that found nothing: what it read, its result, and how long that may be reused.

    Times are monotonic. ``view`` is None if time alone may change the result at any moment.
    """

    at: float
    triggers: _Triggers
    view: View | None
    unchanged_since: float
    proposal: Proposal
    nodes: NodeResults
    is_simulated: bool
    reuse_if_changed_s: float
    reuse_if_unchanged_s: float

    def covers_pass(self, view: View, moment: Moment) -> bool:
        """Return whether nothing has changed, so that no method needs to run."""
        return self.is_within(self.reuse_if_unchanged_s, moment) and self.has_read(view)

    def has_read(self, view: View) -> bool:
        return self.view is not None and view.is_same_as(self.view)

    def is_within(self, duration_s: float, moment: Moment) -> bool:
        return duration_s > 0 and moment.mono < self.at + duration_s - EARLY_S


def propose(
    ctx: DisruptionContext, only: Collection[str], last: LastSearch | None, *, may_delay: bool
) -> tuple[Proposal, LastSearch | None]:
    """Run the methods in ``only``, or all. Return their proposal, and ``last`` for the next pass.

    Without ``may_delay``, consolidation at least tries the changed nodes. A plan needs that because
    it runs a pass only when something is due, and an observer because it races with Karpenter.
    """
    triggers = _list_triggers(ctx, only)
    work = _choose_work(ctx, last, triggers)
    if last and work is _Work.NONE and (proposal := _propose_without_search(ctx, last)):
        return proposal, last
    if last:
        ctx.get_cached(KeptNodes).resume(last.nodes, tries_all=work is not _Work.CHANGED_NODES)
    proposal = registry.propose(ctx, only)
    if proposal.command:
        return proposal, None
    search = record(ctx, proposal, last, triggers)
    if only:
        return proposal, search._replace(reuse_if_unchanged_s=0.0, reuse_if_changed_s=0.0)
    return proposal, search if may_delay else search._replace(reuse_if_changed_s=0.0)


def _choose_work(ctx: DisruptionContext, last: LastSearch | None, triggers: _Triggers) -> _Work:
    if last is None or last.triggers.for_all_nodes != triggers.for_all_nodes:
        return _Work.ALL_NODES
    # Drift would use the budget at once if consolidation let its turn in a long rollout pass.
    is_own_turn = ctx.get_cached(long_rollouts.find_turn) is not None
    is_delayed = last.triggers == triggers and last.is_within(last.reuse_if_changed_s, ctx.moment)
    if is_delayed and not is_own_turn:
        return _Work.NONE
    if ctx.moment.mono < last.nodes.all_tried_at + MAX_NODE_RESULT_AGE_S:
        return _Work.CHANGED_NODES
    return _Work.ALL_NODES


def _list_triggers(ctx: DisruptionContext, only: Collection[str]) -> _Triggers:
    view = ctx.view
    cache = ctx.candidate_cache
    commands = (c for c in view.sorted(DISRUPTIONS) if not is_left_to_observer(view, c))
    for_all_nodes = (
        frozenset(only),
        get_configuration(view),
        [(command.uid, command.phase) for command in commands],
        [command.uid for command in ctx.other_commands if command.stall],
        [command.uid for command in ctx.get_cached(list_moving_waves)],
        [node.name for node in cache.nodes if names.PAUSED in node.metadata.annotations],
    )
    empty = [n.name for n in cache.nodes if n.is_initialized and not cache.get_counted_pods(n.name)]
    return _Triggers(for_all_nodes, empty)


def _propose_without_search(ctx: DisruptionContext, last: LastSearch) -> Proposal | None:
    """Run the other methods, and add the last verdicts of consolidation.

    Return None if consolidation must run after all, to remove empty nodes before a drift.
    """
    others = registry.propose(ctx, _OTHER_METHODS)
    command = others.command
    if command and command.method is Method.DRIFT and unused_nodes.find_unused(ctx, command):
        return None
    reused = (
        verdict
        for verdict in last.proposal.verdicts
        if verdict.method not in _OTHER_METHODS and ctx.view.get_by_ref(verdict.subject)
    )
    return Proposal(command, (*others.verdicts, *reused), last.proposal.eligible | others.eligible)


def record(
    ctx: DisruptionContext,
    proposal: Proposal,
    last: LastSearch | None,
    triggers: _Triggers = _Triggers(),
) -> LastSearch:
    """Return what to remember of a search that has found no command."""
    now = ctx.moment.mono
    view = ctx.view.freeze() if _is_at_rest(ctx, proposal.verdicts) else None
    unchanged_since = last.unchanged_since if last and view and last.has_read(view) else now
    last_delay_s = last.reuse_if_changed_s if last and last.triggers == triggers else 0.0
    return LastSearch(
        at=now,
        triggers=triggers,
        view=view,
        unchanged_since=unchanged_since,
        proposal=proposal,
        nodes=ctx.get_cached(KeptNodes).results,
        is_simulated=ctx.is_simulated,
        reuse_if_changed_s=_get_reuse_if_changed_s(ctx, proposal, is_repeated=last_delay_s > 0),
        reuse_if_unchanged_s=_get_reuse_if_unchanged_s(ctx, proposal, now - unchanged_since),
    )


def _is_at_rest(ctx: DisruptionContext, verdicts: Sequence[Verdict]) -> bool:
    """Return whether each node stays until something changes, or until a time that is known."""
    if ctx.other_commands or ctx.assumed_removed or ctx.exclusions != Exclusions():
        return False
    # A node that is due for repair, expiration or drift is tried in every pass.
    return all(
        verdict.reason in _NOT_DUE
        or (verdict.method is Method.CONSOLIDATION and verdict.reason in _LASTING_REASONS)
        for verdict in verdicts
    )


def _get_reuse_if_changed_s(
    ctx: DisruptionContext, proposal: Proposal, *, is_repeated: bool
) -> float:
    """A cluster that keeps changing is searched after 0, 30, 90 and 150 seconds."""
    is_complete = Method.CONSOLIDATION in proposal.eligible and not any(
        verdict.reason in _NOT_TRIED for verdict in proposal.verdicts
    )
    if not is_complete or len(ctx.view.all(PODS)) < MIN_PODS_FOR_DELAY:
        return 0.0
    # In a busy cluster, the consolidateAfter of some node with pods ends in almost every pass.
    get_pods = ctx.candidate_cache.get_counted_pods
    waits = [
        verdict
        for verdict in proposal.verdicts
        if not (verdict.reason is Reason.TTL_NOT_EXPIRED and get_pods(verdict.subject.name))
    ]
    return min(MAX_DELAY_S if is_repeated else FIRST_DELAY_S, timers.get_next_end_s(ctx, waits))


def _get_reuse_if_unchanged_s(
    ctx: DisruptionContext, proposal: Proposal, unchanged_s: float
) -> float:
    """After its first minute, a cluster that stands still is searched after 2, 4 and 8 minutes."""
    if unchanged_s < MIN_UNCHANGED_S:
        return 0.0
    return min(
        unchanged_s,
        MAX_IDLE_S,
        timers.get_next_end_s(ctx, proposal.verdicts),
        timers.get_next_expiry_s(ctx, proposal.verdicts),
        timers.get_next_unprotected_s(ctx.view, ctx.moment),
    )
