"""The external attacher of every CSI driver: attaching and detaching take time.

It holds each VolumeAttachment with a finalizer until the volume is detached.

Left out: errors of the driver, the finalizer on the PersistentVolume.

Must not: ask whether a volume is mounted or attached elsewhere, or act on an attachment that the
attach-detach controller did not make.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from typing import Any, ClassVar

import msgspec

from unmoor.model.kinds import ATTACHMENTS
from unmoor.model.moment import Moment
from unmoor.model.storage import VolumeAttachment
from unmoor.sim.actors.actor import Actor, Key, Seconds, Stage

_OF_THE_CONTROLLER = re.compile("csi-[0-9a-f]{64}")


class AttacherDelays(msgspec.Struct, frozen=True, kw_only=True):
    """How long the storage system takes."""

    attach_s: Seconds = (1.0, 4.0)
    detach_s: Seconds = (2.0, 8.0)


class Attacher(Actor):
    """Plays the attacher."""

    kinds: ClassVar[tuple[str, ...]] = (ATTACHMENTS.kind,)

    def __init__(
        self,
        stage: Stage,
        delays: AttacherDelays = AttacherDelays(),
        serves: Callable[[str], bool] = bool,
    ) -> None:
        """Take on the attachments of the nodes whose name ``serves`` accepts; by default all."""
        super().__init__(stage)
        self.delays = delays
        self._serves = serves
        self._since: dict[str, dict[str, float]] = {}

    def look(self, kind: str, old: Any | None, new: Any | None) -> None:
        """An attachment that was taken on is seen through, even if its node goes."""
        del kind
        if new is None:
            self._since.pop(old.uid if old else "", None)
        elif new.uid in self._since or (
            _OF_THE_CONTROLLER.fullmatch(new.name) and self._serves(new.spec.node_name)
        ):
            self._since.setdefault(new.uid, {})
            self.mark((new.name,))

    async def play(self, key: Key, moment: Moment) -> float | None:
        """Bring one attachment a step forward."""
        one = self.store.get(ATTACHMENTS, key[0])
        if one is None or one.uid not in self._since:
            return None
        ours = "external-attacher/" + re.sub("[^a-zA-Z0-9-]", "-", one.spec.attacher)
        others = [name for name in one.metadata.finalizers if name != ours]
        if ours not in one.metadata.finalizers:
            if not one.is_deleting:
                await self._set_finalizers(one, [*others, ours])
        elif one.is_deleting:
            if moment.mono < (due := self._due(one, "detach", self.delays.detach_s, moment)):
                return due
            await self._set_finalizers(one, others)
        elif not one.status.attached:
            if moment.mono < (due := self._due(one, "attach", self.delays.attach_s, moment)):
                return due
            await self.stage.patch(one, {"status": {"attached": True}}, subresource="status")
        return None

    def _due(self, one: VolumeAttachment, what: str, seconds: Seconds, moment: Moment) -> float:
        since = self._since[one.uid].setdefault(what, moment.mono)
        return since + self.stage.draw(what, one.uid, seconds)

    async def _set_finalizers(self, one: VolumeAttachment, finalizers: list[str]) -> None:
        body = {"metadata": {"finalizers": finalizers or None}}
        await self.stage.patch(one, body, seen="this version")
