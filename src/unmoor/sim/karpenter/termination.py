"""Drains a node as unmoor does, but always keeps it until its instance has terminated.

The identity of the model's process also makes the drain skip pods that tolerate Karpenter's taint.
"""

from unmoor.drain.evictions.eviction import Memory
from unmoor.lifecycle import instance_status
from unmoor.lifecycle.termination import controller
from unmoor.model.moment import Moment
from unmoor.model.state.snapshot import View
from unmoor.steps.step import Step


def reconcile(view: View, key: str, memory: Memory | None, moment: Moment) -> Step[Memory]:
    node = view.node(key)
    if node is None or not _is_shutting_down(view, node.provider_id):
        return controller.reconcile(view, key, memory, moment)
    return controller.wait_for_shutdown(view, node, memory, moment)


def _is_shutting_down(view: View, provider_id: str) -> bool:
    is_accepted = instance_status.is_termination_accepted(view, provider_id)
    return is_accepted and not instance_status.is_gone(view, provider_id)
