"""Finds drains that cannot finish, by simulating the cluster as it is during the drain.

A drained node is cordoned, but it stays a topology domain until it is deleted, and its pods count
for spread and affinity until they are evicted. Bin packing and provisioning both look at the
cluster without such nodes. So a replacement pod can stay Pending while its PDB keeps the next pod,
and with it the node, in place, and no NodeClaim is launched to end that.

The wait for a ready replica holds a pod in the same way. It has a time limit, so that drain ends,
but with the workload down.

A pod that must surge holds its node too: its replacement must fit while it still runs.

Only pods that can take part in such a deadlock are simulated. The others are assumed to be on their
planned nodes. Most drains have no such pods and need no simulation.
"""

from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from functools import partial
from itertools import islice
from typing import NamedTuple

from msgspec.structs import replace

from unmoor.drain.facts import last_replica
from unmoor.drain.facts.floor import get_floor_if_limiting
from unmoor.drain.pdbs import pdb_checks, pdb_deadlock
from unmoor.drain.pdbs.pdb_deadlock import Deadlock, PdbLookup
from unmoor.drain.surges import surge_eligibility
from unmoor.drain.workloads.pod_constraints import list_repelled, list_selectors
from unmoor.engine.cluster_state import StateNode
from unmoor.engine.kube_scheduler.cache import Cache, SchedulerPodCache
from unmoor.engine.kube_scheduler.filter import iter_feasible_nodes, topology_from_cache
from unmoor.engine.kube_scheduler.schedule_one import (
    MAX_FULLY_SCORED_NODES,
    bind_until_stable,
    score_nodes,
)
from unmoor.engine.kube_scheduler.score import select_best
from unmoor.engine.pods.affinity_terms import PodIndex
from unmoor.engine.pods.pod_info import PodInfo
from unmoor.engine.pods.replacement import predict_replacement
from unmoor.engine.reasons import FilterFailure
from unmoor.engine.scheduling.topology import filter_topology
from unmoor.model.core.meta import Key, ObjectMeta
from unmoor.model.core.pdb import PodDisruptionBudget, PodDisruptionBudgetStatus
from unmoor.model.core.pod import Pod
from unmoor.model.formatting import pluralize
from unmoor.model.kinds import PODS
from unmoor.model.message import Message
from unmoor.model.moment import Moment
from unmoor.model.names import SURGE
from unmoor.model.state import ownership
from unmoor.model.state.snapshot import View
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.context.simulation import is_reschedulable
from unmoor.policy.rescheduling.drain_simulation import Drain, as_drained, list_nodes
from unmoor.policy.rescheduling.remaining_pods import make_group_lookup


class TopologyDeadlock(NamedTuple):
    """A deadlock, the pod that stays Pending in it, why it does, and the nodes at that time."""

    deadlock: Deadlock
    pod: Pod
    failure: FilterFailure | None
    nodes: Sequence[StateNode]

    @property
    def cause(self) -> str:
        cause = "it fits on no other node"
        if (failure := self.failure) is not None:
            cause = f"its {failure.constraint} on {failure.subject} rejects the other nodes"
            cause += f" ({failure.message})"
        return (
            f"pod {'/'.join(self.pod.key)} would stay Pending, because {cause} while the cordoned "
            f"node {self.deadlock.held[0].node_name} exists"
        )

    @property
    def message(self) -> Message:
        pdb, held, waiting = self.deadlock
        if held == waiting:
            return Message(
                f"the surge has no room: the replacement of {self.cause}",
                f'relax the constraint, or set the annotation {SURGE} to "false"',
            )
        pdb_name, needed = "/".join(pdb.key), pluralize(len(waiting) + len(held), "disruption")
        return Message(
            f"the drain would never finish: {self.cause}, and "
            f"PodDisruptionBudget {pdb_name} would keep pod {'/'.join(held[0].key)} on that node",
            f"let the PDB allow {needed}, or relax the constraint",
        )


