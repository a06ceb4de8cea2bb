"""Once faults stop, no circuit breaker, backoff or budget holds back a node without a cause.

The verdicts say what unmoor holds back. Whether the cause is still there is read from the server's
true state, with no code of the policy. A hold that only time can end, such as a backoff or a
budget's window, has no such cause: it must end within ``MAX_HOLD_S``.
"""

from tests.invariants.budgets import list_effective_budgets
from tests.invariants.ground_truth import (
    GroundTruth,
    get_status,
    has_condition,
    is_workload,
    name_of,
    pool_name,
    uid_of,
)
from tests.invariants.methods import METHODS
from unmoor.model.core.meta import JSON, Ref
from unmoor.runtime.trace import StepRecord

INVARIANT = "holds-end-with-their-cause"
MAX_HOLD_S = 5 * 3600.0
"""The longest delay, that of a halted rollout, is a little over four hours."""
REPORT_INTERVAL_S = 120.0
"""A hold has ended when unmoor has not reported it for this long, which is several passes."""
TOLERATED_NOT_READY = 3

BREAKER, BUDGET, LIMIT = "braked", "budget-spent", "at-limit"
BACKOFFS = frozenset({"replacement-failed", "withdrawn", "rollout-waiting", "rollout-halted"})
WINDOWS = frozenset({"outside-window", "pod-window"})
REASONS = BACKOFFS | WINDOWS | {BREAKER, BUDGET, LIMIT}

Hold = tuple[Ref, str, str]
"""The subject, method and reason of a verdict."""


class HoldTracker:
    """Records the holds that unmoor reports, and finds those whose cause is gone."""

    def __init__(self, truth: GroundTruth) -> None:
        self._truth = truth
        self._reported: dict[Hold, tuple[float, str]] = {}
        self._faults_ended_s = 0.0

    def record(self, record: StepRecord) -> None:
        for verdict in record.step.verdicts:
            if verdict.is_blocking and verdict.reason in REASONS:
                hold = (verdict.subject, str(verdict.method), str(verdict.reason))
                self._reported[hold] = (self._truth.time_s(), verdict.message)

    def end_faults(self) -> None:
        self._faults_ended_s = self._truth.time_s()

    def find_without_cause(self) -> dict[Hold, str]:
        """Return the current holds that have no cause, with their messages."""
        since_s = self._truth.time_s() - REPORT_INTERVAL_S
        return {
            hold: message
            for hold, (at_s, message) in self._reported.items()
            if at_s >= since_s and not self._has_cause(*hold)
        }

    def _has_cause(self, subject: Ref, method: str, reason: str) -> bool:
        nodes = self._truth.all("Node")
        if reason == BREAKER and subject.kind == "ConfigMap":
            return sum(not has_condition(node, "Ready") for node in nodes) > TOLERATED_NOT_READY
        if reason == LIMIT:
            return any(map(self._truth.is_leaving, nodes))
        if reason == BUDGET:
            node = self._truth.get("Node", subject.name)
            return node is not None and self._is_budget_spent(node, method)
        return reason not in WINDOWS and self._has_failed_again()

    def _is_budget_spent(self, node: JSON, method: str) -> bool:
        """A budget is spent if it always allows nothing, or if another node uses it."""
        if (pool := self._truth.node_pool_for(node)) is None:
            return False
        has_pods = any(map(is_workload, self._truth.pods_on(name_of(node))))
        reason = METHODS[method].budget_reason or ("Underutilized" if has_pods else "Empty")
        return any(
            budget["nodes"] in {"0", "0%"}
            and "schedule" not in budget
            and reason in budget.get("reasons", (reason,))
            for budget in list_effective_budgets(pool)
        ) or any(
            self._truth.is_leaving(other)
            or (reason != "Unhealthy" and not has_condition(other, "Ready"))
            for other in self._truth.all("Node")
            if pool_name(other) == name_of(pool) and uid_of(other) != uid_of(node)
        )

    def _has_failed_again(self) -> bool:
        """A backoff keeps its cause if a command that started after the faults has failed too."""
        for command in self._truth.all("Disruption"):
            _, started_s = self._truth.command_starts.get(uid_of(command), ("", 0.0))
            status = get_status(command)
            results = {health["result"] for health in (status.get("health") or {}).values()}
            has_failed = status.get("phase") == "Cancelled" or results & {
                "NodeNotReady",
                "PodNotReady",
            }
            if has_failed and started_s > self._faults_ended_s:
                return True
        return False
