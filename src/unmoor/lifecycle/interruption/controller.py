"""Handles one interruption notice: deletes the affected NodeClaims, then acknowledges it.

Deleting a NodeClaim cordons, drains and terminates its node. Pauses, budgets, circuit breakers and
do-not-evict do not apply, because the cloud does not wait; PDBs do. A notice is acknowledged
only once the view shows its effect, so after a crash the queue delivers it again.
"""

from functools import reduce

import msgspec

from unmoor.drain.facts import voluntary_drain
from unmoor.lifecycle.instance_status import proves_absence, report_ended_instance
from unmoor.lifecycle.rejected_writes import check_rejected_write
from unmoor.model import names
from unmoor.model.cloudprovider.interruption import SPOT_NOTICE_S, Interruption, InterruptionKind
from unmoor.model.cloudprovider.types import InstanceState, OfferingName
from unmoor.model.karpenter.node_claim import NodeClaim
from unmoor.model.kinds import CONFIG_MAPS, NODE_CLAIMS, object_ref
from unmoor.model.moment import Moment, rfc3339
from unmoor.model.state.observations import Observation, QueryKind
from unmoor.model.state.ownership import is_managed_node_claim
from unmoor.model.state.snapshot import View
from unmoor.policy.provisioning import launch_failures, offerings
from unmoor.steps.effects import (
    Acknowledge,
    Delete,
    MarkUnavailable,
    MetricSample,
    Observe,
    Patch,
    publish,
)
from unmoor.steps.step import Step, join, report_step
from unmoor.steps.verdict import Method, Reason, Verdict

UNMATCHED_WAIT_S = 120.0
"""How long a notice for an unknown instance is kept, in case a launching NodeClaim turns out to own
it.
"""
UNMATCHED_POLL_S = 1.0
STATE_LAG_S = 60.0
"""How long the cloud may still describe a stopping instance as running."""
STATE_POLL_S = 5.0

_MESSAGE_TYPES = {
    InterruptionKind.SPOT_WARNING: "SpotInterruptionKind",
    InterruptionKind.REBALANCE: "RebalanceRecommendationKind",
    InterruptionKind.SCHEDULED_CHANGE: "ScheduledChangeKind",
    InterruptionKind.STOPPING: "StateChangeKind",
    InterruptionKind.TERMINATING: "StateChangeKind",
    InterruptionKind.IGNORED: "NoOpKind",
}
"""Karpenter's values of the metric label ``message_type``."""
_EVENTS = {
    InterruptionKind.SPOT_WARNING: ("SpotInterrupted", "received a spot interruption warning"),
    InterruptionKind.REBALANCE: (
        "SpotRebalanceRecommendation",
        "is at elevated risk of a spot interruption",
    ),
    InterruptionKind.SCHEDULED_CHANGE: ("Unhealthy", "has a scheduled change"),
    InterruptionKind.STOPPING: ("Stopping", "is stopping"),
    InterruptionKind.TERMINATING: ("Terminating", "is terminating"),
}


class Memory(msgspec.Struct, frozen=True):
    """When the notice was first handled (monotonic). Redeliveries do not change it."""

    first_seen_at: float
    is_matched: bool = False
    """Whether the notice has named a managed NodeClaim, which may be gone by now."""


def reconcile(view: View, key: str, memory: Memory | None, moment: Moment) -> Step[Memory]:
    delivery: Observation[Interruption] | None = view.observation(QueryKind.INTERRUPTION, key)
    if delivery is None or delivery.result is None:
        return Step()
    notice = delivery.result
    metrics = _count_received(notice) if memory is None else ()
    memory = memory or Memory(delivery.at.mono)
    node_claims = [
        node_claim
        for instance_id in dict.fromkeys(notice.instance_ids)
        for node_claim in view.node_claims_with_instance_id(instance_id)
        if is_managed_node_claim(node_claim, view.identity)
    ]
    memory = Memory(memory.first_seen_at, memory.is_matched or bool(node_claims))
    steps = [
        join(step, report_step(*check_rejected_write(view, claim, Method.INTERRUPTION)))
        for claim in node_claims
        if (step := _interrupt(view, notice, claim, memory, moment)) is not None
    ]
    if _awaits_launch(view, notice, moment.mono - memory.first_seen_at):
        steps.append(Step(wake_at=moment.after(UNMATCHED_POLL_S)))
    if steps:
        return reduce(join, steps, Step(memory=memory, metrics=metrics))
    # The message is acknowledged only when nothing is left to do. After a crash before this point,
    # the queue delivers it again.
    done = Step[Memory](effects=(_acknowledge(notice, memory, moment),), metrics=metrics)
    return reduce(join, _report(view, notice, node_claims), done)


