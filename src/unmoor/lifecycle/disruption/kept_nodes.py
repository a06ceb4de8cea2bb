"""Cancels the drain of a node on which the move of a pod has timed out."""

from unmoor.drain import decision
from unmoor.drain.facts.availability import Availability
from unmoor.drain.facts.successor import Successors
from unmoor.drain.recovery import stall
from unmoor.drain.table import MoveAction
from unmoor.drain.workloads.workload_health import Workload
from unmoor.model.disruption import Disruption, DisruptionPhase
from unmoor.model.kinds import object_ref
from unmoor.model.moment import Moment
from unmoor.model.state.snapshot import View
from unmoor.policy.holds import held_drains
from unmoor.policy.methods.registry import get_method
from unmoor.steps.verdict import Verdict


def find_kept_nodes(view: View, command: Disruption, moment: Moment) -> tuple[Verdict, ...]:
    """Return a verdict for each node that stays.

    A forced drain is not cancelled. It holds such a pod until its deadline is near.
    """
    if command.phase is not DisruptionPhase.DELETING:
        return ()
    verdicts: list[Verdict] = []
    successors, availabilities = Successors(view, moment), dict[Workload, Availability]()
    for node in stall.list_remaining_nodes(view, command):
        ctx = held_drains.build_context(view, command, node, moment)
        if not held_drains.can_cancel(view, command, node, moment):
            continue
        ctx.successors, ctx.availabilities = successors, availabilities
        kept = [
            Verdict(
                subject=object_ref(node),
                method=get_method(command),
                reason=move.reason,
                message=f"{command.name} keeps node {node.name}: {move.message}",
                evidence={"disruption": command.name, "pod": "/".join(pod.key)},
                event="DeprovisioningCancelled",
                is_warning=True,
                failed_owners=((pod.metadata.controller or pod).uid,),
                also_publish_on=(object_ref(command), object_ref(pod)),
            )
            for pod, move in held_drains.list_moves(ctx)
            if move.action is MoveAction.KEEP and move.reason in decision.REPLICA_REASONS
        ]
        verdicts += kept[:1]
    return tuple(verdicts)
