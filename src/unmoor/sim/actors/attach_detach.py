"""The attach-detach controller: VolumeAttachments and ``volumesAttached`` follow the pods.

It serves nodes annotated ``volumes.kubernetes.io/controller-managed-attach-detach``, one node at a
time, so that all volumes of a lost node take one status patch. A new instance rebuilds its state
from the API; only the timers of the forced detach start again.

Left out: plugins other than CSI, CSIDriver objects, the wait for a pending attach before a detach.

Must not: decide (``policy.shutdown.attach_detach`` does), or say that a volume is attached before
the attacher has.
"""

from __future__ import annotations

import asyncio
from collections.abc import Collection
from typing import Any, ClassVar

import msgspec
from msgspec.structs import replace

from unmoor.lifecycle.effects import Publish
from unmoor.model.kinds import ATTACHMENTS, NODES, VOLUMES, ref_of
from unmoor.model.moment import Moment, earliest
from unmoor.model.node import AttachedVolume, Node
from unmoor.model.pod import Pod
from unmoor.model.storage import VolumeAttachment
from unmoor.policy.shutdown import attach_detach as policy
from unmoor.policy.shutdown.attach_detach import Attachable, Attached, Detach
from unmoor.runtime.reconciler import either
from unmoor.sim import manifests
from unmoor.sim.actors import pod_volumes
from unmoor.sim.actors.actor import Actor, Key, Stage

LOOP_S = 0.1
"""The period of Kubernetes' reconciler: how long after a timer's end it acts."""