def build_replica_waits(view: View, node_names: Sequence[str], moment: Moment) -> PdbLookup | None:
    """Return a lookup of PDBs in which each wait for a ready replica is one more PDB.

    Return None if no pod with a topology constraint would wait.
    """
    pods = {p.uid: p for name in node_names for p in view.pods_on(name) if list_selectors(view, p)}
    waits: dict[Key, tuple[PodDisruptionBudget, ...]] = {}
    kept = last_replica.predict_kept_pods(view, node_names, pods.values(), moment)
    for uid in sorted(pods, key=lambda uid: (uid not in kept, uid)):
        floor = get_floor_if_limiting(view, pods[uid])
        limit = floor.batch_size if floor else None
        if uid not in kept and (limit is None or pods[uid].key in waits):
            continue
        workload = last_replica.get_protected_workload(view, pods[uid])
        ready = [pod.key for pod in workload.list_reliable(view, moment)] if workload else []
        wait = PodDisruptionBudget(
            metadata=ObjectMeta(name=str(workload)),
            status=PodDisruptionBudgetStatus(
                disruptions_allowed=min(len(ready) - 1, limit or len(ready))
            ),
        )
        waits |= {key: (*waits.get(key, ()), wait) for key in ready}
    return (
        (lambda pod: (*pdb_checks.get_pdbs(view, pod), *waits.get(pod.key, ()))) if waits else None
    )


def select_pods_at_risk(
    view: View, node_names: Sequence[str], get_pdbs: PdbLookup | None = None
) -> list[Pod]:
    """Return the pods of these nodes that a deadlock could involve, in node order.

    They are the pods of each PDB that cannot release them all at once and covers a pod with a
    topology constraint, the surging pods with such a constraint, and the pods that those
    constraints count.
    """
    pods = [
        predict_replacement(view, pod)
        for name in node_names
        for pod in view.pods_on(name)
        if not (pod.is_daemon_or_static or pod.is_terminal or pod.is_deleting)
    ]
    selectors = {pod.key: list_selectors(view, pod) for pod in pods}
    if not any(selectors.values()):
        return []
    repelling = [(pod, selector) for pod in pods for selector in list_repelled(view, pod)]
    get_pdbs = get_pdbs or partial(pdb_checks.get_pdbs, view)
    pdbs = {pod.key: [pdb for pdb in get_pdbs(pod) if pdb.is_consumed_by(pod)] for pod in pods}
    counts = Counter(pdb.key for covering in pdbs.values() for pdb in covering)
    repelled = {selector.content: selector for _, selector in repelling}.values()
    at_risk = {
        pdb.key
        for pod in pods
        for pdb in pdbs[pod.key]
        if counts[pdb.key] > max(pdb.status.disruptions_allowed, 1)
        and (selectors[pod.key] or any(s.matches_pod(pod) for s in repelled))
    }
    index = PodIndex(pods)
    surging = [
        pod for pod in pods if selectors[pod.key] and surge_eligibility.must_surge(view, pod)
    ]
    while True:  # A counted pod can be held by another PDB, whose pods then matter too.
        covered = [pod for pod in pods if any(pdb.key in at_risk for pdb in pdbs[pod.key])]
        covered += surging
        counted = {s.content: s for pod in covered for s in selectors[pod.key]}.values()
        keys = {pod.key for pod in covered}
        keys |= {pod.key for selector in counted for pod in index.select(selector)}
        keys |= {pod.key for pod, s in repelling if any(map(s.matches_pod, covered))}
        if (involved := {pdb.key for key in keys for pdb in pdbs[key]}) <= at_risk:
            return [view.all(PODS)[pod.key] for pod in pods if pod.key in keys]
        at_risk |= involved


