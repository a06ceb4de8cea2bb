"""Works out what a command must do next, from its Disruption, nodes and replacements.

The result is a ``Situation``, which is derived on each step and never stored. It depends on the
stored ``status.phase``:

* Pending: cordon the nodes, wait, then validate on fresh state. A rolling command that has lost
  room goes on to Launching, even if it has planned no replacement. A consolidation command that is
  no longer valid is planned again, and the phase then repeats with its new spec.
* Launching: create the replacements, wait for them, then validate again. If the command has partial
  drains, wait until ``partial_drain`` has run them, and validate once more. A rolling command
  whose pods no longer fit adds replacements, and waits for those too.
* Deleting: check the holds of each node, delete it, and wait until all are gone.
* Settling: wait for the evicted workloads to recover.

In every phase, uncordoning a node cancels whatever part of the command can still be stopped, and a
user's deletion of a node is honoured. A node that fails validation is excluded; if that invalidates
the command, it is cancelled.
"""

from collections.abc import Sequence
from datetime import datetime
from functools import partial
from typing import Any, NamedTuple, assert_never

import msgspec

from unmoor.drain.recovery import displaced_pods, stall, workload_recovery
from unmoor.drain.recovery.workload_recovery import UnrecoveredWorkload
from unmoor.drain.surges import dry_runs
from unmoor.engine.results import SchedulingResult
from unmoor.lifecycle import live_reads
from unmoor.lifecycle.disruption import events, replacements
from unmoor.lifecycle.disruption.drivers import get_driver
from unmoor.lifecycle.disruption.replacements import (
    AwaitingReplacements,
    CreatingReplacements,
    RecordingReplacements,
    ReplacementsFailed,
)
from unmoor.lifecycle.provisioning import exclusions
from unmoor.model import device_resources, names
from unmoor.model.core.node import Node
from unmoor.model.disruption import (
    Disruption,
    DisruptionPhase,
    EvictionPriority,
    PartialDrainStatus,
)
from unmoor.model.karpenter.node_claim import NodeClaim
from unmoor.model.moment import Moment
from unmoor.model.state import ownership
from unmoor.model.state.modes import get_mode
from unmoor.model.state.observations import QueryKind
from unmoor.model.state.snapshot import View
from unmoor.policy import drains
from unmoor.policy.commands import (
    added_replacements,
    eviction_check,
    held_nodes,
    partial_drains,
    replanning,
    terminating_nodes,
    validation,
)
from unmoor.policy.context import concurrency
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.context.simulation import SimulationCache
from unmoor.policy.drift import rollout
from unmoor.policy.holds import held_drains
from unmoor.policy.methods.registry import (
    get_method,
    get_method_spec,
    get_validation_delay_s,
    launches_at_once,
    revalidate_nodes,
)
from unmoor.policy.modes import preconditions
from unmoor.policy.provisioning import offerings
from unmoor.policy.rescheduling.prediction import Drain, predict_drain
from unmoor.policy.types import Candidate, CandidateResult, Command
from unmoor.steps.step import Step
from unmoor.steps.verdict import Reason, Verdict

MAX_CHANGE_ATTEMPTS = 4
"""Bounds the patches that change a plan, since the API server may refuse each of them."""
CHANGE_TIMEOUT_SHARE = 0.4
"""No plan changes later in the phase, since a timeout would be blamed on the template."""


class Memory(msgspec.Struct, frozen=True):
    """In-memory state of one command's orchestrator. Times are monotonic.

    Command ``name`` entered ``phase`` at ``phase_started_at``, and was first ready for validation
    at ``ready_at``. The controller has been trying to cordon or delete the nodes ``writing_uids``
    since ``writing_since``. The nodes and pods that the drain has left fell to ``fewest_remaining``
    at ``progressed_at``. ``claims`` has the last known state of each replacement.
    ``simulator`` is the cache that all commands share. The phase's timers start again
    at ``partial_drain_at``, the wall-clock time at which a partial drain started or finished.
    """

    name: str = ""
    phase: DisruptionPhase = DisruptionPhase.PENDING
    phase_started_at: float = 0.0
    ready_at: float | None = None
    writing_uids: tuple[str, ...] = ()
    writing_since: float = 0.0
    fewest_remaining: int | None = None
    progressed_at: float = 0.0
    claims: dict[str, NodeClaim] = {}
    simulator: SimulationCache = msgspec.field(default_factory=SimulationCache)
    partial_drain_at: datetime | None = None
    change_attempts: int = 0
    replanned_at: float = 0.0


