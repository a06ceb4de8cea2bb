"""Drains a node: cordon, exclude from load balancers, evict by priority group.

Shared by node termination and ``unmoor drain``, which accepts any node and neither labels nor
terminates it. The phase is derived from the node and its pods. Memory holds only timers, eviction
backoffs and counts of *returning* pods, which are scheduled back onto the cordoned node.

An eviction counts only once its result is in the view. An undecodable pod blocks the drain. Callers
use :func:`confirm` before acting on a finished drain, since the view may have missed a pod.
"""

from __future__ import annotations

from collections.abc import Callable
from itertools import islice
from typing import TypeAlias, assert_never

import msgspec
from msgspec.structs import replace

from unmoor.lifecycle import event_dedupe, live_reads
from unmoor.lifecycle.effects import AnyEffect, Delete, cordon, publish_all
from unmoor.lifecycle.rejected_writes import check_rejected_write
from unmoor.lifecycle.step import Step, join, report_step
from unmoor.lifecycle.termination import events, eviction, pod_moves, surge
from unmoor.lifecycle.termination.eviction import Memory
from unmoor.lifecycle.termination.returning_pods import ReturningPods
from unmoor.model import names
from unmoor.model.core import taint
from unmoor.model.core.meta import Key
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.disruption import MovedOwner
from unmoor.model.formatting import MAX_LISTED_NAMES
from unmoor.model.kinds import object_ref
from unmoor.model.moment import Moment, earliest
from unmoor.model.state.snapshot import View
from unmoor.policy.commands import held_nodes
from unmoor.policy.drain import drain, reclaim, unready_pods, voluntary_drain
from unmoor.policy.drain.drain import DrainDeadline, DrainPlan
from unmoor.policy.drain.forced_drain import MAX_GRACE_SHARE
from unmoor.policy.drain.pod_protection import check_do_not_disrupt, get_pod_protection
from unmoor.policy.health import node_health
from unmoor.policy.holds import held_drains
from unmoor.policy.jobs import running_work
from unmoor.policy.pod_moves.types import (
    MoveContext,
    VoluntaryDrain,
)
from unmoor.policy.pods import StuckPodTimeouts, get_stuck_timeouts
from unmoor.policy.rescheduling import eviction_order
from unmoor.policy.verdict import Method, Reason, Verdict

MAX_DELETIONS_PER_STEP = 1_000
MAX_REPORTED_PROTECTED = 3


class DrainOptions(msgspec.Struct, frozen=True, kw_only=True):
    """The options of a drain. The defaults are those of ``unmoor drain``."""

    method: Method = Method.DRAIN
    excludes_from_load_balancers: bool = False
    deadline: DrainDeadline = DrainDeadline()
    moved: tuple[MovedOwner, ...] | None = None
    """The owners of the node's pods, if the drain is voluntary although it has no Disruption."""
    purpose: str = ""
    """The disruption method of such a drain."""
    surges: bool = False
    """Pods may surge although the drain has no Disruption."""
    is_node_claim: bool = False
    """The node is terminated as in Karpenter v1: it gets the disrupted taint, and pods with
    ``karpenter.sh/do-not-disrupt`` stay until the deadline is near.
    """
    is_forced: bool = False
    """A command took the node under its ``terminationGracePeriod``. Every protected pod stays until
    the deadline is near, and then a pod that its PDB holds is deleted in time to stop gracefully.
    """
    postpones_deletions: bool = False
    """This step deletes no pod for the deadline, because other pods must move first."""


class Cordoning(msgspec.Struct, frozen=True):
    """The node still needs its cordon or its load balancer label."""


class AwaitingLoadBalancers(msgspec.Struct, frozen=True):
    """The node is labelled, and load balancers need time to deregister it."""

    until: float


class Evicting(msgspec.Struct, frozen=True):
    """Pods remain. ``undecodable`` holds the key and error of those that cannot be decoded."""

    plan: DrainPlan
    undecodable: tuple[tuple[Key, str], ...] = ()


class AwaitingScheduler(msgspec.Struct, frozen=True):
    """No pods remain, but kube-scheduler may not have seen the cordon yet."""

    until: float