def find_deadlock(
    ctx: DisruptionContext, request: Drain, pods: Sequence[Pod], get_pdbs: PdbLookup | None = None
) -> TopologyDeadlock | None:
    """Return a deadlock among the ``pods`` at risk once the planned replacements are ready."""
    if not pods or ctx.simulation is None:
        return None
    nodes = list_nodes(ctx.simulation, request.plan)
    placements = {pod: nodes[to].name for pod, to in request.plan.placements.items() if to in nodes}
    if request.evict_first:
        # Pods that wait for some of those at risk have not used their planned capacity by then.
        get_batch, by_key = make_group_lookup(request.evict_first), ctx.view.all(PODS)
        first = min(map(get_batch, pods))
        placements = {pod: to for pod, to in placements.items() if get_batch(by_key[pod]) <= first}
    # The Pending pods that wait for a starting NodeClaim will count for spread and affinity there.
    existing = [node for node in nodes.values() if node.is_node or node.pods]
    drained = frozenset(request.node_names)
    return DeadlockCheck(ctx.view, ctx.usage, existing, drained, placements).find(pods, get_pdbs)


class DeadlockCheck(NamedTuple):
    """One drain. ``nodes`` include the replacements, and ``placements`` are the planned moves."""

    view: View
    usage: SchedulerPodCache
    nodes: Collection[StateNode]
    drained: Collection[str]
    placements: Mapping[Key, str]

    def find(self, pods: Sequence[Pod], get_pdbs: PdbLookup | None) -> TopologyDeadlock | None:
        """Return a deadlock among the ``pods`` at risk, or None.

        Evictions under one PDB race with each other, so several orders are simulated, and the drain
        must finish in all of them.
        """
        nodes, get_pdbs = (
            self._build_nodes(pods),
            get_pdbs or partial(pdb_checks.get_pdbs, self.view),
        )
        if found := self._find_surge_without_room(pods, nodes):
            return found
        for order in _list_orders(pods):
            cluster = _DrainingCluster(self, nodes)
            for deadlock in pdb_deadlock.simulate_evictions(order, get_pdbs, cluster):
                for pod in filter(is_reschedulable, deadlock.waiting):
                    return cluster.explain(deadlock, pod)
        return None

    def _find_surge_without_room(
        self, pods: Sequence[Pod], nodes: Sequence[StateNode]
    ) -> TopologyDeadlock | None:
        """Start the replacement of each surging pod while it runs, after all others have moved."""
        waiting = [pod for pod in pods if surge_eligibility.must_surge(self.view, pod)]
        if not waiting:
            return None
        cluster = _DrainingCluster(self, nodes)
        others = [pod for pod in pods if pod not in waiting]
        for pod in others:
            cluster.evict(pod)
        while True:
            others, count = cluster.schedule(others), len(waiting)
            for pod in [*waiting]:
                if not cluster.schedule([pod]):
                    cluster.evict(pod)
                    waiting.remove(pod)
            if len(waiting) in {0, count}:
                break
        for pod in waiting:
            return cluster.explain(Deadlock(PodDisruptionBudget(), [pod], [pod]), pod)
        return None

    def _build_nodes(self, pods: Sequence[Pod]) -> list[StateNode]:
        """Return the nodes once all but these pods have moved, without those that are then gone."""
        keys, occupied = {pod.key for pod in pods}, {pod.node_name for pod in pods}
        incoming: dict[str, list[Pod]] = {}
        for node in (node for node in self.nodes if node.name in self.drained):
            for pod in node.pods:
                if pod.key in self.placements and pod.key not in keys:
                    incoming.setdefault(self.placements[pod.key], []).append(
                        predict_replacement(self.view, pod)
                    )
        nodes = []
        for node in self.nodes:
            if node.name in occupied:
                left = (pod for pod in node.pods if pod.key in keys or pod.is_daemon_or_static)
                nodes.append(as_drained(self.view, replace(node, pods=tuple(left))))
            elif node.name in incoming:
                nodes.append(replace(node, pods=(*node.pods, *incoming[node.name])))
            elif node.name not in self.drained and not self._is_about_to_go(node.name):
                nodes.append(node)
        return nodes

    def _is_about_to_go(self, name: str) -> bool:
        """Return whether the node is in another drain, which no PDB can hold up."""
        node, view = self.view.node(name), self.view
        if node is None or not node.is_deleting or not ownership.is_managed_node(view, node):
            return False
        return not any(pdb_checks.get_consumed_pdbs(view, pod) for pod in view.pods_on(name))