class NodesUncordoned(msgspec.Struct, frozen=True):
    """A user has uncordoned these nodes."""

    nodes: tuple[Node, ...]


class ExcludingNodes(msgspec.Struct, frozen=True):
    """These nodes failed validation and are to be excluded."""

    verdicts: tuple[Verdict, ...]


class MarkingNodes(msgspec.Struct, frozen=True):
    """These nodes lack the disruption annotation."""

    pending: tuple[Node, ...]


class AwaitingValidation(msgspec.Struct, frozen=True):
    """Waiting for kube-scheduler to see the cordon, for a terminating node, or for a read."""

    since: float
    read_step: Step[Any]
    message: str


class TemporarilyBlocked(msgspec.Struct, frozen=True):
    """The command could go on, but a transient condition blocks it."""

    verdicts: tuple[Verdict, ...]


class AwaitingProvisioning(msgspec.Struct, frozen=True):
    """No node would be launched for an evicted pod right now, so the command pauses."""

    cause: str


class ValidationFailed(msgspec.Struct, frozen=True):
    """The command as a whole is no longer valid."""

    verdict: Verdict


class AddingReplacements(msgspec.Struct, frozen=True):
    """The pods fit only with the plan's NodeClaims, in addition to the ready replacements."""

    plan: SchedulingResult


class Replanning(msgspec.Struct, frozen=True):
    """The command is invalid because of ``failure``, and goes on as ``command`` instead."""

    command: Command
    failure: Verdict


class Transitioning(msgspec.Struct, frozen=True):
    """Validation passed, and the Disruption moves to ``next_phase``."""

    next_phase: DisruptionPhase
    eviction_priorities: tuple[EvictionPriority, ...] = ()
    skipped: tuple[str, ...] = ()
    partial_drain: PartialDrainStatus | None = None


class MakingRoom(msgspec.Struct, frozen=True):
    """A partial drain is under way, and waits for ``cause``."""

    cause: str


class NoCandidatesLeft(msgspec.Struct, frozen=True):
    """Every node was excluded, and none was deleted."""


class DeletingNodes(msgspec.Struct, frozen=True):
    """The nodes are being deleted. ``remaining`` still exist; ``pending`` have no deletion
    timestamp yet.
    """

    pending: tuple[Node, ...]
    remaining: tuple[Node, ...]


class NodesDeleted(msgspec.Struct, frozen=True):
    """All nodes are gone, or their instances are terminating."""


class AwaitingRecovery(msgspec.Struct, frozen=True):
    """Evicted workloads are not ready again yet."""

    owners: tuple[UnrecoveredWorkload, ...]


class Completing(msgspec.Struct, frozen=True):
    """The command is done.

    ``message`` says why it gave up waiting for workloads to recover, if it did. ``unschedulable``
    maps an owner's UID to one of its pods that could not be scheduled.
    """

    message: str = ""
    unschedulable: dict[str, str] = {}


class CommandFinished(msgspec.Struct, frozen=True):
    """The Disruption is in a final phase."""


type ReplacementSituation = (
    CreatingReplacements | RecordingReplacements | AwaitingReplacements | ReplacementsFailed
)
type Situation = (
    NodesUncordoned
    | ExcludingNodes
    | MarkingNodes
    | AwaitingValidation
    | TemporarilyBlocked
    | AwaitingProvisioning
    | ValidationFailed
    | ReplacementSituation
    | AddingReplacements
    | Replanning
    | Transitioning
    | MakingRoom
    | NoCandidatesLeft
    | DeletingNodes
    | NodesDeleted
    | AwaitingRecovery
    | Completing
    | CommandFinished
)


def determine_situation(
    view: View, command: Disruption, memory: Memory, moment: Moment
) -> Situation:
    is_before_drain = command.phase in {DisruptionPhase.PENDING, DisruptionPhase.LAUNCHING}
    if is_before_drain and not command.is_making_room:
        nodes = _filter_undeleted(view, stall.list_remaining_nodes(view, command))
        if released := held_nodes.find_released(view, command, nodes, moment):
            return ExcludingNodes(released)
    situation = _determine_next(view, command, memory, moment)
    # A paused command can still be cancelled, but it does not advance or time out.
    is_progress = isinstance(situation, Transitioning | CreatingReplacements | ReplacementsFailed)
    if is_progress or isinstance(situation, DeletingNodes | TemporarilyBlocked):
        cause = preconditions.check_provisioner(view, moment)
        return (
            AwaitingProvisioning(cause)
            if cause and _has_nodes_to_keep(view, command)
            else situation
        )
    return situation


