"""Runs every check and sorts the findings."""

from collections.abc import Callable, Collection, Iterator

from unmoor.analysis.check import (
    adoption,
    applications,
    availability,
    commitments,
    expiry,
    local_volumes,
    maintenance,
    manifests,
    node_pools,
    pdbs,
    pod_starts,
    ranking,
    repairs,
    rollout_controls,
    shutdowns,
    soft_taints,
    surges,
    workloads,
)
from unmoor.analysis.check.finding import CheckContext, Finding
from unmoor.analysis.check.rules import Severity
from unmoor.analysis.mistakes.objects import list_mistakes
from unmoor.analysis.mistakes.unread import check_unadopted_pools
from unmoor.analysis.shutdown_preview import ShutdownOverrides
from unmoor.model.moment import Moment
from unmoor.model.state.snapshot import View

_CHECKS: tuple[Callable[[CheckContext], Iterator[Finding]], ...] = (
    pdbs.check_pdbs,
    ranking.check_overrides,
    workloads.check_bare_pods,
    workloads.check_jobs,
    workloads.check_run_once_pods,
    workloads.check_schedulers,
    local_volumes.check_due_nodes,
    pod_starts.check_workloads,
    pod_starts.check_nodes,
    pod_starts.check_attachments,
    pod_starts.check_timeouts,
    workloads.check_template_sizes,
    surges.check_surges,
    surges.check_spreads,
    surges.check_older_adoptions,
    availability.check_replica_spread,
    workloads.check_cordon_tolerations,
    workloads.check_grace_periods,
    workloads.check_protected_nodes,
    workloads.check_one_pod_per_node,
    workloads.check_daemon_sets,
    node_pools.check_configuration,
    node_pools.check_budget_gaps,
    node_pools.check_spent_budgets,
    node_pools.check_initialization,
    node_pools.check_launchable,
    node_pools.check_overlap,
    node_pools.check_expiry,
    node_pools.check_rollouts,
    repairs.check_blocked,
    repairs.check_conditions,
    repairs.check_budgets,
    maintenance.check_backlog,
    rollout_controls.check_topology_keys,
    rollout_controls.check_gang_domains,
    rollout_controls.check_window_overlap,
    rollout_controls.check_rollout_length,
    maintenance.check_alert_query,
    availability.check_zones,
    maintenance.check_pauses,
    commitments.check_commitments,
    shutdowns.check_outages,
    shutdowns.check_terminations,
    shutdowns.check_leftover_pods,
)
_SLOW_CHECKS = {
    "pod-immovable": workloads.check_immovable_pods,
    "pdb-topology-deadlock": workloads.check_deadlocks,
}


def run_checks(
    view: View,
    moment: Moment,
    ignored: Collection[str] = (),
    progress: Callable[[str], None] = lambda _: None,
    overrides: ShutdownOverrides = ShutdownOverrides(),
    facts: adoption.HandoverFacts = adoption.HandoverFacts(),
) -> tuple[Finding, ...]:
    """Return the findings sorted by severity, rule and cost, except ``ignored`` rules."""
    cluster = CheckContext(view, moment, progress, has_webhook=facts.has_webhook)
    slow = (check for rule, check in _SLOW_CHECKS.items() if rule not in ignored)
    results = [finding for check in (*_CHECKS, *slow) for finding in check(cluster)]
    # A manifest may belong to a pool that was adopted with the command.
    unadopted = check_unadopted_pools(view, () if facts.is_manifests else facts.pools.values())
    results += (
        cluster.make_finding(m.rule, m.subject, m.cause, m.remedy, m.nodes, impact=m.impact)
        for m in (*list_mistakes(view), *unadopted)
    )
    results += applications.check_applications(
        cluster, cluster.evictable, ignored, is_old_dump=facts.is_old_dump
    )
    results += shutdowns.check_graceful_shutdown(cluster, overrides)
    results += maintenance.check_missed_expiry(cluster, facts)
    results += expiry.check_capacity_blocks(cluster, facts)
    results += expiry.check_long_tasks(cluster, facts)
    results += surges.check_released_pods(cluster, has_controller=facts.has_controller)
    results += surges.check_permission(cluster, is_forbidden=facts.chart_forbids_surge)
    # The list for `unmoor adopt` repeats each pause, which has a rule of its own here.
    pauses = {finding.why for finding in results if finding.rule == "paused"}
    results += (f for f in adoption.check_handovers(cluster, facts) if f.why not in pauses)
    results += soft_taints.check_leftovers(cluster, facts)
    if facts.is_manifests:
        invalid = list(manifests.check_manifests(cluster, facts.pools.values()))
        repeats = {("provisioner-annotation", f.object, f.why) for f in invalid}
        results = [f for f in (*results, *invalid) if (f.rule, f.object, f.why) not in repeats]
        ignored = (*ignored, *manifests.SKIPPED_RULES)
    return tuple(sorted((f for f in results if f.rule not in ignored), key=_sort_key))


def _sort_key(finding: Finding) -> tuple[int, str, float, str]:
    return (
        list(Severity).index(finding.severity),
        finding.rule,
        -(finding.nodes_cost_per_hour or 0),
        finding.object,
    )
