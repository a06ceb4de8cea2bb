"""Decides which pods a running partial drain evicts next, when it is done, and when it must stop.

A partial drain ends the phase Launching. The nodes that go have lost no pod by then, so their drain
can still be validated or cancelled once the room has been made.

The command is cancelled if its other pods no longer fit, if the partial drain outlasts
``TIMEOUT_S``, or if the taint is removed. For the next six hours, no room is made for the pods of
the nodes that were to go. For one hour, the evicted workloads and the partly drained nodes are left
out of partial drains too.
"""

from collections.abc import Iterator, Sequence

from msgspec.structs import replace

from unmoor.drain import decision
from unmoor.drain.context import MoveContext
from unmoor.drain.facts import movable_pods
from unmoor.drain.pod_move import PodMove
from unmoor.drain.recovery import displaced_pods, failed_workloads, stall, workload_recovery
from unmoor.drain.table import MoveAction, Row
from unmoor.drain.workloads import workload_health
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.disruption import Disruption, MovedOwner, PartialDrainStatus
from unmoor.model.moment import MINUTE, Moment
from unmoor.model.state import ownership
from unmoor.model.state.modes import get_mode
from unmoor.model.state.snapshot import View
from unmoor.policy.holds import held_drains
from unmoor.policy.holds.find import find_holds
from unmoor.policy.holds.types import HoldContext, Stage
from unmoor.policy.rescheduling.remaining_pods import get_pod_size, is_unbound_replacement
from unmoor.steps.verdict import Ends, Hold, Reason

TIMEOUT_S = 5 * MINUTE
"""This is enough for a pod to terminate, or for a node to start if its planned room was taken."""


def build_status(view: View, command: Disruption, moment: Moment) -> PartialDrainStatus | None:
    """Return the record that starts the partial drain, or None if its pods are gone already."""
    if not displaced_pods.list_present(view, command.partial_drains):
        return None
    pods = displaced_pods.list_to_evict(view, command.partial_drains)
    owners = {
        ref.uid: MovedOwner(ref.qualified_kind, pod.namespace, ref.name, ref.uid)
        for pod in pods
        if (ref := pod.metadata.controller)
    }
    counted = tuple(replace(owner, ready=_count_bound(view, owner)) for owner in owners.values())
    return PartialDrainStatus(started_at=moment.wall, owners=counted, pods=len(pods))


def _count_bound(view: View, owner: MovedOwner) -> int:
    pods = view.pods_owned_by(owner.uid)
    return sum(bool(pod.node_name) and not (pod.is_deleting or pod.is_terminal) for pod in pods)


def list_untainted(view: View, command: Disruption) -> tuple[Node, ...]:
    """Return the nodes that lack the command's taint although they need it."""
    drains = () if command.status.partial_drain.scheduled_at else command.partial_drains
    nodes = displaced_pods.list_nodes(view, drains)
    return tuple(node for node in nodes if node.partial_drain != command.name)


def find_obstacle(view: View, command: Disruption, moment: Moment) -> Hold | None:
    """Return why no pod may be evicted now. Unless it ``may_wait``, the command is cancelled.

    The nodes that go are checked too, since the evictions would be in vain if one of them stayed.
    """
    pods = displaced_pods.list_to_evict(view, command.partial_drains)
    if cause := next(_list_failures(view, command, pods, moment), ""):
        return Hold(Reason.VALIDATION_FAILED, cause, "", Ends.WITH_CAUSE, may_wait=False)
    stage = Stage.DRAIN_START if pods else Stage.EVICTION
    ctx = HoldContext.for_command(view, command, moment, stage)
    holds = [
        replace(hold, cause=f"node {candidate.node.name} is held: {hold.cause}")
        for candidate in ctx.nodes
        for hold in find_holds(ctx, candidate)
    ]
    # If one pod cannot leave, evicting the others would not make enough room.
    causes = filter(None, (_describe_kept(view, command, pod, moment) for pod in pods))
    holds += (Hold(Reason.VALIDATION_FAILED, kept, "", Ends.SOON) for kept in causes)
    return min(holds, key=lambda hold: hold.may_wait, default=None)


