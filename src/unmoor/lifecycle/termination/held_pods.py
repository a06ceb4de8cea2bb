"""Finds the pods that a drain does not evict yet, for an annotation, running work or a schedule."""

from collections.abc import Sequence
from itertools import islice
from typing import NamedTuple

from unmoor.drain.deadlines import reclaim, rollout_deadline
from unmoor.drain.facts import voluntary_drain
from unmoor.drain.facts.pod_protection import check_do_not_disrupt, get_pod_protection
from unmoor.lifecycle.termination.drain_options import DrainOptions
from unmoor.model.core.meta import Key
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.disruption import Disruption
from unmoor.model.kinds import object_ref
from unmoor.model.moment import Moment
from unmoor.model.state.snapshot import View
from unmoor.policy.commands import held_nodes
from unmoor.policy.jobs import running_work
from unmoor.policy.repair import node_health
from unmoor.steps.verdict import Method, Reason, Verdict

MAX_REPORTED_PROTECTED = 3


class HeldPods(NamedTuple):
    """The pods whose eviction is put off, and the verdicts on the first few."""

    keys: frozenset[Key] = frozenset()
    verdicts: tuple[Verdict, ...] = ()


def find_protected(
    view: View, node: Node, options: DrainOptions, pods: Sequence[Pod], moment: Moment
) -> HeldPods:
    """Put off evicting pods with do-not-disrupt, unless the cloud is reclaiming the instance."""
    keeps_pods = options.is_node_claim or options.is_forced
    if not keeps_pods or reclaim.get_remaining_s(view, node, moment) is not None:
        return HeldPods()
    if rollout_deadline.is_enforced_in_drain(view, node):
        return HeldPods()
    get_protection = get_pod_protection if options.is_forced else check_do_not_disrupt
    kept = {
        pod.key: protection
        for pod in (*pods, *list_protected_daemons(view, node, options, moment))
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
    return HeldPods(frozenset(kept), verdicts)


def list_protected_daemons(
    view: View, node: Node, options: DrainOptions, moment: Moment
) -> list[Pod]:
    """Return the DaemonSet and static pods for which a forced drain keeps the node running."""
    if not options.is_forced or rollout_deadline.is_enforced_in_drain(view, node):
        return []
    return [
        pod
        for pod in view.pods_on(node.name)
        if pod.is_daemon_or_static
        and not (pod.is_terminal or pod.is_deleting or options.deadline.is_urgent(pod, moment.wall))
        and check_do_not_disrupt(pod, moment)
    ]


def find_running_work(
    view: View, node: Node, options: DrainOptions, pods: Sequence[Pod], moment: Moment
) -> HeldPods:
    """Let work finish during a forced drain, which has not waited for it beforehand."""
    if not options.is_forced or reclaim.get_remaining_s(view, node, moment) is not None:
        return HeldPods()
    not_urgent = [pod for pod in pods if not options.deadline.is_urgent(pod, moment.wall)]
    holds = running_work.RunningWork(view, moment).find_holds(node, not_urgent, Method.DRIFT)
    kept = {hold.pod.key: hold for hold in holds}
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
    return HeldPods(frozenset(kept), verdicts)


def find_not_allowed(
    view: View, node: Node, options: DrainOptions, pods: Sequence[Pod], moment: Moment
) -> HeldPods:
    """Put off the evictions of a command's drain while a window is closed or another domain drains.

    A forced drain waits until its deadline is near. Any other is cancelled if a window closes.
    Neither delays a user's deletion. A second deletion changes nothing in the API, so the
    annotation of ``unmoor replace`` also ends the wait.
    """
    command = voluntary_drain.get_draining_command(view, node)
    if command is None or not pods or node_health.is_replacement_requested(node):
        return HeldPods()
    if _is_deleted_by_user(command, node, options, moment):
        return HeldPods()
    can_wait = {pod.key for pod in pods if not options.deadline.is_urgent(pod, moment.wall)}
    holds = []
    kept: set[Key] = set()
    for hold in held_nodes.find_pod_holds(view, command, node, moment):
        # A hold that names no pods applies to all.
        if affected := can_wait.intersection(hold.pods or can_wait):
            holds.append(hold)
            kept |= affected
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
    return HeldPods(frozenset(kept), verdicts)


def _is_deleted_by_user(
    command: Disruption, node: Node, options: DrainOptions, moment: Moment
) -> bool:
    """Only a forced drain deletes a node whose pods must wait, and not before it begins."""
    if (deleted_at := node.metadata.deletion_timestamp) is None:
        return False
    started_at = (command.status.phase_since or moment.wall).replace(microsecond=0)
    return not options.is_forced or deleted_at < started_at
