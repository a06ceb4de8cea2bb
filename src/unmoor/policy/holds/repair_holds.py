"""Holds the repairs of a pool for the causes that ``policy.repair.pool_holds`` finds."""

from collections.abc import Iterator
from functools import partial

from msgspec.structs import replace

from unmoor.model import names
from unmoor.policy.holds.types import HoldContext
from unmoor.policy.repair.pool_holds import find_hold
from unmoor.policy.types import Candidate
from unmoor.steps.verdict import Hold, Scope


def check(ctx: HoldContext, candidate: Candidate) -> Iterator[Hold]:
    pool, zone = candidate.node_pool, candidate.node.metadata.labels.get(names.ZONE, "")
    find = partial(find_hold, ctx.view, pool, zone, ctx.state.other_commands, ctx.moment)
    if hold := ctx.get_cached((check, pool.name, zone), find):
        yield replace(hold, scope=Scope.POOL)
