"""Ends a repair's drain by deleting the unready pods that their PDBs hold."""

from collections.abc import Sequence

from unmoor.drain.evictions import events
from unmoor.drain.evictions.eviction import Memory
from unmoor.drain.evictions.pod_deletions import MAX_DELETIONS_PER_STEP, PodDeletion
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.kinds import object_ref
from unmoor.model.moment import Moment
from unmoor.model.state.snapshot import View
from unmoor.policy import unready_pods
from unmoor.steps.effects import Delete
from unmoor.steps.verdict import Method, Reason


def list_due(view: View, node: Node, memory: Memory, moment: Moment) -> Sequence[Pod]:
    since = memory.unready_since
    if since is None or moment.mono < since + unready_pods.get_wait_s(view, node):
        return ()
    return unready_pods.list_due(view, node, moment)


def delete(view: View, node: Node, method: Method, pods: Sequence[Pod]) -> list[PodDeletion]:
    """The precondition spares a pod that has just become ready."""
    deletions: list[PodDeletion] = []
    for pod in pods[:MAX_DELETIONS_PER_STEP]:
        cause = unready_pods.describe(view, node, pod)
        version = pod.metadata.resource_version
        message = f"deleting pod {'/'.join(pod.key)} to repair node {node.name}: {cause}"
        verdict = events.drain_warning(pod, method, Reason.PDB_BLOCKED, message)
        effect = Delete(ref=object_ref(pod), resource_version=version, cause=cause)
        deletions.append(PodDeletion(effect, verdict))
    return deletions
