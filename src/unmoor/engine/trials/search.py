"""Chooses the nodes of each trial, and then joins the best trial with further ones.

The next command has to wait until the pods of this one have moved, which takes minutes. So a
command takes as much as is worth taking, as far as the budgets allow.
"""

from bisect import insort
from collections import Counter
from collections.abc import Callable, Hashable, Iterable, Iterator, Sequence
from itertools import combinations, islice, product
from zlib import crc32

import numpy as np

from unmoor.engine.trials.displacement import MovablePods
from unmoor.engine.trials.packing import Packing, Trial
from unmoor.engine.trials.problem import TrialProblem
from unmoor.engine.trials.values import TINY
from unmoor.engine.trials.worth import RatedTrial, TrialRater

MAX_TRIED_ALONE = 16
"""The nodes that waste the most are tried alone first, so that luck does not decide about them."""
MAX_PAIRS = 30
"""If nothing else succeeds, the pairs of each pool's most wasteful nodes are tried too. They make
no room, since that is slow, and its further moves often use up a small saving.
"""
MAX_TRIALS, MAX_FAILED_TRIALS = 80, 30
"""The limits on random trials. The second one applies as long as none has succeeded."""
MAX_PLACED = 800
"""Where most trials succeed, the search ends once they have placed this many pods."""
MAKE_ROOM_SHARE = 0.6
MAX_TRIALS_PER_NODE = 5
VARIATION_SHARE = 0.5
"""This share of the trials adds, drops or swaps one node of the best trial so far."""
SET_SIZES = (1, 1, 1, 1, 2, 2, 2, 3, 3, 4, 5, 6)
MIN_WEIGHT_SHARE = 0.1
"""A node that wastes nothing is drawn as if it wasted this share of its price."""
MAX_FAILED_JOINS = 6
MIN_BATCHED_NODES = 16


