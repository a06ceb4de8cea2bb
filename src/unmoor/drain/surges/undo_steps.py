"""Continues or undoes the surges that are not part of a drain of the pod's own node.

``second_surge`` and ``surge_undo.decide`` choose each step.
"""

from collections.abc import Iterable
from typing import Any

from unmoor.drain.clients import drainers
from unmoor.drain.evictions.move_records import build_for_undo
from unmoor.drain.facts import last_replica, leaving_nodes, voluntary_drain
from unmoor.drain.surges import (
    second_surge,
    surge,
    surge_patches,
    surge_rejections,
    surge_room,
    surge_timeout,
    surge_undo,
)
from unmoor.drain.surges.second_surge import Start
from unmoor.drain.surges.surge_undo import UndoAction, UndoStep
from unmoor.drain.workloads import deployments
from unmoor.model import names
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.kinds import object_ref
from unmoor.model.moment import Moment
from unmoor.model.state.observations import QueryKind
from unmoor.model.state.snapshot import View
from unmoor.steps.effects import AnyEffect, Evict, Patch, Publish
from unmoor.steps.step import Step, join, report_step
from unmoor.steps.verdict import Method, Reason, Verdict

MANUAL_MARGIN_S = 60.0
"""The controller restores a pod that ``unmoor drain`` released this long after the timeout."""
RETRY_S = 5.0
MAX_REQUESTS_PER_STEP = 100
"""Each restoration looks at all replicas, so this keeps a step short for a large Deployment."""


def undo_abandoned(
    view: View, node: Node, moment: Moment, *, is_drained_by_karpenter: bool = False
) -> Step[Any]:
    """Undo the surges on the node unless a drain continues them, and clean up after an undo.

    This runs in the reconciler that drains the node. So a pod is never restored, which deletes its
    replacement, while its eviction is in flight.
    """
    marked = [pod for pod in view.pods_on(node.name) if pod.has_surge_marks and not pod.is_deleting]
    surplus = [pod for pod in view.pods_on(node.name) if pod.is_marked_surplus]
    method = Method.TERMINATION if view.identity.runs_commands else Method.EVICTION
    step = start_second_surges(view, view.pods_on(node.name), method, moment)
    if not marked and not surplus:
        return step
    unmarks = (
        surge_patches.unmark_surplus(pod)
        for pod in surplus
        if not surge_undo.is_still_surplus(view, pod, moment)
        if not surge_rejections.find_rejection(view, pod, moment)
    )
    step = join(step, Step(effects=tuple(unmarks), wake_at=moment.after(RETRY_S)))
    if voluntary_drain.get_draining_command(view, node) and not is_drained_by_karpenter:
        return step
    if drainers.is_held(view, node):
        return step
    limit = len(step.effects) + MAX_REQUESTS_PER_STEP
    for pod in marked:
        if sum(isinstance(effect, Patch | Evict) for effect in step.effects) >= limit:
            break
        if leaving_nodes.is_leaving(view, node):
            step = join(step, _leave_to_drain(view, node, pod, moment))
        elif not _goes_on(view, node, pod, moment):
            step = join(step, undo(view, node, pod, moment))
    return step


def _goes_on(view: View, node: Node, pod: Pod, moment: Moment) -> bool:
    return (
        second_surge.awaits_successor(view, pod, moment)
        or surge_undo.goes_on_after_drain(view, pod, moment)
        or is_run_elsewhere(view, node, pod, moment)
    )


def start_second_surges(
    view: View, pods: Iterable[Pod], method: Method, moment: Moment
) -> Step[Any]:
    """Release those of the pods whose second surge is due, and unmark those that need none."""
    step = Step[Any]()
    for pod in (pod for pod in pods if pod.has_surge_target and not pod.has_surge_marks):
        start = second_surge.decide_start(view, pod, moment)
        effects: tuple[AnyEffect, ...] = ()
        if start is Start.UNMARK:
            effects = (surge_patches.unmark_target(pod),)
        elif start is Start.RELEASE and (deployment := deployments.get_deployment(view, pod)):
            message = f"{surge.describe_wait(pod)}: {second_surge.describe_cause(pod)}"
            event = Publish(regarding=object_ref(pod), reason="Surging", message=message)
            effects = (surge_patches.release(view, pod, deployment, method, moment), event)
        poll_at = moment.after(view.settings.timing.drain_poll_interval_s)
        step = join(step, Step(effects=effects, wake_at=poll_at))
    return step


