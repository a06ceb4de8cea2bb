"""Conformance cases for pods with ``status.nominatedNodeName``. Every public function is a case."""

from typing import Any

from tests.conformance.kube_scheduler.case import ConformanceCase
from tests.support.conformance.objects import (
    HOSTNAME,
    as_terminating,
    claim,
    container,
    csi_node,
    mounts,
    node,
    pod,
    required_anti_affinity,
    required_pod_affinity,
    selecting,
    spread,
    spreads,
    term,
    volume,
)
from unmoor.model.core.meta import JSON

NO_CPU = "Insufficient cpu"
DB, WEB = {"app": "db"}, {"app": "web"}


def _cluster(**fields: Any) -> list[JSON]:
    """Two nodes of a zone, and a pod nominated to a. Its node selector keeps it pending."""
    nominee = pod("nominee", **{"priority": 100, "nodeSelector": {"no": "node"}, **fields})
    nodes = [node("a", zone="1"), node("b", zone="1")]
    return [*nodes, {**nominee, "status": {"nominatedNodeName": "a"}}]


def nominee_holds_capacity_against_lower_priority() -> ConformanceCase:
    return ConformanceCase(_cluster(cpu="3"), pod(cpu="2"), "b", NO_CPU)


def nominee_holds_capacity_against_equal_priority() -> ConformanceCase:
    return ConformanceCase(_cluster(cpu="3"), pod(cpu="2", priority=100), "b", NO_CPU)


def higher_priority_ignores_nominee() -> ConformanceCase:
    return ConformanceCase(_cluster(cpu="3"), pod(cpu="2", priority=101), "a b")


def remaining_capacity_is_usable() -> ConformanceCase:
    return ConformanceCase(_cluster(cpu="3"), pod(cpu="1"), "a b")


def victim_and_nominee_both_count() -> ConformanceCase:
    victim = as_terminating(pod("victim", on="a", cpu="2"))
    return ConformanceCase([*_cluster(cpu="3"), victim], pod(cpu="1"), "b", NO_CPU)


def other_resources_stay_usable_during_preemption() -> ConformanceCase:
    victim = as_terminating(pod("victim", on="a", cpu="2"))
    incoming = pod(containers=[container(memory="1Gi")])
    return ConformanceCase([*_cluster(cpu="3"), victim], incoming, "a b")


def nominee_holds_host_port() -> ConformanceCase:
    ports = [{"ports": [{"hostPort": 80}]}]
    return ConformanceCase(_cluster(containers=ports), pod(containers=ports), "b", "free ports")


def nominee_holds_attachment() -> ConformanceCase:
    cluster = [*_cluster(**mounts("x")), csi_node("a", count=1)]
    for name in "xy":
        cluster += [claim(name, volume=f"v-{name}"), volume(f"v-{name}", claimed=name)]
    return ConformanceCase(cluster, pod(**mounts("y")), "b", "exceed max volume count")


def anti_affinity_sees_nominee_on_its_node_only() -> ConformanceCase:
    return ConformanceCase(_cluster(labels=DB), pod(**required_anti_affinity(term())), "b")


def anti_affinity_of_nominee_applies_on_its_node_only() -> ConformanceCase:
    incoming = pod(labels=DB, **required_anti_affinity(term(selector=selecting(app="other"))))
    return ConformanceCase(_cluster(**required_anti_affinity(term())), incoming, "b")


def anti_affinity_of_nominee_alone_is_skipped() -> ConformanceCase:
    """The plugin is skipped unless the pod has terms, or a bound pod's term selects it."""
    return ConformanceCase(_cluster(**required_anti_affinity(term())), pod(labels=DB), "a b")


def nominee_satisfies_no_affinity() -> ConformanceCase:
    return ConformanceCase(_cluster(labels=DB), pod(**required_pod_affinity(term())), "")


def nominee_counts_for_spread() -> ConformanceCase:
    return ConformanceCase(_cluster(labels=WEB), pod(labels=WEB, **spreads(spread(HOSTNAME))), "b")


def nominee_within_the_skew_is_accepted() -> ConformanceCase:
    incoming = pod(labels=WEB, **spreads(spread(HOSTNAME, maxSkew=2)))
    return ConformanceCase(_cluster(labels=WEB), incoming, "a b")
