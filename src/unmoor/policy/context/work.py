"""The budget of work for one disruption pass.

Work is counted and not timed, so results are deterministic. The unit is the simulated placement of
one pod. The budget has four shares, so that a long search cannot use up the work that its safety
checks, its explanations and the nodes that it did not reach need.
"""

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

    def __init__(
        self,
        nodes: int,
        *,
        search: float = SEARCH_BUDGET,
        prediction: float = PREDICTION_BUDGET,
        explanation: float = EXPLANATION_BUDGET,
        reserve: float = RESERVE_BUDGET,
    ) -> None:
        self._nodes = nodes
        self._placement_cost = max(nodes / NODES_PER_PLACEMENT, 1.0)
        self._search, self._prediction = search, prediction
        self._explanation, self._reserve = explanation, reserve

    # The search.

    @property
    def search_left(self) -> float:
        return self._search

    @property
    def can_search(self) -> bool:
        return self._search > 0

    @property
    def has_spare(self) -> bool:
        """Whether optional steps may run. They leave half of the search's share to the others."""
        return self._search > SEARCH_BUDGET / 2

    @property
    def max_set_pods(self) -> int:
        """A set of nodes is small enough for a pass to simulate it ten times."""
        return int(SEARCH_BUDGET / 10 / self._placement_cost)

    def count_variants(self, pods: int) -> int:
        """Return how many variants of a command take the work of one of the largest size."""
        return max(self.max_set_pods // max(pods, 1), 1)

    def is_too_large(self, pods: int) -> bool:
        """Return whether placing these pods once would take over a quarter of the work left."""
        return pods * self._placement_cost > MAX_STEP_SHARE * self._search

    def can_look_ahead(self, nodes: int, pods: int) -> bool:
        """Looking ahead may place every pod once for each node."""
        return nodes * pods <= LOOKAHEAD_SHARE * self._search

    def charge_placements(self, pods: int) -> None:
        self._search -= pods * self._placement_cost

    def charge_if_spare(self, pods: int) -> bool:
        if has_spare := self.has_spare:
            self.charge_placements(pods)
        return has_spare

    def charge_node_scan(self, nodes: int) -> None:
        self._search -= nodes * SCORE_COST

    def charge_rejected_drain(self) -> None:
        self._search -= REJECTED_DRAIN_COST

    # The nodes that the search did not reach.

    @property
    def has_reserve(self) -> bool:
        return self._reserve > 0

    def charge_reserve_placements(self, pods: int) -> None:
        self._reserve -= pods * self._placement_cost

    def charge_reserve_drain(self, nodes: int) -> None:
        self._reserve -= nodes

    # The prediction of drains.

    def can_predict(self, cost: float) -> bool:
        return cost <= self._prediction

    def charge_prediction(self, cost: float) -> None:
        self._prediction -= cost

    # The reasons for which nodes stay.

    @property
    def can_explain(self) -> bool:
        return self._explanation > 0

    def charge_diagnosis(self) -> None:
        self._explanation -= DIAGNOSIS_COST * self._nodes

    def charge_explanation(self, pods: int) -> None:
        self._explanation -= pods * self._placement_cost
