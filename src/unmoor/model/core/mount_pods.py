"""Recognizes the pods that a CSI driver creates to mount a volume on one node.

The driver creates one when the first pod on a node uses the volume, and ends it after the last has
left. It has no owner and looks like a batch pod, so only the driver's own labels identify it.
"""

from typing import NamedTuple

from unmoor.model.core.meta import ObjectMeta


class Mount(NamedTuple):
    """What a mount pod mounts. ``volume`` is a volume's name, handle or StorageClass, or ""."""

    driver: str
    volume: str


class MountDriver(NamedTuple):
    """How a CSI driver marks its mount pods.

    They have the label ``label``, with ``value`` unless that is "". Their label or annotation
    ``volume_key`` names the volume.
    """

    name: str
    label: str
    value: str
    volume_key: str


DRIVERS = (
    MountDriver(
        "s3.csi.aws.com", "s3.csi.aws.com/mountpoint-version", "", "s3.csi.aws.com/volume-name"
    ),
    MountDriver("csi.juicefs.com", "app.kubernetes.io/name", "juicefs-mount", "volume-id"),
    MountDriver(
        "ossplugin.csi.alibabacloud.com",
        "csi.alibabacloud.com/fuse-type",
        "",
        "csi.alibabacloud.com/volume-id",
    ),
)
VOLUME_KEYS = tuple(driver.volume_key for driver in DRIVERS)


def find_driver(meta: ObjectMeta) -> MountDriver | None:
    """Return the driver that has created a pod with this metadata as a mount pod."""
    if meta.controller is None:
        for driver in DRIVERS:
            value = meta.labels.get(driver.label)
            if value is not None and driver.value in {"", value}:
                return driver
    return None


def get_mount(meta: ObjectMeta) -> Mount | None:
    if (driver := find_driver(meta)) is None:
        return None
    key = driver.volume_key
    return Mount(driver.name, meta.annotations.get(key) or meta.labels.get(key, ""))
