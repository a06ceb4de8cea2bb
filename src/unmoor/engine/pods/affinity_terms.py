"""The pod selectors of topology spread constraints and inter-pod affinity terms.

A missing or invalid selector matches no pod, and an empty one matches all. ``matchLabelKeys`` and
``mismatchLabelKeys`` are merged in with the pod's own values, which is a no-op if the API server
has already done so.
"""

from collections.abc import Hashable, Iterable, Iterator, Mapping

import msgspec

from unmoor.model.core.label_selector import (
    LabelSelector,
    LabelSelectorRequirement,
    SelectorError,
    matches,
)
from unmoor.model.core.pod import Pod
from unmoor.model.core.pod_spec import PodAffinityTerm, TopologySpreadConstraint
from unmoor.model.kinds import NAMESPACES
from unmoor.model.label_aliases import translate_topology_key
from unmoor.model.state.snapshot import View

_encode = msgspec.msgpack.Encoder(order="deterministic").encode
_NO_MSGPACK = b"\xc1"
"""A byte that never starts a msgpack value."""


def content_key(value: object) -> bytes:
    """Encode a value so that equal values give equal bytes."""
    try:
        return _encode(value)
    except OverflowError:  # An integer beyond 64 bits: use a slower encoding.
        plain: object = msgspec.to_builtins(value, order="deterministic")
        return _NO_MSGPACK + repr(plain).encode()


class PodSelector(msgspec.Struct, frozen=True, gc=False):
    """Pods with these labels in these namespaces; ``namespaces`` None means all of them."""

    namespaces: frozenset[str] | None
    selector: LabelSelector | None

    def selects(self, namespace: str, labels: Mapping[str, str]) -> bool:
        if self.namespaces is not None and namespace not in self.namespaces:
            return False
        try:
            return matches(self.selector, labels)
        except SelectorError:
            return False

    def matches_pod(self, pod: Pod) -> bool:
        return self.selects(pod.namespace, pod.metadata.labels)

    @property
    def content(self) -> Hashable:
        """A hashable key that is equal for equal selectors."""
        namespaces = self.namespaces
        return (
            None if namespaces is None else tuple(sorted(namespaces)),
            content_key(self.selector),
        )


class PodIndex:
    """Pods by label, so that a selector with ``matchLabels`` is tried on few of them."""

    def __init__(self, pods: Iterable[Pod]) -> None:
        self._by_label: dict[tuple[str, str] | None, list[Pod]] = {}
        for pod in pods:
            for label in (None, *pod.metadata.labels.items()):
                self._by_label.setdefault(label, []).append(pod)

    def select(self, selector: PodSelector) -> Iterator[Pod]:
        """Yield the pods that match, in their original order."""
        required = selector.selector.match_labels.items() if selector.selector else ()
        candidates = (self._by_label.get(label, []) for label in (None, *required))
        fewest = min(candidates, key=len)
        return filter(selector.matches_pod, fewest)


class AffinityTerm(msgspec.Struct, frozen=True, gc=False):
    """A pod selector and a topology ``key``."""

    key: str
    pod_selector: PodSelector

    @property
    def content(self) -> Hashable:
        """A hashable key that is equal for equal terms."""
        return (self.key, self.pod_selector.content)


def build_spread_selector(pod: Pod, constraint: TopologySpreadConstraint) -> PodSelector:
    """Return the selector of a spread constraint, limited to the pod's namespace."""
    selector = _merge_label_keys(constraint.label_selector, pod, constraint.match_label_keys, ())
    return PodSelector(frozenset((pod.namespace,)), selector)


def build_term(pod: Pod, term: PodAffinityTerm, view: View) -> AffinityTerm:
    selector = _merge_label_keys(
        term.label_selector, pod, term.match_label_keys, term.mismatch_label_keys
    )
    return AffinityTerm(
        translate_topology_key(term.topology_key, view.label_aliases),
        PodSelector(_resolve_namespaces(pod, term, view), selector),
    )


def build_terms(pod: Pod, terms: Iterable[PodAffinityTerm], view: View) -> tuple[AffinityTerm, ...]:
    return tuple(build_term(pod, term, view) for term in terms)


def _resolve_namespaces(pod: Pod, term: PodAffinityTerm, view: View) -> frozenset[str] | None:
    """Return the namespaces that the term selects, by default the pod's own; None means all."""
    if term.namespace_selector is None:
        return frozenset(term.namespaces) or frozenset((pod.namespace,))
    if term.namespace_selector.is_empty:
        return None
    selected = set(term.namespaces)
    for namespace in view.all(NAMESPACES).values():
        try:
            if term.namespace_selector.matches(namespace.metadata.labels):
                selected.add(namespace.name)
        except SelectorError:
            break
    return frozenset(selected)


def _merge_label_keys(
    selector: LabelSelector | None,
    pod: Pod,
    match_keys: Iterable[str],
    mismatch_keys: Iterable[str],
) -> LabelSelector | None:
    """Add the pod's values of these label keys to the selector, skipping keys that it lacks."""
    labels = pod.metadata.labels
    extra = [
        LabelSelectorRequirement(key=key, operator=operator, values=(labels[key],))
        for keys, operator in ((match_keys, "In"), (mismatch_keys, "NotIn"))
        for key in keys
        if key in labels
    ]
    if selector is None or not extra:
        return selector
    return msgspec.structs.replace(
        selector, match_expressions=(*selector.match_expressions, *extra)
    )