def _wait_or_exclude(
    view: View, command: Disruption, memory: Memory, held: tuple[Verdict, ...], moment: Moment
) -> TemporarilyBlocked | ExcludingNodes:
    """Wait for the holds that may end, until the phase times out."""
    if _has_timed_out(view, command, memory, moment):
        return ExcludingNodes(held)
    released = tuple(verdict for verdict in held if not verdict.may_wait)
    return ExcludingNodes(released) if released else TemporarilyBlocked(held)


def _has_nodes_to_keep(view: View, command: Disruption) -> bool:
    return bool(_filter_undeleted(view, stall.list_remaining_nodes(view, command)))


def _determine_next(view: View, command: Disruption, memory: Memory, moment: Moment) -> Situation:
    match command.phase:
        case DisruptionPhase.PENDING:
            waiting = _wait_for_uncordon(view, command, memory, moment)
            return waiting or _while_pending(view, command, memory, moment)
        case DisruptionPhase.LAUNCHING:
            return _while_launching(view, command, memory, moment)
        case DisruptionPhase.DELETING:
            return _while_deleting(view, command, memory, moment)
        case DisruptionPhase.WORKLOAD_RECOVERY:
            return _while_recovering(view, command, memory, moment)
        case DisruptionPhase.SUCCEEDED | DisruptionPhase.CANCELLED | DisruptionPhase.OBSERVED:
            return CommandFinished()
        case never:
            assert_never(never)


def _filter_undeleted(view: View, nodes: Sequence[Node]) -> tuple[Node, ...]:
    return tuple(node for node in nodes if not ownership.is_being_removed(view, node))


def _revalidate(
    view: View, command: Disruption, remaining: Sequence[Node], moment: Moment
) -> tuple[list[CandidateResult], list[CandidateResult]]:
    """Return the results for the nodes that go, without and with the partly drained nodes."""
    partly_drained = displaced_pods.list_nodes(view, command.partial_drains if remaining else ())
    results = revalidate_nodes(view, command, [*remaining, *partly_drained], moment)
    return results[: len(remaining)], results


def _while_pending(view: View, command: Disruption, memory: Memory, moment: Moment) -> Situation:
    nodes = stall.list_remaining_nodes(view, command)
    if uncordoned := tuple(node for node in nodes if _was_uncordoned(view, node, command)):
        return NodesUncordoned(uncordoned)
    remaining = _filter_undeleted(view, nodes)
    results, all_results = _revalidate(view, command, remaining, moment)
    if blocked := _blocking_verdicts(all_results) or validation.find_deadlocked_nodes(
        view, command, _candidates(results), moment
    ):
        # Only the blocked nodes are left out, so that one busy node does not cancel the others.
        return _wait_or_exclude(view, command, memory, blocked, moment)
    if unmarked := _unmarked(remaining, command):
        return _exclude_unwritable(view, command, memory, MarkingNodes(unmarked), moment)
    if not nodes:
        return NoCandidatesLeft()
    has_waited = partial(drains.has_surge_waited, view, moment)
    if trial := dry_runs.dry_run(
        view, remaining, get_method(command), memory.phase_started_at, moment, has_waited
    ):
        since = _get_ready_time(memory, moment)
        waiting = AwaitingValidation(since, trial, "trying the patches of its surges")
        return ExcludingNodes(trial.verdicts) if trial.verdicts else waiting
    delay_s = 0.0 if launches_at_once(view, command) else get_validation_delay_s(view, command)
    wait = _ValidationWait(delay_s, "nodes are cordoned")
    failure = _validate(view, command, memory, _candidates(results), wait, moment)
    lacks_room = isinstance(failure, AddingReplacements)
    if failure is not None and not lacks_room:
        return failure
    if held := held_nodes.check_transition(view, command, _candidates(all_results), moment):
        return _wait_or_exclude(view, command, memory, held, moment)
    if (command.spec.replacements or lacks_room) and remaining:
        ctx = _build_context(view, command, memory, moment)
        skipped = validation.find_surplus_replacements(ctx, command, _candidates(results))
        return Transitioning(DisruptionPhase.LAUNCHING, skipped=skipped)
    return _start_deleting(view, command, memory, remaining, moment)


