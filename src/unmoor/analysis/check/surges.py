"""Checks for outages that a surge would prevent, and for surges that cannot start or end."""

from collections.abc import Iterable, Iterator

from msgspec.structs import replace

from unmoor.analysis import released_pods
from unmoor.analysis.check.adoption import is_kept_by_karpenter
from unmoor.analysis.check.finding import CheckContext, Finding
from unmoor.analysis.plan.projection import Projection
from unmoor.drain.pdbs import pdb_checks
from unmoor.drain.surges import surge_eligibility, surge_refusals, surge_spread
from unmoor.drain.surges.surge_eligibility import SETTING
from unmoor.drain.workloads import deployments
from unmoor.model import handover, names
from unmoor.model.core.meta import with_meta
from unmoor.model.core.pod import Pod
from unmoor.model.formatting import format_names, join_limited, pluralize
from unmoor.model.state.snapshot import View
from unmoor.policy.types import Candidate


def check_surges(cluster: CheckContext) -> Iterator[Finding]:
    view = cluster.view
    obstacles: dict[str, str] = {}
    exposed: list[Pod] = []
    if surge_eligibility.is_possible(view):
        for pod in cluster.evictable:
            own = cluster.get_surge_view(pod)
            decision = surge_eligibility.decide(own, pod) if pod.is_ready else None
            if decision is not None and decision.obstacle and not decision.is_default:
                value, _ = surge_eligibility.get_annotation(view, pod) or (names.TRUE, "")
                # An invalid value is reported as a mistake.
                if value in surge_eligibility.VALUES or not decision.keeps_node:
                    obstacles[pod.uid] = decision.obstacle
            elif decision is None and _is_exposed(cluster, pod):
                exposed.append(pod)
    refused = (pod for pod in cluster.evictable if pod.uid in obstacles)
    for name, pods in cluster.group_by_workload(refused).items():
        message = surge_eligibility.describe_obstacle(pods[0], obstacles[pods[0].uid])
        fix = f'remove the obstacle, or set its annotation {names.SURGE} to "false"'
        yield cluster.make_finding("surge-impossible", name, message, fix)
    if workloads := sorted(cluster.group_by_workload(exposed)):
        message = (
            f"starting the new pod first would keep {pluralize(len(workloads), 'single replica')} "
            f"running during a drain: {join_limited(workloads)}"
        )
        fix = f"set {SETTING} to all, or annotate them with {names.SURGE}=true"
        yield cluster.make_finding("surge-would-help", f"setting/{SETTING}", message, fix)


def check_spreads(cluster: CheckContext) -> Iterator[Finding]:
    view = cluster.view
    spread = (pod for pod in cluster.evictable if _may_skew_spread(view, pod))
    surging = (
        pod for pod in spread if surge_eligibility.will_surge(cluster.get_surge_view(pod), pod)
    )
    if workloads := sorted(cluster.group_by_workload(surging)):
        message = (
            "the topology spreads of these Deployments count the old pod during a surge: "
            f"{join_limited(workloads)}"
        )
        fix = f"add matchLabelKeys: [{names.POD_TEMPLATE_HASH}] to each constraint"
        finding = cluster.make_finding("surge-skews-spread", "cluster", message, fix)
        yield replace(finding, workloads=tuple(workloads))


def list_skewed_workloads(cluster: CheckContext, surging: list[Pod]) -> tuple[str, ...]:
    """Return the Deployments of these pods whose surges may skew their topology spreads."""
    spread = (pod for pod in surging if _may_skew_spread(cluster.view, pod))
    return tuple(sorted(cluster.group_by_workload(spread)))


def _may_skew_spread(view: View, pod: Pod) -> bool:
    if not any(surge_spread.list_spreads_counting_released(pod)):
        return False
    deployment = deployments.get_deployment(view, pod)
    return deployment is not None and deployment.spec.desired > 1


