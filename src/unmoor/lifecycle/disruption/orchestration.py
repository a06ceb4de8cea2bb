"""The orchestrator: runs one disruption command from its ``Disruption`` object to completion.

The object is created first, so a restart resumes the command. In order:

1. Cordon each node and set the disruption annotation in the same patch.
2. After a short wait, revalidate each node. Record exclusions in the status, then uncordon.
3. List the pods with a live read, and validate the command as a whole. If it is invalid, but
   another plan for its nodes still pays, replace the spec and go back to 1.
4. Launch any replacements, wait for them, and validate again. Do the same for any partial drains.
5. Set the phase to Deleting, and only then delete the nodes.
6. Wait until the nodes are gone and the evicted workloads have recovered.

How a node is marked, launched and deleted depends on the mode; see ``drivers``.

A node whose writes the API server keeps rejecting is excluded too, so that it does not block other
commands. If a replacement fails, no node is deleted. ``cleanup`` rolls back cancelled commands.
"""

from typing import Any, assert_never

import msgspec

from unmoor.drain import decision
from unmoor.drain.recovery import workload_recovery
from unmoor.lifecycle.disruption import (
    events,
    kept_nodes,
    record,
    replacements,
    stall_marking,
    switchover,
)
from unmoor.lifecycle.disruption.drivers import get_driver
from unmoor.lifecycle.disruption.phases import (
    AddingReplacements,
    AwaitingProvisioning,
    AwaitingRecovery,
    AwaitingValidation,
    CommandFinished,
    Completing,
    DeletingNodes,
    ExcludingNodes,
    MakingRoom,
    MarkingNodes,
    Memory,
    NoCandidatesLeft,
    NodesDeleted,
    NodesUncordoned,
    ReplacementSituation,
    Replanning,
    Situation,
    TemporarilyBlocked,
    Transitioning,
    ValidationFailed,
    determine_situation,
    memory_for_phase,
    track_writes,
)
from unmoor.lifecycle.disruption.replacements import (
    AwaitingReplacements,
    CreatingReplacements,
    RecordingReplacements,
    ReplacementsFailed,
)
from unmoor.model.core.node import Node
from unmoor.model.disruption import (
    NO_SWITCHOVER,
    NOT_RECOVERED,
    Disruption,
    DisruptionPhase,
    ExclusionReason,
    Health,
    HealthResult,
    MovedOwner,
    NodeExclusion,
)
from unmoor.model.formatting import pluralize
from unmoor.model.moment import Moment
from unmoor.model.state.snapshot import View
from unmoor.policy.commands import replanning, scoring_evidence
from unmoor.policy.cost.savings import (
    NodePricer,
    get_expected_saving,
    record_kept_nodes,
)
from unmoor.policy.drift import rollout
from unmoor.steps.effects import MetricSample, Patch, patch_if_unchanged, publish, uncordon
from unmoor.steps.step import Step, join, report_step
from unmoor.steps.verdict import Reason, Verdict

MAX_NODE_EVENTS = 20
"""The limit on node events per step. The Disruption itself lists all nodes."""
MAX_NODE_WRITES_PER_STEP = 1_000
"""unmoor's own commands never have more nodes, but a hand-written one may."""


MAX_LATE_WORKLOADS = 2_000
"""Caps the tracked owners of pods that were bound after the command was created."""
_STATUS_FIELDS = {
    "excluded": "leftOut",
    "launched": "launched",
    "skipped": "skipped",
    "added": "added",
    "insufficient_capacity": "insufficientCapacity",
    "unschedulable": "homeless",
    "moved": "moved",
    "actual": "actual",
    "health": "health",
    "scoring": "scoring",
    "evict_first": "evictFirst",
    "outcome": "outcome",
    "cause": "cause",
    "partial_drain": "partialDrain",
}


def _excluded_marked_nodes(view: View, command: Disruption) -> tuple[Node, ...]:
    dropped = {node.name for node in replanning.list_dropped_nodes(view, command)}
    excluded = dropped.union(command.status.excluded)
    return tuple(
        node
        for node in view.nodes_in(command.name)
        if node.name in excluded and not node.is_deleting
    )


