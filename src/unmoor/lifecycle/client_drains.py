"""The controller of the nodes that other clients drain under the eviction webhook.

It stores a drain's waits on the node, and moves the pods that were refused. Once the node has lost
its sign, ``undo_steps.undo_abandoned`` takes over.
"""

from unmoor.drain.clients import drainers, stored_waits
from unmoor.drain.evictions.eviction import Memory
from unmoor.drain.surges import (
    undo_steps,
)
from unmoor.drain.webhook import refused_pods
from unmoor.model import names
from unmoor.model.core.node import Node
from unmoor.model.kinds import object_ref
from unmoor.model.moment import Moment
from unmoor.model.state.observations import Problem
from unmoor.model.state.snapshot import View
from unmoor.model.validation import truncate_text
from unmoor.policy import drains
from unmoor.steps.effects import Publish
from unmoor.steps.step import Step, join


def reconcile(view: View, key: str, memory: Memory | None, moment: Moment) -> Step[Memory]:
    """Advance the drain of the node named ``key``."""
    if (node := view.node(key)) is None:
        return Step()
    step = Step[Memory]()
    if drainers.is_held(view, node):
        step = refused_pods.move(drains.build_client_context(view, node, moment), memory)
    step = join(step, _store_wait(view, node) or Step())
    is_in_command = node.disruption and (node.has_command_marks or node.has_managed_cordon)
    # Where commands run, the reconciler that drains nodes undoes abandoned surges.
    if not (view.identity.runs_commands or is_in_command):
        return join(step, undo_steps.undo_abandoned(view, node, moment))
    return step


def _store_wait(view: View, node: Node) -> Step[Memory] | None:
    """Return None if the node's record is up to date."""
    if drainers.find_drainer(view, node) is not None:
        patch = stored_waits.store(node, drainers.get_waits(view, node))
    else:
        # ``unmoor drain`` records its waits even on a node that has opted out of the webhook.
        patch = None if node.is_cordoned else stored_waits.clear(node)
    if patch is None:
        return None
    denial = drainers.find_write_denial(view, node)
    return Step(effects=(patch, _report_denial(node, denial)) if denial else (patch,))


def _report_denial(node: Node, denial: Problem) -> Publish:
    message = (
        f"the waits of this drain cannot be stored on the node ({truncate_text(denial.message)}), "
        "so `unmoor status` does not show them; the events EvictionHeld of its pods say why they "
        f"wait, and the label {names.WEBHOOK}={names.FALSE} on their namespace lets them go"
    )
    return Publish(
        regarding=object_ref(node), reason="WaitNotStored", message=message, is_warning=True
    )
