"""Verdicts, events and status fields of a running command.

Progress messages stay constant while the command waits, so that events are deduplicated.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any

from unmoor.drain.recovery.workload_recovery import UnrecoveredWorkload
from unmoor.model.core.node import Node
from unmoor.model.disruption import (
    DisruptedNode,
    Disruption,
    DisruptionPhase,
    ExclusionReason,
    NodeExclusion,
    Stall,
)
from unmoor.model.formatting import format_names, pluralize
from unmoor.model.karpenter.node_claim import NodeClaim
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.kinds import CONFIG_MAPS, object_ref
from unmoor.model.message import Message
from unmoor.model.moment import Moment
from unmoor.model.state.observations import Problem
from unmoor.model.state.snapshot import View
from unmoor.model.validation import truncate_text
from unmoor.policy.health.pool_breaker import PoolBackoff
from unmoor.policy.health.zone_outage import Outage
from unmoor.policy.methods.registry import get_method
from unmoor.policy.modes.karpenter_lease import RESTART_GRACE_S
from unmoor.steps.effects import Publish, publish
from unmoor.steps.verdict import Method, Reason, Verdict

MAX_EXCLUSION_CHARS = 700
"""Enough for the names of a pod and a node, followed by the message of a webhook."""
DISRUPTION_DELETED = "DisruptionDeleted"


def report_deletions(view: View, were_running: Iterable[Disruption]) -> Iterator[Publish]:
    """Warn on the pools of each command that was deleted, since nothing else is left of it.

    The next command may have the same name, so the UID keeps the events apart.
    """
    for command in were_running:
        stored = view.disruption(command.name)
        if stored is None or stored.uid != command.uid or stored.is_deleting:
            message = (
                f"disruption {command.name} (UID {command.uid}) was deleted while it "
                "ran, so it is undone; to stop disruption, use `unmoor pause` instead"
            )
            for pool in filter(None, map(view.node_pool, command.spec.node_pools)):
                yield Publish(
                    regarding=object_ref(pool),
                    reason=DISRUPTION_DELETED,
                    message=message,
                    is_warning=True,
                )


def progress_verdict(command: Disruption, message: str) -> Verdict:
    return _command_verdict(command, Reason.COMMAND_RUNNING, message, "DeprovisioningWaiting")


def paused_verdict(command: Disruption, cause: str) -> Verdict:
    message = f"paused for up to {RESTART_GRACE_S:g}s, in case Karpenter is restarting: {cause}"
    return _command_verdict(command, Reason.COMMAND_RUNNING, message, "DeprovisioningPaused")


def stalled_verdict(command: Disruption, stall: Stall) -> Verdict:
    message = f"the drain is stalled, and other commands may start: {stall.message}"
    event = "DeprovisioningStalled"
    return _command_verdict(command, Reason.COMMAND_STALLED, message, event, is_warning=True)


def recovery_verdict(command: Disruption, owners: Sequence[UnrecoveredWorkload]) -> Verdict:
    message = f"waiting for evicted workloads to recover: {owners[0]}"
    return _command_verdict(command, Reason.WORKLOADS_RECOVERING, message, "DeprovisioningWaiting")


def launching_verdict(command: Disruption, node_claims: Sequence[NodeClaim]) -> Verdict:
    message = f"waiting for {pluralize(len(node_claims), 'replacement')}: {node_claims[0].name}"
    return _command_verdict(command, Reason.COMMAND_RUNNING, message, "DeprovisioningWaiting")


def replacement_failed_verdict(command: Disruption, errors: Mapping[str, str]) -> Verdict:
    first = min(errors)
    more = f" and {len(errors) - 1} more" if len(errors) > 1 else ""
    message = (
        f"replacement {first}{more} failed: {errors[first]}; uncordoning the nodes and retrying "
        "later"
    )
    event = "ReplacementFailed"
    return _command_verdict(command, Reason.REPLACEMENT_FAILED, message, event, is_warning=True)


def no_capacity_verdict(pool: NodePool) -> Verdict:
    """The message names no command, so that a long shortage is one event."""
    message = (
        f"replacements in {pool.display_name} find no capacity; the nodes stay in service, and "
        "unmoor keeps trying, with other offerings if the pool allows any"
    )
    return _pool_verdict(pool, Reason.INSUFFICIENT_CAPACITY, message, "InsufficientCapacity")


def pool_breaker_verdict(breaker: PoolBackoff) -> Verdict:
    reason = Reason.CIRCUIT_BREAKER_OPEN
    return _pool_verdict(breaker.pool, reason, breaker.message, "DeprovisioningHeld")


def outage_verdict(view: View, outage: Outage) -> Verdict:
    """The event is on the settings ConfigMap, like those of the circuit breakers."""
    return Verdict(
        subject=CONFIG_MAPS.ref(view.identity.settings_name, view.identity.namespace),
        method=Method.LIFECYCLE,
        reason=Reason.ZONE_OUTAGE,
        message=f"consolidation is on hold: {outage.cause}; {outage.remedy}",
        event="DeprovisioningHeld",
        is_warning=not outage.is_recovering,
    )


def _pool_verdict(pool: NodePool, reason: Reason, message: str, event: str) -> Verdict:
    return Verdict(
        subject=object_ref(pool),
        method=Method.LIFECYCLE,
        reason=reason,
        message=message,
        event=event,
        is_warning=True,
    )


def unreplaced_exclusion(verdict: Verdict, reason: ExclusionReason) -> NodeExclusion:
    return NodeExclusion(reason=reason, message=truncate_text(verdict.message, MAX_EXCLUSION_CHARS))


def recovery_abandoned_verdict(command: Disruption, message: str) -> Verdict:
    event = "DeprovisioningUnsettled"
    return _command_verdict(command, Reason.RECOVERY_ABANDONED, message, event, is_warning=True)


def cancelled_verdict(command: Disruption, nodes: tuple[Node, ...]) -> Verdict:
    return Verdict(
        subject=object_ref(nodes[0]),
        method=get_method(command),
        reason=Reason.CANCELLED_BY_UNCORDON,
        message=f"{command.name} is cancelled: {describe_uncordon(nodes)}",
        evidence={"disruption": command.name},
        event="DeprovisioningCancelled",
    )


def partial_cancel_verdicts(
    command: Disruption, remaining: Sequence[Node], uncordoned: tuple[Node, ...]
) -> tuple[Verdict, ...]:
    """Report the nodes that a partly finished command keeps after a user uncordoned some."""
    cause = f"{describe_uncordon(uncordoned)} while {command.name} was deleting its other nodes"
    return tuple(
        Verdict(
            subject=object_ref(node),
            method=get_method(command),
            reason=Reason.CANCELLED_BY_UNCORDON if node in uncordoned else Reason.VALIDATION_FAILED,
            message=f"keeping node {node.name}: {cause}; those deletions continue",
            evidence={"disruption": command.name},
            event="DeprovisioningCancelled",
        )
        for node in remaining
    )


def describe_uncordon(nodes: tuple[Node, ...]) -> str:
    return f"a user uncordoned {format_names(tuple(node.name for node in nodes))}"


def uncordon_exclusion(node: Node) -> NodeExclusion:
    return NodeExclusion(reason=ExclusionReason.UNCORDONED, message=describe_uncordon((node,)))


def verdict_exclusion(verdict: Verdict) -> NodeExclusion:
    return NodeExclusion(
        reason=_EXCLUSION_REASONS.get(verdict.reason, ExclusionReason.INELIGIBLE),
        # The hold of a failed surge adds the remedy that applies by then.
        message=verdict.cause if verdict.reason is Reason.SURGE_FAILED else verdict.message,
        owners=verdict.failed_owners,
    )


def exclusion_events(command: Disruption, verdict: Verdict) -> tuple[Publish, ...]:
    """Return the verdict's own events, or else one that says why the node was left out."""
    message = f"{command.name} continues without this node: {verdict.message}"
    fallback = Publish(regarding=verdict.subject, reason="DeprovisioningCancelled", message=message)
    return publish(verdict) or (fallback,)


