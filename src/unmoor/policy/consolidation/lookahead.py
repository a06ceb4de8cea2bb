"""Keeps a removal from using up the room that later removals would make more of.

The trials give free room an average value, which is enough for many nodes. Among a few, one
pod that does not fit decides over several percent of the price. So if it takes little work, the
winner of the search is compared with other removals, each together with the removals of single
nodes that could follow it.
"""

from collections.abc import Iterable, Iterator, Sequence
from math import inf

from msgspec.structs import replace

from unmoor.policy.consolidation.bounds import Bounds
from unmoor.policy.consolidation.evaluation import get_worth, verify
from unmoor.policy.consolidation.karpenter_rules import sort_candidates
from unmoor.policy.consolidation.node_sets import filter_drainable, get_wave_limit, has_fixed_order
from unmoor.policy.consolidation.suggestion import Suggestion, Tier
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.context.simulation import SchedulingSimulation
from unmoor.policy.cost.objective import RECENT_MOVE_FACTOR, Objective
from unmoor.policy.cost.removal import Removal, evaluate_outcome
from unmoor.policy.rescheduling.prediction import build_expected_node
from unmoor.policy.selection.availability import get_worth_factor
from unmoor.policy.types import Candidate

RIVALS = 3
"""The winner is compared with this many sets, and as many single nodes."""
MIN_ADVANTAGE = 1.01
"""Later removals are uncertain, so the winner yields only to this multiple of its total worth."""
FIRST_BONUS = 0.05
"""Among rivals with similar totals, the one that saves the most at once is preferred."""


def suggest_better(
    ctx: DisruptionContext, winner: Removal, nodes: Sequence[Candidate]
) -> list[Tier]:
    """Return a tier for each removal that leads to a higher total worth, the highest first."""
    nodes = [candidate for candidate in nodes if candidate.pods]
    pods = sum(len(candidate.pods) for candidate in nodes)
    if (
        not ctx.work.can_look_ahead(len(ctx.required_simulation.state.nodes), pods)
        or ctx.bill is not None  # With commitments, the savings of removals do not add up.
        or ctx.assumed_removed
        or winner.partly_drained
        or not (winner.plan.placements and any(candidate.pods for candidate in winner.nodes))
        # A wave may leave room for nodes that cannot be evaluated yet.
        or set(winner.next_nodes).difference(candidate.node.name for candidate in nodes)
        or any(has_fixed_order(ctx, candidate) for candidate in nodes)
    ):
        return []
    ordered = sort_candidates(ctx, nodes)
    first = filter_drainable(ctx, ordered[: get_wave_limit(ctx)])
    prefixes = (first[:size] for size in range(2, len(first) + 1))
    groups = (*([candidate] for candidate in ordered), *prefixes, winner.nodes)
    node_sets = {frozenset(s.names): s for s in map(Suggestion, groups)}
    promising = (s for s in node_sets.values() if ctx.get_cached(Bounds).get_max_worth(s) >= 0)
    ranked = _rank(ctx, promising)
    singles = [(s, removal) for s, removal in ranked if len(s.nodes) == 1]
    sets = [(s, removal) for s, removal in ranked if len(s.nodes) > 1]
    later = [single.nodes[0] for single, _ in singles]
    rivals = [
        (s, removal) for s, removal in (*sets[:RIVALS], *singles[:RIVALS]) if removal != winner
    ]
    for larger, other in _list_enlarged(ctx, winner, ordered):
        if isinstance(result := verify(ctx, larger), Removal):
            rivals.append((larger, result))
            later.append(other)
    to_beat = MIN_ADVANTAGE * _get_total_worth(ctx, winner, later) if rivals else inf
    totals = [(_get_total_worth(ctx, r, later), get_worth(ctx, r), s) for s, r in rivals]
    totals.sort(key=lambda rival: -round(rival[0] + FIRST_BONUS * rival[1], 9))
    return [[replace(s, source="lookahead")] for total, _, s in totals if total > to_beat]