def reconcile(
    view: View, command: Disruption, memory: Memory | None, moment: Moment
) -> Step[Memory]:
    if command.is_observed or view.identity.is_observing:
        return Step(memory=memory)
    state = memory_for_phase(command, memory or Memory(), moment)
    claims = replacements.track_claims(view, command, state.claims)
    state = msgspec.structs.replace(state, claims=claims)
    kept = kept_nodes.find_kept_nodes(view, command, moment)
    situation = ExcludingNodes(kept) if kept else determine_situation(view, command, state, moment)
    excluded_nodes = _excluded_marked_nodes(view, command)[:MAX_NODE_WRITES_PER_STEP]
    # Excluding nodes does not restart the validation wait of the others.
    ready_at = state.ready_at if isinstance(situation, ExcludingNodes) else None
    idle = msgspec.structs.replace(state, ready_at=ready_at, writing_uids=())
    step = Step(effects=tuple(_uncordon_node(n, command) for n in excluded_nodes), memory=idle)
    is_held = isinstance(situation, TemporarilyBlocked | AwaitingProvisioning)
    if is_held and command.phase is DisruptionPhase.DELETING:
        step = join(step, stall_marking.reconcile(view, command, idle, moment))
    if isinstance(situation, TemporarilyBlocked | DeletingNodes):
        step = join(step, switchover.request(view, command, moment))
    return join(step, _reconcile_situation(view, command, situation, state, moment))


def _reconcile_situation(
    view: View, command: Disruption, situation: Situation, memory: Memory, moment: Moment
) -> Step[Memory]:
    match situation:
        case MarkingNodes(nodes):
            patches = tuple(
                _cordon_node(view, n, command) for n in nodes[:MAX_NODE_WRITES_PER_STEP]
            )
            notices = events.cordon_events(command, nodes[:MAX_NODE_EVENTS])
            return Step(
                effects=(*patches, *notices), memory=track_writes(situation, memory, moment)
            )
        case AwaitingValidation(since, read_step, message):
            waiting = report_step(events.progress_verdict(command, message))
            state = msgspec.structs.replace(memory, ready_at=since, writing_uids=())
            return join(join(waiting, Step(memory=state)), read_step)
        case (
            CreatingReplacements()
            | RecordingReplacements()
            | AwaitingReplacements()
            | ReplacementsFailed()
            | AddingReplacements()
            | Replanning()
            | TemporarilyBlocked()
        ):
            return _reconcile_replacements(view, command, situation, memory, moment)
        case Transitioning() | NoCandidatesLeft() | NodesDeleted() | CommandFinished():
            return _transition(view, command, situation, moment)
        case NodesUncordoned() | ExcludingNodes() | ValidationFailed() | Completing():
            return _finish_or_exclude(view, command, situation, moment)
        case DeletingNodes():
            state = track_writes(situation, memory, moment)
            progress = stall_marking.reconcile(view, command, state, moment)
            return join(progress, _delete_nodes(view, command, situation, moment))
        case AwaitingProvisioning(cause):
            requeue_at = moment.after(view.settings.timing.replacement_poll_interval_s)
            return report_step(events.paused_verdict(command, cause), wake_at=requeue_at)
        case MakingRoom(cause):
            requeue_at = moment.after(view.settings.timing.replacement_poll_interval_s)
            verdict = events.progress_verdict(command, f"making room: {cause}")
            return report_step(verdict, wake_at=requeue_at)
        case AwaitingRecovery(owners):
            requeue_at = moment.after(view.settings.timing.drain_poll_interval_s)
            return report_step(events.recovery_verdict(command, owners), wake_at=requeue_at)
        case never:
            assert_never(never)


def _reconcile_replacements(
    view: View,
    command: Disruption,
    situation: ReplacementSituation | AddingReplacements | Replanning | TemporarilyBlocked,
    memory: Memory,
    moment: Moment,
) -> Step[Memory]:
    requeue_at = moment.after(replacements.poll_interval_s(view, command, moment))
    match situation:
        case CreatingReplacements(new):
            return replacements.create(view, command, new, moment)
        case RecordingReplacements(created):
            launched = {node_claim.name: node_claim.uid for node_claim in created}
            patch = _patch_status(command, command.phase, moment, launched=launched)
            return Step(effects=(patch, *replacements.launch_events(command, created)))
        case AwaitingReplacements(node_claims):
            verdict = events.launching_verdict(command, node_claims)
            event_step = Step[Memory](effects=replacements.waiting_events(command, node_claims))
            return join(report_step(verdict, wake_at=requeue_at), event_step)
        case TemporarilyBlocked(verdicts):
            is_launched = command.phase is DisruptionPhase.LAUNCHING
            state = "replacements are ready" if is_launched else "validated"
            cause = verdicts[0].body
            progress = events.progress_verdict(command, f"{state}, but blocked: {cause}")
            return report_step(progress, wake_at=requeue_at)
        case AddingReplacements():
            return _add_replacements(view, command, situation, memory, moment)
        case Replanning(replanned, failure):
            patch = record.build_replan_patch(view, command, replanned, moment)
            event = events.replanned_event(command, failure, patch.cause)
            # The validation wait starts again only if the new plan cordons another node.
            restarted = msgspec.structs.replace(
                memory, change_attempts=memory.change_attempts + 1, replanned_at=moment.mono
            )
            return Step(effects=(patch, event), memory=restarted, wake_at=requeue_at)
        case ReplacementsFailed():
            return _fail(view, command, situation, moment)
        case never:
            assert_never(never)


