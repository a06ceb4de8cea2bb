"""Holds a node for its own state: an annotation, a missing label, a shutdown or a nomination."""

from collections.abc import Iterator
from datetime import datetime

from unmoor.model import names
from unmoor.model.core.meta import find_condition
from unmoor.model.core.node import Node
from unmoor.model.moment import Moment, add_seconds, rfc3339
from unmoor.model.state.modes import get_mode
from unmoor.model.state.snapshot import View
from unmoor.policy import do_not_disrupt
from unmoor.policy.holds.types import HoldContext
from unmoor.policy.provisioning import nomination
from unmoor.policy.shutdown import status
from unmoor.policy.types import Candidate
from unmoor.steps.verdict import Ends, Hold, Reason, describe_until

REQUIRED_LABELS = (names.CAPACITY_TYPE, names.ZONE)


def check_annotation(_: HoldContext, candidate: Candidate) -> Iterator[Hold]:
    if annotation := do_not_disrupt.get_node_protection(candidate.node, candidate.node_claim):
        cause = f'it has the annotation "{annotation}"'
        yield Hold(Reason.DO_NOT_DISRUPT, cause, "remove the annotation", Ends.BY_USER)


def check_labels(_: HoldContext, candidate: Candidate) -> Iterator[Hold]:
    labels, claim = candidate.node.metadata.labels, candidate.node_claim
    for label in REQUIRED_LABELS:
        if label not in labels and claim.origin.defaults.requires_node_labels:
            cause = f'the required label "{label}" is missing'
            remedy = "add the label with kubectl label node"
            yield Hold(Reason.LABEL_MISSING, cause, remedy, Ends.BY_USER, omits_remedy=True)


def check_shutdown(ctx: HoldContext, candidate: Candidate) -> Iterator[Hold]:
    node, reason = candidate.node, Reason.SHUTTING_DOWN
    remedy = "wait until it is back; if it already is, start its agent"
    if status.is_announced_by_kubelet(node) or (node.has_shutdown_taint and node.is_ready):
        yield Hold(reason, "it is shutting down", remedy, Ends.WITH_CAUSE, omits_remedy=True)
    elif until := _get_reboot_deadline(ctx.view, node, ctx.moment):
        yield Hold(
            reason,
            "it may be rebooting",
            remedy,
            Ends.AT_TIME,
            until,
            describe_until(until),
            detail=f"skipped until {rfc3339(until)}",
            omits_remedy=True,
        )


def _get_reboot_deadline(view: View, node: Node, moment: Moment) -> datetime | None:
    """Return until when a node that may be rebooting is skipped.

    The time is limited, since the node may stay off.
    """
    ready = find_condition(node.status.conditions, "Ready") if node.has_shutdown_taint else None
    since = ready.last_transition_time if ready else None
    limit_s = view.settings.timing.reboot_timeout_s
    if since is None or not moment.is_recent(since, limit_s):
        return None
    return add_seconds(since, limit_s)


def check_nomination(ctx: HoldContext, candidate: Candidate) -> Iterator[Hold]:
    view, node = ctx.view, candidate.node
    # Pending pods may be nominated to a node that never initializes for as long as it exists.
    if node.is_initialized and (pod := nomination.find_nominated_pod(view, node, ctx.moment)):
        cause = f"it is nominated for the pending pod {pod.namespace}/{pod.name}"
    elif get_mode(view.identity).may_be_nominated(view, candidate.node_claim, ctx.moment):
        cause = "it is new, and Karpenter may expect pending pods on it"
    else:
        return
    yield Hold(
        Reason.NOMINATED, cause, "wait until that pod is scheduled", Ends.SOON, omits_remedy=True
    )
