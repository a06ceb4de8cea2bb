"""Builders for what a hollow kubelet writes: Nodes, Leases and pod statuses.

They are pure functions, and a real API server accepts their output.
"""

from datetime import datetime
from typing import Any

import msgspec

from unmoor.model import names, resources
from unmoor.model.cloudprovider.types import InstanceType
from unmoor.model.cluster import Instance
from unmoor.model.core.meta import JSON
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.core.storage import build_csi_node
from unmoor.model.core.taint import NO_SCHEDULE
from unmoor.model.kinds import CSI_NODES, LEASES, NODES
from unmoor.model.moment import rfc3339, rfc3339_micro
from unmoor.sim.node.pod_start import CRASH_LOOP, NO_SANDBOX

LEASE_DURATION_S = 40
"""The kubelet's default lease duration."""
KUBELET_VERSION = "v1.36.3"

STARTING_MESSAGE = "container runtime network not ready"
"""The Ready condition's message while a node is starting."""
SIGKILL_EXIT_CODE = 137
SIGTERM_EXIT_CODE = 143
CRASH_LOOP_RESTARTS = 7
"""After this many restarts, the delay between two of them has reached its limit."""

_PRESSURES = ("MemoryPressure", "DiskPressure", "PIDPressure")


def node_body(instance: Instance, instance_type: InstanceType | None) -> JSON:
    """Build the Node that the instance's kubelet registers, with the not-ready taint."""
    spec = instance.spec
    labels = {
        names.OS: "linux",
        **spec.labels,
        **(instance_type.labels if instance_type else {}),
        names.HOSTNAME: instance.name,
        names.INSTANCE_TYPE: spec.instance_type,
        names.ZONE: spec.zone,
        names.CAPACITY_TYPE: spec.capacity_type,
    }
    not_ready = {"key": names.NOT_READY, "effect": NO_SCHEDULE}
    return {
        "apiVersion": NODES.api_version,
        "kind": NODES.kind,
        "metadata": {
            "name": instance.name,
            "labels": labels,
            "annotations": {names.CONTROLLER_MANAGED_ATTACH: names.TRUE},
        },
        "spec": {
            "providerID": instance.provider_id,
            "taints": [*(dict(taint) for taint in spec.taints), not_ready],
        },
    }


def csi_node_body(instance: Instance) -> JSON:
    body = msgspec.to_builtins(build_csi_node(instance.name, instance.spec.node.volume_limits))
    return {"apiVersion": CSI_NODES.api_version, "kind": CSI_NODES.kind, **body}


def initial_node_status(name: str, instance_type: InstanceType | None, now: datetime) -> JSON:
    """Build the first node status: capacity, and Ready False."""
    arch = instance_type.arch if instance_type else "amd64"
    amounts: dict[str, Any] = {}
    if instance_type is not None:
        amounts["capacity"] = resources.render(instance_type.capacity)
        amounts["allocatable"] = resources.render(instance_type.allocatable)
    conditions = [ready_condition(now, is_ready=False)]
    conditions += [_condition(pressure, "False", "Kubelet", now) for pressure in _PRESSURES]
    info = {
        "architecture": arch,
        "operatingSystem": instance_type.labels.get(names.OS, "linux")
        if instance_type
        else "linux",
        "kubeletVersion": KUBELET_VERSION,
        "containerRuntimeVersion": "hollow://1",
        "osImage": "unmoor hollow node",
    }
    addresses = [{"type": "Hostname", "address": name}]
    return {
        "status": {
            **amounts,
            "conditions": conditions,
            "addresses": addresses,
            "nodeInfo": {"bootID": "", "kernelVersion": "", "kubeProxyVersion": "", **info}
            | {"machineID": "", "systemUUID": ""},
        }
    }


def ready_condition(now: datetime, *, is_ready: bool) -> JSON:
    if not is_ready:
        condition = _condition("Ready", "False", "KubeletNotReady", now)
        return {**condition, "message": STARTING_MESSAGE}
    condition = _condition("Ready", "True", "KubeletReady", now)
    return {**condition, "message": "kubelet is posting ready status"}


def boot_id_patch(instance: Instance) -> JSON:
    """Build the status patch with a new boot ID after a power-on."""
    return {"status": {"nodeInfo": {"bootID": f"{instance.uid}-{instance.status.restarts}"}}}


def heartbeat_patch(now: datetime) -> JSON:
    return {"status": {"conditions": [{"type": "Ready", "lastHeartbeatTime": rfc3339(now)}]}}


def lease_body(owner: Node, now: datetime) -> JSON:
    return {
        "apiVersion": LEASES.api_version,
        "kind": LEASES.kind,
        "metadata": {
            "name": owner.name,
            "namespace": names.NODE_LEASES,
            "ownerReferences": [
                {
                    "apiVersion": NODES.api_version,
                    "kind": NODES.kind,
                    "name": owner.name,
                    "uid": owner.uid,
                }
            ],
        },
        "spec": {
            "holderIdentity": owner.name,
            "leaseDurationSeconds": LEASE_DURATION_S,
            "renewTime": rfc3339_micro(now),
        },
    }


def lease_renewal_patch(now: datetime) -> JSON:
    return {"spec": {"renewTime": rfc3339_micro(now)}}


