"""Command savings."""

from __future__ import annotations

from math import inf, isfinite

from unmoor.engine import node_classes
from unmoor.model.snapshot import View
from unmoor.policy.command import Command
from unmoor.policy.costs import NodePricer
from unmoor.policy.removal import get_worst_launch_price


def compute_saving_usd_per_h(view: View, command: Command) -> float | None:
    """Return the price of the nodes minus that of the replacements, or None if unknown.

    The result is negative if the replacements cost more. As in consolidation, each replacement is
    priced as its cheapest type at that type's most expensive offering.
    """
    pools = {machine.provisioner for machine in command.replacements}
    types = {pool: node_classes.resolve_for_pool(view, pool) for pool in pools}
    before = NodePricer(view).get_total_price(
        filter(None, (view.node(ref.name) for ref in command.nodes))
    )
    after = sum(
        min(
            (
                get_worst_launch_price(types[machine.provisioner][name], machine.requirements)
                for name in machine.instance_types
            ),
            default=inf,
        )
        for machine in command.replacements
    )
    return before - after if before is not None and isfinite(after) else None
