"""Checks the pods that a command evicts from nodes that stay."""

from tests.support.analysis.plan_validator.cluster import DumpedCluster
from tests.support.analysis.plan_validator.disruption_rules import Violations
from tests.support.analysis.plan_validator.objects import JSON, Node, Pod, dig

_OWNERS = "metadata.ownerReferences"


def finish_running(cluster: DumpedCluster) -> None:
    """A plan begins as if the partial drains in the dump had gone as their commands recorded."""
    claims = cluster.objects["NodeClaim"] | cluster.objects["Machine"]
    hosts = {
        f"machine/{name}": dig(claim, "status.nodeName") or "" for name, claim in claims.items()
    }
    for command in cluster.objects["Disruption"].values():
        if dig(command, "status.finishedAt") or dig(command, "spec.observed"):
            continue
        targets = {key: to for to, keys in dig(command, "spec.moves").items() for key in keys}
        drains, excluded = dig(command, "spec.partialDrains"), dig(command, "status.leftOut")
        listed = (key for d in drains if d["node"]["name"] not in excluded for key in d["pods"])
        for pod in filter(None, map(cluster.pods.get, listed)):
            to = targets.get(pod.key, "")
            node = cluster.nodes.get(hosts.get(to, to.removeprefix("node/")), pod.node)
            cluster.bind(pod, None if pod.is_terminating else node)
    for tainted in cluster.nodes.values():
        tainted.taints = [t for t in tainted.taints if t["key"] != "unmoor.dev/making-room"]


def find_nodes_and_pods(cluster: DumpedCluster, command: JSON) -> tuple[list[Node], list[Pod]]:
    """Return the partly drained nodes, and those of the listed pods that are on them."""
    listed = {partial["node"]: partial["pods"] for partial in command.get("partialDrains", ())}
    nodes = [cluster.nodes[name] for name in listed if name in cluster.nodes]
    return nodes, [pod for n in nodes for pod in n.pods.values() if pod.key in listed[n.name]]


def check(cluster: DumpedCluster, command: JSON) -> Violations:
    """Check the rules that apply only to partial drains, before the command changes the cluster."""
    if not (partials := command.get("partialDrains")):
        return
    nodes, pods = find_nodes_and_pods(cluster, command)
    names, keys = {node.name for node in nodes}, {pod.key for pod in pods}
    if command["method"] != "consolidation" or not command["nodes"] or names & {*command["nodes"]}:
        yield "partial-drain", "only a consolidation that removes other nodes may make room"
    first, later = command["moves"][: len(pods)], command["moves"][len(pods) :]
    if {move["pod"] for move in first} != keys:
        yield "move-order", "the pods that make room are not the first to move"
    for move in command["moves"]:
        if move["pod"] in keys and move["to"] in names:
            yield "taints", f"{move['pod']} moves to {move['to']} while that is partly drained"
    for partial in partials:
        for key in sorted({*partial["pods"]} - keys):
            yield "partial-drain", f"{key} is not on {partial['node']}"
        arriving = {move["pod"] for move in later if move["to"] == partial["node"]}
        if {*partial["roomFor"]} != arriving:
            yield "room-for", f"{sorted(arriving)} move to {partial['node']}"
    yield from (("not-movable", pod.key) for pod in pods if not _is_movable(cluster, pod))


def _is_movable(cluster: DumpedCluster, pod: Pod) -> bool:
    """A single replica, running work and a pod with a volume are never taken to make room."""
    peers = (p for p in cluster.pods.values() if p.node and p.namespace == pod.namespace)
    return (
        bool(pod.owner)
        and not pod.is_fixed
        and sum(dig(other.raw, _OWNERS) == dig(pod.raw, _OWNERS) for other in peers) > 1
        and pod.spec.get("restartPolicy", "Always") == "Always"
        and not any({"persistentVolumeClaim", "ephemeral"} & {*v} for v in dig(pod.spec, "volumes"))
    )