class Drained(msgspec.Struct, frozen=True):
    """The drain waits for no more pods, though some may remain.

    ``cut_off`` are those left at the deadline. ``skipped`` are stuck terminating, or keep being
    scheduled back onto the node.
    """

    cut_off: tuple[str, ...] = ()
    skipped: tuple[str, ...] = ()


Phase: TypeAlias = Cordoning | AwaitingLoadBalancers | Evicting | AwaitingScheduler | Drained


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


def determine_phase(
    view: View, node: Node, options: DrainOptions, memory: Memory, moment: Moment
) -> Phase:
    takes_over = options.method is Method.DRAIN and node.has_shutdown_claim
    if not node.is_cordoned or takes_over or missing_labels(node, options):
        return Cordoning()
    if options.is_node_claim and not taint.has(node.spec.taints, taint.KARPENTER_DISRUPTED):
        return Cordoning()
    timing = view.settings.timing
    cordoned_at = memory.cordoned_at if memory.cordoned_at is not None else moment.mono
    returning_pods = ReturningPods(view, node, options.deadline, memory, moment)
    returning = returning_pods.uids
    skipped = returning_pods.find_skipped() | _find_tolerating(view, node)
    if unready_pods.is_being_repaired(view, node):  # These go last, like returning pods.
        returning |= unready_pods.find_deletable_now(view, node, moment)
    plan = drain.plan_drain(
        view.pods_on(node.name),
        moment,
        timeouts=StuckPodTimeouts(timing.stuck_terminating_timeout_s, memory.terminating),
        deadline=options.deadline,
        abandoned=skipped,
        returning=returning,
    )
    plan = replace(plan, waiting=plan.waiting or _list_exited(view, node, moment))
    undecodable = view.unreadable_pods_on(node.name)
    if plan.waiting or undecodable or _list_protected_daemons(view, node, options, moment):
        left_s = options.deadline.get_remaining_s(moment.wall)
        until = cordoned_at + view.settings.load_balancer_wait_s
        if (
            options.excludes_from_load_balancers
            and moment.mono < until
            and not _is_deadline_near(plan, options.deadline, moment)
        ):
            reclaim_s = reclaim.get_remaining_s(view, node, moment)
            if reclaim_s is not None:
                longest_s = max((pod.grace_s for pod in plan.waiting), default=0)
                until = min(until, moment.after(reclaim_s - longest_s))
            if moment.mono < until:
                return AwaitingLoadBalancers(until)
        # Pods that are still there long after the deadline must not keep the node forever.
        is_cut_off = left_s is not None and left_s <= -timing.forced_drain_timeout_s
        if is_cut_off and _has_cutoff_elapsed(view, memory, moment):
            remaining = (*(pod.key for pod in plan.waiting), *(key for key, _ in undecodable))
            return Drained(tuple("/".join(key) for key in remaining))
        return Evicting(plan, undecodable)
    if wait := _find_last_wait(view, node, options, cordoned_at, moment):
        return wait
    skipped_pods = (pod for pod in view.pods_on(node.name) if pod.uid in skipped)
    skipped_names = dict.fromkeys("/".join(pod.key) for pod in (*plan.stuck, *skipped_pods))
    return Drained(skipped=tuple(skipped_names))


def _find_last_wait(
    view: View, node: Node, options: DrainOptions, cordoned_at: float, moment: Moment
) -> Phase | None:
    """Return what a node without pods still waits for."""
    # A node that left its load balancers late may still get the traffic of other Services.
    was_excluded_late = names.DRAINING in node.metadata.annotations
    has_passed_deadline = _is_deadline_near(DrainPlan(), options.deadline, moment)
    may_wait = not (has_passed_deadline or voluntary_drain.is_interrupted(view, node))
    until = cordoned_at + view.settings.load_balancer_wait_s
    if was_excluded_late and may_wait and moment.mono < until:
        return AwaitingLoadBalancers(until)
    until = cordoned_at + view.settings.timing.cordon_propagation_delay_s
    return AwaitingScheduler(until) if moment.mono < until else None


