"""Checks for capacity blocks that end, and for tasks that a node's expiry would interrupt."""

from collections.abc import Iterator, Mapping, Sequence
from math import ceil
from typing import NamedTuple

from unmoor.analysis.check.adoption import HandoverFacts
from unmoor.analysis.check.finding import CheckContext, Finding
from unmoor.drain.deadlines import forced_drain, lifetime
from unmoor.drain.deadlines.capacity_blocks import CapacityBlock
from unmoor.engine.pods.replacement import get_owner
from unmoor.model import names
from unmoor.model.config.settings import WAIT
from unmoor.model.core.pod import Pod
from unmoor.model.core.workload import Job
from unmoor.model.duration import format_duration, format_rounded
from unmoor.model.formatting import pluralize
from unmoor.model.karpenter.node_pool import NodePool, node_requirements
from unmoor.model.moment import HOUR
from unmoor.model.state.snapshot import View
from unmoor.policy import max_wait
from unmoor.policy.jobs import job_failure, pod_progress, running_work
from unmoor.policy.modes.permission import is_handed_over
from unmoor.policy.schedules import windows
from unmoor.policy.types import Candidate

LEAD_TIME = "unmoor.expirationLeadTime"
BLOCK_NOTICE_S = 24 * HOUR
"""Instances of a block's type are scarce, so even a planned replacement is reported this early."""


def check_capacity_blocks(cluster: CheckContext, facts: HandoverFacts) -> Iterator[Finding]:
    """Find the blocks that end within a day, or within two weeks if nothing replaces a node."""
    for members in cluster.managed.values():
        pool, by_block = members[0].node_pool, dict[CapacityBlock, list[str]]()
        for candidate in members:
            life = lifetime.get_lifetime(cluster.view, candidate.node_claim, pool)
            if life and life.block and candidate.pods:
                by_block.setdefault(life.block, []).append(candidate.node.name)
        for block, nodes in by_block.items():
            remedy = _find_missing_step(cluster, facts, pool)
            left_s = (block.deleted_at - cluster.moment.wall).total_seconds()
            if left_s <= (windows.HORIZON_S if remedy else BLOCK_NOTICE_S):
                message = f"it has {pluralize(len(nodes), 'node')} in {block.describe()}"
                remedy = remedy or "make sure that other capacity is available for the replacements"
                fix = f"extend the block, or {remedy}"
                yield cluster.make_finding(
                    "capacity-block-ends", pool.display_ref, message, fix, nodes
                )


def _find_missing_step(cluster: CheckContext, facts: HandoverFacts, pool: NodePool) -> str:
    """Return what the user must do so that unmoor replaces the nodes of a block, or ""."""
    allowed = node_requirements(pool).get(names.CAPACITY_TYPE)
    if not (allowed.allows(names.ON_DEMAND) or allowed.allows(names.SPOT)):
        return f"allow on-demand in {pool.terms.requirements}, so that its nodes can be replaced"
    if cluster.view.settings.expiration_lead_time_s is None:
        return f"set {LEAD_TIME} to a duration, so that its nodes are replaced first"
    if pool.name in facts.pools and not is_handed_over(facts.pools[pool.name]):
        return f"run `unmoor adopt {pool.display_ref}`, so that its nodes are replaced first"
    return ""