def is_run_elsewhere(view: View, node: Node, pod: Pod, moment: Moment) -> bool:
    """Return whether ``unmoor drain``, or another process's webhook, may continue the surge."""
    releaser = pod.metadata.labels[names.SURGING]
    if releaser == names.SURGED_BY_WEBHOOK:
        is_needed = pod.has_surge_target or drainers.find_drainer(view, node) is not None
        is_running = is_needed and not view.identity.has_webhook
    else:
        is_running = releaser == Method.DRAIN and (pod.has_surge_target or node.is_cordoned)
    return is_running and not surge_timeout.has_timed_out(view, pod, moment, MANUAL_MARGIN_S)


def _leave_to_drain(view: View, node: Node, pod: Pod, moment: Moment) -> Step[Any]:
    """The pod is about to be evicted, and restoring it would delete its replacement."""
    if not pod.is_released or surge.is_replaced(view, pod):
        return Step()
    step = report_step(build_skip_verdict(node, pod, Method.TERMINATION, "its node is going away"))
    must_restore = surge_undo.must_restore_before_eviction(view, pod, moment)
    return join(step, undo(view, node, pod, moment)) if must_restore else step


def undo(view: View, node: Node, pod: Pod, moment: Moment) -> Step[Any]:
    if last_replica.was_evicted(view, pod):
        return Step()
    planned = surge_undo.decide(view, pod, moment)
    if planned.action is UndoAction.KEEP:
        return report_step(_build_kept_verdict(node, pod, planned.cause))
    effect = build_effect(view, planned, moment)
    if not isinstance(effect, Evict):
        return Step(effects=(effect,) if effect else ())
    last = view.observation(QueryKind.EVICTION, pod.uid)
    is_due = last is None or moment.mono >= last.retry_at(RETRY_S)
    step = Step[Any](effects=(effect,) if is_due else ())
    if last is None or last.problem is None:
        return step
    cause = f"{planned.cause}, and its eviction is refused: {last.problem.message}"
    return join(step, report_step(_build_kept_verdict(node, pod, cause)))


def build_effect(view: View, planned: UndoStep, moment: Moment) -> Patch | Evict | None:
    match planned.action:
        case UndoAction.MARK_SURPLUS:
            return surge_patches.mark_surplus(planned.pod)
        case UndoAction.RESTORE:
            is_kept_out = surge_room.is_kept_out(view, planned.pod, moment)
            return surge_patches.restore(planned.pod, moment, is_kept_out=is_kept_out)
        case UndoAction.REMOVE_MARKS:
            return surge_patches.remove_marks(planned.pod)
        case UndoAction.EVICT:
            move = build_for_undo(view, planned.pod, planned.cause)
            return Evict(ref=object_ref(planned.pod), cause=planned.cause, moves=(move,))
        case _:
            return None


def _build_kept_verdict(node: Node, pod: Pod, cause: str) -> Verdict:
    return Verdict(
        subject=object_ref(node),
        method=Method.LIFECYCLE,
        reason=Reason.SURGE_FAILED,
        message=f"the surge of pod {'/'.join(pod.key)} is not undone: {cause}",
        evidence={"pod": "/".join(pod.key)},
        event="SurgeNotUndone",
        is_warning=True,
        also_publish_on=(object_ref(pod),),
    )


def build_skip_verdict(node: Node, pod: Pod, method: Method, cause: str) -> Verdict:
    return Verdict(
        subject=object_ref(node),
        method=method,
        reason=Reason.SURGE_SKIPPED,
        message=f"pod {'/'.join(pod.key)} is evicted before its replacement is ready: {cause}",
        evidence={"pod": "/".join(pod.key)},
        event="SurgeSkipped",
        is_warning=True,
        is_blocking=False,
        also_publish_on=(object_ref(pod),),
    )
