"""A node ``a`` that has fallen silent, its Lease, and a pod with a volume on it."""

from __future__ import annotations

from typing import Any

import msgspec

from tests import builders
from tests.builders import at, changed, condition
from tests.lifecycle.driver import World
from unmoor.model import names
from unmoor.model.base import Object
from unmoor.model.cluster import Lease
from unmoor.model.instance import InstanceState
from unmoor.model.node import Node
from unmoor.model.pod import Pod
from unmoor.model.scheduling import Volume
from unmoor.model.settings import Settings
from unmoor.model.storage import PersistentVolume, PersistentVolumeClaim, VolumeAttachment
from unmoor.policy.shutdown.taint_record import taints_of

ON = Settings(out_of_service=True)


def node(ready: str = "Unknown", **given: Any) -> Node:
    return changed(
        builders.node(**given),
        status__conditions=(condition("Ready", ready, since=at(-10)),),
        status__volumes_in_use=("kubernetes.io/csi/disks^vol-1",),
    )


def _made(kind: type[Object], name: str, namespace: str, **parts: Any) -> Object:
    meta = {"name": name, "namespace": namespace, "uid": f"uid-{name}"}
    return msgspec.convert({"metadata": meta, **parts}, kind)


def lease(renewed_s: float) -> Object:
    return _made(Lease, "a", names.NODE_LEASES, spec={"renewTime": at(renewed_s)})


ATTACHMENT = _made(
    VolumeAttachment,
    "va",
    "",
    spec={"nodeName": "a", "source": {"persistentVolumeName": "pv"}},
    status={"attached": True},
)
VOLUME = (
    ATTACHMENT,
    _made(PersistentVolume, "pv", "", spec={"csi": {"driver": "disks", "volumeHandle": "vol-1"}}),
    _made(
        PersistentVolumeClaim,
        "data",
        "shop",
        spec={"volumeName": "pv", "accessModes": ["ReadWriteOnce"]},
    ),
)


def db(**given: Any) -> Pod:
    volume = msgspec.convert({"name": "d", "persistentVolumeClaim": {"claimName": "data"}}, Volume)
    return builders.pod(
        "db-0", volumes=(volume,), owners=(builders.owner("StatefulSet", "db"),), **given
    )


def world(*objects: Object, state: str | None = "stopped", **given: Any) -> World:
    """``objects`` replace the node and the Lease. ``state`` None: the cloud finds no machine."""
    instances = [builders.instance(state=InstanceState(state))] if state else []
    made = World(node(), lease(-60), instances=instances, **{"settings": ON, **given})
    for one in objects:
        made.put(one)
    return made


def node_in(where: World) -> Node:
    found = where.view.node("a")
    assert found is not None
    return found


def is_tainted(where: World) -> bool:
    return bool(taints_of(node_in(where)))


def report(where: World, ready: str) -> None:
    """Change the node's Ready condition."""
    now = condition("Ready", ready, since=where.moment.wall)
    where.change(node_in(where), status__conditions=(now,))
