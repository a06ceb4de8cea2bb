"""Circuit breakers: cluster-wide conditions that stop voluntary disruption.

| condition | rationale |
|---|---|
| many nodes are NotReady | fewer nodes do not help (``unmoor.maxNotReadyRatio``) |
| moved pods are unschedulable | the last simulation was wrong, so the next may be too |
| several evicted workloads do not recover | the next eviction may fail for the same reason |
| the controller just started | its view may be incomplete (``unmoor.startupDelay``) |
| a Prometheus query fires or fails | an incident may be under way (``unmoor.alertQuery``) |
| Karpenter is down, in beside mode | nothing would launch a node for a pod that does not fit |

Each closes as soon as its condition ends. A running command continues, since its nodes are already
cordoned. Manual deletions and cloud interruptions are not affected. Failed replacements stop only
their own pool; see ``pool_breaker``.

The query does not hold repair: a broken node raises alerts that need not name it, and may be the
one that runs Prometheus. Repair has its own holds for an outage; see ``repair_holds``.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from datetime import datetime
from typing import NamedTuple

from unmoor.model.duration import format_duration
from unmoor.model.formatting import format_names, pluralize
from unmoor.model.kinds import DISRUPTIONS
from unmoor.model.moment import Moment, add_seconds, rfc3339
from unmoor.model.state.snapshot import View
from unmoor.policy.disruption.health import alerts, failed_workloads, node_health, workload_recovery
from unmoor.policy.modes import get_mode
from unmoor.policy.verdict import Method

TOLERATED_NOT_READY = 3
"""This many NotReady nodes never open the breaker, however small the cluster."""


class OpenBreaker(NamedTuple):
    """Why a breaker is open, and when it closes by itself if the cluster records that."""

    message: str
    until: datetime | None = None
    exempt: frozenset[str] = frozenset()
    """The methods that it does not hold. Repair is listed only if it has a node to act on."""


def evaluate_breakers(
    view: View, started_at: float, moment: Moment
) -> dict[str, OpenBreaker | None]:
    """Return each circuit breaker by name, or None if it is closed.

    ``started_at`` is the monotonic time of the controller's first pass.
    """
    breakers = {
        "quiet-after-start": _check_startup_delay(view, started_at, moment),
        "nodes-not-ready": _check_not_ready(view),
        "moved-pods-pending": _check_unschedulable_pods(view, moment),
        "workloads-not-recovered": _check_failed_workloads(view, moment),
        "alert-query": _check_alert_query(view, moment),
    }
    if not (mode := get_mode(view.identity)).launches_instances:
        problems = filter(None, [mode.check_provisioner(view, moment)])
        breakers["karpenter-down"] = map(OpenBreaker, problems)
    return {name: next(results, None) for name, results in breakers.items()}


def get_exempt_methods(breakers: Iterable[OpenBreaker | None]) -> frozenset[str]:
    """Return the methods that none of the open breakers holds. It is empty if none is open."""
    exempt = [breaker.exempt for breaker in breakers if breaker]
    return frozenset.intersection(*exempt) if exempt else frozenset()


def check_apply_only_mode(view: View) -> tuple[str, ...]:
    """Return a message if the controller only runs commands from ``unmoor apply``."""
    is_enabled = view.settings.apply_only and not view.identity.is_observing
    return ("commands start only through `unmoor apply` (unmoor.applyOnly)",) if is_enabled else ()


def _check_startup_delay(view: View, started_at: float, moment: Moment) -> Iterator[OpenBreaker]:
    delay_s = view.settings.startup_delay_s
    # The message has no countdown, so that repeats are merged into one event.
    if moment.mono < started_at + delay_s:
        delay = format_duration(delay_s)
        yield OpenBreaker(
            f"disruption is on hold for {delay} after controller startup (unmoor.startupDelay)"
        )


def _check_alert_query(view: View, moment: Moment) -> Iterator[OpenBreaker]:
    if hold := alerts.find_hold(view, moment):
        exempt = [Method.REPAIR] if any(node_health.list_unhealthy(view)) else []
        yield OpenBreaker(hold.message, hold.until, frozenset(exempt))


def _check_failed_workloads(view: View, moment: Moment) -> Iterator[OpenBreaker]:
    if view.settings.checks_workload_health and (
        hold := failed_workloads.find_breaker(view, moment)
    ):
        unhealthy = [Method.REPAIR] if any(node_health.list_unhealthy(view)) else []
        yield OpenBreaker(hold.message, hold.until, frozenset([Method.EMPTINESS, *unhealthy]))


def _check_not_ready(view: View) -> Iterator[OpenBreaker]:
    """Open the breaker if too many nodes are NotReady, not counting deleted or uninitialized
    ones.
    """
    initialized = [n for n in view.present_nodes() if not n.is_deleting and n.is_initialized]
    not_ready = tuple(node.name for node in initialized if not node.is_ready)
    max_ratio = view.settings.max_not_ready_ratio
    if len(not_ready) > TOLERATED_NOT_READY and len(not_ready) > max_ratio * len(initialized):
        yield OpenBreaker(
            f"{len(not_ready)} of {pluralize(len(initialized), 'node')} are NotReady "
            f"({format_names(not_ready)}), more than unmoor.maxNotReadyRatio ({max_ratio:g}) "
            "allows; repair or delete them"
        )


def _check_unschedulable_pods(view: View, moment: Moment) -> Iterator[OpenBreaker]:
    """Open the breaker while a pod that a command moved is unschedulable.

    It closes at the latest ``timing.workloadRecoveryTimeout`` after that command ended.
    """
    limit_s = view.settings.timing.workload_recovery_timeout_s
    for command in view.sorted(DISRUPTIONS):
        finished_at = command.status.finished_at
        if finished_at is None or not moment.is_recent(finished_at, limit_s):
            continue
        if not workload_recovery.has_moved_pods(view, command):
            continue
        if pod := workload_recovery.find_stranded_pod(view, command, moment):
            until = add_seconds(finished_at, limit_s).replace(microsecond=0)
            message = (
                f"pod {pod}, moved by {command.name}, is unschedulable: "
                f"add capacity for it, or wait {format_duration(limit_s)} after that command "
                f"(until {rfc3339(until)})"
            )
            yield OpenBreaker(message, until)
            return
