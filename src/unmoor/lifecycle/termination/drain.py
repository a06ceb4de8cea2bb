"""Drains a node: cordon, exclude from load balancers, evict by priority group.

Shared by node termination and ``unmoor drain``, which accepts any node and neither labels nor
terminates it. The phase is derived from the node and its pods. Memory holds only timers, eviction
backoffs and counts of *returning* pods, which are scheduled back onto the cordoned node.

An eviction counts only once its result is in the view. An undecodable pod blocks the drain. Callers
use :func:`confirm` before acting on a finished drain, since the view may have missed a pod.
"""

from collections.abc import Callable
from typing import assert_never

import msgspec
from msgspec.structs import replace

from unmoor.drain.clients import stored_waits, waits
from unmoor.drain.deadlines.drain_deadline import DrainDeadline
from unmoor.drain.deadlines.forced_drain import MAX_GRACE_SHARE
from unmoor.drain.evictions import events, eviction, move_records, pod_deletions
from unmoor.drain.evictions.eviction import Memory
from unmoor.drain.pdbs import pdb_checks
from unmoor.drain.surges import dry_runs, manual_second_surges
from unmoor.lifecycle import live_reads
from unmoor.lifecycle.moves import causes
from unmoor.lifecycle.rejected_writes import check_rejected_write
from unmoor.lifecycle.termination import drain_phase, pod_selection, repair_deletions
from unmoor.lifecycle.termination.drain_options import DrainOptions, describe_moves, missing_labels
from unmoor.lifecycle.termination.drain_phase import (
    AwaitingLoadBalancers,
    AwaitingScheduler,
    Cordoning,
    Drained,
    Evicting,
)
from unmoor.model.core import taint
from unmoor.model.core.node import Node
from unmoor.model.disruption import MovedOwner
from unmoor.model.formatting import MAX_LISTED_NAMES
from unmoor.model.moment import Moment, earliest
from unmoor.model.state.snapshot import View
from unmoor.policy import unready_pods
from unmoor.steps import event_dedupe
from unmoor.steps.effects import cordon, publish_all
from unmoor.steps.step import Step, join, report_step
from unmoor.steps.verdict import Method, Verdict


class DrainProgress(msgspec.Struct, frozen=True):
    """A step of a drain, and whether the node is drained.

    For a drained node, ``summary`` names any remaining pods.
    """

    step: Step[Memory]
    is_drained: bool = False
    is_past_deadline: bool = False
    summary: str = ""

    @property
    def memory(self) -> Memory:
        assert self.step.memory is not None
        return self.step.memory


def reconcile(
    view: View, node: Node, options: DrainOptions, memory: Memory | None, moment: Moment
) -> DrainProgress:
    """Return the next step of the node's drain. An event is not repeated in every step."""
    memory = _update_timers(view, node, eviction.memory_for_node(node, memory, moment), moment)
    options = _extend_short_deadline(view, options, memory, moment)
    progress = _reconcile_phase(view, node, options, memory, moment)
    effects, sent = event_dedupe.deduplicate(view, progress.step.effects, memory.published, moment)
    step = replace(progress.step, effects=effects, memory=replace(progress.memory, published=sent))
    return replace(progress, step=step, is_past_deadline=options.is_past_deadline(moment))


def _update_timers(view: View, node: Node, memory: Memory, moment: Moment) -> Memory:
    if node.is_deleting and memory.deleted_at is None:
        memory = replace(memory, deleted_at=moment.mono)
    if not unready_pods.list_due(view, node, moment):
        return replace(memory, unready_since=None)
    if memory.unready_since is None:
        return replace(memory, unready_since=moment.mono)
    return memory


def _extend_short_deadline(
    view: View, options: DrainOptions, memory: Memory, moment: Moment
) -> DrainOptions:
    """The minimum counts from the node's deletion, or else from the start of the drain."""
    since = memory.started_at if memory.deleted_at is None else memory.deleted_at
    min_s = view.settings.timing.min_drain_deadline_s
    return replace(options, deadline=options.deadline.with_min_duration(min_s, since, moment))