class TrialSearch:
    """A search whose seed comes from the problem, so that an equal cluster gives equal trials."""

    def __init__(
        self, problem: TrialProblem, max_nodes: int, failed: set[Hashable] | None = None
    ) -> None:
        """If ``failed`` is given, its sets of nodes are skipped, and new failures are added."""
        self._failed = failed
        self._problem, self._max_nodes, nodes = problem, max_nodes, problem.nodes
        self._rng = np.random.default_rng(crc32(nodes.free.tobytes()))
        self._rater, self._movable = TrialRater(problem), MovablePods(problem)
        move_costs = [sum(pod.move.cost for pod in pods) for pods in problem.pods]
        values = np.array([sum(pod.replicas.value for pod in pods) for pods in problem.pods])
        net = np.maximum(nodes.prices - move_costs, TINY)
        self._weights = np.maximum(net - values, 0.0) + MIN_WEIGHT_SHARE * net
        self._by_weight: list[int] = np.argsort(-self._weights, kind="stable").tolist()
        self._found: list[RatedTrial] = []
        self._seen: set[Hashable] = set()
        self._placed = 0

    def run(self) -> Iterator[Trial]:
        """Yield trials that are worth something, the best first."""
        for node in self._by_weight[: max(MAX_TRIED_ALONE, self._max_nodes)]:
            self._try([node], makes_room=True)
        most = MAX_TRIALS_PER_NODE * len(self._problem.removable)
        for number in range(min(MAX_TRIALS, most)):
            if self._placed > MAX_PLACED if self._found else number == MAX_FAILED_TRIALS:
                break
            varies = self._found and self._rng.random() < VARIATION_SHARE
            removed = self._vary(self._found[0].trial.removed) if varies else self._draw()
            self._try(removed, makes_room=self._rng.random() < MAKE_ROOM_SHARE)
        if self._found:  # The best trial may include a node that saves nothing.
            best = self._found[0].trial
            for fewer in combinations(best.removed, len(best.removed) - 1):
                self._try(fewer, makes_room=bool(best.displaced))
        else:
            for pair in islice(self._list_pairs(), MAX_PAIRS):
                self._try(sorted(pair), makes_room=False)
        joined = [*self._grow(self._found[0])] if self._found else []
        while joined:
            yield (largest := joined[-1])
            joined = [trial for trial in joined if 2 * len(trial.removed) <= len(largest.removed)]
        yield from (rated.trial for rated in self._found if self._rater.rate(rated.trial))

    def shrink(self, trial: Trial, removed: Sequence[int]) -> Trial | None:
        """Return a trial for only some of a trial's nodes."""
        if not (trial.launched or trial.displaced):
            return Trial(removed, (), ())
        rated = self._pack(removed, lambda _: False, makes_room=False)
        return rated.trial if rated else None

    def _try(self, removed: Sequence[int], *, makes_room: bool) -> None:
        key = frozenset(self._problem.removable[index].name for index in removed), makes_room
        if self._failed and key in self._failed:
            return
        best = self._found[0].rating if self._found else 0.0
        rated = self._pack(removed, lambda found: found.rating > best - TINY, makes_room=makes_room)
        if rated is None and self._failed is not None:
            self._failed.add(key)
        if rated and rated.trial.key not in self._seen:
            self._seen.add(rated.trial.key)
            insort(self._found, rated, key=lambda r: (-round(r.rating, 9), r.trial.removed))

    def _pack(
        self, removed: Sequence[int], may_win: Callable[[RatedTrial], bool], *, makes_room: bool
    ) -> RatedTrial | None:
        """Predicting kube-scheduler is slow, so a trial that cannot win is only estimated."""
        if not (removed := [index for index in removed if self._problem.removable[index].price]):
            return None
        makes_room = makes_room and all(self._problem.removable[i].may_displace for i in removed)
        packing = Packing(self._problem, self._movable if makes_room else None, removed, self._rng)
        if (trial := packing.run(self._rater.room)) is None:
            return None
        self._placed += sum(len(self._problem.pods[index]) for index in removed)
        estimate = self._rater.estimate(trial, packing.layout)
        return self._rater.rate(trial) if estimate and may_win(estimate) else estimate

    def _grow(self, best: RatedTrial) -> Iterator[Trial]:
        """Yield ever larger trials. The other results are added first, and then single nodes."""
        alone = (Trial([i], (), ()) for i in self._by_weight if self._problem.removable[i].price)
        failed = set[frozenset[int]]()
        # In this order, a set with a useless node comes after its useful parts.
        found = sorted(self._found, key=lambda rated: -rated.net_worth / len(rated.trial.nodes))
        queue = [*(rated.trial for rated in found), *alone]
        while queue:
            other = queue.pop(0)
            added = frozenset(other.removed).difference(best.trial.removed)
            if not added or added in failed or not self._is_allowed(_join(best.trial, other)):
                continue
            other = self._take_batch(best.trial, other, queue)
            options = filter(None, self._list_unions(best, other))
            union = max(options, key=lambda rated: rated.worth, default=best)
            if union.worth > best.worth + TINY:
                yield (best := union).trial
            elif len(failed := failed | {added}) == MAX_FAILED_JOINS:
                return

    def _take_batch(self, best: Trial, batch: Trial, queue: list[Trial]) -> Trial:
        """Each join places all pods again, so a large trial grows by a share of its size."""
        if len(best.removed) < MIN_BATCHED_NODES:
            return batch
        while queue and len(batch.removed) < len(best.removed) / 2:
            other, both = queue.pop(0), _join(best, batch)
            is_new = other.key in self._seen and both.nodes.isdisjoint(other.nodes)
            if is_new and self._is_allowed(_join(both, other)):
                batch = _join(batch, other)
        return batch

    def _list_unions(self, best: RatedTrial, second: Trial) -> Iterator[RatedTrial | None]:
        """Combine two trials unchanged, or pack their pods again so that they share new nodes."""
        first = best.trial
        both, as_they_are = _join(first, second), None
        if set(first.removed) <= set(second.removed):
            yield self._rater.rate(second)
        elif first.nodes.isdisjoint(second.nodes):
            yield (as_they_are := self._rater.rate(both))
        if not as_they_are or (second.launched and len(both.removed) <= max(SET_SIZES)):
            yield self._pack(
                both.removed,
                lambda union: union.worth > best.worth,
                makes_room=bool(both.displaced),
            )

    def _is_allowed(self, trial: Trial) -> bool:
        removable = self._problem.removable
        taken = Counter((removable[i].pool, removable[i].budget) for i in trial.nodes)
        return (
            len(trial.removed) <= self._max_nodes
            and all(count <= budget for (_, budget), count in taken.items())
            and all(removable[i].is_replaceable for i in trial.removed if trial.launched)
            and all(removable[i].may_repack for i in trial.removed if len(trial.launched) > 1)
            and all(removable[i].may_displace for i in trial.removed if trial.displaced)
        )

    def _list_pairs(self) -> Iterator[tuple[int, int]]:
        """Yield pairs of the first two nodes of each pool, then the first three, and so on."""
        pools: dict[str, list[int]] = {}
        for index in self._by_weight:
            if (node := self._problem.removable[index]).is_replaceable and node.budget > 1:
                pools.setdefault(node.pool, []).append(index)
        for rank in range(1, len(self._by_weight)):
            for nodes in pools.values():
                yield from product(nodes[:rank], nodes[rank : rank + 1])

    def _draw(self) -> list[int]:
        return self._extend([], SET_SIZES[self._rng.integers(len(SET_SIZES))])

    def _vary(self, nodes: Sequence[int]) -> list[int]:
        size = min(max(len(nodes) + int(self._rng.integers(-1, 2)), 1), max(SET_SIZES))
        shuffled = self._rng.permutation(nodes).tolist()
        return self._extend(shuffled if size > len(nodes) else shuffled[1:], size)

    def _extend(self, kept: Iterable[int], size: int) -> list[int]:
        """Draw further nodes of the same capacity type by weight, as far as the budgets allow."""
        problem, nodes, taken = self._problem, list[int](), Counter[str]()
        drawn = np.argsort(self._rng.exponential(1 / self._weights)).tolist()
        for index in dict.fromkeys((*kept, *drawn)):
            node, is_spot = problem.removable[index], problem.nodes.is_spot
            if not nodes or (
                taken[node.pool] < node.budget and is_spot[index] == is_spot[nodes[0]]
            ):
                nodes.append(index)
                taken[node.pool] += 1
            if len(nodes) == size:
                break
        return sorted(nodes)


def _join(first: Trial, second: Trial) -> Trial:
    return Trial(
        sorted({*first.removed, *second.removed}),
        [*first.launched, *second.launched],
        [*first.displaced, *second.displaced],
    )
