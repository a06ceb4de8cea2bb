"""Indexes pods and selectors by label, to avoid matching every selector against every pod.

With a thousand applications that each spread their own pods, nearly all of a million matches would
fail. The index only narrows the candidates; a selector without an index key is always evaluated.
"""

from collections.abc import Hashable, Iterable
from typing import NamedTuple

from unmoor.engine.pods.affinity_terms import PodSelector
from unmoor.engine.scheduling.pod_signatures import PodSignature
from unmoor.model.core.pod import Pod

IndexKey = Hashable
MATCH_ALL: IndexKey = None
type _ByValue = dict[str, PodSignature | list[PodSignature]]
"""Signatures by label value. Most values have only one, which is stored without a list."""


class LabelKey(NamedTuple):
    """The index key of a label; ``namespace`` None means any."""

    namespace: str | None
    key: str
    value: str


def selector_index_key(pod_selector: PodSelector) -> IndexKey:
    """Return a key that every selected pod has, or MATCH_ALL if there is none."""
    namespaces, selector = pod_selector.namespaces, pod_selector.selector
    if selector is None:
        return MATCH_ALL
    required = dict(selector.match_labels)
    for expression in selector.match_expressions:
        if expression.operator == "In" and len(expression.values) == 1:
            required.setdefault(expression.key, expression.values[0])
    if not required:
        return MATCH_ALL
    key = min(required)
    namespace = next(iter(namespaces)) if namespaces is not None and len(namespaces) == 1 else None
    return LabelKey(namespace, key, required[key])


def pod_index_keys(pod: Pod) -> tuple[IndexKey, ...]:
    labels = pod.metadata.labels.items()
    namespaced = ((pod.namespace, key, value) for key, value in labels)
    return (MATCH_ALL, *namespaced, *((None, key, value) for key, value in labels))


def anti_affinity_index_key(content: Hashable) -> IndexKey:
    """Return the key of the pods that have this anti-affinity term."""
    return ("anti-affinity", content)


class SelectorIndex[T]:
    """Items by index key."""

    def __init__(self) -> None:
        self._by_key: dict[IndexKey, list[tuple[int, T]]] = {}
        self._count = 0

    def add(self, index_key: IndexKey, item: T) -> None:
        self._by_key.setdefault(index_key, []).append((self._count, item))
        self._count += 1

    def __len__(self) -> int:
        return self._count

    def lookup(self, index_keys: Iterable[IndexKey]) -> list[T]:
        """Return the items with any of these keys, in insertion order."""
        entries = [
            entry for key in dict.fromkeys(index_keys) for entry in self._by_key.get(key, ())
        ]
        return [item for _, item in sorted(entries, key=lambda entry: entry[0])]


class SignatureIndex:
    """Pod signatures by label. A label is indexed only once a selector uses it."""

    def __init__(self) -> None:
        self._by_namespace: dict[str | None, list[PodSignature]] = {None: []}
        """Signatures by namespace; the key None holds all of them."""
        self._by_term: dict[IndexKey, list[PodSignature]] = {}
        self._by_label: dict[str | None, dict[str, _ByValue]] = {}
        """Signatures by namespace and label key, built on demand."""

    def add(self, signature: PodSignature) -> None:
        if signature.anti_affinity_keys:
            for content in dict.fromkeys(signature.anti_affinity_keys):
                self._by_term.setdefault(anti_affinity_index_key(content), []).append(signature)
        for namespace in (signature.sample.namespace, None):
            self._by_namespace.setdefault(namespace, []).append(signature)
            if namespace in self._by_label:
                for key, by_value in self._by_label[namespace].items():
                    _add_by_value(by_value, key, signature)

    def lookup(self, index_key: IndexKey) -> list[PodSignature]:
        """Return the signatures with this key, in insertion order."""
        if index_key is MATCH_ALL:
            return self._by_namespace[None]
        if not isinstance(index_key, LabelKey):
            return self._by_term.get(index_key, [])
        by_key = self._by_label.setdefault(index_key.namespace, {})
        if index_key.key not in by_key:
            by_value = by_key[index_key.key] = {}
            for signature in self._by_namespace.get(index_key.namespace, ()):
                _add_by_value(by_value, index_key.key, signature)
        matches = by_key[index_key.key].get(index_key.value, [])
        return matches if isinstance(matches, list) else [matches]


def _add_by_value(by_value: _ByValue, key: str, signature: PodSignature) -> None:
    value = signature.sample.metadata.labels.get(key)
    if value is not None:
        before = by_value.setdefault(value, signature)
        if isinstance(before, list):
            before.append(signature)
        elif before is not signature:
            by_value[value] = [before, signature]
