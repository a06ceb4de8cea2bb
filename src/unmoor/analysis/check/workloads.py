"""Checks for workloads that node disruption would lose, kill early or fail to reschedule.

Findings are reported per workload, not per pod.
"""

from collections import Counter
from collections.abc import Iterator
from functools import partial

from unmoor.analysis.check.finding import CheckContext, Finding
from unmoor.analysis.check.local_volumes import find_limited_pods
from unmoor.analysis.check.rules import RULES
from unmoor.analysis.diagnosis.fixes import describe_fix
from unmoor.drain.deadlines import drain_deadline, forced_drain
from unmoor.drain.pods import tolerates_cordon
from unmoor.engine.pods import replacement
from unmoor.engine.pods.pod_info import required_anti_affinity
from unmoor.engine.scheduling import filters
from unmoor.engine.snapshot import daemon_overhead
from unmoor.model import names, resources
from unmoor.model.core.meta import parse_key, with_meta
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.duration import format_duration
from unmoor.model.formatting import format_names, join_limited, pluralize
from unmoor.model.kinds import DAEMON_SETS, NODES, PODS
from unmoor.policy import do_not_disrupt
from unmoor.policy.context import unsimulated
from unmoor.policy.jobs import job_failure, pod_progress, running_work
from unmoor.policy.replacement import static_replacement, unknown_types
from unmoor.policy.rescheduling.prediction import Drain, may_deadlock, predict_drain
from unmoor.policy.types import RemovalRejection

SPOT_NOTICE_S = 120.0
"""The notice that EC2 gives before it reclaims a spot instance."""
WIDESPREAD_RATIO = 0.5
"""A problem is widespread if it affects at least this fraction of the nodes."""
MAX_DIAGNOSED_PODS = 200_000
"""Limits the total pods scanned to explain immovable workloads. Each explanation scans every
pod.
"""
_LOST_AT_DEADLINE = (
    "their nodes are not consolidated, and once one drifts or expires, its local data is lost at "
    "the deadline that you have set"
)


def check_bare_pods(cluster: CheckContext) -> Iterator[Finding]:
    for pod in (pod for pod in cluster.evictable if pod.is_bare):
        message = f"it runs on {pod.node_name} and has no controller to recreate it"
        fix = "run it from a Deployment, StatefulSet or Job"
        yield cluster.make_finding("pod-without-owner", f"pod/{'/'.join(pod.key)}", message, fix)


def check_jobs(cluster: CheckContext) -> Iterator[Finding]:
    """Find Jobs that the drain of one node would fail, unless their pods are protected."""
    counts = Counter((pod.node_name, pod.metadata.controller) for pod in cluster.evictable)

    def describe(pod: Pod) -> str:
        evictions = counts[pod.node_name, pod.metadata.controller]
        return job_failure.describe_job_failure(cluster.view, pod, evictions)

    exposed = (pod for pod in cluster.evictable if describe(pod) and _may_lose_work(cluster, pod))
    for name, pods in cluster.group_by_workload(exposed).items():
        fix = job_failure.get_remedy(cluster.view, pods[0])
        yield _report_work(cluster, "eviction-fails-job", name, describe(pods[0]), fix, pods)


def _report_work(
    cluster: CheckContext, rule: str, name: str, message: str, fix: str, pods: list[Pod]
) -> Finding:
    impact, nodes = RULES[rule].impact, (pod.node_name for pod in pods)
    if cluster.is_keeping_a_node("running-work", pods):
        impact += ", so consolidation keeps them, and drift and expiration wait for the pods"
    return cluster.make_finding(rule, name, message, fix, nodes, impact=impact)


def check_template_sizes(cluster: CheckContext) -> Iterator[Finding]:
    """Find workloads whose pods are simulated as larger than they are."""
    describe = partial(replacement.describe_template_size, cluster.view)
    for name, pods in cluster.group_by_workload(filter(describe, cluster.evictable)).items():
        message, nodes = f"pod {pods[0].name}: {describe(pods[0])}", (p.node_name for p in pods)
        fix = replacement.TEMPLATE_SIZE_REMEDY
        yield cluster.make_finding("template-decides-size", name, message, fix, nodes)


