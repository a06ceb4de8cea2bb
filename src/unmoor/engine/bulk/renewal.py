"""Incremental updates of the bin packer, and reuse of results across pod changes.

If only pods change, only their nodes are rebuilt; any other change rebuilds everything.

A simulation is a sequence of attempts, each giving a class its first feasible node or none. It
would repeat exactly if the removed nodes have the same pods, no topology group that it read has
changed, and no node that an attempt scanned has gained or lost capacity for that class. A result
that might differ is always dropped.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import NamedTuple

from msgspec.structs import replace

from unmoor.engine import judge
from unmoor.engine.bulk.crowd import collect_resource_names
from unmoor.engine.bulk.greedy import BinPacker
from unmoor.engine.persons import PodSignature
from unmoor.engine.scene import ClusterState, StateNode, is_view_unchanged, trim_common_pods
from unmoor.engine.sites import ExistingNode
from unmoor.model.pod import Pod


def find_changed_nodes(previous: ClusterState, current: ClusterState) -> list[int] | None:
    """Return the indices of the nodes whose pods changed; None if anything else changed."""
    if (
        len(previous.nodes) != len(current.nodes)
        or previous.in_flight != current.in_flight
        or previous.templates != current.templates
        or not is_view_unchanged(current.view, previous.view)
    ):
        return None
    pairs = enumerate(zip(previous.nodes, current.nodes, strict=True))
    indices = [index for index, (before, state_node) in pairs if before is not state_node]
    is_same = all(_is_same_node(previous.nodes[index], current.nodes[index]) for index in indices)
    return indices if is_same else None


def _is_same_node(previous: StateNode, current: StateNode) -> bool:
    """Check that a node is unchanged for scheduling, apart from its pods."""
    return (
        previous.name == current.name
        and previous.labels == current.labels
        and previous.sort_key == current.sort_key
        and judge.node_filter_inputs(previous) == judge.node_filter_inputs(current)
    )


class PodDelta(NamedTuple):
    """The pods added to and removed from one node."""

    node_index: int
    added: list[Pod]
    removed: list[Pod]


def diff_pods(
    previous: ClusterState, current: ClusterState, indices: Iterable[int]
) -> list[PodDelta]:
    """Return the pod changes on these nodes."""
    deltas = []
    for index in indices:
        # A pod that has not changed is the same object in both.
        before, after = trim_common_pods(previous.nodes[index].pods, current.nodes[index].pods)
        old, new = {id(pod) for pod in before}, {id(pod) for pod in after}
        added = [pod for pod in after if id(pod) not in old]
        deltas.append(PodDelta(index, added, [pod for pod in before if id(pod) not in new]))
    return deltas


def filter_relevant_changes(
    packer: BinPacker,
    state: ClusterState,
    indices: Iterable[int],
    is_reschedulable: Callable[[Pod], bool],
) -> list[int]:
    """Return the nodes whose changes affect a simulation; most pod updates do not."""
    classes, usage_cache = packer.classes, packer.usage_cache

    def scheduling_key(pod: Pod) -> tuple[object, ...]:
        identity = (pod.key, pod.uid, pod.metadata.creation_timestamp)
        return (identity, classes.get_id(pod), usage_cache.for_pod(pod).used, is_reschedulable(pod))

    def differ(previous: StateNode, current: StateNode) -> bool:
        if len(previous.pods) != len(current.pods) or replace(previous, pods=()) != replace(
            current, pods=()
        ):
            return True
        pairs = zip(previous.pods, current.pods, strict=True)
        return any(
            old is not new and scheduling_key(old) != scheduling_key(new) for old, new in pairs
        )

    return [index for index in indices if differ(packer.state.nodes[index], state.nodes[index])]


def has_columns_for(packer: BinPacker, pods: Iterable[Pod]) -> bool:
    """Check that the packer has a column for every resource that these pods request."""
    return set(collect_resource_names(packer.state, pods, packer.usage_cache.requests)) <= set(
        packer.columns
    )


def apply_deltas(packer: BinPacker, state: ClusterState, deltas: Iterable[PodDelta]) -> set[int]:
    """Update an idle ``packer`` to ``state``; return the ids of the changed topology groups.

    Only the pods in ``deltas`` may differ, and the packer must have columns for their requests.
    """
    packer.state = state
    classes, existing, tracker = packer.classes, packer.existing, packer.tracker
    classes.set_view(state.view)
    changed: dict[int, tuple[PodSignature, dict[int, int]]] = {}
    changed_groups: set[int] = set()
    nodes: dict[int, ExistingNode] = {}
    volumes_changed = False
    for index, added, removed in deltas:
        for pods, sign in ((removed, -1), (added, 1)):
            for signature in map(classes.get_signature, pods):
                _, by_node = changed.setdefault(signature.number, (signature, {}))
                by_node[index] = by_node.get(index, 0) + sign
        state_node, before = state.nodes[index], existing.nodes.get(index)
        has_volumes = any(pod.spec.volumes for pod in (*added, *removed))
        volumes_changed |= has_volumes
        node = None
        if (
            before
            and not has_volumes
            and state_node.volume_limits == before.state_node.volume_limits
        ):
            node = before.with_pod_changes(state_node, added, removed, packer.usage_cache)
        nodes[index] = node or ExistingNode(state_node, state.view, packer.usage_cache)
    existing.update_nodes(nodes, volumes_changed=volumes_changed)
    for signature, by_node in changed.values():
        nonzero = {index: delta for index, delta in by_node.items() if delta}
        if nonzero:
            tracker.register(signature)
            changed_groups |= set(tracker.update_signature(signature, nonzero))
            existing.update_signature(signature, nonzero)
    packer.first_fit.invalidate()
    return changed_groups
