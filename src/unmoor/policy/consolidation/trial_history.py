"""Lets the trials of a series of searches reuse what the earlier ones have found.

One command changes little, so most of the next search repeats the last one. The history only
decides what is suggested, and ``verify`` never reads it. It is counted in searches and not in time,
so that runs stay reproducible.

It is dropped when the configuration changes or a search finds nothing, so a saving that it has
hidden is found by a later search. A cluster with few pods has none.
"""

from collections.abc import Hashable, Sequence
from typing import NamedTuple

from unmoor.model.core.pod import Pod
from unmoor.model.kinds import CAPACITY_BUFFERS, NODE_OVERLAYS, NODE_POOLS
from unmoor.model.state.snapshot import View
from unmoor.policy.consolidation.kept_nodes import MIN_PODS
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.types import Candidate

MAX_POD_SEARCHES = 12
"""A pod's limits are reused in at most this many searches."""
SKIPPED_SEARCHES = 3
"""A set of nodes whose trial has failed is left out of this many searches. If no trial succeeds,
the trials go last for as many. They are not postponed for longer, since only they find a wave.
"""


class MoveLimits(NamedTuple):
    """The fields of a ``Move`` that are slow to compute, since they read the pod's workload."""

    pod: Pod
    may_make_room: bool
    is_single_replica: bool
    pdb_share: float


class TrialHistory:
    """The history of one series of searches. ``move_limits`` is keyed by the pod's UID."""

    def __init__(self, configuration: object = None, *, is_large: bool = False) -> None:
        self.configuration = configuration
        self.move_limits: dict[str, MoveLimits] = {}
        self.failed_sets = set[Hashable]() if is_large else None
        """None with few pods, where a trial often succeeds only with other random choices."""
        self._failed_in: dict[Hashable, int] = {}
        self._searches = 0
        self._trials_first_in = 0

    @property
    def are_trials_last(self) -> bool:
        """Whether the trials run only if the cheaper sources find nothing."""
        return self._searches < self._trials_first_in

    def put_trials_last(self) -> None:
        self._trials_first_in = self._searches + 1 + SKIPPED_SEARCHES

    def put_trials_first(self) -> None:
        self._trials_first_in = 0

    def advance(self) -> None:
        """Begin the next search, and drop what has become too old."""
        failed_in = {k: self._failed_in.get(k, self._searches) for k in self.failed_sets or ()}
        self._searches += 1
        oldest = self._searches - SKIPPED_SEARCHES
        self._failed_in = {key: at for key, at in failed_in.items() if at >= oldest}
        self.failed_sets = set(self._failed_in)
        if not self._searches % MAX_POD_SEARCHES:
            self.move_limits.clear()


def begin_search(ctx: DisruptionContext, nodes: Sequence[Candidate]) -> TrialHistory:
    """Return the history for a search among these nodes. It is kept only after ``keep``."""
    history = ctx.trial_history.pop(ctx.is_observing, None)
    configuration = get_configuration(ctx.view)
    is_large = sum(len(candidate.pods) for candidate in nodes) >= MIN_PODS
    if is_large and isinstance(history, TrialHistory) and history.configuration == configuration:
        history.advance()
        return history
    return TrialHistory(configuration, is_large=is_large)


def get_configuration(view: View) -> object:
    """Return what users have configured, to be compared with an earlier result."""
    return (
        view.settings,
        [(p.definition, p.metadata.annotations) for p in view.sorted(NODE_POOLS)],
        [overlay.spec for overlay in view.sorted(NODE_OVERLAYS)],
        [buffer.spec for buffer in view.sorted(CAPACITY_BUFFERS)],
    )


def keep(ctx: DisruptionContext, history: TrialHistory) -> None:
    ctx.trial_history[ctx.is_observing] = history
