"""A quick estimate of the nodes that a pod fits on. It ignores topology, ports and volumes."""

from collections.abc import Iterable, Sequence

from msgspec.structs import replace

from unmoor.engine.pods.affinity_terms import content_key
from unmoor.engine.scheduling.filters import filter_daemon_pod
from unmoor.engine.scheduling.nodes import PodUsageCache
from unmoor.model import names, resources
from unmoor.model.core.meta import with_meta
from unmoor.model.core.node import Node
from unmoor.model.core.node_selector import NodeSelectorTerm
from unmoor.model.core.pod import Pod
from unmoor.model.quantity import QuantityError
from unmoor.model.resources import Resources
from unmoor.model.state.snapshot import View


def build_constraints_key(pod: Pod) -> bytes:
    """Return a key that is equal for pods which require the same of a node's labels and taints."""
    return content_key((pod.spec.node_selector, _get_required_terms(pod), pod.spec.tolerations))


def _get_required_terms(pod: Pod) -> Sequence[NodeSelectorTerm]:
    affinity = pod.spec.affinity.node_affinity if pod.spec.affinity else None
    return affinity.required.node_selector_terms if affinity and affinity.required else ()


class NodeFit:
    """Answers for the schedulable ones of some nodes, and reads a node's pods only on demand."""

    def __init__(self, view: View, nodes: Iterable[Node], usage: PodUsageCache) -> None:
        self._view, self.usage = view, usage
        self._nodes = [n for n in nodes if n.is_ready and not (n.is_cordoned or n.is_deleting)]
        self._groups: dict[tuple[str, ...], list[list[Node]]] = {}
        self._allowed: dict[bytes, list[Node]] = {}
        self._free: dict[str, Resources] = {}

    def list_allowed(self, pod: Pod) -> Sequence[Node]:
        """Return the nodes whose labels and taints suit the pod."""
        key = build_constraints_key(pod)
        if key not in self._allowed:
            terms = _get_required_terms(pod)
            labels = {*pod.spec.node_selector, *(e.key for t in terms for e in t.match_expressions)}
            has_names = any(term.match_fields for term in terms)
            groups = [[n] for n in self._nodes] if has_names else self._group(*sorted(labels))
            self._allowed[key] = [n for g in groups if not filter_daemon_pod(pod, g[0]) for n in g]
        return self._allowed[key]

    def _group(self, *labels: str) -> list[list[Node]]:
        if labels not in self._groups:
            groups: dict[object, list[Node]] = {}
            for node in self._nodes:
                key = (node.spec.taints, *map(node.metadata.labels.get, labels))
                groups.setdefault(key, []).append(node)
            self._groups[labels] = list(groups.values())
        return self._groups[labels]

    def has_room(self, node: Node, pod: Pod) -> bool:
        return not resources.shortfall(self.usage.for_pod(pod), self.get_free(node))

    def get_free(self, node: Node) -> Resources:
        if node.name not in self._free:
            try:
                allocatable = resources.parse_resources(node.status.allocatable)
            except QuantityError:
                allocatable = {}
            pods = (p for p in self._view.pods_on(node.name) if not p.is_terminal)
            used = resources.total(map(self.usage.for_pod, pods))
            self._free[node.name] = resources.subtract(allocatable, used)
        return self._free[node.name]


def without_command(node: Node) -> Node:
    """Return the node as it was before a command cordoned it."""
    marks = {names.DISRUPTION, names.CORDONED}
    annotations = {k: v for k, v in node.metadata.annotations.items() if k not in marks}
    # The node lifecycle controller mirrors a cordon as a taint.
    keys = {names.DISRUPTED, names.UNSCHEDULABLE} if node.has_managed_cordon else {names.DISRUPTED}
    spec = replace(
        node.spec,
        unschedulable=node.is_cordoned and not node.has_managed_cordon,
        taints=tuple(taint for taint in node.spec.taints if taint.key not in keys),
    )
    return replace(with_meta(node, annotations=annotations), spec=spec)