def _awaits_launch(view: View, notice: Interruption, age_s: float) -> bool:
    if age_s >= UNMATCHED_WAIT_S or all(
        map(view.node_claims_with_instance_id, notice.instance_ids)
    ):
        return False
    return bool(view.decode_errors(NODE_CLAIMS)) or any(
        is_managed_node_claim(node_claim, view.identity)
        for node_claim in view.node_claims_without_instance()
    )


def _interrupt(
    view: View, notice: Interruption, node_claim: NodeClaim, memory: Memory, moment: Moment
) -> Step[Memory] | None:
    """Return the next step for one claim, or None once the notice needs no more changes to it."""
    if notice.kind is InterruptionKind.SPOT_WARNING and node_claim.reclaim_at is None:
        return _record_spot_warning(view, notice, node_claim, moment)
    if notice.kind is InterruptionKind.REBALANCE:
        return None
    if node_claim.is_deleting and not _is_drained_voluntarily(view, node_claim):
        return None  # unmoor's own terminations also come back as notices, and are ignored here.
    is_failed_launch = notice.kind is InterruptionKind.TERMINATING and (
        launch_failures.is_awaiting_first_node(view, node_claim)
    )
    if notice.kind is InterruptionKind.STOPPING or is_failed_launch:
        return _delete_if_stopped(view, notice, node_claim, memory, moment)
    return _delete(view, notice, node_claim, moment)


def _is_drained_voluntarily(view: View, node_claim: NodeClaim) -> bool:
    """Return whether a command drains the NodeClaim's node, and may still keep a replica on it."""
    return any(
        pod.is_ready and not (pod.is_deleting or pod.is_daemon_or_static)
        for node in view.nodes_by_provider_id(node_claim.provider_id)
        if voluntary_drain.get_draining_command(view, node) is not None
        for pod in view.pods_on(node.name)
    )


def _record_spot_warning(
    view: View, notice: Interruption, node_claim: NodeClaim, moment: Moment
) -> Step[Memory]:
    """Write the deadline before the deletion, so that provisioning and the drain both see it."""
    reclaim_at = rfc3339(moment.plus(max(SPOT_NOTICE_S - moment.since_s(notice.sent_at), 0)))
    annotate = Patch(
        ref=object_ref(node_claim),
        body={"metadata": {"annotations": {names.RECLAIM_AT: reclaim_at}}},
        cause="spot interruption warning",
    )
    step = join(Step(effects=(annotate,), wake_at=moment.mono), _announce(view, notice, node_claim))
    if not (node_claim.instance_type and node_claim.zone):
        return step
    offering = str(OfferingName(node_claim.instance_type, node_claim.zone, names.SPOT))
    avoid = MarkUnavailable(
        kind=QueryKind.UNAVAILABLE_OFFERING,
        subject=offering,
        count=offerings.count_capacity_errors(view, offering, moment),
        cause="spot interruption warning",
    )
    # Mark the offering unavailable before the patch, which triggers provisioning.
    return join(Step(effects=(avoid,)), step)


def _delete_if_stopped(
    view: View, notice: Interruption, node_claim: NodeClaim, memory: Memory, moment: Moment
) -> Step[Memory] | None:
    """Ask the cloud first, since a late message may refer to a restarted instance.

    The answer also tells why a launch failed. A termination needs no confirmation, so it waits for
    that answer only for STATE_LAG_S.
    """
    provider_id = node_claim.provider_ids[0]
    obs = view.instance(provider_id)
    query_step = Step[Memory](
        effects=(
            Observe(
                kind=QueryKind.INSTANCE,
                subject=provider_id,
                cause="checking whether the instance has stopped",
            ),
        )
    )
    if obs is None or obs.requested_at < memory.first_seen_at:
        return query_step
    state = obs.result.state if obs.result is not None else None
    is_up = state in {InstanceState.PENDING, InstanceState.RUNNING}
    age_s = max(obs.requested_at - memory.first_seen_at, obs.at.since_s(notice.sent_at))
    is_overdue = notice.kind is InterruptionKind.TERMINATING and age_s >= STATE_LAG_S
    if is_overdue or proves_absence(view, obs, provider_id) or (state is not None and not is_up):
        # The failure is recorded before the deletion, which triggers provisioning.
        failure = report_ended_instance(view, node_claim, moment)
        return join(failure, _delete(view, notice, node_claim, moment))
    if is_up and age_s >= STATE_LAG_S:
        return None
    retry_at = obs.retry_at(STATE_POLL_S)
    return query_step if moment.mono >= retry_at else Step(wake_at=retry_at)


