"""Checks for NodePools that cannot launch, overlap, or cannot replace their nodes."""

from collections.abc import Iterator, Sequence
from itertools import combinations

from unmoor.analysis.check.finding import CheckContext, Finding
from unmoor.analysis.diagnosis.gates import describe_initialization
from unmoor.analysis.diagnosis.schema import GateResult
from unmoor.analysis.explain.node_pool import build_limits_gate
from unmoor.drain.deadlines import lifetime
from unmoor.engine.cluster_state import NodeClaimTemplate
from unmoor.engine.scheduling.diagnosis import is_offered
from unmoor.model import names, resources
from unmoor.model.duration import format_duration
from unmoor.model.formatting import join_limited, pluralize
from unmoor.model.karpenter.api import Origin
from unmoor.model.karpenter.node_pool import validate
from unmoor.model.kinds import NODE_CLAIMS, NODE_POOLS
from unmoor.model.moment import rfc3339
from unmoor.model.requirement import Requirements
from unmoor.model.state.ownership import is_managed_node_claim
from unmoor.policy.budgets import budgets
from unmoor.policy.drift import rollout
from unmoor.policy.holds import budget_accounting
from unmoor.policy.provisioning.unready_nodes import has_failed_to_initialize
from unmoor.policy.repair import node_health
from unmoor.policy.replacement import unknown_types
from unmoor.policy.schedules import allowed_times, windows
from unmoor.policy.schedules.durations import estimate_round_s, measure_replacements
from unmoor.policy.types import Candidate

WEEK_S = 7 * 24 * 3600
SAMPLE_INTERVAL_S = 900
"""Budget schedules are sampled at this interval over the coming week."""
_NAME_LABELS = frozenset({names.PROVISIONER_NAME, names.NODE_POOL})


def check_configuration(cluster: CheckContext) -> Iterator[Finding]:
    for pool in cluster.view.sorted(NODE_POOLS):
        name = pool.display_ref
        nodes = [candidate.node.name for candidate in cluster.managed.get(pool.name, ())]
        for error in validate(pool):
            yield cluster.make_finding(
                "provisioner-unusable", name, error.cause, error.remedy, nodes
            )
        blocked = [
            reason
            for reason in budgets.list_reasons(pool)
            if not allowed_times.get_next_allowed_time(
                pool, reason, len(nodes) or 1, 0, cluster.moment.wall
            )
        ]
        note = ""
        if cluster.view.identity.reports_beside and budgets.EXPIRED in blocked:
            blocked.remove(budgets.EXPIRED)
            note = "; Karpenter still deletes nodes at expireAfter, without replacing them first"
        if blocked and (errors := windows.parse_windows(pool)[1]):
            message = f"its maintenance windows are invalid, which allows 0 nodes{note}"
            fix = f"correct {errors[0].field}: {errors[0].remedy}"
            yield cluster.make_finding("node-budget-never-allows", name, message, fix, nodes)
        elif blocked:
            subject = "budgets and maintenance windows" if windows.has_windows(pool) else "budgets"
            message = f"its {subject} allow 0 nodes at all times for: {join_limited(blocked)}{note}"
            fix = f"allow at least one node in {pool.terms.budgets}, or leave a gap in the schedule"
            yield cluster.make_finding("node-budget-never-allows", name, message, fix, nodes)


def check_rollouts(cluster: CheckContext) -> Iterator[Finding]:
    for pool in cluster.view.sorted(NODE_POOLS):
        if halt := rollout.find_halt(cluster.view, pool, cluster.moment):
            nodes = (candidate.node.name for candidate in cluster.managed.get(pool.name, ()))
            name = pool.display_ref
            yield cluster.make_finding("rollout-halted", name, halt.cause, halt.remedy, nodes)


def check_budget_gaps(cluster: CheckContext) -> Iterator[Finding]:
    """Find scheduled budgets outside whose windows no budget applies."""
    settings = cluster.view.settings
    caps = (settings.max_disrupted_nodes, settings.max_disrupted_nodes_per_provisioner)
    if caps != (None, None):
        return
    for pool in cluster.view.sorted(NODE_POOLS):
        parsed, errors = budgets.parse_budgets(pool)
        gaps, schedules = {}, list[str]()
        if not errors:
            for reason in budgets.REASONS:
                applying = [budget for budget in parsed if budgets.applies_to(budget, reason)]
                if applying and (gap := budgets.find_gap(applying, cluster.moment.wall)):
                    gaps[reason] = gap
                    schedules += (f'"{b.schedule}" for {b.duration}' for b in applying)
        if gaps:
            first = min(gaps.values())
            message = (
                f"its budgets for {join_limited(gaps)} apply only in scheduled windows "
                f"({join_limited(dict.fromkeys(schedules))}); none applies "
                + ("now" if first == cluster.moment.wall else f"at {rfc3339(first)}")
            )
            fix = f'add a budget without a schedule to {pool.terms.budgets}, such as nodes: "10%"'
            nodes = (candidate.node.name for candidate in cluster.managed.get(pool.name, ()))
            yield cluster.make_finding("node-budget-gap", pool.display_ref, message, fix, nodes)


