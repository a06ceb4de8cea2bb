"""Reads the hard constraints that make a pod's placement depend on where other pods run."""

from collections.abc import Sequence

from unmoor.engine.pods.affinity_terms import PodSelector, build_spread_selector, build_term
from unmoor.engine.pods.pod_info import required_anti_affinity
from unmoor.engine.reasons import Constraint
from unmoor.model import names
from unmoor.model.core.meta import find_condition
from unmoor.model.core.pod import Pod
from unmoor.model.core.pod_spec import PodAffinityTerm
from unmoor.model.state.snapshot import View


def get_required_affinity(pod: Pod) -> Sequence[PodAffinityTerm]:
    affinity = pod.spec.affinity
    return affinity.pod_affinity.required if affinity and affinity.pod_affinity else ()


def list_repelled(view: View, pod: Pod) -> list[PodSelector]:
    """Return the pod's required anti-affinity, except on hostname, which ends at its own node."""
    terms = required_anti_affinity(pod, view)
    return [term.pod_selector for term in terms if term.key != names.HOSTNAME]


def list_selectors(view: View, pod: Pod) -> list[PodSelector]:
    """Return the selectors of the pods that can make other nodes than their own infeasible."""
    if not (pod.spec.affinity or pod.spec.topology_spread_constraints):
        return []
    hard = (spread for spread in pod.spec.topology_spread_constraints if spread.is_hard)
    return [
        *list_repelled(view, pod),
        *(build_spread_selector(pod, spread) for spread in hard),
        *(build_term(pod, term, view).pod_selector for term in get_required_affinity(pod)),
    ]


def are_linked(view: View, first: Pod, second: Pod) -> bool:
    """Return whether one of the pods limits where the other can run."""
    pairs = ((first, second), (second, first))
    return any(s.matches_pod(other) for pod, other in pairs for s in list_selectors(view, pod))


def is_pending_for_topology(replica: Pod) -> bool:
    """kube-scheduler names these constraints only for a node whose taints and room suit the pod."""
    condition = find_condition(replica.status.conditions, "PodScheduled")
    message = condition.message if condition and replica.is_unschedulable else ""
    # Without the punctuation, a node that lacks the topology label would match too.
    return bool(message) and any(
        constraint.scheduler_message + end in message
        for constraint in (Constraint.SPREAD, Constraint.POD_AFFINITY, Constraint.POD_ANTI_AFFINITY)
        for end in ",."
    )
