"""Finds the next wave: the command that brings pools closest to their target within the budgets.

A wave takes some of the nodes that should leave, and launches what their pods need if they go only
to nodes that stay. If no such wave is worth running, pods may go to any node. A deletion and a
single replacement are waves too.

The search is best first. Sets of nodes are drafted quickly, and only the drafts that promise most
are verified. Its work is limited by counts, not by time, so results are deterministic.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from itertools import accumulate
from math import ceil
from typing import TypeAlias

from msgspec.structs import replace

from unmoor.policy.consolidation.multi_node import MIN_NODES
from unmoor.policy.consolidation.repack import Draft, Packer
from unmoor.policy.consolidation.target import Target
from unmoor.policy.disruption import budget_accounting, budgets, cooldown, pdb_deadlock
from unmoor.policy.disruption.context import DisruptionContext
from unmoor.policy.disruption.objective import MIN_WORTH_USD, Objective, allows_repack
from unmoor.policy.disruption.removal import Removal, get_billed_price, try_removal
from unmoor.policy.disruption.simulation import SchedulingSimulation
from unmoor.policy.disruption.types import MAX_COMMAND_NODES, Candidate, CandidateScan

Restrict: TypeAlias = Callable[[Removal], Collection[str] | None]
"""Returns None if a removal may run. Otherwise it returns the nodes to try it without, if any."""

MIN_WAVE_LIMIT = 12
MAX_WAVE_SHARE = 0.15
"""A wave pays for its old and new nodes until its pods have moved, so even a large budget is used
by several waves, each of at most this share of the cluster.
"""
MAX_MOVED_PODS = 6_000
MAX_SCORES = 6_000_000
"""Caps the moved pods times the nodes in the cluster, since each pod is scored on every node."""
PREFIX_SHARES = (1.0, 0.7, 0.4)
MAX_SINGLE_DRAFTS = 3
MAX_GROUPS = 2
"""If the first nodes yield no wave, the following ones are tried, up to this many groups in all."""
MAX_SHRINKS = 4
MAX_VERIFIED = 4
MAX_PREDICTIONS = 6


def find_wave(
    ctx: DisruptionContext,
    scan: CandidateScan,
    target: Target,
    restrict: Restrict,
    *,
    only_leaving: bool,
) -> Removal | None:
    """Return the best wave. With ``only_leaving``, it must be a step towards the target."""
    if not target.ranked or ctx.simulation is None:
        return None
    leaving = [candidate.node.name for candidate in target.leaving]
    removal = None
    if groups := list(_list_groups(ctx, scan, target.leaving)):
        # The last wave may keep one of its nodes for the other pods, instead of launching one.
        is_last = len(groups[0]) == len(leaving)
        simulation = ctx.simulation if is_last else ctx.simulation.with_cordoned(set(leaving))
        removal = _Search(ctx, simulation, restrict).run(groups)
    if removal is None:
        ranked = () if only_leaving else target.ranked
        return _Search(ctx, ctx.simulation, restrict).run(_list_groups(ctx, scan, ranked))
    taken = {
        *(candidate.node.name for candidate in removal.nodes),
        *removal.plan.placements.values(),
    }
    return replace(removal, next_nodes=tuple(name for name in leaving if name not in taken))


def improve_prefix(
    ctx: DisruptionContext, prefix: Removal | None, ranked: Sequence[Candidate], restrict: Restrict
) -> Removal | None:
    """Return the multi-node removal of a Provisioner: ``prefix``, unless another saves more."""
    search = _Search(ctx, ctx.required_simulation, restrict, MIN_NODES)
    return search.run([_limit_work(ctx.required_simulation, ranked)], [prefix] if prefix else [])


def _limit_work(
    simulation: SchedulingSimulation, nodes: Sequence[Candidate]
) -> Sequence[Candidate]:
    max_pods = min(MAX_MOVED_PODS, MAX_SCORES // max(len(simulation.state.nodes), 1))
    return nodes[: bisect_right(list(accumulate(len(c.pods) for c in nodes)), max_pods)]


def _list_groups(
    ctx: DisruptionContext, scan: CandidateScan, ordered: Sequence[Candidate]
) -> Iterator[Sequence[Candidate]]:
    """Yield the first nodes that one command may remove together, and then the next ones."""
    simulation = ctx.required_simulation
    available = {candidate.node.name for candidate in scan.candidates if candidate.pods}
    available -= simulation.find_unremovable(sorted(available)).keys()
    nodes = [candidate for candidate in ordered if candidate.node.name in available]
    size, get_pdbs = len(simulation.state.nodes), ctx.candidate_cache.get_pdbs
    max_nodes = min(max(MIN_WAVE_LIMIT, ceil(MAX_WAVE_SHARE * size)), MAX_COMMAND_NODES)
    for _ in range(MAX_GROUPS):
        _, allowed = budget_accounting.select_within_budgets(
            ctx, scan, nodes, budgets.UNDERUTILIZED
        )
        if not (group := _limit_work(simulation, allowed[:max_nodes]) or allowed[:1]):
            return
        yield pdb_deadlock.filter_drainable(group, get_pdbs)
        nodes = _exclude(nodes, {candidate.node.name for candidate in group})


def _exclude(nodes: Sequence[Candidate], node_names: Collection[str]) -> list[Candidate]:
    return [candidate for candidate in nodes if candidate.node.name not in node_names]


class _Search:
    """Searches with pods placed by ``simulation``, in which some nodes may be closed to them."""

    def __init__(
        self,
        ctx: DisruptionContext,
        simulation: SchedulingSimulation,
        restrict: Restrict,
        min_nodes: int = 1,
    ) -> None:
        self._min_nodes = min_nodes
        self._ctx, self._simulation, self._restrict = ctx, simulation, restrict
        self._packer = Packer(ctx, simulation)
        self._verified = self._predictions = 0

    def run(
        self, groups: Iterable[Sequence[Candidate]], known: Sequence[Removal] = ()
    ) -> Removal | None:
        """Search the groups in turn. The ``known`` removals compete with their options."""
        found = (self._select([*known, *self._list_options(group)]) for group in groups)
        removal = next(filter(None, found), None)
        self._ctx.throttle_search(0 if removal else self._packer.placements or 1)
        return removal

    def _select(self, options: list[Removal | Draft]) -> Removal | None:
        while options and self._predictions < MAX_PREDICTIONS:
            best = max(options, key=self._get_worth)
            best = next((option for option in options if _allows_more(option, best)), best)
            options = [option for option in options if option is not best]
            if len(best.nodes) < self._min_nodes:
                # The single-node search follows, so no node is launched to save less than it would.
                if isinstance(best, Removal) and not best.is_replacement:
                    options = [
                        o for o in options if isinstance(o, Removal) and not o.is_replacement
                    ]
                continue
            if isinstance(best, Draft):
                self._verified += 1
                if self._verified <= MAX_VERIFIED:
                    options += filter(None, [self._packer.verify(best)])
                continue
            self._predictions += 1
            if (omitted := self._restrict(best)) is None:
                return best
            if omitted and (rest := _exclude(best.nodes, omitted)):
                options += self._list_simple(rest)
                options += filter(None, [self._packer.draft(rest)] if best.is_repack else [])
        return None

    def _list_options(self, group: Sequence[Candidate]) -> Iterator[Removal | Draft]:
        """Yield the simple removals first, which win a tie: they leave the cloud more choice."""
        ctx = self._ctx
        deletable = cooldown.filter_deletable(ctx, group)
        replaceable = cooldown.filter_replaceable(ctx, group)
        prefixes = (*_list_prefixes(deletable), *_list_prefixes(replaceable))
        for nodes in {tuple(c.node.name for c in nodes): nodes for nodes in prefixes}.values():
            yield from self._list_simple(nodes)
        replaceable = [
            candidate
            for candidate in replaceable
            if allows_repack(ctx.view, candidate.node_pool)
            and not cooldown.get_instance_type_cooldowns(ctx, [candidate])
        ]
        # The replacements of spot nodes have stricter rules, so those nodes go separately.
        for is_spot in (False, True):
            same = [
                candidate for candidate in replaceable if cooldown.is_spot(candidate) is is_spot
            ]
            yield from filter(None, map(self._packer.draft, _list_prefixes(same)))

    def _list_simple(self, nodes: Sequence[Candidate]) -> Iterator[Removal]:
        """Yield the removal with one replacement, and the deletion of the nodes that need none."""
        is_open = self._simulation is self._ctx.simulation
        if is_open and (removal := try_removal(self._ctx, nodes)) and removal.is_replacement:
            yield removal
        for _ in range(MAX_SHRINKS):
            self._packer.placements += sum(len(candidate.pods) for candidate in nodes)
            plan = self._simulation.simulate_spread_removal([c.node.name for c in nodes])
            left_over = {*plan.unschedulable, *(key for m in plan.node_claims for key in m.pods)}
            if not (left_over or plan.node_claims):
                if (removal := try_removal(self._ctx, nodes)) and not removal.is_replacement:
                    yield replace(removal, plan=plan)
                return
            stuck = [c.node.name for c in nodes if any(pod.key in left_over for pod in c.pods)]
            # Some pods are left over only because those of other nodes took their room.
            nodes = _exclude(nodes, stuck[len(stuck) // 2 :])
            if not (nodes and stuck):
                return

    def _get_worth(self, option: Removal | Draft) -> float:
        nodes, objective = option.nodes, self._ctx.get_cached(Objective)
        price = get_billed_price(self._ctx, nodes)
        if price is None:  # Without prices, fewer nodes are the only saving that can be seen.
            return MIN_WORTH_USD * len(nodes)
        if isinstance(option, Draft):
            return objective.get_worth(nodes, price, option.usd_per_h, is_repack=True)
        new_usd_per_h = price - (option.saving_usd_per_h or 0.0)
        return objective.get_worth(nodes, price, new_usd_per_h, is_repack=option.is_repack)


def _allows_more(option: Removal | Draft, repack: Removal | Draft) -> bool:
    """Return whether an ordinary replacement of the same nodes could launch the repack's one node.

    The repack then seems to save more only because it is priced in its one zone.
    """
    if isinstance(option, Draft) or isinstance(repack, Draft):
        return False
    match option.plan.node_claims, repack.plan.node_claims:
        case [free], [pinned] if repack.is_repack and not option.is_repack:
            return (
                {c.node.name for c in option.nodes} == {c.node.name for c in repack.nodes}
                and free.node_pool == pinned.node_pool
                and pinned.instance_types[0] in free.instance_types
                and free.requirements.has_intersection(pinned.requirements)
            )
    return False


def _list_prefixes(nodes: Sequence[Candidate]) -> list[Sequence[Candidate]]:
    """Return some prefixes, longest first, and then each of the first few nodes alone."""
    sizes = sorted({ceil(share * len(nodes)) for share in PREFIX_SHARES} - {0, 1}, reverse=True)
    return [*(nodes[:size] for size in sizes), *([node] for node in nodes[:MAX_SINGLE_DRAFTS])]
