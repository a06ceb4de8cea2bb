"""Finalizes a deleted NodeClaim: nodes first, then the instance, then the finalizer.

The nodes are drained by their own finalizer. An instance is never terminated while it has a node or
another NodeClaim refers to it. In the latter case only this NodeClaim is removed, after its node
gets new owners so that it is not garbage collected.

If the outcome of its launch is unknown, the NodeClaim is kept until its launch token shows up in
the instance list that garbage collection refreshes, or until a list shows that there is no
instance.
"""

from typing import Any, assert_never

import msgspec

from unmoor.lifecycle import gone_nodes, instance_status, live_reads
from unmoor.lifecycle.node_claim.launch import may_have_launched
from unmoor.model import names
from unmoor.model.core.node import Node
from unmoor.model.karpenter.node_claim import NodeClaim
from unmoor.model.kinds import NODES, object_ref
from unmoor.model.moment import Moment
from unmoor.model.state.managed_by import has_managed_by_annotation, is_managed_scheme
from unmoor.model.state.observations import ProblemKind, QueryKind
from unmoor.model.state.ownership import is_managed_node_claim
from unmoor.model.state.snapshot import View
from unmoor.steps.effects import (
    Observe,
    Patch,
    Terminate,
    delete_node,
    owner_reference,
    publish,
    remove_finalizer,
    set_owners,
)
from unmoor.steps.step import Step, report_step
from unmoor.steps.verdict import Method, Reason, Verdict


class InstanceShared(msgspec.Struct, frozen=True):
    """Other NodeClaims refer to the deleted NodeClaim's instance too."""

    node_claim: NodeClaim
    provider_id: str
    others: tuple[NodeClaim, ...]


class AwaitingNodes(msgspec.Struct, frozen=True):
    """The deleted NodeClaim waits for its nodes to terminate."""

    node_claim: NodeClaim
    nodes: tuple[Node, ...]


class NodeAmbiguous(msgspec.Struct, frozen=True):
    """An undecodable node, or one without a providerID, may belong to the deleted NodeClaim."""

    node_claim: NodeClaim
    cause: str


class TerminatingInstance(msgspec.Struct, frozen=True):
    """The deleted NodeClaim has no node, so its instance can be terminated."""

    node_claim: NodeClaim
    provider_id: str


class LaunchUnknown(msgspec.Struct, frozen=True):
    """The deleted NodeClaim's launch may have created an instance that is not visible yet."""

    node_claim: NodeClaim


class RemovingNodeClaimFinalizer(msgspec.Struct, frozen=True):
    """The deleted NodeClaim has no instance left to terminate."""

    node_claim: NodeClaim


type Phase = (
    InstanceShared
    | AwaitingNodes
    | NodeAmbiguous
    | TerminatingInstance
    | LaunchUnknown
    | RemovingNodeClaimFinalizer
)


def determine_phase(view: View, node_claim: NodeClaim) -> Phase:
    provider_id = find_provider_id(view, node_claim)
    if others := other_claimants(view, node_claim, provider_id):
        return InstanceShared(node_claim, provider_id, others)
    nodes = view.nodes_by_provider_id(provider_id)  # An empty provider ID matches no node.
    if nodes:
        return AwaitingNodes(node_claim, nodes)
    if not provider_id and _is_launch_unknown(view, node_claim):
        return LaunchUnknown(node_claim)
    if not provider_id or _is_instance_finished(view, node_claim, provider_id):
        return RemovingNodeClaimFinalizer(node_claim)
    if cause := _describe_ambiguous_node(view, node_claim):
        return NodeAmbiguous(node_claim, cause)
    return TerminatingInstance(node_claim, provider_id)


def _describe_ambiguous_node(view: View, node_claim: NodeClaim) -> str:
    """Describe a node that may be this NodeClaim's and run pods, or return "" if there is none.

    A re-registered kubelet may not have its providerID yet. If the NodeClaim never had a node, any
    undecodable node may be its own.
    """
    undecodable, name = view.decode_errors(NODES), node_claim.node_name
    for _, node_name in sorted(undecodable):
        if name in {"", node_name}:
            return f"node {node_name} cannot be decoded ({undecodable['', node_name]}); fix it"
    node = view.node(name)
    if node is not None and not node.provider_id:
        return f"node {name} has no providerID yet; wait for the cloud controller manager to set it"
    return ""


