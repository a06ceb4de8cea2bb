"""Simulates a drain with kube-scheduler's default scoring, before the drain begins.

It predicts the node of each replacement pod for a given eviction order.
"""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Callable, Iterable, Mapping, Sequence
from math import inf

from unmoor.engine import judge
from unmoor.engine.requests import RequestsCache
from unmoor.engine.scheduler.filtering import feasible_nodes, filter_one_node
from unmoor.engine.scheduler.floor import Cache
from unmoor.engine.scheduler.placing import score_nodes
from unmoor.engine.scheduler.scoring import weighted_totals
from unmoor.engine.sites import ExistingNode
from unmoor.engine.weights import size_class
from unmoor.engine.wish import PodInfo
from unmoor.model import kinds
from unmoor.model.base import Key
from unmoor.model.disruption import EvictionPriority
from unmoor.model.pod import Pod
from unmoor.model.quantity import QuantityError
from unmoor.model.snapshot import View
from unmoor.policy import drain
from unmoor.policy.pods import tolerates_cordon

MAX_FULLY_SCORED_NODES = 100
"""In larger clusters kube-scheduler may score only some nodes (``percentageOfNodesToScore``), and a
dump does not show which.
"""
MAX_SEQUENTIAL_NODES = 10
"""Larger commands evict equal pods from all nodes at once, since each node adds a reconcile."""


def get_pod_size(pod: Pod, requests: RequestsCache | None = None) -> int:
    """Return a pod's size bucket, or 0 if its requests are invalid.

    ``requests`` caches parsed requests across calls.
    """
    try:
        return size_class(pod, (requests or RequestsCache()).get(pod))
    except QuantityError:
        return 0


def make_group_lookup(priorities: Iterable[EvictionPriority]) -> Callable[[Pod], float]:
    """Return a function that gives a pod's eviction group: lowest first, else infinity."""
    groups = {priority.uid: priority.batch for priority in priorities}
    return lambda pod: groups.get(owner.uid, inf) if (owner := pod.metadata.controller) else inf


def build_eviction_waves(
    view: View,
    node_names: Sequence[str],
    moved: Iterable[Key],
    *,
    largest_first: bool,
    priorities: Iterable[EvictionPriority] = (),
    is_reversed: bool = False,
) -> list[list[Pod]]:
    """Group pods in rescheduling order: by tier, eviction priority and PDB batch.

    ``node_names`` is in command order. ``is_reversed`` reverses pods whose order is arbitrary.
    """
    nodes, get_group = (
        {name: index for index, name in enumerate(node_names)},
        make_group_lookup(priorities),
    )
    pods = [view.all(kinds.PODS)[key] for key in moved]
    requests = RequestsCache()
    sort_keys = {
        pod.key: (-get_pod_size(pod, requests) if largest_first else 0, _get_creation_delay(pod))
        for pod in pods
    }

    def rank(pod: Pod) -> tuple[object, ...]:
        return (
            sort_keys[pod.key],
            nodes.get(pod.node_name, -1),
            -(pod.spec.priority or 0),
            pod.key,
        )

    evicted = Counter[tuple[float, Key]]()
    waves: dict[tuple[int, float, int], list[Pod]] = {}
    for pod in sorted(pods, key=rank):
        group, batch = get_group(pod), 0
        for pdb in drain.get_pdbs(view, pod):
            batch = evicted[group, pdb.key] // max(pdb.status.disruptions_allowed, 1)
            evicted[group, pdb.key] += 1
        waves.setdefault((drain.get_tier(pod), group, batch), []).append(pod)
    if is_reversed:
        for (_, _, batch), wave in waves.items():
            wave.reverse()
            if not batch:  # Later batches start whenever a PDB recovers, regardless of size.
                wave.sort(key=lambda pod: sort_keys[pod.key])
    return [waves[key] for key in sorted(waves)]


def make_batch_key(
    node_names: Sequence[str], *, largest_first: bool
) -> Callable[[Pod], tuple[int, int]]:
    """Return a key for when a pod of a wave is evicted: lowest first, equal keys together."""
    if not largest_first:
        return _single_batch
    requests = RequestsCache()
    nodes = {
        name: index
        for index, name in enumerate(node_names)
        if len(node_names) <= MAX_SEQUENTIAL_NODES
    }
    return lambda pod: (-get_pod_size(pod, requests), nodes.get(pod.node_name, 0))


def _single_batch(_: Pod) -> tuple[int, int]:
    return (0, 0)


def has_ephemeral_volume(pod: Pod) -> bool:
    """Return whether each replacement pod needs a new PVC before it can be bound."""
    return any(volume.ephemeral for volume in pod.spec.volumes)


def _get_creation_delay(pod: Pod) -> int:
    """Among pods evicted together, those with a lower value are rescheduled first."""
    return 2 if _is_stateful(pod) else int(has_ephemeral_volume(pod))


def _is_stateful(pod: Pod) -> bool:
    """A StatefulSet recreates a pod only after the old one is gone."""
    owner = pod.metadata.controller
    return owner is not None and owner.kind == kinds.STATEFUL_SETS.kind


def bind_until_stable(pods: list[Pod], bind: Callable[[Pod], bool]) -> list[Pod]:
    """Try to ``bind`` each pod, retrying while any succeeds. Return the unbound pods."""
    while len(unbound := [pod for pod in pods if not bind(pod)]) < len(pods):
        pods = unbound
    return pods


