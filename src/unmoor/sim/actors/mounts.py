"""The volume manager of the hollow kubelets: mounts, and the node's ``volumesInUse``.

A volume is reported in use before it is mounted, is mounted once the node's status lists it as
attached, and leaves the report after the unmount. A kubelet that returns cleans up after the pods
that went meanwhile. Nodes without the controller-managed-attach-detach annotation mount nothing,
and their pods do not wait.

Must not: attach or detach, or be played for a node whose kubelet is silent.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import msgspec

from unmoor.model.moment import Moment, earliest
from unmoor.model.node import Node
from unmoor.model.pod import Pod
from unmoor.policy.shutdown.attach_detach import is_managed
from unmoor.sim.actors.actor import Key, Seconds, Stage
from unmoor.sim.actors.pod_volumes import PodVolumes, has_claims


class _Mount(msgspec.Struct):
    volumes: tuple[str, ...]
    ends_at: float | None = None


class Mounts:
    """The mounts of all nodes. ``mark`` is the kubelets', which play ``("volumes", node)`` here."""

    def __init__(self, stage: Stage, mark: Callable[[Key], None], unmount_s: Seconds) -> None:
        """Start with nothing mounted; pods that run already are taken over."""
        self.is_enabled = True
        """Turn off in a cluster where nobody attaches volumes."""
        self._stage = stage
        self._mark = mark
        self._unmount_s = unmount_s
        self._volumes = PodVolumes(stage.store)
        self._mounts: dict[str, dict[str, _Mount]] = {}

    def mounted(self, pod: Pod) -> tuple[str, ...]:
        """Return the unique names of the pod's mounted volumes.

        Unmounting begins when the pod is terminal or gone. It counts as done once the API server
        has accepted the new ``volumesInUse``.
        """
        mount = self._mounts.get(pod.node_name, {}).get(pod.uid)
        return mount.volumes if mount else ()

    def holds_up(self, pod: Pod, node: Node) -> bool:
        """True while the pod must wait for its volumes; it is marked when they are mounted."""
        is_mounted = pod.uid in self._mounts.get(node.name, ())
        return self.is_enabled and is_managed(node) and has_claims(pod) and not is_mounted

    def look(self, kind: str, old: Any | None, new: Any | None) -> None:
        """Take note of a changed pod, claim or volume."""
        for name in self._volumes.changed(kind, old, new):
            self._mark(("volumes", name))

    def look_at_node(self, node: Node) -> None:
        """The node has changed, or its kubelet is back."""
        pods = self._stage.store.pods_on(node.name)
        if node.status.volumes_in_use or any(map(has_claims, pods)):
            self._mark(("volumes", node.name))

    def forget(self, node_name: str) -> None:
        """Drop the mounts of a node that is gone or has lost power."""
        self._mounts.pop(node_name, None)

    async def play(self, name: str, moment: Moment) -> float | None:
        """Unmount, report, then mount; return when the next unmount ends."""
        store = self._stage.store
        node = store.node(name)
        if node is None or not self.is_enabled or not is_managed(node):
            return None
        mounts = self._mounts.setdefault(name, {})
        pods = [pod for pod in store.pods_on(name) if has_claims(pod) and not pod.is_terminal]
        wanted = {pod.uid: tuple(one.unique_name for one in self._volumes.of(pod)) for pod in pods}
        complete = [pod for pod in pods if self._volumes.is_complete(pod)]
        for uid, mount in mounts.items():
            if uid not in wanted and mount.ends_at is None:
                mount.ends_at = moment.after(self._stage.draw("unmount", uid, self._unmount_s))
        kept = {k: v for k, v in mounts.items() if v.ends_at is None or moment.mono < v.ends_at}
        in_use = set[str]().union(*wanted.values(), *(one.volumes for one in kept.values()))
        if in_use != set(node.status.volumes_in_use):
            body = {"status": {"volumesInUse": sorted(in_use) or None}}
            await self._stage.patch(node, body, subresource="status")
        mounts.clear()
        mounts.update(kept)
        attached = {one.name for one in (store.node(name) or node).status.volumes_attached}
        for pod in complete:
            can_mount = pod.status.phase == "Running" or attached.issuperset(wanted[pod.uid])
            if can_mount and pod.uid not in mounts:
                mounts[pod.uid] = _Mount(wanted[pod.uid])
                self._mark(("pod", *pod.key))
        return earliest(*(one.ends_at for one in mounts.values()))