def check_older_adoptions(cluster: CheckContext) -> Iterator[Finding]:
    """Find what the pools that an earlier release adopted would gain from the current mark."""
    for candidates in cluster.managed.values():
        pool = candidates[0].node_pool
        annotations = pool.metadata.annotations
        if names.SURGE_BY_DEFAULT in annotations or not handover.is_marked(annotations):
            continue
        marked = Projection(cluster.view, cluster.moment)
        marked.put(with_meta(pool, annotations=annotations | {names.SURGE_BY_DEFAULT: names.TRUE}))
        fix = f"run `kubectl annotate {pool.display_ref} {names.SURGE_BY_DEFAULT}=true`"
        if freed := _find_freed_nodes(cluster, marked, candidates):
            pdbs = format_names(sorted({name for own in freed.values() for name in own}))
            message = f"unlike those of a newly adopted pool, its surges do not pass {pdbs}"
            yield cluster.make_finding(
                "surge-would-pass-pdb", pool.display_ref, message, fix, freed
            )
        surging = (p for c in candidates for p in c.pods if surge_eligibility.will_surge(marked, p))
        evicted = (pod for pod in surging if not surge_eligibility.will_surge(cluster.view, pod))
        if workloads := sorted(cluster.group_by_workload(evicted)):
            message = (
                "unlike in a newly adopted pool, these Deployments do not surge, although their "
                f"rolling updates do: {join_limited(workloads)}"
            )
            yield cluster.make_finding("surge-would-keep-replicas", pool.display_ref, message, fix)


def _find_freed_nodes(
    cluster: CheckContext, marked: View, candidates: Iterable[Candidate]
) -> dict[str, list[str]]:
    """Return the nodes that PDBs keep now but not in the ``marked`` view, with those PDBs."""
    return {
        c.node.name: blocking
        for c in candidates
        if (blocking := _list_strict_pdbs(cluster.view, c.pods, is_passed=False))
        and not _list_strict_pdbs(marked, c.pods, is_passed=False)
        and not is_kept_by_karpenter(cluster, c)
    }


def list_passed_pdbs(cluster: CheckContext, pool: str, surging: list[Pod]) -> tuple[str, ...]:
    """Return the PDBs that are passed in a pool although no workload's annotation asks for it.

    The ``surging`` pods include those that pass their PDBs only once they are ready.
    """
    view, pods = cluster.view, (pod for c in cluster.managed.get(pool, ()) for pod in c.pods)
    unannotated = (pod for pod in pods if not surge_eligibility.get_annotation(view, pod))
    now = _list_strict_pdbs(view, unannotated, is_passed=True)
    return tuple(sorted({*now, *_list_strict_pdbs(view, surging, is_passed=False)}))


def _list_strict_pdbs(view: View, pods: Iterable[Pod], *, is_passed: bool) -> list[str]:
    """Return the PDBs that need all their pods, and that these pods' surges pass, or do not."""
    return [
        f"pdb/{pdb.namespace}/{pdb.name}"
        for pod in pods
        for pdb in pdb_checks.get_pdbs(view, pod)
        if pdb.needs_all_pods and surge_eligibility.passes_pdb(view, pod, pdb) is is_passed
    ]


def check_permission(cluster: CheckContext, *, is_forbidden: bool) -> Iterator[Finding]:
    if is_forbidden and cluster.view.settings.surge == "all":
        yield cluster.make_finding(
            "setting-invalid",
            f"setting/{SETTING}",
            f"{SETTING} is all, but the chart's values do not permit surges",
            "set the value surge.enabled to true, or pass the file that does with another --from",
            impact="no pod can surge",
        )


def check_released_pods(cluster: CheckContext, *, has_controller: bool | None) -> Iterator[Finding]:
    view, moment = cluster.view, cluster.moment
    for pod in cluster.pods:
        why = released_pods.describe_abandonment(view, pod, moment, has_controller=has_controller)
        if why:
            fix = released_pods.describe_remedy(view, pod, has_controller=has_controller)
            yield cluster.make_finding("surge-abandoned", f"pod/{'/'.join(pod.key)}", why, fix)


def _is_exposed(cluster: CheckContext, pod: Pod) -> bool:
    """Return whether a drain takes the pod's workload down, although the pod could surge."""
    view = cluster.view
    deployment = deployments.get_deployment(view, pod)
    if deployment is None or deployment.spec.desired != 1:
        return False
    if surge_eligibility.get_annotation(view, pod) or surge_refusals.find_refusal(view, pod):
        return False
    return not pdb_checks.is_blocked_by_pdbs(pod, cluster.ctx.candidate_cache.get_pdbs(pod))
