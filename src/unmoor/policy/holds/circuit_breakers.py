"""Circuit breakers: cluster-wide conditions that stop voluntary disruption.

| condition | rationale |
|---|---|
| many nodes are NotReady | fewer nodes do not help (``unmoor.maxNotReadyRatio``) |
| moved pods of several workloads are unschedulable | the next simulation may be wrong too |
| several evicted workloads do not recover | the next eviction may fail for the same reason |
| the controller just started | its view may be incomplete (``unmoor.startupDelay``) |
| a setting is unknown or invalid | it may have been meant to pause or limit disruption |
| a Prometheus query fires or fails | an incident may be under way (``unmoor.alertQuery``) |
| Karpenter is down, in beside mode | nothing would launch a node for a pod that does not fit |

Each closes as soon as its condition ends. Manual deletions and cloud interruptions are not
affected. Failed replacements stop only their own pool; see ``pool_breaker``.

The query does not hold repair: a broken node raises alerts that need not name it, and may be the
one that runs Prometheus. Repair has its own holds for an outage; see ``repair_holds``.
"""

from collections.abc import Iterator

from msgspec.structs import replace

from unmoor.drain.recovery import failed_workloads, workload_recovery
from unmoor.model.duration import format_duration
from unmoor.model.formatting import format_names, pluralize
from unmoor.model.kinds import DISRUPTIONS
from unmoor.model.moment import add_seconds, rfc3339
from unmoor.model.state.snapshot import View
from unmoor.model.validation import truncate_text
from unmoor.policy.health import alerts
from unmoor.policy.health.zone_outage import DELETE_AFTER_RESCUE
from unmoor.policy.holds.types import HoldContext
from unmoor.policy.modes import permission, preconditions
from unmoor.steps.verdict import Ends, Hold, Reason

_OPEN = Reason.CIRCUIT_BREAKER_OPEN
TOLERATED_NOT_READY = 3
"""This many NotReady nodes never open the breaker, however small the cluster."""


def check_apply_only_mode(view: View) -> tuple[str, ...]:
    """Return a message if the controller only runs commands from ``unmoor apply``."""
    is_enabled = view.settings.apply_only and not view.identity.is_observing
    return ("commands start only through `unmoor apply` (unmoor.applyOnly)",) if is_enabled else ()


def check_startup_delay(ctx: HoldContext) -> Iterator[Hold]:
    delay_s = ctx.view.settings.startup_delay_s
    # The message has no countdown, so that repeats are merged into one event.
    if ctx.moment.mono < ctx.started_at + delay_s:
        delay = format_duration(delay_s)
        cause = f"disruption is on hold for {delay} after controller startup (unmoor.startupDelay)"
        yield Hold(_OPEN, cause, "", Ends.SOON)


def check_settings(ctx: HoldContext) -> Iterator[Hold]:
    """Name the first error. ``unmoor check`` and the event ``InvalidSetting`` list all."""
    if errors := ctx.view.settings.errors:
        first = replace(errors[0], value=truncate_text(errors[0].value), kept="")
        config_map = f"{ctx.view.identity.namespace}/{ctx.view.identity.settings_name}"
        count = "an error" if len(errors) == 1 else f"{len(errors)} errors"
        cause = f"ConfigMap {config_map} has {count}: {first.cause}"
        yield Hold(_OPEN, cause, first.remedy, Ends.BY_USER, is_warning=True)


def check_alert_query(ctx: HoldContext) -> Iterator[Hold]:
    if hold := alerts.find_hold(ctx.view, ctx.moment):
        yield hold


def check_karpenter(ctx: HoldContext) -> Iterator[Hold]:
    view = ctx.view
    if cause := preconditions.check_provisioner(view, ctx.moment):
        is_restarting = permission.get_karpenter_status(view, ctx.moment).is_restarting
        ends = Ends.SOON if is_restarting else Ends.WITH_CAUSE
        yield Hold(_OPEN, cause, "", ends, is_warning=True, may_wait=is_restarting)


def check_failed_workloads(ctx: HoldContext) -> Iterator[Hold]:
    view, command = ctx.view, ctx.command
    if not (command.moved if command else view.settings.checks_workload_health):
        return
    if breaker := failed_workloads.find_breaker(view, ctx.moment):
        is_early = any(found.is_early for found in breaker.failed)
        message = breaker.parts
        yield Hold(
            _OPEN,
            message.cause,
            message.remedy,
            Ends.WITH_CAUSE,
            breaker.until,
            detail=message.detail,
            may_wait=is_early,
        )


def check_not_ready(ctx: HoldContext) -> Iterator[Hold]:
    """Open the breaker if too many nodes are NotReady, not counting deleted or uninitialized
    ones.
    """
    view = ctx.view
    initialized = [n for n in view.present_nodes() if not n.is_deleting and n.is_initialized]
    not_ready = tuple(node.name for node in initialized if not node.is_ready)
    max_ratio = view.settings.max_not_ready_ratio
    if len(not_ready) > TOLERATED_NOT_READY and len(not_ready) > max_ratio * len(initialized):
        yield Hold(
            _OPEN,
            f"{len(not_ready)} of {pluralize(len(initialized), 'node')} are NotReady "
            f"({format_names(not_ready)}), more than unmoor.maxNotReadyRatio ({max_ratio:g}) "
            "allows",
            f"repair them, or {DELETE_AFTER_RESCUE}",
            Ends.WITH_CAUSE,
        )


def check_unschedulable_pods(ctx: HoldContext) -> Iterator[Hold]:
    """Open the breaker while the moved pods of several workloads are unschedulable.

    A pod counts for ``timing.workloadRecoveryTimeout`` after its command ended.
    """
    view, limit_s = ctx.view, ctx.view.settings.timing.workload_recovery_timeout_s
    stranded = [
        (add_seconds(finished_at, limit_s).replace(microsecond=0), command.name, pod, owner)
        for command in view.sorted(DISRUPTIONS)
        if (finished_at := command.status.finished_at)
        and ctx.moment.is_recent(finished_at, limit_s)
        if workload_recovery.has_moved_pods(view, command)
        for owner, pod in workload_recovery.find_stranded_pods(view, command, ctx.moment)
    ]
    if workload_recovery.are_several(view, (owner for *_, owner in stranded)):
        until, name, pod, _ = max(stranded, key=lambda found: found[0])
        cause = f"pod {pod}, moved by {name}, is unschedulable, as is one of another workload"
        remedy = f"add capacity for them, or wait until {rfc3339(until)}"
        yield Hold(_OPEN, cause, remedy, Ends.WITH_CAUSE, until)