def _wait_for_uncordon(
    view: View, command: Disruption, memory: Memory, moment: Moment
) -> AwaitingValidation | ValidationFailed | None:
    """A new plan may need the room on the nodes that it no longer removes."""
    if (node := next(iter(replanning.list_dropped_nodes(view, command)), None)) is None:
        return None
    since, timing = _get_ready_time(memory, moment), view.settings.timing
    if moment.mono >= max(since, memory.replanned_at) + timing.rejected_write_timeout_s:
        cause = f"node {node.name} cannot be uncordoned; check admission webhooks and unmoor's RBAC"
        return ValidationFailed(validation.build_cancelled_verdict(command, cause))
    poll = Step[Any](wake_at=moment.after(timing.drain_poll_interval_s))
    return AwaitingValidation(since, poll, f"uncordoning node {node.name}")


def _while_launching(view: View, command: Disruption, memory: Memory, moment: Moment) -> Situation:
    if not command.nodes:
        return NoCandidatesLeft()
    nodes = stall.list_remaining_nodes(view, command)
    if uncordoned := tuple(node for node in nodes if _was_uncordoned(view, node, command)):
        return NodesUncordoned(uncordoned)
    remaining = _filter_undeleted(view, nodes)
    if not remaining:
        # A user deleted all nodes; their pods still need the replacements.
        return Transitioning(DisruptionPhase.DELETING)
    if command.is_making_room:
        return _while_making_room(view, command, memory, moment)
    return _prepare_drain(view, command, memory, remaining, moment)


def _prepare_drain(
    view: View, command: Disruption, memory: Memory, remaining: Sequence[Node], moment: Moment
) -> Situation:
    """Wait for the replacements and for any holds, and then validate the command."""
    limit_s = _get_timeout_s(view, command)
    has_timed_out = _has_timed_out(view, command, memory, moment)
    results, all_results = _revalidate(view, command, remaining, moment)
    held = _blocking_verdicts(all_results)
    blocked = held or validation.find_deadlocked_nodes(view, command, _candidates(results), moment)
    if permanent := blocked if has_timed_out else tuple(v for v in held if not v.may_wait):
        return ExcludingNodes(permanent)
    if unmarked := _unmarked(remaining, command):
        return _exclude_unwritable(view, command, memory, MarkingNodes(unmarked), moment)
    if cause := replacements.describe_outdated(view, command):
        reason = Reason.VALIDATION_FAILED
        verdicts = (events.replacement_lost_verdict(command, n, cause, reason) for n in remaining)
        return ExcludingNodes(tuple(verdicts))
    state = replacements.determine_state(view, command, memory.claims, moment)
    if isinstance(state, CreatingReplacements) and not has_timed_out:
        return _wait_for_other_launches(view, command, memory, moment) or state
    if isinstance(state, CreatingReplacements | RecordingReplacements | AwaitingReplacements):
        return (
            replacements.fail_on_timeout(view, state, limit_s, moment) if has_timed_out else state
        )
    if isinstance(state, ReplacementsFailed):
        return state
    if blocked:
        return TemporarilyBlocked(blocked)
    if held := held_nodes.check_transition(view, command, _candidates(all_results), moment):
        return _wait_or_exclude(view, command, memory, held, moment)
    delay_s = get_validation_delay_s(view, command) if launches_at_once(view, command) else 0.0
    launch_s = _get_ready_time(memory, moment) - memory.phase_started_at
    wait = _ValidationWait(min(max(delay_s - launch_s, 0.0), delay_s), "replacements are ready")
    failure = _validate(view, command, memory, _candidates(results), wait, moment)
    return failure or _start_deleting(view, command, memory, remaining, moment)


def _get_ready_time(memory: Memory, moment: Moment) -> float:
    return moment.mono if memory.ready_at is None else memory.ready_at


def _wait_for_other_launches(
    view: View, command: Disruption, memory: Memory, moment: Moment
) -> AwaitingValidation | None:
    """Keep an added replacement from using the same part of a pool's limits as another launch.

    A provisioning pass gets as long to see it as it gets to see those of a new command.
    """
    if not command.status.added.replacements:
        return None
    since = _get_ready_time(memory, moment)
    delay_s = 0.0 if launches_at_once(view, command) else get_validation_delay_s(view, command)
    if moment.mono >= since + delay_s and concurrency.is_next_to_launch(view, command):
        return None
    poll_at = moment.after(view.settings.timing.drain_poll_interval_s)
    return AwaitingValidation(since, Step(wake_at=poll_at), "waiting to launch a further node")