def _list_orders(pods: Sequence[Pod]) -> Iterator[Sequence[Pod]]:
    """Yield the pods node by node, reversed, and so that each node keeps a pod longest."""
    yield pods
    yield pods[::-1]
    seen, rank = Counter[str](), {}
    for pod in pods:
        seen[pod.node_name] += 1
        rank[pod.key] = -seen[pod.node_name]
    if 1 < len(seen) < len(pods):
        yield sorted(pods, key=lambda pod: rank[pod.key])


class _DrainingCluster(pdb_deadlock.DrainingCluster):
    """The scheduler's cache during one simulated drain."""

    def __init__(self, check: DeadlockCheck, nodes: Iterable[StateNode]) -> None:
        self._check = check
        self._cache = Cache.from_nodes(check.view, nodes, check.usage)

    def evict(self, pod: Pod) -> None:
        self._cache.remove_pod(pod)

    def delete_node(self, name: str) -> None:
        self._cache.remove_node(name)

    def schedule(self, pods: list[Pod]) -> list[Pod]:
        return bind_until_stable(pods, self._bind)

    def _get_info(self, pod: Pod) -> PodInfo:
        return self._check.usage.get_pod_info(pod, self._check.view)

    def _bind(self, pod: Pod) -> bool:
        """Bind the pod as kube-scheduler would. Returning to a drained node is no progress."""
        if not is_reschedulable(pod):
            return False
        info, cache = self._get_info(pod), self._cache
        feasible = (
            n for n in iter_feasible_nodes(info, cache) if n.name not in self._check.drained
        )
        if nodes := list(islice(feasible, MAX_FULLY_SCORED_NODES)):
            cache.assume(
                select_best([n.name for n in nodes], score_nodes(info, nodes, cache)), info
            )
        return bool(nodes)

    def provision(self, pods: list[Pod]) -> list[Pod]:
        """Place the pods that lack only capacity and that provisioning would launch a claim for.

        It does so only if they also fit nowhere without the drained nodes. A full node of the right
        domain stands in for that NodeClaim.
        """
        check = self._check
        remaining = (node for node in self.list_nodes() if node.name not in check.drained)
        after = Cache.from_nodes(check.view, remaining, check.usage)

        def launch(pod: Pod) -> bool:
            info = self._get_info(pod)
            if not is_reschedulable(pod) or any(iter_feasible_nodes(info, after)):
                return False
            name = next((name for name, failed in self._filter_topology(info) if not failed), None)
            if name is not None:
                self._cache.assume(name, info)
            return name is not None

        return [pod for pod in pods if not launch(pod)]

    def _filter_topology(self, info: PodInfo) -> Iterator[tuple[str, tuple[FilterFailure, ...]]]:
        """Yield the topology failures of each remaining node that the pod could otherwise use."""
        topology = topology_from_cache(info, self._cache)
        for node in self._cache.node_sets.iterate(self._cache.matching_nodes(info)):
            if node.name not in self._check.drained:
                yield node.name, filter_topology(topology, node)

    def explain(self, deadlock: Deadlock, pod: Pod) -> TopologyDeadlock:
        failures = self._filter_topology(self._get_info(pod))
        failure = next((failed[0] for _, failed in failures if failed), None)
        return TopologyDeadlock(deadlock, pod, failure, self.list_nodes())

    def list_nodes(self) -> list[StateNode]:
        return [
            replace(node.state_node, pods=tuple(node.pods))
            if len(node.pods) != len(node.state_node.pods)
            else node.state_node
            for node in self._cache.nodes.values()
        ]