def cordon_events(command: Disruption, nodes: Sequence[Node]) -> tuple[Publish, ...]:
    message = f"cordoned for {command.action}: {command.spec.reason} ({command.name})"
    return tuple(
        Publish(regarding=object_ref(node), reason="DeprovisioningCordoned", message=message)
        for node in nodes
    )


def replanned_event(command: Disruption, failure: Verdict, new_plan: str) -> Publish:
    cause = failure.body
    message = f"{command.name} is changing its plan: {cause}; the new plan is {new_plan}"
    return Publish(regarding=object_ref(command), reason="DeprovisioningReplanned", message=message)


def describe_no_candidates(command: Disruption) -> str:
    message = "no candidates remain"
    excluded = command.status.excluded
    first = next((node for node in command.spec.nodes if node.name in excluded), None)
    if first is None:
        return message
    more = len(command.spec.nodes) - 1
    others = f"; see status.leftOut for {more} more" if more else ""
    return (
        f"{message}: {first.name} was excluded: "
        f"{truncate_text(excluded[first.name].message, MAX_EXCLUSION_CHARS)}{others}"
    )


_EXCLUSION_REASONS = {
    Reason.CANCELLED_BY_UNCORDON: ExclusionReason.UNCORDONED,
    Reason.NODE_UPDATE_REJECTED: ExclusionReason.WRITE_REFUSED,
    Reason.REPLACEMENT_FAILED: ExclusionReason.REPLACEMENT_FAILED,
    Reason.SURGE_FAILED: ExclusionReason.SURGE_FAILED,
}
"""Maps a verdict's reason to an exclusion reason. Each of these starts a cooldown for the node."""


