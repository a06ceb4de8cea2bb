"""Nominations: pending pods that are expected on a node or an in-flight NodeClaim.

kube-scheduler nominates a pod through ``status.nominatedNodeName``, which lasts while the field is
set. Provisioning nominates the node or NodeClaim that it planned for a pod. That nomination is
renewed while the pod is pending, and ends when the pod is bound or :func:`get_window_s` after the
last renewal.

An in-flight NodeClaim stays reserved for its nominated pods, even if other pods arrive later.

Without that reservation, larger newcomers would take the NodeClaim, and its own pods would launch
another each time. In return, a newcomer may get its own node where swapping two pods would have
sufficed. Placing the oldest pods first would pack worse, and hiding in-flight NodeClaims would buy
their spare capacity twice.
"""

from collections.abc import Iterable, Iterator
from math import inf

from unmoor.engine.cluster_state import ClusterState, to_node_claim_name
from unmoor.model import names
from unmoor.model.core.meta import Key, Ref
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.karpenter.node_claim import NodeClaim
from unmoor.model.kinds import NODES, PODS
from unmoor.model.moment import Moment
from unmoor.model.state.observations import QueryKind
from unmoor.model.state.snapshot import View


def find_nominated_pod(view: View, node: Node, moment: Moment) -> Pod | None:
    """Return a pod that is nominated to the node, if any."""
    for pod in view.pods_nominated_to(node.name):
        if not _is_finished(pod):
            return pod
    node_claims = view.node_claims_by_provider_id(node.provider_id)
    # A nomination for a NodeClaim carries over to its node.
    targets = [
        NODES.ref(node.name),
        *(view.claim_ref(node_claim.name) for node_claim in node_claims),
    ]
    for target in targets:
        for pod in _list_nominated_pods(view, target, moment):
            if pod.node_name != node.name:
                return pod
    return None


def find_node_claim_nominee(view: View, node_claim: NodeClaim, moment: Moment) -> Pod | None:
    """Return a pod that is nominated to a NodeClaim without a node, if any."""
    return next(iter(_list_nominated_pods(view, view.claim_ref(node_claim.name), moment)), None)


def get_window_s(view: View) -> float:
    """Return how long a nomination protects a node without being renewed.

    It lasts for two batches, so that the next provisioning pass can renew it in time.
    """
    settings = view.settings
    return max(settings.timing.min_nomination_ttl_s, 2 * settings.batch_max_duration_s)


def get_nominations(view: View, state: ClusterState, pods: Iterable[Pod]) -> dict[Key, str]:
    """Map each of these pods that is nominated to a starting node or NodeClaim to that target's
    name in ``state``.

    The latest nomination wins, and each node's pods keep their planned order. If no nomination is
    in memory, as after a restart, the NodeClaim's annotation is used.
    """
    nominations: dict[Key, str] = {}
    planned_at: dict[Key, float] = {}
    waiting = {pod.key for pod in pods}
    for name, ref, node_claim in _list_upcoming_targets(view, state):
        observation = view.observation(QueryKind.NOMINATION, str(ref))
        at = -inf if observation is None else observation.at.mono
        keys = read_planned_pods(node_claim) if observation is None else observation.result or ()
        for key in keys:
            if key in waiting and (key not in nominations or at > planned_at[key]):
                nominations.pop(key, None)
                nominations[key], planned_at[key] = name, at
    return nominations


def read_planned_pods(node_claim: NodeClaim | None) -> tuple[Key, ...]:
    """Return the pods that a NodeClaim was launched for, according to its annotation."""
    text = "" if node_claim is None else node_claim.metadata.annotations.get(names.CREATED_FOR, "")
    parts = (entry.strip().partition("/") for entry in text.split(","))
    return tuple((namespace, name) for namespace, _, name in parts)


def _list_upcoming_targets(
    view: View, state: ClusterState
) -> Iterator[tuple[str, Ref, NodeClaim | None]]:
    """Yield the uninitialized nodes and in-flight NodeClaims.

    Each item is its name in ``state``, the reference under which its nominations are stored, and
    its NodeClaim, if any. A nomination for a NodeClaim carries over to its node.
    """
    for state_node in state.nodes:
        if state_node.is_initialized:
            continue
        node = view.node(state_node.name) if state_node.is_node else None
        if node is None:
            claim_name = to_node_claim_name(state_node.name)
            yield state_node.name, view.claim_ref(claim_name), view.node_claim(claim_name)
            continue
        yield state_node.name, NODES.ref(state_node.name), None
        for node_claim in view.node_claims_by_provider_id(node.provider_id):
            yield state_node.name, view.claim_ref(node_claim.name), node_claim
    for in_flight in state.in_flight:
        claim_name = to_node_claim_name(in_flight.name)
        yield in_flight.name, view.claim_ref(claim_name), view.node_claim(claim_name)


def _list_nominated_pods(view: View, target: Ref, moment: Moment) -> list[Pod]:
    observation = view.observation(QueryKind.NOMINATION, str(target))
    # A nomination expires, so that a pod that is never bound does not protect the node forever.
    if observation is None or moment.mono >= observation.at.after(get_window_s(view)):
        return []
    nominees = (view.get(PODS, name, namespace) for namespace, name in observation.result or ())
    return [pod for pod in nominees if pod is not None and _needs_node(view, pod)]


def _needs_node(view: View, pod: Pod) -> bool:
    """Return whether the pod is pending, or will be recreated because its node is deleted."""
    if not pod.node_name:
        return not _is_finished(pod)
    node = view.node(pod.node_name)
    return not pod.is_terminal and (node is None or node.is_deleting)


def _is_finished(pod: Pod) -> bool:
    return pod.is_deleting or pod.is_terminal
