"""A mutable cluster built from a dump, with a plan's what-if edits applied."""

import json
import re
from collections import defaultdict
from collections.abc import Iterable
from contextlib import suppress
from datetime import datetime
from typing import Any

from tests.support.analysis.plan_validator.objects import (
    CAPACITY_TYPE,
    HOSTNAME,
    JSON,
    POOL_LABELS,
    REQUIRED,
    TYPE,
    ZONE,
    Node,
    Pod,
    dig,
    get_key,
    parse_amounts,
    parse_seconds,
    selects,
)

_KINDS = {"node": "Node", "pod": "Pod", "pdb": "PodDisruptionBudget"}
_SPOT = {
    "eks.amazonaws.com/capacityType": "SPOT",
    "cloud.google.com/gke-spot": "true",
    "kubernetes.azure.com/scalesetpriority": "spot",
}


class DumpedCluster:
    """``objects``: by kind and ``namespace/name``. ``deleted``: the nodes that --delete names."""

    def __init__(self, items: Iterable[JSON], types: Iterable[JSON], what_if: list[str]) -> None:
        self.types = {obj["name"]: obj for obj in types}
        self.objects: dict[str, dict[str, JSON]] = defaultdict(dict)
        for obj in items:
            self.objects[obj["kind"]][get_key(obj)] = obj
        self.pools = self.objects["NodePool"] | self.objects["Provisioner"]
        self.deleted: set[str] = set()
        for edit in what_if:
            self._apply_what_if(*edit.split(" ", 1))
        self.nodes = {name: self._node(name, raw) for name, raw in self.objects["Node"].items()}
        self._initial_nodes = list(self.nodes.values())
        self._labelled: dict[tuple[str, str] | None, list[Pod]] = defaultdict(list)
        self.anti_affinity_terms: dict[str, tuple[JSON, list[Pod]]] = {}
        """Each distinct required anti-affinity term, and the pods that have it."""
        self.pods: dict[str, Pod] = {}
        for raw in self.objects["Pod"].values():
            if dig(raw, "status").get("phase") in {"Succeeded", "Failed"}:
                continue
            if not raw["spec"].get("nodeName"):
                self._add(Pod(raw), None)
            elif node := self.nodes.get(raw["spec"]["nodeName"]):
                self._add(Pod(raw), node)

    def _apply_what_if(self, flag: str, text: str) -> None:
        kind, _, name = text.partition("/")
        is_pool = kind.lower() in {"provisioner", "nodepool"}
        table = self.pools if is_pool else self.objects[_KINDS.get(kind.lower(), "")]
        if flag == "--delete" and kind.lower() == "node":
            self.deleted.add(name)
        elif flag == "--delete":
            table.pop(name, None)
        elif table and (edit := re.fullmatch(r"(.+?)\.((?:spec|metadata)\..+?)=(.*)", name)):
            table[edit[1]] = _set_field(table[edit[1]], edit[2], edit[3])

    def _node(self, name: str, raw: JSON) -> Node:
        labels, allocatable = (
            dig(raw, "metadata.labels"),
            parse_amounts(dig(raw, "status.allocatable")),
        )
        return Node(
            name, labels, list(dig(raw, "spec.taints")), allocatable, self._price(labels), raw
        )

    def _price(self, labels: JSON) -> float | None:
        capacity_type = labels.get(
            CAPACITY_TYPE, "spot" if _SPOT.items() & labels.items() else "on-demand"
        )
        if capacity_type == "reserved":
            return 0.0  # The reservation is billed whether or not a node runs in it.
        offerings = dig(self.types.get(labels.get(TYPE), {}), "offerings")
        prices = {
            (offering["zone"], offering["capacityType"]): offering.get("price")
            for offering in offerings
        }
        return prices.get((labels.get(ZONE), capacity_type))

    def _add(self, pod: Pod, node: Node | None) -> None:
        self.pods[pod.key] = pod
        self.bind(pod, node)
        for label in (None, *pod.labels.items()):
            self._labelled[label].append(pod)
        for term in get_required_terms(pod, "podAntiAffinity"):
            self.anti_affinity_terms.setdefault(repr(term), (term, []))[1].append(pod)

    def bind(self, pod: Pod, node: Node | None) -> None:
        if pod.node:
            del pod.node.pods[pod.key]
        pod.node = node
        if node:
            node.pods[pod.key] = pod

    def is_being_removed(self, node: Node) -> bool:
        """Return whether the dump shows a deletion of the node, or a command that removes it."""
        claims = (*self.objects["Machine"].values(), *self.objects["NodeClaim"].values())
        own = (claim for claim in claims if dig(claim, "status.nodeName") == node.name)
        running = (
            ref["name"]
            for command in self.objects["Disruption"].values()
            if not dig(command, "status.finishedAt")
            for ref in dig(command, "spec.nodes")
        )
        return (
            any(dig(obj, "metadata.deletionTimestamp") for obj in (node.raw, *own))
            or any(taint["key"] == "karpenter.sh/disrupted" for taint in node.taints)
            or node.name in running
        )

    def has_expired(self, node: Node, now: datetime) -> bool:
        """Return whether the node has reached ``expireAfter``, at which Karpenter deletes it."""
        template = dig(self.pools.get(node.pool, {}), "spec.template.spec")
        for claim in self.objects["NodeClaim"].values():
            if dig(claim, "status.providerID") == dig(node.raw, "spec").get("providerID"):
                ttl = claim["spec"].get("expireAfter") or template.get("expireAfter", "720h")
                age = now - datetime.fromisoformat(claim["metadata"]["creationTimestamp"])
                return ttl != "Never" and age.total_seconds() >= parse_seconds(ttl)
        return False

    def start(self, node: Node) -> None:
        """Make a node ready and remove its startup taints."""
        node_claims = (*self.objects["Machine"].values(), *self.objects["NodeClaim"].values())
        node_node_claims = (obj for obj in node_claims if dig(obj, "status.nodeName") == node.name)
        transient = {
            taint["key"] for obj in node_node_claims for taint in dig(obj, "spec.startupTaints")
        }
        transient |= {
            "node.kubernetes.io/not-ready",
            "node.kubernetes.io/unreachable",
            "node.cloudprovider.kubernetes.io/uninitialized",
        }
        node.taints = [taint for taint in node.taints if taint["key"] not in transient]
        node.labels = node.labels | {"karpenter.sh/initialized": "true"}
        node.raw = node.raw | {"status": {"conditions": [{"type": "Ready", "status": "True"}]}}

    def term_matches(self, term: JSON, pod: Pod) -> bool:
        """Return whether a resolved term selects this pod."""
        if pod.namespace not in term["namespaces"]:
            if (selector := term.get("namespaceSelector")) is None:
                return False
            labels = dig(self.objects["Namespace"].get(pod.namespace, {}), "metadata.labels")
            if not selects(selector, labels | {"kubernetes.io/metadata.name": pod.namespace}):
                return False
        return selects(term.get("labelSelector"), pod.labels)

    def find_bound_matches(self, term: JSON) -> list[tuple[Pod, Node]]:
        """Return the bound pods that a term selects, with their nodes."""
        return [(pod, pod.node) for pod in self.find_matches(term) if pod.node]

    def find_matches(self, term: JSON) -> list[Pod]:
        labels = (None, *dig(term, "labelSelector.matchLabels").items())
        fewest = min((self._labelled[label] for label in labels), key=len)
        return [pod for pod in fewest if self.term_matches(term, pod)]

    def template(self, name: str) -> JSON | None:
        """Labels, taints and requirements of a Provisioner, a NodePool or a node group."""
        if (pool := self.pools.get(name)) is None:
            peers = (node for node in self._initial_nodes if name in node.labels.values())
            if self.pools or (peer := next(peers, None)) is None:
                return None
            taints = [taint for taint in peer.taints if not taint["key"].startswith("node.")]
            return {"labels": peer.labels, "taints": taints}
        spec: JSON = dig(pool, "spec.template.spec") | pool["spec"]
        labels = dig(pool, "spec.template.metadata.labels") | dig(spec, "labels")
        return spec | {"labels": labels | {POOL_LABELS[pool["kind"]]: name}}

    def build_node(self, new: JSON, type_name: str) -> Node:
        """Return a replacement's node for this instance type, with its DaemonSet pods."""
        instance_type, template = self.types[type_name], self.template(new["provisioner"]) or {}
        labels = {
            **{r["key"]: min(r["values"]) for r in new["requirements"] if r["operator"] == "In"},
            **template["labels"],
            **dig(instance_type, "labels"),
            "kubernetes.io/arch": instance_type.get("architecture", "amd64"),
            "kubernetes.io/os": instance_type.get("os", ["linux"])[0],
            TYPE: type_name,
            ZONE: new["zone"],
            CAPACITY_TYPE: new["capacityType"],
            HOSTNAME: new["name"],
            "topology.ebs.csi.aws.com/zone": new["zone"],
            "failure-domain.beta.kubernetes.io/zone": new["zone"],
            "beta.kubernetes.io/instance-type": type_name,
        }
        labels |= {f"beta.{key}": labels[key] for key in ("kubernetes.io/arch", "kubernetes.io/os")}
        allocatable = parse_amounts(instance_type["resources"]) - parse_amounts(
            dig(instance_type, "overhead")
        )
        node = Node(
            new["name"], labels, list(dig(template, "taints")), allocatable, self._price(labels)
        )
        for owner in self.objects["DaemonSet"].values():
            meta = dig(owner, "spec.template.metadata") | {
                "name": f"{owner['metadata']['name']}-{node.name}",
                "namespace": owner["metadata"]["namespace"],
                "ownerReferences": [{"kind": "DaemonSet", "controller": True}],
            }
            pod = Pod({"metadata": meta, "spec": dig(owner, "spec.template.spec")})
            if pod.matches_node(node) and pod.tolerates(node.taints):
                node.pods[pod.key] = pod
        return node

    def launch(self, node: Node) -> None:
        self.nodes[node.name] = node
        for pod in list(node.pods.values()):
            self._add(pod, node)

    def remove(self, node: Node) -> None:
        for pod in self.nodes.pop(node.name).pods.values():
            pod.node = None


