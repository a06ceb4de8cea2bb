"""A scene as a liquid: which pods are alike, which nodes are alike to them, what may be bought.

Pods are told apart by what they ask of nodes, and by their size; nodes by which pods may use them,
and by what their free room is like, as a liquid would else fill the memory of one node and the cpu
of another with the same pod.

Must not: know why a node may go (``Fate`` says whether), or look at what other pods say.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping
from math import log2

import msgspec

from unmoor.engine import judge
from unmoor.engine.liquid import Group, Home, Kind, Liquid, Offer
from unmoor.engine.requests import Requests
from unmoor.engine.scene import Place, Scene, Started, Template
from unmoor.engine.selection import content_of
from unmoor.engine.sites import all_suiting, offerings_of
from unmoor.engine.wish import Wish, outline_of
from unmoor.model import names, resources
from unmoor.model.node_selector import FIELD_NAME
from unmoor.model.pod import Pod, PodSpec
from unmoor.model.quantity import QuantityError
from unmoor.model.resources import Resources
from unmoor.model.scheduling import Affinity, NodeAffinity
from unmoor.model.snapshot import View

RATIO_STEPS = 2
"""So many kinds of free room for each doubling of memory by cpu."""
CLOSED = -1
"""The room of a node that takes nobody."""


class Fate(msgspec.Struct, frozen=True):
    """What may become of a node. ``price_usd_per_h`` 0: nobody knows it."""

    price_usd_per_h: float
    may_go: bool = True
    may_be_replaced: bool = True
    may_be_open: bool = False
    """It is cordoned, and need not stay so."""


def liquid_of(scene: Scene, fates: Mapping[str, Fate], moves: Callable[[Pod], bool]) -> Liquid:
    """Return the question. ``fates``: by place. ``moves``: who looks for a place when it goes."""
    crowd = _Crowd(scene.view)
    homes = [_home(place, fates[place.name], crowd, moves) for place in scene.places]
    sites = _Sites(crowd.wishes)
    placed = [
        msgspec.structs.replace(home, site=sites.of(_ground(place, fates), home.free))
        for home, place in zip(homes, scene.places, strict=True)
    ]
    placed += [_to_come(started, sites) for started in scene.started]
    offers, open_to = _offers(scene.templates, crowd.wishes)
    return Liquid(
        kinds=tuple(Kind(sites.open_to(at), offered) for at, offered in enumerate(open_to)),
        groups=tuple(crowd.groups),
        homes=tuple(placed),
        offers=offers,
    )


def _ground(place: Place, fates: Mapping[str, Fate]) -> Place:
    is_cordoned = place.is_cordoned and not fates[place.name].may_be_open
    return msgspec.structs.replace(place, is_cordoned=is_cordoned)


def _home(place: Place, fate: Fate, crowd: _Crowd, moves: Callable[[Pod], bool]) -> Home:
    """A node that stays keeps its pods, but for those that are leaving it."""
    moving: dict[int, int] = {}
    there = [place.reserved]
    for pod in place.pods:
        if not pod.is_deleting:
            there.append(crowd.used_by(pod))
        if fate.may_go and moves(pod):
            group = crowd.group_of(pod)
            moving[group] = moving.get(group, 0) + 1
    free = resources.subtract(place.allocatable, resources.total(there))
    return Home(
        price_usd_per_h=fate.price_usd_per_h,
        site=0,
        free={} if min(free.values(), default=0) < 0 else free,
        pods=moving,
        may_go=fate.may_go,
        may_be_replaced=fate.may_go and fate.may_be_replaced,
    )


def _to_come(started: Started, sites: _Sites) -> Home:
    """A machine of which nobody knows yet what it will be: all that it may be, for the least, and
    open to everybody.
    """
    rooms = [resources.subtract(one.allocatable, started.daemons) for one in started.types]
    offered = (each for one in started.types for each in offerings_of(one, started.requirements))
    prices = (each.price_usd_per_h or 0.0 for each in offered)
    room = resources.largest(*rooms) if rooms else {}
    return Home(price_usd_per_h=min(prices, default=0.0), site=sites.open_site(room), free=room)


class _Crowd:
    """Pods by what they ask of nodes, and by their size."""

    def __init__(self, view: View) -> None:
        self._view = view
        self._requests = Requests()
        self._kinds: dict[bytes, int] = {}
        self._groups: dict[tuple[int, tuple[tuple[str, int], ...]], int] = {}
        self._known: dict[bytes, int] = {}
        self.wishes: list[Wish] = []
        self.groups: list[Group] = []

    def group_of(self, pod: Pod) -> int:
        """Return the number of its group. Who cannot be read asks for nothing here."""
        kind = self._kind_of(pod)
        try:
            asked = self._requests.of(pod)
        except QuantityError:
            asked = {}
        size = tuple(sorted((name, amount) for name, amount in asked.items() if amount > 0))
        found = self._groups.setdefault((kind, size), len(self.groups))
        if found == len(self.groups):
            self.groups.append(Group(kind, dict(size)))
        return found

    def used_by(self, pod: Pod) -> Resources:
        """Return what it uses of its node; who cannot be read takes its place and no more."""
        try:
            return self._requests.used_by(pod)
        except QuantityError:
            return {resources.PODS: 1}

    def _kind_of(self, pod: Pod) -> int:
        bare = _bare(pod)
        spec = bare.spec
        asks = content_of((spec.node_selector, spec.affinity, spec.tolerations))
        if spec.volumes:  # Where they can be reached is for each pod to find out.
            return self._kind(bare)
        if asks not in self._known:
            self._known[asks] = self._kind(bare)
        return self._known[asks]

    def _kind(self, bare: Pod) -> int:
        # At this level it puts up with taints that say "rather not".
        wish = outline_of(bare, self._view, 1, has_soft_taints=True)
        can_run = not judge.own_refusals(wish)
        content = content_of((can_run, judge.asked_of_a_node(wish)))
        found = self._kinds.setdefault(content, len(self.wishes))
        if found == len(self.wishes):
            self.wishes.append(wish)
        return found


def _bare(pod: Pod) -> Pod:
    """It with nothing but what it requires of a node."""
    spec = pod.spec
    node = spec.affinity.node_affinity if spec.affinity is not None else None
    required = node.required if node is not None else None
    affinity = None if required is None else Affinity(node_affinity=NodeAffinity(required=required))
    kept = PodSpec(
        node_name=spec.node_name if any(one.ephemeral for one in spec.volumes) else "",
        node_selector=spec.node_selector,
        affinity=affinity,
        tolerations=spec.tolerations,
        volumes=tuple(one for one in spec.volumes if one.persistent_volume_claim or one.ephemeral),
    )
    return msgspec.structs.replace(pod, spec=kept)


class _Sites:
    """Nodes that are open to the same kinds of pods, with free room of the same sort."""

    def __init__(self, wishes: list[Wish]) -> None:
        self._wishes = wishes
        self._keys = sorted({key for one in wishes for key in judge.labels_looked_at(one)})
        self._open: dict[tuple[object, ...], tuple[bool, ...]] = {}
        self._numbers: dict[tuple[tuple[bool, ...], int], int] = {}

    def of(self, place: Place, free: Resources) -> int:
        """Return the number of its site."""
        return self._number((self._open_to(place), _sort_of(free)))

    def open_site(self, free: Resources) -> int:
        """Return the number of a site for everybody."""
        return self._number(((True,) * len(self._wishes), _sort_of(free)))

    def _number(self, site: tuple[tuple[bool, ...], int]) -> int:
        return self._numbers.setdefault(site, len(self._numbers))

    def open_to(self, kind: int) -> frozenset[int]:
        """Return the sites that a kind of pods may use."""
        return frozenset(at for (is_open, _), at in self._numbers.items() if is_open[kind])

    def _open_to(self, place: Place) -> tuple[bool, ...]:
        labels = (_label(place, key) for key in self._keys)
        shown = (judge.shown_by(place), *labels)
        if shown not in self._open:
            self._open[shown] = tuple(
                not judge.own_refusals(one) and not judge.node_refusals(one, place)
                for one in self._wishes
            )
        return self._open[shown]


def _label(place: Place, key: str) -> str | None:
    return place.name if key == FIELD_NAME else place.labels.get(key)


def _sort_of(free: Resources) -> int:
    """What its free room is like: how much memory there is for each core."""
    cpu, memory = free.get(resources.CPU, 0), free.get(resources.MEMORY, 0)
    if cpu <= 0 or memory <= 0:
        return CLOSED
    return max(round(log2(memory / cpu) * RATIO_STEPS), 0)


def _offers(
    templates: Iterable[Template], wishes: list[Wish]
) -> tuple[tuple[Offer, ...], list[frozenset[int]]]:
    """What may be bought, and which of it each kind of pods may use."""
    offers: list[Offer] = []
    open_to: list[set[int]] = [set() for _ in wishes]
    for template in templates:
        if template.problem:
            continue
        numbers: dict[tuple[str, str, str], int] = {}
        for one in template.types:
            room = resources.subtract(one.allocatable, template.daemons)
            if min(room.values(), default=-1) < 0:
                continue
            for each in offerings_of(one, template.requirements):
                if each.price_usd_per_h:  # Nothing is bought at a price that nobody knows (R34).
                    numbers[one.name, each.zone, each.capacity_type] = len(offers)
                    offers.append(Offer(each.price_usd_per_h, room))
        for wish, found in zip(wishes, open_to, strict=True):
            found.update(_open_to(template, wish, numbers))
    return tuple(offers), [frozenset(one) for one in open_to]


def _open_to(
    template: Template, wish: Wish, numbers: Mapping[tuple[str, str, str], int]
) -> Iterator[int]:
    if judge.own_refusals(wish) or judge.base_refusals(wish, template):
        return
    for way in wish.musts:
        if not template.requirements.compatible(way, undefined=names.PROVIDER_LABELS):
            continue
        wanted = template.requirements.intersection(way)
        for one in all_suiting(template.types, wanted):
            for each in offerings_of(one, wanted):
                number = numbers.get((one.name, each.zone, each.capacity_type))
                if number is not None:
                    yield number
