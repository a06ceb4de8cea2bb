"""Suggests empty nodes, single nodes, and sets of the first nodes of a fixed order."""

from bisect import bisect_right
from collections.abc import Iterable, Iterator, Sequence
from itertools import accumulate, chain, zip_longest
from math import ceil

from unmoor.drain.pdbs import pdb_deadlock
from unmoor.policy.budgets import budgets
from unmoor.policy.consolidation import repack
from unmoor.policy.consolidation.bounds import Bounds
from unmoor.policy.consolidation.suggestion import Suggestion, Tier
from unmoor.policy.consolidation.target import Target
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.cost import buffer_room, cooldown, objective
from unmoor.policy.selection import batches
from unmoor.policy.types import MAX_COMMAND_NODES, Candidate, CandidateScan
from unmoor.steps.verdict import Method

MIN_WAVE_LIMIT = 12
MAX_WAVE_SHARE = 0.15
"""A wave pays for its old and new nodes until its pods have moved, so even a large budget is used
by several waves, each of at most this share of the cluster.
"""


def suggest_in_order(
    ctx: DisruptionContext, ordered: Sequence[Candidate], target: Target, merges: Tier
) -> Iterator[Tier]:
    """Yield the nodes with pods. ``ordered`` follows ``unmoor.consolidationOrder``.

    Of the nodes with a fixed order, such as a Provisioner's, the first ones go together, or those
    that have the largest gain or are least worth keeping. They compete with the ``merges`` and with
    each other node alone. Further tiers have the following nodes, and then each one alone.
    """
    unremovable = ctx.get_cached(Bounds).unremovable
    in_use = [c for c in ordered if c.pods and c.node.name not in unremovable]
    fixed = [c for c in in_use if has_fixed_order(ctx, c)]
    fixed_names = {candidate.node.name for candidate in fixed}
    surplus = [c for c in target.surplus if c.node.name in fixed_names] if fixed else []
    ranked = [c for c in target.ranked if c.node.name in fixed_names] if fixed else []
    singles = [Suggestion([c]) for c in in_use if not has_fixed_order(ctx, c)]
    # Pending pods need the empty nodes that are left, but a shared replacement may be cheaper.
    empty = select_empty(ctx, filter_billed_empty(ctx, ordered))
    needed = [c for c in empty if repack.check_allowed(ctx, [c])]
    # No node is launched to save less than deleting the first node of a fixed order would.
    deletions = [Suggestion([c], may_launch=False) for c in fixed[:1]]

    sets = (_list_sets(ctx, order) for order in ([*needed, *fixed], surplus, ranked))
    yield from _merge([*sets, [deletions + singles + merges]])
    yield from ([Suggestion([candidate])] for candidate in fixed)


def filter_billed_empty(ctx: DisruptionContext, nodes: Iterable[Candidate]) -> list[Candidate]:
    return [c for c in nodes if not (c.pods or ctx.is_prepaid(c.node))]


def get_wave_limit(ctx: DisruptionContext) -> int:
    share = ceil(MAX_WAVE_SHARE * len(ctx.required_simulation.state.nodes))
    return min(max(MIN_WAVE_LIMIT, share), MAX_COMMAND_NODES)


def has_fixed_order(ctx: DisruptionContext, candidate: Candidate) -> bool:
    is_set = bool(ctx.view.settings.consolidation_order)
    return is_set or not objective.applies_to(ctx.view, candidate.node_pool)


def select_empty(ctx: DisruptionContext, nodes: Sequence[Candidate]) -> Sequence[Candidate]:
    needed = buffer_room.find_needed(ctx, nodes)
    spare = [candidate for candidate in nodes if candidate.node.uid not in needed]
    return filter_within_budgets(ctx, spare, budgets.EMPTY)[:MAX_COMMAND_NODES]


def suggest_empty(ctx: DisruptionContext, nodes: Sequence[Candidate]) -> Iterator[Tier]:
    """Yield these empty nodes together, and then one by one."""
    if together := select_empty(ctx, nodes):
        yield [Suggestion(together, may_launch=False)]
    yield from ([Suggestion([candidate])] for candidate in nodes)


def _list_sets(ctx: DisruptionContext, nodes: Sequence[Candidate]) -> Iterator[Tier]:
    """Yield sets of the first nodes that could be deleted or replaced, then of the next ones."""
    bounds = ctx.get_cached(Bounds)

    def list_prefixes(kind: Sequence[Candidate], *, may_launch: bool) -> Iterator[Tier]:
        for group in _split(ctx, kind):
            longest = group if may_launch else bounds.select_deletable(group)
            yield [Suggestion(prefix, may_launch) for prefix in _halve(longest)]

    deletable = [
        c for c in cooldown.filter_deletable(ctx, nodes) if c.node.name not in bounds.stranded
    ]
    replaceable = cooldown.filter_replaceable(ctx, nodes)
    # One node with stricter rules for its replacement would impose them on the whole set.
    by_rules: dict[tuple[bool, bool], list[Candidate]] = {}
    for c in replaceable:
        by_rules.setdefault((cooldown.is_spot(c), not repack.check_allowed(ctx, [c])), []).append(c)
    kinds = [replaceable, *by_rules.values()] if len(by_rules) > 1 else [replaceable]
    replacements = (list_prefixes(kind, may_launch=True) for kind in kinds)
    return _merge([list_prefixes(deletable, may_launch=False), *replacements])


def _split(ctx: DisruptionContext, nodes: Sequence[Candidate]) -> Iterator[Sequence[Candidate]]:
    """Yield the first nodes that one command may remove together, and then the next ones."""
    size, max_nodes = len(ctx.required_simulation.state.nodes), MAX_COMMAND_NODES
    if any(objective.applies_to(ctx.view, candidate.node_pool) for candidate in nodes):
        max_nodes = get_wave_limit(ctx)
    while nodes and ctx.work.can_search:
        pod_counts = list(accumulate(len(candidate.pods) for candidate in nodes[:max_nodes]))
        first = nodes[: max(bisect_right(pod_counts, ctx.work.max_set_pods), 1)]
        group = filter_within_budgets(ctx, first, budgets.UNDERUTILIZED)
        ctx.work.charge_node_scan(size)  # The budgets have counted every node.
        yield pdb_deadlock.filter_drainable(group, ctx.candidate_cache.get_pdbs)
        taken = {candidate.node.name for candidate in (group if len(group) > 1 else first)}
        nodes = [candidate for candidate in nodes if candidate.node.name not in taken]


def filter_drainable(ctx: DisruptionContext, ordered: Sequence[Candidate]) -> Sequence[Candidate]:
    """Return the nodes that budgets and PDBs allow one command to remove together."""
    group = filter_within_budgets(ctx, ordered, budgets.UNDERUTILIZED)
    return pdb_deadlock.filter_drainable(group, ctx.candidate_cache.get_pdbs)


def filter_within_budgets(
    ctx: DisruptionContext, ordered: Sequence[Candidate], reason: str
) -> tuple[Candidate, ...]:
    scan = CandidateScan(Method.CONSOLIDATION, ())
    return batches.select_within_budgets(ctx, scan, ordered, reason)[1]


def _halve(nodes: Sequence[Candidate]) -> Iterator[Sequence[Candidate]]:
    while len(nodes) > 1:
        yield nodes
        nodes = nodes[: ceil(len(nodes) / 2)]


def _merge(sources: Iterable[Iterable[Tier]]) -> Iterator[Tier]:
    """Join the first tiers of all sources, then the second ones, and so on."""
    for tiers in zip_longest(*sources, fillvalue=()):
        yield list(chain.from_iterable(tiers))
