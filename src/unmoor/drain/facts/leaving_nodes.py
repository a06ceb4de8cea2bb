"""Finds the nodes whose removal no pod can prevent any more."""

from unmoor.drain.clients import drainers
from unmoor.drain.facts import voluntary_drain
from unmoor.model import names
from unmoor.model.core.node import Node
from unmoor.model.state.modes import get_mode
from unmoor.model.state.ownership import is_managed_node
from unmoor.model.state.snapshot import View


def is_leaving(view: View, node: Node) -> bool:
    """Return whether the node goes whatever happens to its surges."""
    mode = get_mode(view.identity)
    is_removed = mode.is_being_removed(view, node) or mode.is_disrupted_by_another(view, node)
    return is_removed or voluntary_drain.is_interrupted(view, node)


def is_losing_pods(view: View, node: Node) -> bool:
    """Another controller's deleted node counts only once its drain begins, which may be never."""
    is_closed = node.is_cordoned or node.has_taint(names.KARPENTER_DISRUPTED)
    is_untouched = node.is_deleting and not (is_closed or is_managed_node(view, node))
    return is_leaving(view, node) and not (is_untouched or drainers.is_guarded(view, node))