def _find_tolerating(view: View, node: Node) -> set[str]:
    """Return the UIDs of the pods that the model of Karpenter leaves on the node."""
    pods = view.pods_on(node.name) if view.identity.skips_tolerating_pods else ()
    taints = (taint.KARPENTER_DISRUPTED,)
    return {pod.uid for pod in pods if taint.tolerates_all(pod.spec.tolerations, taints)}


def _list_exited(view: View, node: Node, moment: Moment) -> tuple[Pod, ...]:
    """Return a command's pods that have exited, and that the kubelet has yet to remove.

    Until then, a StatefulSet does not replace its pod, and Karpenter counts it as demand.
    """
    if voluntary_drain.get_draining_command(view, node) is None:
        return ()
    timeouts = get_stuck_timeouts(view)
    exited = (pod for pod in view.pods_on(node.name) if pod.is_deleting and pod.is_terminal)
    return tuple(p for p in exited if not (p.is_daemon_or_static or timeouts.is_stuck(p, moment)))


def _is_deadline_near(plan: DrainPlan, deadline: DrainDeadline, moment: Moment) -> bool:
    left_s = deadline.get_remaining_s(moment.wall)
    has_passed = left_s is not None and left_s <= 0
    return has_passed or any(deadline.is_urgent(pod, moment.wall) for pod in plan.waiting)


def _has_cutoff_elapsed(view: View, memory: Memory, moment: Moment) -> bool:
    """Check that ``timing.forcedDrainTimeout`` has passed since this process noticed the deadline.

    So even if the controller was down at the deadline, pods are deleted before the drain gives up.
    """
    ttl_s = view.settings.timing.forced_drain_timeout_s
    return (
        memory.deadline_passed_at is not None and moment.mono >= memory.deadline_passed_at + ttl_s
    )


def missing_labels(node: Node, options: DrainOptions) -> dict[str, str]:
    if not options.excludes_from_load_balancers:
        return {}
    if names.EXCLUDE_FROM_LOAD_BALANCERS in node.metadata.labels:
        return {}
    return {names.EXCLUDE_FROM_LOAD_BALANCERS: names.EXCLUDE_FROM_LOAD_BALANCERS_VALUE}


def reconcile(
    view: View, node: Node, options: DrainOptions, memory: Memory | None, moment: Moment
) -> DrainProgress:
    state = eviction.memory_for_node(node, memory, moment)
    min_s = view.settings.timing.min_drain_deadline_s
    if node.is_deleting and state.deleted_at is None:
        state = msgspec.structs.replace(state, deleted_at=moment.mono)
    counted_from = state.started_at if state.deleted_at is None else state.deleted_at
    deadline = options.deadline.with_min_duration(min_s, counted_from, moment)
    options = msgspec.structs.replace(options, deadline=deadline)
    since = moment.mono if state.unready_since is None else state.unready_since
    is_due = bool(unready_pods.list_due(view, node, moment))
    state = msgspec.structs.replace(state, unready_since=since if is_due else None)
    progress = _reconcile_phase(view, node, options, state, moment)
    effects, sent = event_dedupe.deduplicate(view, progress.step.effects, state.published, moment)
    new_memory = msgspec.structs.replace(progress.memory, published=sent)
    step = msgspec.structs.replace(progress.step, effects=effects, memory=new_memory)
    left_s = deadline.get_remaining_s(moment.wall)
    is_past_deadline = left_s is not None and left_s <= 0
    return msgspec.structs.replace(progress, step=step, is_past_deadline=is_past_deadline)


def confirm(
    view: View, node: Node, method: Method, progress: DrainProgress, moment: Moment
) -> DrainProgress:
    """Return ``progress``, but report the node as drained only after a live read has listed its
    pods.

    If the read finds more pods, the next reconcile sees them in the view.
    """
    if not progress.is_drained:
        return progress
    read_step = _ensure_pods_listed(view, node, method, progress.memory, moment)
    if read_step is None:
        return progress
    # Do not report the node as drained before that is confirmed.
    unreported = msgspec.structs.replace(progress.step, verdicts=())
    return DrainProgress(join(unreported, read_step), is_past_deadline=progress.is_past_deadline)


