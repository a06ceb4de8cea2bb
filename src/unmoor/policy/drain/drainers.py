"""Recognizes who is draining a node, and the hard end and the patience of that client.

The first row that matches decides. ``pod_moves.patience`` says what the two values mean.

| sign on the node | hard end | patience |
|---|---|---|
| none, or the node is unreachable, or it has ``unmoor.dev/webhook: "false"`` | The webhook admits everything. | |
| a command of unmoor | as for the other signs | as for a cordon |
| a spot warning, or Karpenter or EKS draining a spot node without a known reason | the end of the notice | endless |
| a mark of aws-node-termination-handler, or its own request | the end of the notice | endless |
| Karpenter's taint | ``terminationGracePeriod`` | ``unmoor.maxWait`` |
| cluster-autoscaler's taint | none | endless |
| any other cordon | none | ``unmoor.webhookCordonWait`` |

A command has asked the table before its own evictions, so the webhook admits those. A process that
runs no commands cannot tell them from other evictions on that node, and admits them all.
"""  # noqa: E501

from datetime import datetime
from enum import Enum, auto
from math import inf
from typing import NamedTuple

from unmoor.model import kinds, names, spelling
from unmoor.model.core import taint
from unmoor.model.core.meta import find_condition
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.memo import by_identity, memoize
from unmoor.model.moment import add_seconds
from unmoor.model.state.observations import QueryKind
from unmoor.model.state.snapshot import View
from unmoor.policy import pods
from unmoor.policy.drain import forced_drain, reclaim, voluntary_drain, waits
from unmoor.policy.modes.modes import get_mode

SPOT_NOTICE_S = 120.0
SHORT_SPOT_NOTICE_S = 30.0
WARNING_EVENT = "SpotInterrupted"
"""If Karpenter is draining a node already, this event is its only sign of a spot warning."""
_HANDLER = "aws-node-termination-handler"
"""The handler gives up after two minutes for any kind of event, and the instance then ends."""
_EKS_USER = "eks:node-manager"
_SHORT_NOTICE_PROVIDERS = ("gce://", "azure://")
_WARNING_TAINTS = (f"{_HANDLER}/spot-itn", "cloud.google.com/impending-node-termination")
_WARNING_CONDITION = "PreemptionScheduled"
_VOLUNTARY_CONDITION = "DisruptionReason"


class Drainer(Enum):
    """The rows of the table. Each value continues the words "the node is drained"."""

    COMMAND = "by a command of unmoor"
    SPOT = "as a spot node that may have been warned"
    HANDLER = f"by {_HANDLER}"
    KARPENTER = "by Karpenter"
    AUTOSCALER = "by cluster-autoscaler"
    CORDON = "after a cordon"


class Patience(Enum):
    """How long a pod waits for its workload before it may go below the floor."""

    ENDLESS = auto()
    MAX_WAIT = auto()
    MOVE = auto()
    """It ends when the move times out."""
    CORDON = auto()


class Limits(NamedTuple):
    """What a drainer supplies. A pod's grace period may claim ``max_grace_s`` before the end."""

    patience: Patience
    hard_end: datetime | None = None
    max_grace_s: float = inf


@memoize(key=by_identity)
def find_drainer(view: View, node: Node) -> Drainer | None:
    """Return the row of the table that matches the node, or None for the first."""
    if not _has_sign(view, node) or node.is_unreachable or is_opted_out(node):
        return None
    if _is_drained_by_command(view, node):
        return Drainer.COMMAND
    is_karpenter = node.has_taint(names.KARPENTER_DISRUPTED)
    may_be_warned = is_karpenter and _is_spot(node) and not _is_voluntary(view, node)
    if may_be_warned or _has_spot_warning(view, node):
        return Drainer.SPOT
    if _has_handler_mark(node):
        return Drainer.HANDLER
    if is_karpenter:
        return Drainer.KARPENTER
    return Drainer.AUTOSCALER if _has_autoscaler_taint(node) else Drainer.CORDON


