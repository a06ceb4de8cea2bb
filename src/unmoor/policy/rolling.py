"""Where do the pods of a node go when other nodes are due by the same method?

Not onto those, or they would move again with each node of the roll: the plan uses the other nodes
and new machines. ``unmoor.steering`` switches it off, together with the taint that enforces it.

Must not: know any method.
"""

from __future__ import annotations

from collections.abc import Collection

from unmoor.model.node import Node
from unmoor.policy import candidates, observing
from unmoor.policy.look import Look
from unmoor.policy.simulation import Outcome
from unmoor.policy.verdict import Method, Reason

PASSING = frozenset({Reason.BUDGET, Reason.NOMINATED})
"""What keeps a node from going only for a moment."""


def due(look: Look, method: Method, wants: candidates.Wants) -> list[Node]:
    """Return the nodes that a method wants and that nothing protects for long, by name."""
    view, found = look.view, []
    for one in candidates.find(view, method, wants, look.moment, look.roster).judged:
        if one.candidate is None and any(each.reason not in PASSING for each in one.verdicts):
            continue
        node = view.node(one.verdict.subject.name)
        owner = None if node is None else view.provisioner(node.provisioner_name)
        if node and owner and (look.is_observing or not observing.why(view, method, owner)):
            found.append(node)
    return found


def steered(
    look: Look, method: Method, wants: candidates.Wants, nodes: Collection[str], plain: Outcome
) -> Outcome:
    """Return the outcome of removing ``nodes`` with no pod moved onto a node that is due.

    ``plain``: the outcome with all nodes open. It is returned where it uses no such node, and where
    the pods have no other place (a limit, a shortage).
    """
    if look.simulation is None or not look.view.settings.steering:
        return plain
    closed = {node.name for node in due(look, method, wants)}
    if closed.isdisjoint(plain.plan.placements.values()):
        return plain
    outcome = look.simulation.with_cordoned(closed).without(nodes)
    return outcome if outcome.is_possible else plain
