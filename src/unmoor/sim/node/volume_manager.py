"""The hollow kubelets' volume manager: mounts, and the node's ``volumesInUse``.

A volume is reported in use before it is mounted, is mounted once the node status lists it as
attached, and is removed from the report after the unmount. A restarted kubelet cleans up after pods
deleted while it was down. Nodes without the controller-managed-attach-detach annotation mount
nothing, and their pods do not wait.
"""

from collections.abc import Callable
from typing import Any

import msgspec

from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.moment import Moment, earliest
from unmoor.policy.shutdown.volumes import is_controller_attach_enabled
from unmoor.sim.controller import ControllerContext, Key, Seconds
from unmoor.sim.node.pod_volumes import PodVolumeCache, has_claims


class _Mount(msgspec.Struct):
    volumes: tuple[str, ...]
    unmounted_at: float | None = None


class VolumeManager:
    """The mounts of all nodes. The kubelets route ``("volumes", node)`` keys to ``sync``."""

    def __init__(
        self, ctx: ControllerContext, enqueue: Callable[[Key], None], unmount_s: Seconds
    ) -> None:
        """Start with no mounts. The volumes of pods that already run count as mounted from the
        first sync.
        """
        self.is_enabled = True
        """Disable it in a cluster without an attach/detach controller."""
        self._ctx = ctx
        self._enqueue = enqueue
        self._unmount_s = unmount_s
        self._volumes = PodVolumeCache(ctx.store)
        self._mounts: dict[str, dict[str, _Mount]] = {}

    def mounted(self, pod: Pod) -> tuple[str, ...]:
        """Return the unique names of the pod's mounted volumes.

        Unmounting begins when the pod is terminal or gone. It counts as done once the API server
        has accepted the new ``volumesInUse``.
        """
        mount = self._mounts.get(pod.node_name, {}).get(pod.uid)
        return mount.volumes if mount else ()

    def is_waiting_for_mount(self, pod: Pod, node: Node) -> bool:
        """Return whether the pod must wait for its volumes; it is enqueued once they mount."""
        is_mounted = pod.uid in self._mounts.get(node.name, ())
        return (
            self.is_enabled
            and is_controller_attach_enabled(node)
            and has_claims(pod)
            and not is_mounted
        )

    def on_event(self, kind: str, old: Any | None, new: Any | None) -> None:
        for name in self._volumes.on_event(kind, old, new):
            self._enqueue(("volumes", name))

    def on_node_event(self, node: Node) -> None:
        """Handle a node change or a kubelet restart."""
        pods = self._ctx.store.pods_on(node.name)
        if node.status.volumes_in_use or any(map(has_claims, pods)):
            self._enqueue(("volumes", node.name))

    def forget(self, node_name: str) -> None:
        """Drop the mounts of a node that is gone or has lost power."""
        self._mounts.pop(node_name, None)

    async def sync(self, name: str, moment: Moment) -> float | None:
        """Finish due unmounts, write ``volumesInUse``, then mount the attached volumes. Return when
        the next unmount ends.
        """
        store = self._ctx.store
        node = store.node(name)
        if node is None or not self.is_enabled or not is_controller_attach_enabled(node):
            return None
        mounts = self._mounts.setdefault(name, {})
        pods = [pod for pod in store.pods_on(name) if has_claims(pod) and not pod.is_terminal]
        desired = {
            pod.uid: tuple(volume.unique_name for volume in self._volumes.get(pod)) for pod in pods
        }
        complete = [pod for pod in pods if self._volumes.is_complete(pod)]
        for uid, mount in mounts.items():
            if uid not in desired and mount.unmounted_at is None:
                mount.unmounted_at = moment.after(
                    self._ctx.random_delay_s("unmount", uid, self._unmount_s)
                )
        kept = {
            k: v
            for k, v in mounts.items()
            if v.unmounted_at is None or moment.mono < v.unmounted_at
        }
        in_use = set[str]().union(*desired.values(), *(mount.volumes for mount in kept.values()))
        if in_use != set(node.status.volumes_in_use):
            body = {"status": {"volumesInUse": sorted(in_use) or None}}
            await self._ctx.patch(node, body, subresource="status")
        mounts.clear()
        mounts.update(kept)
        attached = {volume.name for volume in (store.node(name) or node).status.volumes_attached}
        for pod in complete:
            can_mount = pod.status.phase == "Running" or attached.issuperset(desired[pod.uid])
            if can_mount and pod.uid not in mounts:
                mounts[pod.uid] = _Mount(desired[pod.uid])
                self._enqueue(("pod", *pod.key))
        return earliest(*(mount.unmounted_at for mount in mounts.values()))
