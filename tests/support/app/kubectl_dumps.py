"""Builders for small dumps in kubectl's format."""

import json
from typing import Any

from tests.support.builders import node_manifest, pod_manifest
from unmoor.model import names
from unmoor.model.core.meta import JSON
from unmoor.model.moment import Moment
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.methods import registry as methods_registry
from unmoor.policy.types import Proposal
from unmoor.snapshot.instance_types import PriceSource
from unmoor.snapshot.loader import assemble
from unmoor.snapshot.sources import documents
from unmoor.snapshot.types import INPUT_KINDS, ClusterSnapshot, Inventory

CREATED_AT, NOW = "2026-03-02T08:00:00Z", "2026-03-02T10:00:00Z"
CAPACITY = {"cpu": "8", "memory": "30Gi", "pods": "50"}
NODE_LABELS = {
    names.INSTANCE_TYPE: "m5.2xlarge",
    names.ZONE: "eu-west-1a",
    names.REGION: "eu-west-1",
    names.ARCH: "amd64",
    names.OS: "linux",
}
POOL_LABELS = NODE_LABELS | {names.NODE_POOL: "main", names.CAPACITY_TYPE: "on-demand"}


def obj(kind: str, name: str, meta: JSON | None = None, **fields: Any) -> JSON:
    base_meta = {"name": name, "uid": f"{kind}-{name}", "creationTimestamp": CREATED_AT}
    base_meta |= {"namespace": "shop"} if INPUT_KINDS[kind].is_namespaced else {}
    return {
        "apiVersion": INPUT_KINDS[kind].api_version,
        "kind": kind,
        "metadata": base_meta | (meta or {}),
        **fields,
    }


def true_conditions(*types: str) -> list[JSON]:
    return [
        {"type": condition_type, "status": "True", "lastTransitionTime": CREATED_AT}
        for condition_type in types
    ]


def node(
    name: str, labels: JSON = NODE_LABELS, annotations: JSON | None = None, **spec: Any
) -> JSON:
    meta = {"uid": f"Node-{name}", "creationTimestamp": CREATED_AT}
    meta |= {"labels": labels | {names.HOSTNAME: name}, "annotations": annotations}
    spec.setdefault("providerID", f"aws:///z/{name}")
    return node_manifest(name, meta, capacity=CAPACITY, conditions=true_conditions("Ready"), **spec)


def pod(
    name: str, node_name: str, annotations: JSON | None = None, cpu: Any = "1", **spec: Any
) -> JSON:
    container = {"name": "c", "image": "c", "resources": {"requests": {"cpu": cpu}}}
    status = {"phase": "Running", "startTime": CREATED_AT, "conditions": true_conditions("Ready")}
    spec = {"nodeName": node_name, "containers": [container], **spec}
    owner = {
        "apiVersion": "argoproj.io/v1alpha1",
        "kind": "Workflow",
        "name": name,
        "uid": name,
        "controller": True,
    }
    meta = {"uid": f"Pod-{name}", "creationTimestamp": CREATED_AT, "namespace": "shop"}
    meta |= {"annotations": annotations, "ownerReferences": [owner]}
    return pod_manifest(name, meta, status=status, **spec)


def pool(template: JSON | None = None, **disruption: Any) -> JSON:
    claim = {"nodeClassRef": {"kind": "EC2NodeClass", "name": "class"}, **(template or {})}
    return obj("NodePool", "main", spec={"template": {"spec": claim}, "disruption": disruption})


def node_with_claim(name: str, *conditions: str, **spec: Any) -> list[JSON]:
    """Return a pool's Node and NodeClaim; the last pod event is the dump's newest timestamp."""
    status = {
        "providerID": f"aws:///z/{name}",
        "nodeName": name,
        "lastPodEventTime": NOW,
        "conditions": true_conditions("Launched", "Registered", "Initialized", *conditions),
    }
    claim = obj("NodeClaim", f"claim-{name}", {"labels": POOL_LABELS}, spec=spec, status=status)
    return [node(name, POOL_LABELS | {names.INITIALIZED: "true", names.REGISTERED: "true"}), claim]


def encode_list(*items: Any) -> bytes:
    return json.dumps({"apiVersion": "v1", "items": items, "kind": "List"}, indent=4).encode()


def read_inventory(text: bytes) -> Inventory:
    objects = Inventory(keeps_raw=True)
    documents.read_documents(text, "dump", objects)
    return objects


def load_snapshot(*items: Any, prices: str = "", mode: str = "") -> ClusterSnapshot:
    return assemble(read_inventory(encode_list(*items)), PriceSource(prices), mode=mode)


def propose(snapshot: ClusterSnapshot, after_s: float = 0) -> Proposal:
    moment = Moment(snapshot.moment.plus(after_s), snapshot.moment.after(after_s))
    return methods_registry.propose(DisruptionContext(snapshot.store.freeze(), moment))


def first_command(snapshot: ClusterSnapshot, after_s: float = 0) -> str:
    """The first command, as in "drift/delete a b"; "" when there is none."""
    command = propose(snapshot, after_s).command
    return (
        " ".join([command.action, *(candidate.name for candidate in command.nodes)])
        if command
        else ""
    )
