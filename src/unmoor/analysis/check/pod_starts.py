"""Checks for workloads and nodes whose new pods cannot start, or need more time than they get."""

from collections.abc import Iterator

from unmoor.analysis.check.finding import CheckContext, Finding
from unmoor.model.config.settings import START_TIMEOUTS
from unmoor.model.duration import format_duration
from unmoor.model.formatting import format_names
from unmoor.model.kinds import ATTACHMENTS
from unmoor.policy.holds.replicas import name_halted_pool
from unmoor.policy.workloads import workload_health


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
    groups = cluster.group_by_workload(pod for pod in cluster.evictable if pod.key in failures)
    for name, members in groups.items():
        cause, remedy, _ = name_halted_pool(view, failures[members[0].key], cluster.moment)
        message = f"its pods would not come back after an eviction: {cause}"
        remedy = remedy or "make its new pods start, scale it down"
        fix = f"{remedy}, or {workload_health.describe_opt_out(members[0])}"
        nodes = (pod.node_name for pod in members)
        yield cluster.make_finding("pods-cannot-start", name, message, fix, nodes)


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
