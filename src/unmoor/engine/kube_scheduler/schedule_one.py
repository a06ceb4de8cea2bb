"""Selects a node for one pod: the engine's filters, then kube-scheduler's scores.

Only required constraints filter; preferences count in the score.
"""

from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence

import msgspec
import numpy as np

from unmoor.engine.kube_scheduler import score
from unmoor.engine.kube_scheduler.cache import Cache, NodeInfo
from unmoor.engine.kube_scheduler.filter import (
    count_pods_by_domain,
    feasible_nodes,
    filter_all_nodes,
)
from unmoor.engine.kube_scheduler.node_columns import Positions
from unmoor.engine.kube_scheduler.score import ScorePlugin, Scores
from unmoor.engine.pods.affinity_terms import build_term
from unmoor.engine.pods.pod_info import PodInfo, build_spread
from unmoor.engine.reasons import Constraint, FilterFailure
from unmoor.engine.scheduling import filters
from unmoor.model import names
from unmoor.model.core import taint
from unmoor.model.core.label_selector import LabelSelector, SelectorError
from unmoor.model.core.pod import Pod
from unmoor.model.core.pod_spec import (
    SCHEDULE_ANYWAY,
    PodAffinity,
    PreferredSchedulingTerm,
    TopologySpreadConstraint,
)
from unmoor.model.core.workload import ReplicaSet, StatefulSet
from unmoor.model.kinds import REPLICA_SETS, STATEFUL_SETS
from unmoor.model.resources import PODS
from unmoor.model.state.snapshot import View

MAX_FULLY_SCORED_NODES = 100
"""In larger clusters kube-scheduler may score only some nodes (``percentageOfNodesToScore``), and a
dump does not show which.
"""
DEFAULT_SPREAD_CONSTRAINTS: tuple[tuple[str, int], ...] = ((names.HOSTNAME, 3), (names.ZONE, 5))
"""The topology keys and maxSkew values for owned pods that have no spread constraints."""
FILTER_ORDER: tuple[Constraint, ...] = (
    Constraint.UNSCHEDULABLE,
    Constraint.TAINT,
    Constraint.NODE_SELECTOR,
    Constraint.NODE_AFFINITY,
    Constraint.HOST_PORT,
    Constraint.RESOURCES,
    Constraint.DISK,
    Constraint.VOLUME_LIMIT,
    Constraint.VOLUME,
    Constraint.SPREAD,
    Constraint.POD_AFFINITY,
    Constraint.POD_ANTI_AFFINITY,
)
"""The order of kube-scheduler's filters; the first failure is reported."""


class FitError(msgspec.Struct, frozen=True):
    """Why no node fits: node counts by reason, or the problem with the pod itself."""

    nodes: int
    reasons: dict[str, int] = {}
    problem: str = ""

    def __str__(self) -> str:
        """``0/2 nodes are available: 1 Insufficient cpu, 1 node(s) were unschedulable.``"""
        if not self.nodes:
            return "no nodes available to schedule pods"
        parts = sorted(f"{count} {reason}" for reason, count in self.reasons.items())
        return f"0/{self.nodes} nodes are available: {self.problem or ', '.join(parts)}."


def schedule_pod(info: PodInfo, cache: Cache) -> str | FitError:
    """Return the name of the best feasible node, or why there is none."""
    if (node := select_node(info, cache)) is not None:
        return node
    if failures := filters.prefilter_pod(info):
        return FitError(
            len(cache.nodes), problem=", ".join(_format_pod_failure(f) for f in failures)
        )
    return FitError(len(cache.nodes), count_reasons(filter_all_nodes(info, cache)))


def select_node(info: PodInfo, cache: Cache) -> str | None:
    feasible = [] if filters.prefilter_pod(info) else feasible_nodes(info, cache)
    if nominee := info.pod.nominated_to:  # kube-scheduler tries that node first.
        feasible = [node for node in feasible if node.name == nominee] or feasible
    if len(feasible) <= 1:
        return feasible[0].name if feasible else None
    return score.select_best([node.name for node in feasible], score_nodes(info, feasible, cache))


def score_nodes(
    info: PodInfo, nodes: Sequence[NodeInfo], cache: Cache
) -> dict[ScorePlugin, Scores]:
    """Return each plugin's unweighted scores for these nodes of the cache."""
    size = score.to_sizes(info.requests, cache.usage.incoming_requests(info.pod))
    positions = cache.columns.locate(nodes)
    sizes = cache.columns.sizes.take(positions, axis=2)
    return score.score_resources(sizes, size, cache.scoring) | {
        ScorePlugin.SPREAD: _score_topology_spread(info, positions, cache),
        ScorePlugin.POD_AFFINITY: _score_pod_affinity(info, positions, cache),
        ScorePlugin.NODE_AFFINITY: _score_node_affinity(info, nodes),
        ScorePlugin.TAINTS: _score_taints(info, positions, cache),
    }


def count_reasons(failures: Iterable[tuple[FilterFailure, ...]]) -> dict[str, int]:
    counts: dict[str, int] = {}
    for node_failures, nodes in Counter(failures).items():
        for message in scheduler_messages(node_failures):
            counts[message] = counts.get(message, 0) + nodes
    return counts


def scheduler_messages(failures: Sequence[FilterFailure]) -> Iterator[str]:
    """Yield the message of the first failing filter, or one per insufficient resource.

    kube-scheduler stops filtering a node at its first failure.
    """
    first = min((failure.constraint for failure in failures), key=FILTER_ORDER.index)
    if first is not Constraint.RESOURCES:
        yield first.scheduler_message
        return
    for name in (failure.subject for failure in failures if failure.constraint is first):
        yield "Too many pods" if name == PODS else f"Insufficient {name}"


