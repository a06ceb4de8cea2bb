"""Computes what a consolidation command is worth, in USD.

A command is worth its saving for as long as the saving is likely to last, less a cost for each pod
that it moves and for running its replacements while the old nodes still exist. Only commands that
are worth something run. Each node that goes adds ``unmoor.nodeCost`` to the saving, and each
replacement takes it off.

Commands cannot oscillate, however the estimate of that time changes between them. One positive time
multiplies the whole difference in price, no cost is negative, and fewer nodes count only if the
instances also cost less. A command that is worth something therefore lowers their price, so no
sequence of commands can return to an earlier set of nodes.

A move that takes a workload down has a further cost. That only decides between commands, and never
makes one worthless.

Provisioners follow fixed thresholds instead, unless ``unmoor.repack`` is on.
"""

from collections import Counter, defaultdict
from collections.abc import Iterable, Sequence
from functools import cached_property
from operator import itemgetter

from unmoor.model.core.pod import Pod
from unmoor.model.duration import format_hours
from unmoor.model.formatting import format_usd_per_h, pluralize
from unmoor.model.karpenter.node_pool import BALANCED, NodePool
from unmoor.model.moment import HOUR
from unmoor.model.state.snapshot import View
from unmoor.policy.backoffs import get_workload_cooldown_s
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.cost import cooldown, cost, restart_cost
from unmoor.policy.cost.horizon import DEFAULT_H, MIN_H, HorizonEstimator
from unmoor.policy.types import Candidate, RemovalRejection
from unmoor.steps.verdict import Reason

SETTING = "unmoor.evictionCost"
PROVISIONER_MIN_SAVINGS_RATIO = 0.1
OVERLAP_H = 0.05
"""A replacement is paid for about this long before the nodes that it replaces are gone."""
RECENT_MOVE_FACTOR = 3.0
"""Moving a pod costs this many times as much if a recent command has already moved it."""
SECOND_MOVE_REPAYMENT_H = 2.0
"""Moving a pod again must be repaid within this time plus the time since its last move. Otherwise a
quiet pool would move the same pods several times in a row for ever smaller savings.
"""
REPACK_REPAYMENT_H = 2.0
"""A repack must repay its moves within this time. Karpenter would not make them, and a saving that
lasts a day would otherwise justify moving nearly every pod of a quiet pool.
"""
MIN_WORTH_USD, MIN_SAVING_USD_PER_H = 1e-6, 1e-6
"""Anything less is a rounding error."""


def applies_to(view: View, pool: NodePool) -> bool:
    return pool.origin.defaults.weighs_evictions or bool(view.settings.repack)


def allows_repack(view: View, pool: NodePool) -> bool:
    """Return whether a command may replace nodes of the pool by more than one node."""
    override = view.settings.repack
    return pool.origin.defaults.allows_repack if override is None else override


def allows_partial_drains(view: View, pool: NodePool) -> bool:
    """Provisioners and a fixed order both promise that pods move only with their whole node."""
    is_ordered = view.settings.consolidation_order or not pool.origin.defaults.weighs_evictions
    return allows_repack(view, pool) and not is_ordered


def get_node_cost(view: View, pools: Iterable[NodePool]) -> float:
    """Return the USD per hour that a node costs besides its instance, for these pools."""
    is_weighed = all(applies_to(view, pool) for pool in pools)
    return view.settings.node_cost_usd_per_h if is_weighed else 0.0


def has_min_horizon(pool: NodePool) -> bool:
    """Return whether the pool has asked for few evictions, and so is always treated as busy."""
    return pool.spec.disruption.consolidation_policy == BALANCED


def get_min_savings_ratio(view: View, nodes: Sequence[Candidate]) -> float:
    if (ratio := view.settings.min_savings_ratio) is not None:
        return ratio
    return PROVISIONER_MIN_SAVINGS_RATIO if any(map(cooldown.has_thresholds, nodes)) else 0.0


