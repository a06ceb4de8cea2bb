"""Conformance cases for inline disks. Every public function is a case."""

from tests.conformance.kube_scheduler.case import ConformanceCase
from tests.support.conformance.objects import as_terminal, as_terminating, node, pod
from unmoor.model.core.meta import JSON

DISK_CONFLICT = "node(s) had no available disk"


def _disk(**source: object) -> JSON:
    return {"volumes": [{"name": "disk", **source}]}


def _ebs(volume: str, **extra: object) -> JSON:
    return _disk(awsElasticBlockStore={"volumeID": volume, **extra})


def _gce(disk: str, **extra: object) -> JSON:
    return _disk(gcePersistentDisk={"pdName": disk, **extra})


def _iscsi(iqn: str, **extra: object) -> JSON:
    return _disk(iscsi={"iqn": iqn, "targetPortal": "10.0.0.1", "lun": 0, **extra})


def _rbd(*monitors: str, **extra: object) -> JSON:
    return _disk(rbd={"monitors": list(monitors), "image": "i", **extra})


def _with_existing(old: JSON, new: JSON, fits: str = "b") -> ConformanceCase:
    """Two nodes, with a pod that has a disk on the first."""
    cluster = [node("a"), node("b"), pod("old", on="a", **old)]
    return ConformanceCase(cluster, pod(**new), fits, DISK_CONFLICT)


def same_disk_conflicts() -> ConformanceCase:
    return _with_existing(_gce("d"), _gce("d"))


def different_disks_do_not_conflict() -> ConformanceCase:
    return _with_existing(_gce("d"), _gce("e"), "a b")


def read_only_disk_is_shared() -> ConformanceCase:
    return _with_existing(_gce("d", readOnly=True), _gce("d", readOnly=True), "a b")


def one_writer_conflicts() -> ConformanceCase:
    return _with_existing(_gce("d", readOnly=True), _gce("d"))


def read_only_ebs_disk_conflicts() -> ConformanceCase:
    return _with_existing(_ebs("vol", readOnly=True), _ebs("vol", readOnly=True))


def different_volume_types_do_not_conflict() -> ConformanceCase:
    return _with_existing(_ebs("d"), _gce("d"), "a b")


def iscsi_target_conflicts_regardless_of_lun() -> ConformanceCase:
    return _with_existing(
        _iscsi("iqn.2024-05.com.example:d", lun=1), _iscsi("iqn.2024-05.com.example:d")
    )


def rbd_image_with_shared_monitor_conflicts() -> ConformanceCase:
    return _with_existing(_rbd("m1", "m2"), _rbd("m2", "m3"))


def rbd_image_with_other_monitors_does_not_conflict() -> ConformanceCase:
    return _with_existing(_rbd("m1", "m2"), _rbd("m3"), "a b")


def rbd_image_in_other_pool_does_not_conflict() -> ConformanceCase:
    return _with_existing(_rbd("m1", pool="p"), _rbd("m1"), "a b")


def terminal_pod_frees_its_disks() -> ConformanceCase:
    return ConformanceCase(
        [node("a"), as_terminal(pod("old", on="a", **_ebs("vol")))], pod(**_ebs("vol")), "a"
    )


def terminating_pod_keeps_its_disks() -> ConformanceCase:
    old = as_terminating(pod("old", on="a", **_ebs("vol")))
    return ConformanceCase([node("a"), node("b"), old], pod(**_ebs("vol")), "b", DISK_CONFLICT)


def disks_conflict_across_namespaces() -> ConformanceCase:
    old = pod("old", on="a", namespace="other", **_ebs("vol"))
    return ConformanceCase([node("a"), node("b"), old], pod(**_ebs("vol")), "b", DISK_CONFLICT)