def find_drainer_for_user(view: View, node: Node, username: str) -> Drainer | None:
    """The termination handler and EKS only cordon a node, so they are known by their user names."""
    drainer = find_drainer(view, node)
    if drainer not in {None, Drainer.SPOT} and _HANDLER in username:
        return Drainer.HANDLER
    is_eks = drainer is Drainer.CORDON and username == _EKS_USER
    return Drainer.SPOT if is_eks and _is_spot(node) else drainer


def is_guarded(view: View, node: Node) -> bool:
    """Return whether the webhook of this process keeps the floors in another client's drain."""
    return view.identity.has_webhook and find_drainer(view, node) not in {None, Drainer.COMMAND}


def is_held(view: View, node: Node) -> bool:
    """Return whether the webhook has refused an eviction, and so runs the node's surges."""
    return is_guarded(view, node) and any(w.is_held for w in waits.read_clients(node).values())


def is_left_by_command(view: View, node: Node, pod: Pod) -> bool:
    """A command leaves the pods that would only return to the node until it has deleted it."""
    if not view.identity.runs_commands:
        return _shows_command_drain(node)  # That command's process keeps the floors.
    if voluntary_drain.get_draining_command(view, node) is None:
        return False
    return pods.tolerates_cordon(pod) and get_mode(view.identity).is_being_removed(view, node)


def is_held_briefly(view: View, node: Node, pod: Pod) -> bool:
    """Return whether the pod is evicted so soon that other drains must not rely on it."""
    if not is_guarded(view, node):
        return False
    has_notice = find_drainer(view, node) in {Drainer.SPOT, Drainer.HANDLER}
    return (has_notice and not _is_only_cordoned(view, node)) or is_left_by_command(view, node, pod)


def _is_only_cordoned(view: View, node: Node) -> bool:
    """A user may leave a node cordoned for days without evicting any pod."""
    if node.is_deleting or node.has_taint(names.KARPENTER_DISRUPTED) or is_held(view, node):
        return False
    has_evictions = view.observation(QueryKind.EXTERNAL_DRAIN, node.name) is not None
    return not (has_evictions or _has_spot_warning(view, node))


def get_limits(view: View, node: Node, since: datetime, username: str = "") -> Limits:
    """Return the limits of this user's drain, which began at ``since``."""
    drainer = find_drainer_for_user(view, node, username)
    termination = _get_termination_time(view, node)
    if drainer in {Drainer.SPOT, Drainer.HANDLER} or _has_spot_warning(view, node):
        end = min(filter(None, (_get_reclaim_time(view, node, since), termination)))
        return Limits(Patience.ENDLESS, end, _get_notice_s(node) * forced_drain.MAX_GRACE_SHARE)
    if drainer is Drainer.KARPENTER:
        return Limits(Patience.MAX_WAIT, termination)
    return Limits(Patience.ENDLESS if drainer is Drainer.AUTOSCALER else Patience.CORDON)


def _has_sign(view: View, node: Node) -> bool:
    return node.is_cordoned_or_tainted or _has_spot_warning(view, node)


def is_opted_out(node: Node) -> bool:
    return spelling.get_word(node.metadata.annotations, names.WEBHOOK) == names.FALSE


def describe_opt_out(node: Node) -> str:
    """Return the remedy for a user who cannot wait for the node's drain."""
    command = f"kubectl annotate --overwrite node {node.name} {names.WEBHOOK}={names.FALSE}"
    return f"accept the downtime with `{command}`"


def _is_drained_by_command(view: View, node: Node) -> bool:
    """Until its drain begins, a command accounts only for the signs that it has set itself."""
    if not view.identity.runs_commands:
        return _shows_command_drain(node)
    if voluntary_drain.get_command(view, node) is None:
        return False
    mode = get_mode(view.identity)
    if mode.is_disrupted_by_another(view, node) or voluntary_drain.is_interrupted(view, node):
        return False
    if voluntary_drain.get_draining_command(view, node):
        return True
    has_other_cordon = node.spec.unschedulable and not node.has_managed_cordon
    return not (node.is_deleting or has_other_cordon or _has_autoscaler_taint(node))


