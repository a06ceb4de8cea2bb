"""Compact builders of raw API objects for the conformance cases."""

from collections.abc import Mapping, Sequence
from typing import Final

from tests.support.builders import node_manifest, pod_manifest
from unmoor.model.core.meta import JSON

HOSTNAME: Final = "kubernetes.io/hostname"
ZONE: Final = "topology.kubernetes.io/zone"
ALLOCATABLE: Final = {"cpu": "4", "memory": "8Gi", "pods": "110"}


def node(
    name: str,
    *,
    zone: str = "",
    labels: Mapping[str, str] = {},
    taints: str = "",
    allocatable: Mapping[str, str] = {},
    **spec: object,
) -> JSON:
    """A node with 4 CPUs and its hostname; ``taints`` as ``key=value:Effect key:Effect``."""
    meta = {"labels": {HOSTNAME: name, **({ZONE: zone} if zone else {}), **labels}}
    body = node_manifest(name, meta, taints=[_taint(text) for text in taints.split()], **spec)
    return body | {"status": {"allocatable": {**ALLOCATABLE, **allocatable}}}


def _taint(text: str) -> JSON:
    key_value, _, effect = text.rpartition(":")
    key, _, value = key_value.partition("=")
    return {"key": key, "value": value, "effect": effect}


def pod(
    name: str = "new",
    *,
    on: str = "",
    labels: Mapping[str, str] = {},
    namespace: str = "default",
    cpu: str = "",
    **spec: object,
) -> JSON:
    """A pending pod, or one bound ``on`` a node; other spec fields are in API spelling."""
    spec.setdefault("containers", [container(cpu=cpu) if cpu else {}])
    return pod_manifest(name, {"namespace": namespace, "labels": dict(labels)}, on=on, **spec)


def as_terminal(body: JSON) -> JSON:
    """Return the pod in phase Succeeded."""
    return {**body, "status": {"phase": "Succeeded"}}


def as_terminating(body: JSON) -> JSON:
    """Return the pod with a deletion timestamp."""
    return {**body, "metadata": {**body["metadata"], "deletionTimestamp": "2024-05-01T12:00:00Z"}}


def container(*, limits: Mapping[str, str] = {}, always: bool = False, **requests: str) -> JSON:
    """A container; ``always`` makes a sidecar of an init container."""
    resources = {"requests": requests, "limits": dict(limits)}
    return {"resources": resources, **({"restartPolicy": "Always"} if always else {})}


def namespace(name: str, **labels: str) -> JSON:
    return {"kind": "Namespace", "metadata": {"name": name, "labels": labels}}


def tolerations(*items: Mapping[str, str]) -> JSON:
    return {"tolerations": list(items)}


def expression(key: str, operator: str, *values: str) -> JSON:
    """One expression of a selector."""
    return {"key": key, "operator": operator, **({"values": list(values)} if values else {})}


def required_node_affinity(*terms: Sequence[JSON]) -> JSON:
    """Required node affinity: one of the terms, each of which is a list of expressions."""
    selector = {"nodeSelectorTerms": [{"matchExpressions": list(term)} for term in terms]}
    return {"affinity": {"nodeAffinity": {REQUIRED: selector}}}


REQUIRED: Final = "requiredDuringSchedulingIgnoredDuringExecution"
PREFERRED: Final = "preferredDuringSchedulingIgnoredDuringExecution"


def selecting(**labels: str) -> JSON:
    """A label selector."""
    return {"matchLabels": labels}


def spread(key: str = ZONE, selector: JSON | None = None, **extra: object) -> JSON:
    """A hard spread constraint of skew 1 over pods with app=web."""
    return {
        "topologyKey": key,
        "maxSkew": 1,
        "whenUnsatisfiable": "DoNotSchedule",
        "labelSelector": selecting(app="web") if selector is None else selector,
        **extra,
    }


def spreads(*constraints: JSON) -> JSON:
    return {"topologySpreadConstraints": list(constraints)}