def _while_making_room(
    view: View, command: Disruption, memory: Memory, moment: Moment
) -> MakingRoom | ValidationFailed:
    hold = eviction_check.find_stop(view, command, None, moment)
    cause = hold.message if hold else partial_drains.describe_wait(view, command)
    cause = cause or f"the taint {names.MAKING_ROOM} is not removed yet"
    untainted, timing = partial_drains.list_untainted(view, command), view.settings.timing
    # It is cheap to give up before the first eviction, so that wait is shorter.
    limit_s = (
        timing.rejected_write_timeout_s if untainted else partial_drains.get_timeout_s(command)
    )
    if hold is None or hold.may_wait:
        if moment.mono - memory.phase_started_at < limit_s:
            return MakingRoom(cause)
        cause = f"its partial drain has not finished within {limit_s:g}s: {cause}"
    return ValidationFailed(validation.build_cancelled_verdict(command, cause))


def _start_deleting(
    view: View, command: Disruption, memory: Memory, nodes: Sequence[Node], moment: Moment
) -> Transitioning:
    if nodes and (status := partial_drains.build_status(view, command, moment)):
        return Transitioning(DisruptionPhase.LAUNCHING, partial_drain=status)
    method_spec = get_method_spec(command)
    is_cost_driven = method_spec is not None and method_spec.is_cost_driven
    ctx, node_names = _build_context(view, command, memory, moment), [node.name for node in nodes]
    request = Drain(node_names, is_cost_driven=is_cost_driven, is_repack=command.is_repack)
    prediction = predict_drain(ctx, request)
    return Transitioning(DisruptionPhase.DELETING, prediction.evict_first)


def _build_context(
    view: View, command: Disruption, memory: Memory, moment: Moment
) -> DisruptionContext:
    excluded = exclusions.find_exclusions(view, {}, moment)
    return DisruptionContext(view, moment, memory.simulator, excluded).for_command(command)


class _ValidationWait(NamedTuple):
    """How long to wait before validating, and the progress message to show meanwhile."""

    delay_s: float
    message: str


def _validate(
    view: View,
    command: Disruption,
    memory: Memory,
    nodes: Sequence[Candidate],
    wait: _ValidationWait,
    moment: Moment,
) -> (
    AwaitingValidation | AddingReplacements | ExcludingNodes | Replanning | ValidationFailed | None
):
    """List the pods with a live read, then validate the whole command. None means valid."""
    delay_s, message = wait
    since = _get_ready_time(memory, moment)
    is_drain_next = command.phase is DisruptionPhase.LAUNCHING or not command.spec.replacements
    if is_drain_next and moment.mono < since + terminating_nodes.MAX_WAIT_S:
        pods = (pod for candidate in nodes for pod in candidate.pods)
        if cause := terminating_nodes.describe_wait(view, pods, moment):
            poll_at = moment.after(view.settings.timing.drain_poll_interval_s)
            return AwaitingValidation(since, Step(wake_at=poll_at), cause)
    method = get_method(command)
    # A pod that the watch has missed would look as if it had made room already.
    drained = [c.node for c in nodes] + displaced_pods.list_nodes(view, command.partial_drains)
    step = live_reads.ensure_pods_listed(view, drained, method, since + delay_s, moment)
    if step is not None:
        return AwaitingValidation(since, step, message)
    if validation.can_skip_simulation(view, command, nodes):
        return None
    types = offerings.get_observed_types(view)
    # Nothing else refreshes the prices while no search runs, as under unmoor.applyOnly.
    if types is None or (types.problem is None and live_reads.types_due(view, moment)):
        return AwaitingValidation(
            since, Step(effects=live_reads.cloud_queries_due(view, moment)), message
        )
    if types.problem is not None and _should_wait_for_cloud(view, command, memory, moment):
        again_at = offerings.get_refresh_time(view, types)
        step = Step(effects=live_reads.cloud_queries_due(view, moment), wake_at=again_at)
        return AwaitingValidation(
            since, step, f"{message}; waiting for the cloud to list instance types"
        )
    if types.problem is not None:
        return ValidationFailed(
            validation.build_cancelled_verdict(
                command, f"instance types are not available: {types.problem.message}"
            )
        )
    ctx = _build_context(view, command, memory, moment)
    failure = validation.validate_command(ctx, command, nodes)
    return None if failure is None else _adapt(ctx, command, memory, nodes, failure)