def check_spent_budgets(cluster: CheckContext) -> Iterator[Finding]:
    """Find budgets that NotReady nodes use up, so that waiting for a command does not free them."""
    for name, members in cluster.managed.items():
        pool, ready = members[0].node_pool, [c.node.name for c in members if c.node.is_ready]
        if not 0 < len(ready) < len(members):
            continue
        not_ready = budget_accounting.list_not_ready(cluster.ctx, name)
        size, _ = budget_accounting.get_budget_counts(cluster.ctx, name)
        allowed = {
            r: budgets.get_allowed(pool, r, size, cluster.moment.wall) for r in budgets.REASONS
        }
        if spent := [r for r, a in allowed.items() if 0 < (a.max_nodes or 0) <= len(not_ready)]:
            message = (
                f"NotReady nodes use up its {allowed[spent[0]].message} for: {join_limited(spent)}"
            )
            fix = budget_accounting.describe_not_ready(cluster.view, not_ready)
            fix += f"; or raise {pool.terms.budgets}"
            yield cluster.make_finding("node-budget-spent", pool.display_ref, message, fix, ready)


def check_initialization(cluster: CheckContext) -> Iterator[Finding]:
    """Find nodes that never finished starting, and NodeClaims that never got a node."""
    view, moment, rule = cluster.view, cluster.moment, "node-not-initialized"
    for candidate in (c for members in cluster.managed.values() for c in members):
        node, is_repaired = candidate.node, node_health.is_enabled(candidate.node_pool)
        if has_failed_to_initialize(view, node, moment):
            age = format_duration(round(moment.since_s(node.metadata.creation_timestamp)))
            message = f"it has not initialized in {age}: {describe_initialization(view, node)}"
            fix = (
                f"correct that, or run kubectl delete node {node.name}; otherwise it stays until "
                f"it {'is repaired' if is_repaired else 'expires or drifts'}"
            )
            yield cluster.make_finding(rule, f"node/{node.name}", message, fix, [node.name])
    for claim in view.sorted(NODE_CLAIMS):
        age_s = moment.since_s(claim.metadata.creation_timestamp)
        has_node = claim.is_registered or view.nodes_by_provider_id(claim.provider_id)
        is_late = not has_node and age_s >= view.settings.timing.registration_timeout_s
        if is_late and not claim.is_deleting and is_managed_node_claim(claim, view.identity):
            ref = f"{claim.terms.claim_kind.lower()}/{claim.name}"
            message = f"no node has registered for it in {format_duration(round(age_s))}"
            fix = f"check that its controller runs, which deletes it, or run kubectl delete {ref}"
            yield cluster.make_finding(rule, ref, message, fix)


def _list_templates(cluster: CheckContext) -> Iterator[NodeClaimTemplate]:
    """Yield the NodeClaim templates of valid NodePools, except those inferred from node groups."""
    simulation = cluster.ctx.simulation
    if simulation and simulation.types:
        for template in simulation.state.templates:
            pool = cluster.view.node_pool(template.node_pool)
            if pool and not validate(pool) and pool.origin is not Origin.NODE_GROUP:
                yield template


def check_launchable(cluster: CheckContext) -> Iterator[Finding]:
    for template in _list_templates(cluster):
        name = template.terms.format_ref(template.node_pool)
        is_unusable = template.problem and not template.is_config_valid
        gap = unknown_types.describe_gap(cluster.ctx, template.node_pool) if is_unusable else ""
        if gap and unknown_types.may_have_newer_types(cluster.ctx, template.node_pool):
            if not unknown_types.has_priced_types(cluster.ctx, template.node_pool):
                yield cluster.make_finding(
                    "instance-types-unknown", name, gap, unknown_types.REMEDY
                )
        elif is_unusable:
            impact = "it launches no nodes, unless Karpenter knows such a type" if gap else ""
            fix = template.remedy or (
                f"correct {template.terms.requirements}; if the instance types exist, add them "
                "with --prices"
            )
            yield cluster.make_finding(
                "provisioner-unusable", name, template.cause or template.problem, fix, impact=impact
            )
        if template.types and not any(
            resources.fits(template.daemon_overhead, it.allocatable) for it in template.types
        ):
            requests = join_limited(
                " ".join(pair) for pair in resources.render(template.daemon_overhead).items()
            )
            message = f"DaemonSets request {requests}, more than any of its instance types has"
            fix = "lower their requests, or allow larger instance types"
            yield cluster.make_finding("daemonset-does-not-fit", name, message, fix)
        if (gate := build_limits_gate(template)).result is GateResult.REFUSE:
            yield cluster.make_finding("limit-reached", name, gate.message, gate.remedy)


