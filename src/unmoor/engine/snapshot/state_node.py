"""Builds a StateNode: the effective labels, taints and resources of a node or NodeClaim.

Until a node is registered, its NodeClaim's labels and taints apply. Until it is initialized, the
NodeClaim fills in resources that the kubelet has not reported, and startup taints are ignored.
Ephemeral taints such as not-ready are ignored unless they have stayed too long.

A node with unparsable quantities, or with an undecodable pod, has no allocatable capacity.
"""

from collections.abc import Collection
from operator import attrgetter

import msgspec

from unmoor.engine.cluster_state import StateNode, to_state_name, trim_common_pods
from unmoor.engine.snapshot.daemon_overhead import (
    DaemonSetInfo,
    daemon_set_uids,
    matching_daemon_sets,
    missing_daemon_exclusive_resources,
    missing_daemon_requests,
)
from unmoor.model import names, resources
from unmoor.model.checkpoints import checkpoint
from unmoor.model.core import taint
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.core.storage import CSINode
from unmoor.model.core.taint import Taint
from unmoor.model.karpenter.node_claim import NodeClaim
from unmoor.model.quantity import QuantityError
from unmoor.model.requirement import Requirement, RequirementError
from unmoor.model.resources import Quantities, Resources
from unmoor.model.state.snapshot import View

_IS_TERMINAL = attrgetter("is_terminal")
_EPHEMERAL = tuple(Taint(key=key, effect=effect) for key, effect in names.EPHEMERAL_TAINTS)
_STARTING = tuple(Taint(key=key, effect=effect) for key, effect in names.STARTING_NODE_TAINTS)


class NodeSources(msgspec.Struct, frozen=True):
    """The inputs of a StateNode, except DaemonSets: a node, a NodeClaim, or both."""

    node: Node | None
    node_claim: NodeClaim | None
    pods: tuple[Pod, ...]
    csi_node: CSINode | None = None
    has_unreadable_pods: bool = False
    has_overdue_taints: bool = False
    is_externally_drained: bool = False
    has_name_conflict: bool = False
    """An unrelated node has this NodeClaim's name."""
    nominated: tuple[Pod, ...] = ()
    pool_label: str = names.PROVISIONER_NAME
    """Names the pool of a node without a claim. The other version's pool may have the same name."""

    def is_same_node(self, other: NodeSources) -> bool:
        """Check by identity that the two differ at most in their pods."""
        return (
            self.node is other.node
            and self.node_claim is other.node_claim
            and self.csi_node is other.csi_node
            and self.has_unreadable_pods == other.has_unreadable_pods
            and self.has_overdue_taints == other.has_overdue_taints
            and self.is_externally_drained == other.is_externally_drained
            and self.has_name_conflict == other.has_name_conflict
            and self.nominated == other.nominated
            and self.pool_label == other.pool_label
        )

    def is_named(self, candidates: Collection[str]) -> bool:
        return any(
            obj is not None and obj.name in candidates for obj in (self.node, self.node_claim)
        )


class CachedStateNode(msgspec.Struct, frozen=True):
    """A StateNode with its sources and the DaemonSets that match it."""

    sources: NodeSources
    daemons: tuple[DaemonSetInfo, ...]
    state_node: StateNode


def build_state_node(
    sources: NodeSources, daemons: tuple[DaemonSetInfo, ...], before: CachedStateNode | None = None
) -> CachedStateNode:
    """Build a StateNode. This is a pure function, so the result can be cached.

    ``before`` is an earlier result for the same ``daemons``, reused if only the pods differ.
    """
    checkpoint()
    if before is not None and before.sources.is_same_node(sources):
        base, matching = before.state_node, before.daemons
        old, new = trim_common_pods(before.sources.pods, sources.pods)
        are_live = len(base.pods) == len(before.sources.pods) and not any(map(_IS_TERMINAL, new))
        if are_live and not any(map(daemon_set_uids, (*old, *new))):  # The common case.
            return CachedStateNode(
                sources, matching, msgspec.structs.replace(base, pods=sources.pods)
            )
    else:
        base = _without_pods(sources)
        matching = matching_daemon_sets(daemons, base.name, base.labels, base.taints)
        if base.is_initialized:  # It already has its per-node pods, so none are inferred.
            matching = tuple(daemon for daemon in matching if not daemon.is_inferred)
    pods = tuple([pod for pod in sources.pods if not pod.is_terminal])
    reserved = missing_daemon_requests(matching, pods)
    exclusive = missing_daemon_exclusive_resources(matching, pods)
    state_node = msgspec.structs.replace(
        base, pods=pods, daemon_reserved=reserved, exclusive_resources=exclusive
    )
    return CachedStateNode(sources, matching, state_node)


def _without_pods(sources: NodeSources) -> StateNode:
    node, node_claim = sources.node, sources.node_claim
    state_node = _from_node(sources, node) if node is not None else _from_node_claim(sources)
    return msgspec.structs.replace(
        state_node,
        nominated=sources.nominated,
        volume_limits=get_volume_limits(sources.csi_node),
        allocatable={} if sources.has_unreadable_pods else state_node.allocatable,
        # A deleting node counts against no limit.
        capacity={} if sources.is_externally_drained else effective_capacity(node, node_claim),
        replacement_since=node_claim.replacement_since if node_claim else 0.0,
    )


