"""Workload readiness in the demo."""

from __future__ import annotations

from collections import Counter

from unmoor.model import kinds, names
from unmoor.model.node import Node
from unmoor.model.snapshot import View


def find_busiest_node(view: View) -> Node | None:
    """Return the managed node with the most movable pods, or None if no node has any."""
    managed = [
        node
        for node in view.sorted(kinds.NODES)
        if names.TERMINATION_FINALIZER in node.metadata.finalizers
        and _count_movable_pods(view, node)
    ]
    return max(managed, key=lambda node: (_count_movable_pods(view, node), node.name), default=None)


def _count_movable_pods(view: View, node: Node) -> int:
    return sum(not (pod.is_of_its_node or pod.is_terminal) for pod in view.pods_on(node.name))


def count_ready_by_owner(view: View) -> Counter[str]:
    """Count the ready pods of each owner, except DaemonSets and Jobs."""
    owners = (
        f"{owner.kind} {pod.namespace}/{owner.name}"
        for pod in view.sorted(kinds.PODS)
        if pod.is_ready and not pod.is_deleting and (owner := pod.metadata.controller)
    )
    return Counter(owner for owner in owners if not owner.startswith(("DaemonSet", "Job")))


def describe_unrecovered(view: View, before: Counter[str]) -> list[str]:
    """Describe each owner that has fewer ready pods than before."""
    current = count_ready_by_owner(view)
    return [
        f"{owner}: {current[owner]} of {count} ready"
        for owner, count in sorted(before.items())
        if current[owner] < count
    ]
