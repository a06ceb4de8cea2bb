"""Tells a plan which local volumes a command destroys, and what becomes of their pods.

The simulation sizes a replacement as if such a pod had no volume, as Karpenter does. In the cluster
the pod stays Pending until its claim is deleted, so the plan does not move it.
"""

from collections.abc import Collection, Iterable, Iterator

from msgspec.structs import replace

from unmoor.analysis.plan.projection import Projection
from unmoor.analysis.plan.schema import PlanRisk, RiskKind
from unmoor.drain import pods
from unmoor.drain.workloads import workload_health
from unmoor.engine.pods import local_volumes
from unmoor.engine.pods.local_volumes import LocalVolume
from unmoor.model.core.meta import Key
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.formatting import pluralize
from unmoor.model.state.snapshot import View
from unmoor.policy.types import Command


def _list_volumes(view: View, node_names: Collection[str]) -> list[tuple[Node, LocalVolume]]:
    nodes = filter(None, map(view.node, node_names))
    return [(node, local) for node in nodes for local in local_volumes.list_on_node(view, node)]


def list_lost(view: View, node_names: Collection[str]) -> list[tuple[Node, LocalVolume]]:
    """Return the local volumes of these nodes that no other node has."""
    return [
        (node, local)
        for node, local in _list_volumes(view, node_names)
        if all(other.name in node_names for other in local.list_other_nodes(view, node))
    ]


def get_subject(local: LocalVolume) -> str:
    """Return the pod that a risk names. A volume without one is named by its claim."""
    return "/".join(local.pods[0].key) if local.pods else local.claim_name


def without_stranded_pods(view: View, command: Command) -> Command:
    """Return the command without the placements on nodes that cannot reach the pod's volume."""
    placements = dict(command.plan.placements)
    for _, local in _list_volumes(view, [ref.name for ref in command.nodes]):
        for pod in (pod for pod in local.pods if pod.key in placements):
            if not ((to := view.node(placements[pod.key])) and local.is_reachable_from(to)):
                del placements[pod.key]
    if len(placements) == len(command.plan.placements):
        return command
    return replace(command, plan=replace(command.plan, placements=placements))


def find_risks(view: Projection, command: Command) -> Iterator[PlanRisk]:
    lost = list_lost(view, [ref.name for ref in command.nodes])
    stranded = _find_stranded(lost)
    for node, local in lost:
        message = f"the data of claim {local.claim_name} is lost with node {node.name}"
        if local.pods and local.pods[0].key in stranded:
            message += ", and the pod stays Pending until you delete the claim"
            if (ready := _count_remaining(view, local.pods[0], stranded)) is not None:
                outcome = f"keeps {pluralize(ready, 'ready pod')}" if ready else "goes down"
                message += f"; {' '.join(pods.get_top_owner(view, local.pods[0]))} {outcome}"
        owner = "" if local.pods else f"PersistentVolumeClaim {local.claim_name}"
        yield PlanRisk(RiskKind.DATA_LOST, get_subject(local), message, owner)
    for pod in stranded.values():
        if pod.is_ready and _count_remaining(view, pod, stranded) == 0:
            message = "its workload has no other ready pod, and is down until you delete the claim"
            yield PlanRisk(RiskKind.STAYS_DOWN, "/".join(pod.key), message)


def count_ready_replicas(view: Projection, command: Command) -> dict[Key, int | None]:
    """Return, for each pod that loses its data, how many replicas of its workload still serve."""
    stranded = _find_stranded(list_lost(view, [ref.name for ref in command.nodes]))
    return {key: _count_remaining(view, pod, stranded) for key, pod in stranded.items()}


def _find_stranded(lost: Iterable[tuple[Node, LocalVolume]]) -> dict[Key, Pod]:
    return {pod.key: pod for _, local in lost for pod in local.pods if not pod.is_unmanaged}


def _count_remaining(view: Projection, pod: Pod, stranded: Collection[Key]) -> int | None:
    """Return how many replicas of the pod's workload still serve, or None if it has none."""
    if (workload := workload_health.get_workload(view, pod)) is None:
        return None
    return sum(replica.key not in stranded for replica in workload.list_serving(view))
