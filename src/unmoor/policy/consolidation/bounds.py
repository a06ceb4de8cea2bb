"""Says what the removal of some nodes could be worth at best, without a simulation.

At best, their pods fill all the free room of the other nodes, and the rest fill new nodes of the
cheapest capacity to the brim.
"""

from collections.abc import Iterable
from functools import cached_property
from math import inf

from unmoor.engine.results import SchedulingResult
from unmoor.model import resources
from unmoor.model.resources import Resources
from unmoor.policy.consolidation.estimate import SIZE_RESOURCES
from unmoor.policy.consolidation.evaluation import get_worth
from unmoor.policy.consolidation.suggestion import Suggestion
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.cost.objective import SETTING
from unmoor.policy.cost.removal import Removal, get_billed_price
from unmoor.policy.types import Candidate, RemovalRejection
from unmoor.steps.verdict import Reason
lazy from unmoor.engine.removal.single_nodes import BlockingPod


class Bounds:
    """The bounds of one pass, which must have a simulation."""

    def __init__(self, ctx: DisruptionContext) -> None:
        self._ctx, self._simulation = ctx, ctx.required_simulation
        self.unremovable: dict[str, BlockingPod] = {}
        self.stranded: dict[str, float] = {}
        """The nodes that cannot go without a launch, each with the least that it would cost."""
        offerings = (
            o for t in self._simulation.state.templates for it in t.types for o in it.offerings
        )
        self._may_launch_free = ctx.bill is not None or any(o.size for o in offerings)

    def screen(self, nodes: Iterable[Candidate]) -> None:
        """Tighten the bounds of these nodes by trying each alone, all in one matrix."""
        node_names = [candidate.node.name for candidate in nodes]
        self.unremovable = self._simulation.find_unremovable(node_names, self._ctx.work)
        self.stranded = self._simulation.find_stranded(node_names)

    def get_max_worth(self, suggestion: Suggestion) -> float:
        """Return the bound, which is negative if the set need not be evaluated."""
        ruled_out = self.unremovable if suggestion.may_launch else self.stranded
        if any(name in ruled_out for name in suggestion.names):
            return -inf
        nodes = tuple(suggestion.nodes)
        price = get_billed_price(self._ctx, nodes)
        launch_price = self._get_min_launch_price(suggestion)
        saving = None if price is None else price - launch_price
        removal = Removal(nodes, SchedulingResult(), price, saving)
        return get_worth(self._ctx, removal, launches=int(launch_price > 0))

    def reject(self, candidate: Candidate) -> RemovalRejection:
        """Return the reason against a node whose bound is negative."""
        price = get_billed_price(self._ctx, [candidate]) or 0.0
        if self._get_min_launch_price(Suggestion([candidate])) >= price:
            return RemovalRejection(Reason.NOT_CHEAPER, "can't replace with a cheaper node")
        return RemovalRejection(
            Reason.LOW_SAVINGS_OR_COOLDOWN,
            "removing it would not repay its evictions",
            {"setting": SETTING},
            remedy=f"lower {SETTING} to accept less",
        )

    def select_deletable(self, nodes: Iterable[Candidate]) -> list[Candidate]:
        """Select, in order, nodes whose pods the remaining nodes have room for in total."""
        room, selected = self._room, []
        for candidate in nodes:
            used = self._simulation.get_load(name := candidate.node.name).used
            left = resources.subtract(room, self._sum_free([name]))
            if resources.fits(used, left):
                room = resources.subtract(left, used)
                selected.append(candidate)
        return selected

    def _get_min_launch_price(self, suggestion: Suggestion) -> float:
        simulation, node_names = self._simulation, suggestion.names
        if self._may_launch_free or not suggestion.may_launch:
            return 0.0
        if len(node_names) == 1:
            return self.stranded.get(node_names[0], 0.0)
        room = resources.subtract(self._room, self._sum_free(node_names))
        used = resources.total(simulation.get_load(name).used for name in node_names)
        # The share of the pods that exceeds the room elsewhere must go to new nodes.
        shares = (1 - room.get(r, 0) / used[r] for r in SIZE_RESOURCES if used.get(r))
        groups = [g for n in node_names for g in simulation.list_pod_groups(n) if g.usd_per_h < inf]
        lowest = min((group.core_price for group in groups), default=0.0)
        # Any of the pods may be in that share, so all are priced at the cheapest rate per core.
        usd_per_h = sum(group.usd_per_h * lowest / group.core_price for group in groups)
        return max([0.0, *shares]) * usd_per_h

    @cached_property
    def _room(self) -> Resources:
        return self._sum_free(node.name for node in self._simulation.state.nodes)

    def _sum_free(self, node_names: Iterable[str]) -> Resources:
        loads = map(self._simulation.get_load, node_names)
        return resources.total(
            load.free for load in loads if load.is_schedulable and resources.fits({}, load.free)
        )