def term(key: str = ZONE, selector: JSON | None = None, **extra: object) -> JSON:
    """A pod affinity term that selects pods with app=db."""
    selector = selecting(app="db") if selector is None else selector
    return {"topologyKey": key, "labelSelector": selector, **extra}


def required_pod_affinity(*terms: JSON) -> JSON:
    """Required pod affinity."""
    return {"affinity": {"podAffinity": {REQUIRED: list(terms)}}}


def required_anti_affinity(*terms: JSON) -> JSON:
    """Required pod anti-affinity."""
    return {"affinity": {"podAntiAffinity": {REQUIRED: list(terms)}}}


def claim(name: str, *, volume: str = "", storage_class: str = "", **annotations: str) -> JSON:
    """A claim of the namespace default; with ``volume`` it is bound to that volume."""
    bound = {"pv.kubernetes.io/bind-completed": "yes"} if volume else {}
    return {
        "kind": "PersistentVolumeClaim",
        "metadata": {"name": name, "annotations": {**bound, **annotations}},
        "spec": {**_claim_spec(storage_class), **({"volumeName": volume} if volume else {})},
    }


def _claim_spec(storage_class: str) -> JSON:
    return {
        "accessModes": ["ReadWriteOnce"],
        "resources": {"requests": {"storage": "1Gi"}},
        "storageClassName": storage_class,
    }


def volume(
    name: str,
    *,
    claimed: str = "",
    zone: str = "",
    storage_class: str = "",
    labels: Mapping[str, str] = {},
    driver: str = "disks.example.com",
) -> JSON:
    """A volume, ``claimed`` or available, optionally restricted to ``zone``."""
    selector = {"nodeSelectorTerms": [{"matchExpressions": [expression(ZONE, "In", zone)]}]}
    return {
        "kind": "PersistentVolume",
        "metadata": {"name": name, "labels": dict(labels)},
        "spec": {
            "accessModes": ["ReadWriteOnce"],
            "capacity": {"storage": "1Gi"},
            "csi": {"driver": driver, "volumeHandle": name},
            "storageClassName": storage_class,
            **({"nodeAffinity": {"required": selector}} if zone else {}),
            **({"claimRef": {"namespace": "default", "name": claimed}} if claimed else {}),
        },
        "status": {"phase": "Bound" if claimed else "Available"},
    }


def storage_class(
    name: str, *, waits: bool = True, node_pool: str = "disks.example.com", zones: str = ""
) -> JSON:
    """A StorageClass; ``zones`` are its allowed topologies, in one term."""
    allowed = [{"matchLabelExpressions": [{"key": ZONE, "values": zones.split()}]}]
    return {
        "apiVersion": "storage.k8s.io/v1",
        "kind": "StorageClass",
        "metadata": {"name": name},
        "provisioner": node_pool,
        "volumeBindingMode": "WaitForFirstConsumer" if waits else "Immediate",
        **({"allowedTopologies": allowed} if zones else {}),
    }


def csi_node(name: str, *, count: int, driver: str = "disks.example.com") -> JSON:
    """A CSINode with an attach limit for one driver."""
    entry = {"name": driver, "nodeID": name, "allocatable": {"count": count}}
    return {
        "apiVersion": "storage.k8s.io/v1",
        "kind": "CSINode",
        "metadata": {"name": name},
        "spec": {"drivers": [entry]},
    }


def attachment(volume: str, *, on: str, driver: str = "disks.example.com") -> JSON:
    """A VolumeAttachment of the volume to the node."""
    source = {"persistentVolumeName": volume}
    return {
        "apiVersion": "storage.k8s.io/v1",
        "kind": "VolumeAttachment",
        "metadata": {"name": f"{volume}-{on}"},
        "spec": {"attacher": driver, "nodeName": on, "source": source},
    }


def mounts(*claims: str) -> JSON:
    """Volumes that are claims."""
    return {
        "volumes": [
            {"name": f"v{index}", "persistentVolumeClaim": {"claimName": name}}
            for index, name in enumerate(claims)
        ]
    }
