"""An unresponsive node ``a``, its Lease, and a pod with a volume on it."""

from typing import Any

import msgspec

from tests.support import builders
from tests.support.builders import at, condition, replace_fields
from tests.support.lifecycle.environment import FakeEnvironment
from tests.support.lifecycle.scenarios import get_node
from unmoor.model import names
from unmoor.model.cloudprovider.types import InstanceState
from unmoor.model.cluster import Lease
from unmoor.model.config.settings import Settings
from unmoor.model.core.meta import Object
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.core.pod_spec import Volume
from unmoor.model.core.storage import PersistentVolume, PersistentVolumeClaim, VolumeAttachment
from unmoor.policy.shutdown.out_of_service_taint import get_out_of_service_taints

ON = Settings(out_of_service=True)


def lost_node(ready: str = "Unknown", **overrides: Any) -> Node:
    return replace_fields(
        builders.node(**overrides),
        status__conditions=(condition("Ready", ready, since=at(-10)),),
        status__volumes_in_use=("kubernetes.io/csi/disks^vol-1",),
    )


def _build(kind: type[Object], name: str, namespace: str, **parts: Any) -> Object:
    meta = {"name": name, "namespace": namespace, "uid": f"uid-{name}"}
    return msgspec.convert({"metadata": meta, **parts}, kind)


def lease(renewed_s: float) -> Object:
    return _build(Lease, "a", names.NODE_LEASES, spec={"renewTime": at(renewed_s)})


ATTACHMENT = _build(
    VolumeAttachment,
    "va",
    "",
    spec={"nodeName": "a", "source": {"persistentVolumeName": "pv"}},
    status={"attached": True},
)
VOLUME = (
    ATTACHMENT,
    _build(PersistentVolume, "pv", "", spec={"csi": {"driver": "disks", "volumeHandle": "vol-1"}}),
    _build(
        PersistentVolumeClaim,
        "data",
        "shop",
        spec={"volumeName": "pv", "accessModes": ["ReadWriteOnce"]},
    ),
)


def db(**overrides: Any) -> Pod:
    volume = msgspec.convert({"name": "d", "persistentVolumeClaim": {"claimName": "data"}}, Volume)
    return builders.pod(
        "db-0", volumes=(volume,), owners=(builders.owner("StatefulSet", "db"),), **overrides
    )


def make_env(*objects: Object, state: str | None = "stopped", **overrides: Any) -> FakeEnvironment:
    """``objects`` replace the node and the Lease. With ``state=None`` the instance is missing."""
    instances = [builders.instance(state=InstanceState(state))] if state else []
    env = FakeEnvironment(
        lost_node(), lease(-60), instances=instances, **{"settings": ON, **overrides}
    )
    for obj in objects:
        env.put(obj)
    return env


def is_tainted(env: FakeEnvironment) -> bool:
    return bool(get_out_of_service_taints(get_node(env)))


def set_ready(env: FakeEnvironment, ready: str) -> None:
    """Change the node's Ready condition."""
    now = condition("Ready", ready, since=env.moment.wall)
    env.change(get_node(env), status__conditions=(now,))
