"""Whose pods must have a node before the others of a command are evicted? (ADR 0026)

kube-scheduler binds one pod at a time and does not know who comes next, so a pod that could run
anywhere may take the only place of another. The drain is rehearsed by the scheduler's default
scores; the owners of the pods that stay Pending get precedence, and it is rehearsed again.

Must not: know any method, or decide whether a command runs (``stranding``).
"""

from __future__ import annotations

from collections.abc import Collection, Container, Mapping, Sequence
from enum import Enum, auto
from types import MappingProxyType
from typing import NamedTuple

from msgspec.structs import replace

from unmoor.engine.places import Sources, made_of
from unmoor.engine.scene import Place
from unmoor.engine.scheduler.floor import Floor, Usage
from unmoor.engine.sites import Standing
from unmoor.model import kinds, taint
from unmoor.model.base import with_meta
from unmoor.model.disruption import Precedence
from unmoor.model.pod import Pod
from unmoor.model.snapshot import View
from unmoor.policy import binding, drain
from unmoor.policy.binding import Binding, reversed_wave, waves_of
from unmoor.policy.look import Look
from unmoor.policy.pods import may_return
from unmoor.policy.simulation import is_moved

NODES_MAX = 500
"""Scoring each pod on more nodes would take longer than the rest of a look."""
SCORES_MAX = 300_000
"""Orders times pods times nodes, a few seconds; up to 100 nodes each order is played twice."""
ATTEMPTS = 4
"""So many orders are rehearsed at most, the usual one included."""


class Search(Enum):
    """When other orders than the usual one are tried."""

    NEVER = auto()
    """The drain belongs to no command, as after ``kubectl delete node``."""
    IF_STRANDED = auto()
    IF_AT_RISK = auto()
    """Also when a pod is stranded only by bad luck."""


class Coming(NamedTuple):
    """What a plan adds to the nodes of a view.

    ``launched``: nodes of the view that have no DaemonSet pods yet. ``variants``: each replacement
    of the command by its name, empty, as each type that the cloud may pick; the expected one first.
    """

    launched: Container[str] = ()
    variants: Mapping[str, Sequence[Place]] = MappingProxyType({})


class Rehearsal:
    """The drain of some nodes, to be played in any order, any number of times."""

    def __init__(
        self,
        look: Look,
        going: Sequence[str],
        tainted: Container[str],
        usage: Usage,
        coming: Coming = Coming(),
    ) -> None:
        """``tainted``: the nodes that bear the steering taint meanwhile."""
        assert look.simulation is not None, "without a simulation nothing is rehearsed"
        self.view, self.going = look.view, going
        self.is_hurried = any(_is_hurried(look, name) for name in going)
        """A drain deadline leaves no time for pods to wait for each other."""
        self.plays = 0
        self._usage, self._variants = usage, coming.variants
        nodes = (one for one in look.simulation.scene.places if one.is_node)
        # Ties go to the first, and must not depend on how replacements are named.
        there = sorted(nodes, key=lambda one: one.name in coming.launched)
        places = [_schedulable(look.view, one, coming.launched) for one in there]
        places += [some[0] for some in coming.variants.values()]
        self._after = [one for one in places if one.name not in going]
        self._during = [_during_drain(one, going, tainted) for one in places]

    def play(self, waves: list[list[Pod]], *, is_reversed: bool = False) -> Played:
        """Bind the pods in this order. ``is_reversed``: the last of equal nodes wins a tie."""
        self.plays += 1
        view, step = self.view, -1 if is_reversed else 1
        empty = {
            name: [Standing(one, view) for one in some] for name, some in self._variants.items()
        }
        after = Floor.of(view, self._after[::step], self._usage)
        bound = Binding(after, Floor.of(view, self._during, self._usage), empty)
        return Played(bound, waves, bound.bind_all(waves))


class Played(NamedTuple):
    """Where pods were bound when they came in ``waves``, and who was ``left`` without a node."""

    binding: Binding
    waves: list[list[Pod]]
    left: list[Pod]


class Order(NamedTuple):
    """Who goes ``first``, how that plays out, and who may stay Pending all the same."""

    first: tuple[Precedence, ...]
    played: Played
    stranded: tuple[Pod, ...]


def of_command(look: Look, going: Sequence[str], *, is_by_size: bool) -> tuple[Precedence, ...]:
    """Return who goes first when these nodes are drained now, with all replacements up."""
    view = look.view
    moved = [pod for name in going for pod in view.pods_on(name) if is_moved(pod)]
    if attempts_for(view, len(moved)) == 1 or look.simulation is None:
        return ()
    tainted = {node.name for node in view.sorted(kinds.NODES) if node.is_going_soon}
    return best_order(Rehearsal(look, going, tainted, Usage()), moved, is_by_size=is_by_size).first


