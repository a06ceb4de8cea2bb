"""Pods, nodes, quantities and selectors, read from raw JSON as the Kubernetes API defines them."""

import re
from collections import Counter
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from decimal import Decimal
from functools import cache, cached_property
from math import ceil
from typing import Any

type JSON = dict[str, Any]
HOSTNAME = "kubernetes.io/hostname"
ZONE = "topology.kubernetes.io/zone"
TYPE = "node.kubernetes.io/instance-type"
CAPACITY_TYPE = "karpenter.sh/capacity-type"
POOL_LABELS = {"Provisioner": "karpenter.sh/provisioner-name", "NodePool": "karpenter.sh/nodepool"}
REQUIRED = "requiredDuringSchedulingIgnoredDuringExecution"
_SUFFIXES = {
    suffix.strip(): Decimal(1000) ** power for power, suffix in enumerate("num kMGTPE", -3)
} | {f"{suffix}i": Decimal(1024) ** power for power, suffix in enumerate("KMGTPE", 1)}


def dig(obj: Any, path: str) -> Any:
    """The value at a dotted path; {} for one that is missing or null."""
    for step in path.split("."):
        if (obj := obj.get(step)) is None:
            return {}
    return obj


def get_key(obj: JSON) -> str:
    return f"{obj['metadata'].get('namespace', '')}/{obj['metadata']['name']}".lstrip("/")


def is_ready(obj: JSON) -> bool:
    return any((c["type"], c["status"]) == ("Ready", "True") for c in dig(obj, "status.conditions"))


@cache
def _thousandths(quantity: str) -> int:
    number = quantity.rstrip("numkKMGTPEi")
    return ceil(Decimal(number) * _SUFFIXES[quantity[len(number) :]] * 1000)


def parse_amounts(resources: JSON) -> Counter[str]:
    """In thousandths of each resource's unit."""
    return Counter({name: _thousandths(str(quantity)) for name, quantity in resources.items()})


def parse_seconds(duration: str) -> float:
    units = {"h": 3600, "m": 60, "s": 1, "ms": 0.001}
    return sum(float(n) * units[unit] for n, unit in re.findall(r"([\d.]+)(ms|[hms])", duration))


def satisfies(labels: Mapping[str, str], expressions: Iterable[JSON]) -> bool:
    return all(
        _matches_operator(labels.get(e["key"]), e["operator"], dig(e, "values"))
        for e in expressions
    )


def _matches_operator(value: str | None, operator: str, values: list[str]) -> bool:
    if operator in {"In", "NotIn"}:
        return (value in values) == (operator == "In")
    if operator in {"Exists", "DoesNotExist"}:
        return (value is not None) == (operator == "Exists")
    if value is None or not value.removeprefix("-").isdigit():
        return False
    above = int(value) - int(values[0])
    return {"Gt": above > 0, "Lt": above < 0, "Gte": above >= 0, "Lte": above <= 0}[operator]


def selects(selector: JSON | None, labels: Mapping[str, str]) -> bool:
    return (
        selector is not None
        and dig(selector, "matchLabels").items() <= labels.items()
        and satisfies(labels, dig(selector, "matchExpressions"))
    )


@dataclass(eq=False)
class Node:
    """``price`` in USD/h; ``raw`` is empty for a replacement."""

    name: str
    labels: dict[str, str]
    taints: list[JSON]
    allocatable: Counter[str]
    price: float | None
    raw: JSON = field(default_factory=dict)
    pods: dict[str, Pod] = field(default_factory=dict)

    @property
    def pool(self) -> str:
        return next((self.labels[key] for key in POOL_LABELS.values() if key in self.labels), "")

    @property
    def is_up(self) -> bool:
        is_deleting = dig(self.raw, "metadata.deletionTimestamp")
        return not self.raw or (is_ready(self.raw) and not is_deleting)

    def matches(self, node_selector: JSON) -> bool:
        return not node_selector or any(
            any(term.values())
            and satisfies(self.labels, dig(term, "matchExpressions"))
            and satisfies({"metadata.name": self.name}, dig(term, "matchFields"))
            for term in node_selector["nodeSelectorTerms"]
        )


class Pod:
    """A pod. ``node`` is None while it is unbound."""

    def __init__(self, raw: JSON) -> None:
        meta = raw["metadata"]
        self.raw, self.key, self.spec = raw, get_key(raw), raw["spec"]
        self.namespace, self.labels = meta["namespace"], dig(meta, "labels")
        self.annotations = dig(meta, "annotations")
        owners = (
            owner["kind"] for owner in dig(meta, "ownerReferences") if owner.get("controller")
        )
        self.owner = next(owners, "")
        is_static = "kubernetes.io/config.mirror" in self.annotations
        is_declared = self.annotations.get("cluster-autoscaler.kubernetes.io/daemonset-pod")
        moves = self.owner in {"ReplicaSet", "ReplicationController", "StatefulSet", "Job"}
        is_daemon = self.owner == "DaemonSet" or (is_declared == "true" and not moves)
        self.is_fixed = is_static or is_daemon or self.owner == "Node"
        self.is_terminating = bool(meta.get("deletionTimestamp"))
        self.node: Node | None = None

    @cached_property
    def requests(self) -> Counter[str]:
        """The peak over its init phase and its life, with its overhead and one pod slot."""
        running, peak = Counter[str](), Counter[str]()
        for container in dig(self.spec, "initContainers"):
            peak |= running + _get_requests(container)
            if container.get("restartPolicy") == "Always":
                running += _get_requests(container)
        peak |= sum(map(_get_requests, self.spec["containers"]), running)
        limits, own = (
            parse_amounts(dig(self.spec, f"resources.{k}")) for k in ("limits", "requests")
        )
        return Counter({**limits, **peak, **own}) + parse_amounts(
            {**dig(self.spec, "overhead"), "pods": 1}
        )

    @cached_property
    def ports(self) -> list[tuple[int, str, str]]:
        """Port, protocol and address ("" for all) of each host port."""
        sidecars = (
            container
            for container in dig(self.spec, "initContainers")
            if container.get("restartPolicy")
        )
        number = "containerPort" if self.spec.get("hostNetwork") else "hostPort"
        return [
            (
                port[number],
                port.get("protocol", "TCP"),
                re.sub(r"^[0.]+$", "", port.get("hostIP", "")),
            )
            for container in (*self.spec["containers"], *sidecars)
            for port in dig(container, "ports")
            if port.get(number)
        ]

    def matches_node(self, node: Node) -> bool:
        """Return whether its nodeSelector and required node affinity match the node."""
        is_selected = dig(self.spec, "nodeSelector").items() <= node.labels.items()
        return is_selected and node.matches(dig(self.spec, f"affinity.nodeAffinity.{REQUIRED}"))

    def tolerates(self, taints: list[JSON]) -> bool:
        return all(
            any(_tolerates(toleration, taint) for toleration in dig(self.spec, "tolerations"))
            for taint in taints
            if taint["effect"] != "PreferNoSchedule"
        )


def _get_requests(container: JSON) -> Counter[str]:
    return parse_amounts(dig(container, "resources.limits") | dig(container, "resources.requests"))


def _tolerates(toleration: JSON, taint: JSON) -> bool:
    if any(
        toleration.get(field_name) not in {None, "", taint[field_name]}
        for field_name in ("key", "effect")
    ):
        return False
    is_equal: bool = toleration.get("value", "") == taint.get("value", "")
    return is_equal or toleration.get("operator") == "Exists"