def resolve_term(pod: Pod, term: JSON) -> JSON:
    """An affinity term or spread constraint with its pod's namespace and label keys filled in."""
    own = [pod.namespace] if term.get("namespaceSelector") is None else []
    term = term | {"namespaces": term.get("namespaces") or own}
    expressions = [
        {"key": key, "operator": operator, "values": [pod.labels[key]]}
        for field, operator in (("matchLabelKeys", "In"), ("mismatchLabelKeys", "NotIn"))
        for key in dig(term, field)
        if key in pod.labels
    ]
    if (selector := term.get("labelSelector")) is not None:
        expressions += dig(selector, "matchExpressions")
        term["labelSelector"] = selector | {"matchExpressions": expressions}
    return term


def get_required_terms(pod: Pod, kind: str) -> list[JSON]:
    return [resolve_term(pod, term) for term in dig(pod.spec, f"affinity.{kind}.{REQUIRED}")]


def _set_field(obj: JSON, path: str, text: str) -> JSON:
    is_text = path.split(".")[1] in {"labels", "annotations", "nodeSelector"}
    *steps, last = path.split(".", 2) if is_text else re.findall(r"[^.\[\]]+", path)
    value: Any = text
    if not is_text:
        with suppress(ValueError):
            value = json.loads(text)
    edited: JSON = json.loads(json.dumps(obj))
    target: Any = edited
    for step, following in zip(steps, [*steps[1:], last], strict=True):
        empty: Any = [] if following.isdigit() else {}
        target = target[int(step)] if isinstance(target, list) else target.setdefault(step, empty)
    if isinstance(target, list):
        target[int(last) : int(last) + 1] = [] if text == "null" else [value]
    elif text == "null":
        target.pop(last, None)
    else:
        target[last] = value
    return edited