def check_run_once_pods(cluster: CheckContext) -> Iterator[Finding]:
    """Find workloads other than Jobs that run to completion, unless their pods are protected."""
    describe = partial(running_work.describe_no_retry, cluster.view)
    owned = (pod for pod in cluster.evictable if not pod.is_unmanaged)
    exposed = (pod for pod in owned if describe(pod) and _may_lose_work(cluster, pod))
    for name, pods in cluster.group_by_workload(exposed).items():
        fix = (
            "make its controller retry evicted pods, or annotate them with "
            f"{names.DO_NOT_DISRUPT}=true"
        )
        yield _report_work(cluster, "eviction-loses-work", name, describe(pods[0]), fix, pods)


def check_schedulers(cluster: CheckContext) -> Iterator[Finding]:
    """Find workloads whose scheduler is not simulated, unless their pods are protected."""
    describe = partial(unsimulated.describe_other_scheduler, cluster.view)
    exposed = (pod for pod in cluster.evictable if describe(pod) and not _is_protected(pod))
    for name, pods in cluster.group_by_workload(exposed).items():
        nodes = (pod.node_name for pod in pods)
        yield cluster.make_finding(
            "scheduler-not-simulated", name, describe(pods[0]), unsimulated.SCHEDULER_REMEDY, nodes
        )


def _may_lose_work(cluster: CheckContext, pod: Pod) -> bool:
    return pod_progress.has_work(cluster.view, pod, cluster.moment) and not _is_protected(pod)


def _is_protected(pod: Pod) -> bool:
    return pod.is_do_not_evict or pod.metadata.annotations.get(names.DO_NOT_DISRUPT) == names.TRUE


def check_cordon_tolerations(cluster: CheckContext) -> Iterator[Finding]:
    """Find workloads whose pods can come back to a node that is being drained."""
    for name, pods in cluster.group_by_workload(
        filter(tolerates_cordon, cluster.evictable)
    ).items():
        message = f"a toleration matches {names.UNSCHEDULABLE} ({pluralize(len(pods), 'pod')})"
        fix = "tolerate only the taints that it needs, or run it as a DaemonSet"
        yield cluster.make_finding("pod-tolerates-cordon", name, message, fix)


def check_grace_periods(cluster: CheckContext) -> Iterator[Finding]:
    """Find pods whose grace period exceeds a deadline of their node."""
    nodes = cluster.view.sorted(NODES)
    limits = {node.name: ends for node in nodes if (ends := sorted(_list_deadlines(cluster, node)))}
    limited = (pod for pod in cluster.evictable if pod.node_name in limits)
    late = (pod for pod in limited if pod.grace_s > limits[pod.node_name][0][0])
    for name, pods in cluster.group_by_workload(late).items():
        limit_s, deadline_name, _ = limits[pods[0].node_name][0]
        exceeded = (fix for end_s, _, fix in limits[pods[0].node_name] if pods[0].grace_s > end_s)
        message = (
            f"terminationGracePeriodSeconds is {pods[0].grace_s}, but {deadline_name} of node "
            f"{pods[0].node_name} is {format_duration(round(limit_s))} "
            f"({pluralize(len(pods), 'pod')} affected)"
        )
        fix = f"shorten the grace period, or {' and '.join(exceeded)}"
        yield cluster.make_finding("grace-exceeds-deadline", name, message, fix)


