"""Checks for unsafe shutdown configurations and for leftovers of past shutdowns.

A node whose shutdown configuration is unknown is not reported, since its kubelet may be configured
to handle shutdowns.
"""

from collections.abc import Iterator
from datetime import datetime

from unmoor.analysis import shutdown_preview
from unmoor.analysis.check.finding import CheckContext, Finding
from unmoor.analysis.diagnosis import outage
from unmoor.lifecycle.shutdown import node_patches
from unmoor.lifecycle.shutdown.pod_cleanup import is_ended_by_shutdown
from unmoor.model.core.meta import Key, find_condition
from unmoor.model.core.node import Node
from unmoor.model.formatting import pluralize
from unmoor.model.kinds import PODS
from unmoor.model.moment import rfc3339
from unmoor.policy import stuck_instances
from unmoor.policy.shutdown import agent_annotation
from unmoor.policy.shutdown.non_graceful import format_items
from unmoor.policy.shutdown.schedule import ScheduledPod

DEFAULT_GRACE_S = 30
"""The API server's default, which does not indicate how long a pod needs."""
MAX_LEFTOVER_PODS = 5
"""A workload is reported if it has more than this many pods left over from node shutdowns."""


def check_graceful_shutdown(
    cluster: CheckContext, overrides: shutdown_preview.ShutdownOverrides
) -> Iterator[Finding]:
    """Find nodes on which a graceful shutdown would not work as configured.

    The agent may have no systemd inhibitor lock, the phases may take longer than logind allows, a
    pod may get less than its grace period, or a CSI plugin may stop before the pods that use it.
    """
    shortened_pods: dict[Key, str] = {}
    early_csi_plugins: dict[Key, str] = {}
    nodes_by_problem: dict[tuple[str, str, str], list[str]] = {}
    for node in cluster.view.present_nodes():
        if (preview := shutdown_preview.preview_shutdown(cluster.view, node, overrides)) is None:
            continue
        schedule = preview.schedule
        if schedule.exceeds_limit:
            problem = (
                "shutdown-exceeds-limit",
                shutdown_preview.describe_limit(schedule),
                shutdown_preview.RAISE_LIMIT_REMEDY,
            )
            nodes_by_problem.setdefault(problem, []).append(node.name)
        elif preview.error:
            fix = "run `unmoor agent --check-config` on the node"
            nodes_by_problem.setdefault(("shutdown-agent-failed", preview.error, fix), []).append(
                node.name
            )
        for pod in filter(_is_grace_too_short, schedule.pods):
            shortened_pods[pod.namespace, pod.name] = shutdown_preview.describe_shortfall(pod)
        early_csi_plugins |= {
            plugin.key: message
            for plugin, message in shutdown_preview.find_early_csi_plugins(
                cluster.view, node, schedule
            )
        }
    for (rule, message, fix), nodes in nodes_by_problem.items():
        yield cluster.make_finding(rule, f"node/{nodes[0]}", message, fix, nodes)
    fix = shutdown_preview.MORE_TIME_REMEDY
    if nodes_by_problem:
        fix = f"raise the limit, or {fix}"
    yield from _report_by_workload(cluster, "shutdown-cuts-off", shortened_pods, fix)
    yield from _report_by_workload(
        cluster, "shutdown-csi-order", early_csi_plugins, shutdown_preview.LATER_PHASE_REMEDY
    )


def _is_grace_too_short(pod: ScheduledPod) -> bool:
    """Return whether a shutdown gives the pod too little time to stop.

    A pod with the default grace period may have it shortened, as long as it gets some time.
    """
    is_tolerable = pod.requested_grace_s == DEFAULT_GRACE_S and pod.grace_s > 0
    return pod.is_cut_off or (pod.is_shortened and not is_tolerable)


def _report_by_workload(
    cluster: CheckContext, rule: str, messages: dict[Key, str], fix: str
) -> Iterator[Finding]:
    all_pods = cluster.view.all(PODS)
    for name, pods in cluster.group_by_workload(all_pods[key] for key in messages).items():
        node = pods[0].node_name
        message = f"on {node}, {messages[pods[0].key]} ({pluralize(len(pods), 'pod')} affected)"
        yield cluster.make_finding(
            rule, name, message, f"{fix}; see unmoor explain shutdown node/{node}"
        )


def check_outages(cluster: CheckContext) -> Iterator[Finding]:
    """Find nodes that are down, and Ready ones that are still tainted."""
    for node in cluster.view.present_nodes():
        if (state := outage.get_outage_state(node)) is None:
            continue
        ref, message = f"node/{node.name}", f"it {state.description}"
        if state.outcome == outage.READY_BUT_TAINTED.outcome:
            yield cluster.make_finding("ready-but-out-of-service", ref, message, state.remedy)
        elif since := _get_stale_taint_time(cluster, node):
            message = (
                f"it is Ready, but has had the taint {node_patches.TAINT.key} since "
                f"{rfc3339(since)}"
            )
            fix = "start its agent, or run `unmoor agent --uninstall` on the node"
            yield cluster.make_finding("shutdown-marks-left", ref, message, fix)
        elif state.outcome == outage.UNREACHABLE.outcome:
            pods = cluster.view.pods_on(node.name)
            if stuck := ["/".join(pod.key) for pod in pods if pod.is_stuck(cluster.moment.wall, 0)]:
                message += f"; terminating past the grace period: {format_items(stuck, 'pod')}"
                yield cluster.make_finding("pods-stuck-on-lost-node", ref, message, state.remedy)
            else:
                yield cluster.make_finding("node-lost", ref, message, state.remedy)
        elif state.outcome == outage.OUT_OF_SERVICE.outcome:
            fix = f"repair it, and start it after its pods and volumes are gone; {state.remedy}"
            yield cluster.make_finding("node-out-of-service", ref, message, fix)


def check_terminations(cluster: CheckContext) -> Iterator[Finding]:
    for claim, stuck in stuck_instances.find_stuck(cluster.view, cluster.moment):
        ref = f"{claim.terms.claim_kind.lower()}/{claim.name}"
        yield cluster.make_finding("instance-stuck-terminating", ref, stuck.cause, stuck.remedy)
    for pool, stuck in stuck_instances.find_recorded(cluster.view):
        ref = pool.terms.format_ref(pool.name)
        yield cluster.make_finding("instance-stuck-terminating", ref, stuck.cause, stuck.remedy)


def _get_stale_taint_time(cluster: CheckContext, node: Node) -> datetime | None:
    """Return when a Ready node was tainted, if its shutdown and reboot should be over by now."""
    cond = find_condition(node.status.conditions, node_patches.CONDITION)
    agent = agent_annotation.read_agent_annotation(node)
    since = (
        cond.last_transition_time if cond and node.is_ready and node.has_shutdown_taint else None
    )
    phases_s = agent.config.requested_s if agent else 0
    limit_s = phases_s + cluster.view.settings.timing.reboot_timeout_s
    return since if cluster.moment.since_s(since) > limit_s else None


def check_leftover_pods(cluster: CheckContext) -> Iterator[Finding]:
    max_pods = max(MAX_LEFTOVER_PODS, cluster.view.settings.shutdown_pod_history_limit or 0)
    for name, pods in cluster.group_by_workload(filter(is_ended_by_shutdown, cluster.pods)).items():
        if len(pods) > max_pods:
            message = f"{len(pods)} pods that node shutdowns terminated or rejected still exist"
            fix = "set unmoor.shutdownPodHistoryLimit, or delete them"
            yield cluster.make_finding("shutdown-pods-left", name, message, fix)
