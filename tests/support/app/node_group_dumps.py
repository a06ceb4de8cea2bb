"""Builders for small dumps of one node group, without the pods' owners."""

import json
from pathlib import Path
from typing import Any

from tests.support.builders import node_manifest, pod_manifest
from unmoor.model import names
from unmoor.model.core.meta import JSON
from unmoor.snapshot.loader import SnapshotOptions, from_files
from unmoor.snapshot.types import ClusterSnapshot

CREATED_AT = "2025-03-01T08:00:00Z"
READY = [{"type": "Ready", "status": "True", "lastTransitionTime": "2025-03-02T08:00:00Z"}]
NODE_READY = [READY[0] | {"lastTransitionTime": "2025-03-02T07:50:00Z"}]
"""Earlier than the pods, which set the dump's time, so that the zone has not just recovered."""
CORES = {"m5.large": 2, "m5.4xlarge": 16}


def make_object(kind: str, name: str, spec: JSON, status: JSON, **meta: Any) -> JSON:
    meta = {"name": name, "uid": f"{kind}-{name}", "creationTimestamp": CREATED_AT, **meta}
    return {"kind": kind, "metadata": meta, "spec": spec, "status": status}


def node(name: str, kind: str = "m5.large", **meta: Any) -> JSON:
    labels = {
        "eks.amazonaws.com/nodegroup": "workers",
        names.INSTANCE_TYPE: kind,
        names.ZONE: "us-east-1a",
        names.HOSTNAME: name,
    }
    capacity = {"cpu": str(CORES[kind]), "memory": "7Gi", "pods": "29"}
    meta = {"uid": f"Node-{name}", "creationTimestamp": CREATED_AT, "labels": labels, **meta}
    spec = {"providerID": f"aws:///us-east-1a/i-{name}"}
    return node_manifest(name, meta, capacity=capacity, conditions=NODE_READY, **spec)


def protected_node(name: str, kind: str = "m5.large") -> JSON:
    return node(name, kind, annotations={names.SCALE_DOWN_DISABLED: "true"})


def pod(
    name: str, node_name: str, cpu: str = "300m", owner: str = "ReplicaSet", **spec: Any
) -> JSON:
    """``web-0`` belongs to ``web``."""
    app = name.partition("-")[0]
    owners = [{"apiVersion": "apps/v1", "kind": owner, "name": app, "uid": app, "controller": True}]
    containers = [{"name": "c", "image": "c", "resources": {"requests": {"cpu": cpu}}}]
    meta = {"uid": f"Pod-{name}", "creationTimestamp": CREATED_AT, "namespace": "default"}
    meta |= {"labels": {"app": app}, "ownerReferences": owners if owner else []}
    spec = {"nodeName": node_name, "containers": containers, **spec}
    return pod_manifest(name, meta, status={"phase": "Running", "conditions": READY}, **spec)


def pod_affinity(app: str, key: str = names.HOSTNAME) -> JSON:
    """A required affinity to the pods of ``app``."""
    term = {"topologyKey": key, "labelSelector": {"matchLabels": {"app": app}}}
    return {"podAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}}


def pdb(app: str, allowed: int) -> JSON:
    spec = {"maxUnavailable": allowed, "selector": {"matchLabels": {"app": app}}}
    status = {"disruptionsAllowed": allowed}
    return make_object("PodDisruptionBudget", app, spec, status, namespace="default")


def write_dump(directory: Path, *objects: JSON) -> Path:
    file = directory / "dump.json"
    file.write_text(json.dumps({"kind": "List", "items": objects}))
    return file


def load_snapshot(directory: Path, *objects: JSON) -> ClusterSnapshot:
    return from_files([write_dump(directory, *objects)], SnapshotOptions(keeps_raw=True))