class AttachDetach(Actor):
    """Follows ``stage.options``, counts in ``stage.metrics``, and warns through ``stage.tell``."""

    kinds: ClassVar[tuple[str, ...]] = (NODES.kind, ATTACHMENTS.kind, *pod_volumes.KINDS)

    def __init__(self, stage: Stage) -> None:
        """Know of no attachment yet."""
        super().__init__(stage)
        self.attached: dict[str, dict[str, Attached]] = {}
        """By node name, then by the volume's unique name."""
        self._volumes = pod_volumes.PodVolumes(self.store)
        self._holders: dict[str, set[str]] = {}
        self._waiters: dict[str, set[str]] = {}
        self._warned: dict[str, set[str]] = {}

    def restart(self) -> None:
        """Lose what a restarted controller cannot read from the API: timers and past warnings."""
        self._warned.clear()
        for name, volumes in self.attached.items():
            volumes.update({k: replace(v, detach_requested_at=None) for k, v in volumes.items()})
            self.mark((name,))

    def look(self, kind: str, old: Any | None, new: Any | None) -> None:
        """Mark the nodes whose volumes a change concerns."""
        if kind == NODES.kind:
            is_new = old is None or not policy.is_managed(old)
            self._look_at_node(either(old, new), is_new=is_new)
        elif kind == ATTACHMENTS.kind:
            if old is None and new is not None:
                self._adopt(new)
            self.mark((either(old, new).spec.node_name,))
        else:
            for name in self._volumes.changed(kind, old, new):
                self.mark((name,))

    def _look_at_node(self, node: Node, *, is_new: bool) -> None:
        if is_new and policy.is_managed(node):
            for one in node.status.volumes_attached:
                if volume := policy.from_unique_name(one.name):
                    self._add(node.name, Attached(volume, is_reported=True))
            self.mark((node.name,))
        if volumes := self.attached.get(node.name):
            volumes.update({unique: one.seen_on(node) for unique, one in volumes.items()})
            self.mark((node.name,))

    def _adopt(self, attachment: VolumeAttachment) -> None:
        name, source = attachment.spec.node_name, attachment.spec.source
        volume = policy.attachable(self.store.get(VOLUMES, source.persistent_volume_name or ""))
        node = self.store.node(name)
        is_ours = volume is not None and attachment.name == volume.attachment_name(name)
        if volume and is_ours and (node is None or policy.is_managed(node)):
            self._add(name, Attached(volume, is_detaching=attachment.is_deleting))

    def _add(self, name: str, new: Attached) -> None:
        """Of a volume that is known already, only the description is renewed."""
        volumes, unique = self.attached.setdefault(name, {}), new.volume.unique_name
        known = volumes.get(unique, new).seen_on(self.store.node(name))
        volumes[unique] = replace(known, volume=new.volume)
        self._holders.setdefault(unique, set()).add(name)

    def _remove(self, name: str, unique: str) -> None:
        del self.attached[name][unique]
        if not self.attached[name]:
            del self.attached[name]
        self._holders[unique].remove(name)
        if not self._holders[unique]:
            del self._holders[unique]
        for waiter in sorted(self._waiters.pop(unique, ())):
            self.mark((waiter,))

    async def play(self, key: Key, moment: Moment) -> float | None:
        """Report, detach and attach the volumes of one node; none holds up another."""
        (name,) = key
        node = self.store.node(name)
        is_managed = node is not None and policy.is_managed(node)
        desired = {v.unique_name: v for pod in self._pods(name) for v in self._volumes.of(pod)}
        if warned := self._warned.pop(name, set()).intersection(desired):
            self._warned[name] = warned
        if not is_managed and name not in self.attached:
            return None
        going, wake_at = self._review(name, desired, moment)
        await self._report(name, going)
        if Detach.VERIFY in going.values():
            # After the report: a kubelet that had not claimed a volume by now will not mount it.
            await self.stage.read(NODES.ref(name))
        work = [self._detach(name, unique, how) for unique, how in going.items()]
        if is_managed:
            work += [self._attach(name, v) for v in desired.values() if not self._object(name, v)]
        for result in await asyncio.gather(*work, return_exceptions=True):
            if isinstance(result, BaseException):
                raise result
        return wake_at

    def _pods(self, name: str) -> list[Pod]:
        return [pod for pod in self.store.pods_on(name) if policy.wants_volumes(pod)]

    def _object(self, name: str, volume: Attachable) -> VolumeAttachment | None:
        return self.store.get(ATTACHMENTS, volume.attachment_name(name))

    def _review(
        self, name: str, desired: Collection[str], moment: Moment
    ) -> tuple[dict[str, Detach], float | None]:
        """Update the records; return what to detach now, and when the next timer ends."""
        going: dict[str, Detach] = {}
        wake_at: float | None = None
        volumes = self.attached.get(name, {})
        for unique, one in sorted(volumes.items()):
            found = self._object(name, one.volume)
            if one.is_detaching:
                if found is None:
                    self._remove(name, unique)
            elif unique in desired:
                is_attached = found is not None and found.status.attached and not found.is_deleting
                volumes[unique] = one.desired(is_attached=is_attached)
            else:
                timed = volumes[unique] = one.undesired(moment.mono)
                how = policy.decide(timed, self.store.node(name), moment.mono, self.stage.options)
                limit = policy.expires_at(timed, self.stage.options)
                if how is not Detach.WAIT:
                    going[unique] = how
                elif limit is not None and moment.mono <= limit:
                    wake_at = earliest(wake_at, limit + LOOP_S)
        return going, wake_at

    async def _report(self, name: str, going: Collection[str]) -> None:
        """Write ``volumesAttached`` without what is ``going``; entries of other plugins stay."""
        volumes = self.attached.get(name, {})
        if node := self.store.node(name):
            listed = node.status.volumes_attached
            wanted = [one for one in listed if not policy.from_unique_name(one.name)]
            ours = sorted(k for k, one in volumes.items() if one.is_reported and k not in going)
            wanted += [AttachedVolume(name=unique) for unique in ours]
            if set(wanted) != set(listed):
                entries = [{"devicePath": "", **msgspec.to_builtins(one)} for one in wanted]
                body = {"status": {"volumesAttached": entries or None}}
                await self.stage.patch(node, body, subresource="status")
        for unique in going:
            volumes[unique] = volumes[unique].unreported()

    async def _detach(self, name: str, unique: str, how: Detach) -> None:
        one = self.attached[name][unique]
        if how is Detach.VERIFY and one.is_mounted:
            return
        if self._object(name, one.volume) is None:  # Its creation may have gone unanswered.
            await self.stage.read(ATTACHMENTS.ref(one.volume.attachment_name(name)))
        if found := self._object(name, one.volume):
            await self.stage.delete(found)
        self.attached[name][unique] = replace(one, is_detaching=True)
        self.mark((name,))
        if how is not Detach.VERIFY:
            self.stage.count(policy.FORCED_DETACHES_METRIC, reason=how.value)
        if how is Detach.TIMEOUT and one.is_mounted:
            waited_s = self.stage.options.max_wait_for_unmount_s
            text = policy.forced_detach_message(one.volume.name, name, waited_s)
            ref = ref_of(node) if (node := self.store.node(name)) else NODES.ref(name)
            self.stage.tell(
                Publish(regarding=ref, reason="ForceDetached", message=text, is_warning=True)
            )

    async def _attach(self, name: str, volume: Attachable) -> None:
        unique = volume.unique_name
        known = self.attached.get(name, {}).get(unique)
        if known is not None and known.is_detaching:
            return  # It has just gone; the next round forgets it first.
        if not volume.is_multi_attach and (others := self._holders.get(unique, set()) - {name}):
            self._waiters.setdefault(unique, set()).add(name)
            self._warn(name, volume, others)
            return
        # Before the request: whatever becomes of it, no other node may have the volume.
        self._add(name, Attached(volume))
        source = {"persistentVolumeName": volume.name}
        spec = {"attacher": volume.driver, "nodeName": name, "source": source}
        await self.stage.create(*manifests.make(ATTACHMENTS, volume.attachment_name(name), spec))

    def _warn(self, name: str, volume: Attachable, others: Collection[str]) -> None:
        warned = self._warned.setdefault(name, set())
        if volume.unique_name in warned:
            return
        warned.add(volume.unique_name)
        users = [pod.key for other in sorted(others) for pod in self._users(other, volume)]
        for pod in self._users(name, volume):
            text = policy.multi_attach_message(volume.name, pod.namespace, users)
            ref = ref_of(pod)
            self.stage.tell(
                Publish(regarding=ref, reason="FailedAttachVolume", message=text, is_warning=True)
            )

    def _users(self, name: str, volume: Attachable) -> list[Pod]:
        return [
            pod
            for pod in self._pods(name)
            if any(one.unique_name == volume.unique_name for one in self._volumes.of(pod))
        ]
