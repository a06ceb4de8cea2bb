"""The attach/detach controller: VolumeAttachments and ``volumesAttached`` follow the pods.

It handles nodes annotated ``volumes.kubernetes.io/controller-managed-attach-detach``, one node per
sync, so all volumes of a lost node take one status patch. It never reports a volume as attached
before the attacher does. A restarted controller rebuilds its state from the API; only the force
detach timers are reset.

It does not simulate non-CSI plugins, CSIDriver objects, and waiting for a pending attach before a
detach.
"""

import asyncio
from collections.abc import Collection
from typing import Any, ClassVar

import msgspec
from msgspec.structs import replace

from unmoor.model.core.node import AttachedVolume, Node
from unmoor.model.core.pod import Pod
from unmoor.model.core.storage import VolumeAttachment
from unmoor.model.kinds import ATTACHMENTS, NODES, VOLUMES, object_ref
from unmoor.model.moment import Moment, earliest
from unmoor.policy.shutdown.volumes import (
    AttachableVolume,
    from_unique_name,
    is_controller_attach_enabled,
    to_attachable,
)
from unmoor.runtime.reconcile.reconciler import new_or_old
from unmoor.sim import fixtures
from unmoor.sim.controller import ControllerContext, Key, SimController
from unmoor.sim.controllers import attach_detach_rules
from unmoor.sim.controllers.attach_detach_rules import AttachmentState, DetachDecision
from unmoor.sim.node import pod_volumes
from unmoor.steps.effects import Publish

RECONCILER_PERIOD_S = 0.1
"""The upstream reconciler's period: the delay between a timer's expiry and the detach."""


