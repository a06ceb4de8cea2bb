"""Checks for maintenance windows that are too short or too rare, the alert query and pauses."""

from collections import Counter
from collections.abc import Iterator, Sequence
from datetime import datetime
from math import ceil

from unmoor.analysis.check.adoption import HandoverFacts
from unmoor.analysis.check.finding import CheckContext, Finding
from unmoor.drain.deadlines import lifetime
from unmoor.model import names
from unmoor.model.duration import format_duration
from unmoor.model.formatting import pluralize
from unmoor.model.karpenter.node_claim import CLAIM_DRIFTED
from unmoor.model.kinds import NODE_POOLS
from unmoor.model.moment import add_seconds, rfc3339
from unmoor.model.state import pause
from unmoor.model.state.snapshot import View
from unmoor.policy.budgets import budgets
from unmoor.policy.drift import rollout
from unmoor.policy.expiration import expiry
from unmoor.policy.forecast.estimate import count_at_once
from unmoor.policy.health import alerts
from unmoor.policy.holds import expiry_forecast
from unmoor.policy.schedules import allowed_times, domains, pod_windows, windows
from unmoor.policy.schedules.durations import estimate_round_s, measure_replacements
from unmoor.policy.schedules.rounds import read_limits
from unmoor.policy.types import Candidate


def check_backlog(cluster: CheckContext) -> Iterator[Finding]:
    """Find pools whose drifted or expired nodes cannot all be replaced in the next window."""
    view, now = cluster.view, cluster.moment.wall
    for members in cluster.managed.values():
        pool = members[0].node_pool
        for reason in (budgets.DRIFTED, budgets.EXPIRED):
            period = windows.find_next_period(windows.select_windows(pool, reason), now)
            if period is None:
                continue
            due = [c for c in members if c.pods and _is_due(view, c, reason, period.start)]
            start = allowed_times.get_next_allowed_time(pool, reason, len(members), 0, period.start)
            if not due or start is None:
                continue
            needed_s, basis = _estimate_backlog(cluster, due, reason, start)
            if needed_s <= (open_s := max((period.end - start).total_seconds(), 0)):
                continue
            message = (
                f"replacing {pluralize(len(due), f'{reason.lower()} node')} takes "
                f"{format_duration(round(needed_s))} ({basis}), but the window that ends at "
                f"{rfc3339(period.end)} leaves {format_duration(round(open_s))}"
            )
            annotation = names.MAINTENANCE_WINDOWS
            fix = f"add or lengthen windows in {annotation}, or raise {pool.terms.budgets}"
            nodes = (candidate.node.name for candidate in due)
            yield cluster.make_finding("window-too-short", pool.display_ref, message, fix, nodes)


def _is_due(view: View, candidate: Candidate, reason: str, at: datetime) -> bool:
    if reason == budgets.DRIFTED:
        return candidate.node_claim.has(CLAIM_DRIFTED)
    due = expiry.get_expiry(view, candidate.node_claim, candidate.node_pool)
    return due is not None and due.due_at <= at


def _estimate_backlog(
    cluster: CheckContext, due: Sequence[Candidate], reason: str, at: datetime
) -> tuple[float, str]:
    """Return the seconds needed to replace the nodes from ``at``, and the basis of the estimate."""
    settings, pool = cluster.view.settings, due[0].node_pool
    limits = read_limits(cluster.view, pool, len(cluster.managed[pool.name]), reason)
    at_once, _ = count_at_once(limits, at)
    measured_s, basis = measure_replacements(cluster.view)
    mean_s = estimate_round_s(cluster.view, cluster.moment, due, at_once, measured_s)
    canaries = int(
        reason == budgets.DRIFTED and len(due) > 1 and rollout.has_canary(cluster.view, pool)
    )
    by_domain = Counter(domains.get_drain_domain(node) for node in due[canaries:])
    rounds = canaries + sum(ceil(count / at_once) for count in by_domain.values())
    interval_s = limits.interval_s
    waits_s = (rounds - 1) * interval_s + canaries * max(settings.drift_bake_time_s - interval_s, 0)
    paced = f" with {format_duration(interval_s)} between them" if interval_s else ""
    return rounds * mean_s + waits_s, f"{at_once} at a time{paced}, {basis}"


