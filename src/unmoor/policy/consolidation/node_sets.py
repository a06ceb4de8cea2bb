"""Proposes the sets of nodes that the search tries, in rounds.

1. The empty nodes go together, or else one by one.
2. Where soft taints can steer pods, a *wave* moves those of surplus nodes only to nodes that stay.
3. Pods may move anywhere. The sets start with the nodes that have the largest gain, are least worth
   keeping, or come first in a fixed order. They compete with each node alone.
4. Rounds 2 and 3 are repeated with the following nodes, for as long as the pass has work left.
5. Nodes that have a fixed order, such as those of a Provisioner, are tried alone in that order.
6. Empty prepaid nodes go last, since they can take the pods of nodes that cost money.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterable, Iterator, Sequence
from itertools import accumulate, chain, zip_longest
from math import ceil
from typing import TypeAlias

from msgspec.structs import replace

from unmoor.policy.consolidation import repack
from unmoor.policy.consolidation.bounds import Bounds
from unmoor.policy.consolidation.evaluation import NodeSet
from unmoor.policy.consolidation.target import Target
from unmoor.policy.disruption.context import DisruptionContext
from unmoor.policy.disruption.schedules import budgets
from unmoor.policy.disruption.selection import batches
from unmoor.policy.disruption.types import MAX_COMMAND_NODES, Candidate, CandidateScan
from unmoor.policy.disruption.workloads import pdb_deadlock
from unmoor.policy.disruption.worth import buffer_room, cooldown, objective
from unmoor.policy.disruption.worth.removal import Removal
from unmoor.policy.verdict import Method

Round: TypeAlias = list[NodeSet]

MIN_WAVE_LIMIT = 12
MAX_WAVE_SHARE = 0.15
"""A wave pays for its old and new nodes until its pods have moved, so even a large budget is used
by several waves, each of at most this share of the cluster.
"""


def generate_rounds(
    ctx: DisruptionContext, ordered: Sequence[Candidate], target: Target
) -> Iterator[Round]:
    """``ordered`` has the nodes that budgets allow alone, in ``unmoor.consolidationOrder``."""
    empty = [c for c in ordered if not c.pods]
    billed = [c for c in empty if not ctx.is_prepaid(c.node)]
    yield from _list_empty(ctx, billed)

    allowed = {c.node.name for c in ordered if c.pods} - ctx.get_cached(Bounds).unremovable.keys()
    due = allowed - {c.node.name for c in ordered if target.is_waiting(c)}
    ranked = [c for c in target.ranked if c.node.name in due] if due else []
    surplus = [c for c in target.surplus if c.node.name in due] if due else []
    fixed = [c for c in ordered if c.node.name in due and has_fixed_order(ctx, c)]
    singles = [c for c in ranked if not has_fixed_order(ctx, c)]
    # Pending pods need the empty nodes that are left, but a shared replacement may be cheaper.
    needed = [c for c in select_empty(ctx, billed) if repack.check_allowed(ctx, [c])]
    # No node is launched to save less than deleting the first node of a fixed order would.
    deletions = [NodeSet([c], may_launch=False) for c in fixed[:1]]

    sets = (_list_sets(ctx, order) for order in ([*needed, *fixed], surplus, ranked))
    others = _merge([*sets, [deletions + [NodeSet([c]) for c in singles]]])
    waves = _list_waves(ctx, target.leaving, allowed)
    yield from chain.from_iterable(zip_longest(waves, others, fillvalue=Round()))

    yield from ([NodeSet([candidate])] for candidate in fixed)
    yield from _list_empty(ctx, empty)


def generate_empty_rounds(ctx: DisruptionContext, nodes: Sequence[Candidate]) -> Iterator[Round]:
    """Yield the first round of ``generate_rounds``."""
    return _list_empty(ctx, [c for c in nodes if not (c.pods or ctx.is_prepaid(c.node))])


def list_alternatives(
    ctx: DisruptionContext, winner: Removal, ordered: Sequence[Candidate]
) -> Round:
    """Return each node alone, each prefix of the order, and the winner without a repack."""
    first = next(_split(ctx, ordered), ())
    sets = [*([c] for c in ordered), *(first[:size] for size in range(2, len(first) + 1))]
    if len(winner.nodes) > 1:
        sets.append(winner.nodes)
    return [NodeSet(nodes) for nodes in sets]


def has_fixed_order(ctx: DisruptionContext, candidate: Candidate) -> bool:
    is_set = bool(ctx.view.settings.consolidation_order)
    return is_set or not objective.applies_to(ctx.view, candidate.node_pool)


def select_empty(ctx: DisruptionContext, nodes: Sequence[Candidate]) -> Sequence[Candidate]:
    needed = buffer_room.find_needed(ctx, nodes)
    spare = [candidate for candidate in nodes if candidate.node.uid not in needed]
    return filter_within_budgets(ctx, spare, budgets.EMPTY)[:MAX_COMMAND_NODES]


def _list_empty(ctx: DisruptionContext, nodes: Sequence[Candidate]) -> Iterator[Round]:
    if together := select_empty(ctx, nodes):
        yield [NodeSet(together, may_launch=False)]
    yield from ([NodeSet([candidate])] for candidate in nodes)


def _list_waves(
    ctx: DisruptionContext, leaving: Sequence[Candidate], allowed: set[str]
) -> Iterator[Round]:
    """No node that should stay competes with a wave, since later waves need its room."""
    node_names = [candidate.node.name for candidate in leaving]
    nodes = [candidate for candidate in leaving if candidate.node.name in allowed]
    if not (first := next(_split(ctx, nodes), ())):
        return
    # The last wave may keep one of its nodes for the other pods, instead of launching one.
    closed = frozenset(node_names if len(first) < len(leaving) else ())
    singles = [NodeSet([candidate], closed=closed) for candidate in first]
    for node_sets in _merge([_list_sets(ctx, nodes, closed), [singles]]):
        yield [replace(node_set, leaving=node_names) for node_set in node_sets]


def _list_sets(
    ctx: DisruptionContext, nodes: Sequence[Candidate], closed: frozenset[str] = frozenset()
) -> Iterator[Round]:
    """Yield sets of the first nodes that could be deleted or replaced, then of the next ones."""
    bounds = ctx.get_cached(Bounds)

    def list_prefixes(kind: Sequence[Candidate], *, may_launch: bool) -> Iterator[Round]:
        for group in _split(ctx, kind):
            longest = group if may_launch else bounds.select_deletable(group, closed)
            yield [NodeSet(prefix, may_launch, closed) for prefix in _halve(longest)]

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
        max_nodes = min(max(MIN_WAVE_LIMIT, ceil(MAX_WAVE_SHARE * size)), max_nodes)
    while nodes and ctx.work.can_search:
        pod_counts = list(accumulate(len(candidate.pods) for candidate in nodes[:max_nodes]))
        first = nodes[: max(bisect_right(pod_counts, ctx.work.max_set_pods), 1)]
        group = filter_within_budgets(ctx, first, budgets.UNDERUTILIZED)
        ctx.work.charge_node_scan(size)  # The budgets have counted every node.
        yield pdb_deadlock.filter_drainable(group, ctx.candidate_cache.get_pdbs)
        taken = {candidate.node.name for candidate in (group if len(group) > 1 else first)}
        nodes = [candidate for candidate in nodes if candidate.node.name not in taken]


def fits_one_command(ctx: DisruptionContext, nodes: Sequence[Candidate]) -> bool:
    """Return whether budgets, PDBs and the size of a wave allow these nodes to go together."""
    return len(next(_split(ctx, nodes), ())) == len(nodes)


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


def _merge(sources: Iterable[Iterable[Round]]) -> Iterator[Round]:
    """Join the first rounds of all sources, then the second ones, and so on."""
    for rounds in zip_longest(*sources, fillvalue=()):
        yield list(chain.from_iterable(rounds))
