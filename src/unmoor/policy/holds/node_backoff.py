"""Holds a node for a while after a command had to go on without it."""

from collections.abc import Iterator
from datetime import datetime

from msgspec.structs import replace

from unmoor.drain.surges import surge, surge_eligibility, surge_failure, surge_pdbs
from unmoor.model.core.node import Node
from unmoor.model.failures import FailureCause
from unmoor.model.moment import Moment, add_seconds, rfc3339
from unmoor.model.state.snapshot import View
from unmoor.policy import backoffs
from unmoor.policy.drift import rollout
from unmoor.policy.holds import workload_waits
from unmoor.policy.holds.types import HoldContext
from unmoor.policy.types import Candidate
from unmoor.steps.verdict import (
    EVENTUAL_METHODS,
    Ends,
    Evidence,
    Hold,
    Method,
    Reason,
    describe_until,
)


def check(ctx: HoldContext, candidate: Candidate) -> Iterator[Hold]:
    view, node, moment = ctx.view, candidate.node, ctx.moment
    holds = (
        _check_replacement_backoff(view, candidate, ctx.method, moment),
        _check_exclusion_cooldown(view, node, moment),
    )
    yield from filter(None, holds)
    if hold := _check_recovery_backoff(view, candidate, moment):
        # It protects a workload, so it has the same deadline as the rule that cancelled the drain.
        is_due = ctx.method in EVENTUAL_METHODS
        yield from workload_waits.limit(ctx, candidate, [hold]) if is_due else [hold]


def _check_replacement_backoff(
    view: View, candidate: Candidate, method: Method, moment: Moment
) -> Hold | None:
    """Return a hold while this method backs off from a failed or cancelled replacement.

    An empty node is not blocked, as it needs no replacement. Nor are other methods, which may
    choose a different one.
    """
    recent = backoffs.list_recent(view, FailureCause.REPLACEMENT, candidate.node.uid, moment)
    failed = [command for command in recent if command.spec.method == method]
    until = backoffs.get_retry_time(view, FailureCause.REPLACEMENT, failed, moment)
    if until is None or not candidate.pods:
        return None
    name, is_shortage = failed[-1].name, failed[-1].status.insufficient_capacity
    outcome = "found no capacity" if is_shortage else "failed or was cancelled"
    cause = f"its replacement in disruption {name} {outcome}"
    return _skip_until(Reason.REPLACEMENT_FAILED, cause, name, until)


def _check_exclusion_cooldown(view: View, node: Node, moment: Moment) -> Hold | None:
    """Return a hold if a running or recent command had to continue without this node.

    That happens when a user uncordons the node or the API server rejects an update to it.
    """
    for command in view.failures(FailureCause.EXCLUSION, node.uid):
        cooldown_s = backoffs.get_rule(view, FailureCause.EXCLUSION).first_s
        since = command.status.finished_at
        if not (command.is_running or moment.is_recent(since, cooldown_s)):
            continue
        if node.uid in command.uncordoned_uids:
            reason = Reason.MANUALLY_UNCORDONED
            cause = f"a user or a program untainted or uncordoned it in disruption {command.name}"
            remedy = "unless you did that, stop whatever edits the taints or cordons of nodes"
        else:
            reason, exclusion = Reason.NODE_UPDATE_REJECTED, command.status.excluded[node.name]
            cause = f"disruption {command.name} excluded it: {exclusion.message}"
            remedy = ""
        if since is None:
            detail = "skipped until timing.uncordonCooldown after that command ends"
            evidence: Evidence = {"disruption": command.name}
            return Hold(reason, cause, remedy, Ends.WITH_CAUSE, evidence=evidence, detail=detail)
        return _skip_until(reason, cause, command.name, add_seconds(since, cooldown_s), remedy)
    return None


def check_failed_surges(ctx: HoldContext, candidate: Candidate) -> Iterator[Hold]:
    """Hold the nodes of a workload after its surge has failed, twice as long with each failure.

    The hold ends early if the pod no longer surges, or if the failure halted a rollout that has
    started again. The end of the node's wait allows one attempt at once.
    """
    view, node = ctx.view, candidate.node
    if not view.failures(FailureCause.WORKLOAD_SURGE):
        return
    holds = {}
    for pod in candidate.pods:
        if not (failures := surge.list_failures(view, pod)):
            continue
        has_deadline = surge_pdbs.has_deadline(view, node, pod)
        failed = sorted((command for command, _ in failures.values()), key=lambda c: c.sort_key)
        last, exclusion = failures[failed[-1].name]
        hold, request = None, surge_eligibility.decide(view, pod)
        if pod.is_released and not surge.is_replaced(view, pod):
            # Its surge could not be undone, and another command would wait for the same pods.
            hold = Hold(Reason.SURGE_FAILED, surge.describe_wait(pod), "", Ends.WITH_CAUSE)
        elif pod.is_released or (request and (request.keeps_node or not request.obstacle)):
            until = backoffs.get_retry_time(view, FailureCause.SURGE, failed, ctx.moment)
            if until and not rollout.has_restarted_since(view, last):
                hold = _skip_until(Reason.SURGE_FAILED, exclusion.message, last.name, until)
        if hold:
            yields = has_deadline and not workload_waits.had_ended(view, node, pod, last)
            remedy = surge_failure.describe_remedy(view, pod)
            # The next attempt fails too unless something changes, so its time is not the end.
            holds[remedy] = replace(
                hold,
                ends=Ends.WITH_CAUSE,
                until=None,
                remedy=remedy,
                pods=(pod.key,),
                yields_to_max_wait=yields,
            )
    # Only the first few holds are read, and one without a deadline must be among them.
    yield from sorted(holds.values(), key=lambda hold: hold.yields_to_max_wait)


def _check_recovery_backoff(view: View, candidate: Candidate, moment: Moment) -> Hold | None:
    """Back off from a node whose drain was cancelled repeatedly because its pods did not recover.

    A pod that finds no other node returns to this one after the cancellation, and looks healthy.
    """
    node = candidate.node
    failed = sorted(view.failures(FailureCause.RECOVERY, node.uid), key=lambda c: c.sort_key)
    if (until := backoffs.get_retry_time(view, FailureCause.RECOVERY, failed, moment)) is None:
        return None
    exclusion = failed[-1].status.excluded[node.name]
    hold = _skip_until(Reason.REPLICAS_LOST, exclusion.message, failed[-1].name, until)
    return replace(hold, pods=workload_waits.find_pod_of(candidate, exclusion.owners))


def _skip_until(
    reason: Reason, cause: str, command: str, until: datetime, remedy: str = ""
) -> Hold:
    evidence = {"disruption": command, **describe_until(until)}
    detail = f"skipped until {rfc3339(until)}"
    return Hold(reason, cause, remedy, Ends.AT_TIME, until, evidence, detail=detail)