class Objective:
    """Values removals in one pass, which must have a simulation."""

    def __init__(self, ctx: DisruptionContext) -> None:
        self._ctx, self._simulation = ctx, ctx.required_simulation
        self._move_costs: dict[tuple[str, bool], float] = {}
        self._outages: dict[str, int] = {}
        self._horizons: dict[str, tuple[float, float]] = {}
        self._estimator = ctx.get_cached(HorizonEstimator)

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

    def get_horizon_h(self, nodes: Sequence[Candidate]) -> float:
        """Return how long a saving on these nodes is expected to last: their mean, by price."""
        usd = usd_per_h = 0.0
        for candidate in nodes:
            if (name := candidate.node.name) not in self._horizons:
                pool = candidate.node_pool
                is_min = has_min_horizon(pool)
                self._horizons[name] = (
                    MIN_H if is_min else self._estimator.estimate(name, pool.name).hours,
                    self._simulation.get_price(candidate.node.metadata.labels) or 0.0,
                )
            hours, price = self._horizons[name]
            usd, usd_per_h = usd + hours * price, usd_per_h + price
        return usd / usd_per_h if usd_per_h else DEFAULT_H

    def get_move_cost(self, nodes: Sequence[Candidate], *, is_repack: bool = False) -> float:
        per_pod = self._ctx.view.settings.repack_min_saving_per_pod
        if is_repack and per_pod is not None:
            pods = sum(len(candidate.pods) for candidate in nodes)
            usd = per_pod * pods * self.get_horizon_h(nodes)
            return usd + sum(map(self._get_restart_cost, nodes))
        nodes = [c for c in nodes if applies_to(self._ctx.view, c.node_pool)]
        for candidate in nodes:
            if (key := (candidate.node.name, is_repack)) not in self._move_costs:
                usd_per_move = self.usd_per_move.get(candidate.node_pool.name, 0.0)
                hours = self.get_horizon_h([candidate])
                min_factor = max(hours / REPACK_REPAYMENT_H, 1.0) if is_repack else 1.0
                weight = sum(self._get_weight(pod, hours, min_factor) for pod in candidate.pods)
                self._move_costs[key] = usd_per_move * weight + self._get_restart_cost(candidate)
        return sum(self._move_costs[candidate.node.name, is_repack] for candidate in nodes)

    def get_pod_move_cost(self, candidate: Candidate, pod: Pod) -> float:
        """Return one pod's part of the cost of moving its node's pods, in a repack if allowed."""
        ctx, hours = self._ctx, self.get_horizon_h([candidate])
        restart_usd = restart_cost.get_cost_usd(ctx, candidate, pod) * max(hours, 1.0)
        is_repack = allows_repack(ctx.view, candidate.node_pool)
        if is_repack and (per_pod := ctx.view.settings.repack_min_saving_per_pod) is not None:
            return per_pod * hours + restart_usd
        if not applies_to(ctx.view, candidate.node_pool):
            return 0.0
        weight = self._get_weight(pod, hours, hours / REPACK_REPAYMENT_H if is_repack else 1.0)
        return self.usd_per_move.get(candidate.node_pool.name, 0.0) * weight + restart_usd

    def get_outage_cost(self, candidate: Candidate, *, is_repack: bool = False) -> float:
        """Return the further cost of the node's pods that are down while they move.

        Each costs as much as moving all pods of the pool's fullest node. So at an equal saving, any
        node without such a pod goes first.
        """
        name, pool = candidate.node.name, candidate.node_pool.name
        if name not in self._outages:
            self._outages[name] = sum(
                cost.is_known_outage(self._ctx.view, pod) for pod in candidate.pods
            )
        if not self._outages[name]:
            return 0.0
        factor = (
            max(self.get_horizon_h([candidate]) / REPACK_REPAYMENT_H, 1.0) if is_repack else 1.0
        )
        usd = factor * self._max_pods[pool] * self.usd_per_move.get(pool, 0.0)
        return self._outages[name] * max(usd, MIN_WORTH_USD)

    @cached_property
    def _max_pods(self) -> Counter[str]:
        most, get_pods = Counter[str](), self._ctx.candidate_cache.get_counted_pods
        for node in self._simulation.state.nodes:
            most[node.node_pool] = max(most[node.node_pool], len(get_pods(node.name)))
        return most

    def get_room_cost(self, partly_drained: Sequence[Candidate]) -> float:
        """Return the cost of moving the pods that leave these nodes to make room."""
        return sum(self.get_pod_move_cost(c, pod) for c in partly_drained for pod in c.pods)

    def _get_restart_cost(self, candidate: Candidate) -> float:
        """Lost work must be repaid within an hour, or a Job's age would justify its eviction."""
        usd = sum(usd for usd, _ in restart_cost.list_costs(self._ctx, candidate))
        return usd and usd * max(self.get_horizon_h([candidate]), 1.0)

    def _get_weight(self, pod: Pod, horizon_h: float, min_factor: float) -> float:
        factor, moved_at = 1.0, self._estimator.get_move_end(pod)
        if moved_at and get_workload_cooldown_s(self._ctx.view.settings):
            within_h = SECOND_MOVE_REPAYMENT_H + self._ctx.moment.since_s(moved_at) / HOUR
            factor = max(horizon_h / within_h, RECENT_MOVE_FACTOR if self._was_moved(pod) else 1.0)
        return max(factor, min_factor) * max(cost.get_eviction_cost(pod), 0.0)

    def _was_moved(self, pod: Pod) -> bool:
        if (end := self._estimator.get_move_end(pod)) is None:
            return False
        recent_s = get_workload_cooldown_s(self._ctx.view.settings)
        return self._ctx.moment.since_s(end) < recent_s

    def get_worth(
        self,
        nodes: Sequence[Candidate],
        price_usd_per_h: float,
        replacements_usd_per_h: float,
        launches: int,
        *,
        is_repack: bool = False,
    ) -> float:
        """Return the worth of replacing these nodes with as many as ``launches``."""
        saving_usd_per_h = price_usd_per_h - replacements_usd_per_h
        if saving_usd_per_h > MIN_SAVING_USD_PER_H:
            node_cost = self.get_node_cost(nodes, is_repack=is_repack)
            saving_usd_per_h += node_cost * (len(nodes) - launches)
        saving = saving_usd_per_h * self.get_horizon_h(nodes)
        overlap = replacements_usd_per_h * self._get_overlap_h(is_repack=is_repack)
        return saving - overlap - self.get_move_cost(nodes, is_repack=is_repack)

    def get_node_cost(self, nodes: Sequence[Candidate], *, is_repack: bool) -> float:
        if is_repack and self._has_min_saving:
            return 0.0
        return get_node_cost(self._ctx.view, (candidate.node_pool for candidate in nodes))

    def _get_overlap_h(self, *, is_repack: bool) -> float:
        return 0.0 if is_repack and self._has_min_saving else OVERLAP_H

    @property
    def _has_min_saving(self) -> bool:
        """A minimum saving per pod that a user has set is all that a repack must reach."""
        return self._ctx.view.settings.repack_min_saving_per_pod is not None

    def get_max_repack_price(
        self,
        nodes: Sequence[Candidate],
        price_usd_per_h: float,
        launches: int,
        room_cost_usd: float = 0.0,
    ) -> float:
        """Return the most that replacements may cost per hour for a repack to be worth running."""
        spare_usd = self.get_worth(nodes, price_usd_per_h, 0.0, launches, is_repack=True)
        paid_h = self.get_horizon_h(nodes) + self._get_overlap_h(is_repack=True)
        return min(
            (spare_usd - MIN_WORTH_USD - room_cost_usd) / paid_h,
            price_usd_per_h * (1.0 - get_min_savings_ratio(self._ctx.view, nodes)),
            price_usd_per_h - 2 * MIN_SAVING_USD_PER_H,
        )

    def check(
        self,
        nodes: Sequence[Candidate],
        price_usd_per_h: float,
        saving_usd_per_h: float,
        launches: int,
    ) -> RemovalRejection | None:
        """Return why a removal with at most one replacement is not worth its evictions."""
        if not any(c.pods and applies_to(self._ctx.view, c.node_pool) for c in nodes):
            return None
        replacements_usd_per_h = price_usd_per_h - saving_usd_per_h
        worth = self.get_worth(nodes, price_usd_per_h, replacements_usd_per_h, launches)
        if worth >= MIN_WORTH_USD:
            return None
        removing = f"removing {'it' if len(nodes) == 1 else 'them'}"
        restarts = [found for c in nodes for found in restart_cost.list_costs(self._ctx, c)]
        if restarts and worth + sum(map(self._get_restart_cost, nodes)) >= MIN_WORTH_USD:
            message = (
                f"{removing} would save {format_usd_per_h(saving_usd_per_h)}, which does not "
                "repay its evictions"
            )
            usd, costliest = max(restarts, key=itemgetter(0))
            return RemovalRejection(
                Reason.LOW_SAVINGS_OR_COOLDOWN,
                message,
                detail=restart_cost.describe(usd, costliest),
                report_remedy=restart_cost.get_remedy(costliest) or "",
            )
        pods = [pod for candidate in nodes for pod in candidate.pods]
        moved, hours = sum(map(self._was_moved, pods)), self.get_horizon_h(nodes)
        message = (
            f"{removing} would save {format_usd_per_h(saving_usd_per_h)}, but moving "
            f"{pluralize(len(pods), 'pod')}{f' ({moved} moved recently)' if moved else ''} must "
            f"save {format_usd_per_h(saving_usd_per_h - worth / hours)} if the saving lasts "
            f"{format_hours(hours)}"
        )
        remedy = f"lower {SETTING} to accept smaller savings"
        return RemovalRejection(
            Reason.LOW_SAVINGS_OR_COOLDOWN, message, {"setting": SETTING}, remedy=remedy
        )
