"""Lets emptiness and consolidation take turns with a long rollout.

Drift comes first and uses the same budgets, so it would otherwise keep empty and underutilized
nodes for as long as it has work. A short rollout still runs alone, since consolidation would move
pods that are about to move anyway. So does a rollout whose template is not proven yet.

The turn follows from the last command, so it needs no memory. A turn that finds nothing to remove
costs the rollout no time.
"""

from typing import NamedTuple

from unmoor.model.disruption import Disruption
from unmoor.model.karpenter.node_claim import CLAIM_DRIFTED
from unmoor.model.moment import MINUTE, Moment
from unmoor.model.state.snapshot import View
from unmoor.policy.budgets import voluntary_commands
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.drift import rollout
from unmoor.policy.types import Command
from unmoor.steps.verdict import EVENTUAL_METHODS, Method

LONG_S = 30 * MINUTE
"""A rollout is long once a node of its pool has been drifted for this time."""


class Turn(NamedTuple):
    """The pools with a long rollout whose last command was one of drift.

    With ``is_shared``, no other command has started since, in any pool.
    """

    pools: frozenset[str]
    is_shared: bool

    def allows(self, view: View, command: Command) -> bool:
        """Return whether a command that saves money goes before the next one of drift."""
        nodes = filter(None, (view.node(node.name) for node in command.nodes))
        return self.is_shared or any(node.node_pool_name in self.pools for node in nodes)


def find_turn(ctx: DisruptionContext) -> Turn | None:
    """Return the turn of the methods that save money, or None if drift comes first."""
    if ctx.is_observing or not (by_pool := _find_last_rollout_commands(ctx.view, ctx.moment)):
        return None
    rolling = (c for c in ctx.other_commands if c.spec.method in EVENTUAL_METHODS and not c.stall)
    for command in rolling:
        is_proven = all(_is_proven(ctx, pool) for pool in command.spec.node_pools)
        if not (is_proven and command.spec.method == Method.DRIFT):
            return None
    if not (pools := frozenset(pool for pool in by_pool if _is_proven(ctx, pool))):
        return None
    last = voluntary_commands.list_ahead(ctx.view)[-1]
    return Turn(pools, any(by_pool[pool] is last for pool in pools))


def _find_last_rollout_commands(view: View, moment: Moment) -> dict[str, Disruption]:
    commands = voluntary_commands.list_ahead(view)
    last = {pool: command for command in commands for pool in command.spec.node_pools}
    return {
        pool: command
        for pool, command in last.items()
        if command.spec.method == Method.DRIFT and _is_long(view, pool, moment)
    }


def _is_long(view: View, pool: str, moment: Moment) -> bool:
    times = (claim.since(CLAIM_DRIFTED) for claim in view.present_node_claims(pool))
    return any(moment.since_s(since) >= LONG_S for since in times if since)


def _is_proven(ctx: DisruptionContext, pool: str) -> bool:
    state = ctx.rollouts.get(pool)
    return state is None or state.stage is rollout.Stage.WAVE
