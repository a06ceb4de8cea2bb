"""Derives the phase of a drain from the node and its pods."""

import msgspec
from msgspec.structs import replace

from unmoor.drain.deadlines import reclaim
from unmoor.drain.evictions import drain_plan
from unmoor.drain.evictions.drain_plan import DrainPlan
from unmoor.drain.evictions.eviction import Memory
from unmoor.drain.facts import voluntary_drain
from unmoor.drain.pods import StuckPodTimeouts, get_stuck_timeouts
from unmoor.lifecycle.termination import (
    held_pods,
)
from unmoor.lifecycle.termination.drain_options import (
    DrainOptions,
    find_returning_pods,
    missing_labels,
)
from unmoor.model import names
from unmoor.model.core import taint
from unmoor.model.core.meta import Key
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.moment import Moment
from unmoor.model.state.snapshot import View
from unmoor.policy import unready_pods
from unmoor.steps.verdict import Method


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


type Phase = Cordoning | AwaitingLoadBalancers | Evicting | AwaitingScheduler | Drained


def determine_phase(
    view: View, node: Node, options: DrainOptions, memory: Memory, moment: Moment
) -> Phase:
    if _needs_cordon(node, options):
        return Cordoning()

    returning_pods = find_returning_pods(view, node, options, memory, moment)
    skipped = returning_pods.find_skipped() | _find_tolerating(view, node)
    going_last = returning_pods.uids
    if unready_pods.is_being_repaired(view, node):
        going_last |= unready_pods.find_deletable_now(view, node, moment)
    stuck_timeout_s = view.settings.timing.stuck_terminating_timeout_s
    plan = drain_plan.plan_drain(
        view.pods_on(node.name),
        moment,
        timeouts=StuckPodTimeouts(stuck_timeout_s, memory.terminating),
        deadline=options.deadline,
        abandoned=skipped,
        returning=going_last,
    )
    if not plan.waiting:
        plan = replace(plan, waiting=_list_exited(view, node, moment))
    undecodable = view.unreadable_pods_on(node.name)

    cordoned_at = memory.get_cordoned_at(moment)
    if plan.waiting or undecodable or held_pods.list_protected_daemons(view, node, options, moment):
        if wait := _find_first_wait(view, node, options, plan, cordoned_at, moment):
            return wait
        if _is_cut_off(view, options, memory, moment):
            remaining = (*(pod.key for pod in plan.waiting), *(key for key, _ in undecodable))
            return Drained(cut_off=tuple("/".join(key) for key in remaining))
        return Evicting(plan, undecodable)

    if last_wait := _find_last_wait(view, node, options, cordoned_at, moment):
        return last_wait
    skipped_pods = (pod for pod in view.pods_on(node.name) if pod.uid in skipped)
    skipped_names = dict.fromkeys("/".join(pod.key) for pod in (*plan.stuck, *skipped_pods))
    return Drained(skipped=tuple(skipped_names))


def _needs_cordon(node: Node, options: DrainOptions) -> bool:
    if not node.is_cordoned or missing_labels(node, options):
        return True
    if options.method is Method.DRAIN and node.has_shutdown_claim:
        return True  # A manual drain takes over the cordon of a shutdown.
    return options.is_node_claim and not taint.has(node.spec.taints, taint.KARPENTER_DISRUPTED)


def _find_first_wait(
    view: View,
    node: Node,
    options: DrainOptions,
    plan: DrainPlan,
    cordoned_at: float,
    moment: Moment,
) -> AwaitingLoadBalancers | None:
    """Return the wait before the first eviction, as far as the pods can afford it.

    If the instance is reclaimed in 100 s and a pod needs 90 s to stop, it ends in 10 s at most.
    """
    until = cordoned_at + view.settings.load_balancer_wait_s
    if not options.excludes_from_load_balancers or moment.mono >= until:
        return None
    if options.is_past_deadline(moment):
        return None
    if any(options.deadline.is_urgent(pod, moment.wall) for pod in plan.waiting):
        return None
    reclaim_s = reclaim.get_remaining_s(view, node, moment)
    if reclaim_s is not None:
        longest_grace_s = max((pod.grace_s for pod in plan.waiting), default=0)
        until = min(until, moment.after(reclaim_s - longest_grace_s))
    return AwaitingLoadBalancers(until) if moment.mono < until else None


def _find_last_wait(
    view: View, node: Node, options: DrainOptions, cordoned_at: float, moment: Moment
) -> Phase | None:
    """Return what a node without pods still waits for."""
    # A node that left its load balancers late may still get the traffic of other Services.
    was_excluded_late = names.DRAINING in node.metadata.annotations
    may_wait = not (options.is_past_deadline(moment) or voluntary_drain.is_interrupted(view, node))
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


def _is_cut_off(view: View, options: DrainOptions, memory: Memory, moment: Moment) -> bool:
    """Pods that are still there long after the deadline must not keep the node forever.

    ``timing.forcedDrainTimeout`` must also have passed since this process noticed the deadline. So
    even if the controller was down at the deadline, pods are deleted before the drain gives up.
    """
    left_s = options.deadline.get_remaining_s(moment.wall)
    if left_s is None or memory.deadline_passed_at is None:
        return False
    timeout_s = view.settings.timing.forced_drain_timeout_s
    overdue_s = -left_s
    return overdue_s >= timeout_s and moment.mono >= memory.deadline_passed_at + timeout_s