def _ensure_pods_listed(
    view: View, node: Node, method: Method, memory: Memory, moment: Moment
) -> Step[Memory] | None:
    """List the pods live once no more can be bound. Returns None when that is done."""
    cordoned_at = moment.mono if memory.cordoned_at is None else memory.cordoned_at
    since = cordoned_at + view.settings.timing.cordon_propagation_delay_s
    return live_reads.ensure_fresh(view, live_reads.list_pods(view, node, method), since, moment)


def _reconcile_phase(
    view: View, node: Node, options: DrainOptions, memory: Memory, moment: Moment
) -> DrainProgress:
    is_cordoned = node.is_cordoned and not missing_labels(node, options)
    observed = eviction.record_results(
        view, node, memory, moment, method=options.method, is_cordoned=is_cordoned
    )
    phase = determine_phase(view, node, options, observed.memory, moment)
    match phase:
        case Cordoning():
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
            return _to_progress(join(Step(effects=(patch,)), warning), observed)
        case AwaitingLoadBalancers(until):
            wait_s = view.settings.load_balancer_wait_s
            verdict = events.load_balancer_verdict(node, options.method, wait_s)
            return _to_progress(report_step(verdict, wake_at=until), observed)
        case Evicting():
            return _evict(view, node, options, phase, observed, moment)
        case AwaitingScheduler(until):
            verdict = events.recent_cordon_verdict(
                node, options.method, view.settings.timing.cordon_propagation_delay_s
            )
            return _to_progress(report_step(verdict, wake_at=until), observed)
        case Drained(cut, skipped):
            return _drained(events.drained_verdict(node, options.method, cut, skipped), observed)
        case never:
            assert_never(never)


def _to_progress(step: Step[Memory], observed: eviction.EvictionUpdate) -> DrainProgress:
    combined = Step(
        effects=(*observed.effects, *step.effects),
        memory=step.memory if step.memory is not None else observed.memory,
        verdicts=(*observed.verdicts, *step.verdicts),
        wake_at=step.wake_at,
        metrics=step.metrics,
    )
    return DrainProgress(combined)


def _list_protected_daemons(
    view: View, node: Node, options: DrainOptions, moment: Moment
) -> list[Pod]:
    """Return the DaemonSet and static pods for which a forced drain keeps the node running."""
    if not options.is_forced:
        return []
    return [
        pod
        for pod in view.pods_on(node.name)
        if pod.is_daemon_or_static
        and not (pod.is_terminal or pod.is_deleting or options.deadline.is_urgent(pod, moment.wall))
        and check_do_not_disrupt(pod, moment)
    ]


def _bypass_pdbs(view: View, options: DrainOptions, plan: DrainPlan, moment: Moment) -> DrainPlan:
    """Delete the pods that a PDB holds once their grace period needs all the time that is left."""
    urgent = (pod for pod in plan.to_evict if options.deadline.is_urgent(pod, moment.wall))
    held = {p.uid: p for p in urgent if drain.is_blocked_by_pdbs(p, drain.get_pdbs(view, p))}
    return msgspec.structs.replace(
        plan,
        to_evict=tuple(pod for pod in plan.to_evict if pod.uid not in held),
        to_force_delete=(*plan.to_force_delete, *held.values()),
    )


def _keep_protected(
    view: View, node: Node, options: DrainOptions, plan: DrainPlan, moment: Moment
) -> tuple[DrainPlan, tuple[Verdict, ...]]:
    """Put off evicting pods with do-not-disrupt, unless the cloud is reclaiming the instance."""
    keeps_pods = options.is_node_claim or options.is_forced
    if not keeps_pods or reclaim.get_remaining_s(view, node, moment) is not None:
        return plan, ()
    get_protection = get_pod_protection if options.is_forced else check_do_not_disrupt
    kept = {
        pod.uid: protection
        for pod in (*plan.to_evict, *_list_protected_daemons(view, node, options, moment))
        if not options.deadline.is_urgent(pod, moment.wall)
        and (protection := get_protection(pod, moment))
    }
    verdicts = tuple(
        Verdict(
            subject=object_ref(node),
            method=options.method,
            reason=Reason.DO_NOT_EVICT,
            message=(
                f"pod {'/'.join(protection.pod.key)} is not evicted because it has the annotation "
                f"{protection.annotation}; {protection.remedy}"
            ),
            event="DisruptionBlocked",
        )
        for protection in islice(kept.values(), MAX_REPORTED_PROTECTED)
    )
    to_evict = tuple(pod for pod in plan.to_evict if pod.uid not in kept)
    return msgspec.structs.replace(plan, to_evict=to_evict), verdicts