def _list_deadlines(cluster: CheckContext, node: Node) -> Iterator[tuple[float, str, str]]:
    since = node.metadata.deletion_timestamp or cluster.moment.wall
    deleted = with_meta(node, deletion_timestamp=since)
    default_s = drain_deadline.get_default_deadline_s(cluster.view, node)
    if (length_s := drain_deadline.find_deadline(cluster.view, deleted).length_s) is not None:
        source = "terminationGracePeriod" if length_s == default_s else names.DRAIN_DEADLINE
        if length_s == cluster.view.settings.drain_deadline_s:
            source = "unmoor.drainDeadline"
        if source == "terminationGracePeriod":
            # A pod that waits for its turn or for a PDB is left only this share of the period.
            left_s = length_s * forced_drain.MAX_GRACE_SHARE
            fix = f"set {source} to at least twice the pod's grace period"
            yield left_s, "half the terminationGracePeriod", fix
        else:
            yield max(length_s, 0), "the drain deadline", f"raise {source}"
    if node.metadata.labels.get(names.CAPACITY_TYPE) == names.SPOT:
        yield SPOT_NOTICE_S, "the spot interruption notice", "run it on on-demand nodes"


def check_protected_nodes(cluster: CheckContext) -> Iterator[Finding]:
    """Find NodePools with half or more of their nodes protected indefinitely."""
    for nodes in cluster.managed.values():
        blocked, causes = [], set[str]()
        for candidate in nodes:
            protections = do_not_disrupt.find_protected_pods(
                cluster.view, candidate, candidate.pods, cluster.moment
            )
            node_causes = [
                f"{protected.annotation} on {name}"
                for protected in protections
                if protected.until is None
                for name in cluster.group_by_workload([protected.pod])
            ]
            if annotation := do_not_disrupt.get_node_protection(
                candidate.node, candidate.node_claim
            ):
                node_causes.append(f"{annotation} on nodes")
            if node_causes:
                blocked.append(candidate.node.name)
                causes.update(node_causes)
        if len(blocked) > 1 and len(blocked) >= WIDESPREAD_RATIO * len(nodes):
            message = (
                f"{len(blocked)} of its {len(nodes)} nodes are blocked by "
                f"{format_names((*sorted(causes),))}"
            )
            fix = "use a PodDisruptionBudget instead, or give these workloads dedicated nodes"
            yield cluster.make_finding(
                "do-not-evict-everywhere", nodes[0].node_pool.display_ref, message, fix, blocked
            )


def check_immovable_pods(cluster: CheckContext) -> Iterator[Finding]:
    """Find pods that fit on no other node, existing or new."""
    simulation = cluster.ctx.simulation
    if simulation is None:
        return
    nodes = [c for group in cluster.managed.values() for c in group if c.pods]
    stuck: list[Pod] = []
    by_name = {candidate.node.name: candidate for candidate in nodes}
    for index, candidate in enumerate(nodes):
        cluster.progress(f"simulating the removal of node {index + 1:,} of {len(nodes):,}")
        plan = static_replacement.simulate_removal(cluster.ctx, candidate)
        unschedulable = set(plan.unschedulable)  # A lookup in the plan would diagnose the pod.
        stuck += [pod for pod in candidate.pods if pod.key in unschedulable]
    limited = find_limited_pods(cluster, [candidate.node for candidate in nodes])
    stuck = [pod for pod in stuck if not limited.get(pod.key)]
    for index, (name, pods) in enumerate(cluster.group_by_workload(stuck).items()):
        cluster.progress(f"explaining {name}")
        message = f"{pluralize(len(pods), 'pod')} would fit on no other node, existing or new"
        fix = f"see unmoor explain pod/{'/'.join(pods[0].key)}"
        if index * len(cluster.pods) < MAX_DIAGNOSED_PODS:
            plan = static_replacement.simulate_removal(cluster.ctx, by_name[pods[0].node_name])
            failures = plan.unschedulable[pods[0].key]
            closest = tuple(f for f in failures if f.destination == failures[0].destination)
            message += f"; closest: {join_limited(map(str, closest), '; ')}"
            if remedy := describe_fix(cluster.view, [closest]):
                fix = f"to fit it {remedy}; {fix}"
        impact = _LOST_AT_DEADLINE if all(pod.key in limited for pod in pods) else ""
        held = (pod.node_name for pod in pods)
        yield cluster.make_finding("pod-immovable", name, message, fix, held, impact=impact)


