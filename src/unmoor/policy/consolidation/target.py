"""The nodes that consolidation should remove over the next commands."""

from collections.abc import Sequence
from functools import cached_property

from unmoor.drain.recovery import workload_recovery
from unmoor.model.disruption import Disruption, DisruptionPhase
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.kinds import NODE_POOLS
from unmoor.model.state import pause
from unmoor.model.state.modes import get_mode
from unmoor.policy import do_not_disrupt
from unmoor.policy.budgets import budgets
from unmoor.policy.consolidation.estimate import rank_nodes
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.context.node_fit import NodeFit, without_command
from unmoor.policy.cost import objective
from unmoor.policy.modes import observe_mode
from unmoor.policy.modes.soft_taint_choice import is_ranked, uses_soft_taints
from unmoor.policy.provisioning.reservations import find_pending_moves
from unmoor.policy.schedules import allowed_times
from unmoor.policy.types import Candidate, CandidateScan
from unmoor.steps.verdict import Method, Reason, Verdict

BRIEF_S = 600.0
"""A node that has to wait longer for ``consolidateAfter`` stays for now, so its room is used."""
SLOW_DRAIN_S = 90.0
"""A longer drain waits for a PDB or a surge. One workload must not hold all other savings, so the
next command starts, and keeps room for the pods that are left.
"""


class Target:
    """The target of one pass. It is estimated only for ranked pools and for a fixed order."""

    def __init__(
        self, ctx: DisruptionContext, scan: CandidateScan, ordered: Sequence[Candidate]
    ) -> None:
        self._ctx, self._scan, self._nodes = ctx, scan, [c for c in ordered if c.pods]

    @cached_property
    def _estimate(self) -> tuple[list[Candidate], list[Candidate]]:
        """A node that is blocked only briefly takes part too, so that pods avoid it."""
        ctx = self._ctx
        soon = [
            candidate
            for result in self._scan.results
            if all(_is_brief(verdict) for verdict in result.verdicts)
            and (candidate := ctx.candidate_cache.candidates.get(result.verdict.subject.name))
            and candidate.pods
            and not _is_protected(ctx, candidate)
        ]
        ranked, leaving = rank_nodes(ctx, [*self._nodes, *soon])
        if ctx.view.settings.consolidation_order:
            ranks = {candidate.node.name: rank for rank, candidate in enumerate(self._nodes)}
            return self._nodes, sorted(leaving, key=lambda c: ranks.get(c.node.name, len(ranks)))
        return ranked, leaving

    @property
    def ranked(self) -> list[Candidate]:
        """The nodes with pods, the least worth keeping first."""
        return self._estimate[0]

    @property
    def surplus(self) -> list[Candidate]:
        """The nodes that a cheap cluster would not have, the largest gain first."""
        return self._estimate[1]

    @cached_property
    def leaving(self) -> list[Candidate]:
        """The surplus nodes that waves should remove. Only the ranking keeps pods off them."""
        view = self._ctx.view
        if not any(is_ranked(view, pool) for pool in view.all(NODE_POOLS).values()):
            return []
        pools = {candidate.node_pool.name: candidate.node_pool for candidate in self.surplus}
        active = {name for name, pool in pools.items() if _has_waves(self._ctx, pool)}
        active = {name for name in active if is_ranked(view, pools[name])}
        return [candidate for candidate in self.surplus if candidate.node_pool.name in active]

    @cached_property
    def _running_waves(self) -> list[Disruption]:
        """The running waves whose budget and room other commands would take.

        Without the ranking, kube-scheduler may put their pods on any node that suits them, so its
        room is not known until they have moved. A command that counted on it would be cancelled.
        """
        view, running = self._ctx.view, (c for c in self._ctx.other_commands if not c.stall)
        # Beside Karpenter, the taints may be lifted at any time.
        is_steered = not get_mode(view.identity).provisioner_avoids_soft_taints
        pools = (pool for pool in view.all(NODE_POOLS).values() if uses_soft_taints(view, pool))
        is_steered = is_steered and {is_ranked(view, pool) for pool in pools} == {True}
        if is_steered or view.settings.max_concurrent_commands:
            return [c for c in running if c.spec.next_nodes and self.leaving]
        return self._ctx.get_cached(list_moving_waves)

    @cached_property
    def awaited(self) -> dict[str, tuple[Disruption, str]]:
        """By node name, the running command that a node waits for, and a clause that says why."""
        view, awaited = self._ctx.view, dict[str, tuple[Disruption, str]]()
        nodes = [c for c in self._nodes if objective.applies_to(view, c.node_pool)]
        for command in self._ctx.other_commands:
            if command.spec.method == Method.CONSOLIDATION and (
                down := workload_recovery.find_workload_awaiting_readiness(view, command)
            ):
                awaited |= {c.node.name: (command, f"after which {down}") for c in nodes}
        for wave in self._running_waves:
            competing = _filter_competing(self._ctx, wave, nodes)
            awaited |= {c.node.name: (wave, "whose pods may need the same room") for c in competing}
        return awaited

    def is_waiting(self, candidate: Candidate) -> bool:
        """Return whether only a further wave may remove the node for now."""
        return candidate.node.name in self.awaited


