"""Who gives up the agent's claim on a cordon that is lifted while its machine is off? (R27, R72)

The controller does. Otherwise the agent would take a person's later cordon for its own at the next
boot, and remove it.

Must not: touch the cordon or the agent's other marks.
"""

from __future__ import annotations

from unmoor.lifecycle.effects import patch_as_seen
from unmoor.lifecycle.shutdown import marks
from unmoor.lifecycle.step import Step
from unmoor.model import names
from unmoor.model.moment import Moment
from unmoor.model.snapshot import View
from unmoor.policy.shutdown.taint_record import is_managed


def advance(view: View, key: str, memory: None, moment: Moment) -> Step[None]:
    """Take one step for the node called ``key``."""
    del memory, moment
    node = view.node(key)
    if node is None or not marks.is_cordon_lifted(node):
        return Step()
    if view.identity.is_observing or not is_managed(view, node):
        return Step()
    body = {"metadata": {"annotations": {names.CORDONED: None}}}
    return Step(effects=(patch_as_seen(node, body, why="the agent's cordon was lifted"),))
