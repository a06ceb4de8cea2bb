"""Tracks pod counts per topology domain while a generated cluster is filled.

All pods of an app are identical, so the apps that a constraint selects are computed only once.
Required spread, affinity and anti-affinity are enforced; preferences are ignored.
"""

from collections import Counter
from collections.abc import Iterable, Sequence

import msgspec

from unmoor.model import names
from unmoor.model.core import label_selector as selectors
from unmoor.model.core import taint
from unmoor.model.core.label_selector import LabelSelector, LabelSelectorRequirement
from unmoor.model.core.pod import Pod
from unmoor.model.core.pod_spec import DO_NOT_SCHEDULE, HONOR, IGNORE, PodAffinityTerm
from unmoor.model.core.pod_spec import TopologySpreadConstraint as Spread
from unmoor.model.core.taint import Taint
from unmoor.sim.clusters.nodes import GeneratedNode
from unmoor.sim.clusters.workloads import GeneratedApp, namespace_labels


class SpreadScope(msgspec.Struct, frozen=True):
    """The nodes that count for a spread constraint, and their number of domains."""

    nodes: frozenset[str]
    domains: int


class DomainCounter(msgspec.Struct):
    """Counts the pods of some apps per domain of a topology key; zeros are dropped."""

    key: str
    scope: SpreadScope | None = None
    max_skew: int = 0
    min_domains: int = 0
    selects_self: bool = False
    """The incoming pod counts towards its own constraint."""
    counts: Counter[str] = msgspec.field(default_factory=Counter)

    def update(self, node: GeneratedNode, delta: int) -> None:
        domain = node.labels.get(self.key)
        if domain is None or (self.scope is not None and node.name not in self.scope.nodes):
            return
        self.counts[domain] += delta
        if not self.counts[domain]:
            del self.counts[domain]

    def count_at(self, node: GeneratedNode) -> int:
        return self.counts[node.labels.get(self.key, "")]

    def is_within_skew(self, node: GeneratedNode) -> bool:
        """Return whether one more pod on the node stays within maxSkew."""
        domain = node.labels.get(self.key)
        if domain is None or self.scope is None:
            return False
        has_empty_domain = len(self.counts) < self.scope.domains
        if has_empty_domain or self.scope.domains < self.min_domains:
            lowest = 0
        else:
            lowest = min(self.counts.values(), default=0)
        return self.counts[domain] + self.selects_self - lowest <= self.max_skew


class AppTopology(msgspec.Struct):
    """The required topology constraints of one app."""

    spreads: list[DomainCounter] = []
    affinity: list[DomainCounter] = []
    anti_affinity: list[DomainCounter] = []
    has_self_affinity: bool = False
    """Its affinity terms select its own pods, so the first pod can go anywhere."""


