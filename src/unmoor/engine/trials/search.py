"""Chooses the nodes of each trial, and ranks the trials that succeed.

A trial's *worth* is the price of its nodes, less that of its replacements, their overlap and its
moves, plus a share of the change in usable room. The best trial has the highest worth divided by
the square root of its moves and overlap. Worth alone would favour large commands that contain poor
moves, and dividing by the whole cost would favour tiny ones.
"""

from __future__ import annotations

from bisect import insort
from collections import Counter
from collections.abc import Hashable, Iterable, Sequence
from math import sqrt
from zlib import crc32

import numpy as np

from unmoor.engine.trials.displacement import MovablePods
from unmoor.engine.trials.layout import Layout
from unmoor.engine.trials.packing import ROOM_WEIGHT, Packing, Trial
from unmoor.engine.trials.problem import TrialProblem
from unmoor.engine.trials.values import TINY, RoomValues

MAX_TRIED_ALONE = 16
"""The nodes that waste the most are tried alone first, so that luck does not decide about them."""
MAX_TRIALS, MAX_FAILED_TRIALS = 100, 50
"""The limits on random trials. The second one applies as long as none has succeeded."""
MAKE_ROOM_SHARE = 0.6
MAX_TRIALS_PER_NODE = 8
VARIATION_SHARE = 0.5
"""This share of the trials adds, drops or swaps one node of the best trial so far."""
SET_SIZES = (1, 1, 1, 1, 2, 2, 2, 3, 3, 4, 5, 6)
MIN_WEIGHT_SHARE = 0.1
"""A node that wastes nothing is drawn as if it wasted this share of its price."""


class TrialSearch:
    """A search whose seed comes from the problem, so that an equal cluster gives equal trials."""

    def __init__(self, problem: TrialProblem) -> None:
        self._problem, nodes = problem, problem.nodes
        self._rng = np.random.default_rng(crc32(nodes.free.tobytes()))
        self._room = RoomValues(pod.replicas for pods in problem.pods for pod in pods)
        self._room_before = self._room.estimate(nodes.free, nodes.is_spot).sum()
        self._move_costs = [sum(pod.move.cost for pod in pods) for pods in problem.pods]
        values = np.array([sum(pod.replicas.value for pod in pods) for pods in problem.pods])
        net = np.maximum(nodes.prices - self._move_costs, TINY)
        self._weights = np.maximum(net - values, 0.0) + MIN_WEIGHT_SHARE * net
        self._movable = MovablePods(problem)
        self._found: list[tuple[float, Trial]] = []
        self._seen: set[Hashable] = set()

    def run(self) -> list[Trial]:
        """Return trials that are worth something, the best first."""
        for node in np.argsort(-self._weights, kind="stable")[:MAX_TRIED_ALONE].tolist():
            self._try([node], makes_room=True)
        most = MAX_TRIALS_PER_NODE * len(self._problem.removable)
        for number in range(min(MAX_TRIALS, most)):
            if number == MAX_FAILED_TRIALS and not self._found:
                break
            varies = self._found and self._rng.random() < VARIATION_SHARE
            removed = self._vary(self._found[0][1].removed) if varies else self._draw()
            self._try(removed, makes_room=self._rng.random() < MAKE_ROOM_SHARE)
        return [trial for _, trial in self._found]

    def _try(self, removed: Sequence[int], *, makes_room: bool) -> None:
        if not (removed := [index for index in removed if self._problem.removable[index].price]):
            return
        makes_room = makes_room and all(self._problem.removable[i].may_displace for i in removed)
        movable = self._movable if makes_room else None
        trial = Packing(self._problem, movable, removed, self._rng).run(self._room)
        if trial and self._is_new(trial) and (rating := self._rate(trial)) > 0:
            insort(self._found, (rating, trial), key=lambda pair: -pair[0])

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

    def _is_new(self, trial: Trial) -> bool:
        displaced = frozenset(pod.move.pod.key for pod in trial.displaced)
        key = (tuple(trial.removed), tuple(sorted(trial.launched)), displaced)
        is_new = key not in self._seen
        self._seen.add(key)
        return is_new

    def _rate(self, trial: Trial) -> float:
        problem, nodes = self._problem, [self._problem.removable[i] for i in trial.removed]
        price = sum(problem.offerings.prices.item(offering) for offering in trial.launched)
        cost = price * max(node.overlap for node in nodes)
        cost += sum(self._move_costs[index] for index in trial.removed)
        cost += sum(pod.move.cost for pod in trial.displaced)
        worth = sum(node.price for node in nodes) - price - cost
        if worth <= TINY or (layout := self._schedule(trial)) is None:
            return 0.0
        room = self._room.estimate(layout.free, layout.is_spot)[layout.is_open].sum()
        return float(worth + ROOM_WEIGHT * (room - self._room_before)) / sqrt(cost + TINY)

    def _schedule(self, trial: Trial) -> Layout | None:
        """Pods land where kube-scheduler puts them, which may not be where the trial did."""
        layout, drained = Layout(self._problem, trial.removed), [p.node for p in trial.displaced]
        for offering in trial.launched:
            layout.launch(offering)
        layout.is_open[drained] = False
        if not layout.schedule(trial.displaced):
            return None
        layout.is_open[drained] = True
        pods = [pod for index in trial.removed for pod in self._problem.pods[index]]
        return layout if layout.schedule(pods) else None
