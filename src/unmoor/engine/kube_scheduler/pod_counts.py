"""Counts the bound pods and their affinity terms by node, for the scheduler cache.

Each simulated drain needs its own counts. A copy is cheap, because it shares the counts of a pod
class or term with the original until either changes them.
"""

from collections.abc import Hashable, Iterable, Iterator, Mapping
from copy import copy
from itertools import product

from unmoor.engine.cluster_state import StateNode
from unmoor.engine.kube_scheduler.score import HARD_AFFINITY_WEIGHT
from unmoor.engine.pods.affinity_terms import AffinityTerm, PodSelector, build_term, content_key
from unmoor.engine.pods.pod_info import required_anti_affinity
from unmoor.engine.scheduling.pod_signatures import PodSignatures
from unmoor.model.core.pod import Pod
from unmoor.model.core.pod_spec import PodAffinity
from unmoor.model.state.snapshot import View

type _PodClass = tuple[str, bytes, bool]
"""Pods that no selector can tell apart: namespace, labels, and whether they are terminating."""
type _IndexKey = tuple[str | None, tuple[str, str] | None]
"""A namespace and a label with its value. None stands for any."""


class _NodeCounts:
    """For each key, a count by node name. Nodes with a count of zero are omitted."""

    def __init__(self) -> None:
        self.by_key: dict[Hashable, dict[str, int]] = {}
        self._unshared: set[Hashable] = set()

    def copy(self) -> _NodeCounts:
        clone = _NodeCounts()
        clone.by_key, self._unshared = dict(self.by_key), set()
        return clone

    def add(self, key: Hashable, pods: Mapping[str, int], weight: int = 1) -> None:
        if key not in self._unshared:
            self._unshared.add(key)
            self.by_key[key] = dict(self.by_key.get(key, {}))
        counts = self.by_key[key]
        for name, count in pods.items():
            counts[name] = counts.get(name, 0) + count * weight
            if not counts[name]:
                del counts[name]


class TermIndex:
    """Affinity terms of bound pods, each distinct one once, with its total weight on each node."""

    def __init__(self) -> None:
        self.weights = _NodeCounts()
        # The other attributes only grow, and copies share them.
        self._known: set[Hashable] = set()
        self._terms: dict[str | None, list[tuple[Hashable, AffinityTerm]]] = {}
        """Terms by namespace; a term that does not select exactly one namespace is under None."""
        self._selecting: dict[Hashable, tuple[int, list[tuple[Hashable, AffinityTerm]]]] = {}

    def copy(self) -> TermIndex:
        clone = copy(self)
        clone.weights = self.weights.copy()
        return clone

    def add(self, term: AffinityTerm, pods: Mapping[str, int], weight: int) -> None:
        """Add ``weight`` for each pod in ``pods``, a count by node name. A negative weight
        subtracts.
        """
        if (content := term.content) not in self._known:
            self._known.add(content)
            self._terms.setdefault(_single_namespace(term.pod_selector), []).append((content, term))
        self.weights.add(content, pods, weight)

    def selecting(self, pod: Pod) -> Iterator[tuple[AffinityTerm, Mapping[str, int]]]:
        """Yield the terms that select the pod, with their weights by node name."""
        for namespace in (pod.namespace, None):
            if not (terms := self._terms.get(namespace)):
                continue
            key = (namespace, pod.namespace, content_key(pod.metadata.labels))
            seen, selected = self._selecting.get(key, (0, []))
            selected += [entry for entry in terms[seen:] if entry[1].pod_selector.matches_pod(pod)]
            self._selecting[key] = (len(terms), selected)
            for content, term in selected:
                if weights := self.weights.by_key.get(content):
                    yield term, weights