def find_provider_id(view: View, node_claim: NodeClaim) -> str:
    """Return the instance to terminate, from the status, the link annotation or the launch
    token.
    """
    if node_claim.provider_id:
        return node_claim.provider_id
    if node_claim.linked_to:
        # Nothing has verified the link annotation, so it may name an instance of another cloud.
        return (
            node_claim.linked_to if is_managed_scheme(node_claim.linked_to, view.identity) else ""
        )
    token, cluster = node_claim.launch_token, view.identity.cluster
    if not token:
        return ""
    launch = view.observation(QueryKind.LAUNCH, token)
    if launch is not None and launch.result is not None:
        return str(launch.result.provider_id)
    listed = view.observation(QueryKind.INSTANCES, cluster)
    if listed is not None:
        for instance in listed.result or ():
            if instance.token == token and instance.cluster == cluster:
                return str(instance.provider_id)
    return ""


def _is_launch_unknown(view: View, node_claim: NodeClaim) -> bool:
    """Check whether the launch may have created an instance that has not been found yet.

    It did not if the cloud rejected it, or if a list taken after
    ``timing.instanceVisibilityTimeout`` has no instance with its launch token.
    """
    if not node_claim.launch_token or node_claim.linked_to or not view.identity.scheme:
        return False
    launch = view.observation(QueryKind.LAUNCH, node_claim.launch_token)
    if launch is not None and launch.problem and not may_have_launched(launch.problem):
        return False
    listed = view.observation(QueryKind.INSTANCES, view.identity.cluster)
    if listed is None or listed.result is None:
        return True
    return instance_status.may_be_too_new_to_list(view, listed, node_claim)


def other_claimants(view: View, node_claim: NodeClaim, provider_id: str) -> tuple[NodeClaim, ...]:
    return tuple(
        other
        for other in view.node_claims_for_instance(provider_id)
        if other.uid != node_claim.uid and not other.is_deleting
    )


def _is_instance_finished(view: View, node_claim: NodeClaim, provider_id: str) -> bool:
    if instance_status.is_terminating_or_gone(view, provider_id, node_claim):
        return True
    # If the cloud rejects the link annotation's providerID as malformed, there is no such instance.
    obs = view.observation(QueryKind.TERMINATION, provider_id)
    is_malformed = (
        obs is not None and obs.problem is not None and obs.problem.kind is ProblemKind.INVALID
    )
    return is_malformed and not node_claim.provider_id


def reconcile(view: View, phase: Phase, moment: Moment) -> Step[Any]:
    match phase:
        case InstanceShared():
            return _release_shared(view, phase)
        case AwaitingNodes(node_claim, nodes):
            return _delete_nodes(view, node_claim, nodes, moment)
        case NodeAmbiguous(node_claim, cause):
            return _report_ambiguous_node(view, node_claim, cause, moment)
        case TerminatingInstance(node_claim, provider_id):
            return _terminate(view, node_claim, provider_id, moment)
        case LaunchUnknown(node_claim):
            return _await_instance(view, node_claim, moment)
        case RemovingNodeClaimFinalizer(node_claim):
            return Step(
                effects=(
                    _remove_termination_finalizer(
                        node_claim, "its instance is terminating or gone"
                    ),
                )
            )
        case never:
            assert_never(never)


def _release_shared(view: View, phase: InstanceShared) -> Step[Any]:
    """Transfer the node to the other NodeClaims first, in a separate step."""
    node_claim, others = phase.node_claim, phase.others
    listed = ", ".join(other.name for other in others)
    verdict = Verdict(
        subject=object_ref(node_claim),
        method=Method.LIFECYCLE,
        reason=Reason.DUPLICATE_PROVIDER_ID,
        message=(
            f"removing {node_claim.display_name} only: "
            f"{node_claim.terms.claim_noun} {listed} also claims instance "
            f"{phase.provider_id}, so the instance and its node are kept; delete that "
            f"{node_claim.terms.claim_kind} too to terminate them"
        ),
        evidence={"provider_id": phase.provider_id, "others": len(others)},
        event="ClaimedTwice",
        is_warning=True,
        is_blocking=False,
        also_publish_on=tuple(object_ref(other) for other in others),
    )
    new_owners = tuple(other for other in others if is_managed_node_claim(other, view.identity))
    transfers = tuple(
        _transfer_ownership(node, node_claim, new_owners)
        for node in view.nodes_by_provider_id(phase.provider_id)
        if node.metadata.is_owned_by(node_claim.uid)
        and has_managed_by_annotation(node.metadata.annotations, view.identity)
    )
    if transfers:
        return Step(effects=transfers, verdicts=(verdict,))
    release = _remove_termination_finalizer(
        node_claim, f"{node_claim.terms.claim_noun} {listed} also claims its instance"
    )
    return Step(effects=(release, *publish(verdict)), verdicts=(verdict,))