def _keep_running_work(
    view: View, node: Node, options: DrainOptions, plan: DrainPlan, moment: Moment
) -> tuple[DrainPlan, tuple[Verdict, ...]]:
    """Let work finish during a forced drain, which has not waited for it beforehand."""
    if not options.is_forced or reclaim.get_remaining_s(view, node, moment) is not None:
        return plan, ()
    not_urgent = [pod for pod in plan.to_evict if not options.deadline.is_urgent(pod, moment.wall)]
    holds = running_work.RunningWork(view, moment).find_holds(node, not_urgent, Method.DRIFT)
    kept = {hold.pod.uid: hold for hold in holds}
    verdicts = tuple(
        Verdict(
            subject=object_ref(node),
            method=options.method,
            reason=hold.reason,
            message=f"pod {'/'.join(hold.pod.key)} stays until the deadline: {hold.cause}",
            event="DisruptionBlocked",
        )
        for hold in islice(kept.values(), MAX_REPORTED_PROTECTED)
    )
    to_evict = tuple(pod for pod in plan.to_evict if pod.uid not in kept)
    return msgspec.structs.replace(plan, to_evict=to_evict), verdicts


def _keep_until_allowed(
    view: View, node: Node, options: DrainOptions, plan: DrainPlan, moment: Moment
) -> tuple[DrainPlan, tuple[Verdict, ...]]:
    """Put off the evictions of a command's drain while a window is closed or another domain drains.

    A forced drain waits until its deadline is near. Any other is cancelled if a window closes.
    Neither delays a user's deletion. Only a forced drain deletes a node with such pods, and not
    before it begins. A second deletion changes nothing in the API, so the annotation of
    ``unmoor replace`` also ends the wait.
    """
    command = voluntary_drain.get_draining_command(view, node)
    if command is None or not plan.to_evict or node_health.is_replacement_requested(node):
        return plan, ()
    started_at = (command.status.phase_since or moment.wall).replace(microsecond=0)
    deleted_at = node.metadata.deletion_timestamp
    if deleted_at and not (options.is_forced and deleted_at >= started_at):
        return plan, ()
    due = {pod.key for pod in plan.to_evict if not options.deadline.is_urgent(pod, moment.wall)}
    found = held_nodes.find_pod_holds(view, command, node, moment)
    holds = [hold for hold in found if due.intersection(hold.pods or due)]
    kept = due.intersection(key for hold in holds for key in hold.pods or due)
    verdicts = tuple(
        Verdict(
            subject=object_ref(node),
            method=options.method,
            reason=hold.reason,
            message=f"the drain of node {node.name} waits: {hold.message}",
            event="DisruptionBlocked",
            is_warning=hold.is_warning,
        )
        for hold in holds[:MAX_REPORTED_PROTECTED]
    )
    to_evict = tuple(pod for pod in plan.to_evict if pod.key not in kept)
    return msgspec.structs.replace(plan, to_evict=to_evict), verdicts


