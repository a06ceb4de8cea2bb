"""A dump, with a plan's what-ifs applied, on which nodes come and go and pods move."""

from __future__ import annotations

import json
import re
from collections import defaultdict
from collections.abc import Iterable
from contextlib import suppress
from typing import Any

from tests.plans.referee.objects import (
    CAPACITY_TYPE,
    HOSTNAME,
    JSON,
    POOL_LABELS,
    REQUIRED,
    TYPE,
    ZONE,
    Node,
    Pod,
    amounts,
    dig,
    key_of,
    selects,
)

_KINDS = {"node": "Node", "pod": "Pod", "pdb": "PodDisruptionBudget"}
_SPOT = {
    "eks.amazonaws.com/capacityType": "SPOT",
    "cloud.google.com/gke-spot": "true",
    "kubernetes.azure.com/scalesetpriority": "spot",
}


class Cluster:
    """``objects``: by kind and ``namespace/name``. ``deleted``: the nodes that --delete names."""

    def __init__(self, items: Iterable[JSON], types: Iterable[JSON], what_if: list[str]) -> None:
        self.types = {one["name"]: one for one in types}
        self.objects: dict[str, dict[str, JSON]] = defaultdict(dict)
        for one in items:
            self.objects[one["kind"]][key_of(one)] = one
        self.pools = self.objects["NodePool"] | self.objects["Provisioner"]
        self.deleted: set[str] = set()
        for edit in what_if:
            self._suppose(*edit.split(" ", 1))
        self.nodes = {name: self._node(name, raw) for name, raw in self.objects["Node"].items()}
        self._first = list(self.nodes.values())
        self._labelled: dict[tuple[str, str] | None, list[Pod]] = defaultdict(list)
        self.repelling: dict[str, tuple[JSON, list[Pod]]] = {}
        """Each distinct required anti-affinity term, and the pods that have it."""
        self.pods: dict[str, Pod] = {}
        for raw in self.objects["Pod"].values():
            if dig(raw, "status").get("phase") in {"Succeeded", "Failed"}:
                continue
            if not raw["spec"].get("nodeName"):
                self._add(Pod(raw), None)
            elif node := self.nodes.get(raw["spec"]["nodeName"]):
                self._add(Pod(raw), node)

    def _suppose(self, flag: str, text: str) -> None:
        kind, _, rest = text.partition("/")
        is_pool = kind.lower() in {"provisioner", "nodepool"}
        table = self.pools if is_pool else self.objects[_KINDS.get(kind.lower(), "")]
        if flag == "--delete" and kind.lower() == "node":
            self.deleted.add(rest)
        elif flag == "--delete":
            table.pop(rest, None)
        elif table and (edit := re.fullmatch(r"(.+?)\.((?:spec|metadata)\..+?)=(.*)", rest)):
            table[edit[1]] = _edited(table[edit[1]], edit[2], edit[3])

    def _node(self, name: str, raw: JSON) -> Node:
        labels, room = dig(raw, "metadata.labels"), amounts(dig(raw, "status.allocatable"))
        return Node(name, labels, list(dig(raw, "spec.taints")), room, self._price(labels), raw)

    def _price(self, labels: JSON) -> float | None:
        bought = labels.get(
            CAPACITY_TYPE, "spot" if _SPOT.items() & labels.items() else "on-demand"
        )
        sold = dig(self.types.get(labels.get(TYPE), {}), "offerings")
        prices = {(one["zone"], one["capacityType"]): one.get("price") for one in sold}
        return prices.get((labels.get(ZONE), bought))

    def _add(self, pod: Pod, node: Node | None) -> None:
        self.pods[pod.key] = pod
        self.bind(pod, node)
        for label in (None, *pod.labels.items()):
            self._labelled[label].append(pod)
        for term in terms_of(pod, "podAntiAffinity"):
            self.repelling.setdefault(repr(term), (term, []))[1].append(pod)

    def bind(self, pod: Pod, node: Node | None) -> None:
        if pod.node:
            del pod.node.pods[pod.key]
        pod.node = node
        if node:
            node.pods[pod.key] = pod

    def start(self, node: Node) -> None:
        """A node gets ready, and loses its startup taints."""
        machines = (*self.objects["Machine"].values(), *self.objects["NodeClaim"].values())
        its = (one for one in machines if dig(one, "status.nodeName") == node.name)
        passing = {taint["key"] for one in its for taint in dig(one, "spec.startupTaints")}
        passing |= {
            "node.kubernetes.io/not-ready",
            "node.kubernetes.io/unreachable",
            "node.cloudprovider.kubernetes.io/uninitialized",
        }
        node.taints = [one for one in node.taints if one["key"] not in passing]
        node.labels = node.labels | {"karpenter.sh/initialized": "true"}
        node.raw = node.raw | {"status": {"conditions": [{"type": "Ready", "status": "True"}]}}

    def means(self, term: JSON, pod: Pod) -> bool:
        """A term, as ``resolved`` returns it, is about this pod."""
        if pod.namespace not in term["namespaces"]:
            if (selector := term.get("namespaceSelector")) is None:
                return False
            labels = dig(self.objects["Namespace"].get(pod.namespace, {}), "metadata.labels")
            if not selects(selector, labels | {"kubernetes.io/metadata.name": pod.namespace}):
                return False
        return selects(term.get("labelSelector"), pod.labels)

    def meant(self, term: JSON) -> list[tuple[Pod, Node]]:
        """The pods that a term is about, where they are now."""
        return [(pod, pod.node) for pod in self.selected(term) if pod.node]

    def selected(self, term: JSON) -> list[Pod]:
        labels = (None, *dig(term, "labelSelector.matchLabels").items())
        fewest = min((self._labelled[label] for label in labels), key=len)
        return [pod for pod in fewest if self.means(term, pod)]

    def template(self, name: str) -> JSON | None:
        """Labels, taints and requirements of a Provisioner, a NodePool or a node group."""
        if (pool := self.pools.get(name)) is None:
            peers = (one for one in self._first if name in one.labels.values())
            if self.pools or (peer := next(peers, None)) is None:
                return None
            taints = [one for one in peer.taints if not one["key"].startswith("node.")]
            return {"labels": peer.labels, "taints": taints}
        spec: JSON = dig(pool, "spec.template.spec") | pool["spec"]
        labels = dig(pool, "spec.template.metadata.labels") | dig(spec, "labels")
        return spec | {"labels": labels | {POOL_LABELS[pool["kind"]]: name}}

    def node_for(self, new: JSON, type_name: str) -> Node:
        """The node that a replacement becomes as this type, with the pods of its DaemonSets."""
        kind, template = self.types[type_name], self.template(new["provisioner"]) or {}
        labels = {
            **{r["key"]: min(r["values"]) for r in new["requirements"] if r["operator"] == "In"},
            **template["labels"],
            **dig(kind, "labels"),
            "kubernetes.io/arch": kind.get("architecture", "amd64"),
            "kubernetes.io/os": kind.get("os", ["linux"])[0],
            TYPE: type_name,
            ZONE: new["zone"],
            CAPACITY_TYPE: new["capacityType"],
            HOSTNAME: new["name"],
            "topology.ebs.csi.aws.com/zone": new["zone"],
            "failure-domain.beta.kubernetes.io/zone": new["zone"],
            "beta.kubernetes.io/instance-type": type_name,
        }
        labels |= {f"beta.{key}": labels[key] for key in ("kubernetes.io/arch", "kubernetes.io/os")}
        room = amounts(kind["resources"]) - amounts(dig(kind, "overhead"))
        node = Node(new["name"], labels, list(dig(template, "taints")), room, self._price(labels))
        for owner in self.objects["DaemonSet"].values():
            meta = dig(owner, "spec.template.metadata") | {
                "name": f"{owner['metadata']['name']}-{node.name}",
                "namespace": owner["metadata"]["namespace"],
                "ownerReferences": [{"kind": "DaemonSet", "controller": True}],
            }
            pod = Pod({"metadata": meta, "spec": dig(owner, "spec.template.spec")})
            if pod.wants(node) and pod.tolerates(node.taints):
                node.pods[pod.key] = pod
        return node

    def launch(self, node: Node) -> None:
        self.nodes[node.name] = node
        for pod in list(node.pods.values()):
            self._add(pod, node)

    def remove(self, node: Node) -> None:
        for pod in self.nodes.pop(node.name).pods.values():
            pod.node = None


