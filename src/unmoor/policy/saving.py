"""What does a command change on the bill, where its method did not ask?

Must not: simulate, or influence a decision.
"""

from __future__ import annotations

from math import inf, isfinite

from unmoor.engine import node_classes
from unmoor.model.snapshot import View
from unmoor.policy.command import Command
from unmoor.policy.costs import Costs
from unmoor.policy.removal import worst_price


def saving_usd_per_h(view: View, command: Command) -> float | None:
    """Return the price of its nodes less that of its replacements; None when one is unknown.

    Negative where the replacements cost more. Each counts as in ``removal``: its cheapest type, at
    the dearest offering.
    """
    pools = {new.provisioner for new in command.replacements}
    types = {pool: node_classes.resolve_for_pool(view, pool) for pool in pools}
    before = Costs(view).of_nodes(filter(None, (view.node(one.name) for one in command.nodes)))
    after = sum(
        min(
            (
                worst_price(types[new.provisioner][name], new.requirements)
                for name in new.instance_types
            ),
            default=inf,
        )
        for new in command.replacements
    )
    return before - after if before is not None and isfinite(after) else None
