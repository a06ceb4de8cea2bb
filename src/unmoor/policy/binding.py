"""Where does kube-scheduler bind the successors of evicted pods, by its default scores?

Must not: know any method, or decide whether a command runs (``stranding``).
"""

from __future__ import annotations

from collections import Counter, deque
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
NODES_IN_ORDER_MAX = 10
"""In a larger command equal pods are evicted from all nodes at once: each would add a look."""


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
    is_reversed: bool = False,
) -> list[list[Pod]]:
    """Return the pods in the order of their successors: by tier, precedence and budget's turn.

    ``going``: their nodes, in the command's order. ``is_by_size``: the largest are evicted first.
    ``is_reversed``: pods that may come in any order come the other way round.
    """
    nodes, turn_of = {name: at for at, name in enumerate(going)}, turns_of(first)
    pods = [view.all(kinds.PODS)[key] for key in moved]
    known = Requests()
    late = {pod.key: (-size_of(pod, known) if is_by_size else 0, _delay(pod)) for pod in pods}

    def rank(pod: Pod) -> tuple[object, ...]:
        return (late[pod.key], nodes.get(pod.node_name, -1), -(pod.spec.priority or 0), pod.key)

    evicted = Counter[tuple[float, Key]]()
    waves: dict[tuple[int, float, int], list[Pod]] = {}
    for pod in sorted(pods, key=rank):
        ahead, turn = turn_of(pod), 0
        for budget in drain.budgets_over(view, pod):
            turn = evicted[ahead, budget.key] // max(budget.status.disruptions_allowed, 1)
            evicted[ahead, budget.key] += 1
        waves.setdefault((drain.tier_of(pod), ahead, turn), []).append(pod)
    if is_reversed:
        for (_, _, turn), wave in waves.items():
            wave.reverse()
            if not turn:  # Later turns come whenever a budget recovers, whatever their size.
                wave.sort(key=lambda pod: late[pod.key])
    return [waves[key] for key in sorted(waves)]


def batches_of(going: Sequence[str], *, is_by_size: bool) -> Callable[[Pod], tuple[int, int]]:
    """Return what tells when a pod of a wave is evicted: the lowest first, equal ones together."""
    if not is_by_size:
        return _at_once
    known = Requests()
    nodes = {name: at for at, name in enumerate(going) if len(going) <= NODES_IN_ORDER_MAX}
    return lambda pod: (-size_of(pod, known), nodes.get(pod.node_name, 0))


def _at_once(_: Pod) -> tuple[int, int]:
    return (0, 0)


def has_new_claim(pod: Pod) -> bool:
    """True when a claim is made for each successor, which cannot be bound before that."""
    return any(one.ephemeral for one in pod.spec.volumes)


def _delay(pod: Pod) -> int:
    """Of pods that are evicted together, the successors of the lowest are bound first."""
    return 2 if _is_stateful(pod) else int(has_new_claim(pod))


def _is_stateful(pod: Pod) -> bool:
    """Its successor is made only when it is gone."""
    owner = pod.metadata.controller
    return owner is not None and owner.kind == kinds.STATEFUL_SETS.kind


def left_pending(pods: list[Pod], bind: Callable[[Pod], bool]) -> list[Pod]:
    """Try to ``bind`` each pod, and again while one may have let another in. Return the rest."""
    while len(left := [pod for pod in pods if not bind(pod)]) < len(pods):
        pods = left
    return pods


class Binding:
    """The pods of one command, bound one after the other.

    ``after``: without the nodes that go. ``during``: what is scored, with their pods and the
    steering taints. ``variants``: of each replacement, by its name.
    """

    def __init__(
        self,
        after: Floor,
        during: Floor,
        variants: Mapping[str, list[Standing]],
        *,
        is_strict: bool = False,
    ) -> None:
        """Bind nothing yet. The floors and variants are changed as pods are bound.

        ``is_strict``: a move must also be legal ``after``, which the scheduler does not ask.
        """
        self._after, self._during, self._variants = after, during, variants
        self._is_strict = is_strict
        self.is_legal_after = True
        """False once a topology spread was met only by counting the drained nodes."""
        self.placements: dict[Key, str] = {}
        self.given_up: dict[Key, tuple[str, ...]] = {}
        self.returned: list[Pod] = []
        """Those that land on a drained node first."""
        self.lost: dict[Key, str] = {}
        """Those that may land on a node that is down, and that node; ``placements`` has another."""

    def bind_all(
        self, waves: list[list[Pod]], batch_of: Callable[[Pod], tuple[int, int]] = _at_once
    ) -> list[Pod]:
        """Return the pods that find no node, although they are tried again after the rest.

        ``batch_of``: see :func:`batches_of`. A pod counts for a spread until it is evicted.
        """
        waiting: list[Pod] = []
        for wave in waves:
            running = deque(sorted(wave, key=batch_of))
            for pod in wave:
                while running and batch_of(running[0]) <= batch_of(pod):
                    self._during.terminate(running.popleft())
                if _is_stateful(pod):
                    self._during.finish(pod)
                if self._returns(pod):
                    self.returned.append(pod)
                elif not self._bind(pod, is_early=True):
                    waiting.append(pod)
            waiting = left_pending(waiting, self._bind)
        return left_pending([*waiting, *self.returned], self._bind) if self.returned else waiting

    def _returns(self, pod: Pod) -> bool:
        """R1: it lands on a node that is drained, so it gets a lasting place after all others.

        It is noted if it may land on a node that is down instead: chance decides a tie.
        """
        if not may_return(pod):
            return False
        wish = self._during.wish_of(pod)
        if not (sites := takers(wish, self._during)):
            return False
        totals = totals_of(len(sites), scores_of(wish, sites, self._during))
        most, staying = max(totals), self._after.sites
        best = [one.name for one, total in zip(sites, totals, strict=True) if total == most]
        if down := [name for name in best if name in staying and staying[name].place.is_going]:
            self.lost[pod.key] = down[0]
        return best[0] not in staying

    def _bind(self, pod: Pod, *, is_early: bool = False) -> bool:
        wish = self._after.wish_of(pod)
        allowed = lasting = [one.name for one in takers(wish, self._after)]
        if is_early and self._depends_on_others(wish):
            meanwhile = {one.name for one in takers(wish, self._during)}
            # Required affinity must still hold when the drained nodes are gone.
            up = (name for name, one in self._after.sites.items() if not one.place.is_going)
            among = lasting if self._is_strict or wish.near else up
            allowed = [name for name in among if name in meanwhile]
        if (node := self._best(wish, allowed)) is None:
            return False
        self.is_legal_after &= node in lasting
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