def _from_node(sources: NodeSources, node: Node) -> StateNode:
    node_claim = sources.node_claim
    is_managed = node_claim is not None or bool(node.node_pool_name)
    is_initialized = node.is_initialized or not is_managed
    is_registered = is_initialized or node.metadata.labels.get(names.REGISTERED) == names.TRUE
    ephemeral = _EPHEMERAL if is_initialized else _STARTING
    labels, taints, ignored_taints = node.metadata.labels, node.spec.taints, ephemeral
    if node_claim is not None and not is_registered:
        # The labels and taints that it will have after registration.
        labels, taints = {**labels, **_node_claim_labels(node_claim)}, node_claim.spec.taints
    if node_claim is not None and not is_initialized:
        ignored_taints = (*ignored_taints, *node_claim.spec.startup_taints)
        labels = {**names.with_aliases(labels), **labels}  # A CSI driver sets its own labels late.
    # Ignore unmoor's own soft taints, so that no NodeClaim is launched to avoid them.
    taints = tuple(t for t in taint.without(taints, ignored_taints) if not taint.is_soft_taint(t))
    if node.is_waiting:
        # The node admits the pod of a DaemonSet only briefly, so no other pod is planned onto it.
        taints = taint.with_waiting_effect(taints, taint.NO_SCHEDULE)
    if sources.has_overdue_taints:
        taints += tuple(t for t in node.spec.taints if taint.has(ephemeral, t))
    allocatable = _try_parse(node.status.allocatable)
    if node_claim is not None and not is_initialized and allocatable is not None:
        allocatable = fill_missing(allocatable, _try_parse(node_claim.status.allocatable))
    return StateNode(
        name=node.name,
        labels=labels,
        taints=taints,
        is_cordoned=node.is_cordoned,
        is_marked_for_deletion=sources.is_externally_drained,
        allocatable=allocatable or {},
        is_initialized=is_initialized,
        is_ready=node.is_ready,
        node_pool=names.get_pool_name(labels) if node_claim else labels.get(sources.pool_label, ""),
    )


def _from_node_claim(sources: NodeSources) -> StateNode:
    node_claim = sources.node_claim
    assert node_claim is not None, "a StateNode needs a node or a NodeClaim"
    name = to_state_name(node_claim.name, has_name_conflict=sources.has_name_conflict)
    return StateNode(
        name=name,
        labels={**names.with_aliases(_node_claim_labels(node_claim)), names.HOSTNAME: name},
        taints=taint.without(node_claim.spec.taints, _EPHEMERAL),
        allocatable=_try_parse(node_claim.status.allocatable) or {},
        is_initialized=False,
        is_ready=False,
        is_node=False,
        node_pool=node_claim.node_pool_name,
    )


def _node_claim_labels(node_claim: NodeClaim) -> dict[str, str]:
    """Return the node's future labels: the NodeClaim's, plus single-valued requirements."""
    certain = {}
    for expression in node_claim.spec.requirements:
        try:
            requirement = Requirement.parse(expression.key, expression.operator, expression.values)
        except RequirementError:
            continue
        if requirement.only_value is not None:
            certain[requirement.key] = requirement.only_value
    labels = {**certain, **node_claim.metadata.labels}
    labels.pop(names.HOSTNAME, None)
    return labels


def _try_parse(quantities: Quantities) -> dict[str, int] | None:
    """Return the amounts, or None if any is unparsable."""
    try:
        return resources.parse_resources(quantities)
    except QuantityError:
        return None


def fill_missing(reported: dict[str, int], expected: Resources | None) -> dict[str, int]:
    """Fill the node's missing or zero resources from its NodeClaim's."""
    return {**(expected or {}), **{name: amount for name, amount in reported.items() if amount}}


def effective_capacity(node: Node | None, node_claim: NodeClaim | None) -> dict[str, int]:
    """Return the capacity that counts against a NodePool's limits and in its status.

    Unparsable node values come from the NodeClaim, as do missing or zero ones until the node is
    initialized. Values that are negative or unparsable on both count as zero.
    """
    quantities = node.status.capacity if node is not None else {}
    reported, unreadable = _parse_valid(quantities)
    expected, _ = _parse_valid(node_claim.status.capacity if node_claim is not None else {})
    if node is not None and node.is_initialized:
        expected = {name: expected[name] for name in unreadable if name in expected}
    return {name: amount for name, amount in fill_missing(reported, expected).items() if amount > 0}


def _parse_valid(quantities: Quantities) -> tuple[dict[str, int], list[str]]:
    """Return the parsable amounts, and the names of the others."""
    amounts, unreadable = {}, []
    for name, value in quantities.items():
        try:
            amounts[name] = resources.parse_amount(name, value)
        except QuantityError:
            unreadable.append(name)
    return amounts, unreadable


def get_nominated_pods(view: View, node: str) -> tuple[Pod, ...]:
    """Return the pods that kube-scheduler has nominated to the node and may still bind."""
    pods = view.pods_nominated_to(node)
    return pods and tuple(pod for pod in pods if not (pod.is_terminal or pod.is_deleting))


def get_volume_limits(csi_node: CSINode | None) -> dict[str, int]:
    """Return the attach limit by driver; drivers without one are unlimited."""
    return csi_node.volume_limits if csi_node is not None else {}