def best_order(
    rehearsal: Rehearsal,
    moved: Collection[Pod],
    *,
    is_by_size: bool,
    search: Search = Search.IF_AT_RISK,
) -> Order:
    """Return the order that strands the fewest pods; of equals, the one that was tried first."""
    view, is_by_size = rehearsal.view, is_by_size and not rehearsal.is_hurried
    is_fixed = search is Search.NEVER or rehearsal.is_hurried
    attempts = 1 if is_fixed else attempts_for(view, len(moved))
    keys = [pod.key for pod in moved]
    # Chance decides between equal nodes, and between pods that are evicted together.
    is_small = attempts > 1 and len(view.all(kinds.NODES)) <= binding.NODES_MAX
    first: tuple[Precedence, ...] = ()
    tried: list[Order] = []
    while len(tried) < attempts:
        waves = waves_of(view, rehearsal.going, keys, is_by_size=is_by_size, first=first)
        played = rehearsal.play(waves)
        if search is Search.IF_STRANDED and not played.left:
            return Order(first, played, ())
        left = {pod.key: pod for pod in played.left}
        if is_small:
            other = [reversed_wave(one, is_by_size=is_by_size) for one in waves]
            left |= {pod.key: pod for pod in rehearsal.play(other, is_reversed=True).left}
        tried.append(Order(first, played, tuple(left.values())))
        first = _promoted(first, tried[-1].stranded)
        if any(first == one.first for one in tried):
            break
    return min(tried, key=lambda one: (len(one.played.left), len(one.stranded)))


def attempts_for(view: View, pods: int) -> int:
    """Return how many orders may be rehearsed for so many moved pods; at least the usual one."""
    nodes = len(view.all(kinds.NODES))
    if pods <= 1 or nodes > NODES_MAX or not view.settings.rehearsal:
        return 1
    return min(max(SCORES_MAX // (nodes * pods), 1), ATTEMPTS)


def _promoted(first: tuple[Precedence, ...], stranded: Sequence[Pod]) -> tuple[Precedence, ...]:
    """Critical pods go last whatever happens (R19), and one that returns would never be done."""
    ahead = {
        owner.uid: Precedence(
            kind=owner.kind, namespace=pod.namespace, name=owner.name, uid=owner.uid
        )
        for pod in stranded
        if (owner := pod.metadata.controller) and not (drain.tier_of(pod) or may_return(pod))
    }
    others = [one for one in first if one.uid not in ahead]
    if not ahead:
        return first
    turns = sorted({one.turn for one in others})
    later = (replace(one, turn=turns.index(one.turn) + 1) for one in others)
    return (*(ahead[uid] for uid in sorted(ahead)), *later)


def _is_hurried(look: Look, name: str) -> bool:
    view, node = look.view, look.view.node(name)
    if node is None:
        return False
    deleted = with_meta(node, deletion_timestamp=look.moment.wall)
    left_s = drain.deadline_of(deleted, view.settings.drain_deadline_s).length_s
    return drain.is_hurried(view, view.pods_on(name), left_s)


def _during_drain(place: Place, going: Container[str], tainted: Container[str]) -> Place:
    if not place.is_up and any(not pod.node_name for pod in place.pods):
        # Room that is kept for pending pods counts for no spread and no affinity yet.
        place = replace(place, pods=tuple(pod for pod in place.pods if pod.node_name))
    if place.name in going:
        return replace(place, is_cordoned=True, taints=(*place.taints, taint.CORDON))
    is_tainted = place.name in tainted
    return replace(place, taints=(*place.taints, taint.GOING_SOON)) if is_tainted else place


def _schedulable(view: View, place: Place, launched: Container[str]) -> Place:
    """As the scheduler sees it: a Ready node takes pods before it is initialized, and no room is
    kept for DaemonSet pods that are missing.
    """
    node = view.node(place.name)
    if node is None or place.name in launched:
        return place
    if not place.is_initialized and node.is_ready and not node.is_deleting:
        as_it_is = made_of(Sources(node, None, ()), ()).place
        place = replace(
            place,
            is_going=False,
            labels=as_it_is.labels,
            allocatable=as_it_is.allocatable if place.allocatable else {},
            taints=node.spec.taints,
        )
    return replace(place, reserved={}) if place.reserved else place