def check_deadlocks(cluster: CheckContext) -> Iterator[Finding]:
    """Find PDBs and surges that, with a topology constraint, keep a node's drain from ending."""
    if cluster.ctx.simulation is None:
        return
    by_subject: dict[tuple[str, str], dict[str, RemovalRejection]] = {}
    for candidate in (c for group in cluster.managed.values() for c in group):
        if not may_deadlock(cluster.view, name := candidate.node.name):
            continue
        cluster.progress(f"simulating the drain of node {name}")
        outcome = static_replacement.simulate_removal(cluster.ctx, candidate)
        ctx = unknown_types.for_replacements(cluster.ctx, [name], outcome.node_claims)
        prediction = predict_drain(ctx, Drain([name], outcome))
        if outcome.is_feasible and prediction.deadlock and not prediction.without_deadlock:
            found = prediction.deadlock
            if pdb := found.evidence.get("budget"):
                key = "pdb-topology-deadlock", f"pdb/{pdb}"
            else:
                pod = cluster.view.all(PODS)[parse_key(found.evidence["pod"])]
                key = "surge-impossible", min(cluster.group_by_workload([pod]))
            by_subject.setdefault(key, {})[name] = found
    for (rule, subject), by_node in by_subject.items():
        first = by_node[min(by_node)]
        yield cluster.make_finding(rule, subject, first.cause, first.remedy, by_node)


def check_one_pod_per_node(cluster: CheckContext) -> Iterator[Finding]:
    """Find workloads whose anti-affinity sets a lower bound on the number of managed nodes."""
    managed = {c.node.name for members in cluster.managed.values() for c in members}
    anti_affine = (
        pod
        for pod in cluster.evictable
        if pod.node_name in managed
        if any(
            term.key == names.HOSTNAME and term.pod_selector.matches_pod(pod)
            for term in required_anti_affinity(pod, cluster.view)
        )
    )
    total = len(managed)
    for name, pods in cluster.group_by_workload(anti_affine).items():
        nodes = {pod.node_name for pod in pods}
        if len(nodes) > 1 and len(nodes) >= WIDESPREAD_RATIO * total:
            message = f"required anti-affinity spreads its pods over {len(nodes)} of {total} nodes"
            fix = "use a topology spread with maxSkew above 1 instead, or fewer and larger replicas"
            if not name.startswith(("deployment/", "replicaset/")):
                fix = (
                    "keep its members apart, since they may form a quorum, and let the pool launch "
                    "smaller instance types if these nodes are underutilized"
                )
            yield cluster.make_finding("one-pod-per-node", name, message, fix, nodes)


def check_daemon_sets(cluster: CheckContext) -> Iterator[Finding]:
    simulation = cluster.ctx.simulation
    if simulation is None:
        return
    all_daemons = daemon_overhead.DaemonSetTracker(cluster.view).all
    shortfalls: dict[str, dict[str, str]] = {}
    for node in simulation.state.nodes:
        if not (node.daemon_reserved and node.is_initialized and node.allocatable):
            continue
        free = resources.add(
            simulation.without_buffers().get_load(node.name).free, node.daemon_reserved
        )
        for daemon in daemon_overhead.matching_daemon_sets(
            all_daemons, node.name, node.labels, node.taints
        ):
            # If an older, smaller pod of the DaemonSet runs here, only the difference must fit.
            needed = daemon_overhead.missing_daemon_requests([daemon], node.pods)
            if failures := filters.filter_resources(needed, free):
                shortfalls.setdefault(daemon.uid, {})[node.name] = join_limited(map(str, failures))
    for daemon_set in cluster.view.sorted(DAEMON_SETS):
        if nodes := shortfalls.get(daemon_set.uid):
            first, name = min(nodes), f"daemonset/{'/'.join(daemon_set.key)}"
            message = (
                f"it does not fit on {pluralize(len(nodes), 'node')}; on {first}: {nodes[first]}"
            )
            fix = "lower its requests, give it a priority that preempts, or replace these nodes"
            yield cluster.make_finding("daemonset-does-not-fit", name, message, fix, nodes)
