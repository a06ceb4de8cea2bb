"""Infers which per-node pods a new node gets, for pods that no built-in DaemonSet describes.

These are static pods and the pods of custom controllers. Their templates are unknown and their node
affinity names one node, so only the nodes that run them show where they belong:

- In a pool, they are expected on each instance type on which at least half of the nodes have them.
  If at least half of the pool's nodes have them, they are also expected on the types that the pool
  does not run yet.
- In a pool without nodes, a controller's pods are expected. Static pods are not, since they come
  from the image or user data of a pool.

A pod's node selector and tolerations apply as well.
"""

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from datetime import datetime
from typing import NamedTuple

from unmoor.model import names
from unmoor.model.core import taint
from unmoor.model.core.meta import Key
from unmoor.model.core.node import Node
from unmoor.model.core.node_selector import NodeSelector, NodeSelectorTerm
from unmoor.model.core.pod import Pod
from unmoor.model.core.taint import Toleration
from unmoor.model.core.workload import DAEMON_TOLERATIONS
from unmoor.model.kinds import DAEMON_SETS, NODES
from unmoor.model.moment import MIN_TIME
from unmoor.model.requirement import IN, NOT_IN, NodeSelectorRequirement
from unmoor.model.state.snapshot import View

_POOL_LABELS = (names.PROVISIONER_NAME, names.NODE_POOL)


class InferredDaemon(NamedTuple):
    """The pods of one group on one node, and the new nodes that will get pods like them."""

    group: str
    pods: tuple[Pod, ...]
    affinity: NodeSelector


def get_group(pod: Pod) -> str:
    """Return what the copies of a per-node pod have in common on every node.

    Most owners are not part of it, since some controllers create one per node or per revision.
    """
    owner = None if pod.is_static else pod.metadata.controller
    kind = owner.kind if owner else ""
    uid = owner.uid if owner and kind == DAEMON_SETS.kind else ""
    container = pod.spec.containers[0].name if pod.spec.containers else ""
    return repr((pod.namespace, kind, uid, container, sorted(get_selector(pod).items())))


def get_selector(pod: Pod) -> dict[str, str]:
    """Return the pod's node selector, without the label that ties it to one node."""
    return {key: value for key, value in pod.spec.node_selector.items() if key != names.HOSTNAME}


def get_tolerations(pod: Pod) -> tuple[Toleration, ...]:
    """Return the tolerations in effect. A pod that its creator binds passes most taints."""
    if pod.pinned_node or names.HOSTNAME in pod.spec.node_selector:
        return (*pod.spec.tolerations, *DAEMON_TOLERATIONS)
    return (Toleration(operator="Exists"),)


def get_creation_key(pod: Pod) -> tuple[datetime, Key]:
    return (pod.metadata.creation_timestamp or MIN_TIME, pod.key)


def infer_daemons(view: View) -> Iterator[InferredDaemon]:
    """Yield each group once for each pool that runs it, and once for the pools without nodes."""
    groups: dict[str, dict[str, list[Pod]]] = {}
    for pod in view.pods_without_daemon_set():
        if node := pod.node_name or pod.pinned_node:  # A pod that does not fit stays unbound.
            groups.setdefault(get_group(pod), {}).setdefault(node, []).append(pod)
    pools: dict[str, list[Node]] = {}
    if groups:
        for member in view.all(NODES).values():
            if member.node_pool_name:
                pools.setdefault(member.node_pool_name, []).append(member)
    for group, by_node in sorted(groups.items()):
        yield from _infer_group(group, by_node, pools)


def _infer_group(
    group: str, by_node: dict[str, list[Pod]], pools: dict[str, list[Node]]
) -> Iterator[InferredDaemon]:
    newest, judged = _get_newest(by_node.values()), []
    for pool, members in sorted(pools.items()):
        nodes = [n for n in members if n.name in by_node or _could_run(newest[0], n)]
        if not nodes:
            continue
        judged.append(pool)
        votes = Counter[str]()
        for node in nodes:
            instance_type = node.metadata.labels.get(names.INSTANCE_TYPE, "")
            votes[instance_type] += 1 if node.name in by_node else -1
        without = sorted(name for name, vote in votes.items() if vote < 0)
        if len(without) < len(votes):
            pods = _get_newest(by_node[node.name] for node in nodes if node.name in by_node)
            types = _exclude(names.INSTANCE_TYPE, without)
            if votes.total() < 0:
                usual = tuple(sorted(name for name in votes if name not in without))
                types = (
                    NodeSelectorRequirement(key=names.INSTANCE_TYPE, operator=IN, values=usual),
                )
            label = next(key for key in _POOL_LABELS if nodes[0].metadata.labels.get(key))
            in_pool = NodeSelectorRequirement(key=label, operator=IN, values=(pool,))
            yield InferredDaemon(group, pods, _require(in_pool, *types))
    if not newest[0].is_static:
        # The empty name keeps the list valid if no pool has nodes.
        others = (r for key in _POOL_LABELS for r in _exclude(key, judged or [""]))
        yield InferredDaemon(group, newest, _require(*others))


def _could_run(pod: Pod, node: Node) -> bool:
    """Return whether a node would have a copy of the pod by now, if it were meant to."""
    return (
        node.is_initialized
        and get_selector(pod).items() <= node.metadata.labels.items()
        and taint.tolerates_all(get_tolerations(pod), node.spec.taints)
    )


def _get_newest(by_node: Iterable[Sequence[Pod]]) -> tuple[Pod, ...]:
    """Return the pods of the node with the newest one, without those that are being replaced."""
    pods = max(by_node, key=lambda pods: max(map(get_creation_key, pods)))
    return tuple(pod for pod in pods if not pod.is_deleting) or tuple(pods)


def _exclude(key: str, values: Sequence[str]) -> tuple[NodeSelectorRequirement, ...]:
    excluded = NodeSelectorRequirement(key=key, operator=NOT_IN, values=tuple(values))
    return (excluded,) if values else ()


def _require(*requirements: NodeSelectorRequirement) -> NodeSelector:
    return NodeSelector(node_selector_terms=(NodeSelectorTerm(match_expressions=requirements),))