def _adapt(
    ctx: DisruptionContext,
    command: Disruption,
    memory: Memory,
    nodes: Sequence[Candidate],
    failure: Verdict,
) -> AddingReplacements | ExcludingNodes | Replanning | ValidationFailed:
    """Find a way for an invalid command to go on. The search comes last, since it is slowest."""
    may_change = _may_change_plan(ctx.view, command, memory, ctx.moment)
    if may_change and (plan := added_replacements.plan(ctx, command, nodes)):
        return AddingReplacements(plan)
    if surplus := validation.find_nodes_to_exclude(ctx, command, nodes):
        return ExcludingNodes(surplus)
    replanned = replanning.plan(ctx, command, nodes) if may_change else None
    return Replanning(replanned, failure) if replanned else ValidationFailed(failure)


def _may_change_plan(view: View, command: Disruption, memory: Memory, moment: Moment) -> bool:
    until = memory.phase_started_at + CHANGE_TIMEOUT_SHARE * _get_timeout_s(view, command)
    return moment.mono < until and memory.change_attempts < MAX_CHANGE_ATTEMPTS


def _should_wait_for_cloud(view: View, command: Disruption, memory: Memory, moment: Moment) -> bool:
    """A transient cloud error does not cancel a command that has launched replacements."""
    has_launched = command.phase is DisruptionPhase.LAUNCHING
    return has_launched and not _has_timed_out(view, command, memory, moment)


def _has_timed_out(view: View, command: Disruption, memory: Memory, moment: Moment) -> bool:
    return moment.mono - memory.phase_started_at >= _get_timeout_s(view, command)


def _get_timeout_s(view: View, command: Disruption) -> float:
    delay_s = device_resources.get_publish_delay_s(r.requests for r in command.replacements)
    return view.settings.timing.replacement_timeout_s + delay_s


def memory_for_phase(command: Disruption, memory: Memory, moment: Moment) -> Memory:
    """Return the memory for the command's current phase, resetting it on a phase change.

    The start time in the status is read only once, since the wall clock may jump.
    """
    progress, is_launching = (
        command.status.partial_drain,
        command.phase is DisruptionPhase.LAUNCHING,
    )
    at = (progress.finished_at or progress.started_at) if is_launching else None
    if (memory.name, memory.phase, memory.partial_drain_at) == (command.name, command.phase, at):
        return memory
    since = at or command.status.phase_since or command.metadata.creation_timestamp
    started_at = moment.mono - moment.since_s(since)
    return Memory(
        command.name, command.phase, started_at, simulator=memory.simulator, partial_drain_at=at
    )


def _blocking_verdicts(results: Sequence[CandidateResult]) -> tuple[Verdict, ...]:
    """Return a verdict for each blocked node, preferably one that is not worth waiting for."""
    blocked = (result.verdicts for result in results if result.candidate is None)
    return tuple(min(verdicts, key=lambda verdict: verdict.may_wait) for verdicts in blocked)


def _candidates(results: Sequence[CandidateResult]) -> tuple[Candidate, ...]:
    return tuple(result.candidate for result in results if result.candidate is not None)


def _unmarked(nodes: Sequence[Node], command: Disruption) -> tuple[Node, ...]:
    return tuple(node for node in nodes if node.disruption != command.name)


