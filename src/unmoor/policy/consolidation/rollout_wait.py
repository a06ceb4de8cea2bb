"""Keeps consolidation from moving pods shortly before a rollout goes on.

Consolidation waits while a command of a rollout runs, and so it does during a short bake time.
Otherwise it would fill the drifted nodes that are replaced next, or launch nodes elsewhere because
the new ones are not available yet. A rollout that is held for long does not stop it, but see
``drifted_targets``. In other pools, pods that selectors or taints keep off the rollout's nodes
never wait.
"""

from collections.abc import Collection, Iterable, Iterator, Sequence
from datetime import datetime
from typing import NamedTuple

from msgspec.structs import replace

from unmoor.model import names
from unmoor.model.core.node import Node
from unmoor.model.karpenter.node_claim import CLAIM_DRIFTED
from unmoor.model.kinds import NODE_CLAIMS, NODE_POOLS
from unmoor.model.moment import MINUTE, Moment, add_seconds
from unmoor.policy.budgets import budgets
from unmoor.policy.consolidation import long_rollouts
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.context.node_fit import NodeFit
from unmoor.policy.holds import budget_accounting
from unmoor.policy.selection import eligibility
from unmoor.policy.types import (
    Candidate,
    CandidateResult,
    RemovalRejection,
    accept_candidate,
    reject_candidate,
)
from unmoor.steps.verdict import EVENTUAL_METHODS, Method, Reason, Verdict

MAX_WAIT_S = 30 * MINUTE
"""A longer wait would give up more savings than a second move of some pods costs."""


class _Wait(NamedTuple):
    """It keeps the nodes of ``pools``, and any other with a pod that could land on ``targets``."""

    rejection: RemovalRejection
    targets: Sequence[Node]
    pools: Collection[str] = ()


def find_waiting(ctx: DisruptionContext, nodes: Sequence[Candidate]) -> dict[str, Verdict]:
    """Return a verdict, by UID, for each node that a rollout keeps consolidation away from."""
    if not nodes:
        return {}
    verdicts: dict[str, Verdict] = {}
    for held, targets, pools in (*_list_resuming(ctx), *_list_running(ctx)):
        fit = NodeFit(ctx.view, targets, ctx.usage)
        verdicts |= {
            c.node.uid: reject_candidate(
                c, Method.CONSOLIDATION, held.reason, held.message, **held.evidence
            )
            for c in nodes
            if c.node.uid not in verdicts
            if c.node_pool.name in pools or any(map(fit.list_allowed, c.pods))
        }
    return verdicts


def holds_all_pools(ctx: DisruptionContext) -> bool:
    """Return whether running commands leave consolidation no pool to look at."""
    held = {pool for wait in _list_running(ctx) for pool in wait.pools}
    pools = (pool for pool in ctx.view.all(NODE_POOLS).values() if pool.is_consolidation_enabled)
    return bool(held) and all(pool.name in held for pool in pools)


def _list_running(ctx: DisruptionContext) -> Iterator[_Wait]:
    """A running command holds its own pools, and those whose drifted nodes may come next."""
    rolling = [c for c in ctx.other_commands if c.spec.method in EVENTUAL_METHODS and not c.stall]
    if not rolling or ctx.get_cached(long_rollouts.find_turn):
        return
    view, name = ctx.view, rolling[0].name
    nodes = filter(None, (view.node(node.name) for c in rolling for node in c.spec.nodes))
    pools = {node.node_pool_name for node in nodes}.union(*(c.spec.node_pools for c in rolling))
    pools.update(new.node_pool for command in rolling for new in command.replacements)
    claims = view.all(NODE_CLAIMS).values()
    pools.update(c.node_pool_name for c in claims if c.has(CLAIM_DRIFTED) and not c.is_gone)
    message = f"it waits for the running disruption {name}, after which its pods could move again"
    held = RemovalRejection(Reason.COMMAND_RUNNING, message, {"disruption": name})
    yield _Wait(held, [n for n in view.present_nodes() if n.node_pool_name in pools], pools)


def _list_resuming(ctx: DisruptionContext) -> Iterator[_Wait]:
    """Yield a wait for each rollout that is about to replace a drifted node."""
    latest = add_seconds(ctx.moment.wall, MAX_WAIT_S)
    ending = {
        pool: state.rejection
        for pool, state in ctx.rollouts.items()
        if state.rejection and (until := state.rejection.evidence.get("until"))
        if datetime.fromisoformat(until) <= latest
    }
    if not ending or ctx.view.settings.drift_enabled is False:
        return
    scan = eligibility.scan_pass(ctx, Method.DRIFT, _has_drifted)
    for pool, held in ending.items():
        drifted = [c for c in scan.candidates if c.node_pool.name == pool]
        times = (budget_accounting.get_next_allowed_time(ctx, c, budgets.DRIFTED) for c in drifted)
        if any(allowed_at is not None and allowed_at <= latest for allowed_at in times):
            cause = f"its pods could have to move twice, since {held.cause}"
            yield _Wait(replace(held, cause=cause), [c.node for c in drifted])


def find_new_replacements(ctx: DisruptionContext, nodes: Iterable[Candidate]) -> dict[str, Verdict]:
    """Return a verdict, by UID, for each new node that a long rollout is about to fill.

    In its turn, consolidation would otherwise move their pods back to drifted nodes.
    """
    turn = ctx.get_cached(long_rollouts.find_turn)
    message = "it is a new replacement, to which the pool's rollout moves further pods"
    return {
        c.node.uid: reject_candidate(c, Method.CONSOLIDATION, Reason.ROLLOUT_WAITING, message)
        for c in nodes
        if turn and c.pods and c.node_pool.name in turn.pools
        if names.REPLACEMENT in c.node_claim.metadata.annotations
        if ctx.moment.is_recent(c.node_claim.created_at, MAX_WAIT_S)
    }


def evaluate_drifted(ctx: DisruptionContext, node: Node) -> CandidateResult:
    """Return a drifted node as a candidate of its rollout, or the verdicts that keep it."""
    return eligibility.evaluate_node(ctx.candidate_cache, node, Method.DRIFT, _has_drifted)


def _has_drifted(candidate: Candidate, _: Moment) -> Verdict:
    if candidate.node_claim.has(CLAIM_DRIFTED):
        return accept_candidate(candidate, Method.DRIFT, Reason.DRIFTED, "it has drifted")
    return reject_candidate(candidate, Method.DRIFT, Reason.NOT_DRIFTED, "it has not drifted")