def _shows_command_drain(node: Node) -> bool:
    """The disruption annotation alone may be stale, or name a command that is still pending."""
    if not node.disruption:
        return False
    is_deleted_by_command = node.metadata.annotations.get(names.DELETED_BY) == node.disruption
    is_removed = node.is_deleting and node.has_managed_cordon
    return node.has_drain_signal or is_deleted_by_command or is_removed


def _has_autoscaler_taint(node: Node) -> bool:
    taints = node.spec.taints
    return any(t.key == names.TO_BE_DELETED and not taint.is_drain_signal(t) for t in taints)


def _has_handler_mark(node: Node) -> bool:
    """The handler sets no taint by default, and labels a node only for scheduled maintenance."""
    keys = (*(t.key for t in node.spec.taints), *node.metadata.labels)
    return any(key.startswith(f"{_HANDLER}/") for key in keys)


def _is_spot(node: Node) -> bool:
    return names.get_capacity_type(node.metadata.labels) == names.SPOT


def _has_spot_warning(view: View, node: Node) -> bool:
    condition = find_condition(node.status.conditions, _WARNING_CONDITION)
    if (condition and condition.is_true) or any(map(node.has_taint, _WARNING_TAINTS)):
        return True
    return node.uid in _get_warning_times(view) or reclaim.get_reclaim_time(view, node) is not None


@memoize(kinds.EVENTS)
def _get_warning_times(view: View) -> dict[str, datetime]:
    """Return when each object first got Karpenter's event, by UID."""
    events = (event for event in view.all(kinds.EVENTS).values() if event.reason == WARNING_EVENT)
    times = [(e.first_timestamp or e.created_at, e.involved_object.uid) for e in events]
    return {uid: time for time, uid in sorted(times, reverse=True) if uid}


def _is_voluntary(view: View, node: Node) -> bool:
    """After a spot warning, Karpenter sets the same taint as in any drain."""
    if (claim := view.node_claim_for_node(node)) is None:
        return False
    expiry, deleted_at = forced_drain.get_expiry_time(view, node), claim.metadata.deletion_timestamp
    return claim.has(_VOLUNTARY_CONDITION) or bool(expiry and deleted_at and deleted_at >= expiry)


def _get_reclaim_time(view: View, node: Node, since: datetime) -> datetime:
    """Without a recorded warning, the notice counts from the earliest sign of the drain."""
    if recorded := reclaim.get_reclaim_time(view, node):
        return recorded
    removed = (node, *view.node_claims_by_provider_id(node.provider_id))
    signs = (since, *filter(None, (obj.metadata.deletion_timestamp for obj in removed)))
    warned_at = _get_warning_times(view).get(node.uid) or min(signs)
    return add_seconds(warned_at, _get_notice_s(node))


def _get_notice_s(node: Node) -> float:
    is_short = node.provider_id.startswith(_SHORT_NOTICE_PROVIDERS)
    return SHORT_SPOT_NOTICE_S if is_short else SPOT_NOTICE_S


def _get_termination_time(view: View, node: Node) -> datetime | None:
    """Return the end of the NodeClaim's ``terminationGracePeriod``, once it is deleted."""
    if (claim := view.node_claim_for_node(node)) is None:
        return None
    annotations = claim.metadata.annotations
    if stamped := waits.parse_time(annotations.get(names.KARPENTER_TERMINATION_TIME, "")):
        return stamped
    deleted_at = claim.metadata.deletion_timestamp
    period_s = forced_drain.get_grace_period_s(view, node)
    return None if deleted_at is None or period_s is None else add_seconds(deleted_at, period_s)