def _transfer_ownership(
    node: Node, node_claim: NodeClaim, new_owners: tuple[NodeClaim, ...]
) -> Patch:
    leaving = {node_claim.uid, *(new_owner.uid for new_owner in new_owners)}
    kept = tuple(ref for ref in node.metadata.owner_references if ref.uid not in leaving)
    owners = (*kept, *(owner_reference(new_owner) for new_owner in new_owners))
    return set_owners(
        node,
        owners,
        cause=f"{node_claim.display_name} is being deleted, and another claims the instance",
    )


def _delete_nodes(
    view: View, node_claim: NodeClaim, nodes: tuple[Node, ...], moment: Moment
) -> Step[Any]:
    """Delete the NodeClaim's nodes; their own finalizer drains them."""
    verdict = Verdict(
        subject=object_ref(node_claim),
        method=Method.LIFECYCLE,
        reason=Reason.NODES_REMAINING,
        message=(
            f"{node_claim.display_name} is waiting for its nodes to drain: "
            f"{', '.join(node.name for node in nodes)}"
        ),
        evidence={"nodes": len(nodes)},
        event="AwaitingNodes",
    )
    cause = f"its {node_claim.display_name} is being deleted"
    deletions = tuple(
        delete_node(n, view.identity.cluster, cause=cause) for n in nodes if not n.is_deleting
    )
    # Poll: node events do not enqueue a NodeClaim whose status lacks the providerID.
    requeue_at = moment.after(view.settings.timing.resync_interval_s)
    marks = gone_nodes.mark_terminating(view, node_claim.provider_id, moment)
    if marks or node_claim.is_gone:  # Its nodes are drained, so the verdict would be wrong.
        return Step(effects=(*deletions, *marks), wake_at=requeue_at)
    return Step(effects=(*deletions, *publish(verdict)), verdicts=(verdict,), wake_at=requeue_at)


def _report_ambiguous_node(
    view: View, node_claim: NodeClaim, cause: str, moment: Moment
) -> Step[Any]:
    verdict = Verdict(
        subject=object_ref(node_claim),
        method=Method.LIFECYCLE,
        reason=Reason.NODE_AMBIGUOUS,
        message=(
            f"keeping {node_claim.display_name} and its instance, which may still run pods: "
            f"{cause}, "
            "or delete the node if it belongs to another instance"
        ),
        event="NodeDoubtful",
        is_warning=True,
    )
    requeue_at = moment.after(view.settings.timing.resync_interval_s)
    return report_step(verdict, wake_at=requeue_at)


def _await_instance(view: View, node_claim: NodeClaim, moment: Moment) -> Step[Any]:
    timing, cluster = view.settings.timing, view.identity.cluster
    listed = view.observation(QueryKind.INSTANCES, cluster)
    if listed is not None and listed.problem is not None:
        cause = "checking whether the launch created an instance"
        query = Observe(kind=QueryKind.INSTANCES, subject=cluster, cause=cause)
        verdict = live_reads.read_error_verdict(
            object_ref(node_claim), Method.LIFECYCLE, query, listed.problem
        )
    else:
        verdict = Verdict(
            subject=object_ref(node_claim),
            method=Method.LIFECYCLE,
            reason=Reason.AWAITING_CONFIRMATION,
            message=(
                f"{node_claim.display_name} was deleted during its launch; keeping it until its "
                "instance is found, or none has appeared for "
                f"{timing.instance_visibility_timeout_s:g}s (timing.instanceVisibilityTimeout)"
            ),
            evidence={"token": node_claim.launch_token},
            event="AwaitingInstance",
        )
    return report_step(verdict, wake_at=moment.after(timing.instance_check_interval_s))


def _terminate(view: View, node_claim: NodeClaim, provider_id: str, moment: Moment) -> Step[Any]:
    due = instance_status.termination_retry_at(view, provider_id)
    if due is not None and moment.mono < due:
        verdict = instance_status.termination_error_verdict(
            view, object_ref(node_claim), Method.LIFECYCLE, provider_id
        )
        check = instance_status.check_state(view, provider_id)
        return Step(effects=(*check, *publish(verdict)), verdicts=(verdict,), wake_at=due)
    # The watch may have missed the node.
    had_node = bool(node_claim.node_name)
    read = (
        live_reads.get_node(view, node_claim)
        if had_node
        else live_reads.list_nodes(view, node_claim)
    )
    read_step = live_reads.ensure_fresh(view, read, 0.0, moment)
    if read_step is not None:
        return read_step
    terminate = Terminate(
        provider_id=provider_id, node_claim=object_ref(node_claim), cause="its last node is gone"
    )
    return Step(
        effects=(terminate,), wake_at=moment.after(view.settings.timing.terminate_retry_interval_s)
    )


def _remove_termination_finalizer(node_claim: NodeClaim, cause: str) -> Patch:
    return remove_finalizer(node_claim, names.TERMINATION_FINALIZER, cause=cause)
