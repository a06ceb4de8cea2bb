"""Shared setup for the termination drain tests."""

from tests.support.lifecycle.environment import FakeReconciler
from unmoor.drain.deadlines.drain_deadline import DrainDeadline
from unmoor.lifecycle.termination import drain
from unmoor.model.core.meta import ObjectMeta
from unmoor.model.core.pod_spec import ClaimSpec
from unmoor.model.core.storage import (
    PersistentVolumeClaim,
    VolumeAttachment,
    VolumeAttachmentSource,
    VolumeAttachmentSpec,
    VolumeAttachmentStatus,
)


def manual_drain(deadline: DrainDeadline = DrainDeadline()) -> FakeReconciler:
    return FakeReconciler("drain", drain.manual_drain_step(deadline), lambda _: ["a"])


def volume_attachment(volume: str, *, to: str = "a") -> VolumeAttachment:
    return VolumeAttachment(
        metadata=ObjectMeta(name=f"attached-{volume}", uid=f"uid-attached-{volume}"),
        spec=VolumeAttachmentSpec(
            node_name=to, source=VolumeAttachmentSource(persistent_volume_name=volume)
        ),
        status=VolumeAttachmentStatus(attached=True),
    )


def volume_claim(volume: str, mode: str = "ReadWriteOnce") -> PersistentVolumeClaim:
    return PersistentVolumeClaim(
        metadata=ObjectMeta(name=f"claim-{volume}", namespace="shop", uid=f"uid-claim-{volume}"),
        spec=ClaimSpec(volume_name=volume, access_modes=(mode,)),
    )
