"""Pod fields and nodes taken from the conformance cases, as input for random states."""

from typing import Any

import msgspec

from tests.conformance.kube_scheduler.registry import CASES
from tests.support.conformance import decoding
from unmoor.engine.cluster_state import StateNode
from unmoor.engine.snapshot.builder import build_cluster_state
from unmoor.model import names

GENERATED_FIELDS = frozenset(
    (
        "affinity",
        "containers",
        "ephemeralContainers",
        "initContainers",
        "nodeName",
        "nodeSelector",
        "tolerations",
        "topologySpreadConstraints",
        "volumes",
    )
)
"""Pod spec fields that the random generator has its own values for."""


def _fields() -> dict[str, list[Any]]:
    """Return the values of every other pod spec field in the cases."""
    values_by_field: dict[str, list[Any]] = {}
    for name in sorted(CASES):
        case = CASES[name]()
        for body in (case.pod, *(obj for obj in case.cluster if obj["kind"] == "Pod")):
            for field in sorted(body["spec"].keys() - GENERATED_FIELDS):
                values = values_by_field.setdefault(field, [])
                if body["spec"][field] not in values:
                    values.append(body["spec"][field])
    return values_by_field


FIELDS = _fields()


def _collect_nodes() -> list[StateNode]:
    """Return the distinct nodes, with their pods, of cases that have only nodes and pods."""
    nodes: dict[str, StateNode] = {}
    for name in sorted(CASES):
        cluster = CASES[name]().cluster
        if all(body["kind"] in {"Node", "Pod"} for body in cluster):
            for node in build_cluster_state(decoding.build_view(cluster), ()).nodes:
                nodes.setdefault(repr(msgspec.structs.replace(node, name="")), node)
    return list(nodes.values())


NODES = _collect_nodes()


def rename_node(node: StateNode, name: str) -> StateNode:
    """Return the node and its pods under new names."""
    pods = tuple(
        msgspec.structs.replace(
            pod,
            metadata=msgspec.structs.replace(
                pod.metadata, name=f"{name}-{index}", uid=f"uid-{name}-{index}"
            ),
            spec=msgspec.structs.replace(pod.spec, node_name=name),
        )
        for index, pod in enumerate(node.pods)
    )
    labels = {**node.labels, names.HOSTNAME: name}
    return msgspec.structs.replace(node, name=name, labels=labels, pods=pods)
