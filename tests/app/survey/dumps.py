"""Small dumps, written as kubectl writes them."""

from __future__ import annotations

import json
from typing import Any

from unmoor.app.survey import Survey, assemble, documents
from unmoor.app.survey.inventory import READ, Inventory
from unmoor.app.survey.offerings import Prices
from unmoor.model import names
from unmoor.model.base import JSON
from unmoor.model.moment import Moment
from unmoor.policy import methods
from unmoor.policy.command import Proposal
from unmoor.policy.look import Look

BORN, NOW = "2026-03-02T08:00:00Z", "2026-03-02T10:00:00Z"
ROOM = {"cpu": "8", "memory": "30Gi", "pods": "50"}
SHAPE = {
    names.INSTANCE_TYPE: "m5.2xlarge",
    names.ZONE: "eu-west-1a",
    names.REGION: "eu-west-1",
    names.ARCH: "amd64",
    names.OS: "linux",
}
POOLED = SHAPE | {names.NODE_POOL: "main", names.CAPACITY_TYPE: "on-demand"}


def obj(kind: str, name: str, meta: JSON | None = None, **rest: Any) -> JSON:
    own = {"name": name, "uid": f"{kind}-{name}", "creationTimestamp": BORN}
    own |= {"namespace": "shop"} if READ[kind].is_namespaced else {}
    return {
        "apiVersion": READ[kind].api_version,
        "kind": kind,
        "metadata": own | (meta or {}),
        **rest,
    }


def true(*types: str) -> list[JSON]:
    return [{"type": one, "status": "True", "lastTransitionTime": BORN} for one in types]


def node(name: str, labels: JSON = SHAPE, annotations: JSON | None = None, **spec: Any) -> JSON:
    meta = {"labels": labels | {names.HOSTNAME: name}, "annotations": annotations}
    status = {"capacity": ROOM, "allocatable": ROOM, "conditions": true("Ready")}
    return obj("Node", name, meta, spec={"providerID": f"aws:///z/{name}", **spec}, status=status)


def pod(name: str, on: str, annotations: JSON | None = None, cpu: Any = "1", **spec: Any) -> JSON:
    container = {"name": "c", "image": "c", "resources": {"requests": {"cpu": cpu}}}
    status = {"phase": "Running", "startTime": BORN, "conditions": true("Ready")}
    spec = {"nodeName": on, "containers": [container], **spec}
    owner = {
        "apiVersion": "argoproj.io/v1alpha1",
        "kind": "Workflow",
        "name": name,
        "uid": name,
        "controller": True,
    }
    meta = {"annotations": annotations, "ownerReferences": [owner]}
    return obj("Pod", name, meta, spec=spec, status=status)


def pool(template: JSON | None = None, **disruption: Any) -> JSON:
    claim = {"nodeClassRef": {"kind": "EC2NodeClass", "name": "class"}, **(template or {})}
    return obj("NodePool", "main", spec={"template": {"spec": claim}, "disruption": disruption})


def claimed(name: str, *conditions: str, **spec: Any) -> list[JSON]:
    """A node of the pool and its NodeClaim; the last pod event is the newest time of the dump."""
    status = {
        "providerID": f"aws:///z/{name}",
        "nodeName": name,
        "lastPodEventTime": NOW,
        "conditions": true("Launched", "Registered", "Initialized", *conditions),
    }
    claim = obj("NodeClaim", f"claim-{name}", {"labels": POOLED}, spec=spec, status=status)
    return [node(name, POOLED | {names.INITIALIZED: "true", names.REGISTERED: "true"}), claim]


def listed(*items: Any) -> bytes:
    return json.dumps({"apiVersion": "v1", "items": items, "kind": "List"}, indent=4).encode()


def inventory(text: bytes) -> Inventory:
    found = Inventory(keeps_raw=True)
    documents.read(text, "dump", found)
    return found


def surveyed(*items: Any, prices: str = "") -> Survey:
    return assemble(inventory(listed(*items)), Prices(prices))


def proposed(survey: Survey, after_s: float = 0) -> Proposal:
    moment = Moment(survey.moment.plus(after_s), survey.moment.after(after_s))
    return methods.propose(Look(survey.store.freeze(), moment))


def going(survey: Survey, after_s: float = 0) -> str:
    """The first command, as in "drift/delete a b"; "" when there is none."""
    command = proposed(survey, after_s).command
    return " ".join([command.action, *(one.name for one in command.nodes)]) if command else ""
