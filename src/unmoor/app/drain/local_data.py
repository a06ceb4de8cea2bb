"""Warns a manual drain about the pods that a local volume ties to the node."""

from collections.abc import Sequence
from contextlib import suppress

import msgspec

from unmoor.engine.pods import local_volumes
from unmoor.engine.pods.volumes import get_claim_names
from unmoor.model.core.meta import Object
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.kinds import NODES, PVCS, VOLUMES, Resource
from unmoor.model.state.snapshot import View
from unmoor.runtime.ports import Api, ApiError, Query


async def list_notes(api: Api, node: Node, pods: Sequence[Pod]) -> tuple[str, ...]:
    """The drain itself needs no access to volumes, so those that cannot be read are skipped."""
    objects: list[Object] = [node, *pods]
    for name, namespace in ((name, pod.namespace) for pod in pods for name in get_claim_names(pod)):
        with suppress(ApiError, msgspec.ValidationError):
            claim = await _get(api, PVCS, name, namespace)
            if claim.spec.volume_name:
                volume = await _get(api, VOLUMES, claim.spec.volume_name)
                objects += (claim, volume)
    if local_volumes.list_on_node(View.from_objects(*objects), node):
        with suppress(ApiError):  # Other nodes may be able to reach the volumes too.
            objects += (await api.list(NODES, Query())).items
    view = View.from_objects(*objects)
    return tuple(
        f"pod {'/'.join(pod.key)} has a local volume (claim {local.claim.name}), so it can run on "
        "no other node; its data is lost if the node is deleted"
        for local in local_volumes.list_on_node(view, node)
        if not local.list_other_nodes(view, node)
        for pod in local.pods
    )


async def _get[T](api: Api, resource: Resource[T], name: str, namespace: str = "") -> T:
    body = await api.get(resource.ref(name, namespace))
    return msgspec.convert(body, resource.type, strict=False)
