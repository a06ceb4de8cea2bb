"""Requests the switchovers that a command waits for; see ``policy/holds/switchover.py``.

Some operators watch only ``spec.unschedulable``, so the node is cordoned beside Karpenter too. The
time of the request is stored in the same patch, so that its timeout survives a restart.
"""

from typing import Any

from unmoor.drain.pdbs import leaders
from unmoor.drain.recovery import stall
from unmoor.model import names
from unmoor.model.core.node import Node
from unmoor.model.disruption import Disruption, DisruptionPhase
from unmoor.model.kinds import object_ref
from unmoor.model.moment import Moment, rfc3339
from unmoor.model.state import ownership
from unmoor.model.state.snapshot import View
from unmoor.policy.holds import held_drains, switchover
from unmoor.steps.effects import AnyEffect, Publish, patch_if_unchanged
from unmoor.steps.step import Step


def request(view: View, command: Disruption, moment: Moment) -> Step[Any]:
    effects: list[AnyEffect] = []
    for node in stall.list_remaining_nodes(view, command):
        if _may_request(view, command, node) and (
            awaited := switchover.list_awaited(view, command, node)
        ):
            message = f"{command.name} requests a switchover of {awaited[0].describe()}"
            effects += [
                patch_if_unchanged(node, _build_request(node, moment), cause=message),
                Publish(regarding=object_ref(node), reason="SwitchoverRequested", message=message),
            ]
    return Step(effects=tuple(effects))


def _may_request(view: View, command: Disruption, node: Node) -> bool:
    """No switchover is requested for a node whose drain is still queued."""
    is_due = command.phase is DisruptionPhase.PENDING or held_drains.has_begun(view, command, node)
    # A user who had cordoned the node may have uncordoned it since the request.
    is_requested = leaders.get_request_time(node) is not None and node.spec.unschedulable
    return is_due and not (is_requested or ownership.is_being_removed(view, node))


def _build_request(node: Node, moment: Moment) -> dict[str, Any]:
    """An existing cordon keeps its owner, so a user's is never removed."""
    annotations = {names.SWITCHOVER_SINCE: rfc3339(moment.wall.replace(microsecond=0))}
    if node.spec.unschedulable:
        return {"metadata": {"annotations": annotations}}
    annotations[names.CORDONED] = names.SWITCHOVER_CLAIM
    return {"metadata": {"annotations": annotations}, "spec": {"unschedulable": True}}
