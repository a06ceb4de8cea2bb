"""The PodDisruptionBudget type.

The API server decides each eviction. The status only predicts its response and is used in reports.
"""

from collections.abc import Iterable
from datetime import datetime

from unmoor.model.core.label_selector import LabelSelector
from unmoor.model.core.meta import Condition, Object, Struct, find_condition
from unmoor.model.core.pod import Pod

DISRUPTION_ALLOWED = "DisruptionAllowed"
SYNC_FAILED = "SyncFailed"
MAX_DISRUPTED_PODS = 2000
"""The API server refuses evictions while ``status.disruptedPods`` has more entries than this."""
_RESOURCES_WITHOUT_SCALE = {
    ("batch/v1", "Job"): "jobs.batch",
    ("apps/v1", "DaemonSet"): "daemonsets.apps",
    ("v1", "Node"): "nodes",
}


class PodDisruptionBudgetSpec(Struct):
    """API reference: policy/v1 PodDisruptionBudgetSpec."""

    min_available: int | str | None = None
    max_unavailable: int | str | None = None
    selector: LabelSelector | None = None
    unhealthy_pod_eviction_policy: str = "IfHealthyBudget"

    @property
    def needs_scale(self) -> bool:
        """Whether the budget needs the owners' replica counts. Only an integer minAvailable
        doesn't.
        """
        return self.max_unavailable is not None or isinstance(self.min_available, str)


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
        """Return whether it would allow no disruption even with all its pods healthy."""
        return self.status.desired_healthy >= self.status.expected_pods or bool(self.sync_error)

    @property
    def is_stale(self) -> bool:
        return self.status.observed_generation < self.metadata.generation

    @property
    def sync_error(self) -> str:
        """Why Kubernetes' disruption controller cannot compute the status, or ""."""
        condition = find_condition(self.status.conditions, DISRUPTION_ALLOWED)
        is_failed = condition is not None and condition.reason == SYNC_FAILED
        return (condition.message or SYNC_FAILED) if condition and is_failed else ""

    def is_consumed_by(self, pod: Pod) -> bool:
        """Return whether evicting a selected pod takes one of the allowed disruptions."""
        if ignores_pdbs(pod):
            return False
        return (
            pod.is_ready
            or _lacks_status(pod)
            or not (
                self.spec.unhealthy_pod_eviction_policy == "AlwaysAllow"
                or self.status.current_healthy >= self.status.desired_healthy > 0
            )
        )


def ignores_pdbs(pod: Pod) -> bool:
    """Return whether the Eviction API deletes the pod without looking at any PDB."""
    is_pending = pod.status.phase == "Pending" and not _lacks_status(pod)
    return is_pending or pod.is_terminal or pod.is_deleting


def _lacks_status(pod: Pod) -> bool:
    """Whether a bound pod has no conditions, as in a trimmed dump. Such a pod may be ready."""
    return bool(pod.node_name) and not pod.status.conditions


def find_scale_error(pods: Iterable[Pod]) -> str:
    """Return the PDB error for a pod whose built-in owner has no scale subresource, or ""."""
    for owner in filter(None, (pod.metadata.controller for pod in pods)):
        if resource := _RESOURCES_WITHOUT_SCALE.get((owner.api_version, owner.kind)):
            return f"{resource} does not implement the scale subresource"
    return ""


def compute_pdb_counts(
    spec: PodDisruptionBudgetSpec, expected: int, healthy: int
) -> tuple[int, int]:
    """Return desiredHealthy and disruptionsAllowed, as Kubernetes computes them."""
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
