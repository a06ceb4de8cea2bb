"""What a scheduler knows of the nodes: who is on each, and what those who are there ask of others.

The nodes are as kube-scheduler sees them: their own labels, taints and allocatable, and all pods
that are bound and not finished. A node is looked at anew only when something about it has changed,
and pods are counted by namespace and labels, so that one more pod costs little in a large cluster.

Must not: judge, or remember what the cluster does not say; dropping it costs time only.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Hashable, Iterable, Iterator, Mapping, Sequence
from functools import partial
from itertools import compress
from typing import TypeAlias

from unmoor.engine import judge
from unmoor.engine.company import counts_for
from unmoor.engine.places import volume_room_of
from unmoor.engine.scene import Place
from unmoor.engine.scheduler.scoring import HARD_AFFINITY_WEIGHT, counted_there
from unmoor.engine.selection import Selection, Term, content_of, term_of
from unmoor.engine.sites import Standing, Tenants
from unmoor.engine.volumes import claims_of
from unmoor.engine.wish import Spread, Wish, levels_of, required_apart, wish_of
from unmoor.model import resources
from unmoor.model.kinds import CSI_NODES, NODES, PODS
from unmoor.model.node import Node
from unmoor.model.node_selector import FIELD_NAME
from unmoor.model.pod import Pod
from unmoor.model.quantity import QuantityError
from unmoor.model.resources import Resources
from unmoor.model.scheduling import PodAffinity
from unmoor.model.snapshot import View

CLASSES_MOST = 4_000
"""With more classes than this, twice as many as there were lead to a new look at everything."""
_Class: TypeAlias = tuple[str, bytes, bool]
"""Pods that nobody can tell apart by selecting: namespace, labels, and whether they are leaving."""


class Usage(Tenants):
    """Also remembers what pods count for in the scores, and what they want."""

    def __init__(self) -> None:
        """Know no pod."""
        super().__init__()
        self._scored: dict[int, Resources] = {}
        self._view: View | None = None
        self._wishes: dict[tuple[int, int | None], Wish] = {}

    def counted(self, pod: Pod) -> Resources:
        """Return what a bound pod counts for in the free share of its node."""
        try:
            key = id(self.requests.of(pod))  # It is kept, and shared by pods of one size only.
        except QuantityError:
            return _counted(pod)
        if key not in self._scored:
            self._scored[key] = _counted(pod)
        return self._scored[key]

    def wish_of(self, pod: Pod, view: View, level: int | None = None) -> Wish:
        """Return what a pod wants at a level of giving up; None: only what it requires.

        It is kept until another view is asked about, so ``view`` must not change.
        """
        if view is not self._view:
            self._view, self._wishes = view, {}
        key = (id(pod), level)  # The wish keeps the pod.
        if key not in self._wishes:
            level = levels_of(pod, has_soft_taints=True) if level is None else level
            self._wishes[key] = wish_of(pod, view, level, has_soft_taints=True)
        return self._wishes[key]


class Site(Standing):
    """A node, with what filters and scores read of it for every pod."""

    def __init__(self, place: Place, view: View, usage: Usage) -> None:
        """Start with the pods that are there."""
        super().__init__(place, view, usage)
        self.labels = place.labels
        self.shown = content_of(judge.shown_by(place))
        self.counted: Resources = resources.add(place.reserved, *map(usage.counted, place.pods))
        self.requested = resources.subtract(place.allocatable, self.free)
        self.is_overcommitted = not resources.fits({}, self.free)

    def take(self, wish: Wish, usage: Usage) -> None:
        """Have a pod here that is bound, or as good as bound."""
        self.put(wish)
        self.counted = resources.add(self.counted, usage.counted(wish.pod))
        self.requested = resources.subtract(self.place.allocatable, self.free)
        self.is_overcommitted = not resources.fits({}, self.free)


class TermIndex:
    """Affinity terms of bound pods, each distinct one once, with its total weight on each node."""

    def __init__(self) -> None:
        """Start empty."""
        self._terms: dict[str | None, dict[Hashable, tuple[Term, Counter[str]]]] = {}
        """By the one namespace that a term selects in; None for any other term."""

    def add(self, term: Term, pods: Mapping[str, int], weight: int) -> None:
        """Add the weight for so many pods, by node name; the opposite takes it back."""
        content, terms = term.content, self._terms.setdefault(_namespace_of(term.selection), {})
        _, nodes = terms.setdefault(content, (term, Counter()))
        _add(nodes, pods, weight)
        if not nodes:
            del terms[content]

    def selecting(self, pod: Pod) -> Iterator[tuple[Term, Counter[str]]]:
        """Yield the terms that select the pod, with their weights by node name."""
        for namespace in (pod.namespace, None):
            terms = self._terms.get(namespace, {}).values()
            yield from (one for one in terms if one[0].selection.has(pod))


class Floor:
    """All nodes, by name, kept up to date with the changes that it is told of."""

    def __init__(self, view: View) -> None:
        """Look at everything at the first refresh."""
        self.view = view
        self.sites: dict[str, Site] = {}
        self.guards = TermIndex()
        """Required anti-affinity."""
        self.pulls = TermIndex()
        """Terms that count in the score."""
        self._usage = Usage()
        self._stale: set[str] = set()
        self._is_stale = True
        self._where: dict[_Class, Counter[str]] = {}
        self._labels: dict[str | None, list[tuple[_Class, dict[str, str]]]] = {}
        """The classes of each namespace, and under None all of them."""
        self._selected: dict[object, tuple[int, list[_Class]]] = {}
        self._classes_most = CLASSES_MOST
        self._values: dict[str, list[str | None]] = {}
        self._alike: dict[frozenset[str], list[Site]] = {}
        self._suiting: dict[bytes, list[Site]] = {}
        self._domains: dict[Hashable, dict[str, str]] = {}

    @classmethod
    def of(cls, view: View, places: Iterable[Place], usage: Usage) -> Floor:
        """Return a floor of these places, in this order, instead of the view's nodes."""
        floor, persons = cls(view), usage.persons_in(view)
        replicas: dict[Hashable, tuple[Pod, dict[str, int]]] = {}
        for place in places:
            floor.sites[place.name] = Site(place, view, usage)
            for pod, person in zip(place.pods, persons.on(place, view), strict=True):
                _, nodes = replicas.setdefault((person, id(pod.spec.affinity)), (pod, {}))
                nodes[place.name] = nodes.get(place.name, 0) + 1
        for pod, nodes in replicas.values():
            floor._count(pod, nodes)
        return floor

    def wish_of(self, pod: Pod, level: int | None = None) -> Wish:
        """Return ``Usage.wish_of``: on a floor of places, whose view does not change."""
        return self._usage.wish_of(pod, self.view, level)

    def forget(self, node: str) -> None:
        """Something about this node, or about a pod on it, has changed."""
        self._stale.add(node)

    def forget_volumes(self) -> None:
        """A claim, volume or storage class has changed: that concerns the nodes with volumes."""
        self._stale.update(
            name
            for name, site in self.sites.items()
            if site.place.volume_room
            and (site.attached or any(map(claims_of, site.pods)) or self.view.attachments_on(name))
        )

    def forget_all(self) -> None:
        """Something has changed that concerns every node."""
        self._is_stale = True

    def refresh(self, assumed: Iterable[tuple[str, Wish]]) -> None:
        """Look anew at what has changed. ``assumed``: bound, which the view does not show yet."""
        if self._is_stale or len(self._where) > self._classes_most:
            self._begin()
        if not self._stale:
            return
        self._values, self._alike, self._suiting, self._domains = {}, {}, {}, {}
        stale, self._stale = self._stale, set()
        if self._usage.count > 2 * len(self.view.all(PODS)):
            self._usage = Usage()
        is_in_order = stale <= self.sites.keys()
        for name in sorted(stale):
            self._rebuild(name)
        for name, wish in assumed:
            if name in stale and name in self.sites:
                self.take(name, wish)
        if not is_in_order:
            self.sites = dict(sorted(self.sites.items()))

    def _rebuild(self, name: str) -> None:
        """Read one node again; only the pods that differ are counted again."""
        old, node = self.sites.get(name), self.view.node(name)
        gone = {id(pod): pod for pod in old.pods} if old is not None else {}
        if node is None:
            self.sites.pop(name, None)
        else:
            site = self.sites[name] = Site(self._place(node), self.view, self._usage)
            for pod in site.pods:
                if gone.pop(id(pod), None) is None:
                    self._count(pod, {name: 1})
        for pod in gone.values():
            self._count(pod, {name: -1})

    def _begin(self) -> None:
        self._classes_most = max(CLASSES_MOST, 2 * sum(map(bool, self._where.values())))
        self.sites, self._where, self._labels, self._selected = {}, {}, {}, {}
        self.guards, self.pulls = TermIndex(), TermIndex()
        self._values, self._alike, self._suiting, self._domains = {}, {}, {}, {}
        self._stale, self._is_stale = {name for _, name in self.view.all(NODES)}, False

    def take(self, name: str, wish: Wish) -> None:
        """Count a pod on a node of which the view does not know yet."""
        self.sites[name].take(wish, self._usage)
        self._count(wish.pod, {name: 1})

    def terminate(self, pod: Pod) -> None:
        """Count a pod as terminating, if it is on the node that it names. It keeps its room."""
        if self._has(pod):
            self._count(pod, {pod.node_name: -1})
            self._count(pod, {pod.node_name: 1}, is_leaving=True)

    def finish(self, pod: Pod) -> None:
        """Count a pod that was made to ``terminate`` no more. Its room is not freed."""
        if self._has(pod):
            self._count(pod, {pod.node_name: -1}, is_leaving=True)

    def _has(self, pod: Pod) -> bool:
        site = self.sites.get(pod.node_name)
        return site is not None and any(one is pod for one in site.pods)

    def values(self, key: str) -> list[str | None]:
        """Return each node's value of a label, None where it has none."""
        if key not in self._values:
            self._values[key] = [site.labels.get(key) for site in self.sites.values()]
        return self._values[key]

    def alike(self, keys: Iterable[str]) -> list[Site]:
        """Return for each node the first that equals it in these labels and ``judge.shown_by``."""
        labels, sites = frozenset(keys), self.sites.values()
        if FIELD_NAME in labels:
            return list(sites)
        if labels not in self._alike:
            columns = [[site.shown for site in sites], *map(self.values, sorted(labels))]
            first: dict[Hashable, Site] = {}
            self._alike[labels] = list(map(first.setdefault, zip(*columns, strict=True), sites))
        return self._alike[labels]

    def suiting(self, wish: Wish) -> Sequence[Site]:
        """Return the nodes that the pod may use, however full they are and whoever is there."""
        kind = content_of(judge.asked_of_a_node(wish))
        if kind not in self._suiting:
            self._suiting[kind] = self._those(
                wish, lambda site: not judge.node_refusals(wish, site.place)
            )
        return self._suiting[kind]

    def domains(self, wish: Wish, spread: Spread, keys: Iterable[str]) -> Mapping[str, str]:
        """Return the domain of each node that counts for a spread constraint, by node name.

        ``keys``: other labels without which a node does not count.
        """
        needed = frozenset((spread.key, *keys))
        asked = content_of(judge.asked_of_a_node(wish))
        question = (asked, spread.key, needed, spread.honors_affinity, spread.honors_taints)
        if question not in self._domains:
            self._domains[question] = {
                site.name: site.labels[spread.key]
                for site in self._those(wish, partial(counts_for, wish, spread))
                if needed <= site.labels.keys()
            }
        return self._domains[question]

    def _those(self, wish: Wish, is_meant: Callable[[Site], bool]) -> list[Site]:
        """The nodes that are meant; of those that look alike to the pod, one is asked about."""
        alike = self.alike(judge.labels_looked_at(wish))
        answers = {site: is_meant(site) for site in dict.fromkeys(alike)}
        return list(compress(self.sites.values(), map(answers.__getitem__, alike)))

    def count(self, selection: Selection, *others: Selection, with_leaving: bool) -> dict[str, int]:
        """Return how many pods that all the selections mean are on each node, if any."""
        classes = self._classes(selection)
        for other in others:
            classes = list(filter(set(self._classes(other)).__contains__, classes))
        found: dict[str, int] = {}
        for one in classes:
            if with_leaving or not one[2]:
                for name, pods in self._where[one].items():
                    found[name] = found.get(name, 0) + pods
        return found

    def _classes(self, selection: Selection) -> list[_Class]:
        content, known = selection.content, self._labels.get(_namespace_of(selection), [])
        seen, found = self._selected.get(content, (0, []))
        for one, labels in known[seen:]:
            if selection.selects(one[0], labels):
                found.append(one)
        self._selected[content] = (len(known), found)
        return found

    def _count(self, pod: Pod, pods: Mapping[str, int], *, is_leaving: bool = False) -> None:
        """Count so many more pods like this one, or fewer, by node name."""
        one = (pod.namespace, content_of(pod.metadata.labels), is_leaving or pod.is_deleting)
        there = self._where.get(one)
        if there is None:
            there = self._where[one] = Counter()
            for namespace in (pod.namespace, None):
                self._labels.setdefault(namespace, []).append((one, pod.metadata.labels))
        _add(there, pods, 1)
        for term in required_apart(pod, self.view):
            self.guards.add(term, pods, 1)
        for term, weight in _pulls(pod, self.view):
            self.pulls.add(term, pods, weight)

    def _place(self, node: Node) -> Place:
        pods = self.view.pods_on(node.name)
        try:
            allocatable: Resources = resources.parse_resources(node.status.allocatable)
        except QuantityError:
            allocatable = {}
        return Place(
            name=node.name,
            labels=node.metadata.labels,
            taints=node.spec.taints,
            is_cordoned=node.is_cordoned,
            allocatable=allocatable,
            pods=tuple(pod for pod in pods if not pod.is_terminal),
            volume_room=volume_room_of(self.view.get(CSI_NODES, node.name)),
        )


def _namespace_of(selection: Selection) -> str | None:
    """The one namespace in which it selects; None if there is not exactly one."""
    named = selection.namespaces
    return min(named) if named is not None and len(named) == 1 else None


def _add(counts: Counter[str], pods: Mapping[str, int], weight: int) -> None:
    for name, many in pods.items():
        counts[name] = counts.get(name, 0) + many * weight
        if not counts[name]:
            del counts[name]


def _pulls(pod: Pod, view: View) -> list[tuple[Term, int]]:
    """Whom it wants near, or not, and how much."""
    affinity = pod.spec.affinity
    if affinity is None:
        return []
    near = affinity.pod_affinity or PodAffinity()
    apart = affinity.pod_anti_affinity or PodAffinity()
    wanted = [(one, HARD_AFFINITY_WEIGHT) for one in near.required]
    wanted += [(one.pod_affinity_term, one.weight) for one in near.preferred]
    wanted += [(one.pod_affinity_term, -one.weight) for one in apart.preferred]
    return [(term_of(pod, one, view), weight) for one, weight in wanted]


def _counted(pod: Pod) -> Resources:
    try:
        return counted_there(pod)
    except QuantityError:
        return {resources.PODS: 1}
