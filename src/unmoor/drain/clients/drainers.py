"""Recognizes who is draining a node, and the hard end and the patience of that client.

The first row that matches decides. ``facts.patience`` says what the two values mean.

| sign on the node | hard end | patience |
|---|---|---|
| none, or the node is unreachable, or it has ``unmoor.dev/webhook: "false"`` | The webhook admits everything. | |
| a command of unmoor | as for the other signs | as for a cordon |
| Karpenter's drain at the end of a capacity reservation or block | the end of the notice | endless |
| a spot warning, or Karpenter or EKS draining a spot node without a known reason | the end of the notice | endless |
| a mark of aws-node-termination-handler, or its own request | the end of the notice | endless |
| one of Karpenter's taints | ``terminationGracePeriod``, the reboot's grace period, or the end of a capacity block | ``unmoor.maxWait`` |
| cluster-autoscaler's taint | none | endless |
| any other cordon | none | ``unmoor.webhookCordonWait`` |

A command has asked the table before its own evictions, so the webhook admits those. A process that
runs no commands cannot tell them from other evictions on that node, and admits them all.
"""  # noqa: E501

from datetime import datetime
from enum import Enum, auto
from math import inf
from typing import NamedTuple

from unmoor.drain import pods
from unmoor.drain.clients import waits
from unmoor.drain.deadlines import capacity_blocks, forced_drain, reclaim
from unmoor.drain.facts import voluntary_drain
from unmoor.model import kinds, names, spelling
from unmoor.model.core import taint
from unmoor.model.core.meta import find_condition
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.memo import by_identity, memoize
from unmoor.model.moment import add_seconds
from unmoor.model.state.modes import get_mode
from unmoor.model.state.observations import Problem, QueryKind
from unmoor.model.state.snapshot import View

SPOT_NOTICE_S = 120.0
SHORT_SPOT_NOTICE_S = 30.0
_SPOT_EVENT = "SpotInterrupted"
"""If Karpenter is draining a node already, this event is its only sign of a spot warning."""
_RESERVATION_EVENT = "CapacityReservationInstanceInterrupted"
"""The owner of an interruptible reservation takes it back, with the notice of a spot instance."""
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
    RESERVATION = "before its capacity reservation ends"
    SPOT = "as a spot node that may have been warned"
    HANDLER = f"by {_HANDLER}"
    KARPENTER = "by Karpenter"
    AUTOSCALER = "by cluster-autoscaler"
    CORDON = "after a cordon"


_WITH_NOTICE = frozenset({Drainer.RESERVATION, Drainer.SPOT, Drainer.HANDLER})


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


class _Notice(NamedTuple):
    end: datetime
    length_s: float


@memoize(key=by_identity)
def find_drainer(view: View, node: Node) -> Drainer | None:
    """Return the row of the table that matches the node, or None for the first."""
    if not _has_sign(view, node) or node.is_unreachable or is_opted_out(node):
        return None
    if _is_drained_by_command(view, node):
        return Drainer.COMMAND
    if _find_reservation_notice(view, node):
        return Drainer.RESERVATION
    is_removed = node.has_taint(names.KARPENTER_DISRUPTED)
    may_be_warned = is_removed and _is_spot(node) and not _is_voluntary(view, node)
    if may_be_warned or _has_spot_warning(view, node):
        return Drainer.SPOT
    if _has_handler_mark(node):
        return Drainer.HANDLER
    if is_removed or node.has_taint(names.KARPENTER_REBOOTING):
        return Drainer.KARPENTER
    return Drainer.AUTOSCALER if _has_autoscaler_taint(node) else Drainer.CORDON


def find_drainer_for_user(view: View, node: Node, username: str) -> Drainer | None:
    """The termination handler and EKS only cordon a node, so they are known by their user names."""
    drainer = find_drainer(view, node)
    if drainer not in {None, *_WITH_NOTICE} and _HANDLER in username:
        return Drainer.HANDLER
    is_eks = drainer is Drainer.CORDON and username == _EKS_USER
    return Drainer.SPOT if is_eks and _is_spot(node) else drainer


def is_guarded(view: View, node: Node) -> bool:
    """Return whether the webhook of this process keeps the floors in another client's drain."""
    return view.identity.has_webhook and find_drainer(view, node) not in {None, Drainer.COMMAND}


def get_waits(view: View, node: Node) -> waits.Waits:
    """Return the client's waits. The latest are only in memory, as are all of a read-only node."""
    seen = view.observation(QueryKind.EXTERNAL_DRAIN, node.name)
    return waits.merge(waits.read_clients(node), (seen.result if seen else None) or {})


def is_held(view: View, node: Node) -> bool:
    """Return whether the webhook has refused an eviction, and so runs the node's surges.

    Its released pods show that too, so a user who removes the record undoes no surge.
    """
    if not is_guarded(view, node):
        return False
    releasers = (pod.metadata.labels.get(names.SURGING) for pod in view.pods_on(node.name))
    has_refused = any(wait.is_held for wait in get_waits(view, node).values())
    return has_refused or names.SURGED_BY_WEBHOOK in releasers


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
    is_ending = has_notice(view, node) and not _is_only_cordoned(view, node)
    return is_ending or is_left_by_command(view, node, pod)


def has_notice(view: View, node: Node) -> bool:
    """Return whether the node is drained because its instance is about to end."""
    return find_drainer(view, node) in _WITH_NOTICE