def _format_pod_failure(failure: FilterFailure) -> str:
    if failure.constraint is Constraint.VOLUME:
        return f'persistentvolumeclaim "{failure.subject}": {failure.message}'
    return str(failure)


def _score_topology_spread(info: PodInfo, nodes: Positions, cache: Cache) -> Scores:
    pod = info.pod
    explicit = pod.spec.topology_spread_constraints
    spreads = [
        build_spread(pod, spread)
        for spread in explicit or get_default_constraints(pod, cache.view)
        if not spread.is_hard and spread.topology_key
    ]
    # kube-scheduler ignores a node that lacks a topology key only for the pod's own constraints.
    # With the default constraints, such a node is still scored on the other keys.
    keys = {spread.key for spread in spreads if explicit}
    is_scored, scores = np.full(len(nodes), bool(spreads)), np.zeros(len(nodes))
    for key in keys:
        is_scored &= cache.columns.get_label(key).by_node[nodes] > 0
    if not len(scored := nodes[is_scored]):
        return scores
    raw = np.zeros(len(scored))
    for spread in spreads:
        label = cache.columns.get_label(spread.key)
        domains, is_host = label.by_node[scored], spread.key == names.HOSTNAME
        count = len(domains) if is_host else int(np.count_nonzero(np.bincount(domains)))
        pods = label.to_array(count_pods_by_domain(info, spread, cache, keys))
        by_domain = score.raw_spread_score(pods, spread.max_skew, count)
        by_domain[0] = 0
        raw += by_domain[domains]
    scores[is_scored] = score.normalize_spread(raw)
    return scores


def get_default_constraints(pod: Pod, view: View) -> tuple[TopologySpreadConstraint, ...]:
    """Return kube-scheduler's default constraints for an owner's pods, ignoring Services."""
    selector = _get_owner_selector(pod, view)
    if selector is None or selector.is_empty:
        return ()
    return tuple(
        TopologySpreadConstraint(
            topology_key=key,
            max_skew=max_skew,
            when_unsatisfiable=SCHEDULE_ANYWAY,
            label_selector=selector,
        )
        for key, max_skew in DEFAULT_SPREAD_CONSTRAINTS
    )


def _get_owner_selector(pod: Pod, view: View) -> LabelSelector | None:
    controller = pod.metadata.controller
    owner: ReplicaSet | StatefulSet | None = None
    if controller is not None and controller.qualified_kind == REPLICA_SETS.kind:
        owner = view.get(REPLICA_SETS, controller.name, pod.namespace)
    elif controller is not None and controller.qualified_kind == STATEFUL_SETS.kind:
        owner = view.get(STATEFUL_SETS, controller.name, pod.namespace)
    return None if owner is None else owner.spec.selector


def _score_pod_affinity(info: PodInfo, nodes: Positions, cache: Cache) -> Scores:
    """Score the pod's preferred terms and the terms of bound pods that select it."""
    pod, affinity = info.pod, info.pod.spec.affinity
    pod_affinity = (affinity and affinity.pod_affinity) or PodAffinity()
    pod_anti_affinity = (affinity and affinity.pod_anti_affinity) or PodAffinity()
    domain_scores: dict[str, Counter[str]] = {}

    def add_score(node: NodeInfo, key: str, weight: int) -> None:
        domain = node.labels.get(key)
        if domain is not None:
            domain_scores.setdefault(key, Counter())[domain] += weight

    for terms, sign in ((pod_affinity.preferred, 1), (pod_anti_affinity.preferred, -1)):
        for preferred in terms:
            term = build_term(pod, preferred.pod_affinity_term, cache.view)
            for name, pods in cache.pods.count(term.pod_selector, with_terminating=True).items():
                add_score(cache.nodes[name], term.key, sign * preferred.weight * pods)
    for term, weights in cache.pods.scoring_terms.selecting(pod):
        for name, weight in weights.items():
            add_score(cache.nodes[name], term.key, weight)
    sums = np.zeros(len(nodes))
    for key, scores in domain_scores.items():
        label = cache.columns.get_label(key)
        sums += label.to_array(scores)[label.by_node[nodes]]
    return score.normalize_min_max(sums) if domain_scores else sums


def _score_node_affinity(info: PodInfo, nodes: Sequence[NodeInfo]) -> Scores:
    affinity = info.pod.spec.affinity
    node_affinity = affinity.node_affinity if affinity is not None else None
    preferred = node_affinity.preferred if node_affinity is not None else ()
    if not preferred:
        return np.zeros(len(nodes))
    sums = [
        sum(term.weight for term in preferred if _matches_preference(term, node)) for node in nodes
    ]
    return score.normalize(np.array(sums, dtype=float))


def _matches_preference(term: PreferredSchedulingTerm, node: NodeInfo) -> bool:
    try:
        return term.preference.matches(node.labels, node.name)
    except SelectorError:
        return False


def _score_taints(info: PodInfo, nodes: Positions, cache: Cache) -> Scores:
    tolerations, effects = info.pod.spec.tolerations, (taint.PREFER_NO_SCHEDULE,)
    columns = cache.columns
    numbers = columns.filter_keys.by_node[nodes]
    counts = np.zeros(len(columns.filter_keys.numbers))
    for number in np.bincount(numbers).nonzero()[0].tolist():
        taints = columns.by_filter_key[number].state_node.taints
        counts[number] = len(filters.filter_taints(tolerations, taints, effects)) if taints else 0
    return score.normalize_reverse(counts[numbers])


def bind_until_stable(pods: list[Pod], bind: Callable[[Pod], bool]) -> list[Pod]:
    """Try to ``bind`` each pod, retrying while any succeeds. Return the unbound pods."""
    while len(unbound := [pod for pod in pods if not bind(pod)]) < len(pods):
        pods = unbound
    return pods
