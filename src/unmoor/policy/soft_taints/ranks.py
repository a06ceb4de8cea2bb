"""Decides which nodes kube-scheduler should avoid.

By default, those are the nodes that are due for drift, expiration or repair, provided that their
pool has enough other nodes with room. The nodes of a running command already have a hard taint.

In a ranked pool, the empty nodes, the surplus of the search's target and the next nodes of a wave
come last too. Among the others, spot and prepaid nodes come before on-demand ones. The ranking does
not look at what pods prefer, and so overrides it.

This is what can happen in a ranked pool:

- A preferred affinity or anti-affinity, or a ``ScheduleAnyway`` spread: All replicas land on one
  node if it is the only one of the first rank with room. A pod that prefers on-demand nodes lands
  on spot.
- A higher ``weight`` for a NodePool: New pods go to the spot nodes of a lighter pool. If the weight
  stands for a Savings Plan, declare your commitments.
- A ``PreferNoSchedule`` taint of your own, of kured or of cluster-autoscaler: That node ties with
  the second rank and comes before the last, so ordinary pods land on it.
- The descheduler's ``RemoveDuplicates``: It counts tainted nodes as targets. The evicted replicas
  return to the same nodes, and are evicted again on each run.
"""

from collections.abc import Iterator, Mapping, Sequence
from math import inf

import msgspec

from unmoor.drain.clients import waits
from unmoor.model import names
from unmoor.model.core import taint
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.core.taint import Rank
from unmoor.model.disruption import Disruption
from unmoor.model.karpenter.node_claim import CLAIM_DRIFTED, CLAIM_INITIALIZED, NodeClaim
from unmoor.model.kinds import NODE_POOLS, NODES
from unmoor.model.moment import MINUTE, Moment
from unmoor.model.state import ownership, pause
from unmoor.model.state.snapshot import View
from unmoor.policy import do_not_disrupt, max_wait
from unmoor.policy.commands.placement_accuracy import resolve_node_name
from unmoor.policy.consolidation.target import Target
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.drift import rollout
from unmoor.policy.holds import circuit_breakers, rollout_order
from unmoor.policy.methods import registry as methods_registry
from unmoor.policy.methods.registry import MethodSpec
from unmoor.policy.modes import observe_mode, preconditions
from unmoor.policy.modes.soft_taint_choice import is_ranked, uses_soft_taints
from unmoor.policy.replacement import single_replicas
from unmoor.policy.schedules import allowed_times
from unmoor.policy.selection import eligibility
from unmoor.policy.selection.open_nodes import (
    OpenNodes,
    find_kept_open,
    get_open_nodes,
    is_counted_by_karpenter,
)
from unmoor.policy.types import Candidate, CandidateScan
from unmoor.steps.verdict import Method, Reason

INTERVAL_S = 1 * MINUTE
MIN_HOLD_S = 4 * MINUTE
"""The estimate varies, so a surplus node stays last for this long, plus ``timing.softTaintTTL``."""
NEW_NODE_S = 1 * MINUTE
"""A node is left alone for this long after it is initialized, so that its pods are bound first."""
INTERVAL_PER_NODE_S = 0.12
"""A large cluster is ranked less often, since a ranking reads all nodes and pods."""


class Ranking(msgspec.Struct, frozen=True):
    """The nodes that are not preferred, by name. Times are monotonic.

    ``held_until`` has the nodes that should go to save money, and ``wave_until`` those that a wave
    has named as the next ones. ``surplus`` is that of the last estimate.
    """

    ranks: Mapping[str, Rank]
    expires_at: float
    wave_until: Mapping[str, float] = {}
    held_until: Mapping[str, float] = {}
    rollout_until: float = -inf
    surplus: frozenset[str] = frozenset()


def read_ranks(view: View) -> dict[str, Rank]:
    """Return the ranks that the nodes' taints express now."""
    return {node.name: rank for node in view.all(NODES).values() if (rank := node.rank)}


def list_tainted_pools(view: View) -> set[str]:
    """Return the pools whose nodes may have soft taints."""
    return {
        pool.name
        for pool in view.all(NODE_POOLS).values()
        if uses_soft_taints(view, pool)
        and not (preconditions.check_disruption(view, pool) or pause.has_observe_annotation(pool))
    }


def list_ranked_pools(view: View) -> set[str]:
    ranked = (pool.name for pool in view.all(NODE_POOLS).values() if is_ranked(view, pool))
    return list_tainted_pools(view).intersection(ranked)


