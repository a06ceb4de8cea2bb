"""The external-attacher of every CSI driver, with attach and detach latency.

It keeps a finalizer on each VolumeAttachment until the volume is detached. It does not check
whether a volume is mounted or attached elsewhere, and ignores attachments that the attach/detach
controller did not create.

It does not simulate driver errors and the finalizer on the PersistentVolume.
"""

import re
from collections.abc import Callable
from typing import Any, ClassVar

import msgspec

from unmoor.model.core.storage import VolumeAttachment
from unmoor.model.kinds import ATTACHMENTS
from unmoor.model.moment import Moment
from unmoor.sim.controller import ControllerContext, Key, Seconds, SimController

_CONTROLLER_NAME_PATTERN = re.compile("csi-[0-9a-f]{64}")


class AttacherDelays(msgspec.Struct, frozen=True, kw_only=True):
    """Latencies of the storage system."""

    attach_s: Seconds = (1.0, 4.0)
    detach_s: Seconds = (2.0, 8.0)


class CsiAttacher(SimController):
    """Attaches and detaches VolumeAttachments."""

    kinds: ClassVar[tuple[str, ...]] = (ATTACHMENTS.kind,)

    def __init__(
        self,
        ctx: ControllerContext,
        delays: AttacherDelays = AttacherDelays(),
        handles_node: Callable[[str], bool] = bool,
    ) -> None:
        """Handle attachments on the nodes that ``handles_node`` accepts; by default all."""
        super().__init__(ctx)
        self.delays = delays
        self._handles_node = handles_node
        self._started_at: dict[str, dict[str, float]] = {}

    def on_event(self, kind: str, old: Any | None, new: Any | None) -> None:
        """Enqueue an attachment. Once accepted, it is handled even if its node is deleted."""
        del kind
        if new is None:
            self._started_at.pop(old.uid if old else "", None)
        elif new.uid in self._started_at or (
            _CONTROLLER_NAME_PATTERN.fullmatch(new.name) and self._handles_node(new.spec.node_name)
        ):
            self._started_at.setdefault(new.uid, {})
            self.enqueue((new.name,))

    async def sync(self, key: Key, moment: Moment) -> float | None:
        attachment = self.store.get(ATTACHMENTS, key[0])
        if attachment is None or attachment.uid not in self._started_at:
            return None
        finalizer = "external-attacher/" + re.sub("[^a-zA-Z0-9-]", "-", attachment.spec.attacher)
        other_finalizers = [name for name in attachment.metadata.finalizers if name != finalizer]
        if finalizer not in attachment.metadata.finalizers:
            if not attachment.is_deleting:
                await self._set_finalizers(attachment, [*other_finalizers, finalizer])
        elif attachment.is_deleting:
            if moment.mono < (
                due := self._due_at(attachment, "detach", self.delays.detach_s, moment)
            ):
                return due
            await self._set_finalizers(attachment, other_finalizers)
        elif not attachment.status.attached:
            if moment.mono < (
                due := self._due_at(attachment, "attach", self.delays.attach_s, moment)
            ):
                return due
            await self.ctx.patch(attachment, {"status": {"attached": True}}, subresource="status")
        return None

    def _due_at(
        self, attachment: VolumeAttachment, operation: str, seconds: Seconds, moment: Moment
    ) -> float:
        since = self._started_at[attachment.uid].setdefault(operation, moment.mono)
        return since + self.ctx.random_delay_s(operation, attachment.uid, seconds)

    async def _set_finalizers(self, attachment: VolumeAttachment, finalizers: list[str]) -> None:
        body = {"metadata": {"finalizers": finalizers or None}}
        await self.ctx.patch(attachment, body, precondition="this version")
