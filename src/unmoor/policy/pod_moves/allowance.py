"""Limits how many pods of a workload without a PDB are away at once, as its rolling update does."""

from __future__ import annotations

from unmoor.model import kinds
from unmoor.model.core.pod import Pod
from unmoor.model.core.workload import DeploymentSpec
from unmoor.model.state.snapshot import View
from unmoor.policy.pod_moves import workload_health
from unmoor.policy.termination import drain


def get_limit(view: View, pod: Pod) -> int | None:
    """Return how many pods of the pod's workload may be away at once, or None without a limit.

    A PDB replaces the limit. A Deployment that unmoor may not read has Kubernetes' default.
    """
    workload = workload_health.get_workload(view, pod)
    if workload is None or (workload.replicas or 0) < 2:  # noqa: PLR2004
        return None
    if view.settings.last_replica_wait_s is None or workload_health.is_opted_out(view, pod):
        return None
    if drain.get_pdbs(view, pod):
        return None
    if workload.kind == kinds.DEPLOYMENTS.kind:
        deployment = view.get(kinds.DEPLOYMENTS, workload.name, pod.namespace)
        spec = deployment.spec if deployment else DeploymentSpec(replicas=workload.replicas)
        return max(spec.max_unavailable, 1)
    if workload.kind == kinds.STATEFUL_SETS.kind:
        stateful_set = view.get(kinds.STATEFUL_SETS, workload.name, pod.namespace)
        return max(stateful_set.spec.max_unavailable, 1) if stateful_set else 1
    return None
