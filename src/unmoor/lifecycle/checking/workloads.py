"""Which workloads are lost, cut off, immovable or without room when nodes come and go?

Must not: report each pod of a workload by itself.
"""

from __future__ import annotations

from collections.abc import Iterator

from unmoor.engine import daemons, judge
from unmoor.engine.wish import required_apart
from unmoor.lifecycle.checking.finding import Cluster, Finding
from unmoor.model import names, resources
from unmoor.model.base import with_meta
from unmoor.model.duration import format_duration
from unmoor.model.kinds import DAEMON_SETS, NODES
from unmoor.model.node import Node
from unmoor.model.pod import Pod
from unmoor.model.wording import counted, joined, named
from unmoor.policy import drain, protection
from unmoor.policy.pods import may_return

SPOT_NOTICE_S = 120.0
"""How long before it reclaims a spot instance EC2 says so."""
WIDESPREAD = 0.5
"""From this share of the nodes on, something counts as being everywhere."""
EXPLAINED_PODS_MAX = 200_000
"""So many pods are gone through to say why workloads are immovable, for each workload all."""


def without_owner(cluster: Cluster) -> Iterator[Finding]:
    """Find pods that nothing creates again."""
    for pod in (one for one in cluster.evictable if one.is_naked):
        why = f"it runs on {pod.node_name}, and no controller would create it again"
        fix = "run it from a Deployment, StatefulSet or Job"
        yield cluster.finding("pod-without-owner", f"pod/{'/'.join(pod.key)}", why, fix)


def tolerating_cordon(cluster: Cluster) -> Iterator[Finding]:
    """Find workloads whose pods can come back to a node that is being drained (R1)."""
    for name, pods in cluster.by_workload(filter(may_return, cluster.evictable)).items():
        why = f"a toleration matches {names.UNSCHEDULABLE} ({counted(len(pods), 'pod')})"
        fix = "name the taints that it needs in its tolerations, or run it as a DaemonSet"
        yield cluster.finding("pod-tolerates-cordon", name, why, fix)


def long_grace(cluster: Cluster) -> Iterator[Finding]:
    """Find pods that ask for more time to stop than a deadline of their node leaves."""
    nodes = cluster.view.sorted(NODES)
    limits = {node.name: min(found) for node in nodes if (found := [*_deadlines(cluster, node)])}
    limited = (pod for pod in cluster.evictable if pod.node_name in limits)
    late = (pod for pod in limited if pod.grace_s > limits[pod.node_name][0])
    for name, pods in cluster.by_workload(late).items():
        limit_s, what, remedy = limits[pods[0].node_name]
        why = (
            f"terminationGracePeriodSeconds is {pods[0].grace_s}, but {what} of node "
            f"{pods[0].node_name} is {format_duration(round(limit_s))} "
            f"({counted(len(pods), 'pod')} affected)"
        )
        fix = f"shorten the grace period, or {remedy}"
        yield cluster.finding("grace-exceeds-deadline", name, why, fix)


def _deadlines(cluster: Cluster, node: Node) -> Iterator[tuple[float, str, str]]:
    since = node.metadata.deletion_timestamp or cluster.moment.wall
    deleted = with_meta(node, deletion_timestamp=since)
    default_s = cluster.view.settings.drain_deadline_s
    if (length_s := drain.deadline_of(deleted, default_s).length_s) is not None:
        source = "unmoor.drainDeadline" if length_s == default_s else names.DRAIN_DEADLINE
        yield max(length_s, 0), "the drain deadline", f"raise {source}"
    if node.metadata.labels.get(names.CAPACITY_TYPE) == names.SPOT:
        yield SPOT_NOTICE_S, "the spot interruption notice", "run it on on-demand nodes"


