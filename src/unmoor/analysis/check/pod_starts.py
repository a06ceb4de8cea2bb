"""Checks for workloads and nodes whose new pods cannot start, or need more time than they get."""

from collections.abc import Iterator

from unmoor.analysis.check.finding import CheckContext, Finding
from unmoor.drain.recovery.old_template import list_standbys
from unmoor.drain.workloads import workload_health
from unmoor.model.config.settings import START_TIMEOUTS
from unmoor.model.core.pod import Pod
from unmoor.model.duration import format_duration
from unmoor.model.formatting import format_names
from unmoor.model.kinds import ATTACHMENTS
from unmoor.policy.holds.replicas import name_halted_pool


def check_workloads(cluster: CheckContext) -> Iterator[Finding]:
    view, successors = cluster.view, cluster.ctx.candidate_cache.successors
    serving = (pod for pod in cluster.evictable if workload_health.is_serving(view, pod))
    failures = {
        pod.key: failure
        for pod in serving
        if (failure := successors.get_failure(pod, only_lasting=True))
        and not workload_health.is_opted_out(view, pod)
    }
    for node in filter(None, map(view.node, sorted({p.node_name for p in cluster.evictable}))):
        sharing = successors.find_sharing_volumes(node)
        failures |= {pod.key: failure for pod, failure in sharing}
    leaders = [pod for pod in cluster.evictable if _has_only_unready_standbys(cluster, pod)]
    with_leader = cluster.group_by_workload(leaders)
    yield from (_report_leader(cluster, name, pods[0]) for name, pods in with_leader.items())
    groups = cluster.group_by_workload(pod for pod in cluster.evictable if pod.key in failures)
    for name, members in groups.items():
        if name in with_leader:
            continue
        cause, remedy, _ = name_halted_pool(view, failures[members[0].key], cluster.moment)
        message = f"its pods would not come back after an eviction: {cause}"
        remedy = remedy or "make its new pods start, scale it down"
        fix = f"{remedy}, or {workload_health.describe_opt_out(members[0])}"
        nodes = (pod.node_name for pod in members)
        yield cluster.make_finding("pods-cannot-start", name, message, fix, nodes)


def _has_only_unready_standbys(cluster: CheckContext, pod: Pod) -> bool:
    """Return whether the pod is its workload's only ready one, while the others run as if idle."""
    view, owner = cluster.view, pod.metadata.controller
    if owner is None or not pod.is_ready or not view.count_unready_pods(owner.uid):
        return False
    if pod.runs_to_completion or workload_health.is_opted_out(view, pod):
        return False
    return any(
        standby.status.phase == "Running"
        and workload_health.has_failed_to_start(view, standby, cluster.moment)
        for standby in list_standbys(view, owner.uid)
    )


def _report_leader(cluster: CheckContext, name: str, leader: Pod) -> Finding:
    message = (
        f"only pod {leader.name} is ready, and the others run without becoming ready, like the "
        "standbys of a leader"
    )
    fix = f"if that is by design, {workload_health.describe_opt_out(leader)}; otherwise repair them"
    impact = "its only ready pod is not evicted, so a drain of its node hangs"
    nodes = [leader.node_name]
    return cluster.make_finding("pods-cannot-start", name, message, fix, nodes, impact=impact)


def check_nodes(cluster: CheckContext) -> Iterator[Finding]:
    for name, cause in workload_health.StuckNodes(cluster.view, cluster.moment).find_all().items():
        fix = workload_health.STUCK_NODE_REMEDY
        yield cluster.make_finding("node-cannot-start-pods", f"node/{name}", cause, fix, [name])


def check_attachments(cluster: CheckContext) -> Iterator[Finding]:
    """Report the nodes that have refused a volume for lack of slots."""
    refused: dict[tuple[str, str], list[str]] = {}
    for attachment in cluster.view.sorted(ATTACHMENTS):
        spec = attachment.spec
        if attachment.is_over_limit and cluster.view.node(spec.node_name):
            refused.setdefault((spec.node_name, spec.attacher), []).append(attachment.name)
    for (node, driver), attachments in sorted(refused.items()):
        message = (
            f"it has no slot for a further volume of {driver}, by the attachError of "
            f"VolumeAttachment {format_names(attachments)}"
        )
        fix = (
            "cordon the node and delete the pods that wait for a volume, and lower the attach "
            "limit that the driver reports"
        )
        yield cluster.make_finding(
            "node-cannot-attach-volumes", f"node/{node}", message, fix, [node]
        )


def check_timeouts(cluster: CheckContext) -> Iterator[Finding]:
    """Report the workloads that need longer than a timeout which the user has set."""
    view, settings = cluster.view, cluster.view.settings
    timeouts = {key: settings.get_timeout_s(key) for key in START_TIMEOUTS if settings.is_set(key)}
    replicas = (pod for pod in cluster.evictable if timeouts and not pod.runs_to_completion)
    for name, members in cluster.group_by_workload(replicas).items():
        usual_s = workload_health.get_start_time(view, members[0]).usual_s
        if short := [key for key, timeout_s in timeouts.items() if 0 < timeout_s < usual_s]:
            limits = ", ".join(f"{key} is {format_duration(timeouts[key])}" for key in short)
            message = f"its pods need {format_duration(usual_s)} to start, but {limits}"
            fix = "raise the setting, or remove it so that it follows each workload's start time"
            nodes = (pod.node_name for pod in members)
            yield cluster.make_finding("start-exceeds-timeout", name, message, fix, nodes)