def may_taint(view: View, node: Node, moment: Moment) -> bool:
    """Return whether a node of one of those pools may have soft taints."""
    pool, claim = view.node_pool(node.node_pool_name), view.node_claim_for_node(node)
    if not (pool and claim and node.is_initialized and ownership.is_managed_node(view, node)):
        return False
    return not (_is_new(claim, moment) or pause.explain_pause(view, node, pool, moment))


def rank_for_costly_pods(ctx: DisruptionContext, pods: Sequence[Pod]) -> dict[str, Rank]:
    """Return the ranks that override all others while a rollout moves these pods."""
    view, pools = ctx.view, list_tainted_pools(ctx.view)
    nodes = filter(None, map(view.node, sorted(single_replicas.find_avoided_nodes(ctx, pods))))
    allowed = (n for n in nodes if n.node_pool_name in pools and may_taint(view, n, ctx.moment))
    return {node.name: Rank.GOING_SOON for node in allowed}


def list_costly_to_move(view: View, command: Disruption) -> list[Pod]:
    """Return the remaining pods of a rolling command that should not have to move again."""
    nodes = command.nodes if _is_rolling(command) else ()
    return single_replicas.list_costly_to_move(view, (node.name for node in nodes))


def _is_new(claim: NodeClaim, moment: Moment) -> bool:
    is_young = moment.is_recent(claim.since(CLAIM_INITIALIZED), NEW_NODE_S)
    return is_young or bool(claim.replacement_for)


def is_outdated(ranking: Ranking, started: Sequence[Disruption], moment: Moment) -> bool:
    """Return whether the ranking is old, or a command that has just started begins a rollout."""
    begins_rollout = moment.mono >= ranking.rollout_until and any(map(_is_rolling, started))
    return begins_rollout or moment.mono >= ranking.expires_at


def _get_hold_end(view: View, moment: Moment) -> float:
    return moment.after(MIN_HOLD_S + view.settings.timing.soft_taint_ttl_s)


def add_waves(
    view: View, ranking: Ranking, commands: Sequence[Disruption], moment: Moment
) -> Ranking:
    """Rank the next nodes of these commands last, which is much cheaper than a new ranking."""
    named = [name for command in commands for name in command.spec.next_nodes]
    pools = list_ranked_pools(view) if named else set()
    added = [n.name for n in map(view.node, named) if n and n.node_pool_name in pools]
    if not added:
        return ranking
    return msgspec.structs.replace(
        ranking,
        ranks={**ranking.ranks, **dict.fromkeys(added, Rank.GOING_SOON)},
        wave_until={**ranking.wave_until, **dict.fromkeys(added, _get_hold_end(view, moment))},
    )


def rank_nodes(
    ctx: DisruptionContext, commands: Sequence[Disruption], previous: Ranking | None
) -> Ranking:
    """Rank the nodes while ``commands`` run. Without ``previous``, the taints take its place."""
    view, moment = ctx.view, ctx.moment
    expires_at = moment.after(max(INTERVAL_S, INTERVAL_PER_NODE_S * len(view.all(NODES))))
    pools, ranked = list_tainted_pools(view), list_ranked_pools(view)
    hold_until = _get_hold_end(view, moment)
    if not pools or ctx.outages or (circuit_breakers.check_apply_only_mode(view) and not commands):
        return Ranking({}, expires_at)
    if previous is None:
        ranks = read_ranks(view)
        last = (name for name in ranks if ranks[name] is Rank.GOING_SOON)
        previous = Ranking(ranks, expires_at, held_until=dict.fromkeys(last, hold_until))
    due, surplus = set[str](), set[str]()
    for spec in methods_registry.METHODS:
        # While pods move, the estimate would take the half-filled replacements for surplus.
        found = _find_leaving(
            ctx, spec, pools if spec.is_rolling else ranked, with_target=not commands
        )
        (due if spec.is_rolling else surplus).update(found)
    nodes = {
        name: candidate
        for name, candidate in ctx.candidate_cache.candidates.items()
        if candidate.node_pool.name in pools and may_taint(view, candidate.node, moment)
    }
    held = {name: until for name, until in previous.held_until.items() if moment.mono < until}
    # A command was predicted with the taints that its destinations had, so they get no new ones.
    destinations = {resolve_node_name(view, to) for c in commands for to in c.moves}
    # A single estimate does not justify a write, so a node with pods must be found twice.
    known = previous.surplus.union(previous.held_until, previous.wave_until)
    confirmed = {n for n in surplus if n in known or not ctx.candidate_cache.get_counted_pods(n)}
    held |= dict.fromkeys(sorted(confirmed.intersection(nodes) - destinations), hold_until)
    named = add_waves(view, previous, commands, moment).wave_until
    waves = {name: until for name, until in named.items() if moment.mono < until}
    in_ranked = {name: c for name, c in nodes.items() if c.node_pool.name in ranked}
    leaving = due.union(
        n for n in (*held, *waves) if n in in_ranked and not _is_protected(nodes[n])
    )
    leaving |= {name for name in nodes if _fails_new_pods(ctx, name)}
    staying = [candidate for name, candidate in in_ranked.items() if name not in leaving]
    ranks = dict.fromkeys(_find_expensive(ctx, staying, ranked), Rank.LESS_PREFERRED)
    ranks |= {name: Rank.GOING_SOON for name in nodes if name in leaving}
    rollout_until = hold_until if any(map(_is_rolling, commands)) else previous.rollout_until
    members, is_rolling = {name: nodes[name] for name in ranks}, moment.mono < rollout_until
    lifted = set(_find_lifted(ctx, members, ranks, ranked, is_rolling=is_rolling))
    tainted = {name: rank for name, rank in ranks.items() if name not in lifted}
    estimated = previous.surplus if commands else frozenset(surplus)
    return Ranking(tainted, expires_at, waves, held, rollout_until, estimated)