class AppTopologyTracker:
    """The topology constraints of every app, updated as pods are added and removed."""

    def __init__(
        self, apps: Sequence[GeneratedApp], pods: Sequence[Pod], nodes: Sequence[GeneratedNode]
    ) -> None:
        """``pods`` holds one sample pod per app, in the same order."""
        self._apps, self._pods, self._nodes = apps, pods, nodes
        self._by_label: dict[tuple[str, str], list[int]] = {}
        for app_index, app in enumerate(apps):
            for pair in app.labels.items():
                self._by_label.setdefault(pair, []).append(app_index)
        self._constraints = [AppTopology([], [], []) for _ in apps]
        self._counters_by_app: list[list[DomainCounter]] = [[] for _ in apps]
        self._scopes: dict[tuple[object, ...], SpreadScope] = {}
        for app_index in range(len(apps)):
            self._register_app(app_index)

    def admits(self, app_index: int, node: GeneratedNode) -> bool:
        """Return whether another pod of the app can go on the node."""
        constraints = self._constraints[app_index]
        if any(c.count_at(node) for c in constraints.anti_affinity):
            return False
        if not all(c.is_within_skew(node) for c in constraints.spreads):
            return False
        if not constraints.affinity or all(c.count_at(node) for c in constraints.affinity):
            return True
        is_first = not any(c.counts.total() for c in constraints.affinity)
        has_keys = all(c.key in node.labels for c in constraints.affinity)
        return constraints.has_self_affinity and is_first and has_keys

    def excludes_zone(self, app_index: int, node: GeneratedNode) -> bool:
        """Return whether the app's constraints rule out the node's whole zone."""
        constraints = self._constraints[app_index]
        return any(
            c.count_at(node) for c in constraints.anti_affinity if c.key == names.ZONE
        ) or not all(c.is_within_skew(node) for c in constraints.spreads if c.key == names.ZONE)

    def update(self, app_index: int, node: GeneratedNode, delta: int = 1) -> None:
        """Record that a pod of the app was added to or removed from the node."""
        for counter in self._counters_by_app[app_index]:
            counter.update(node, delta)

    def _register_app(self, app_index: int) -> None:
        pod, topology = self._pods[app_index], self._constraints[app_index]
        for spread in pod.spec.topology_spread_constraints:
            if spread.when_unsatisfiable == DO_NOT_SCHEDULE:
                self._register_spread(app_index, spread)
        affinity = pod.spec.affinity
        if affinity is None:
            return
        if affinity.pod_affinity is not None and affinity.pod_affinity.required:
            self._register_affinity(app_index, affinity.pod_affinity.required)
        if affinity.pod_anti_affinity is not None:
            for term in affinity.pod_anti_affinity.required:
                selected = self._selected_apps(app_index, term)
                topology.anti_affinity.append(
                    self._subscribe(DomainCounter(term.topology_key), selected)
                )
                # Anti-affinity is symmetric: the selected apps must avoid this one too.
                inverse = self._subscribe(DomainCounter(term.topology_key), [app_index])
                for other in selected:
                    self._constraints[other].anti_affinity.append(inverse)

    def _register_affinity(self, app_index: int, terms: tuple[PodAffinityTerm, ...]) -> None:
        """Track the app's required affinity terms. Another pod counts only if all the terms select
        it.
        """
        common = set(self._selected_apps(app_index, terms[0]))
        for term in terms[1:]:
            common &= set(self._selected_apps(app_index, term))
        constraints = self._constraints[app_index]
        constraints.has_self_affinity = app_index in common
        constraints.affinity = [
            self._subscribe(DomainCounter(term.topology_key), sorted(common)) for term in terms
        ]

    def _register_spread(self, app_index: int, spread: Spread) -> None:
        pod = self._pods[app_index]
        selector = _merge_label_keys(spread.label_selector, pod, spread.match_label_keys)
        namespace = self._apps[app_index].namespace
        selected = [
            other
            for other in self._candidate_apps(selector)
            if self._apps[other].namespace == namespace
            and selectors.matches(selector, self._apps[other].labels)
        ]
        counter = DomainCounter(
            spread.topology_key,
            self._spread_scope(pod, spread),
            max_skew=spread.max_skew,
            min_domains=spread.min_domains or 0,
            selects_self=app_index in selected,
        )
        self._constraints[app_index].spreads.append(self._subscribe(counter, selected))

    def _spread_scope(self, pod: Pod, spread: Spread) -> SpreadScope:
        """Return the nodes that count for a spread; cached by node constraints."""
        policies = spread.node_affinity_policy or HONOR, spread.node_taints_policy or IGNORE
        signature = (spread.topology_key, policies, node_constraint_signature(pod))
        scope = self._scopes.get(signature)
        if scope is None:
            nodes = [
                node
                for node in self._nodes
                if spread.topology_key in node.labels
                and (policies[0] == IGNORE or matches_node(pod, node))
                and (policies[1] == IGNORE or tolerates_node(pod, node))
            ]
            scope = SpreadScope(
                frozenset(node.name for node in nodes),
                len({node.labels[spread.topology_key] for node in nodes}),
            )
            self._scopes[signature] = scope
        return scope

    def _subscribe(self, counter: DomainCounter, apps: Iterable[int]) -> DomainCounter:
        for app_index in apps:
            self._counters_by_app[app_index].append(counter)
        return counter

    def _candidate_apps(self, selector: LabelSelector | None) -> Iterable[int]:
        """Narrow the search to the apps with the selector's rarest label."""
        if selector is None:
            return ()
        single_values = [
            (req.key, req.values[0])
            for req in selector.match_expressions
            if req.operator == selectors.IN and len(req.values) == 1
        ]
        matches = [
            self._by_label.get(pair, [])
            for pair in (*selector.match_labels.items(), *single_values)
        ]
        if not matches:
            return range(len(self._apps))
        return min(matches, key=len)

    def _selected_apps(self, app_index: int, term: PodAffinityTerm) -> list[int]:
        pod = self._pods[app_index]
        selector = _merge_label_keys(
            term.label_selector, pod, term.match_label_keys, term.mismatch_label_keys
        )
        namespaces = {*term.namespaces}
        if not term.namespaces and term.namespace_selector is None:
            namespaces = {pod.namespace}
        selected = []
        for other in self._candidate_apps(selector):
            namespace = self._apps[other].namespace
            in_namespace = namespace in namespaces or selectors.matches(
                term.namespace_selector, namespace_labels(namespace)
            )
            if in_namespace and selectors.matches(selector, self._apps[other].labels):
                selected.append(other)
        return selected


def _merge_label_keys(
    selector: LabelSelector | None,
    pod: Pod,
    match_keys: Iterable[str],
    mismatch_keys: Iterable[str] = (),
) -> LabelSelector | None:
    if selector is None:
        return None
    labels = pod.metadata.labels
    extra = [
        LabelSelectorRequirement(key=key, operator=operator, values=(labels[key],))
        for keys, operator in ((match_keys, selectors.IN), (mismatch_keys, selectors.NOT_IN))
        for key in keys
        if key in labels
    ]
    return msgspec.structs.replace(
        selector, match_expressions=(*selector.match_expressions, *extra)
    )


def matches_node(pod: Pod, node: GeneratedNode) -> bool:
    """Return whether the node matches the pod's node selector and required affinity."""
    spec = pod.spec
    if any(node.labels.get(key) != value for key, value in spec.node_selector.items()):
        return False
    affinity = spec.affinity.node_affinity if spec.affinity is not None else None
    required = affinity.required if affinity is not None else None
    return required is None or required.matches(node.labels, node.name)


def node_constraint_signature(pod: Pod) -> bytes:
    """Return a cache key made of the fields that ``matches_node`` and ``tolerates_node`` read."""
    affinity = pod.spec.affinity.node_affinity if pod.spec.affinity is not None else None
    required = affinity.required if affinity is not None else None
    return msgspec.json.encode((pod.spec.node_selector, required, pod.spec.tolerations))


def tolerates_node(pod: Pod, node: GeneratedNode) -> bool:
    taints = msgspec.convert(node.taints, tuple[Taint, ...])
    return taint.tolerates_all(pod.spec.tolerations, taints)
