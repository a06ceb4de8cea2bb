"""The entry point of drain prediction. The package's other modules are private to it."""

from __future__ import annotations

from functools import cached_property

from msgspec.structs import replace

from unmoor.engine.results import SchedulingResult
from unmoor.model.core.meta import Key
from unmoor.model.disruption import EvictionPriority
from unmoor.policy.disruption.context import DisruptionContext
from unmoor.policy.disruption.simulation import is_reschedulable
from unmoor.policy.disruption.types import RemovalRejection
from unmoor.policy.rescheduling import order_search, surge, unschedulable_check
from unmoor.policy.rescheduling.drain_simulation import Drain, DrainSimulation
from unmoor.policy.rescheduling.order_search import MAX_ORDER_SEARCH_NODES, OrderSearchMode
from unmoor.policy.verdict import Reason

__all__ = ["MAX_ORDER_SEARCH_NODES", "Drain", "DrainPrediction", "predict_drain"]


def predict_drain(ctx: DisruptionContext, request: Drain) -> DrainPrediction:
    return DrainPrediction(ctx, request)


class DrainPrediction:
    """The predicted results of a drain.

    Each property is computed when it is first read, since a disruption pass may only run a limited
    amount of simulation.
    """

    def __init__(self, ctx: DisruptionContext, request: Drain) -> None:
        self._ctx, self._request = ctx, request

    @property
    def evict_first(self) -> tuple[EvictionPriority, ...]:
        is_fixed = self._max_attempts == 1 or self._ctx.simulation is None
        return () if is_fixed else self._order.evict_first

    @cached_property
    def with_extra_machines(self) -> SchedulingResult | None:
        """The plan with machines for pods that would stay Pending, if any are needed and help."""
        return surge.add_surge_machines(self._ctx, self._request)

    @property
    def unschedulable(self) -> frozenset[Key]:
        """The pods that may stay Pending in the best order, even if only after an unlucky tie."""
        return frozenset(pod.key for pod in self._order.unschedulable)

    @cached_property
    def rejection(self) -> RemovalRejection | None:
        """Why the drain must not begin: a pod is expected to stay Pending."""
        message = unschedulable_check.describe_unschedulable(self._ctx, self._request)
        return RemovalRejection(Reason.PODS_UNSCHEDULABLE, message) if message else None

    @cached_property
    def placed(self) -> SchedulingResult | None:
        """The plan with every pod on its predicted node, or None if no tried eviction order places
        them all.

        Each move is also valid without the drained nodes, so it can be verified on its own.
        """
        result = self._order.result
        if not result.binder.is_valid_after_drain:
            result = self._simulation.run(result.waves, is_strict=True)
        for _ in range(1, self._max_attempts):
            if not result.unschedulable:
                break
            keys = {pod.key for pod in result.unschedulable}
            others = ([pod for pod in wave if pod.key not in keys] for wave in result.waves)
            result = self._simulation.run([result.unschedulable, *others], is_strict=True)
        if result.unschedulable:
            return None
        binder = result.binder
        return replace(self._request.plan, placements=binder.placements, relaxed=binder.relaxed)

    @cached_property
    def _moved(self) -> list[Key]:
        pods = (pod for name in self._request.node_names for pod in self._ctx.view.pods_on(name))
        return [*self._request.plan.placements] or [p.key for p in pods if is_reschedulable(p)]

    @property
    def _max_attempts(self) -> int:
        return order_search.get_max_attempts(self._ctx.view, len(self._moved))

    @cached_property
    def _simulation(self) -> DrainSimulation:
        return DrainSimulation(self._ctx, self._request)

    @cached_property
    def _order(self) -> order_search.EvictionOrder:
        mode = OrderSearchMode.IF_AT_RISK if self._request.has_command else OrderSearchMode.NEVER
        return order_search.find_best_order(self._simulation, self._moved, mode)
