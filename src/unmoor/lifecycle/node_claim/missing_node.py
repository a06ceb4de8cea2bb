"""Handles a NodeClaim whose node was force-deleted.

The instance keeps running and costing money. Restarting the kubelet brings the node back, so a
warning with the deadline is published at once. After the deadline the NodeClaim is deleted.

Live reads confirm that the node is missing, and that no pod is bound to it before the deletion.
"""

from datetime import datetime
from typing import Any

import msgspec

from unmoor.lifecycle import instance_status, live_reads
from unmoor.lifecycle.node_claim.launch import delete_failed_node_claim
from unmoor.model.karpenter.node_claim import CLAIM_REGISTERED, NodeClaim
from unmoor.model.kinds import NODES, object_ref
from unmoor.model.moment import Moment, add_seconds, rfc3339
from unmoor.model.state.snapshot import View
from unmoor.steps.step import Step, report_step
from unmoor.steps.verdict import Method, Reason, Verdict


def needs_recovery(view: View, node_claim: NodeClaim) -> bool:
    """Check whether a registered NodeClaim has lost its node while its instance is running.

    Garbage collection handles an instance that is terminating or gone.
    """
    is_terminating = instance_status.is_terminating_or_gone(view, node_claim.provider_id)
    return not is_terminating and is_node_missing(view, node_claim)


def is_node_missing(view: View, node_claim: NodeClaim) -> bool:
    """Check that the NodeClaim had a node, and that no existing node can be its own.

    A re-registered kubelet may not have its providerID yet.
    """
    if (
        not node_claim.node_name
        or view.nodes_by_provider_id(node_claim.provider_id)
        or view.decode_errors(NODES)
    ):
        return False
    node = view.node(node_claim.node_name)
    return node is None or bool(node.provider_id)


def missing_since(node_claim: NodeClaim, moment: Moment) -> datetime:
    condition = node_claim.condition(CLAIM_REGISTERED)
    since = None if condition is None or condition.is_true else condition.last_transition_time
    return since or moment.wall  # No condition yet: the timeout starts now.


def confirm_missing(view: View, node_claim: NodeClaim, moment: Moment) -> Step[Any] | None:
    """Read the node live. Returns None once the result is in the view."""
    return live_reads.ensure_fresh(view, live_reads.get_node(view, node_claim), 0.0, moment)


def report_missing(view: View, node_claim: NodeClaim, moment: Moment) -> Step[Any]:
    if not is_node_missing(view, node_claim):
        return Step()
    until = add_seconds(
        missing_since(node_claim, moment), view.settings.timing.missing_node_timeout_s
    )
    verdict = _node_lost_verdict(
        node_claim,
        f"node {node_claim.node_name} of {node_claim.display_name} was removed without "
        "being terminated; "
        f"restart its kubelet to register it again; if no node registers by {rfc3339(until)} "
        f"(timing.missingNodeTimeout), the {node_claim.terms.claim_noun} is deleted and its "
        "instance "
        "terminated",
    )
    return report_step(verdict)


def delete_node_claim(view: View, node_claim: NodeClaim, moment: Moment) -> Step[Any]:
    read_step = confirm_missing(view, node_claim, moment)
    if read_step is not None:
        return read_step
    if (
        view.node(node_claim.node_name) is None
    ):  # Otherwise the pods belong to the node of another NodeClaim.
        read = live_reads.list_missing_node_pods(view, node_claim)
        read_step = live_reads.ensure_fresh(view, read, 0.0, moment)
        if read_step is not None:
            return read_step
        if pods := _bound_pods(view, node_claim):
            return _wait_for_pods(view, node_claim, pods, moment)
    limit_min = view.settings.timing.missing_node_timeout_s / 60
    verdict = _node_lost_verdict(
        node_claim,
        f"node {node_claim.node_name} of {node_claim.display_name} has been missing for "
        f"{limit_min:g}m; "
        f"deleting the {node_claim.terms.claim_noun} and terminating its instance",
    )
    return delete_failed_node_claim(
        node_claim, verdict, cause="its node did not come back", metric_reason="liveness"
    )


def _bound_pods(view: View, node_claim: NodeClaim) -> tuple[str, ...]:
    """Return the pods that may still run there. PodGC deletes the pods of a missing node."""
    bound = [pod.key for pod in view.pods_on(node_claim.node_name) if not pod.is_terminal]
    undecodable = [key for key, _ in view.unreadable_pods_on(node_claim.node_name)]
    return tuple("/".join(key) for key in sorted({*bound, *undecodable}))


def _wait_for_pods(
    view: View, node_claim: NodeClaim, pods: tuple[str, ...], moment: Moment
) -> Step[Any]:
    verdict = _node_lost_verdict(
        node_claim,
        f"node {node_claim.node_name} of {node_claim.display_name} has been missing for "
        "longer than "
        f"timing.missingNodeTimeout, but pod {pods[0]} is still bound to it; keeping the "
        f"{node_claim.terms.claim_noun} until no pod is bound; restart the kubelet, or delete the "
        "pods if they no longer run",
    )
    requeue_at = moment.after(view.settings.timing.resync_interval_s)
    with_count = msgspec.structs.replace(verdict, evidence={**verdict.evidence, "pods": len(pods)})
    return report_step(with_count, wake_at=requeue_at)


def _node_lost_verdict(node_claim: NodeClaim, message: str) -> Verdict:
    return Verdict(
        subject=object_ref(node_claim),
        method=Method.LIFECYCLE,
        reason=Reason.NODE_LOST,
        message=message,
        evidence={"provider_id": node_claim.provider_id, "node": node_claim.node_name},
        event="NodeLost",
        is_warning=True,
    )
