"""Generates a pool for each node group of a cluster without Karpenter objects.

Each group has consolidation enabled and launches only its current instance types, zones and
capacity types, with the labels that all of its nodes share and the taints that any has.
Control-plane and serverless nodes are never adopted.
"""

import re
from collections.abc import Iterable, Sequence

from msgspec.structs import replace

from unmoor.model import kinds, names
from unmoor.model.core.meta import ObjectMeta, with_meta
from unmoor.model.core.node import Node
from unmoor.model.core.taint import Taint
from unmoor.model.core.workload import TemplateMeta
from unmoor.model.formatting import format_names, pluralize
from unmoor.model.karpenter.api import KarpenterApi, Origin
from unmoor.model.karpenter.node_claim import (
    NEVER,
    NodeClaimRequirement,
    NodeClaimSpec,
    NodeClassRef,
)
from unmoor.model.karpenter.node_pool import (
    NodeClaimTemplate,
    NodePool,
    NodePoolDisruption,
    NodePoolSpec,
)
from unmoor.model.requirement import IN, parse_int
from unmoor.runtime.cache.store import Store
from unmoor.snapshot.conversion import adoption
from unmoor.snapshot.types import AUTOSCALER_STATUS, Inventory, make_uid

GROUP_LABELS = (
    names.NODE_POOL,
    names.PROVISIONER_NAME,
    "eks.amazonaws.com/nodegroup",
    "alpha.eksctl.io/nodegroup-name",
    "cloud.google.com/gke-nodepool",
    "kubernetes.azure.com/agentpool",
    "agentpool",
    "kops.k8s.io/instancegroup",
    "doks.digitalocean.com/node-pool",
    "hcloud/node-group",
    names.INSTANCE_TYPE,
)
"""The first of these that a node has names its group."""
UNGROUPED = "ungrouped"
SERVERLESS_LABELS = {names.COMPUTE_TYPE: "fargate", "type": "virtual-kubelet"}
CONTROL_PLANE_LABELS = ("node-role.kubernetes.io/control-plane", "node-role.kubernetes.io/master")
_CLOUD_GROUP_PATTERNS = (
    r"GROUP|eks-GROUP-[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}|aks-GROUP-[0-9]+-vmss|"
    r"eksctl-.*-nodegroup-GROUP-nodegroup-\w+"
)
_REQUIREMENT_KEYS = (names.INSTANCE_TYPE, names.ZONE, names.CAPACITY_TYPE)
_NOT_INHERITED = {
    *_REQUIREMENT_KEYS,
    *names.LABEL_ALIASES,
    *(names.PROVIDER_LABELS - names.WELL_KNOWN_LABELS),
    names.HOSTNAME,
    names.PROVISIONER_NAME,
    names.INITIALIZED,
    names.REGISTERED,
}
_TRANSIENT_TAINTS = (
    "node.kubernetes.io/",
    names.UNINITIALIZED,
    names.LESS_PREFERRED,
    names.SOFT_TAINT,
    "DeletionCandidateOfClusterAutoscaler",
    *adoption.DISRUPTION_TAINTS,
)


def with_standard_labels(node: Node) -> Node:
    """Add the capacity type, and the stable names of deprecated labels, where they are missing."""
    labels = node.metadata.labels
    added = {new: labels[old] for old, new in names.LABEL_ALIASES.items() if old in labels}
    added[names.CAPACITY_TYPE] = names.get_capacity_type(labels)
    return with_meta(node, labels=added | labels)


def _group_nodes(nodes: Iterable[Node]) -> dict[str, list[Node]]:
    groups: dict[str, list[Node]] = {}
    for node in filter(_is_worker, nodes):
        label = next(filter(None, map(node.metadata.labels.get, GROUP_LABELS)), "")
        groups.setdefault(_slug(label) or UNGROUPED, []).append(node)
    return groups


def _slug(text: str) -> str:
    return re.sub(r"[^a-z0-9]+", "-", text.lower()).strip("-")


