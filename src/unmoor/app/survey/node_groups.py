"""A cluster without Karpenter's objects: a made-up Provisioner for each node group.

A group consolidates, and launches only what it has: its instance types, zones and capacity types,
with the labels that all its nodes share and the taints that any of them has.

Must not: adopt control-plane or serverless nodes.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence

from unmoor.app.survey import adoption
from unmoor.app.survey.inventory import AUTOSCALER_STATUS, Inventory, uid_for
from unmoor.model import kinds, names
from unmoor.model.base import ObjectMeta, annotated, with_meta
from unmoor.model.machine import TemplateRef
from unmoor.model.node import Node
from unmoor.model.provisioner import Consolidation, Provisioner, ProvisionerSpec
from unmoor.model.requirement import IN, NodeSelectorRequirement
from unmoor.model.taint import Taint
from unmoor.model.wording import counted, named
from unmoor.runtime.store import Store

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
_CLOUD_NAMES = (
    r"GROUP|eks-GROUP-[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}|aks-GROUP-[0-9]+-vmss|"
    r"eksctl-.*-nodegroup-GROUP-nodegroup-\w+"
)
_REQUIRED = (names.INSTANCE_TYPE, names.ZONE, names.CAPACITY_TYPE)
_NOT_INHERITED = {
    *_REQUIRED,
    *names.LABEL_ALIASES,
    *(names.PROVIDER_LABELS - names.WELL_KNOWN_LABELS),
    names.HOSTNAME,
    names.INITIALIZED,
    names.REGISTERED,
}
_TRANSIENT_TAINTS = (
    "node.kubernetes.io/",
    names.UNINITIALIZED,
    "DeletionCandidateOfClusterAutoscaler",
    *adoption.DISRUPTION_TAINTS,
)


def with_standard_labels(node: Node) -> Node:
    """Add the capacity type, and the stable names of deprecated labels, where they are missing."""
    labels = node.metadata.labels
    added = {new: labels[old] for old, new in names.LABEL_ALIASES.items() if old in labels}
    added[names.CAPACITY_TYPE] = names.capacity_type_in(labels)
    return with_meta(node, labels=added | labels)


def _grouped(nodes: Iterable[Node]) -> dict[str, list[Node]]:
    groups: dict[str, list[Node]] = {}
    for node in filter(_is_worker, nodes):
        said = next(filter(None, map(node.metadata.labels.get, GROUP_LABELS)), "")
        groups.setdefault(_slug(said) or UNGROUPED, []).append(node)
    return groups


def _slug(text: str) -> str:
    return re.sub(r"[^a-z0-9]+", "-", text.lower()).strip("-")


def minimum_sizes(found: Inventory) -> dict[str, str]:
    """Return the minimum size of each node's group, by node name, where the input has it.

    It is from cluster-autoscaler's status, as text or YAML. A group that is several in the cloud,
    one for each zone, has the sum of theirs.
    """
    called = re.findall(r"\b[Nn]ame: +(\S+)", found.autoscaler_status)
    sizes = re.findall(r"\bminSize[=:] ?([0-9]{1,9})", found.autoscaler_status)
    if len(called) != len(sizes) or not sizes:
        return {}
    minimums: dict[str, str] = {}
    for group, nodes in _grouped(found.sorted(kinds.NODES)).items():
        pairs = zip(called, sizes, strict=True)
        if its := [int(size) for name, size in pairs if _is_called(name, group, nodes)]:
            minimums |= {node.name: str(sum(its)) for node in nodes}
    return minimums


def _is_called(in_cloud: str, group: str, nodes: Sequence[Node]) -> bool:
    name = in_cloud.rpartition("/")[2]
    if name.endswith("-grp") and any(one.name.startswith(name[:-3]) for one in nodes):
        return True  # GKE shortens the name of the pool, but names nodes after the instance group
    forms = _CLOUD_NAMES.replace("GROUP", group)
    return name.startswith(f"{group}.") or re.fullmatch(forms, _slug(name)) is not None


def convert(found: Inventory, store: Store) -> str:
    """Adopt every worker node; return a note on what was assumed."""
    groups, minimums, unknown = _grouped(store.sorted(kinds.NODES)), minimum_sizes(found), []
    for name, nodes in groups.items():
        provisioner = _provisioner(name, nodes)
        saved = nodes[0].metadata.annotations.get(names.MIN_NODES)
        if least := minimums.get(nodes[0].name, saved):
            provisioner = annotated(provisioner, {names.MIN_NODES: least})
        else:
            unknown.append(name)
        adoption.put(store, provisioner)
        for node in nodes:
            up = dict.fromkeys((names.REGISTERED, names.INITIALIZED), names.TRUE)
            adoption.adopt_node(
                store, with_meta(node, labels=node.metadata.labels | up), provisioner
            )
    note = f"{counted(len(groups), 'node group')} inferred from labels, with consolidation on"
    if unknown:
        note += f"; no minimum size is known for {named(tuple(unknown))}"
        if not found.autoscaler_status:
            note += f" (add ConfigMap {AUTOSCALER_STATUS} with --from)"
    return note


def _is_worker(node: Node) -> bool:
    labels = node.metadata.labels
    is_machine = labels.items().isdisjoint(SERVERLESS_LABELS.items())
    return is_machine and labels.keys().isdisjoint(CONTROL_PLANE_LABELS)


def _provisioner(name: str, nodes: Sequence[Node]) -> Provisioner:
    every = [node.metadata.labels for node in nodes]
    shared = {
        key: value
        for key, value in every[0].items()
        if key not in _NOT_INHERITED and all(labels.get(key) == value for labels in every)
    }
    taints = {
        one.identity: Taint(key=one.key, value=one.value, effect=one.effect)
        for node in nodes
        for one in node.spec.taints
        if not one.key.startswith(_TRANSIENT_TAINTS)
    }
    values = {key: sorted({labels.get(key, "unknown") for labels in every}) for key in _REQUIRED}
    made = Provisioner(
        metadata=ObjectMeta(
            name=name,
            uid=uid_for("Provisioner", name),
            annotations={names.CONVERTED_FROM: names.FROM_NODE_GROUP},
        ),
        spec=ProvisionerSpec(
            taints=tuple(taints.values()),
            requirements=tuple(NodeSelectorRequirement(k, IN, tuple(v)) for k, v in values.items()),
            provider_ref=TemplateRef(name=name, kind=names.FROM_NODE_GROUP),
            consolidation=Consolidation(enabled=True),
        ),
    )
    return adoption.with_node_labels(made, shared)
