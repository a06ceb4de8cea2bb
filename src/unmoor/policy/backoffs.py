"""The table of backoffs: for how long a finished Disruption affects later decisions.

Decisions read their history from the Disruptions, so that it survives a restart. ``get_rule`` says
how long each cause of failure delays the next attempt. ``list_rows`` has a row for that and for
every other reader of finished commands, and a command is pruned only once no row keeps it.

A row describes commands by what they have recorded, and never asks its reader. It may therefore
keep more than the reader needs, but must never keep less.
"""

from collections.abc import Callable, Iterator, Sequence
from datetime import datetime
from functools import partial
from math import inf
from typing import NamedTuple

from unmoor.model.config.settings import Settings
from unmoor.model.disruption import Disruption, DisruptionPhase
from unmoor.model.failures import FailureCause
from unmoor.model.kinds import DISRUPTIONS, NODE_POOLS, NODES
from unmoor.model.moment import HOUR, MINUTE, Moment, add_seconds, exponential_delay_s
from unmoor.model.state.snapshot import View
from unmoor.policy.command_series import CommandSeries, Series

KEPT_FAILURES = 5
"""Failures are also counted as attempts, so this many are kept even if fewer set the delay."""
DEFAULT_WORKLOAD_COOLDOWN_S = 30 * MINUTE
MAX_MIN_READY_S = 1 * HOUR
"""A command ends once its pods are Ready. Their ``minReadySeconds`` count for at most this long."""
REPAIR_VERIFY_PERIOD_S = 1 * HOUR
"""A replacement that is healthy for this long shows that its repair has worked."""
REPAIR_HALT_S = 6 * HOUR
"""Repair is tried again this long after the launch of the node that halted it."""
_POOL_CAUSES = frozenset({FailureCause.LAUNCH, FailureCause.BREAKER})
"""The causes whose subject is a pool. A successful replacement resets their count."""


class BackoffRule(NamedTuple):
    """A delay that starts after the ``tolerated`` failures, and doubles with each further one.

    A failure counts for ``memory_s``. With ``min_kept``, the last failures of a subject count at
    any age, and at least that many are never pruned.
    """

    first_s: float
    max_s: float
    memory_s: float
    tolerated: int = 0
    min_kept: int = 0

    def get_delay_s(self, failures: int) -> float:
        return exponential_delay_s(self.first_s, failures - self.tolerated - 1, self.max_s)

    def count_kept(self) -> int:
        """Return how many of the last failures to keep, so that pruning never shortens a delay."""
        kept = self.min_kept
        while kept and self.get_delay_s(kept) < self.get_delay_s(kept + self.tolerated + 1):
            kept += 1
        return kept


def get_rule(view: View, cause: FailureCause) -> BackoffRule:
    timing = view.settings.timing
    cooldown_s, max_s = timing.uncordon_cooldown_s, timing.max_replacement_backoff_s
    match cause:
        case FailureCause.VALIDATION | FailureCause.REPLACEMENT:
            # A failure must still count when the retry after the longest delay fails.
            return BackoffRule(timing.replacement_backoff_s, max_s, 2 * max_s)
        case FailureCause.LAUNCH:  # A single failure may be specific to its node.
            return BackoffRule(timing.replacement_backoff_s, max_s, 2 * max_s, tolerated=1)
        case FailureCause.BREAKER:
            threshold = view.settings.max_consecutive_failures
            return get_rule(view, FailureCause.LAUNCH)._replace(min_kept=threshold)
        case FailureCause.EXCLUSION:
            return BackoffRule(cooldown_s, cooldown_s, cooldown_s)
        case FailureCause.SURGE | FailureCause.WORKLOAD_SURGE:
            return BackoffRule(cooldown_s, 4 * HOUR, inf, min_kept=KEPT_FAILURES)
        case FailureCause.RECOVERY:
            return BackoffRule(cooldown_s, 4 * HOUR, inf, tolerated=1, min_kept=KEPT_FAILURES)
        case FailureCause.SWITCHOVER:
            return BackoffRule(cooldown_s, 12 * HOUR, inf, min_kept=KEPT_FAILURES)
        case FailureCause.MAKING_ROOM:
            return BackoffRule(6 * HOUR, 6 * HOUR, 6 * HOUR)
        case FailureCause.PARTIAL_DRAIN:  # Any longer, and a busy pool runs out of movable pods.
            return BackoffRule(HOUR, HOUR, HOUR)


def get_halt_rule(view: View) -> BackoffRule:
    """The failures of a rollout have no cause in the index, since a user can reset their count."""
    timing = view.settings.timing
    first_s, max_s = timing.failed_offering_ttl_s, timing.max_failed_offering_ttl_s
    return BackoffRule(first_s, max_s, inf, min_kept=KEPT_FAILURES)


def get_workload_cooldown_s(settings: Settings) -> float:
    """Return for how long a move counts as recent."""
    cooldown_s = settings.workload_move_cooldown_s
    return DEFAULT_WORKLOAD_COOLDOWN_S if cooldown_s is None else cooldown_s


def list_recent(
    view: View, cause: FailureCause, subject: str | None, moment: Moment
) -> list[Disruption]:
    """Return the commands whose failures still count, in the order in which they ended."""
    recent = (
        command
        for command in view.failures(cause, subject)
        if moment.is_recent(command.status.finished_at, get_rule(view, cause).memory_s)
    )
    return sorted(recent, key=lambda command: command.status.finished_at or moment.wall)


def list_consecutive(view: View, cause: FailureCause, subject: str) -> list[Disruption]:
    """Return the subject's failures of any age since its count was last reset, oldest first."""
    failed = sorted(view.failures(cause, subject), key=lambda command: command.sort_key)
    reset = _find_reset(view, cause, subject)
    return [command for command in failed if reset is None or command.sort_key > reset.sort_key]


