"""Says what a trial is worth, in USD per hour.

That is the price of its nodes, less that of its replacements, their overlap and its moves, plus a
share of the change in usable room. A trial whose instances cost no less than before is worth
nothing, however many nodes it saves.
"""

from collections import defaultdict
from collections.abc import Hashable, Iterable
from math import ceil, sqrt
from typing import NamedTuple

from unmoor.engine.results import subtract_outages
from unmoor.engine.trials.layout import Layout
from unmoor.engine.trials.packing import ROOM_WEIGHT, Trial
from unmoor.engine.trials.problem import TrialPod, TrialProblem
from unmoor.engine.trials.values import TINY, RoomValues

PDB_WAIT_DISCOUNT = 0.2
"""While a drain waits for a PDB, all its nodes hold the budget and are paid for. The discount for
each wait lets quick trials go first, and keeps them from being joined with a slow one.
"""


class RatedTrial(NamedTuple):
    """``disruption`` is the cost of overlap, outages and moves. Single replicas count twice."""

    trial: Trial
    worth: float
    disruption: float
    outage_cost: float = 0.0

    @property
    def net_worth(self) -> float:
        """Outages decide the order of trials, but keep no node out of a wave that has room."""
        return subtract_outages(self.worth, self.outage_cost)

    @property
    def rating(self) -> float:
        """Worth alone would favour large trials that contain poor moves, and dividing it by the
        whole disruption would favour tiny ones.
        """
        return self.net_worth / sqrt(self.disruption + TINY)


class TrialRater:
    """Rates the trials of one problem."""

    def __init__(self, problem: TrialProblem) -> None:
        self._problem, nodes = problem, problem.nodes
        self.room = RoomValues(pod.replicas for pods in problem.pods for pod in pods)
        self._room_before = self.room.estimate(nodes.free, nodes.is_spot).sum()
        self._rated: dict[Hashable, RatedTrial | None] = {}

    def rate(self, trial: Trial) -> RatedTrial | None:
        """Return None if the trial is worth nothing."""
        if (key := trial.key) not in self._rated:
            layout = self._schedule(trial)
            self._rated[key] = self.estimate(trial, layout) if layout else None
        return self._rated[key]

    def estimate(self, trial: Trial, layout: Layout) -> RatedTrial | None:
        """Rate the trial as if its pods landed as in this layout."""
        problem, nodes = self._problem, [self._problem.removable[i] for i in trial.removed]
        pods = [*(pod for i in trial.removed for pod in problem.pods[i]), *trial.displaced]
        moves = [pod.move for pod in pods]
        price = sum(problem.offerings.prices.item(offering) for offering in trial.launched)
        instance_price = price - problem.node_cost * len(trial.launched)
        cost = instance_price * max(n.overlap for n in nodes) + sum(move.cost for move in moves)
        saving = sum(node.price for node in nodes) - price
        added_node_cost = problem.node_cost * (len(trial.launched) - len(nodes))
        worth = saving - cost
        if min(worth, saving + added_node_cost) <= TINY or _count_pdb_waits(trial.displaced):
            return None
        room = self.room.estimate(layout.free, layout.is_spot)[layout.is_open].sum()
        worth += ROOM_WEIGHT * float(room - self._room_before)
        if added_node_cost > 0:
            # The saving has repaid the further nodes above. The value of room is only a guess, so
            # they lower the trial's rank here, but do not rule it out a second time.
            worth = subtract_outages(worth + added_node_cost, added_node_cost)
        outage_cost = sum(node.outage_cost for node in nodes)
        worth /= 1 + PDB_WAIT_DISCOUNT * _count_pdb_waits(pods)
        cost += 2 * outage_cost + sum(move.cost for move in moves if move.is_single_replica)
        return RatedTrial(trial, worth, cost, outage_cost) if worth > TINY else None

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


def _count_pdb_waits(pods: Iterable[TrialPod]) -> int:
    """Return how often the slowest workload has to recover before its next pod may be evicted."""
    rounds = defaultdict[str, float](float)
    for pod in pods:
        rounds[pod.replicas.owner] += pod.move.pdb_share
    return ceil(max([1.0, *rounds.values()]) - TINY) - 1
