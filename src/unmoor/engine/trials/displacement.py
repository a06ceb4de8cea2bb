"""Chooses the pods that leave a node which stays, so that a more valuable pod fits there."""

from collections.abc import Sequence
from math import inf

import numpy as np

from unmoor.engine.binpacking.instance_types import Costs, Counts
from unmoor.engine.trials.problem import Replicas, TrialPod, TrialProblem
from unmoor.engine.trials.values import TINY

MAX_PODS = 3
"""The most pods that leave one partly drained node."""
MAX_COST = 1.5
"""Their value and their moves must stay below this multiple of the pod that takes their place."""


def _can_leave(problem: TrialProblem, pod: TrialPod) -> bool:
    """Return whether the pod may make room, and fits on another node or a new one.

    A cheap pod with nowhere to go would be chosen in every trial, and make them all fail.
    """
    replicas = pod.replicas
    if not pod.move.may_make_room or replicas.offerings.any():
        return pod.move.may_make_room
    fits = replicas.nodes & (problem.nodes.free >= replicas.requests[:, None]).all(axis=0)
    return bool(np.delete(fits, pod.node).any())


class MovablePods:
    """The pods that may make room, as tables with a row for each removable node."""

    def __init__(self, problem: TrialProblem) -> None:
        self._pods = [[pod for pod in pods if _can_leave(problem, pod)] for pods in problem.pods]
        shape = len(self._pods), max(1, *map(len, self._pods))
        self._requests = np.zeros((len(problem.nodes.free), *shape))
        self._values, self._costs = np.full(shape, inf), np.full(shape, inf)
        self._columns: dict[int, int] = {}
        for node, pods in enumerate(self._pods):
            for column, pod in enumerate(pods):
                self._columns[id(pod)] = column
                self._requests[:, node, column] = pod.replicas.requests
                self._values[node, column] = pod.replicas.value
                self._costs[node, column] = pod.replicas.value + pod.move.cost + TINY

    def select(
        self, pod: Replicas, nodes: Counts, free: Costs, gone: Sequence[TrialPod]
    ) -> list[TrialPod]:
        """Return the cheapest pods of one of these nodes that free enough room, if there are any.

        On every node at once, pods are taken by the share of the missing room that they free for
        their cost. Those in ``gone`` have left already.
        """
        costs = np.where(self._values < pod.value, self._costs, inf)
        limits = np.full(len(costs), MAX_PODS)
        for other in gone:
            costs[other.node, self._columns[id(other)]] = inf
            limits[other.node] -= 1
        missing, totals = pod.requests[:, None] - free[:, nodes], np.zeros(len(nodes))
        taken = np.zeros((len(costs), MAX_PODS), dtype=np.int64)
        best, lowest = list[TrialPod](), MAX_COST * pod.value
        for turn in range(MAX_PODS):
            if not len(nodes):
                break
            lacking = np.maximum(missing, 0.0)[:, :, None]
            freed = np.minimum(self._requests.take(nodes, axis=1), lacking)
            shares = (freed / (lacking + TINY)).sum(axis=0)
            taken[nodes, turn] = columns = (shares / costs[nodes]).argmax(axis=1)
            totals += np.where(turn < limits[nodes], costs[nodes, columns], inf)
            costs[nodes, columns] = inf
            missing -= self._requests[:, nodes, columns]
            complete = np.where((missing > 0).any(axis=0), inf, totals)
            if complete[row := complete.argmin()] < lowest:
                lowest, node = complete[row], nodes[row]
                best = [self._pods[node][column] for column in taken[node, : turn + 1]]
            may_win = totals < lowest
            nodes, missing, totals = nodes[may_win], missing[:, may_win], totals[may_win]
        return best
