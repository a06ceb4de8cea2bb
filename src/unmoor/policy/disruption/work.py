"""The budget of work for one disruption pass.

Work is counted and not timed, so results are deterministic. The unit is the simulated placement of
one pod. The budget has four shares, so that a long search cannot use up the work that its safety
checks, its explanations and the nodes that it did not reach need.
"""

from __future__ import annotations

SEARCH_BUDGET = 60_000.0
PREDICTION_BUDGET = 30_000.0
EXPLANATION_BUDGET = 10_000.0
RESERVE_BUDGET = 60_000.0
"""For trying nodes alone once the search has spent its share."""
MAX_STEP_SHARE = 0.25
"""One simulation may take this much of a share."""
LOOKAHEAD_SHARE = 0.03
"""The search looks ahead only if that takes at most this share of the work that it has left."""

SCORE_COST = 0.1
"""The cost of filtering and scoring one node for one pod, as kube-scheduler does."""
FILTER_COST = 0.02
"""The cost of only filtering it."""
REJECTED_DRAIN_COST = SEARCH_BUDGET / 12
"""What the search pays for a drain that the prediction rejects."""
DIAGNOSIS_COST = 5
"""The cost of finding out why one node refuses an unschedulable pod."""
EXPLANATION_COST = 50
"""The cost of saying why the other nodes refuse the pods of one node."""
NODES_PER_PLACEMENT = 1_000
"""In a larger cluster, a placement costs more in proportion."""


class WorkBudget:
    """What a pass has left of each share. A step that has begun is finished, and may overdraw."""

    def __init__(self, nodes: int) -> None:
        self.placement_cost = max(nodes / NODES_PER_PLACEMENT, 1.0)
        self.search = SEARCH_BUDGET
        self.prediction = PREDICTION_BUDGET
        self.explanation = EXPLANATION_BUDGET
        self.reserve = RESERVE_BUDGET
        self.max_set_pods = int(SEARCH_BUDGET / 10 / self.placement_cost)
        """A set of nodes is small enough for a pass to simulate it ten times."""

    @property
    def has_spare(self) -> bool:
        """Whether optional steps may run. They leave half of the search's share to the others."""
        return self.search > SEARCH_BUDGET / 2

    def charge_if_spare(self, pods: int) -> bool:
        if has_spare := self.has_spare:
            self.charge_placements(pods)
        return has_spare

    def count_variants(self, pods: int) -> int:
        """Return how many variants of a command take the work of one of the largest size."""
        return max(self.max_set_pods // max(pods, 1), 1)

    def is_too_large(self, pods: int) -> bool:
        """Return whether placing these pods once would take over a quarter of the work left."""
        return pods * self.placement_cost > MAX_STEP_SHARE * self.search

    def charge_placements(self, pods: int) -> None:
        self.search -= pods * self.placement_cost