def confirm(
    view: View, node: Node, method: Method, progress: DrainProgress, moment: Moment
) -> DrainProgress:
    """Return ``progress``, but call the node drained only after a live read has listed its pods.

    If the read finds more pods, the next reconcile sees them in the view.
    """
    if not progress.is_drained:
        return progress
    read_step = _ensure_pods_listed(view, node, method, progress.memory, moment)
    if read_step is None:
        return progress
    # Do not report the node as drained before that is confirmed.
    unreported = replace(progress.step, verdicts=())
    return DrainProgress(join(unreported, read_step), is_past_deadline=progress.is_past_deadline)


def _ensure_pods_listed(
    view: View, node: Node, method: Method, memory: Memory, moment: Moment
) -> Step[Memory] | None:
    """List the pods live once no more can be bound. Returns None when that is done."""
    since = memory.get_cordoned_at(moment) + view.settings.timing.cordon_propagation_delay_s
    return live_reads.ensure_fresh(view, live_reads.list_pods(view, node, method), since, moment)


def _reconcile_phase(
    view: View, node: Node, options: DrainOptions, memory: Memory, moment: Moment
) -> DrainProgress:
    is_cordoned = node.is_cordoned and not missing_labels(node, options)
    observed = eviction.record_results(
        view, node, memory, moment, method=options.method, is_cordoned=is_cordoned
    )
    phase = drain_phase.determine_phase(view, node, options, observed.memory, moment)
    match phase:
        case Cordoning():
            return _to_progress(_cordon(view, node, options), observed)
        case AwaitingLoadBalancers(until):
            wait_s = view.settings.load_balancer_wait_s
            verdict = events.load_balancer_verdict(node, options.method, wait_s)
            return _to_progress(report_step(verdict, wake_at=until), observed)
        case Evicting():
            step = _evict(view, node, options, phase, observed.memory, moment)
            return _to_progress(step, observed)
        case AwaitingScheduler(until):
            verdict = events.recent_cordon_verdict(
                node, options.method, view.settings.timing.cordon_propagation_delay_s
            )
            return _to_progress(report_step(verdict, wake_at=until), observed)
        case Drained(cut, skipped):
            return _drained(events.drained_verdict(node, options.method, cut, skipped), observed)
        case never:
            assert_never(never)


def _cordon(view: View, node: Node, options: DrainOptions) -> Step[Memory]:
    patch = cordon(
        node,
        claim="" if options.method is Method.DRAIN else options.method,
        labels=missing_labels(node, options),
        cause=f"{options.method}: cordoning before the drain",
    )
    if options.is_node_claim:
        taints = taint.merge(node.spec.taints, (taint.KARPENTER_DISRUPTED,))
        patch.body["spec"]["taints"] = msgspec.to_builtins(taints)
    warning = report_step(*check_rejected_write(view, node, options.method))
    return join(Step(effects=(patch,)), warning)


def _to_progress(step: Step[Memory], observed: eviction.EvictionUpdate) -> DrainProgress:
    combined = Step(
        effects=(*observed.effects, *step.effects),
        memory=step.memory if step.memory is not None else observed.memory,
        verdicts=(*observed.verdicts, *step.verdicts),
        wake_at=step.wake_at,
        metrics=step.metrics,
    )
    return DrainProgress(combined)