def _find_reset(view: View, cause: FailureCause, subject: str) -> Disruption | None:
    """Return a pool's last successful replacement, if a failure came before it."""
    if cause not in _POOL_CAUSES or not (failed := view.failures(cause, subject)):
        return None
    succeeded = (c for c in view.all(DISRUPTIONS).values() if c.phase is DisruptionPhase.SUCCEEDED)
    own = (c for c in succeeded if subject in c.replacement_pools and not c.spec.is_observed)
    last = max(own, key=lambda command: command.sort_key, default=None)
    return last if last and any(c.sort_key < last.sort_key for c in failed) else None


def get_retry_time(
    view: View, cause: FailureCause, failed: Sequence[Disruption], moment: Moment
) -> datetime | None:
    """Return when to retry after the last of these commands, or None if that is allowed now."""
    if not failed or len(failed) <= (rule := get_rule(view, cause)).tolerated:
        return None
    since, delay_s = failed[-1].status.finished_at or moment.wall, rule.get_delay_s(len(failed))
    return add_seconds(since, delay_s) if moment.is_recent(since, delay_s) else None


class Row(NamedTuple):
    """The commands that a reader depends on, in one series for each subject, oldest first.

    A command is kept for ``for_s`` after its end, and at any age while it is among the ``last`` of
    a series.
    """

    reader: str
    list_series: Callable[[], Series]
    for_s: float = 0.0
    last: int = 0

    def list_kept(self, moment: Moment) -> Iterator[Disruption]:
        if not (self.for_s or self.last):
            return
        for series in self.list_series():
            for newer, command in enumerate(reversed(series)):
                ended_at = command.status.finished_at or command.created_at
                if newer < self.last or moment.is_recent(ended_at, self.for_s):
                    yield command


def list_rows(view: View) -> Iterator[Row]:
    """Yield a row for each reader of finished commands."""
    history = CommandSeries(view)
    timing = view.settings.timing
    cooldown_s = get_workload_cooldown_s(view.settings)
    recovery_s = max(timing.workload_recovery_timeout_s, history.get_slowest_start_s())

    yield Row("workload cooldown", history.moves, for_s=cooldown_s)
    yield Row("recovery, and the breaker for unschedulable pods", history.moves, for_s=recovery_s)
    yield Row("reserved capacity", history.moves, for_s=timing.unschedulable_timeout_s)
    min_ready_s = min(history.get_longest_min_ready_s(), MAX_MIN_READY_S)
    yield Row("queues of the next wave", history.moves, for_s=min_ready_s)
    yield Row("lost replicas, their breaker and their domain", history.unrecovered, for_s=inf)
    yield Row("the evidence that ends those holds", history.moves_after_unrecovered, last=1)

    for cause in filter(view.failures, FailureCause):
        rule = get_rule(view, cause)
        # A failure that never expires is kept for the longest delay, and then as one of the last.
        memory_s = rule.max_s if rule.memory_s == inf else rule.memory_s
        yield Row(f"backoff: {cause}", partial(_list_failed, view, cause), for_s=memory_s)
        yield Row(f"count: {cause}", partial(_list_by_subject, view, cause), last=rule.count_kept())
        yield Row(f"reset: {cause}", partial(_list_resets, view, cause), last=1)
    yield Row("the plain plan for a retry", history.cancelled_replacements, last=1)
    yield Row("halted repair", history.repairs, for_s=REPAIR_VERIFY_PERIOD_S + REPAIR_HALT_S)

    yield Row("stage of a rollout", history.rollout_milestones, last=1)
    yield Row("verdict on a wave", history.rollout_unjudged, for_s=inf)
    yield Row("retry of a rollout", history.rollout_failures, last=get_halt_rule(view).count_kept())
    yield Row("nodes of a failed template", history.with_failed_nodes, for_s=inf)
    yield Row("repeated drift", history.drift_replacements, for_s=timing.max_replacement_backoff_s)
    yield Row("turns in a long rollout", history.in_drifted_pools, last=1)
    yield Row("pace", history.paced_drains, last=1)
    yield Row("current domain", history.drains_by_topology_key, last=1)

    yield Row("termination, and the cleanup of replacements", history.still_named, for_s=inf)
    # These fall back to a default, so they make do with what the history limit leaves.
    yield Row("estimates of durations, lasting savings and the scheduler's scoring", history.moves)


def _list_failed(view: View, cause: FailureCause) -> Series:
    failed = view.failures(cause)
    if cause is FailureCause.VALIDATION:  # Observed commands are withdrawn too often to keep.
        return [[command for command in failed if not command.spec.is_observed]]
    return [failed]


def _list_by_subject(view: View, cause: FailureCause) -> Series:
    """Return the consecutive failures of each pool, workload or node that still exists."""
    if cause in _POOL_CAUSES:
        subjects = [pool.name for pool in view.sorted(NODE_POOLS)]
    elif cause is FailureCause.WORKLOAD_SURGE:
        exclusions = (e for c in view.failures(cause) for e in c.status.excluded.values())
        subjects = [uid for e in exclusions for uid in e.owners if view.count_pods_owned_by(uid)]
    else:
        subjects = [node.uid for node in view.all(NODES).values()]
    return (list_consecutive(view, cause, subject) for subject in subjects)


def _list_resets(view: View, cause: FailureCause) -> Series:
    """A success is kept for as long as the failures that would count again without it."""
    resets = (_find_reset(view, cause, pool.name) for pool in view.sorted(NODE_POOLS))
    return ([reset] for reset in resets if reset)