def _fails_new_pods(ctx: DisruptionContext, name: str) -> bool:
    """Return whether kube-scheduler would still send pods to a node on which they cannot start."""
    return name in ctx.stuck_nodes or any(a.is_over_limit for a in ctx.view.attachments_on(name))


def _find_lifted(
    ctx: DisruptionContext,
    nodes: Mapping[str, Candidate],
    ranks: Mapping[str, Rank],
    ranked: set[str],
    *,
    is_rolling: bool,
) -> Iterator[str]:
    """Yield the ``nodes`` that must stay untainted despite their ``ranks``."""
    pools = {candidate.node_pool.name for candidate in nodes.values()}
    kept_open = find_kept_open(ctx, pools - ranked, ranks, is_rolling=is_rolling)
    # A held node stays longest, so its room must not cost the due nodes their taints.
    if held := {n for n in kept_open if n in nodes and _awaits_drift_deadline(ctx, nodes[n].node)}:
        others = ranks.keys() - held
        kept_open = held | find_kept_open(ctx, pools - ranked, others, is_rolling=is_rolling)
    for name in nodes:
        is_counted = is_counted_by_karpenter(ctx, name)
        if (is_counted or name in kept_open) and not _fails_new_pods(ctx, name):
            yield name
    for name in sorted(pools & ranked):
        yield from _widen_first_rank(get_open_nodes(ctx, name), ranks)


def _widen_first_rank(pool: OpenNodes, ranks: Mapping[str, Rank]) -> Iterator[str]:
    """Yield the nodes of the second rank that replicas need for two nodes and two zones.

    Full nodes of the first rank count. Cheap nodes are nearly always full, so expensive ones
    would otherwise always be open.
    """
    owners = [(pod.metadata.controller or pod).uid for pod in pool.pods]
    if len(set(owners)) == len(owners):
        return
    first = [node for node in pool.usable if node.name not in ranks]
    second = (node for node in pool.usable if ranks.get(node.name) is Rank.LESS_PREFERRED)
    # The nodes that are untainted now come first, which saves writes.
    for node in sorted(second, key=lambda node: node.rank):
        if not (missing := pool.count_missing(first)):
            return
        if pool.count_missing([*first, node]) < missing and pool.has_room(node):
            first.append(node)
            yield node.name


def _is_rolling(command: Disruption) -> bool:
    spec = methods_registry.get_method_spec(command)
    return spec is not None and spec.is_rolling


def _is_protected(candidate: Candidate) -> bool:
    node = candidate.node
    is_kept = node.metadata.annotations.get(names.DO_NOT_CONSOLIDATE) == names.TRUE
    return is_kept or bool(do_not_disrupt.get_node_protection(node, candidate.node_claim))


def has_drift_deadline(view: View, node: Node) -> bool:
    """Return whether the node is drifted, and is held only until a deadline."""
    claim = view.node_claim_for_node(node) if waits.read_announced(node) else None
    return claim is not None and claim.has(CLAIM_DRIFTED)


