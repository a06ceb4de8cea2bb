"""Predicts how many pods of a healthy workload a drain moves at once, for plans and estimates."""

from __future__ import annotations

from unmoor.model.core.pod import Pod
from unmoor.model.state.snapshot import View
from unmoor.policy.pod_moves import surge_eligibility
from unmoor.policy.pod_moves.floor import get_floor_if_limiting


def get_batch_size(view: View, pod: Pod) -> int | None:
    """Return how many pods the floor or ``maxSurge`` lets move at once, or None without a limit.

    A PDB may allow fewer.
    """
    if (floor := get_floor_if_limiting(view, pod)) is None:
        return None
    surges = surge_eligibility.will_surge(view, pod)
    deployment = surge_eligibility.get_deployment(view, pod) if surges else None
    return deployment.spec.max_surge if deployment else floor.batch_size