def check_long_tasks(cluster: CheckContext, facts: HandoverFacts) -> Iterator[Finding]:
    """Find the pools in which a task can start on a node that expires before the task ends.

    A node accepts new tasks until its lead time begins. How long a task takes is known only from
    the pods of its workload, whether they have finished or not.
    """
    view = cluster.view
    workloads = cluster.group_by_workload(pod for pod in cluster.pods if _cannot_retry(view, pod))
    for name, members in cluster.managed.items():
        pool = members[0].node_pool
        ttls_s = [pool.expire_after_s, *(lifetime.get_ttl_s(c.node_claim, pool) for c in members)]
        is_karpenters = name in facts.pools or view.identity.reports_beside
        if not (is_karpenters and (ttl_s := min(filter(None, ttls_s), default=0))):
            continue
        lead_s = min(view.settings.expiration_lead_time_s or 0, ttl_s * lifetime.MAX_LEAD_FRACTION)
        runs = [*_list_runs(cluster, members, workloads)]
        if too_long := [run for run in runs if run.needed_lead_s > lead_s]:
            longest = max(too_long)
            message = (
                f"a pod of {longest.workload} has run for {format_rounded(longest.length_s)}, but "
                f"a node accepts such pods until {format_duration(int(lead_s))} before "
                f"{pool.terms.expiry} ({format_duration(ttl_s)})"
            )
            needed_s = ceil(longest.needed_lead_s / HOUR) * HOUR
            fix = _describe_longer_lead(view, pool, ttl_s, needed_s)
            nodes = (node for run in too_long for node in run.nodes)
            yield cluster.make_finding(
                "task-outlasts-lead-time", pool.display_ref, message, fix, nodes
            )


class _LongestRun(NamedTuple):
    """The longest run of a workload's pods, and those nodes of one pool that have run any."""

    needed_lead_s: float
    length_s: float
    workload: str
    nodes: list[str]


def _cannot_retry(view: View, pod: Pod) -> bool:
    """Return whether the pod is a task for which expiration waits, or one that has finished."""
    if not (pod.runs_to_completion and pod.node_name) or pod.is_daemon_or_static:
        return False
    job = get_owner(view, pod)
    return bool(
        view.settings.running_jobs == WAIT
        or (isinstance(job, Job) and job_failure.has_no_retry(job))
        or job_failure.describe_job_failure(view, pod)
        or running_work.describe_no_retry(view, pod)
    )


def _list_runs(
    cluster: CheckContext, members: Sequence[Candidate], workloads: Mapping[str, Sequence[Pod]]
) -> Iterator[_LongestRun]:
    view, in_pool = cluster.view, {candidate.node.name: candidate.node for candidate in members}
    for name, pods in workloads.items():
        if not (own := [pod for pod in pods if pod.node_name in in_pool]):
            continue
        # The node of a finished pod may be gone, and the pool is then unknown.
        counted = (*own, *(pod for pod in pods if view.node(pod.node_name) is None))
        length_s, newest = max(_measure_run_s(cluster, p) for p in counted), own[-1]
        needed_s = length_s + max_wait.EXPIRY_MARGIN_S
        if newest.metadata.annotations.get(names.DO_NOT_DISRUPT) == names.TRUE:
            # Karpenter's own drain waits for it, at most for the terminationGracePeriod.
            period_s = forced_drain.get_grace_period_s(view, in_pool[newest.node_name])
            needed_s = 0.0 if period_s is None else length_s - period_s
        if length_s:
            yield _LongestRun(needed_s, length_s, name, [pod.node_name for pod in own])


def _measure_run_s(cluster: CheckContext, pod: Pod) -> float:
    """Return for how long the pod has worked, or 0 if that is unknown."""
    if (started_at := pod.status.start_time) is None:
        return 0.0
    if not pod.is_terminal:
        is_working = pod_progress.has_work_to_lose(cluster.view, pod, cluster.moment)
        return cluster.moment.since_s(started_at) if is_working else 0.0
    states = (status.state.terminated for status in pod.status.container_statuses)
    ends = [state.finished_at for state in states if state and state.finished_at]
    return (max(ends, default=started_at) - started_at).total_seconds()


def _describe_longer_lead(view: View, pool: NodePool, ttl_s: int, needed_s: float) -> str:
    """The lead time takes at most a share of the lifetime, so that may have to grow too."""
    fix = f"set {LEAD_TIME} to at least {format_duration(needed_s)}"
    if (view.settings.expiration_lead_time_s or 0) >= needed_s:
        fix = f"keep {LEAD_TIME}"
    if ttl_s < (min_ttl_s := needed_s / lifetime.MAX_LEAD_FRACTION):
        fix += f", and raise {pool.terms.expiry} to at least {format_duration(min_ttl_s)}"
    return fix
