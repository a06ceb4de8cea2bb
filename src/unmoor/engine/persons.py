"""What others see of a pod: its namespace, its labels, whom it keeps away, whether it is leaving.

Pods that agree in these are one person, and are counted together.

Must not: keep a view.
"""

from __future__ import annotations

from collections.abc import Hashable

import msgspec

from unmoor.engine.scene import Place
from unmoor.engine.selection import Term, content_of
from unmoor.engine.wish import required_apart
from unmoor.model.pod import Pod
from unmoor.model.snapshot import View


class Person(msgspec.Struct, frozen=True, gc=False):
    """What others see of a pod; ``sample`` is one of those who look like this."""

    number: int
    sample: Pod
    holds: tuple[Term, ...]
    held: tuple[Hashable, ...] = ()
    """The content of each term that it holds."""


class Persons:
    """Numbers persons. All views that it is given must have the same Namespaces."""

    def __init__(self) -> None:
        """Know nobody."""
        self.all: list[Person] = []
        """By number."""
        self.pods: list[Pod] = []
        """Kept so that the ids of their parts are not reused."""
        self._by_content: dict[Hashable, Person] = {}
        self._by_identity: dict[Hashable, Person] = {}
        self._places: dict[str, tuple[tuple[Pod, ...], list[int]]] = {}

    def of(self, pod: Pod, view: View) -> Person:
        """Return what others see of a pod."""
        meta, affinity = pod.metadata, pod.spec.affinity
        face = (meta.namespace, id(meta.labels), id(affinity), meta.deletion_timestamp is None)
        found = self._by_identity.get(face)
        if found is None:
            apart = affinity.pod_anti_affinity if affinity is not None else None
            holds = content_of(apart.required) if apart is not None and apart.required else b""
            content = (pod.namespace, content_of(meta.labels), holds, pod.is_deleting)
            found = self._by_content.get(content)
            if found is None:
                terms = required_apart(pod, view)
                found = Person(len(self.all), pod, terms, tuple(term.content for term in terms))
                self.all.append(found)
                self._by_content[content] = found
            self.pods.append(pod)
            self._by_identity[face] = found
        return found

    def on(self, place: Place, view: View) -> list[int]:
        """Return the person's number for each pod of a place."""
        found = self._places.get(place.name)
        if found is None or found[0] is not place.pods:
            numbers = [self.of(pod, view).number for pod in place.pods]
            found = self._places[place.name] = (place.pods, numbers)
        return found[1]
