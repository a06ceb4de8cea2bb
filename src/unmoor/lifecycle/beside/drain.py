"""Removes a node beside Karpenter: evicts its pods, and deletes its NodeClaim once they are gone.

Karpenter plans for the pods of a deleting claim by its own rules, and may launch nodes that the
command does not need. So the deletion comes last, and until then the command can be cancelled.
Karpenter tells load balancers and operators of a drain only at that deletion, so this drain
makes its own ``announcement``. Only a forced drain and a repair delete the claim while
pods remain; see ``deadline``.
"""

from msgspec.structs import replace

from unmoor.drain import pods
from unmoor.drain.evictions.eviction import Memory
from unmoor.drain.facts.voluntary_drain import get_draining_command
from unmoor.drain.surges import undo_steps
from unmoor.lifecycle.beside import deadline
from unmoor.lifecycle.disruption import events
from unmoor.lifecycle.termination import announcement, drain
from unmoor.lifecycle.termination.drain_options import describe_moves
from unmoor.model.core.node import Node
from unmoor.model.disruption import Disruption, DisruptionPhase
from unmoor.model.karpenter.node_claim import NodeClaim
from unmoor.model.kinds import object_ref
from unmoor.model.moment import Moment
from unmoor.model.move_record import MoveKind, MoveRecord
from unmoor.model.state import ownership
from unmoor.model.state.snapshot import View
from unmoor.policy import unready_pods
from unmoor.policy.commands import eviction_check, held_nodes
from unmoor.policy.holds import held_drains
from unmoor.steps.effects import AnyEffect, Delete, MetricSample, Publish
from unmoor.steps.step import Step, join

MAX_SEPARATE_STARTS = 10
"""The holds at the start of a drain visit every node of the cluster. So in a command with more
nodes than this, the step of the first node checks them once, and starts all the drains.
"""


def reconcile(view: View, key: str, memory: Memory | None, moment: Moment) -> Step[Memory]:
    """Drain the node named ``key``. The orchestrator excludes a node whose drain must stop."""
    if (node := view.node(key)) is None:
        return Step()
    is_removed = ownership.is_being_removed(view, node)
    undo = undo_steps.undo_abandoned(view, node, moment, is_drained_by_karpenter=is_removed)
    return join(_drain(view, node, memory, moment), undo)


def _drain(view: View, node: Node, memory: Memory | None, moment: Moment) -> Step[Memory]:
    command = view.disruption(node.disruption)
    if command is None or not command.is_running:
        return Step()
    if ownership.is_being_removed(view, node):
        early = _report_early_deletion(view, command, node, moment)
        return deadline.pass_on(view, node, moment) or Step(effects=early)
    if (claim := _get_drained_claim(view, command, node)) is None:
        return Step()
    if len(command.spec.nodes) <= MAX_SEPARATE_STARTS:
        return _drain_node(view, command, node, claim, memory, moment)
    starts = Step[Memory](effects=_start_all(view, command, node, moment))
    if held_drains.has_begun(view, command, node):
        return join(starts, _drain_node(view, command, node, claim, memory, moment))
    poll_at = moment.after(view.settings.timing.drain_poll_interval_s)
    return join(starts, Step(memory=memory, wake_at=poll_at))


def _get_drained_claim(view: View, command: Disruption, node: Node) -> NodeClaim | None:
    """Return the node's NodeClaim if the command has yet to drain the node."""
    if ownership.is_being_removed(view, node) or get_draining_command(view, node) is not command:
        return None
    return view.node_claim_for_node(node)


def _start_all(
    view: View, command: Disruption, node: Node, moment: Moment
) -> tuple[AnyEffect, ...]:
    """Begin the command's drains that nothing holds, if ``node`` is the first that remains."""
    members = view.nodes_in(command.name)
    first = next((member for member in members if _get_drained_claim(view, command, member)), None)
    if node is not first:
        return ()
    unstarted = [
        member
        for member in members
        if not held_drains.has_begun(view, command, member)
        if _get_drained_claim(view, command, member)
    ]
    if not unstarted or eviction_check.describe_cancellation(view, command):
        return ()
    holds = held_nodes.check_drains(view, command, unstarted, moment)
    held_names = {verdict.subject.name for verdict in holds}
    free = (member for member in unstarted if member.name not in held_names)
    return tuple(patch for each in free for patch in announcement.begin_drain(view, command, each))


