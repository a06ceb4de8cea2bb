"""Decides which pods may be evicted from a node that stays, just to make room for others.

Such an eviction removes no node by itself, and the command may still be cancelled afterwards. So it
takes only a stateless replica that stops quickly, and whose workload keeps serving without it.

A pod stays if it has running work, a grace period of over two minutes, a finalizer, a resource
claim, a required pod affinity or topology spread, or any volume other than a ConfigMap, Secret,
projected or downward API volume. Critical pods stay too, as do those that should surge or that
tolerate the cordon.
"""

from collections.abc import Container, Iterator

from unmoor.drain.evictions import drain_plan
from unmoor.drain.facts import last_replica, pod_protection
from unmoor.drain.pdbs import pdb_checks
from unmoor.drain.pods import tolerates_cordon
from unmoor.drain.surges import surge_eligibility
from unmoor.drain.workloads import pod_groups, workload_health
from unmoor.drain.workloads.pod_constraints import get_required_affinity
from unmoor.model import names
from unmoor.model.core.pod import Pod
from unmoor.model.core.pod_spec import Volume
from unmoor.model.kinds import REPLICA_SETS
from unmoor.model.moment import Moment
from unmoor.model.state.snapshot import View

MAX_GRACE_S = 120
"""The rest of the command waits until the pod is gone, while its replacements are paid for."""


def find_obstacle(view: View, pod: Pod, moment: Moment, leaving: Container[str] = ()) -> str | None:
    """Return why the pod must not be evicted now to make room.

    ``leaving`` has the UIDs of the pods that are evicted together with it.
    """
    if obstacle := next(_list_own_obstacles(pod, moment), None):
        return obstacle
    # The pods that such a constraint counts may move later in the same command.
    spreads = pod.spec.topology_spread_constraints
    if get_required_affinity(pod) or any(spread.is_hard for spread in spreads):
        return "it has a required pod affinity or topology spread"
    if not workload_health.is_reliable(view, pod, moment):
        return "it is not ready, or keeps crashing"
    workload = workload_health.get_workload(view, pod)
    if workload is None or is_single_replica(view, pod):
        return "it is a single replica"
    reliable = workload.list_reliable(view, moment)
    elsewhere = (p for p in reliable if p.node_name != pod.node_name and p.uid not in leaving)
    if not any(_stays(view, other) for other in elsewhere):
        return f"{workload} would have no serving replica on another node"
    if surge_eligibility.decide(view, pod) is not None:
        return "it should surge"
    is_blocked = pdb_checks.is_eviction_blocked(view, pod)
    return "its PDB allows no eviction" if is_blocked else None


def _stays(view: View, pod: Pod) -> bool:
    return not (last_replica.was_evicted(view, pod) or last_replica.may_go_at_any_time(view, pod))


def _list_own_obstacles(pod: Pod, moment: Moment) -> Iterator[str]:
    owner = pod.metadata.controller
    if owner is None or owner.qualified_kind != REPLICA_SETS.kind:
        yield "no ReplicaSet owns it"
    if pod.is_deleting:
        yield "it is terminating"
    if names.RESTART_COST in pod.metadata.annotations or pod_groups.get_group(pod):
        yield "it has work to lose, or belongs to a gang"
    # Only the name is decoded of a ConfigMap, Secret, projected or downwardAPI volume.
    if any(volume != Volume(name=volume.name) for volume in pod.spec.volumes):
        yield "it has a volume"
    if pod.spec.resource_claims:
        yield "it claims a device"
    if drain_plan.get_tier(pod):
        yield "it is a critical pod"
    if tolerates_cordon(pod) or any(t.key == names.MAKING_ROOM for t in pod.spec.tolerations):
        yield "its tolerations would let it return to the node"
    if pod.grace_s > MAX_GRACE_S or pod.metadata.finalizers:
        yield f"it may take more than {MAX_GRACE_S}s to terminate"
    if pod_protection.get_pod_protection(pod, moment):
        yield "an annotation protects it"


def is_replica_of_several(view: View, pod: Pod) -> bool:
    return workload_health.get_workload(view, pod) is not None and not is_single_replica(view, pod)


def is_single_replica(view: View, pod: Pod) -> bool:
    """Return whether the pod's workload should have one pod, not counting a rollout's extra one."""
    if (workload := workload_health.get_workload(view, pod)) is None:
        return False
    is_rolling_out = len(workload.controller_uids) > 1 and workload.desired == 1
    return is_rolling_out or not workload.has_several_replicas(view)