def check_missed_expiry(cluster: CheckContext, facts: HandoverFacts) -> Iterator[Finding]:
    """Find nodes that Karpenter would expire before the limits of their pool let unmoor act."""
    findings = [*_check_missed_windows(cluster, facts)]
    yield from findings
    reported = {node for finding in findings for node in finding.nodes}
    for pool, nodes, cause, fix in expiry_forecast.find_missed(cluster.view, cluster.moment):
        if pool.name in cluster.managed and not reported.issuperset(nodes):
            yield cluster.make_finding("expires-unreplaced", pool.display_ref, cause, fix, nodes)


def _check_missed_windows(cluster: CheckContext, facts: HandoverFacts) -> Iterator[Finding]:
    """Find nodes that Karpenter would expire before a window lets unmoor replace them."""
    for name, members in cluster.managed.items():
        pool = members[0].node_pool
        is_karpenters = name in facts.pools or cluster.view.identity.reports_beside
        if not (is_karpenters and (windows.parse_windows(pool)[0] or cluster.view.has_pod_windows)):
            continue
        missed = sorted((at, c.node.name) for c in members if (at := _find_miss(cluster, c)))
        if not missed:
            continue
        message = (
            f"Karpenter would expire {pluralize(len(missed), 'node')} before the next window in "
            f"which unmoor may act, first {missed[0][1]} at {rfc3339(missed[0][0])}"
        )
        fix = f"raise {pool.terms.expiry}, or " + (
            f"add windows for {budgets.EXPIRED} to {names.MAINTENANCE_WINDOWS}"
            if windows.select_windows(pool, budgets.EXPIRED) or not windows.has_windows(pool)
            else f"add {budgets.EXPIRED} to a window's reasons, so that nodes are replaced in it"
        )
        nodes = (node for _, node in missed)
        yield cluster.make_finding("window-misses-expiry", pool.display_ref, message, fix, nodes)


def _find_miss(cluster: CheckContext, candidate: Candidate) -> datetime | None:
    """Return the node's expiry if it is in the calendar's range, and comes before its window."""
    pool, now = candidate.node_pool, cluster.moment.wall
    due = expiry.get_expiry(cluster.view, candidate.node_claim, pool)
    if due is None or due.expires_at > add_seconds(now, windows.HORIZON_S):
        return None
    allowed, since = windows.select_windows(pool, budgets.EXPIRED), now
    sources = pod_windows.list_sources(cluster.view, candidate.node.name, budgets.EXPIRED)
    if not (sources or windows.parse_windows(pool)[0]):
        return None
    if allowed or sources:
        # Before the pool is adopted, the due time does not include the lead yet.
        lead_s = due.ttl_s * lifetime.MAX_LEAD_FRACTION
        since = max(now, min(due.due_at, add_seconds(due.expires_at, -lead_s)))
    period = windows.find_next_period(allowed or windows.parse_windows(pool)[0], since)
    if sources:
        period = next(iter(pod_windows.list_overlaps(pool, sources, budgets.EXPIRED, since)), None)
    return due.expires_at if period is None or period.start >= max(due.expires_at, now) else None


def check_pauses(cluster: CheckContext) -> Iterator[Finding]:
    """List the pauses in effect, so that none is forgotten."""
    view, moment = cluster.view, cluster.moment
    if paused := pause.get_cluster_pause(view, moment):
        subject = f"configmap/{view.identity.settings_name}"
        yield cluster.make_finding("paused", subject, f"the cluster is {paused}", pause.RESUME_ALL)
    for pool in view.sorted(NODE_POOLS):
        if paused := pause.get_annotated_pause(pool, moment):
            fix = pause.describe_resume(pool)
            nodes = (member.node.name for member in cluster.managed.get(pool.name, ()))
            yield cluster.make_finding("paused", pool.display_ref, f"it is {paused}", fix, nodes)
    for node in view.present_nodes():
        if paused := pause.get_annotated_pause(node, moment):
            subject, fix = f"node/{node.name}", f"remove the annotation {names.PAUSED}"
            yield cluster.make_finding("paused", subject, f"it is {paused}", fix, [node.name])


def check_alert_query(cluster: CheckContext) -> Iterator[Finding]:
    if hold := alerts.find_hold(cluster.view, cluster.moment):
        subject = f"configmap/{cluster.view.identity.settings_name}"
        yield cluster.make_finding("alert-query-holds", subject, hold.message, hold.remedy)