def check_overlap(cluster: CheckContext) -> Iterator[Finding]:
    """Find pairs of NodePools that offer the same nodes to the same pods.

    The finding is reported for the one that is tried second.
    """
    for first, second in combinations((t for t in _list_templates(cluster) if t.types), 2):
        reqs_a, reqs_b = _drop_name_requirements(first), _drop_name_requirements(second)
        if set(map(str, first.taints)) != set(map(str, second.taints)):
            continue
        common = reqs_a.intersection(reqs_b)
        if not reqs_a.has_intersection(reqs_b) or not is_offered(second.types, common):
            continue
        name = second.terms.format_ref(second.node_pool)
        other = f"{first.terms.noun} {first.node_pool}"
        if first.weight == second.weight:
            message = f"{other} has the same weight ({first.weight}) and taints, and allows "
            message += "overlapping nodes; because of its name, it is tried first"
            fix = "give them different weights, or separate them by taints or requirements"
            yield cluster.make_finding("provisioner-overlap", name, message, fix)
        elif not first.limits and common == reqs_b and _defines_custom_labels(reqs_a, reqs_b):
            message = (
                f"{other} shadows it: it has a higher weight ({first.weight} vs. {second.weight}), "
                "no limits, and allows every node that this one does"
            )
            fix = f"raise its weight, set limits on {other}, or delete it"
            yield cluster.make_finding("provisioner-shadowed", name, message, fix)


def _drop_name_requirements(template: NodeClaimTemplate) -> Requirements:
    return Requirements.all_of(req for req in template.requirements if req.key not in _NAME_LABELS)


def _defines_custom_labels(first_reqs: Requirements, second_reqs: Requirements) -> bool:
    """Return whether the first NodePool defines every custom label that the second does.

    If it does not, pods can still select the second one by that label.
    """
    return first_reqs.is_compatible(second_reqs, undefined=names.PROVIDER_LABELS)


def check_expiry(cluster: CheckContext) -> Iterator[Finding]:
    """Find NodePools whose nodes expire faster than they can be replaced.

    Nodes are replaced one at a time across the cluster, so each NodePool takes up a share of the
    time. It is reported if that share exceeds the time in which its budgets allow disruption, or if
    all shares add up to more than 100% and its own is at least the average.
    """
    measured_s, basis = measure_replacements(cluster.view)
    estimates = {
        name: [*_estimate_replacements(cluster, nodes, measured_s)]
        for name, nodes in cluster.managed.items()
    }
    time_shares = {
        name: sum(seconds / max(ttl, 1) for seconds, ttl in per_node)
        for name, per_node in estimates.items()
        if per_node
    }
    total = sum(time_shares.values())
    for name, time_share in time_shares.items():
        nodes = cluster.managed[name]
        open_ratio = _get_budget_open_ratio(cluster, nodes)
        is_main_cause = total > 1 and time_share >= 1 / len(time_shares)
        if not open_ratio or not (time_share > open_ratio or is_main_cause):
            continue
        rollout_s, ttl_s = (
            sum(seconds for seconds, _ in estimates[name]),
            min(ttl for _, ttl in estimates[name]),
        )
        message = (
            f"nodes expire after {format_duration(ttl_s)}, and replacing "
            f"{pluralize(len(estimates[name]), 'node')} takes {format_duration(round(rollout_s))} "
            f"({basis})"
        )
        message += f"; budgets allow it {open_ratio:.0%} of the time" if open_ratio < 1 else ""
        message += (
            f"; other expirations take {total - time_share:.0%} of the time"
            if len(time_shares) > 1
            else ""
        )
        min_ttl_s = max(rollout_s / open_ratio, ttl_s * total)
        pool = nodes[0].node_pool
        fix = f"raise {pool.terms.expiry} well above {format_duration(round(min_ttl_s))}"
        node_names = (candidate.node.name for candidate in nodes)
        yield cluster.make_finding("expiry-too-short", pool.display_ref, message, fix, node_names)


def _estimate_replacements(
    cluster: CheckContext, nodes: Sequence[Candidate], measured_s: float | None
) -> Iterator[tuple[float, int]]:
    """Yield (time to replace, mean lifetime) in seconds for each node that has pods and a TTL.

    Empty nodes are skipped, because they are all deleted in one batch.
    """
    length_s = estimate_round_s(cluster.view, cluster.moment, nodes, 1, measured_s)
    jitter = cluster.view.settings.expiration_jitter
    for node in nodes:
        if node.pods and (ttl_s := lifetime.get_ttl_s(node.node_claim, node.node_pool)) is not None:
            yield length_s, round(ttl_s * (1 - jitter / 2))


def _get_budget_open_ratio(cluster: CheckContext, nodes: Sequence[Candidate]) -> float:
    pool = nodes[0].node_pool
    parsed, errors = budgets.parse_budgets(pool)
    if errors:
        return 0.0
    times = [
        cluster.moment.plus(s) for s in range(SAMPLE_INTERVAL_S // 2, WEEK_S, SAMPLE_INTERVAL_S)
    ]
    allowed = (
        budgets.get_most_restrictive(parsed, budgets.EXPIRED, len(nodes), at).max_nodes
        for at in times
        if windows.get_next_open_time(pool, budgets.EXPIRED, at) == at
    )
    return sum(max_nodes != 0 for max_nodes in allowed) / len(times)