def _evict(
    view: View,
    node: Node,
    options: DrainOptions,
    phase: Evicting,
    observed: eviction.EvictionUpdate,
    moment: Moment,
) -> DrainProgress:
    memory, left_s = observed.memory, options.deadline.get_remaining_s(moment.wall)
    plan, protected = _keep_protected(view, node, options, phase.plan, moment)
    plan, working = _keep_running_work(view, node, options, plan, moment)
    plan, outside = _keep_until_allowed(view, node, options, plan, moment)
    plan = _select_evictions(view, node, plan, memory, left_s, moment)
    if options.is_forced and not options.postpones_deletions:
        plan = _bypass_pdbs(view, options, plan, moment)
    returning = ReturningPods(view, node, options.deadline, memory, moment)
    plan = returning.postpone_evictions(plan)
    plan, wait_step = _keep_serving(view, node, options, plan, memory, moment)
    memory = wait_step.memory or memory
    read_step: Step[Memory] | None = None
    if memory.deadline_passed_at is None and left_s is not None and left_s <= 0:
        # Pods that the watch missed must be deleted too.
        read_step = _ensure_pods_listed(view, node, options.method, memory, moment)
        if read_step is None:
            memory = msgspec.structs.replace(memory, deadline_passed_at=moment.mono)
    deleted = () if options.postpones_deletions else plan.to_force_delete
    memory = replace(memory, deleted_uids=frozenset(pod.uid for pod in deleted))
    pdbs = {pod.uid: drain.get_pdbs(view, pod) for pod in plan.to_evict}
    evicts = eviction.evict_due(view, plan, pdbs, memory, moment)
    deletions = _enforce_deadline(options, plan, moment) or _delete_unready(
        view, node, options, memory, moment
    )
    idle_s = moment.mono - memory.progressed_at
    blocked = eviction.blocked_verdicts(view, node, plan, evicts, options.method, idle_s)
    verdicts = (
        *events.remaining_pod_verdicts(node, options.method, plan, idle_s),
        *events.undecodable_pod_verdicts(node, options.method, phase.undecodable),
        *events.invalid_deadline_verdicts(node, options.method, options.deadline),
        *(verdict for _, verdict in deletions),
        *blocked,
        *returning.report_blocked(plan, options.method),
        *protected,
        *working,
        *outside,
        *wait_step.verdicts,
        *events.stuck_pod_verdicts(node, options.method, plan),
    )
    step = Step(
        effects=(
            *evicts.effects,
            *wait_step.effects,
            *(delete for delete, _ in deletions),
            *publish_all(verdicts, events.MAX_POD_EVENTS_PER_STEP + MAX_LISTED_NAMES),
        ),
        memory=evicts.memory,
        verdicts=verdicts,
        wake_at=earliest(evicts.wake_at, moment.after(view.settings.timing.drain_poll_interval_s)),
        metrics=wait_step.metrics,
    )
    return _to_progress(step if read_step is None else join(step, read_step), observed)


def _keep_serving(
    view: View, node: Node, options: DrainOptions, plan: DrainPlan, memory: Memory, moment: Moment
) -> tuple[DrainPlan, Step[Memory]]:
    """In a voluntary drain, evict only the pods that their workloads can spare now."""
    if command := voluntary_drain.get_draining_command(view, node):
        voluntary = held_drains.build_drain(view, command, node, moment)
    elif options.moved is not None:
        started = moment.plus(memory.started_at - moment.mono)
        is_overdue = held_drains.is_overdue(view, node, options.purpose, moment)
        voluntary = VoluntaryDrain(
            node, options.purpose, started, options.moved, None, is_overdue, options.surges
        )
    else:
        return plan, Step(memory=memory)
    left_s = options.deadline.get_remaining_s(moment.wall)
    voluntary = voluntary._replace(left_s=left_s, max_grace_s=options.deadline.max_grace_s)
    ctx = MoveContext(view, voluntary, moment, memory.kept_since)
    returning = ReturningPods(view, node, options.deadline, memory, moment)
    ctx.returning = returning.find_leaving_together()
    # A released pod has had its turn. If it has become protected, it goes only if the plan has it.
    running = () if plan.to_force_delete else (p for p in plan.waiting if not p.is_deleting)
    released = [p for p in running if p.is_released and not get_pod_protection(p, moment)]
    unstarted = DrainPlan(to_evict=tuple(p for p in ctx.open_surges if not p.is_released))
    allowed = {
        p.uid for p in _keep_until_allowed(view, node, options, unstarted, moment)[0].to_evict
    }
    step = pod_moves.move_pods(ctx, options.method, (*released, *plan.to_evict), allowed, memory)
    return msgspec.structs.replace(plan, to_evict=tuple(ctx.evicting)), step


