"""Shared setup for the cli explain shutdown tests."""

from typing import Any

from tests.support.app.kubectl_dumps import node, obj, pod
from unmoor.model import names
from unmoor.model.core.meta import JSON
from unmoor.policy.shutdown.agent_annotation import AgentAnnotation, encode
from unmoor.policy.shutdown.config import CRITICAL_PRIORITY, Config

DRIVER = "disk.example.com"
PVC_VOLUMES = [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]
DB = pod("db", "a", terminationGracePeriodSeconds=60, volumes=PVC_VOLUMES)

STORAGE = (
    obj("PersistentVolume", "pv", spec={"csi": {"driver": DRIVER, "volumeHandle": "secret-1"}}),
    obj(
        "PersistentVolumeClaim",
        "data",
        {"annotations": {names.BIND_COMPLETED: "yes"}},
        spec={"volumeName": "pv"},
    ),
    obj("VolumeAttachment", "va", spec={"nodeName": "a", "source": {"persistentVolumeName": "pv"}}),
)


def node_with_agent(period_s: int = 70, **kwargs: Any) -> JSON:
    agent_state = AgentAnnotation(
        Config(period_s=period_s, critical_period_s=min(period_s, 10)), **kwargs
    )
    return node("a", annotations={names.SHUTDOWN_CONFIG: encode(agent_state)})


def csi_plugin_pod(priority: int = CRITICAL_PRIORITY, driver: str = DRIVER) -> JSON:
    volumes = [{"name": "socket", "hostPath": {"path": f"/secret/kubelet/plugins/{driver}/"}}]
    return pod("csi", "a", priority=priority, terminationGracePeriodSeconds=8, volumes=volumes)
