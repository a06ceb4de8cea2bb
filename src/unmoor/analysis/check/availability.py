"""Checks for zones that are down, and workloads that the loss of a node or zone would take down."""

from collections import defaultdict
from collections.abc import Iterator

from msgspec.structs import replace

from unmoor.analysis.check.finding import CheckContext, Finding
from unmoor.drain.workloads.workload_health import get_workload, is_serving
from unmoor.model import names
from unmoor.model.core.node import Node
from unmoor.model.formatting import join_limited, pluralize

_RULES = {
    names.HOSTNAME: ("replicas-on-one-node", "on one node"),
    names.ZONE: ("replicas-in-one-zone", "in one zone"),
}


def check_replica_spread(cluster: CheckContext) -> Iterator[Finding]:
    """Report each workload once, and only if the cluster has another node or zone."""
    view, replicas = cluster.view, defaultdict[str, list[Node]](list)
    for pod in cluster.evictable:
        node = view.node(pod.node_name) if is_serving(view, pod) else None
        if node and (owner := get_workload(view, pod)) and owner.replicas != 1:
            replicas[f"{owner.kind.lower()}/{owner.namespace}/{owner.name}"].append(node)
    exposed: defaultdict[str, list[str]] = defaultdict(list)
    for name in sorted(name for name, nodes in replicas.items() if len(nodes) > 1):
        zones = {node.metadata.labels.get(names.ZONE, "") for node in replicas[name]}
        if len({node.name for node in replicas[name]}) == 1 < len(view.present_nodes()):
            exposed[names.HOSTNAME].append(name)
        elif len(zones) == 1 and zones < cluster.ctx.zones:
            exposed[names.ZONE].append(name)
    for key, workloads in exposed.items():
        (rule, where), count = _RULES[key], pluralize(len(workloads), "workload")
        message = f"all ready replicas of {count} run {where}: {join_limited(workloads)}"
        fix = f"add a topology spread constraint on {key}"
        finding = cluster.make_finding(rule, "cluster", message, fix)
        yield replace(finding, workloads=tuple(workloads))


def check_zones(cluster: CheckContext) -> Iterator[Finding]:
    for zone, outage in cluster.outages.items():
        subject = f"zone/{zone}"
        yield cluster.make_finding("zone-down", subject, outage.cause, outage.remedy, outage.failed)
