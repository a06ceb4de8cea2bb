"""The API calls that ``unmoor drain --surge`` makes before and after the drain itself."""

from __future__ import annotations

from http import HTTPStatus
from typing import Any

from unmoor.app.errors import Failure
from unmoor.lifecycle.termination import surge
from unmoor.model import kinds, names
from unmoor.model.core.meta import JSON
from unmoor.model.core.pod import Pod
from unmoor.model.kinds import Resource
from unmoor.model.state.snapshot import View
from unmoor.policy.termination.surge import can_be_adopted
from unmoor.runtime.ports import Api, ApiError, PortError, Query, build_eviction_body

KINDS: tuple[Resource[Any], ...] = (
    *(kinds.REPLICA_SETS, kinds.NAMESPACES, kinds.PVCS),
    *kinds.SURGE_RESOURCES,
)
"""What a drain with surges reads in addition to nodes, pods and PDBs."""
MAX_ATTEMPTS = 5


async def check_access(api: Api) -> None:
    """Raise Failure if a kind cannot be listed, since its watch would be retried for ever."""
    for resource in KINDS:
        try:
            await api.list(resource, limit=1)
        except ApiError as error:
            if error.code == HTTPStatus.FORBIDDEN:
                raise Failure(
                    f"a surge needs to list and watch {resource.plural} in all namespaces "
                    f"({error.message}); nothing was changed"
                ) from None
            raise


def build_restore_body(pod: Pod) -> JSON:
    patch = surge.restore(pod)
    preconditions = {"uid": pod.uid, "resourceVersion": patch.resource_version}
    return {"metadata": patch.body["metadata"] | preconditions}


async def _undo(api: Api, pod: Pod) -> str:
    """Restore the pod. Without its ReplicaSet it would run for ever, so it is evicted instead."""
    ref, name = kinds.object_ref(pod), "/".join(pod.key)
    if revision := pod.metadata.annotations.get(names.SURGE_HASH):
        query = Query(namespace=pod.namespace, labels=f"{names.POD_TEMPLATE_HASH}={revision}")
        view = View.from_objects(*(await api.list(kinds.REPLICA_SETS, query)).items)
        if not can_be_adopted(view, pod):
            await api.create(ref, build_eviction_body(ref), subresource="eviction")
            return f"evicted pod {name}, whose ReplicaSet was deleted during its surge"
    await api.patch(ref, build_restore_body(pod))
    return f"returned pod {name} to its ReplicaSet"


async def restore_pods(api: Api, node: str) -> list[str]:
    """Return the node's released pods to their ReplicaSets, and describe the outcome."""
    notes, problem = list[str](), "a pod changed during each attempt"
    for _ in range(MAX_ATTEMPTS):
        try:
            page = await api.list(kinds.PODS, Query(fields=f"spec.nodeName={node}"))
            for pod in (pod for pod in page.items if pod.is_released and not pod.is_deleting):
                notes.append(await _undo(api, pod))
        except PortError as error:
            problem = str(error)
        else:
            return notes
    remedy = f"run `unmoor drain --surge {node}` again"
    return [*notes, f"a pod may still be released from its ReplicaSet ({problem}); {remedy}"]
