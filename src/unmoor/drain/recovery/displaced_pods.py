"""Looks up the nodes of partial drains, and the pods that are evicted from them to make room."""

from collections.abc import Iterable

from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.disruption import PartialDrain
from unmoor.model.state.snapshot import View


def list_nodes(view: View, drains: Iterable[PartialDrain]) -> list[Node]:
    pairs = ((view.node(drain.node.name), drain.node.uid) for drain in drains)
    return [node for node, uid in pairs if node and node.uid == uid]


def list_present(view: View, drains: Iterable[PartialDrain]) -> list[Pod]:
    """Return the listed pods that still take up room on their nodes."""
    return [
        pod
        for drain in drains
        for node in list_nodes(view, [drain])
        for pod in view.pods_on(node.name)
        if pod.uid in drain.pods.values() and not pod.is_terminal
    ]


def list_to_evict(view: View, drains: Iterable[PartialDrain]) -> list[Pod]:
    """Return the listed pods that have yet to be evicted."""
    return [pod for pod in list_present(view, drains) if not pod.is_deleting]