class PodBinder:
    """Binds the pods of one command, one at a time.

    ``after`` is the cluster without the drained nodes. ``during`` includes them and the soft
    taints, and is used for scoring. ``variants`` holds each replacement's possible nodes by name.
    """

    def __init__(
        self,
        after: Cache,
        during: Cache,
        variants: Mapping[str, list[ExistingNode]],
        *,
        is_strict: bool = False,
    ) -> None:
        """The caches and variants are modified as pods are bound.

        With ``is_strict``, each move must also be valid in ``after``, which the scheduler does not
        check.
        """
        self._after, self._during, self._variants = after, during, variants
        self._is_strict = is_strict
        self.is_valid_after_drain = True
        """False once a topology spread was satisfied only by counting the drained nodes."""
        self.placements: dict[Key, str] = {}
        self.relaxed: dict[Key, tuple[str, ...]] = {}
        self.returned: list[Pod] = []
        """Pods that are first scheduled back onto a drained node."""
        self.on_down_node: dict[Key, str] = {}
        """Pods that may be bound to a NotReady node, and that node. ``placements`` has another."""

    def bind_all(
        self, waves: list[list[Pod]], get_batch: Callable[[Pod], tuple[int, int]] = _single_batch
    ) -> list[Pod]:
        """Bind the pods wave by wave, with retries. Return those that stay Pending.

        ``get_batch`` comes from :func:`make_batch_key`. A pod counts for spreads until it is
        evicted.
        """
        waiting: list[Pod] = []
        for wave in waves:
            running = deque(sorted(wave, key=get_batch))
            for pod in wave:
                while running and get_batch(running[0]) <= get_batch(pod):
                    self._during.terminate(running.popleft())
                if _is_stateful(pod):
                    self._during.finish(pod)
                if self._returns_to_drained_node(pod):
                    self.returned.append(pod)
                elif not self._bind(pod, is_early=True):
                    waiting.append(pod)
            waiting = bind_until_stable(waiting, self._bind)
        return (
            bind_until_stable([*waiting, *self.returned], self._bind) if self.returned else waiting
        )

    def _returns_to_drained_node(self, pod: Pod) -> bool:
        """Return whether the pod lands on a drained node and so is placed last (R1).

        Also record if it may land on a NotReady node, since ties are broken at random.
        """
        if not tolerates_cordon(pod):
            return False
        pod_info = self._during.get_pod_info(pod)
        if not (feasible := feasible_nodes(pod_info, self._during)):
            return False
        totals = weighted_totals(len(feasible), score_nodes(pod_info, feasible, self._during))
        top_score, remaining = max(totals), self._after.nodes
        best = [
            node_info.name
            for node_info, total in zip(feasible, totals, strict=True)
            if total == top_score
        ]
        if down := [
            name
            for name in best
            if name in remaining and remaining[name].state_node.is_marked_for_deletion
        ]:
            self.on_down_node[pod.key] = down[0]
        return best[0] not in remaining

    def _bind(self, pod: Pod, *, is_early: bool = False) -> bool:
        pod_info = self._after.get_pod_info(pod)
        allowed = feasible_after = [
            node_info.name for node_info in feasible_nodes(pod_info, self._after)
        ]
        if is_early and self._depends_on_others(pod_info):
            feasible_during = {
                node_info.name for node_info in feasible_nodes(pod_info, self._during)
            }
            # Required affinity must still hold when the drained nodes are gone.
            remaining = (
                name
                for name, node_info in self._after.nodes.items()
                if not node_info.state_node.is_marked_for_deletion
            )
            eligible = feasible_after if self._is_strict or pod_info.pod_affinity else remaining
            allowed = [name for name in eligible if name in feasible_during]
        if (node := self._select_node(pod_info, allowed)) is None:
            return False
        self.is_valid_after_drain &= node in feasible_after
        self.placements[pod.key] = node
        if relaxed := _get_relaxed_preferences(pod_info, self._after, node):
            self.relaxed[pod.key] = relaxed
        self._after.assume(node, pod_info)
        self._during.assume(node, pod_info)
        for variant in self._variants.get(node, ()):
            variant.add_pod(pod_info)
        return True

    def _depends_on_others(self, pod_info: PodInfo) -> bool:
        """Return whether pods on the drained nodes can make other nodes infeasible."""
        has_anti_affinity = any(self._during.anti_affinity_terms.selecting(pod_info.pod))
        return bool(
            pod_info.pod_affinity
            or pod_info.pod_anti_affinity
            or pod_info.spreads
            or has_anti_affinity
        )

    def _select_node(self, pod_info: PodInfo, allowed: Iterable[str]) -> str | None:
        feasible = [self._during.nodes[name] for name in allowed]
        while feasible:
            totals = weighted_totals(len(feasible), score_nodes(pod_info, feasible, self._during))
            best = feasible.pop(totals.index(max(totals)))
            if not any(
                judge.filter_resources(pod_info.requests, variant.free)
                or judge.filter_node(pod_info, variant.state_node)
                for variant in self._variants.get(best.name, ())
            ):
                return best.name
        return None


def _get_relaxed_preferences(required: PodInfo, cache: Cache, node: str) -> tuple[str, ...]:
    """Return the preferences that are relaxed, in order, until the pod fits the node."""
    is_tainted = bool(cache.nodes[node].state_node.taints)
    for relaxation in range(required.relaxation):
        pod_info = cache.get_pod_info(required.pod, relaxation)
        is_certain = relaxation == required.relaxation - 1 and not is_tainted
        if is_certain or not filter_one_node(pod_info, cache, node):
            return pod_info.relaxed
    return required.relaxed
