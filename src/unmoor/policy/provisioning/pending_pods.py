"""Finds the pods that need new capacity.

| pod | counts | reason |
|---|---|---|
| marked Unschedulable | yes | nothing else adds capacity |
| the same, by another scheduler | yes | the same |
| not marked Unschedulable | no | it may still fit |
| nominated to a node that is not deleted | no | preemption is freeing capacity |
| gated, deleted, finished | no | it should not run now |
| DaemonSet or static | no | it is tied to one node |
| requires a node without a NodePool | no | it opts out |
| on a deleted managed node, with a controller | yes | its replacement needs a node |
| the same, without a controller | no | it is not recreated |
"""

import msgspec

from unmoor.drain import pods
from unmoor.model import names
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.core.pod_spec import SCHEDULE_ANYWAY
from unmoor.model.formatting import join_limited
from unmoor.model.kinds import DISRUPTIONS, NODE_CLAIMS, NODES, object_ref
from unmoor.model.moment import Moment
from unmoor.model.requirement import DOES_NOT_EXIST
from unmoor.model.state import ownership
from unmoor.model.state.snapshot import View
from unmoor.steps.verdict import Method, Reason, Verdict


class PendingPods(msgspec.Struct, frozen=True):
    """The pods that need capacity, sorted by key, and verdicts for those that are skipped.

    ``unschedulable`` pods have no node. ``displaced`` pods are on a node that is being deleted.
    """

    unschedulable: tuple[Pod, ...] = ()
    displaced: tuple[Pod, ...] = ()
    verdicts: tuple[Verdict, ...] = ()

    @property
    def pods(self) -> tuple[Pod, ...]:
        return (*self.unschedulable, *self.displaced)


def get_pending_pods(view: View, moment: Moment) -> PendingPods:
    pending, verdicts = [], []
    for pod in view.pods_without_node():
        reason = check_provisionable(view, pod)
        if not reason:
            pending.append(pod)
        elif pod.is_unschedulable:
            verdicts.append(build_skipped_verdict(pod, reason))
    return PendingPods(tuple(pending), list_displaced_pods(view, moment), tuple(verdicts))


def check_provisionable(view: View, pod: Pod) -> str:
    """Return why no capacity is provisioned for an unbound pod, or "" if it is."""
    if pod.is_gated:
        gates = join_limited(gate.name for gate in pod.spec.scheduling_gates)
        return f"it has the scheduling gate {gates}"
    if pod.is_deleting or pod.is_terminal:
        return "it is deleted or finished"
    if pod.is_daemon_or_static:
        return "it is a DaemonSet or static pod"
    if _is_nominated(view, pod):
        return f"the scheduler nominated it to node {pod.nominated_to}"
    if not pod.is_unschedulable:
        return "the scheduler has not marked it Unschedulable"
    if _opts_out(pod, label := view.identity.api.terms.name_label):
        return f'it requires a node without the label "{label}"'
    return ""


def _is_nominated(view: View, pod: Pod) -> bool:
    """Return whether kube-scheduler nominated the pod to a node that exists and is not being
    deleted.

    The scheduler does not clear a nomination when the node is deleted.
    """
    node = view.node(pod.nominated_to) if pod.nominated_to else None
    return node is not None and not node.is_deleting


def list_displaced_pods(view: View, moment: Moment) -> tuple[Pod, ...]:
    """Return the pods on deleted managed nodes that will be recreated elsewhere.

    Terminating pods are excluded, since their replacements are or will be pending themselves.
    """
    timeouts = pods.get_stuck_timeouts(view)
    node_names = sorted(
        node.name for node in _list_deleted_nodes(view) if ownership.is_managed_node(view, node)
    )
    displaced = [
        pod
        for name in node_names
        for pod in view.pods_on(name)
        if pods.classify_pod(pod, moment, timeouts) is pods.ORDINARY and not pod.is_unmanaged
    ]
    return tuple(sorted(displaced, key=lambda pod: pod.key))


def list_evicted_pods(view: View) -> list[Pod]:
    """Return the terminating pods on the nodes that a command drains before it deletes them.

    Like the pods on a deleted node, they must not count for affinity. They would keep their
    successors off the planned nodes, and a node would be launched for a wait of a few seconds.
    """
    return [
        pod
        for command in view.sorted(DISRUPTIONS)
        for node in view.nodes_in(command.name)
        if node.has_taint(names.TO_BE_DELETED)
        for pod in view.pods_on(node.name)
        if pod.is_deleting
    ]


def get_unmanaged_deleted_nodes(view: View) -> frozenset[str]:
    """Return the names of the unmanaged nodes that are being deleted.

    Nothing may ever drain them, and kube-scheduler counts their pods as long as those exist.
    """
    return frozenset(
        node.name for node in _list_deleted_nodes(view) if not ownership.is_managed_node(view, node)
    )


def _list_deleted_nodes(view: View) -> list[Node]:
    """Return the nodes that are being deleted, or whose NodeClaim is."""
    deleted = {m.provider_id for m in view.all(NODE_CLAIMS).values() if m.is_deleting}
    deleted.discard("")
    return [n for n in view.all(NODES).values() if n.is_deleting or n.provider_id in deleted]


def _opts_out(pod: Pod, pool_label: str) -> bool:
    """Return whether every required node affinity term excludes provisioned nodes."""
    affinity = pod.spec.affinity
    required = affinity.node_affinity.required if affinity and affinity.node_affinity else None
    terms = required.node_selector_terms if required is not None else ()
    return bool(terms) and all(
        any(
            names.normalize_label(expression.key) == pool_label
            and expression.operator == DOES_NOT_EXIST
            for expression in term.match_expressions
        )
        for term in terms
    )


def describe_consolidation_hindrance(pod: Pod) -> str:
    """Describe a preference of the pod that may hinder consolidation, or return ""."""
    affinity = pod.spec.affinity
    anti_affinity = affinity.pod_anti_affinity if affinity is not None else None
    if anti_affinity is not None and anti_affinity.preferred:
        return "has preferred pod anti-affinity"
    for constraint in pod.spec.topology_spread_constraints:
        if not constraint.is_hard:
            return (
                f"has a preferred topology spread over {constraint.topology_key} "
                f"(whenUnsatisfiable: {SCHEDULE_ANYWAY})"
            )
    return ""


def build_skipped_verdict(pod: Pod, reason: str) -> Verdict:
    return Verdict(
        subject=object_ref(pod),
        method=Method.PROVISIONING,
        reason=Reason.NOT_PROVISIONABLE,
        message=f"no node is launched for pod {pod.namespace}/{pod.name}: {reason}",
    )
