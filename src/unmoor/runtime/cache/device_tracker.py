"""Keeps the devices of a store's pods and nodes in step with the objects that they follow from."""

from collections.abc import Iterable, Iterator
from typing import Any

from unmoor.model import kinds, names
from unmoor.model.core.devices import (
    ResourceClaim,
    ResourceClaimTemplate,
    ResourceSlice,
)
from unmoor.model.core.meta import Key
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.state import extended_resources, node_devices
from unmoor.model.state.device_claims import resolve_node, resolve_pod
from unmoor.model.state.snapshot import View
from unmoor.policy.repair import node_health
from unmoor.runtime.cache.device_matches import DeviceMatches

_DEVICE_KINDS = frozenset(resource.kind for resource in kinds.DEVICE_RESOURCES)


def _get_repair_rules(pool: Any) -> str | None:
    return pool.metadata.annotations.get(names.REPAIR) if pool is not None else None


class DeviceTracker:
    """Finds the pods and nodes that a change affects. Without claims or slices there are none."""

    def __init__(self, view: View) -> None:
        self._view = view
        self._matches = DeviceMatches(view)
        self._pods: dict[Key, None] = {}
        """The keys of the pods that have claims."""

    def prepare(self, kind: str, obj: Any) -> Any:
        """Return an object as it is stored."""
        if kind == "Pod":
            return self._resolve_pod(obj)
        if kind == "Node" and self._has_devices:
            return resolve_node(self._view, obj)
        return obj

    def list_updates(self, kind: str, old: Any, new: Any) -> Iterable[tuple[Any, Any]]:
        """Return the old and new version of each dependent object, after a change was stored.

        Each must be stored before the next is read, since a node's devices depend on its pods'.
        """
        if kind == "Pod":
            has_claims = any(pod and pod.spec.resource_claims for pod in (old, new))
            return self._after_pod(new or old, is_gone=new is None) if has_claims else ()
        if kind == "Node":
            return self._after_node(old, new)
        if kind != "NodePool" and kind not in _DEVICE_KINDS:
            return ()
        has_new_rules = kind == "NodePool" and _get_repair_rules(old) != _get_repair_rules(new)
        is_changed = self._matches.update(old, new) or kind == "DeviceClass"
        if is_changed or (has_new_rules and self._has_devices):
            nodes = {node.name for node in self._view.all(kinds.NODES).values()}
            nodes |= {self._view.all(kinds.PODS)[key].node_name for key in self._pods}
            return self._resolve(self._list_pending(), nodes)
        versions = [obj for obj in (old, new) if obj is not None]
        pods = [pod for obj in versions for pod in self._find_pods(obj)]
        return self._resolve(pods, {node for obj in versions for node in self._find_nodes(obj)})

    @property
    def _has_devices(self) -> bool:
        return bool(self._pods or self._view.all(kinds.RESOURCE_SLICES))

    def _list_pending(self) -> list[Pod]:
        """Return all unbound pods, since any of them may request an extended resource."""
        return list(self._view.pods_without_node())

    def _resolve_pod(self, pod: Pod) -> Pod:
        if pod.node_name and not (
            pod.spec.resource_claims or pod.status.extended_resource_claim_status
        ):
            return pod
        return resolve_pod(self._view, pod)

    def _after_node(self, old: Node | None, new: Node | None) -> Iterable[tuple[Any, Any]]:
        node = new or old
        assert node is not None
        if not (self._has_devices or self._view.all(kinds.DEVICE_CLASSES)):
            return ()
        has_new_plugin = any(
            len({bool(n and extended_resources.has_plugin(n, name)) for n in (old, new)}) > 1
            for name in extended_resources.get_classes(self._view)
        )
        nodes = {node.name} if self._update_broken(node.name) else set()
        return self._resolve(self._list_pending() if has_new_plugin else [], nodes)

    def _update_broken(self, name: str) -> bool:
        """Note whether a node with devices is broken, and return whether that has changed."""
        view, node = self._view, self._view.node(name)
        is_broken = (
            node is not None
            and self._is_broken(node)
            and bool(view.slices_on(name) or node_devices.list_claims(view, name))
        )
        if is_broken == (name in view.broken_device_nodes):
            return False
        view.broken_device_nodes ^= {name}
        return True

    def _is_broken(self, node: Node) -> bool:
        pool = self._view.node_pool(node.node_pool_name)
        return node.is_deleting or node_health.is_broken(node, pool)

    def _after_pod(self, pod: Pod, *, is_gone: bool) -> Iterable[tuple[Any, Any]]:
        if is_gone or not pod.spec.resource_claims:
            self._pods.pop(pod.key, None)
        else:
            self._pods[pod.key] = None
        return self._resolve([], {pod.node_name})

    def _find_pods(self, obj: Any) -> Iterator[Pod]:
        pods = self._view.all(kinds.PODS)
        if isinstance(obj, ResourceClaim):
            owners = (pods.get((obj.namespace, o.name)) for o in obj.metadata.owner_references)
            yield from filter(None, owners)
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

    def _resolve(self, pods: list[Pod], nodes: set[str]) -> Iterator[tuple[Any, Any]]:
        view = self._view
        for name in sorted((nodes | {pod.node_name for pod in pods}) - {""}):
            self._update_broken(name)
            for pod in view.pods_on(name):
                if (resolved := self._resolve_pod(pod)) is not pod:
                    yield pod, resolved
            node: Node | None = view.node(name)
            if node is not None and (with_devices := resolve_node(view, node)) is not node:
                yield node, with_devices
                self._update_broken(name)  # Its devices may show that it has finished starting.
        for pod in {pod.key: pod for pod in pods if not pod.node_name}.values():
            if (resolved := self._resolve_pod(pod)) is not pod:
                yield pod, resolved