def _add_replacements(
    view: View, command: Disruption, situation: AddingReplacements, memory: Memory, moment: Moment
) -> Step[Memory]:
    """Store the replacements. A later step creates them, like those of the spec."""
    added = record.build_added_status(view, command, situation.plan)
    patch = _patch_status(command, command.phase, moment, added=added)
    count = pluralize(len(situation.plan.node_claims), "replacement")
    verdict = events.progress_verdict(command, f"adding {count}, since its pods no longer fit")
    state = msgspec.structs.replace(
        memory, ready_at=None, change_attempts=memory.change_attempts + 1
    )
    requeue_at = moment.after(view.settings.timing.replacement_poll_interval_s)
    return join(report_step(verdict, wake_at=requeue_at), Step(effects=(patch,), memory=state))


def _transition(
    view: View,
    command: Disruption,
    situation: Transitioning | NoCandidatesLeft | NodesDeleted | CommandFinished,
    moment: Moment,
) -> Step[Memory]:
    match situation:
        case Transitioning(target, eviction_priorities, skipped, partial_drain):
            was_launching = _awaits_replacements(command)
            metrics = [replacements.wait_time_metric(command, moment)] if was_launching else []
            moved = (
                _late_workloads(view, command, moment) if target is DisruptionPhase.DELETING else ()
            )
            actual = (
                NodePricer(view).record_actual(command, moment.wall)
                if target is DisruptionPhase.DELETING
                else None
            )
            if actual and (saving := get_expected_saving(command, actual) or 0.0) > 0:
                metrics.append(MetricSample("deprovisioning_saving_usd_per_hour_total", {}, saving))
            patch = _patch_status(
                command,
                target,
                moment,
                metrics=tuple(metrics),
                moved=moved,
                actual=actual,
                evict_first=eviction_priorities,
                skipped=skipped,
                partial_drain=partial_drain,
            )
            return Step(effects=(patch,))
        case NoCandidatesLeft():
            message = command.status.message or events.describe_no_candidates(command)
            patch = _patch_status(command, DisruptionPhase.CANCELLED, moment, message=message)
            return Step(effects=(patch,))
        case NodesDeleted():
            phase = DisruptionPhase.WORKLOAD_RECOVERY
            scoring = scoring_evidence.collect(view, command)
            return Step(effects=(_patch_status(command, phase, moment, scoring=scoring),))
        case CommandFinished():
            return Step()
        case never:
            assert_never(never)


def _awaits_replacements(command: Disruption) -> bool:
    is_launching = command.phase is DisruptionPhase.LAUNCHING
    return is_launching and command.status.partial_drain.started_at is None


def _late_workloads(view: View, command: Disruption, moment: Moment) -> tuple[MovedOwner, ...]:
    """Return ``status.moved`` plus the owners that the command has not recorded yet."""
    return (*command.status.moved, *workload_recovery.find_new_owners(view, command, moment))[
        :MAX_LATE_WORKLOADS
    ]


def _finish_or_exclude(
    view: View,
    command: Disruption,
    situation: NodesUncordoned | ExcludingNodes | ValidationFailed | Completing,
    moment: Moment,
) -> Step[Memory]:
    match situation:
        case NodesUncordoned(nodes):
            return _cancel(view, command, nodes, moment)
        case ExcludingNodes(verdicts):
            # Record the exclusion first; the next step uncordons the nodes.
            excluded = {v.subject.name: events.verdict_exclusion(v) for v in verdicts}
            is_kept = command.has_drained and any(
                v.reason in decision.REPLICA_REASONS for v in verdicts
            )
            outcome = NOT_RECOVERED if is_kept else ""
            lacks_switchover = any(v.reason is Reason.NO_SWITCHOVER for v in verdicts)
            patch = _patch_status(
                command,
                command.phase,
                moment,
                excluded=excluded,
                outcome=outcome,
                cause=NO_SWITCHOVER if lacks_switchover else "",
                actual=record_kept_nodes(view, command, excluded),
                health=rollout.judge_before_undo(view, command, moment),
            )
            reported = verdicts[:MAX_NODE_EVENTS]
            notices = (event for v in reported for event in events.exclusion_events(command, v))
            return Step(effects=(patch, *notices), verdicts=verdicts)
        case ValidationFailed(verdict):
            # If replacements were launched, exclude the nodes, which starts a cooldown before the
            # same command is tried again. A partial drain has a backoff of its own.
            has_launched = _awaits_replacements(command) and bool(command.replacements)
            patch = _patch_status(
                command,
                DisruptionPhase.CANCELLED,
                moment,
                message=verdict.message,
                excluded=_exclude_all(command, verdict) if has_launched else {},
            )
            return Step(effects=(patch, *publish(verdict)), verdicts=(verdict,))
        case Completing():
            return _succeed(command, situation, moment)
        case never:
            assert_never(never)


