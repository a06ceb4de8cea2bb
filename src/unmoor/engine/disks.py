"""Resources that two pods on one node cannot share: host ports and inline disks.

As in kube-scheduler's VolumeRestrictions, pods on one node can share an inline disk only if all
mount it read-only, and never an EBS disk. Use on other nodes is not checked.

The host addresses "", "0.0.0.0" and "::" are wildcards. kube-scheduler treats "::" as an ordinary
address; here it conflicts with the same port on any address (T383).
"""

from __future__ import annotations

from typing import ClassVar

import msgspec

from unmoor.engine.refusal import Constraint
from unmoor.model.pod import Pod
from unmoor.model.scheduling import Volume


class InlineDisk(msgspec.Struct, frozen=True):
    """A disk without a claim. ``source`` is its volume type in the API.

    If ``servers`` is set, two disks are the same only if they share a server.
    """

    constraint: ClassVar[Constraint] = Constraint.DISK

    source: str
    name: str
    servers: tuple[str, ...] = ()
    is_read_only: bool = False

    def conflicts_with(self, other: object) -> bool:
        """Check for the same disk with at least one writer."""
        if not isinstance(other, InlineDisk) or (self.source, self.name) != (
            other.source,
            other.name,
        ):
            return False
        has_other_servers = set(self.servers).isdisjoint(other.servers)
        if (self.servers or other.servers) and has_other_servers:
            return False
        return not (self.is_read_only and other.is_read_only)

    def __str__(self) -> str:
        """``awsElasticBlockStore vol-1``."""
        return f"{self.source} {self.name}"


def get_inline_disks(pod: Pod) -> tuple[InlineDisk, ...]:
    """Return the pod's inline disks, in volume order."""
    disks: tuple[InlineDisk, ...] = ()
    for volume in pod.spec.volumes:
        disks += _volume_disks(volume)
    return disks


def _volume_disks(volume: Volume) -> tuple[InlineDisk, ...]:
    disks = []
    if (ebs := volume.aws_elastic_block_store) is not None:
        disks.append(InlineDisk("awsElasticBlockStore", ebs.volume_id))
    if (gce := volume.gce_persistent_disk) is not None:
        disks.append(InlineDisk("gcePersistentDisk", gce.pd_name, is_read_only=gce.read_only))
    if (iscsi := volume.iscsi) is not None:
        disks.append(InlineDisk("iscsi", iscsi.iqn, is_read_only=iscsi.read_only))
    if (rbd := volume.rbd) is not None:
        name = f"{rbd.pool}/{rbd.image}"
        disks.append(InlineDisk("rbd", name, rbd.monitors, is_read_only=rbd.read_only))
    return tuple(disks)