def _delete(
    view: View, notice: Interruption, node_claim: NodeClaim, moment: Moment
) -> Step[Memory]:
    """Delete the NodeClaim. If a command drains it, first record that the drain may not wait."""
    if _is_drained_voluntarily(view, node_claim):
        annotate = Patch(
            ref=object_ref(node_claim),
            body={"metadata": {"annotations": {names.INTERRUPTED: str(notice.kind)}}},
            cause=f"its instance {_EVENTS[notice.kind][1]}",
        )
        marked = Step[Memory](effects=(annotate,), wake_at=moment.mono)
        return (
            join(marked, _announce(view, notice, node_claim)) if node_claim.is_deleting else marked
        )
    labels = {"reason": "interruption", "provisioner": node_claim.node_pool_name}
    delete = Delete(
        ref=object_ref(node_claim),
        cause=f"its instance {_EVENTS[notice.kind][1]}",
        metrics=(MetricSample("machines_terminated", labels), _count_action("CordonAndDrain")),
    )
    terminating = msgspec.structs.replace(
        _verdict(view, notice, node_claim),
        event="TerminatingOnInterruption",
        message=f"draining and terminating {node_claim.display_name} because of an interruption",
    )
    step = Step[Memory](effects=(delete, *publish(terminating)), wake_at=moment.mono)
    if notice.kind is InterruptionKind.SPOT_WARNING:
        return step  # The warning's event was published when the deadline was written.
    return join(_announce(view, notice, node_claim), step)


def _report(view: View, notice: Interruption, node_claims: list[NodeClaim]) -> list[Step[Memory]]:
    if notice.kind is InterruptionKind.MALFORMED:
        return [report_step(_malformed(view, notice))]
    if notice.kind is not InterruptionKind.REBALANCE:
        return []
    counted = Step[Memory](metrics=(_count_action("NoAction"),))
    return [join(_announce(view, notice, node_claim), counted) for node_claim in node_claims]


def _announce(view: View, notice: Interruption, node_claim: NodeClaim) -> Step[Memory]:
    return report_step(_verdict(view, notice, node_claim))


def _verdict(view: View, notice: Interruption, node_claim: NodeClaim) -> Verdict:
    event, what = _EVENTS[notice.kind]
    detail = f" ({notice.detail})" if notice.detail else ""
    return Verdict(
        subject=object_ref(node_claim),
        method=Method.INTERRUPTION,
        reason=Reason.INTERRUPTED,
        message=(
            f"instance {node_claim.provider_ids[0]} of {node_claim.display_name} {what}{detail}"
        ),
        evidence={"kind": str(notice.kind)},
        event=event,
        is_warning=notice.kind is not InterruptionKind.REBALANCE,
        is_blocking=False,
        also_publish_on=tuple(
            object_ref(node) for node in view.nodes_by_provider_id(node_claim.provider_id)
        ),
    )


def _malformed(view: View, notice: Interruption) -> Verdict:
    """Report malformed notices with constant text, so that a flood of them makes one log line."""
    return Verdict(
        subject=CONFIG_MAPS.ref(view.identity.settings_name, view.identity.namespace),
        method=Method.INTERRUPTION,
        reason=Reason.MALFORMED_MESSAGE,
        message=(
            f"interruption queue {notice.queue} holds malformed messages, which are deleted; "
            "send it only the cloud's own events, unchanged (the debug log has each message's id)"
        ),
        evidence={"id": notice.id, "problem": notice.detail},
        event="MalformedInterruptionMessage",
        is_warning=True,
    )


def _acknowledge(notice: Interruption, memory: Memory, moment: Moment) -> Acknowledge:
    metrics = [MetricSample("interruption_deleted_messages")] if notice.receipt else []
    if notice.receipt and notice.instance_ids and notice.sent_at is not None:
        latency_s = moment.since_s(notice.sent_at)
        metrics.append(MetricSample("interruption_message_latency_time_seconds", value=latency_s))
    if notice.receipt and notice.instance_ids and not memory.is_matched:
        metrics.append(MetricSample("interruption_unmatched_messages"))
    return Acknowledge(notice=notice, metrics=tuple(metrics))


def _count_received(notice: Interruption) -> tuple[MetricSample, ...]:
    if not notice.receipt or notice.kind not in _MESSAGE_TYPES:
        return ()
    labels = {"message_type": _MESSAGE_TYPES[notice.kind]}
    return (MetricSample("interruption_received_messages", labels),)


def _count_action(action: str) -> MetricSample:
    return MetricSample("interruption_actions_performed", {"action_type": action})