def _evict(
    view: View, node: Node, options: DrainOptions, phase: Evicting, memory: Memory, moment: Moment
) -> Step[Memory]:
    """Evict the pods that may go now, delete those that must, and report all others."""
    selection = pod_selection.select_pods(view, node, options, phase.plan, memory, moment)
    plan = selection.plan
    memory = selection.step.memory or memory

    read_step: Step[Memory] | None = None
    if memory.deadline_passed_at is None and options.is_past_deadline(moment):
        # Pods that the watch missed must be deleted too.
        read_step = _ensure_pods_listed(view, node, options.method, memory, moment)
        if read_step is None:
            memory = replace(memory, deadline_passed_at=moment.mono)

    deleted = () if options.postpones_deletions else plan.to_force_delete
    memory = replace(memory, deleted_uids=frozenset(pod.uid for pod in deleted))
    deletions = (
        []
        if options.postpones_deletions
        else pod_deletions.list_for_deadline(options.deadline, options.method, plan, moment)
    )
    if not deletions:
        deletions = repair_deletions.delete(view, node, options.method, selection.unready)

    pdbs = {pod.uid: pdb_checks.get_pdbs(view, pod) for pod in plan.to_evict}
    evictions = eviction.evict_due(view, plan, pdbs, memory, moment)

    idle_s = moment.mono - memory.progressed_at
    verdicts = (
        *events.remaining_pod_verdicts(node, options.method, plan, idle_s),
        *events.undecodable_pod_verdicts(node, options.method, phase.undecodable),
        *events.invalid_deadline_verdicts(node, options.method, options.deadline),
        *(deletion.verdict for deletion in deletions),
        *eviction.blocked_verdicts(view, node, plan, evictions, options.method, idle_s),
        *selection.step.verdicts,
        *events.stuck_pod_verdicts(node, options.method, plan),
    )
    removals = (*evictions.effects, *(deletion.effect for deletion in deletions))
    if removals:
        removals = describe_moves(view, node, options, moment, verdicts).attach(removals)
    poll_at = moment.after(view.settings.timing.drain_poll_interval_s)
    step = Step(
        effects=(
            *removals,
            *selection.step.effects,
            *publish_all(verdicts, events.MAX_POD_EVENTS_PER_STEP + MAX_LISTED_NAMES),
        ),
        memory=evictions.memory,
        verdicts=verdicts,
        wake_at=earliest(evictions.wake_at, poll_at),
        metrics=selection.step.metrics,
    )
    return step if read_step is None else join(step, read_step)


def _drained(verdict: Verdict, observed: eviction.EvictionUpdate) -> DrainProgress:
    progress = _to_progress(report_step(verdict), observed)
    return replace(progress, is_drained=True, summary=verdict.message)


def manual_drain_step(
    deadline: DrainDeadline = DrainDeadline(),
    moved: tuple[MovedOwner, ...] | None = None,
    *,
    purpose: str = "",
    surges: bool = False,
    cause: move_records.MoveCause = causes.MANUAL,
) -> Callable[[View, str, Memory | None, Moment], Step[Memory]]:
    if moved is not None and deadline.length_s is not None:
        deadline = replace(deadline, max_grace_s=deadline.length_s * MAX_GRACE_SHARE)
    options = DrainOptions(
        deadline=deadline, moved=moved, purpose=purpose, surges=surges, cause=cause
    )

    def step(view: View, key: str, memory: Memory | None, moment: Moment) -> Step[Memory]:
        node = view.node(key)
        if node is None:
            return Step()
        memory = eviction.memory_for_node(node, memory, moment)
        nodes = [node] if surges else []
        if trial := dry_runs.dry_run(view, nodes, options.method, memory.started_at, moment):
            return join(trial, Step(memory=memory))
        progress = reconcile(view, node, options, memory, moment)
        confirmed = confirm(view, node, options.method, progress, moment).step
        if progress.is_drained:
            # The next drain must still know the count of an owner that lacks a pod.
            counts = {name: w for name, w in waits.read_clients(node).items() if w.replicas}
            patch = stored_waits.clear(node, kept=counts)
            confirmed = join(confirmed, Step(effects=(patch,) if patch else ()))
        if surges and moved:
            return manual_second_surges.extend(view, confirmed, moved, moment)
        return confirmed

    return step
