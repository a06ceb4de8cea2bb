"""Finds what the cluster shows against a pod's successor."""

from unmoor.drain.context import MoveContext
from unmoor.drain.facts import last_replica
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.kinds import DISRUPTIONS
from unmoor.model.state.snapshot import View


def would_fail(ctx: MoveContext, pod: Pod) -> bool:
    if last_replica.get_protected_workload(ctx.view, pod) is None or ctx.is_returning_together(pod):
        return False
    return ctx.successors.get_failure(pod) is not None and may_keep(ctx, pod)


def may_keep(ctx: MoveContext, pod: Pod) -> bool:
    """Return whether a failure of the workload's pods says anything about this pod's successor."""
    return ctx.view.settings.checks_workload_health and not _is_node_at_fault(ctx, pod)


def _is_node_at_fault(ctx: MoveContext, pod: Pod) -> bool:
    """Return whether the node is the likely reason why a pod of the workload is not ready.

    That is so for an unhealthy node that is being repaired, and for one that has halted a rollout.
    """
    view = ctx.view
    node = ctx.drain.node
    workload = last_replica.get_protected_workload(view, pod)
    if ctx.drain.is_optional or workload is None:
        return False
    unready = workload.list_unready(view)
    if not any(other.node_name == node.name and not other.is_deleting for other in unready):
        return False
    return ctx.drain.repairs_unhealthy_node or _has_halted_rollout(view, node)


def _has_halted_rollout(view: View, node: Node) -> bool:
    if (claim := view.node_claim_for_node(node)) is None:
        return False
    halted = (command for command in view.all(DISRUPTIONS).values() if command.has_failed_health)
    return any(new.name == claim.name for command in halted for new in command.replacements)