def _rank(ctx: DisruptionContext, sets: Iterable[Suggestion]) -> list[tuple[Suggestion, Removal]]:
    valid = [(s, result) for s in sets if isinstance(result := verify(ctx, s), Removal)]
    return sorted(valid, key=lambda pair: -get_worth(ctx, pair[1]))


def _list_enlarged(
    ctx: DisruptionContext, winner: Removal, nodes: Sequence[Candidate]
) -> Iterator[tuple[Suggestion, Candidate]]:
    """Yield the winner with a replacement that also has room for another node, and that node.

    A small pool's budget is often one node, so no trial can merge the two.
    """
    own = verify(ctx, alone := Suggestion(winner.nodes, may_repeat_type=True))
    if not (isinstance(own, Removal) and own.is_replacement):
        return
    [claim] = own.plan.node_claims
    merges = _rank(
        ctx, (replace(alone, nodes=(*own.nodes, c)) for c in nodes if c not in own.nodes)
    )
    for merge in [removal for _, removal in merges if removal.is_replacement][:RIVALS]:
        [wanted] = merge.plan.node_claims
        types = tuple(name for name in wanted.instance_types if name in claim.instance_types)
        if types and claim.node_pool == wanted.node_pool:
            yield replace(alone, instance_types=types), merge.nodes[-1]


def _get_total_worth(ctx: DisruptionContext, first: Removal, nodes: Sequence[Candidate]) -> float:
    """Return the worth of a removal, and of then removing in turn each node that still can go."""
    if (simulation := _apply(ctx.required_simulation, first)) is None:
        return get_worth(ctx, first)
    total, whole = get_worth(ctx, first) / get_worth_factor(ctx, first), first
    for candidate in nodes:
        if not (pods := len(simulation.get_displaced_pods(name := candidate.node.name))):
            continue
        ctx.work.charge_placements(pods)
        if not (outcome := simulation.simulate_removal([name])).is_feasible:
            continue
        if isinstance(removal := evaluate_outcome(ctx, simulation, (candidate,), outcome), Removal):
            arrived = max(pods / len(candidate.pods) - 1, 0) * RECENT_MOVE_FACTOR
            second_moves_usd = arrived * ctx.get_cached(Objective).get_move_cost([candidate])
            worth = get_worth(ctx, removal) / get_worth_factor(ctx, removal) - second_moves_usd
            if worth > 0 and (after := _apply(simulation, removal)):
                total, simulation = total + worth, after
                plan = replace(whole.plan, placements=whole.plan.placements | outcome.placements)
                whole = replace(whole, nodes=(*whole.nodes, candidate), plan=plan)
    # Replicas that end up together are no safer for having moved in several commands.
    return total * get_worth_factor(ctx, whole)


def _apply(simulation: SchedulingSimulation, removal: Removal) -> SchedulingSimulation | None:
    """Return the cluster after a removal, or None if spread pods would not fit its replacement."""
    gone, plan = [candidate.node.name for candidate in removal.nodes], removal.plan
    nodes = {node.name: node for node in simulation.state.nodes}
    renamed = {}
    for claim in plan.node_claims:
        node = build_expected_node(simulation, replace(claim, name=f"{claim.name} for {gone[0]}"))
        nodes[node.name], renamed[claim.name] = node, node.name
    if not removal.is_repack:
        during = simulation.with_nodes(nodes.values()) if renamed else simulation
        spread = during.with_cordoned(removal.next_nodes).simulate_spread_removal(gone)
        if renamed and not spread.fits_existing_nodes:
            return None
        # Another order of eviction usually makes a deletion work.
        plan = spread if spread.fits_existing_nodes else plan
    for pod in (pod for name in gone for pod in simulation.get_displaced_pods(name)):
        to = renamed.get(plan.placements[pod.key], plan.placements[pod.key])
        nodes[to] = replace(nodes[to], pods=(*nodes[to].pods, pod))
    return simulation.with_nodes(node for name, node in nodes.items() if name not in gone)