def _exclude_all(
    command: Disruption,
    verdict: Verdict,
    reason: ExclusionReason = ExclusionReason.REPLACEMENT_FAILED,
) -> dict[str, NodeExclusion]:
    """Exclude every node, which starts its cooldown for this method."""
    return {node.name: events.unreplaced_exclusion(verdict, reason) for node in command.nodes}


def _fail(
    view: View, command: Disruption, failed: ReplacementsFailed, moment: Moment
) -> Step[Memory]:
    errors = failed.errors
    verdict = events.replacement_failed_verdict(command, errors)
    health = {
        r.node_pool: Health(HealthResult.NODE_NOT_READY, f"{r.name} was {errors[r.name]}")
        for r in command.replacements
        if failed.never_ready and r.name in errors and r.node_pool in command.spec.revisions
    }
    patch = _patch_status(
        command,
        DisruptionPhase.CANCELLED,
        moment,
        message=verdict.message,
        excluded=_exclude_all(command, verdict, failed.reason),
        health=health,
        insufficient_capacity=bool(failed.capacity_errors),
        metrics=(
            replacements.wait_time_metric(command, moment),
            replacements.failure_metric(command, len(errors)),
        ),
    )
    requeue_at = moment.after(view.settings.timing.disruption_requeue_delay_s)
    shortage = replacements.report_capacity_errors(view, command, failed.capacity_errors, moment)
    return join(join(shortage, Step(effects=(patch,))), report_step(verdict, wake_at=requeue_at))


def _patch_status(
    command: Disruption,
    phase: DisruptionPhase,
    moment: Moment,
    *,
    message: str = "",
    metrics: tuple[MetricSample, ...] = (),
    **fields: dict[str, Any] | tuple[Any, ...] | msgspec.Struct | str | bool | None,
) -> Patch:
    """Patch the status. Map values in ``fields`` are merged; other values are replaced."""
    status = events.phase_status(command, phase, moment)
    if message:
        status["message"] = message
    status |= {_STATUS_FIELDS[name]: value for name, value in fields.items() if value}
    body, cause = {"status": msgspec.to_builtins(status)}, message or f"phase {phase}"
    return patch_if_unchanged(command, body, subresource="status", cause=cause, metrics=metrics)


def _cordon_node(view: View, node: Node, command: Disruption) -> Patch:
    """Cordon the node and set the disruption annotation in one patch."""
    cause = f"{command.spec.method}: {command.name}"
    return get_driver(view).mark(node, command, cause)


def _uncordon_node(node: Node, command: Disruption) -> Patch:
    was_uncordoned = node.uid in command.uncordoned_uids
    cause = f"excluded from {command.name}"
    return uncordon(node, was_uncordoned=was_uncordoned, cause=cause)


def _cancel(
    view: View, command: Disruption, nodes: tuple[Node, ...], moment: Moment
) -> Step[Memory]:
    verdict = events.cancelled_verdict(command, nodes)
    patch = _patch_status(
        command,
        DisruptionPhase.CANCELLED,
        moment,
        message=events.describe_uncordon(nodes),
        excluded={node.name: events.uncordon_exclusion(node) for node in nodes},
        health=rollout.judge_before_undo(view, command, moment),
        actual=record_kept_nodes(view, command, {node.name for node in command.nodes}),
    )
    return Step(effects=(patch, *publish(verdict)), verdicts=(verdict,))


def _delete_nodes(
    view: View, command: Disruption, situation: DeletingNodes, moment: Moment
) -> Step[Memory]:
    driver, pending = get_driver(view), situation.pending[:MAX_NODE_WRITES_PER_STEP]
    remaining = situation.remaining
    effects = [effect for node in pending for effect in driver.delete(view, command, node, moment)]
    verdict = events.progress_verdict(
        command,
        f"waiting for nodes to terminate ({len(remaining)} left): {remaining[0].name}",
    )
    requeue_at = moment.after(view.settings.timing.drain_poll_interval_s)
    return join(report_step(verdict, wake_at=requeue_at), Step(effects=tuple(effects)))


def _succeed(command: Disruption, situation: Completing, moment: Moment) -> Step[Memory]:
    done, note = DisruptionPhase.SUCCEEDED, situation.message
    patch = _patch_status(
        command,
        done,
        moment,
        message=note,
        unschedulable=situation.unschedulable,
        outcome=NOT_RECOVERED if note else "",
    )
    if not note:
        return Step(effects=(patch,))
    verdict = events.recovery_abandoned_verdict(command, note)
    return Step(effects=(patch, *publish(verdict)), verdicts=(verdict,))