def resolved(pod: Pod, term: JSON) -> JSON:
    """An affinity term or spread constraint with its pod's namespace and label keys filled in."""
    own = [pod.namespace] if term.get("namespaceSelector") is None else []
    term = term | {"namespaces": term.get("namespaces") or own}
    more = [
        {"key": key, "operator": operator, "values": [pod.labels[key]]}
        for field, operator in (("matchLabelKeys", "In"), ("mismatchLabelKeys", "NotIn"))
        for key in dig(term, field)
        if key in pod.labels
    ]
    if (selector := term.get("labelSelector")) is not None:
        more += dig(selector, "matchExpressions")
        term["labelSelector"] = selector | {"matchExpressions": more}
    return term


def terms_of(pod: Pod, kind: str) -> list[JSON]:
    return [resolved(pod, term) for term in dig(pod.spec, f"affinity.{kind}.{REQUIRED}")]


def _edited(obj: JSON, path: str, text: str) -> JSON:
    is_text = path.split(".")[1] in {"labels", "annotations", "nodeSelector"}
    *steps, last = path.split(".", 2) if is_text else re.findall(r"[^.\[\]]+", path)
    value: Any = text
    if not is_text:
        with suppress(ValueError):
            value = json.loads(text)
    edited: JSON = json.loads(json.dumps(obj))
    at: Any = edited
    for step, following in zip(steps, [*steps[1:], last], strict=True):
        empty: Any = [] if following.isdigit() else {}
        at = at[int(step)] if isinstance(at, list) else at.setdefault(step, empty)
    if isinstance(at, list):
        at[int(last) : int(last) + 1] = [] if text == "null" else [value]
    elif text == "null":
        at.pop(last, None)
    else:
        at[last] = value
    return edited
