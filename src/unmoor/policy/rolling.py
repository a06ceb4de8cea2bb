"""Where do the pods of a node go when other nodes are due by the same method?

Not onto those, or they would move again with each node of the roll: the plan uses the other nodes
and new machines. ``unmoor.steering`` switches it off, together with the taint that enforces it.

Must not: know any method.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from unmoor.model.node import Node
from unmoor.policy import candidates, observing, spares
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


def outcomes(
    look: Look, method: Method, wants: candidates.Wants, nodes: Sequence[str], plain: Outcome
) -> Iterator[Outcome]:
    """Yield the ways to do without ``nodes``, the best first; the last is ``plain``.

    ``plain``: the outcome with all nodes open. Better is one that moves no pod onto a node that is
    due, unless the pods have no other place (a limit, a shortage); and better than either is the
    same with ``spares``.
    """
    is_on = look.view.settings.steering
    closed = {node.name for node in due(look, method, wants)} if is_on else set()
    ways = [plain]
    if look.simulation is not None and not closed.isdisjoint(plain.plan.placements.values()):
        ways.insert(0, look.simulation.with_cordoned(closed).without(nodes))
    for one in (one for one in ways if one.is_possible):
        if (wider := spares.added(look, nodes, one, closed)) is not one:
            yield wider
        yield one
