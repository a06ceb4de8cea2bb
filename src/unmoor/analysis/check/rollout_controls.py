"""Checks for topology keys, paces and the windows of pods that cannot work as they are written."""

from collections.abc import Iterator, Sequence
from itertools import chain

from unmoor.analysis.check.finding import CheckContext, Finding
from unmoor.drain.deadlines import lifetime
from unmoor.drain.workloads.pod_groups import Gang, get_group
from unmoor.model import names
from unmoor.model.duration import format_duration
from unmoor.model.formatting import join_limited, pluralize
from unmoor.model.validation import truncate_text
from unmoor.policy.budgets import budgets
from unmoor.policy.forecast.estimate import Control, estimate_rounds
from unmoor.policy.jobs import running_work
from unmoor.policy.schedules import domains, pace, pod_windows, windows
from unmoor.policy.types import Candidate

_REMEDIES = {
    Control.WORKLOAD: "raise the maxUnavailable of that workload or of its PDB",
    Control.PACE: f"shorten {names.PACE}",
    Control.WINDOWS: f"add or lengthen windows in {names.MAINTENANCE_WINDOWS}",
    Control.POD_WINDOWS: f"add or lengthen the windows of its pods ({names.MAINTENANCE_WINDOWS})",
}


def check_topology_keys(cluster: CheckContext) -> Iterator[Finding]:
    """Find nodes that lack the label which their pool names as its topology key."""
    for members in cluster.managed.values():
        pool = members[0].node_pool
        if not (key := domains.get_key(pool)) or domains.validate_key(pool):
            continue
        started = [candidate.node for candidate in members if candidate.node.is_initialized]
        if not (missing := [node.name for node in started if not node.metadata.labels.get(key)]):
            continue
        stated = f"{domains.FIELD} is {truncate_text(key)!r}"
        if len(missing) == len(started):
            message = f"{stated}, but none of its nodes has that label"
            known = sorted({label for node in started for label in node.metadata.labels})
            fix = (
                f"use a label of its nodes, such as {names.closest_match(key, known) or names.ZONE}"
            )
        else:
            message = f"{stated}, but that label is missing on {pluralize(len(missing), 'node')}"
            fix = "add the label with kubectl label node, or use one that every node has"
        yield cluster.make_finding("topology-key-missing", pool.display_ref, message, fix, missing)


def check_gang_domains(cluster: CheckContext) -> Iterator[Finding]:
    """Find gangs that restart for each domain, because no command drains two domains."""
    cache = cluster.ctx.candidate_cache
    spans: dict[tuple[Gang, str], dict[str, list[Candidate]]] = {}
    for candidate in chain.from_iterable(cluster.managed.values()):
        domain = domains.get_domain(candidate.node_pool, candidate.node)
        if domain is None or not running_work.is_enabled(cluster.view, candidate.node_pool):
            continue
        for pod in cache.get_work_pods(candidate.node.name):
            if (gang := get_group(pod)) and cache.running_work.list_members(pod):
                by_domain = spans.setdefault((gang, domain.key), {})
                by_domain.setdefault(domain.value, []).append(candidate)
    for (gang, key), by_domain in spans.items():
        if len(by_domain) == 1:
            continue
        members = [*chain.from_iterable(by_domain.values())]
        message = f"{gang} runs in {len(by_domain)} domains of {truncate_text(key)!r}"
        fix = (
            "keep the gang in one domain with a pod affinity, or run it in a pool without "
            f"{names.ROLLOUT_TOPOLOGY_KEY}"
        )
        subject, nodes = members[0].node_pool.display_ref, (c.node.name for c in members)
        yield cluster.make_finding("gang-spans-domains", subject, message, fix, nodes)


def check_window_overlap(cluster: CheckContext) -> Iterator[Finding]:
    """Find nodes whose pods' windows are never open together with each other and the pool's."""
    view, now = cluster.view, cluster.moment.wall
    if not view.has_pod_windows:
        return
    for members in cluster.managed.values():
        pool = members[0].node_pool
        # For each set of annotations: an example of the conflict, its reasons and its nodes.
        conflicts: dict[tuple[str, ...], tuple[str, dict[str, None], set[str]]] = {}
        for reason in windows.REASONS:
            if reason == budgets.EMPTY or not pod_windows.get_next_open_time(pool, (), reason, now):
                continue
            for name in (candidate.node.name for candidate in members):
                sources = pod_windows.list_sources(view, name, reason)
                is_valid = sources and not any(source.errors for source in sources)
                if is_valid and not pod_windows.get_next_open_time(pool, sources, reason, now):
                    example = pod_windows.describe_conflict(pool, sources)
                    key = tuple(source.text for source in sources)
                    _, reasons, nodes = conflicts.setdefault(key, (example, {}, set()))
                    reasons[reason] = None
                    nodes.add(name)
        for example, reasons, nodes in conflicts.values():
            message = f"for {join_limited(reasons)}, {example}"
            fix = f"let the windows in {names.MAINTENANCE_WINDOWS} overlap, or separate these pods"
            yield cluster.make_finding(
                "windows-never-overlap", pool.display_ref, message, fix, nodes
            )


def check_rollout_length(cluster: CheckContext) -> Iterator[Finding]:
    """Find pools that a pace or windows cannot get through in the lifetime of a node."""
    now = cluster.moment.wall
    for members in cluster.managed.values():
        pool = members[0].node_pool
        ttls_s = [lifetime.get_ttl_s(candidate.node_claim, pool) for candidate in members]
        if not (ttl_s := min(filter(None, ttls_s), default=0)):
            continue
        for reason in (budgets.EXPIRED, budgets.DRIFTED):
            if not _is_limited(cluster, members, reason):
                continue
            estimate = estimate_rounds(cluster.ctx, members, reason)[pool.name]
            if estimate.ends_at is not None and (estimate.ends_at - now).total_seconds() <= ttl_s:
                continue
            is_paced = estimate.control is Control.PACE and pace.get_interval_s(pool, reason)
            if estimate.ends_at is None and not is_paced:
                continue  # Other rules report what never allows a node to go.
            message = (
                f"nodes expire after {format_duration(ttl_s)}, but replacing "
                f"{pluralize(len(members), 'node')} as {reason} {estimate.describe(now)} "
                f"({estimate.basis})"
            )
            remedy = _REMEDIES.get(estimate.control)
            fix = f"{f'{remedy}, or ' if remedy else ''}raise {pool.terms.budgets} or "
            nodes = (candidate.node.name for candidate in members)
            yield cluster.make_finding(
                "rollout-outlasts-expiry", pool.display_ref, message, fix + pool.terms.expiry, nodes
            )
            break


def _is_limited(cluster: CheckContext, members: Sequence[Candidate], reason: str) -> bool:
    pool = members[0].node_pool
    if pace.get_interval_s(pool, reason) or windows.select_windows(pool, reason):
        return True
    return any(pod_windows.list_sources(cluster.view, c.node.name, reason) for c in members)