def running_pod_status(pod: Pod, started_at: datetime, now: datetime, *, is_ready: bool) -> JSON:
    """Build the status of a pod that was accepted at ``started_at`` and runs from ``now`` on."""
    state = {"running": {"startedAt": rfc3339(now)}}
    statuses = [_container_status(c.name, state, is_ready=is_ready) for c in pod.spec.containers]
    conditions = [
        _pod_condition("PodReadyToStartContainers", "True", now),
        _pod_condition("Initialized", "True", now),
        *_readiness_conditions(now if is_ready else started_at, is_ready=is_ready),
    ]
    status = {"phase": "Running", "conditions": conditions, "containerStatuses": statuses}
    return {"status": status | {"startTime": rfc3339(started_at)} | _addresses(pod)}


def stuck_pod_status(pod: Pod, reason: str, started_at: datetime, message: str = "") -> JSON:
    """Build the status of a pod whose containers wait for ``reason``."""
    state = {"waiting": {"reason": reason} | ({"message": message} if message else {})}
    statuses = [_container_status(c.name, state, is_ready=False) for c in pod.spec.containers]
    if reason == CRASH_LOOP:
        times = dict.fromkeys(("startedAt", "finishedAt"), rfc3339(started_at))
        crash = {"terminated": {"exitCode": 1, "reason": "Error", **times}}
        statuses = [s | {"restartCount": CRASH_LOOP_RESTARTS, "lastState": crash} for s in statuses]
    has_sandbox = reason != NO_SANDBOX
    conditions = [
        _pod_condition("PodReadyToStartContainers", str(has_sandbox), started_at),
        _pod_condition("Initialized", "True", started_at),
        *_readiness_conditions(started_at, is_ready=False),
    ]
    status = {
        "phase": "Running" if reason == CRASH_LOOP else "Pending",
        "startTime": rfc3339(started_at),
        "conditions": conditions,
        "containerStatuses": statuses,
    }
    return {"status": status | (_addresses(pod) if has_sandbox else {})}


def pod_ready_patch(status: JSON, now: datetime) -> JSON:
    """Build the patch that makes a running pod ready. ``status`` is its full status."""
    containers = status.get("containerStatuses") or ()
    if all(container.get("ready") for container in containers):
        return {"status": {"conditions": _readiness_conditions(now, is_ready=True)[:1]}}
    restarted = {"state": {"running": {"startedAt": rfc3339(now)}}}
    statuses = [
        c
        | {"ready": True, "started": True}
        | ({} if "running" in c.get("state", ()) else restarted)
        for c in containers
    ]
    conditions = _readiness_conditions(now, is_ready=True)
    return {"status": {"conditions": conditions, "containerStatuses": statuses}}


def pod_unready_patch(now: datetime) -> JSON:
    """Build the patch that takes the Ready condition from a running pod."""
    return {"status": {"conditions": _readiness_conditions(now, is_ready=False)[:1]}}


def _readiness_conditions(now: datetime, *, is_ready: bool) -> list[JSON]:
    reason = {"reason": None if is_ready else "ContainersNotReady"}
    kinds = ("Ready", "ContainersReady")
    return [_pod_condition(kind, str(is_ready), now) | reason for kind in kinds]


def _addresses(pod: Pod) -> JSON:
    address = fake_pod_ip(pod)
    return {"podIP": address, "podIPs": [{"ip": address}]}


def terminated_pod_status(pod: Pod, exit_code: int, now: datetime) -> JSON:
    reason = "Completed" if exit_code == 0 else "Error"
    terminated = {
        "exitCode": exit_code,
        "reason": reason,
        "finishedAt": rfc3339(now),
        "startedAt": rfc3339(pod.status.start_time or now),
    }
    state = {"terminated": terminated}
    statuses = [_container_status(c.name, state, is_ready=False) for c in pod.spec.containers]
    condition_reason = {"reason": "PodCompleted"} if exit_code == 0 else {"reason": "PodFailed"}
    conditions = [
        {**_pod_condition(kind, "False", now), **condition_reason}
        for kind in ("Ready", "ContainersReady")
    ]
    return {
        "status": {
            "phase": "Succeeded" if exit_code == 0 else "Failed",
            "conditions": conditions,
            "containerStatuses": statuses,
        }
    }


def graceful_exit_code(run_s: float | None) -> int:
    """Return the exit code after SIGTERM: 0 for a server, 143 for an unfinished task."""
    return 0 if run_s is None else SIGTERM_EXIT_CODE


def fake_pod_ip(pod: Pod) -> str:
    """Return a made-up IP address derived from the pod's UID."""
    number = int.from_bytes(msgspec.json.encode(pod.uid)[-9:-1], "big")
    return f"10.{number % 251}.{number // 251 % 251}.{1 + number // 63001 % 250}"


def _condition(kind: str, status: str, reason: str, now: datetime) -> JSON:
    stamp = rfc3339(now)
    return {
        "type": kind,
        "status": status,
        "reason": reason,
        "lastHeartbeatTime": stamp,
        "lastTransitionTime": stamp,
    }


def _pod_condition(kind: str, status: str, now: datetime) -> JSON:
    return {"type": kind, "status": status, "lastTransitionTime": rfc3339(now)}


def _container_status(name: str, state: JSON, *, is_ready: bool) -> JSON:
    return {
        "name": name,
        "image": "hollow",
        "imageID": "",
        "ready": is_ready,
        "started": "running" in state,
        "restartCount": 0,
        "state": state,
    }