def _select_evictions(
    view: View, node: Node, plan: DrainPlan, memory: Memory, left_s: float | None, moment: Moment
) -> DrainPlan:
    """Select the pods to evict now. After a spot warning there is no time for a command's eviction
    order.
    """
    reclaim_s = reclaim.get_remaining_s(view, node, moment)
    if reclaim_s is None:
        return eviction_order.apply_eviction_order(view, node, plan, moment, left_s)
    if left_s is not None:
        reclaim_s = min(reclaim_s, left_s - reclaim.MARGIN_S)
    draining_s = moment.mono - memory.started_at
    return reclaim.select_evictions(view, plan, moment, left_s=reclaim_s, draining_s=draining_s)


def _enforce_deadline(
    options: DrainOptions, plan: DrainPlan, moment: Moment
) -> list[tuple[AnyEffect, Verdict]]:
    """Shorten grace periods to fit the deadline, and bypass PDBs once it is due."""
    left_s = options.deadline.get_remaining_s(moment.wall)
    if left_s is None or options.postpones_deletions:
        return []
    deletions: list[tuple[AnyEffect, Verdict]] = []
    for pod in (*plan.to_shorten, *plan.to_force_delete)[:MAX_DELETIONS_PER_STEP]:
        shortened_s = drain.get_shortened_grace_s(pod, left_s, moment.wall)
        remaining_s = max(int(left_s), drain.MIN_GRACE_S)
        note = f", in {remaining_s}s" if remaining_s < shortened_s else ""
        note += "" if pod.is_deleting else "; deleting it regardless of its PDB"
        verdict = events.drain_warning(
            pod,
            options.method,
            Reason.DRAIN_DEADLINE,
            f"grace period of pod {pod.namespace}/{pod.name} shortened from {pod.grace_s}s to "
            f"{shortened_s}s: the drain deadline is {options.deadline.at:%H:%M:%S} UTC{note}",
            grace_s=shortened_s,
            asked_s=pod.grace_s,
        )
        cause = f"the deadline shortens the grace period from {pod.grace_s}s to {shortened_s}s"
        deletions.append((Delete(ref=object_ref(pod), grace_s=shortened_s, cause=cause), verdict))
    return deletions


def _delete_unready(
    view: View, node: Node, options: DrainOptions, memory: Memory, moment: Moment
) -> list[tuple[AnyEffect, Verdict]]:
    """End a repair's drain. The precondition spares a pod that has just become ready."""
    since = memory.unready_since
    if since is None or moment.mono < since + unready_pods.get_wait_s(view, node):
        return []
    deletions: list[tuple[AnyEffect, Verdict]] = []
    for pod in unready_pods.list_due(view, node, moment)[:MAX_DELETIONS_PER_STEP]:
        cause, version = unready_pods.describe(view, node, pod), pod.metadata.resource_version
        message = f"deleting pod {'/'.join(pod.key)} to repair node {node.name}: {cause}"
        verdict = events.drain_warning(pod, options.method, Reason.PDB_BLOCKED, message)
        delete = Delete(ref=object_ref(pod), resource_version=version, cause=cause)
        deletions.append((delete, verdict))
    return deletions


def _drained(verdict: Verdict, observed: eviction.EvictionUpdate) -> DrainProgress:
    progress = _to_progress(report_step(verdict), observed)
    return msgspec.structs.replace(progress, is_drained=True, summary=verdict.message)


def manual_drain_step(
    deadline: DrainDeadline = DrainDeadline(),
    moved: tuple[MovedOwner, ...] | None = None,
    *,
    purpose: str = "",
    surges: bool = False,
) -> Callable[[View, str, Memory | None, Moment], Step[Memory]]:
    if moved is not None and deadline.length_s is not None:
        deadline = replace(deadline, max_grace_s=deadline.length_s * MAX_GRACE_SHARE)
    options = DrainOptions(deadline=deadline, moved=moved, purpose=purpose, surges=surges)

    def step(view: View, key: str, memory: Memory | None, moment: Moment) -> Step[Memory]:
        node = view.node(key)
        if node is None:
            return Step()
        memory = eviction.memory_for_node(node, memory, moment)
        nodes = [node] if surges else []
        if trial := surge.dry_run(view, nodes, options.method, memory.started_at, moment):
            return join(trial, Step(memory=memory))
        progress = reconcile(view, node, options, memory, moment)
        return confirm(view, node, options.method, progress, moment).step

    return step
