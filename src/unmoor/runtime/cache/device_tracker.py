"""Keeps the devices of a store's pods and nodes in step with the objects that they follow from."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Any

from unmoor.model import kinds, names
from unmoor.model.core.devices import (
    DeviceClass,
    ResourceClaim,
    ResourceClaimTemplate,
    ResourceSlice,
)
from unmoor.model.core.meta import Key
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.state.device_claims import resolve_node, resolve_pod
from unmoor.model.state.snapshot import View
from unmoor.policy.disruption import node_health

_DEVICE_KINDS = frozenset(resource.kind for resource in kinds.DEVICE_RESOURCES)


def _get_pool_inputs(pool: Any) -> tuple[str | None, ...]:
    annotations = pool.metadata.annotations if pool is not None else {}
    return (annotations.get(names.DEVICES), annotations.get(names.REPAIR))


class DeviceTracker:
    """Finds the pods and nodes that a change affects. Without claims or slices there are none."""

    def __init__(self, view: View) -> None:
        self._view = view
        self._pods: dict[Key, None] = {}
        """The keys of the pods that have claims."""

    def prepare(self, kind: str, obj: Any) -> Any:
        """Return an object as it is stored."""
        if kind == "Pod":
            return self._resolve_pod(obj)
        if kind == "Node" and (self._pods or self._view.all(kinds.RESOURCE_SLICES)):
            return resolve_node(self._view, obj)
        return obj

    def list_updates(self, kind: str, old: Any, new: Any) -> Iterable[tuple[Any, Any]]:
        """Return the old and new version of each dependent object, after a change was stored.

        Each must be stored before the next is read, since a node's devices depend on its pods'.
        """
        if kind == "Pod":
            return self._after_pod(old, new) if (new or old).spec.resource_claims else ()
        if kind == "Node" and self._pods and new is not None:
            has_changed = old is None or self._is_broken(old) != self._is_broken(new)
            return self._resolve([], {new.name}) if has_changed else ()
        if kind == "NodePool" and self._pods and _get_pool_inputs(old) != _get_pool_inputs(new):
            return self._resolve([self._view.all(kinds.PODS)[key] for key in self._pods], set())
        if kind not in _DEVICE_KINDS:
            return ()
        versions = [obj for obj in (old, new) if obj is not None]
        pods = [pod for obj in versions for pod in self._find_pods(obj)]
        return self._resolve(pods, {node for obj in versions for node in self._find_nodes(obj)})

    def _resolve_pod(self, pod: Pod) -> Pod:
        if not pod.spec.resource_claims:
            return pod
        node = self._view.node(pod.node_name)
        return resolve_pod(self._view, pod, node if node and self._is_broken(node) else None)

    def _is_broken(self, node: Node) -> bool:
        """Check whether the node is being deleted, or is or will be due for repair."""
        if node.is_deleting or node.metadata.annotations.get(names.REPLACE) == names.TRUE:
            return True
        pool = self._view.node_pool(node.node_pool_name)
        return pool is not None and node_health.find_fault(node, pool) is not None

    def _after_pod(self, old: Pod | None, new: Pod | None) -> Iterator[tuple[Any, Any]]:
        pod = new or old
        assert pod is not None
        if new is None:
            self._pods.pop(pod.key, None)
        else:
            self._pods[pod.key] = None
        if pod.node_name:
            yield from self._resolve(self._list_pending_siblings([pod]), {pod.node_name})

    def _find_pods(self, obj: Any) -> Iterator[Pod]:
        pods = self._view.all(kinds.PODS)
        if isinstance(obj, ResourceClaim):
            owners = (pods.get((obj.namespace, o.name)) for o in obj.metadata.owner_references)
            yield from filter(None, owners)
        elif isinstance(obj, DeviceClass):
            yield from map(pods.__getitem__, self._pods)
        elif isinstance(obj, ResourceClaimTemplate):
            for pod in (pods[key] for key in self._pods if key[0] == obj.namespace):
                if any(
                    c.resource_claim_template_name == obj.name for c in pod.spec.resource_claims
                ):
                    yield pod

    def _find_nodes(self, obj: Any) -> Iterator[str]:
        pools = set()
        if isinstance(obj, ResourceSlice):
            pools = {obj.pool_id}
            yield obj.spec.node_name
        elif isinstance(obj, ResourceClaim):
            pools = {result.pool_id for result in obj.allocated}
        yield from (s.spec.node_name for pool in pools for s in self._view.slices_in_pool(pool))
        if isinstance(obj, ResourceSlice) and not obj.spec.node_name:
            yield from (self._view.all(kinds.PODS)[key].node_name for key in self._pods)

    def _list_pending_siblings(self, pods: Iterable[Pod]) -> list[Pod]:
        owners = {pod.metadata.controller.uid for pod in pods if pod.metadata.controller}
        return [
            p for uid in sorted(owners) for p in self._view.pods_owned_by(uid) if not p.node_name
        ]

    def _resolve(self, pods: list[Pod], nodes: set[str]) -> Iterator[tuple[Any, Any]]:
        view, changed = self._view, []
        for name in sorted((nodes | {pod.node_name for pod in pods}) - {""}):
            for pod in view.pods_on(name):
                if (resolved := self._resolve_pod(pod)) is not pod:
                    changed.append(pod)
                    yield pod, resolved
            node: Node | None = view.node(name)
            if node is not None and (with_devices := resolve_node(view, node)) is not node:
                yield node, with_devices
        pending = {
            p.key: p for p in (*pods, *self._list_pending_siblings(changed)) if not p.node_name
        }
        for pod in pending.values():
            if (resolved := self._resolve_pod(pod)) is not pod:
                yield pod, resolved
