"""Where does kube-scheduler bind the successors of evicted pods, by its default scores?

Must not: know any method, or decide whether a command runs (``stranding``).
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from math import inf

from unmoor.engine import judge
from unmoor.engine.requests import Requests
from unmoor.engine.scheduler.filtering import refusals_at, takers
from unmoor.engine.scheduler.floor import Floor
from unmoor.engine.scheduler.placing import scores_of
from unmoor.engine.scheduler.scoring import totals_of
from unmoor.engine.sites import Standing
from unmoor.engine.weights import weight_of
from unmoor.engine.wish import Wish
from unmoor.model import kinds
from unmoor.model.base import Key
from unmoor.model.disruption import Precedence
from unmoor.model.pod import Pod
from unmoor.model.quantity import QuantityError
from unmoor.model.snapshot import View
from unmoor.policy import drain
from unmoor.policy.pods import may_return

NODES_MAX = 100
"""Of more nodes kube-scheduler may score only a part, and a dump does not tell which
(its ``percentageOfNodesToScore``)."""


def size_of(pod: Pod, known: Requests | None = None) -> int:
    """Return how large a pod is (``weight_of``); 0 where nobody can read it.

    ``known``: what other pods were found to ask.
    """
    try:
        return weight_of(pod, (known or Requests()).of(pod))
    except QuantityError:
        return 0


def turns_of(first: Iterable[Precedence]) -> Callable[[Pod], float]:
    """Return what tells the turn of a pod: the lowest goes first, infinite without precedence."""
    turns = {one.uid: one.turn for one in first}
    return lambda pod: turns.get(owner.uid, inf) if (owner := pod.metadata.controller) else inf


def waves_of(
    view: View,
    going: Sequence[str],
    moved: Iterable[Key],
    *,
    is_by_size: bool,
    first: Iterable[Precedence] = (),
) -> list[list[Pod]]:
    """Return the pods in the order of their successors: by tier, precedence and budget's turn.

    ``going``: their nodes, in the command's order. ``is_by_size``: the largest are evicted first.
    """
    nodes, turn_of = {name: at for at, name in enumerate(going)}, turns_of(first)

    def rank(pod: Pod) -> tuple[object, ...]:
        priority, node = pod.spec.priority or 0, nodes.get(pod.node_name, -1)
        return (_lateness(pod, is_by_size=is_by_size), -priority, node, pod.key)

    pods = sorted((view.all(kinds.PODS)[key] for key in moved), key=rank)
    evicted = Counter[tuple[float, Key]]()
    waves: dict[tuple[int, float, int], list[Pod]] = {}
    for pod in pods:
        ahead, turn = turn_of(pod), 0
        for budget in drain.budgets_over(view, pod):
            turn = evicted[ahead, budget.key] // max(budget.status.disruptions_allowed, 1)
            evicted[ahead, budget.key] += 1
        waves.setdefault((drain.tier_of(pod), ahead, turn), []).append(pod)
    return [waves[key] for key in sorted(waves)]


def reversed_wave(wave: list[Pod], *, is_by_size: bool) -> list[Pod]:
    """Return a wave with the pods that may come in any order the other way round."""
    backwards = wave[::-1]  # The sort is stable.
    return sorted(backwards, key=lambda pod: _lateness(pod, is_by_size=is_by_size))


def _lateness(pod: Pod, *, is_by_size: bool) -> tuple[int, int, int]:
    """Within a wave, successors that are equal in this come at the same time."""
    size = size_of(pod) if is_by_size else 0
    owner = pod.metadata.controller
    if owner is not None and owner.kind == kinds.STATEFUL_SETS.kind:
        return (-size, 2, 0)  # It is made when its predecessor is gone.
    # The first attempt fails for lack of the new claim, and smaller pods do not wait then.
    has_new_claim = any(one.ephemeral for one in pod.spec.volumes)
    return (0, 1, -size) if has_new_claim else (-size, 0, 0)


def left_pending(pods: list[Pod], bind: Callable[[Pod], bool]) -> list[Pod]:
    """Try to ``bind`` each pod, and again while one may have let another in. Return the rest."""
    while len(left := [pod for pod in pods if not bind(pod)]) < len(pods):
        pods = left
    return pods


class Binding:
    """The pods of one command, bound one after the other.

    ``after``: without the nodes that go; a move must be legal there. ``during``: what is scored,
    with their pods and the steering taints. ``variants``: of each replacement, by its name.
    """

    def __init__(self, after: Floor, during: Floor, variants: Mapping[str, list[Standing]]) -> None:
        """Bind nothing yet. The floors and variants are changed as pods are bound."""
        self._after, self._during, self._variants = after, during, variants
        self.placements: dict[Key, str] = {}
        self.given_up: dict[Key, tuple[str, ...]] = {}

    def bind_all(self, waves: list[list[Pod]]) -> list[Pod]:
        """Return the pods that find no node, although they are tried again after the rest."""
        waiting: list[Pod] = []
        returned: list[Pod] = []
        for wave in waves:
            for pod in wave:
                self._during.terminate(pod)
            for pod in wave:
                if self._returns(pod):
                    returned.append(pod)
                elif not self._bind(pod, is_early=True):
                    waiting.append(pod)
            waiting = left_pending(waiting, self._bind)
        return left_pending([*waiting, *returned], self._bind) if returned else waiting

    def _returns(self, pod: Pod) -> bool:
        """R1: it lands on a node that is drained, so it gets a lasting place after all others."""
        if not may_return(pod):
            return False
        wish = self._during.wish_of(pod)
        if not (sites := takers(wish, self._during)):
            return False
        totals = totals_of(len(sites), scores_of(wish, sites, self._during))
        return sites[totals.index(max(totals))].name not in self._after.sites

    def _bind(self, pod: Pod, *, is_early: bool = False) -> bool:
        wish = self._after.wish_of(pod)
        allowed = [one.name for one in takers(wish, self._after)]
        if is_early and self._depends_on_others(wish):
            meanwhile = {one.name for one in takers(wish, self._during)}
            allowed = [name for name in allowed if name in meanwhile]
        if (node := self._best(wish, allowed)) is None:
            return False
        self.placements[pod.key] = node
        if lost := _given_up(wish, self._after, node):
            self.given_up[pod.key] = lost
        self._after.take(node, wish)
        self._during.take(node, wish)
        for variant in self._variants.get(node, ()):
            variant.put(wish)
        return True

    def _depends_on_others(self, wish: Wish) -> bool:
        """True when the drained nodes and their pods may rule out a node while they are there."""
        is_repelled = any(self._during.guards.selecting(wish.pod))
        return bool(wish.near or wish.apart or wish.spreads or is_repelled)

    def _best(self, wish: Wish, allowed: Iterable[str]) -> str | None:
        feasible = [self._during.sites[name] for name in allowed]
        while feasible:
            totals = totals_of(len(feasible), scores_of(wish, feasible, self._during))
            best = feasible.pop(totals.index(max(totals)))
            if not any(
                judge.room_refusals(wish.requests, one.free) or judge.node_refusals(wish, one.place)
                for one in self._variants.get(best.name, ())
            ):
                return best.name
        return None


def _given_up(musts: Wish, floor: Floor, node: str) -> tuple[str, ...]:
    """The preferences that the pod drops, in the engine's order, until the node takes it."""
    is_tainted = bool(floor.sites[node].place.taints)
    for level in range(musts.level):
        wish = floor.wish_of(musts.pod, level)
        is_certain = level == musts.level - 1 and not is_tainted
        if is_certain or not refusals_at(wish, floor, node):
            return wish.given_up
    return musts.given_up