def protected(cluster: Cluster) -> Iterator[Finding]:
    """Find provisioners half or more of whose nodes an annotation protects without end."""
    for owner, nodes in cluster.managed.items():
        held, causes = [], set[str]()
        for one in nodes:
            found = protection.of_pods(cluster.view, one, one.pods, cluster.moment)
            mine = [
                f"{kept.annotation} on {name}"
                for kept in found
                if kept.until is None
                for name in cluster.by_workload([kept.pod])
            ]
            if annotation := protection.of_node(one.node, one.machine):
                mine.append(f"{annotation} on nodes")
            if mine:
                held.append(one.node.name)
                causes.update(mine)
        if len(held) > 1 and len(held) >= WIDESPREAD * len(nodes):
            why = f"{len(held)} of its {len(nodes)} nodes are held by {named((*sorted(causes),))}"
            fix = "use a PodDisruptionBudget instead, or give these workloads nodes of their own"
            yield cluster.finding("do-not-evict-everywhere", f"provisioner/{owner}", why, fix, held)


def immovable(cluster: Cluster) -> Iterator[Finding]:
    """Find pods that would have no place without their node, even on a new one."""
    simulation = cluster.look.simulation
    if simulation is None:
        return
    nodes = [one for some in cluster.managed.values() for one in some if one.pods]
    stuck: list[Pod] = []
    for number, one in enumerate(nodes):
        cluster.progress(f"simulating the removal of node {number + 1:,} of {len(nodes):,}")
        refused = simulation.without([one.node.name]).refused
        stuck += [pod for pod in one.pods if pod.key in refused]
    for number, (name, pods) in enumerate(cluster.by_workload(stuck).items()):
        cluster.progress(f"explaining {name}")
        why = f"{counted(len(pods), 'pod')} would fit on no other node, existing or new"
        if number * len(cluster.pods) < EXPLAINED_PODS_MAX:
            refusals = simulation.without([pods[0].node_name]).plan.refused[pods[0].key]
            closest = (str(one) for one in refusals if one.where == refusals[0].where)
            why += f"; closest: {joined(closest, '; ')}"
        fix = (
            "relax the constraint, or let a provisioner launch a node that meets it; see "
            f"unmoor explain pod/{'/'.join(pods[0].key)}"
        )
        yield cluster.finding("pod-immovable", name, why, fix, (pod.node_name for pod in pods))


def one_per_node(cluster: Cluster) -> Iterator[Finding]:
    """Find workloads whose anti-affinity sets a floor under the number of nodes."""
    apart = (
        pod
        for pod in cluster.evictable
        if any(
            term.key == names.HOSTNAME and term.selection.has(pod)
            for term in required_apart(pod, cluster.view)
        )
    )
    total = len(cluster.view.all(NODES))
    for name, pods in cluster.by_workload(apart).items():
        nodes = {pod.node_name for pod in pods}
        if len(nodes) > 1 and len(nodes) >= WIDESPREAD * total:
            why = f"required anti-affinity keeps its pods apart on {len(nodes)} of {total} nodes"
            fix = "use a topology spread constraint instead, or fewer and larger replicas"
            yield cluster.finding("one-pod-per-node", name, why, fix, nodes)


def daemon_sets(cluster: Cluster) -> Iterator[Finding]:
    """Find DaemonSets without room on a node that should run them."""
    simulation = cluster.look.simulation
    if simulation is None:
        return
    every = daemons.Daemons(cluster.view).all
    short: dict[str, dict[str, str]] = {}
    for place in simulation.scene.places:
        if not (place.reserved and place.is_initialized and place.allocatable):
            continue
        free = resources.add(simulation.load_of(place.name).free, place.reserved)
        for one in daemons.meant_for(every, place.name, place.labels, place.taints):
            # Where an older, smaller pod of it runs, only the difference needs room.
            needed = daemons.reserved_for([one], place.pods)
            if refusals := judge.room_refusals(needed, free):
                short.setdefault(one.uid, {})[place.name] = joined(map(str, refusals))
    for owner in cluster.view.sorted(DAEMON_SETS):
        if nodes := short.get(owner.uid):
            first, name = min(nodes), f"daemonset/{'/'.join(owner.key)}"
            why = f"it has no room on {counted(len(nodes), 'node')}; on {first}: {nodes[first]}"
            fix = "lower its requests, give it a priority that preempts, or replace these nodes"
            yield cluster.finding("daemonset-does-not-fit", name, why, fix, nodes)