class PodCounts:
    """The pods of each class on each node, and their affinity terms."""

    def __init__(self) -> None:
        self.anti_affinity_terms = TermIndex()
        """The required anti-affinity terms of the bound pods."""
        self.scoring_terms = TermIndex()
        self.by_class = _NodeCounts()
        self._node_pods: Mapping[str, tuple[Pod, ...]] = {}
        # The other attributes only grow, and copies share them.
        self._known: set[_PodClass] = set()
        self._labels: dict[_IndexKey, list[tuple[_PodClass, dict[str, str]]]] = {}
        """The pod classes with their labels."""
        self._selected: dict[Hashable, tuple[int, list[_PodClass]]] = {}

    @property
    def class_count(self) -> int:
        return len(self._known)

    @property
    def used_class_count(self) -> int:
        return sum(map(bool, self.by_class.by_key.values()))

    def copy(self) -> PodCounts:
        clone = copy(self)
        clone.by_class = self.by_class.copy()
        clone.anti_affinity_terms = self.anti_affinity_terms.copy()
        clone.scoring_terms = self.scoring_terms.copy()
        return clone

    def set_nodes(self, nodes: Iterable[StateNode], signatures: PodSignatures, view: View) -> None:
        """Count the pods of these nodes instead of those of the previous call."""
        old, new = self._node_pods, {node.name: node.pods for node in nodes}
        replicas: dict[Hashable, tuple[Pod, dict[str, int]]] = {}
        for name in {**old, **new}:
            before, after = old.get(name, ()), new.get(name, ())
            if before == after:
                continue
            for pods, sign in ((before, -1), (after, 1)):
                for pod in pods:
                    key = (signatures.for_pod(pod, view).number, id(pod.spec.affinity))
                    _, counts = replicas.setdefault(key, (pod, {}))
                    counts[name] = counts.get(name, 0) + sign
        for pod, counts in replicas.values():
            if any(counts.values()):
                self.add(pod, counts, view)
        self._node_pods = new

    def add(
        self, pod: Pod, pods: Mapping[str, int], view: View, *, is_terminating: bool = False
    ) -> None:
        """Adjust the counts of this pod's class by ``pods``, keyed by node name."""
        labels = pod.metadata.labels
        pod_class = (pod.namespace, content_key(labels), is_terminating or pod.is_deleting)
        if pod_class not in self._known:
            self._known.add(pod_class)
            for key in product((pod.namespace, None), (None, *labels.items())):
                self._labels.setdefault(key, []).append((pod_class, labels))
        self.by_class.add(pod_class, pods)
        for term in required_anti_affinity(pod, view):
            self.anti_affinity_terms.add(term, pods, 1)
        for term, weight in _scoring_terms(pod, view):
            self.scoring_terms.add(term, pods, weight)

    def count(
        self, selector: PodSelector, *others: PodSelector, with_terminating: bool
    ) -> dict[str, int]:
        """Count the pods that match all selectors, by node name; nodes with none are omitted."""
        classes = self._select_classes(selector)
        for other in others:
            classes = list(filter(set(self._select_classes(other)).__contains__, classes))
        counts: dict[str, int] = {}
        for pod_class in classes:
            if with_terminating or not pod_class[2]:
                for name, pods in self.by_class.by_key.get(pod_class, {}).items():
                    counts[name] = counts.get(name, 0) + pods
        return counts

    def _select_classes(self, selector: PodSelector) -> list[_PodClass]:
        # Equal selectors must read the same list, since ``seen`` is a position in it.
        required = selector.selector.match_labels.items() if selector.selector else ()
        key = _single_namespace(selector), min(required, default=None)
        content, entries = selector.content, self._labels.get(key, [])
        seen, selected = self._selected.get(content, (0, []))
        for pod_class, labels in entries[seen:]:
            if selector.selects(pod_class[0], labels):
                selected.append(pod_class)
        self._selected[content] = (len(entries), selected)
        return selected


def _single_namespace(selector: PodSelector) -> str | None:
    """Return the selector's namespace, or None unless there is exactly one."""
    namespaces = selector.namespaces
    return min(namespaces) if namespaces is not None and len(namespaces) == 1 else None


def _scoring_terms(pod: Pod, view: View) -> list[tuple[AffinityTerm, int]]:
    """Return the pod's terms that count in the InterPodAffinity score, with their weights."""
    affinity = pod.spec.affinity
    if affinity is None:
        return []
    pod_affinity = affinity.pod_affinity or PodAffinity()
    pod_anti_affinity = affinity.pod_anti_affinity or PodAffinity()
    weighted = [(term, HARD_AFFINITY_WEIGHT) for term in pod_affinity.required]
    weighted += [(term.pod_affinity_term, term.weight) for term in pod_affinity.preferred]
    weighted += [(term.pod_affinity_term, -term.weight) for term in pod_anti_affinity.preferred]
    return [(build_term(pod, term, view), weight) for term, weight in weighted]