def _awaits_drift_deadline(ctx: DisruptionContext, node: Node) -> bool:
    """What still keeps a node after its deadline, such as a PDB, may do so for ever."""
    view = ctx.view
    if not has_drift_deadline(view, node):
        return False
    causes = waits.read_announced(node)
    return not all(max_wait.has_timed_out(view, node, ctx.moment.wall, cause) for cause in causes)


def _find_leaving(
    ctx: DisruptionContext, spec: MethodSpec, pools: set[str], *, with_target: bool
) -> Iterator[str]:
    """Yield the nodes that the method should remove, unless something keeps them for long.

    A held node still counts if its wait has a deadline. It would otherwise attract the pods that
    consolidation moves, which is a reason to reject their removal.
    """
    if not pools:
        return
    scan = spec.screen(ctx, eligibility.scan_pass(ctx, spec.method, spec.should_disrupt))
    found = [
        candidate
        for result in scan.results
        if (candidate := ctx.candidate_cache.candidates.get(result.verdict.subject.name))
        and candidate.node_pool.name in pools
        if result.candidate
        or all(v.ends_soon or v.reason is Reason.TTL_NOT_EXPIRED for v in result.verdicts)
        or (spec.method is Method.DRIFT and _awaits_drift_deadline(ctx, candidate.node))
    ]
    if not spec.is_rolling:
        has_target = with_target and spec.is_cost_driven and any(c.pods for c in found)
        found = [c for c in found if not (c.pods or ctx.is_prepaid(c.node))]
        found += _find_surplus(ctx, scan) if has_target and ctx.simulation else ()
    is_active: dict[tuple[str, str], bool] = {}
    for candidate in found:
        pool, reason = candidate.node_pool, spec.budget_reason(candidate)
        if (pool.name, reason) not in is_active:
            # After a halt, the old nodes are the ones that are known to work.
            is_active[pool.name, reason] = not (
                observe_mode.get_observe_reason(ctx.view, spec.method, pool)
                or allowed_times.get_next_allowed_time(pool, reason, 1, 0, ctx.moment.wall) is None
                or rollout.find_halt(ctx.view, pool, ctx.moment)
                or (spec.method is Method.DRIFT and rollout_order.find_hold(ctx, pool))
            )
        if is_active[pool.name, reason]:
            yield candidate.node.name


def _find_surplus(ctx: DisruptionContext, scan: CandidateScan) -> Iterator[Candidate]:
    """Yield the target's surplus, except nodes whose replacement would certainly cost as much."""
    surplus, simulation = Target(ctx, scan, scan.candidates).surplus, ctx.required_simulation
    needed_usd_per_h = simulation.find_stranded(candidate.node.name for candidate in surplus)
    for candidate in surplus:
        price = simulation.get_price(candidate.node.metadata.labels) or inf
        if needed_usd_per_h.get(candidate.node.name, 0.0) < price:
            yield candidate


def _find_expensive(
    ctx: DisruptionContext, staying: Sequence[Candidate], pools: set[str]
) -> Iterator[str]:
    """Yield the on-demand nodes of consolidated pools whose pods may also go to a cheaper node."""
    specs = (spec for spec in methods_registry.METHODS if spec.is_cost_driven)
    if all(spec.method in ctx.view.settings.observe for spec in specs):
        return
    cheap: set[frozenset[taint.Taint]] = set()
    others: list[tuple[str, frozenset[taint.Taint]]] = []
    for candidate in staying:
        node, taints = candidate.node, frozenset(candidate.node_claim.spec.taints)
        if node.metadata.labels.get(names.CAPACITY_TYPE) == names.SPOT or ctx.is_prepaid(node):
            cheap.add(taints)
        elif candidate.node_pool.is_consolidation_enabled:
            others.append((node.name, taints))
    # The taint would send pods to the pools that are not ranked, whatever their price, and keep
    # Karpenter from consolidating those pools onto the tainted nodes.
    unranked = set(_list_unranked_taints(ctx.view, pools))
    cheap = {taints for taints in cheap if taint.select_hard(taints) not in unranked}
    yield from (name for name, taints in others if taints in cheap)


def _list_unranked_taints(view: View, ranked: set[str]) -> Iterator[frozenset[taint.Taint]]:
    """Yield the permanent hard taints of each node whose pool is not ranked."""
    for node in view.all(NODES).values():
        if node.node_pool_name not in ranked and view.node_pool(node.node_pool_name):
            yield taint.select_hard((view.node_claim_for_node(node) or node).spec.taints)
