"""The check before an eviction, in full and in partial drains.

The orchestrator cancels a command for the same causes, but may be busy with a search meanwhile.
"""

from unmoor.drain.recovery import stall
from unmoor.model import names
from unmoor.model.core.node import Node
from unmoor.model.disruption import Disruption
from unmoor.model.moment import Moment
from unmoor.model.state.modes import get_mode
from unmoor.model.state.snapshot import View
from unmoor.policy.commands import held_nodes, partial_drains
from unmoor.steps.verdict import Ends, Hold, Reason


def find_stop(view: View, command: Disruption, node: Node | None, moment: Moment) -> Hold | None:
    """Return why the command must not evict from the node now. None stands for its partial drains.

    Unless the result ``may_wait``, the drain is about to be cancelled.
    """
    if cause := describe_cancellation(view, command):
        return Hold(Reason.VALIDATION_FAILED, cause, "", Ends.WITH_CAUSE, may_wait=False)
    if node is None:
        return partial_drains.find_obstacle(view, command, moment)
    for held in held_nodes.check_drains(view, command, [node], moment):
        return held.hold or Hold(held.reason, held.message, "", Ends.WITH_CAUSE, may_wait=False)
    return None


def describe_cancellation(view: View, command: Disruption) -> str:
    """Say what stops all drains of the command, or return ""."""
    mode, nodes = get_mode(view.identity), stall.list_remaining_nodes(view, command)
    if not nodes:
        return "the nodes that it was to remove are gone"
    for node in nodes:
        if not (mode.is_marked(node) or mode.is_being_removed(view, node)):
            return f"node {node.name} was uncordoned"
    if command.has_displaced_pods and (untainted := partial_drains.list_untainted(view, command)):
        return f"a user removed the taint {names.MAKING_ROOM} from node {untainted[0].name}"
    return describe_lost_replacement(view, command)


def describe_lost_replacement(view: View, command: Disruption) -> str:
    """Describe a once-ready replacement that is being deleted, or return "" if there is none."""
    for replacement in command.replacements:
        node_claim = view.node_claim(replacement.name)
        if node_claim is None or node_claim.is_deleting:
            return f"replacement {replacement.name} was deleted"
        if any(node.is_deleting for node in view.nodes_by_provider_id(node_claim.provider_id)):
            return f"the node of replacement {replacement.name} is being deleted"
    return ""