def write_rejected_verdict(command: Disruption, node: Node, problem: Problem) -> Verdict:
    error = truncate_text(problem.message)
    return Verdict(
        subject=object_ref(node),
        method=get_method(command),
        reason=Reason.NODE_UPDATE_REJECTED,
        message=(
            f"the API server rejected a write to the node ({problem.kind}): {error}; "
            f"{command.name} continues without it; check admission webhooks, policies and unmoor's "
            "RBAC"
        ),
        evidence={"disruption": command.name, "code": problem.code},
        event="WriteRefused",
        is_warning=True,
    )


def replacement_lost_verdict(
    command: Disruption, node: Node, cause: str, reason: Reason = Reason.REPLACEMENT_FAILED
) -> Verdict:
    return Verdict(
        subject=object_ref(node),
        method=get_method(command),
        reason=reason,
        message=cause,
        evidence={"disruption": command.name},
    )


def terminating_events(
    view: View, node: Node, identity: DisruptedNode, command: Disruption
) -> list[Publish]:
    reason = command.spec.reason
    if command.has_excluded_nodes:
        reason += f", as planned for {len(command.spec.nodes)} nodes before some were left out"
    msg = f"deprovisioning by {command.spec.method}: {reason} ({command.name})"
    refs = [object_ref(node)]
    if identity.node_claim:
        refs.append(view.claim_ref(identity.node_claim, identity.node_claim_uid))
    return [Publish(regarding=ref, reason="DeprovisioningTerminating", message=msg) for ref in refs]


def _command_verdict(
    command: Disruption, reason: Reason, message: str, event: str, *, is_warning: bool = False
) -> Verdict:
    return Verdict(
        subject=object_ref(command),
        method=get_method(command),
        reason=reason,
        message=f"{command.name}: {message}",
        parts=Message(message),
        evidence={"phase": command.phase, "nodes": len(command.nodes)},
        event=event,
        is_warning=is_warning,
    )


def phase_status(command: Disruption, phase: DisruptionPhase, moment: Moment) -> dict[str, Any]:
    """Return the status fields for ``phase``. ``phaseSince`` is set only if the phase changes."""
    status: dict[str, Any] = {"phase": phase}
    if phase is not command.phase:
        status["phaseSince"] = moment.wall
        if command.status.stalled is not None:
            status["stalled"] = None
    if command.status.started_at is None:
        status["startedAt"] = moment.wall
    if phase is DisruptionPhase.WORKLOAD_RECOVERY and phase is not command.phase:
        status["drainedAt"] = moment.wall
    if phase.is_final:
        status["finishedAt"] = moment.wall
    return status
