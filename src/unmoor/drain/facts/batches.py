"""Predicts how a drain moves a healthy workload: in which batches, and whether it goes down."""

from unmoor.drain.facts import movable_pods
from unmoor.drain.facts.floor import get_floor_if_limiting
from unmoor.drain.surges import surge_eligibility
from unmoor.drain.workloads import deployments, workload_health
from unmoor.model.core.pod import Pod
from unmoor.model.state.snapshot import View


def get_batch_size(view: View, pod: Pod) -> int | None:
    """Return how many pods the floor or ``maxSurge`` lets move at once, or None without a limit.

    A PDB may allow fewer, and optional surges add to both.
    """
    if (floor := get_floor_if_limiting(view, pod)) is None:
        return None
    surges = surge_eligibility.will_surge(view, pod)
    deployment = deployments.get_deployment(view, pod) if surges else None
    return deployment.spec.max_surge if deployment else floor.batch_size


def count_optional_surges(view: View, pod: Pod) -> int:
    """Return how many more pods than its floor and its PDB can spare may move by surging."""
    may_surge = surge_eligibility.may_surge_optionally(view, pod)
    deployment = deployments.get_deployment(view, pod) if may_surge else None
    return deployment.spec.max_surge if deployment else 0


def goes_down(view: View, pod: Pod) -> bool:
    """Return whether a command's drain leaves the pod's workload without a ready pod."""
    if pod.runs_to_completion or not workload_health.is_serving(view, pod):
        return False
    return movable_pods.is_single_replica(view, pod) and not surge_eligibility.will_surge(view, pod)