def _is_only_cordoned(view: View, node: Node) -> bool:
    """A user may leave a node cordoned for days without evicting any pod."""
    if node.is_deleting or node.has_taint(names.KARPENTER_DISRUPTED) or is_held(view, node):
        return False
    has_evictions = view.observation(QueryKind.EXTERNAL_DRAIN, node.name) is not None
    return not (has_evictions or _has_spot_warning(view, node))


def get_limits(view: View, node: Node, since: datetime, username: str = "") -> Limits:
    """Return the limits of this user's drain, which began at ``since``."""
    drainer = find_drainer_for_user(view, node, username)
    termination = _get_karpenter_deadline(view, node)
    notice = _find_reservation_notice(view, node)
    if notice is None and (drainer in _WITH_NOTICE or _has_spot_warning(view, node)):
        notice = _Notice(_get_reclaim_time(view, node, since), _get_notice_s(node))
    if notice:
        end = min(notice.end, termination or notice.end)
        return Limits(Patience.ENDLESS, end, notice.length_s * forced_drain.MAX_GRACE_SHARE)
    if drainer is Drainer.KARPENTER or node.has_taint(names.KARPENTER_REBOOTING):
        return Limits(Patience.MAX_WAIT, termination, _get_max_grace_s(view, node))
    return Limits(Patience.ENDLESS if drainer is Drainer.AUTOSCALER else Patience.CORDON)


def _has_sign(view: View, node: Node) -> bool:
    return node.is_cordoned_or_tainted or _has_spot_warning(view, node)


def is_opted_out(node: Node) -> bool:
    return spelling.get_word(node.metadata.annotations, names.WEBHOOK) == names.FALSE


def find_write_denial(view: View, node: Node) -> Problem | None:
    """Some platforms, such as AKS Automatic, deny changes to the nodes that they manage."""
    write = view.observation(QueryKind.WRITE, node.uid)
    problem = write.problem if write else None
    return problem if problem and problem.is_denial else None


def describe_opt_out(view: View, node: Node, pod: Pod) -> str:
    """Return the remedy for a user who cannot wait for the pod."""
    command = f"annotate --overwrite node {node.name}"
    if find_write_denial(view, node):
        command = f"label --overwrite namespace {pod.namespace}"
    return f"accept the downtime with `kubectl {command} {names.WEBHOOK}={names.FALSE}`"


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
    has_event = node.uid in _get_warning_times(view, _SPOT_EVENT)
    return has_event or reclaim.get_reclaim_time(view, node) is not None


def _find_reservation_notice(view: View, node: Node) -> _Notice | None:
    if warned_at := _get_warning_times(view, _RESERVATION_EVENT).get(node.uid):
        return _Notice(add_seconds(warned_at, SPOT_NOTICE_S), SPOT_NOTICE_S)
    claim = view.node_claim_for_node(node)
    if claim is None or (deleted_at := claim.metadata.deletion_timestamp) is None:
        return None
    if block := capacity_blocks.find_block(view, claim.metadata.labels):
        start = block.deleted_at if deleted_at >= block.deleted_at else None
    else:
        # Webhook mode reads no node classes, so a deletion without a known reason may be the end.
        is_in_block = node.metadata.labels.get(names.RESERVATION_TYPE) == names.CAPACITY_BLOCK
        start = deleted_at if is_in_block and not _is_voluntary(view, node) else None
    notice_s = capacity_blocks.NOTICE_S
    return _Notice(add_seconds(start, notice_s), notice_s) if start else None


@memoize(kinds.EVENTS)
def _get_warning_times(view: View, reason: str) -> dict[str, datetime]:
    """Return when each object first got an event with this reason, by UID."""
    events = (event for event in view.all(kinds.EVENTS).values() if event.reason == reason)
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
    warned_at = _get_warning_times(view, _SPOT_EVENT).get(node.uid) or min(signs)
    return add_seconds(warned_at, _get_notice_s(node))


def _get_notice_s(node: Node) -> float:
    is_short = node.provider_id.startswith(_SHORT_NOTICE_PROVIDERS)
    return SHORT_SPOT_NOTICE_S if is_short else SPOT_NOTICE_S


def _get_karpenter_deadline(view: View, node: Node) -> datetime | None:
    """Return when a drain by Karpenter ends, whether or not its pods have left."""
    if (claim := view.node_claim_for_node(node)) is None:
        return None
    block = capacity_blocks.find_block(view, claim.metadata.labels)
    ends = (
        _get_termination_time(view, node),
        None if claim.is_deleting else claim.reboot_deadline,  # A deletion cancels the reboot.
        block and add_seconds(block.deleted_at, capacity_blocks.NOTICE_S),
    )
    return min(filter(None, ends), default=None)


def _get_max_grace_s(view: View, node: Node) -> float:
    """Return how much of the ``terminationGracePeriod`` a pod's grace period may claim.

    Karpenter deletes a pod in time for its whole grace period, so holding it longer gains nothing.
    In standalone mode, nothing deletes a pod before the period has ended.
    """
    claim, period_s = view.node_claim_for_node(node), forced_drain.get_grace_period_s(view, node)
    is_standalone = claim is not None and bool(claim.managed_by)
    return period_s * forced_drain.MAX_GRACE_SHARE if is_standalone and period_s else inf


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
