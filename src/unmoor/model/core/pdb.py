"""The PodDisruptionBudget type.

The API server decides each eviction. The status only predicts its response and is used in reports.
"""

from __future__ import annotations

from datetime import datetime

from unmoor.model.core.label_selector import LabelSelector
from unmoor.model.core.meta import Condition, Object, Struct


class PodDisruptionBudgetSpec(Struct):
    """API reference: policy/v1 PodDisruptionBudgetSpec."""

    min_available: int | str | None = None
    max_unavailable: int | str | None = None
    selector: LabelSelector | None = None
    unhealthy_pod_eviction_policy: str = "IfHealthyBudget"


class PodDisruptionBudgetStatus(Struct):
    """API reference: policy/v1 PodDisruptionBudgetStatus."""

    observed_generation: int = 0
    disruptions_allowed: int = 0
    current_healthy: int = 0
    desired_healthy: int = 0
    expected_pods: int = 0
    disrupted_pods: dict[str, datetime] = {}
    conditions: tuple[Condition, ...] = ()


class PodDisruptionBudget(Object):
    """API reference: policy/v1 PodDisruptionBudget."""

    spec: PodDisruptionBudgetSpec = PodDisruptionBudgetSpec()
    status: PodDisruptionBudgetStatus = PodDisruptionBudgetStatus()

    @property
    def needs_all_pods(self) -> bool:
        """True if it would allow no disruption even with all its pods healthy."""
        return self.status.desired_healthy >= self.status.expected_pods


def compute_pdb_counts(
    spec: PodDisruptionBudgetSpec, expected: int, healthy: int
) -> tuple[int, int]:
    """Return desiredHealthy and disruptionsAllowed, as the disruption controller counts them."""
    if spec.max_unavailable is not None:
        desired = max(expected - scale_int_or_percent(spec.max_unavailable, expected), 0)
    else:
        desired = scale_int_or_percent(spec.min_available or 0, expected)
    return desired, max(healthy - desired, 0) if expected > 0 else 0


def scale_int_or_percent(value: int | str, total: int) -> int:
    """Return an integer as is, or a percentage of ``total`` rounded up."""
    if isinstance(value, int):
        return value
    percent = int(value.rstrip("%")) if value.rstrip("%").isdigit() else 0
    return -(-percent * total // 100)
