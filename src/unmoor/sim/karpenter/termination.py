"""Drains a deleted node as unmoor does, but then keeps it until its instance has terminated."""

from __future__ import annotations

from unmoor.lifecycle import gone_nodes, instance_status
from unmoor.lifecycle.step import Step, join
from unmoor.lifecycle.termination import controller
from unmoor.lifecycle.termination.eviction import Memory
from unmoor.model.moment import Moment
from unmoor.model.state.snapshot import View

POLL_INTERVAL_S = 10.0


def reconcile(view: View, key: str, memory: Memory | None, moment: Moment) -> Step[Memory]:
    node = view.node(key)
    if node is None or not _is_shutting_down(view, node.provider_id):
        return controller.reconcile(view, key, memory, moment)
    marks = gone_nodes.mark_terminating(view, node.provider_id, moment)
    poll = controller.poll_instance(view, node, POLL_INTERVAL_S, moment)
    return join(Step(effects=marks, memory=memory), poll)


def _is_shutting_down(view: View, provider_id: str) -> bool:
    return (
        instance_status.is_termination_accepted(view, provider_id)
        and not instance_status.is_gone(view, provider_id)
        and any(claim.is_deleting for claim in view.node_claims_by_provider_id(provider_id))
    )
