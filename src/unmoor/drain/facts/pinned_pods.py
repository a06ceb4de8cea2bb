"""Finds the pods that can run on only one node, so that no successor can start elsewhere."""

from unmoor.engine.pods import local_volumes
from unmoor.engine.pods.pod_info import build_required_pod_info
from unmoor.model import names
from unmoor.model.core.node import Node
from unmoor.model.core.node_selector import FIELD_NAME, NodeSelectorTerm
from unmoor.model.core.pod import Pod
from unmoor.model.requirement import IN
from unmoor.model.state.snapshot import View


def is_pinned(view: View, pod: Pod, node: Node | None = None) -> bool:
    """Return whether a selector or a volume ties the pod to this node, by default its own."""
    if (node := node or view.node(pod.node_name)) is None:
        return False
    return _selects_only(view, pod, node) or _has_volume_on(view, pod, node)


def _selects_only(view: View, pod: Pod, node: Node) -> bool:
    """A label that only this node has pins no pod, since a new node may get it too."""
    own = {names.HOSTNAME: node.metadata.labels.get(names.HOSTNAME), FIELD_NAME: node.name}
    if names.HOSTNAME in pod.spec.node_selector:
        return pod.spec.node_selector[names.HOSTNAME] == own[names.HOSTNAME]
    if not (pod.spec.affinity and pod.spec.affinity.node_affinity):
        return False

    def names_only_node(term: NodeSelectorTerm) -> bool:
        listing = (r for r in (*term.match_expressions, *term.match_fields) if r.operator == IN)
        return any(r.key in own and set(r.values) == {own[r.key]} for r in listing)

    terms = build_required_pod_info(pod, view).required_terms
    return bool(terms and all(map(names_only_node, terms)))


def _has_volume_on(view: View, pod: Pod, node: Node) -> bool:
    if not any(volume.persistent_volume_claim for volume in pod.spec.volumes):
        return False
    return any(
        any(user.key == pod.key for user in local.pods) and not local.list_other_nodes(view, node)
        for local in local_volumes.list_on_node(view, node)
    )
