"""What would a node's shutdown harm, and what have shutdowns left behind?

Must not: report a node for having no known configuration; its kubelet may have one.
"""

from __future__ import annotations

from collections.abc import Iterator
from datetime import datetime

from unmoor.lifecycle.checking.finding import Cluster, Finding
from unmoor.lifecycle.explaining import outage
from unmoor.lifecycle.shutdown import marks, preview
from unmoor.lifecycle.shutdown.cleanup import is_ended_by_shutdown
from unmoor.model.base import Key, condition_of
from unmoor.model.kinds import NODES, PODS
from unmoor.model.moment import rfc3339
from unmoor.model.node import Node
from unmoor.model.wording import counted
from unmoor.policy.shutdown import published
from unmoor.policy.shutdown.schedule import ScheduledPod
from unmoor.policy.shutdown.situation import named

DEFAULT_GRACE_S = 30
"""The API server's default. It does not say how long a pod needs."""
LEFT_OVER_MAX = 5
"""So many pods that shutdowns ended may be left of one workload."""


def graceful(cluster: Cluster, overrides: preview.Overrides) -> Iterator[Finding]:
    """Find agents without a lock, phases above the limit, and pods that stop too soon."""
    short: dict[Key, str] = {}
    early: dict[Key, str] = {}
    alike: dict[tuple[str, str, str], list[str]] = {}
    for node in cluster.view.sorted(NODES):
        if (found := preview.preview_of(cluster.view, node, overrides)) is None:
            continue
        planned = found.schedule
        if planned.exceeds_limit:
            problem = ("shutdown-exceeds-limit", preview.about_limit(planned), preview.RAISE_LIMIT)
            alike.setdefault(problem, []).append(node.name)
        elif found.error:
            fix = "run `unmoor agent --check-config` on the node"
            alike.setdefault(("shutdown-agent-failed", found.error, fix), []).append(node.name)
        for pod in filter(_is_short, planned.pods):
            short[pod.namespace, pod.name] = preview.shortfall(pod)
        early |= {one.key: why for one, why in preview.early_plugins(cluster.view, node, planned)}
    for (rule, why, fix), nodes in alike.items():
        yield cluster.finding(rule, f"node/{nodes[0]}", why, fix, nodes)
    fix = "raise the limit, or " * bool(alike) + preview.MORE_TIME
    yield from _by_workload(cluster, "shutdown-cuts-off", short, fix)
    yield from _by_workload(cluster, "shutdown-csi-order", early, preview.LATER_PHASE)


def _is_short(pod: ScheduledPod) -> bool:
    is_tolerable = pod.own_grace_s == DEFAULT_GRACE_S and pod.grace_s > 0
    return pod.is_cut_off or (pod.is_shortened and not is_tolerable)


def _by_workload(cluster: Cluster, rule: str, whys: dict[Key, str], fix: str) -> Iterator[Finding]:
    every = cluster.view.all(PODS)
    for name, pods in cluster.by_workload(every[key] for key in whys).items():
        node = pods[0].node_name
        why = f"on {node}, {whys[pods[0].key]} ({counted(len(pods), 'pod')} affected)"
        yield cluster.finding(rule, name, why, f"{fix}; see unmoor explain shutdown node/{node}")


def outages(cluster: Cluster) -> Iterator[Finding]:
    """Find nodes that are down, and Ready ones that are still tainted."""
    for node in cluster.view.sorted(NODES):
        if (state := outage.state_of(node)) is None:
            continue
        subject, why = f"node/{node.name}", f"it {state.words}"
        if state.outcome == outage.READY_BUT_TAINTED.outcome:
            yield cluster.finding("ready-but-out-of-service", subject, why, state.remedy)
        elif since := _marked_too_long_since(cluster, node):
            why = f"it is Ready, but has had the taint {marks.TAINT.key} since {rfc3339(since)}"
            fix = "start its agent, or run `unmoor agent --uninstall` on the node"
            yield cluster.finding("shutdown-marks-left", subject, why, fix)
        elif state.outcome == outage.LOST.outcome:
            pods = cluster.view.pods_on(node.name)
            if stuck := ["/".join(pod.key) for pod in pods if pod.is_stuck(cluster.moment.wall, 0)]:
                why += f"; terminating past the grace period: {named(stuck, 'pod')}"
                yield cluster.finding("pods-stuck-on-lost-node", subject, why, state.remedy)
            else:
                yield cluster.finding("node-lost", subject, why, state.remedy)
        elif state.outcome == outage.OUT_OF_SERVICE.outcome:
            fix = f"repair it, and start it when its pods and volumes are gone; {state.remedy}"
            yield cluster.finding("node-out-of-service", subject, why, fix)


def _marked_too_long_since(cluster: Cluster, node: Node) -> datetime | None:
    """When a Ready node's agent marked it, if its phases and a reboot must be over by now."""
    said, agent = condition_of(node.status.conditions, marks.CONDITION), published.of_node(node)
    since = (
        said.last_transition_time if said and node.is_ready and node.has_shutdown_taint else None
    )
    phases_s = agent.config.requested_s if agent else 0
    limit_s = phases_s + cluster.view.settings.cadence.reboot_limit_s
    return since if cluster.moment.since_s(since) > limit_s else None


def left_over(cluster: Cluster) -> Iterator[Finding]:
    """Find workloads with many pods that a shutdown ended or rejected."""
    most = max(LEFT_OVER_MAX, cluster.view.settings.kept_shutdown_pods or 0)
    for name, pods in cluster.by_workload(filter(is_ended_by_shutdown, cluster.pods)).items():
        if len(pods) > most:
            why = f"{len(pods)} of its pods were ended or rejected by node shutdowns, and remain"
            fix = "set unmoor.keptShutdownPods, or delete them"
            yield cluster.finding("shutdown-pods-left", name, why, fix)
