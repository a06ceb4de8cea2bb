"""Finds the volumes whose data is on a node's own disks, and the pods that need them.

A volume is local if every term of its node affinity names single nodes: by hostname, by name, or by
a label that a CSI driver gives each node. The claim of a generic ephemeral volume is deleted with
its pod, so it holds no lasting data and does not count.
"""

from collections.abc import Iterator
from typing import NamedTuple

from unmoor.engine.pods.volumes import get_claim_names
from unmoor.model import names
from unmoor.model.core.label_selector import SelectorError
from unmoor.model.core.node import Node
from unmoor.model.core.node_selector import FIELD_NAME, NodeSelectorTerm
from unmoor.model.core.pod import Pod
from unmoor.model.core.storage import PersistentVolume, PersistentVolumeClaim
from unmoor.model.core.workload import StatefulSet
from unmoor.model.kinds import NODES, PODS, STATEFUL_SETS
from unmoor.model.requirement import IN, NodeSelectorRequirement
from unmoor.model.state.snapshot import View

_HOST_KEYS = frozenset({names.HOSTNAME, FIELD_NAME})


class LocalVolume(NamedTuple):
    """A local volume of one node.

    ``pods`` use it there, or wait to be scheduled there. ``stateful_set`` creates such a pod
    soon, or when it is scaled up again. ``is_pinned`` means that Karpenter finds no other place for
    them: it ignores nothing but the hostname, and that only for ``local`` and ``hostPath`` volumes.
    """

    claim: PersistentVolumeClaim
    volume: PersistentVolume
    pods: tuple[Pod, ...]
    stateful_set: StatefulSet | None
    is_pinned: bool

    @property
    def is_in_use(self) -> bool:
        return bool(self.pods or self.stateful_set)

    @property
    def is_scaled_down(self) -> bool:
        """Whether the claim belongs to a replica that its StatefulSet does not want at present."""
        if self.stateful_set is None:
            return False
        spec, ordinal = self.stateful_set.spec, int(self.claim.name.rpartition("-")[2])
        return not 0 <= ordinal - spec.ordinals.start < spec.desired

    @property
    def claim_name(self) -> str:
        return "/".join(self.claim.key)

    def is_reachable_from(self, node: Node) -> bool:
        return any(_matches(term, node) for term in self.volume.node_terms)

    def list_other_nodes(self, view: View, node: Node) -> list[Node]:
        """Return the other nodes that the volume names, as that of a replicating driver does."""
        terms = self.volume.node_terms
        named = (req for term in terms for req in _list_node_requirements(view, node, term))
        if len(terms) == 1 and any(len(req.values) == 1 for req in named):
            return []
        return [n for n in view.sorted(NODES) if n.name != node.name and self.is_reachable_from(n)]

    def list_terms_without_host(self) -> list[NodeSelectorTerm]:
        """Return what Karpenter still requires of a new node, such as its zone."""
        return [
            NodeSelectorTerm(
                match_expressions=tuple(r for r in t.match_expressions if r.key not in _HOST_KEYS)
            )
            for t in self.volume.node_terms
        ]


def list_on_node(view: View, node: Node) -> list[LocalVolume]:
    """Return the node's local volumes that have a claim, with those in use first."""
    found = []
    for volume in view.volumes_naming(node):
        terms = volume.node_terms
        named = [_list_node_requirements(view, node, term) for term in terms]
        if not (all(named) and any(_matches(term, node) for term in terms)):
            continue
        has_own_key = any(req.key not in _HOST_KEYS for reqs in named for req in reqs)
        is_pinned = has_own_key or (volume.spec.local is None and volume.spec.host_path is None)
        for claim in filter(_is_lasting, view.pvcs_by_volume(volume.name)):
            users = _list_users(claim, view.pods_on(node.name))
            users = users or _list_users(claim, view.pods_without_node())
            owner = None if users else _find_stateful_set(view, claim)
            found.append(LocalVolume(claim, volume, users, owner, is_pinned))
    return sorted(found, key=lambda v: (not v.is_in_use, v.is_scaled_down, v.claim.key))


def list_for_pod(view: View, pod: Pod) -> list[LocalVolume]:
    """Return the local volumes that a bound pod uses."""
    has_claims = any(volume.persistent_volume_claim for volume in pod.spec.volumes)
    if not has_claims or (node := view.node(pod.node_name)) is None:
        return []
    return [v for v in list_on_node(view, node) if any(p.key == pod.key for p in v.pods)]


def _matches(term: NodeSelectorTerm, node: Node) -> bool:
    try:
        return term.matches(node.metadata.labels, node.name)
    except SelectorError:
        return False


def _list_node_requirements(
    view: View, node: Node, term: NodeSelectorTerm
) -> list[NodeSelectorRequirement]:
    """Return the requirements of a term that name single nodes."""
    listing = (r for r in (*term.match_expressions, *term.match_fields) if r.operator == IN)
    return [r for r in listing if r.key in _HOST_KEYS or _is_own_label(view, node, r.key)]


def _is_own_label(view: View, node: Node, key: str) -> bool:
    """Return whether the label identifies this node, so that no replacement would have it."""
    labels = node.metadata.labels
    if (value := labels.get(key)) is None:
        return False
    if value in (node.name, labels.get(names.HOSTNAME)):
        return True
    is_location = value in map(labels.get, (names.ZONE, names.REGION, names.ZONE_ID))
    if is_location or names.normalize_label(key) in names.PROVIDER_LABELS:
        return False
    claim = view.node_claim_for_node(node)
    if claim and any(req.key == key for req in claim.spec.requirements):
        return False
    others = (other for other in view.all(NODES).values() if other.name != node.name)
    return all(other.metadata.labels.get(key) != value for other in others)


def _is_lasting(claim: PersistentVolumeClaim) -> bool:
    owner = claim.metadata.controller
    return not (claim.is_deleting or (owner and owner.kind == PODS.kind))


def _list_users(claim: PersistentVolumeClaim, pods: tuple[Pod, ...]) -> tuple[Pod, ...]:
    return tuple(
        pod
        for pod in pods
        if pod.namespace == claim.namespace and claim.name in get_claim_names(pod)
        if not (pod.is_terminal or pod.is_daemon_or_static)
    )


def _find_stateful_set(view: View, claim: PersistentVolumeClaim) -> StatefulSet | None:
    """Return the StatefulSet to which the claim belongs, if it has no pod for it just now.

    Kubernetes keeps the claims of a StatefulSet that is scaled down, to protect their data.
    Its claims are named ``<template>-<name>-<ordinal>``, and both names may contain hyphens.
    """
    prefix, _, ordinal = claim.name.rpartition("-")
    if not ordinal.isdecimal():
        return None
    for name in _list_suffixes(prefix):
        owner = view.get(STATEFUL_SETS, name, claim.namespace)
        pod = view.get(PODS, f"{name}-{ordinal}", claim.namespace)
        if owner and not owner.is_deleting and (pod is None or pod.is_terminal):
            return owner
    return None


def _list_suffixes(name: str) -> Iterator[str]:
    while name := name.partition("-")[2]:
        yield name