def minimum_sizes(inventory: Inventory) -> dict[str, str]:
    """Return the minimum size of each node's group, by node name, if the input has it.

    The source is cluster-autoscaler's status, as text or YAML. If a group is split per zone in the
    cloud, the minimums are summed.
    """
    cloud_names = re.findall(r"\b[Nn]ame: +(\S+)", inventory.autoscaler_status)
    sizes = re.findall(r"\bminSize[=:] ?([0-9]{1,9})", inventory.autoscaler_status)
    if len(cloud_names) != len(sizes) or not sizes:
        return {}
    minimums: dict[str, str] = {}
    for group, nodes in _group_nodes(inventory.sorted(kinds.NODES)).items():
        pairs = zip(cloud_names, sizes, strict=True)
        if matched := [
            int(size) for name, size in pairs if _matches_cloud_group(name, group, nodes)
        ]:
            minimums |= {node.name: str(sum(matched)) for node in nodes}
    return minimums


def _matches_cloud_group(cloud_name: str, group: str, nodes: Sequence[Node]) -> bool:
    name = cloud_name.rpartition("/")[2]
    if name.endswith("-grp") and any(node.name.startswith(name[:-3]) for node in nodes):
        return True  # GKE truncates the pool name, but names nodes after the instance group
    pattern = _CLOUD_GROUP_PATTERNS.replace("GROUP", group)
    return name.startswith(f"{group}.") or re.fullmatch(pattern, _slug(name)) is not None


def convert(inventory: Inventory, store: Store) -> str:
    """Adopt every worker node; return a note on what was assumed."""
    groups = _group_nodes(store.sorted(kinds.NODES))
    minimums = minimum_sizes(inventory)
    unknown = []
    for name, nodes in groups.items():
        node_pool = _build_node_pool(name, nodes)
        saved = nodes[0].metadata.annotations.get(names.MIN_NODES)
        if minimum := minimums.get(nodes[0].name, saved):
            node_pool = replace(node_pool, min_nodes=parse_int(minimum))
        else:
            unknown.append(name)
        adoption.overwrite(store, node_pool)
        for node in nodes:
            ready = dict.fromkeys((names.REGISTERED, names.INITIALIZED), names.TRUE)
            adoption.adopt_node(
                store, with_meta(node, labels=node.metadata.labels | ready), node_pool
            )
    note = f"{pluralize(len(groups), 'node group')} inferred from labels, with consolidation on"
    if unknown:
        note += f"; no minimum size is known for {format_names(tuple(unknown))}"
        if not inventory.autoscaler_status:
            note += f" (add ConfigMap {AUTOSCALER_STATUS} with --from)"
    return note


def _is_worker(node: Node) -> bool:
    labels = node.metadata.labels
    is_node_claim = labels.items().isdisjoint(SERVERLESS_LABELS.items())
    return is_node_claim and labels.keys().isdisjoint(CONTROL_PLANE_LABELS)


def _build_node_pool(name: str, nodes: Sequence[Node]) -> NodePool:
    label_sets = [node.metadata.labels for node in nodes]
    shared = {
        key: value
        for key, value in label_sets[0].items()
        if key not in _NOT_INHERITED and all(labels.get(key) == value for labels in label_sets)
    }
    taints = {
        taint.identity: Taint(key=taint.key, value=taint.value, effect=taint.effect)
        for node in nodes
        for taint in node.spec.taints
        if not taint.key.startswith(_TRANSIENT_TAINTS)
    }
    values = {
        key: sorted({labels.get(key, "unknown") for labels in label_sets})
        for key in _REQUIREMENT_KEYS
    }
    spec = NodeClaimSpec(
        taints=tuple(taints.values()),
        requirements=tuple(NodeClaimRequirement(k, IN, tuple(v)) for k, v in values.items()),
        node_class_ref=NodeClassRef(name=name, kind=Origin.NODE_GROUP.value),
        expire_after=NEVER,
    )
    template = NodeClaimTemplate(TemplateMeta(labels=shared), spec)
    return NodePool(
        metadata=ObjectMeta(name=name, uid=make_uid("Provisioner", name)),
        spec=NodePoolSpec(template, NodePoolDisruption(budgets=())),
        api=KarpenterApi.V1ALPHA5,
        origin=Origin.NODE_GROUP,
    )
