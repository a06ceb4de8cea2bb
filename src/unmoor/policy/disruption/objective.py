"""Computes what a consolidation command is worth, in USD.

A command is worth its saving for as long as the saving is likely to last, less a cost for each pod
that it moves and for running its replacements while the old nodes still exist. Only commands that
are worth something run, so each one lowers the price and none can undo another.

Provisioners follow fixed thresholds instead, unless ``unmoor.repack`` is on.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Sequence
from datetime import datetime
from functools import cached_property
from itertools import chain
from operator import itemgetter

from unmoor.model.core.pod import Pod
from unmoor.model.formatting import format_usd_per_h, pluralize
from unmoor.model.karpenter.api import Origin
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.moment import HOUR, add_seconds
from unmoor.model.state.snapshot import View
from unmoor.policy.disruption import cooldown, cost, restart_cost
from unmoor.policy.disruption.context import DisruptionContext
from unmoor.policy.disruption.types import Candidate, RemovalRejection
from unmoor.policy.verdict import Reason

SETTING = "unmoor.evictionCost"
PROVISIONER_MIN_SAVINGS_RATIO = 0.1
HORIZON_H = 1.0
"""Scaling and rollouts undo a packing, so no saving is expected to last longer than this."""
OVERLAP_H = 0.05
"""A replacement is paid for about this long before the nodes that it replaces are gone."""
RECENT_MOVE_FACTOR = 3.0
"""Moving a pod costs this many times as much if a recent command has already moved it."""
HIGH_CHURN_RATIO = 0.02
"""The share of other new pods at which ``RECENT_MOVE_FACTOR`` has doubled. Scaling and rollouts
keep undoing the packing, so the same pods would otherwise be moved again and again.
"""
MIN_WORTH_USD = 1e-6
"""Anything less is a rounding error."""


def applies_to(view: View, pool: NodePool) -> bool:
    return pool.origin is not Origin.PROVISIONER or bool(view.settings.repack)


def allows_repack(view: View, pool: NodePool) -> bool:
    """Return whether a command may replace nodes of the pool by more than one node."""
    override = view.settings.repack
    return pool.origin is Origin.NODE_POOL if override is None else override


def get_min_savings_ratio(view: View, nodes: Sequence[Candidate]) -> float:
    if (ratio := view.settings.min_savings_ratio) is not None:
        return ratio
    return PROVISIONER_MIN_SAVINGS_RATIO if any(map(cooldown.has_thresholds, nodes)) else 0.0


class Objective:
    """Values removals in one pass, which must have a simulation."""

    def __init__(self, ctx: DisruptionContext) -> None:
        self._ctx, self._simulation = ctx, ctx.required_simulation
        self._move_costs: dict[str, float] = {}

    @cached_property
    def usd_per_move(self) -> dict[str, float]:
        """What it costs to move an ordinary pod, by pool. It scales with the pool's price per pod,
        so that a pool of GPU nodes does not make every other move look expensive.
        """
        simulation, cache = self._simulation, self._ctx.candidate_cache
        prices, pods = defaultdict[str, float](float), Counter[str]()
        for node in simulation.state.nodes:
            count = len(cache.get_counted_pods(node.name))
            if count and (price := simulation.get_price(node.labels)):
                prices[node.node_pool] += price
                pods[node.node_pool] += count
        hours = self._ctx.view.settings.eviction_cost_s / HOUR
        return {pool: hours * price / pods[pool] for pool, price in prices.items()}

    def get_move_cost(self, nodes: Sequence[Candidate], *, is_repack: bool = False) -> float:
        per_pod = self._ctx.view.settings.repack_min_saving_per_pod
        if is_repack and per_pod is not None:
            pods = sum(len(candidate.pods) for candidate in nodes)
            return per_pod * HORIZON_H * pods + sum(map(self._get_restart_cost, nodes))
        nodes = [c for c in nodes if applies_to(self._ctx.view, c.node_pool)]
        for candidate in nodes:
            if candidate.node.name not in self._move_costs:
                usd_per_move = self.usd_per_move.get(candidate.node_pool.name, 0.0)
                usd = usd_per_move * sum(map(self._get_weight, candidate.pods))
                self._move_costs[candidate.node.name] = usd + self._get_restart_cost(candidate)
        return sum(self._move_costs[candidate.node.name] for candidate in nodes)

    def _get_restart_cost(self, candidate: Candidate) -> float:
        return sum(usd for usd, _ in restart_cost.list_costs(self._ctx, candidate))

    def _get_weight(self, pod: Pod) -> float:
        factor = self._recent_move_factor if self._was_moved(pod) else 1.0
        return factor * max(cost.get_eviction_cost(pod), 0.0)

    @cached_property
    def _recent_move_factor(self) -> float:
        ctx = self._ctx
        started_at = min(start for periods in self._moves.values() for start, _ in periods)
        # Older pods may come from commands that are no longer recent.
        recent_s = cooldown.get_workload_cooldown_s(ctx.view.settings)
        since = max(started_at, add_seconds(ctx.moment.wall, -recent_s))
        get_pods = ctx.candidate_cache.get_counted_pods
        pods = [pod for node in self._simulation.state.nodes for pod in get_pods(node.name)]
        new = sum(pod.created_at > since and not self._was_moved(pod) for pod in pods)
        return RECENT_MOVE_FACTOR * (1.0 + min(new / max(len(pods), 1) / HIGH_CHURN_RATIO, 1.0))

    def _was_moved(self, pod: Pod) -> bool:
        owner, created_at = pod.metadata.controller, pod.metadata.creation_timestamp
        periods = self._moves.get(owner.uid, ()) if owner else ()
        return created_at is not None and any(start <= created_at <= end for start, end in periods)

    @cached_property
    def _moves(self) -> dict[str, list[tuple[datetime, datetime]]]:
        """When recent and running commands moved each workload, by the UID of the owner."""
        ctx, periods = self._ctx, dict[str, list[tuple[datetime, datetime]]]()
        recent = chain.from_iterable(ctx.get_cached(cooldown.find_workload_cooldowns).values())
        moves = [(move.command_name, move.owner) for move in recent]
        moves += [
            (command.name, owner) for command in ctx.other_commands for owner in command.moved
        ]
        for name, owner in moves:
            command = ctx.view.disruption(name)
            if command is not None and (start := command.metadata.creation_timestamp):
                end = command.status.finished_at or ctx.moment.wall
                periods.setdefault(owner.uid, []).append((start, end))
        return periods

    def get_worth(
        self,
        nodes: Sequence[Candidate],
        price_usd_per_h: float,
        replacements_usd_per_h: float,
        *,
        is_repack: bool = False,
    ) -> float:
        saving = (price_usd_per_h - replacements_usd_per_h) * HORIZON_H
        overlap = replacements_usd_per_h * self._get_overlap_h(is_repack=is_repack)
        return saving - overlap - self.get_move_cost(nodes, is_repack=is_repack)

    def _get_overlap_h(self, *, is_repack: bool) -> float:
        """A minimum saving per pod that a user has set is all that a repack must reach."""
        is_set = self._ctx.view.settings.repack_min_saving_per_pod is not None
        return 0.0 if is_repack and is_set else OVERLAP_H

    def get_max_repack_price(self, nodes: Sequence[Candidate], price_usd_per_h: float) -> float:
        """Return the most that replacements may cost per hour for a repack to be worth running."""
        spare_usd = self.get_worth(nodes, price_usd_per_h, 0.0, is_repack=True) - MIN_WORTH_USD
        by_ratio = price_usd_per_h * (1.0 - get_min_savings_ratio(self._ctx.view, nodes))
        return min(spare_usd / (HORIZON_H + self._get_overlap_h(is_repack=True)), by_ratio)

    def check(
        self, nodes: Sequence[Candidate], price_usd_per_h: float, saving_usd_per_h: float
    ) -> RemovalRejection | None:
        """Return why a removal with at most one replacement is not worth its evictions."""
        if not any(c.pods and applies_to(self._ctx.view, c.node_pool) for c in nodes):
            return None
        replacements_usd_per_h = price_usd_per_h - saving_usd_per_h
        worth = self.get_worth(nodes, price_usd_per_h, replacements_usd_per_h)
        if worth >= MIN_WORTH_USD:
            return None
        restarts = [found for c in nodes for found in restart_cost.list_costs(self._ctx, c)]
        if (
            restart_usd := sum(usd for usd, _ in restarts)
        ) and worth + restart_usd >= MIN_WORTH_USD:
            message = (
                f"removing it would save {format_usd_per_h(saving_usd_per_h)}, which does not "
                f"repay its evictions: {restart_cost.describe(*max(restarts, key=itemgetter(0)))}"
            )
            return RemovalRejection(Reason.LOW_SAVINGS_OR_COOLDOWN, message)
        pods = [pod for candidate in nodes for pod in candidate.pods]
        moved = sum(map(self._was_moved, pods))
        message = (
            f"removing it would save {format_usd_per_h(saving_usd_per_h)}, but moving "
            f"{pluralize(len(pods), 'pod')}{f' ({moved} moved recently)' if moved else ''} must "
            f"save {format_usd_per_h(saving_usd_per_h - worth / HORIZON_H)}; lower {SETTING} to "
            "accept smaller savings"
        )
        return RemovalRejection(Reason.LOW_SAVINGS_OR_COOLDOWN, message, {"setting": SETTING})
