"""Shared setup for the consolidation multi node tests."""

from unmoor.policy.consolidation.method import should_disrupt
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.cost import cost
from unmoor.policy.selection import eligibility
from unmoor.policy.types import Candidate
from unmoor.steps.verdict import Method


def sorted_candidates(ctx: DisruptionContext) -> list[Candidate]:
    scan = eligibility.scan_nodes(ctx.view, Method.CONSOLIDATION, should_disrupt, ctx.moment)
    order = ctx.view.settings.consolidation_order or "fewest-pods"
    eligible = (candidate for candidate in scan.candidates if candidate.pods)
    return cost.sort_candidates(eligible, order, ctx.moment)