class AttachDetachController(SimController):
    """Attaches and detaches volumes according to ``ctx.options``."""

    kinds: ClassVar[tuple[str, ...]] = (NODES.kind, ATTACHMENTS.kind, *pod_volumes.KINDS)

    def __init__(self, ctx: ControllerContext) -> None:
        super().__init__(ctx)
        self.attached: dict[str, dict[str, AttachmentState]] = {}
        """By node name, then by the volume's unique name."""
        self._volumes = pod_volumes.PodVolumeCache(self.store)
        self._nodes_by_volume: dict[str, set[str]] = {}
        self._waiters: dict[str, set[str]] = {}
        self._warned: dict[str, set[str]] = {}

    def restart(self) -> None:
        """Simulate a restart: reset the force detach timers and forget which warnings were
        published.
        """
        self._warned.clear()
        for name, volumes in self.attached.items():
            volumes.update(
                {key: replace(s, detach_requested_at=None) for key, s in volumes.items()}
            )
            self.enqueue((name,))

    def on_event(self, kind: str, old: Any | None, new: Any | None) -> None:
        if kind == NODES.kind:
            is_new = old is None or not is_controller_attach_enabled(old)
            self._on_node_event(new_or_old(old, new), is_new=is_new)
        elif kind == ATTACHMENTS.kind:
            if old is None and new is not None:
                self._adopt(new)
            self.enqueue((new_or_old(old, new).spec.node_name,))
        else:
            for name in self._volumes.on_event(kind, old, new):
                self.enqueue((name,))

    def _on_node_event(self, node: Node, *, is_new: bool) -> None:
        if is_new and is_controller_attach_enabled(node):
            for entry in node.status.volumes_attached:
                if volume := from_unique_name(entry.name):
                    self._add(node.name, AttachmentState(volume, is_reported=True))
            self.enqueue((node.name,))
        if volumes := self.attached.get(node.name):
            volumes.update({key: state.with_node_status(node) for key, state in volumes.items()})
            self.enqueue((node.name,))

    def _adopt(self, attachment: VolumeAttachment) -> None:
        name, source = attachment.spec.node_name, attachment.spec.source
        volume = to_attachable(self.store.get(VOLUMES, source.persistent_volume_name or ""))
        node = self.store.node(name)
        is_canonical = volume is not None and attachment.name == volume.get_attachment_name(name)
        if volume and is_canonical and (node is None or is_controller_attach_enabled(node)):
            self._add(name, AttachmentState(volume, is_detaching=attachment.is_deleting))

    def _add(self, name: str, new: AttachmentState) -> None:
        """Start tracking a volume on a node. If it is already tracked, keep its attachment state
        and update only the volume's details.
        """
        volumes, unique_name = self.attached.setdefault(name, {}), new.volume.unique_name
        state = volumes.get(unique_name, new).with_node_status(self.store.node(name))
        volumes[unique_name] = replace(state, volume=new.volume)
        self._nodes_by_volume.setdefault(unique_name, set()).add(name)

    def _remove(self, name: str, unique_name: str) -> None:
        del self.attached[name][unique_name]
        if not self.attached[name]:
            del self.attached[name]
        self._nodes_by_volume[unique_name].remove(name)
        if not self._nodes_by_volume[unique_name]:
            del self._nodes_by_volume[unique_name]
        for waiter in sorted(self._waiters.pop(unique_name, ())):
            self.enqueue((waiter,))

    async def sync(self, key: Key, moment: Moment) -> float | None:
        """Update one node's ``volumesAttached``, then detach and attach its volumes. A failure for
        one volume does not block the others.
        """
        (name,) = key
        node = self.store.node(name)
        is_managed = node is not None and is_controller_attach_enabled(node)
        desired = {
            volume.unique_name: volume
            for pod in self._pods_needing_volumes(name)
            for volume in self._volumes.get(pod)
        }
        if warned := self._warned.pop(name, set()).intersection(desired):
            self._warned[name] = warned
        if not is_managed and name not in self.attached:
            return None
        detaching, wake_at = self._update_actual_state(name, desired, moment)
        await self._update_node_status(name, detaching)
        if DetachDecision.VERIFY in detaching.values():
            # Read the node live after the status update: the kubelet will no longer mount a volume
            # that it has not yet reported as in use.
            await self.ctx.read(NODES.ref(name))
        operations = [
            self._detach(name, unique_name, mode) for unique_name, mode in detaching.items()
        ]
        if is_managed:
            operations += [
                self._attach(name, volume)
                for volume in desired.values()
                if not self._get_attachment(name, volume)
            ]
        for result in await asyncio.gather(*operations, return_exceptions=True):
            if isinstance(result, BaseException):
                raise result
        return wake_at

    def _pods_needing_volumes(self, name: str) -> list[Pod]:
        return [pod for pod in self.store.pods_on(name) if attach_detach_rules.needs_volumes(pod)]

    def _get_attachment(self, name: str, volume: AttachableVolume) -> VolumeAttachment | None:
        return self.store.get(ATTACHMENTS, volume.get_attachment_name(name))

    def _update_actual_state(
        self, name: str, desired: Collection[str], moment: Moment
    ) -> tuple[dict[str, DetachDecision], float | None]:
        """Update the state of the node's volumes; return those to detach, and when the next force
        detach is due.
        """
        detaching: dict[str, DetachDecision] = {}
        wake_at: float | None = None
        volumes = self.attached.get(name, {})
        for unique_name, state in sorted(volumes.items()):
            attachment = self._get_attachment(name, state.volume)
            if state.is_detaching:
                if attachment is None:
                    self._remove(name, unique_name)
            elif unique_name in desired:
                is_attached = (
                    attachment is not None
                    and attachment.status.attached
                    and not attachment.is_deleting
                )
                volumes[unique_name] = state.mark_desired(is_attached=is_attached)
            else:
                updated = volumes[unique_name] = state.mark_undesired(moment.mono)
                mode = attach_detach_rules.decide_detach(
                    updated, self.store.node(name), moment.mono, self.ctx.options
                )
                expires_at = attach_detach_rules.get_unmount_deadline(updated, self.ctx.options)
                if mode is not DetachDecision.WAIT:
                    detaching[unique_name] = mode
                elif expires_at is not None and moment.mono <= expires_at:
                    wake_at = earliest(wake_at, expires_at + RECONCILER_PERIOD_S)
        return detaching, wake_at

    async def _update_node_status(self, name: str, detaching: Collection[str]) -> None:
        """Write ``volumesAttached`` without ``detaching``, keeping other plugins' entries."""
        volumes = self.attached.get(name, {})
        if node := self.store.node(name):
            listed = node.status.volumes_attached
            desired = [entry for entry in listed if not from_unique_name(entry.name)]
            reported = sorted(
                key for key, state in volumes.items() if state.is_reported and key not in detaching
            )
            desired += [AttachedVolume(name=unique_name) for unique_name in reported]
            if set(desired) != set(listed):
                entries = [{"devicePath": "", **msgspec.to_builtins(entry)} for entry in desired]
                body = {"status": {"volumesAttached": entries or None}}
                await self.ctx.patch(node, body, subresource="status")
        for unique_name in detaching:
            volumes[unique_name] = volumes[unique_name].mark_unreported()

    async def _detach(self, name: str, unique_name: str, mode: DetachDecision) -> None:
        state = self.attached[name][unique_name]
        if mode is DetachDecision.VERIFY and state.is_mounted:
            return
        if self._get_attachment(name, state.volume) is None:  # The create response may be lost.
            await self.ctx.read(ATTACHMENTS.ref(state.volume.get_attachment_name(name)))
        if attachment := self._get_attachment(name, state.volume):
            await self.ctx.delete(attachment)
        self.attached[name][unique_name] = replace(state, is_detaching=True)
        self.enqueue((name,))
        if mode is not DetachDecision.VERIFY:
            self.ctx.increment(attach_detach_rules.FORCED_DETACHES_METRIC, reason=mode.value)
        if mode is DetachDecision.TIMEOUT and state.is_mounted:
            waited_s = self.ctx.options.max_wait_for_unmount_s
            message = attach_detach_rules.format_forced_detach(state.volume.name, name, waited_s)
            ref = object_ref(node) if (node := self.store.node(name)) else NODES.ref(name)
            self.ctx.record_event(
                Publish(regarding=ref, reason="ForceDetached", message=message, is_warning=True)
            )

    async def _attach(self, name: str, volume: AttachableVolume) -> None:
        unique_name = volume.unique_name
        state = self.attached.get(name, {}).get(unique_name)
        if state is not None and state.is_detaching:
            return  # Just detached; the next sync removes the record first.
        if not volume.is_multi_attach and (
            other_nodes := self._nodes_by_volume.get(unique_name, set()) - {name}
        ):
            self._waiters.setdefault(unique_name, set()).add(name)
            self._warn_multi_attach(name, volume, other_nodes)
            return
        # Record it before the request: whatever the outcome, no other node may attach it.
        self._add(name, AttachmentState(volume))
        source = {"persistentVolumeName": volume.name}
        spec = {"attacher": volume.driver, "nodeName": name, "source": source}
        await self.ctx.create(
            *fixtures.manifest(ATTACHMENTS, volume.get_attachment_name(name), spec)
        )

    def _warn_multi_attach(
        self, name: str, volume: AttachableVolume, others: Collection[str]
    ) -> None:
        warned = self._warned.setdefault(name, set())
        if volume.unique_name in warned:
            return
        warned.add(volume.unique_name)
        users = [pod.key for other in sorted(others) for pod in self._pods_using(other, volume)]
        for pod in self._pods_using(name, volume):
            message = attach_detach_rules.format_multi_attach_error(
                volume.name, pod.namespace, users
            )
            ref = object_ref(pod)
            self.ctx.record_event(
                Publish(
                    regarding=ref, reason="FailedAttachVolume", message=message, is_warning=True
                )
            )

    def _pods_using(self, name: str, volume: AttachableVolume) -> list[Pod]:
        return [
            pod
            for pod in self._pods_needing_volumes(name)
            if any(used.unique_name == volume.unique_name for used in self._volumes.get(pod))
        ]