def _while_deleting(view: View, command: Disruption, memory: Memory, moment: Moment) -> Situation:
    driver = get_driver(view)
    if not command.nodes:
        return NoCandidatesLeft()
    nodes = stall.list_remaining_nodes(view, command)
    if not nodes:
        return NodesDeleted()
    remaining = _filter_undeleted(view, nodes)
    # Every node was cordoned in the Pending phase, so a schedulable one was uncordoned by a user.
    if uncordoned := tuple(node for node in remaining if not _is_cordoned(view, node)):
        if len(remaining) == len(command.nodes):
            return NodesUncordoned(uncordoned)
        # Deleting a node cannot be undone, so only the nodes that remain are released.
        return ExcludingNodes(events.partial_cancel_verdicts(command, remaining, uncordoned))
    is_cancellable = partial(driver.drains_before_deleting, view, command, moment=moment)
    undeleted = tuple(
        node for node in remaining if node.uid not in memory.writing_uids or is_cancellable(node)
    )
    # A replacement can be interrupted after it was ready, and the pods would then have no node.
    if undeleted and (cause := eviction_check.describe_lost_replacement(view, command)):
        return ExcludingNodes(
            tuple(events.replacement_lost_verdict(command, node, cause) for node in undeleted)
        )
    # The drain would keep the budget that the replacement of its failed nodes needs.
    if (cause := rollout.describe_outdated_failure(view, command)) and (
        kept := [node for node in undeleted if held_drains.can_cancel(view, command, node, moment)]
    ):
        reason = Reason.VALIDATION_FAILED
        return ExcludingNodes(
            tuple(events.replacement_lost_verdict(command, n, cause, reason) for n in kept)
        )
    # Holds come second, because a lost replacement consumes budgets and would hide the true cause.
    held = held_nodes.check_drains(view, command, remaining, moment)
    waiting = {verdict.subject.name for verdict in held if verdict.may_wait}
    if _has_timed_out(view, command, memory, moment):
        waiting &= {n.name for n in remaining if held_drains.has_begun(view, command, n)}
    if released := tuple(verdict for verdict in held if verdict.subject.name not in waiting):
        return ExcludingNodes(released)
    if len(waiting) == len(nodes):
        return TemporarilyBlocked(held)
    pending = tuple(node for node in remaining if node.name not in waiting)
    return _exclude_unwritable(view, command, memory, DeletingNodes(pending, nodes), moment)


def _exclude_unwritable(
    view: View,
    command: Disruption,
    memory: Memory,
    situation: MarkingNodes | DeletingNodes,
    moment: Moment,
) -> Situation:
    """Exclude nodes whose writes keep being rejected, so they do not block other commands."""
    state = track_writes(situation, memory, moment)
    if moment.mono < state.writing_since + view.settings.timing.rejected_write_timeout_s:
        return situation
    driver, is_deleting = get_driver(view), isinstance(situation, DeletingNodes)
    written = (
        (n, driver.get_deleted_object(view, n) if is_deleting else n) for n in situation.pending
    )
    writes = ((node, view.observation(QueryKind.WRITE, obj.uid)) for node, obj in written if obj)
    rejected = tuple(
        events.write_rejected_verdict(command, node, obs.problem)
        for node, obs in writes
        if obs is not None and obs.problem and obs.at.mono > state.writing_since
    )
    return ExcludingNodes(rejected) if rejected else situation


def track_writes(situation: MarkingNodes | DeletingNodes, memory: Memory, moment: Moment) -> Memory:
    uids = tuple(node.uid for node in situation.pending)
    if memory.writing_uids == uids:
        return memory
    return msgspec.structs.replace(
        memory, writing_uids=uids, writing_since=moment.mono, ready_at=None
    )


def _while_recovering(view: View, command: Disruption, memory: Memory, moment: Moment) -> Situation:
    unrecovered = workload_recovery.find_awaited(view, command)
    if not unrecovered:
        return Completing()
    waited_s = moment.mono - memory.phase_started_at
    # Allow unschedulable pods some time: terminating pods may have held the capacity, and
    # kube-scheduler backs off for up to 10 s.
    stuck = [workload for workload in unrecovered if workload.unschedulable_pod]
    if stuck and waited_s >= view.settings.timing.unschedulable_timeout_s:
        unschedulable = {w.owner.uid: pod for w in stuck if (pod := w.unschedulable_pod)}
        return Completing(f"stopped waiting for recovery: {stuck[0]}", unschedulable)
    limit_s = workload_recovery.get_timeout_s(view, (workload.owner for workload in unrecovered))
    if waited_s >= limit_s:
        return Completing(f"stopped waiting for recovery after {limit_s:g}s: {unrecovered[0]}")
    return AwaitingRecovery(unrecovered)


def _is_cordoned(view: View, node: Node) -> bool:
    return get_mode(view.identity).is_marked(node)


def _was_uncordoned(view: View, node: Node, command: Disruption) -> bool:
    """Check for the disruption annotation without a cordon. One patch sets both, so a user
    uncordoned.
    """
    is_marked = node.disruption == command.name
    return is_marked and not _is_cordoned(view, node) and not node.is_deleting