def _list_failures(
    view: View, command: Disruption, pods: Sequence[Pod], moment: Moment
) -> Iterator[str]:
    if pods and view.settings.repack is False:
        yield "unmoor.repack is off, so no pod is evicted to make room"
    mode = get_mode(view.identity)
    for pod in pods:
        node, name = view.node(pod.node_name), "/".join(pod.key)
        if node is None or not node.is_ready or node.is_cordoned:
            yield f"node {pod.node_name} no longer accepts pods"
        elif ownership.is_being_removed(view, node) or mode.is_disrupted_by_another(view, node):
            yield f"node {node.name} is being removed"
        if movable_pods.is_single_replica(view, pod):
            yield f"pod {name} is now the only replica of its workload"
    if command.has_displaced_pods:
        failed = failed_workloads.find_failed(view, command, moment)
        yield from (str(found) for found in failed if not found.is_early)
    unscheduled = {owner.uid for owner in _list_unscheduled(view, command)}
    for owner, name in workload_recovery.find_stranded_pods(view, command, moment):
        if owner.uid in unscheduled:
            yield f"pod {name} is unschedulable"


def select_evictions(view: View, command: Disruption, moment: Moment) -> list[Pod]:
    """Return the pods to evict now.

    The largest go first, and the others wait until the replacement pods of those are bound. Small
    pods would otherwise fragment the room that was planned for the large ones.
    """
    if any(_list_unscheduled(view, command)):
        return []
    pods = displaced_pods.list_to_evict(view, command.partial_drains)
    largest = max(map(get_pod_size, pods), default=0)
    selected: list[Pod] = []
    for pod in (pod for pod in pods if get_pod_size(pod) == largest):
        if _decide(view, command, pod, selected, moment).action is MoveAction.EVICT:
            selected.append(pod)
    return selected


def _decide(
    view: View, command: Disruption, pod: Pod, evicting: list[Pod], moment: Moment
) -> PodMove:
    if (node := view.node(pod.node_name)) is None:
        return PodMove(Row.POSTPONED, MoveAction.WAIT)
    # The node's other pods stay, so none of them surges.
    drain = held_drains.build_drain(view, command, node, moment)._replace(may_surge=False)
    ctx = MoveContext(view, drain, moment)
    ctx.evicting += evicting
    return decision.decide(ctx, pod)


def get_timeout_s(command: Disruption) -> float:
    """Allow for pods that move one at a time, and need as long to start as the slowest may."""
    progress = command.status.partial_drain
    displaced = {owner.uid for owner in progress.owners}
    start_s = max((o.start_seconds for o in command.spec.moved if o.uid in displaced), default=0)
    return TIMEOUT_S + min(start_s * progress.pods, workload_health.MAX_START_S)


def _describe_kept(view: View, command: Disruption, pod: Pod, moment: Moment) -> str:
    """Return why the pod's workload cannot spare it now, or ""."""
    listed = {uid for drain in command.partial_drains for uid in drain.pods.values()}
    if cause := movable_pods.find_obstacle(view, pod, moment, listed):
        return f"pod {'/'.join(pod.key)} cannot be evicted: {cause}"
    move = _decide(view, command, pod, [], moment)
    return "" if move.action is MoveAction.EVICT else move.message


def _list_unscheduled(view: View, command: Disruption) -> Iterator[MovedOwner]:
    """Yield the owners of evicted pods whose replacement pods are not all bound yet."""
    progress = command.status.partial_drain
    if progress.scheduled_at:
        return
    for owner in progress.owners:
        unbound = (p for p in view.pods_owned_by(owner.uid) if is_unbound_replacement(command, p))
        is_short = _count_bound(view, owner) < workload_recovery.get_desired_ready(view, owner)
        if is_short or any(not pod.is_unschedulable for pod in unbound):
            yield owner


def are_rescheduled(view: View, command: Disruption) -> bool:
    """Return whether all pods are evicted, and none can return to its node any more."""
    remaining = displaced_pods.list_to_evict(view, command.partial_drains)
    return not (remaining or any(_list_unscheduled(view, command)))


def describe_wait(view: View, command: Disruption) -> str:
    """Return what the partial drain waits for, or "" once it has made the room."""
    for node in list_untainted(view, command):
        return f"node {node.name} is not tainted yet"
    for owner in _list_unscheduled(view, command):
        return f"a new pod of {owner.kind} {owner.namespace}/{owner.name} is not scheduled yet"
    pods = displaced_pods.list_present(view, command.partial_drains)
    for pod in sorted(pods, key=lambda pod: (pod.is_deleting, -get_pod_size(pod))):
        return stall.explain_pod(view, pod)[-1]
    return describe_unready(view, command)


def describe_unready(view: View, command: Disruption) -> str:
    """Name a workload whose displaced pods are not ready again, or return ""."""
    displaced = {owner.uid for owner in command.status.partial_drain.owners}
    awaited = workload_recovery.find_awaited(view, command)
    return next((str(workload) for workload in awaited if workload.owner.uid in displaced), "")