def _drain_node(
    view: View,
    command: Disruption,
    node: Node,
    claim: NodeClaim,
    memory: Memory | None,
    moment: Moment,
) -> Step[Memory]:
    if step := announcement.announce_if_due(view, command, node, memory, moment):
        must_stop = eviction_check.find_stop(view, command, node, moment)
        return replace(step, effects=()) if must_stop else step

    progress = _plan_step(view, command, node, memory, moment)
    poll_at = moment.after(view.settings.timing.drain_poll_interval_s)
    wait = Step(memory=memory, wake_at=poll_at)
    # The check visits the whole command, and most steps of a large one only wait.
    would_act = bool(progress.step.effects) or progress.is_drained
    if would_act and eviction_check.find_stop(view, command, node, moment):
        return wait
    if deadline.needs_deletion(progress):
        # A forced drain may not delete pods here. Karpenter does so once the claim is deleted.
        moves = _describe_remaining_pods(view, node, moment)
        return join(wait, _delete_claim(view, command, node, claim, moves))
    if progress.is_drained:
        return join(progress.step, _delete_claim(view, command, node, claim))
    return progress.step


def _plan_step(
    view: View, command: Disruption, node: Node, memory: Memory | None, moment: Moment
) -> drain.DrainProgress:
    """Return the drain's next step, without its deletions while other pods must move first."""
    options = announcement.get_drain_options(view, node)
    progress = drain.reconcile(view, node, options, memory, moment)
    if deadline.needs_deletion(progress) and deadline.has_waiting_pods(view, command, node, moment):
        options = replace(options, postpones_deletions=True)
        progress = drain.reconcile(view, node, options, memory, moment)
    return drain.confirm(view, node, options.method, progress, moment)


def _describe_remaining_pods(view: View, node: Node, moment: Moment) -> tuple[MoveRecord, ...]:
    records = describe_moves(view, node, announcement.get_drain_options(view, node), moment)
    left = pods.filter_evictable(view.pods_on(node.name), moment, pods.get_stuck_timeouts(view))
    return tuple(records.build(p, MoveKind.LEFT_TO_KARPENTER) for p in left if not p.is_deleting)


def _delete_claim(
    view: View,
    command: Disruption,
    node: Node,
    claim: NodeClaim,
    moves: tuple[MoveRecord, ...] = (),
) -> Step[Memory]:
    labels = {"reason": command.action, "provisioner": claim.node_pool_name}
    delete = Delete(
        ref=object_ref(claim),
        # Otherwise a cancellation could open the node to pods just before a slow deletion arrives.
        precedes=(object_ref(command), object_ref(node)),
        cause=f"{command.name}: {command.spec.reason}",
        metrics=(MetricSample("machines_terminated", labels),),
        moves=moves,
    )
    recorded = next(recorded for recorded in command.nodes if recorded.uid == node.uid)
    return Step(effects=(delete, *events.terminating_events(view, node, recorded, command)))


def _report_early_deletion(
    view: View, command: Disruption, node: Node, moment: Moment
) -> tuple[Publish, ...]:
    """Report a deletion that cannot be the command's own, because the node was not drained."""
    left = pods.filter_evictable(view.pods_on(node.name), moment, pods.get_stuck_timeouts(view))
    if unready_pods.is_being_repaired(view, node):
        deadlocked = unready_pods.find_deadlocked(view, node)
        left = tuple(pod for pod in left if pod.is_ready and pod.uid not in deadlocked)
    # The command moves on once the instance is terminating, and the Node can remain for minutes.
    after_validation = {DisruptionPhase.DELETING, DisruptionPhase.WORKLOAD_RECOVERY}
    if command.phase in after_validation and all(map(pods.tolerates_cordon, left)):
        return ()
    message = (
        f"node {node.name} was deleted before {command.name} had drained it, for example because "
        "it expired; Karpenter drains it"
    )
    return (Publish(regarding=object_ref(command), reason="DeletedBeforeDrain", message=message),)
