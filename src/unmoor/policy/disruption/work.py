"""The budget of work for one disruption pass.

Work is counted and not timed, so results are deterministic. The unit is the simulated placement of
one pod. The budget has three shares, so that a long search cannot use up the work that its safety
checks and its explanations need.
"""

from __future__ import annotations

PASS_BUDGET = 100_000
SEARCH_BUDGET = 0.6 * PASS_BUDGET
PREDICTION_BUDGET = 0.3 * PASS_BUDGET
EXPLANATION_BUDGET = 0.1 * PASS_BUDGET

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

    def is_too_large(self, pods: int) -> bool:
        """Return whether placing these pods once would take over a quarter of the work left."""
        return pods * self.placement_cost > self.search / 4

    def charge_placements(self, pods: int) -> None:
        self.search -= pods * self.placement_cost
