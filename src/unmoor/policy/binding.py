"""Where does kube-scheduler bind the successors of evicted pods, by its default scores?

Must not: know any method, or decide whether a command runs (``stranding``).
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence

from unmoor.engine import judge
from unmoor.engine.refusal import Constraint
from unmoor.engine.requests import Requests
from unmoor.engine.scheduler.filtering import refusals_at, refusals_of, takers
from unmoor.engine.scheduler.floor import Floor
from unmoor.engine.scheduler.placing import musts_of, scores_of
from unmoor.engine.scheduler.scoring import best_of
from unmoor.engine.sites import Standing
from unmoor.engine.weights import weight_of
from unmoor.engine.wish import Wish, wish_of
from unmoor.model import kinds
from unmoor.model.base import Key
from unmoor.model.pod import Pod
from unmoor.model.quantity import QuantityError
from unmoor.model.snapshot import View
from unmoor.policy import drain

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


def waves_of(
    view: View, going: Sequence[str], moved: Iterable[Key], *, is_by_size: bool
) -> list[list[Pod]]:
    """Return the pods by drain tier and turn of their budget, in the order of their successors.

    ``going``: their nodes, in the command's order. ``is_by_size``: the largest are evicted first.
    """
    nodes = {name: at for at, name in enumerate(going)}

    def rank(pod: Pod) -> tuple[int, bool, int, Key]:
        size = size_of(pod) if is_by_size else 0
        # The first attempt fails for lack of the new claim, and smaller pods do not wait then.
        if any(one.ephemeral for one in pod.spec.volumes):
            return (0, True, -size, pod.key)
        owner = pod.metadata.controller
        waits_for_old = owner is not None and owner.kind == kinds.STATEFUL_SETS.kind
        return (-size, waits_for_old, nodes.get(pod.node_name, -1), pod.key)

    pods = sorted((view.all(kinds.PODS)[key] for key in moved), key=rank)
    evicted = Counter[Key]()
    waves: dict[tuple[int, int], list[Pod]] = {}
    for pod in pods:
        turn = 0
        for budget in drain.budgets_over(view, pod):
            turn = evicted[budget.key] // max(budget.status.disruptions_allowed, 1)
            evicted[budget.key] += 1
        waves.setdefault((drain.tier_of(pod), turn), []).append(pod)
    return [waves[key] for key in sorted(waves)]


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
        for wave in waves:
            for pod in wave:
                self._during.terminate(pod)
            waiting += [pod for pod in wave if not self._bind(pod, is_early=True)]
            waiting = left_pending(waiting, self._bind)
        return waiting

    def _bind(self, pod: Pod, *, is_early: bool = False) -> bool:
        wish = musts_of(pod, self._after.view)
        closed = self._without_peers(wish) if is_early and wish.near else set()
        if (node := self._best(wish, closed)) is None:
            return False
        self.placements[pod.key] = node
        if lost := _given_up(wish, self._after, node):
            self.given_up[pod.key] = lost
        self._after.take(node, wish)
        self._during.take(node, wish)
        for variant in self._variants.get(node, ()):
            variant.put(wish)
        return True

    def _without_peers(self, wish: Wish) -> set[str]:
        """The nodes that required affinity rules out while the evicted pods are terminating."""
        refusals = zip(self._during.sites, refusals_of(wish, self._during), strict=True)
        return {
            name
            for name, against in refusals
            if any(one.constraint is Constraint.POD_AFFINITY for one in against)
        }

    def _best(self, wish: Wish, closed: set[str]) -> str | None:
        allowed = (one.name for one in takers(wish, self._after))
        feasible = [self._during.sites[name] for name in allowed if name not in closed]
        while feasible:
            scores = scores_of(wish, feasible, self._during)
            best = feasible.pop(best_of(range(len(feasible)), scores))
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
        wish = wish_of(musts.pod, floor.view, level, has_soft_taints=True)
        is_certain = level == musts.level - 1 and not is_tainted
        if is_certain or not refusals_at(wish, floor, node):
            return wish.given_up
    return musts.given_up