def list_moving_waves(ctx: DisruptionContext) -> list[Disruption]:
    """Return the consolidation commands that have pods left to move, except the slow ones."""
    limit_s = ctx.view.settings.load_balancer_wait_s + SLOW_DRAIN_S

    def is_slow(wave: Disruption) -> bool:
        since = wave.status.phase_since if wave.phase is DisruptionPhase.DELETING else None
        return bool(wave.stall) or (since is not None and ctx.moment.since_s(since) > limit_s)

    waves = (c for c in ctx.other_commands if c.spec.method == Method.CONSOLIDATION)
    return [c for c in waves if not is_slow(c) and find_pending_moves(ctx.view, [c]).pods]


def _filter_competing(
    ctx: DisruptionContext, wave: Disruption, candidates: Sequence[Candidate]
) -> list[Candidate]:
    """Return the nodes that are in a pool that the wave uses, or whose pods may move to one."""
    view, pools = ctx.view, {*wave.spec.node_pools, *wave.replacement_pools}
    # The wave's own nodes show which pods its replacements will accept.
    nodes = [without_command(n) if n.disruption else n for n in view.present_nodes()]
    usable = (n for n in nodes if n.is_ready and not (n.is_cordoned or n.is_deleting))
    if pools - {node.node_pool_name for node in usable}:
        return list(candidates)
    others = NodeFit(view, (node for node in nodes if node.node_pool_name not in pools), ctx.usage)
    pods = find_pending_moves(view, [wave]).pods
    pools.update(node.node_pool_name for pod in pods for node in others.list_allowed(pod))
    fit = NodeFit(view, (node for node in nodes if node.node_pool_name in pools), ctx.usage)
    return [
        c for c in candidates if c.node_pool.name in pools or any(map(fit.list_allowed, c.pods))
    ]


def find_soon_deleted(ctx: DisruptionContext, name: str) -> Candidate | None:
    """Return the node if it is empty, and stays only because it is new or was recently in use."""
    view, simulation, node = ctx.view, ctx.required_simulation, ctx.view.node(name)
    if not node or ctx.candidate_cache.get_counted_pods(name) or simulation.get_load(name).used:
        return None
    node_claim, pool = ctx.candidate_cache.get_node_claim(node), view.node_pool(node.node_pool_name)
    if not (node_claim and pool and pool.is_consolidation_enabled and _has_waves(ctx, pool)):
        return None
    candidate = Candidate(node, node_claim, pool)
    is_new = get_mode(view.identity).may_be_nominated(view, node_claim, ctx.moment)
    waits = do_not_disrupt.check_consolidate_after(candidate, Method.CONSOLIDATION, ctx.moment)
    return candidate if (is_new or waits) and not _is_protected(ctx, candidate) else None


def _is_brief(verdict: Verdict) -> bool:
    is_short = float(verdict.evidence.get("left_s", 0)) <= BRIEF_S
    return verdict.ends_soon or (verdict.reason is Reason.TTL_NOT_EXPIRED and is_short)


def _is_protected(ctx: DisruptionContext, candidate: Candidate) -> bool:
    """The verdict on a node that waits for ``consolidateAfter`` does not show these blockers."""
    node, pool = candidate.node, candidate.node_pool
    protection = do_not_disrupt.get_node_protection(node, candidate.node_claim)
    return bool(protection or pause.explain_pause(ctx.view, node, pool, ctx.moment))


def _has_waves(ctx: DisruptionContext, pool: NodePool) -> bool:
    """Observe mode, a budget of zero or a maintenance window may keep all of a pool's nodes."""
    is_observed = bool(observe_mode.get_observe_reason(ctx.view, Method.CONSOLIDATION, pool))
    now = ctx.moment.wall
    is_open = allowed_times.get_next_allowed_time(pool, budgets.UNDERUTILIZED, 1, 0, now) == now
    return objective.applies_to(ctx.view, pool) and is_observed is ctx.is_observing and is_open
