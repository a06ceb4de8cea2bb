"""Plans replacements on the on-demand capacity that unused commitments pay for.

The cloud picks an offering by its list price and prefers spot. So such a replacement is restricted
to on-demand capacity, and to the types and zones that add least to the bill.

Drift and expiration choose such replacements too, but still run if every replacement costs more, or
if the covered one fails to launch.
"""

from collections.abc import Collection, Iterator, Sequence
from itertools import takewhile
from math import inf, isclose

from msgspec.structs import replace

from unmoor.engine.results import NewNodeClaim, SchedulingResult
from unmoor.engine.scheduling.instance_selection import MAX_INSTANCE_TYPES, is_exotic
from unmoor.model import names
from unmoor.model.config.commitments import MIN_USD_PER_H, SETTING, Charge
from unmoor.model.disruption import Disruption
from unmoor.model.failures import FailureCause
from unmoor.model.formatting import format_usd_per_h
from unmoor.model.karpenter.node_claim import NodeClaim
from unmoor.model.requirement import IN, Requirement, Requirements
from unmoor.policy.context.bill import (
    Bill,
    list_charges,
    list_spec_charges,
    predict_charge,
    requires_dedicated,
)
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.cost import pool_limits
from unmoor.policy.cost.capacity_reservations import require_capacity_types
from unmoor.policy.types import Candidate, RemovalRejection
from unmoor.steps.verdict import Reason


class CommittedCapacity:
    """The commitments that are unused once some nodes are gone."""

    def __init__(self, ctx: DisruptionContext, bill: Bill, nodes: Sequence[Candidate]) -> None:
        self._ctx, self._bill, self._nodes = ctx, bill, nodes
        self._get_types = ctx.required_simulation.get_instance_types
        self._coverage = bill.without(candidate.node for candidate in nodes)

    def pin(
        self, planned: NewNodeClaim, max_usd_per_h: float, excluded_types: Collection[str] = ()
    ) -> NewNodeClaim | None:
        """Restrict the claim to covered offerings that add less than ``max_usd_per_h``, if any."""
        if self._bill.problem or max_usd_per_h <= 0 or not any(self._coverage.unused):
            return None
        types = self._get_types(planned.node_pool)
        requirements = require_capacity_types(planned.requirements, names.ON_DEMAND)
        covered = self._list_covered(planned)
        if not covered or covered[0][0] >= max_usd_per_h:
            return None
        # GPUs and bare metal are not launched for pods that have no use for them.
        options = {*planned.instance_types}
        options.update(name for name in planned.overflow_types if not is_exotic(types[name]))
        options.difference_update(excluded_types)
        for _, charge in takewhile(lambda pair: pair[0] < max_usd_per_h, covered):
            name = charge.instance_type
            if name in options and charge in list_charges(types, [name], requirements):
                on_demand = replace(
                    planned,
                    requirements=requirements,
                    instance_types=tuple(sorted(options)),
                    overflow_types=(),
                )
                return self._restrict(on_demand, charge, max_usd_per_h)
        return None

    def _list_covered(self, planned: NewNodeClaim) -> list[tuple[float, Charge]]:
        """Return the offerings that cost less than their list price, the cheapest first."""
        is_dedicated = requires_dedicated(planned.requirements)
        key = (planned.node_pool, is_dedicated, self._coverage.unused)
        if key not in (cache := self._bill.covered_offerings):
            types = self._get_types(planned.node_pool)
            tenancy = [planned.requirements.get(names.INSTANCE_TENANCY)] if is_dedicated else []
            on_demand = require_capacity_types(Requirements.all_of(tenancy), names.ON_DEMAND)
            costs = ((self._coverage.get_cost(c), c) for c in list_charges(types, types, on_demand))
            cache[key] = sorted(
                (pair for pair in costs if pair[0] < pair[1].usd_per_h),
                key=lambda pair: (pair[0], pair[1].usd_per_h, pair[1]),
            )
        return cache[key]

    def _restrict(
        self, planned: NewNodeClaim, best: Charge, max_usd_per_h: float
    ) -> NewNodeClaim | None:
        """List what is as cheap as ``best``, or every affordable type if minValues needs more."""
        types, get_cost = self._get_types(planned.node_pool), self._coverage.get_cost
        limit = min(get_cost(best) + MIN_USD_PER_H, max_usd_per_h)
        requirements = planned.requirements
        charges = list(list_charges(types, [best.instance_type], requirements))
        zones = [charge.zone for charge in charges if get_cost(charge) < limit]
        if len(zones) < len(charges):
            in_zones = Requirements.all_of([Requirement.parse(names.ZONE, IN, zones)])
            requirements = requirements.intersection(in_zones)
        costs, prices = dict[str, float](), dict[str, float]()
        for charge in list_charges(types, planned.instance_types, requirements):
            name = charge.instance_type
            costs[name] = max(costs.get(name, 0.0), get_cost(charge))
            prices[name] = min(prices.get(name, inf), charge.usd_per_h)
        ranked = sorted(costs, key=lambda name: (prices[name], name))
        for max_cost in (limit, max_usd_per_h):
            listed = [name for name in ranked if costs[name] < max_cost][:MAX_INSTANCE_TYPES]
            node_claim = replace(
                planned,
                requirements=requirements,
                instance_types=tuple(listed),
                price_usd_per_h=prices[listed[0]],
                price_book=types[listed[0]].price_book,
            )
            if not pool_limits.check_launch_limits(self._ctx, self._nodes, [node_claim]):
                return node_claim
        return None

    def _list_charges(self, planned: NewNodeClaim) -> Iterator[Charge]:
        types = self._get_types(planned.node_pool)
        return list_charges(types, planned.instance_types, planned.requirements)

    def get_cost(self, planned: NewNodeClaim) -> float:
        """Return what the claim's expected type adds to the bill, in its most expensive zone."""
        expected = replace(planned, instance_types=planned.instance_types[:1])
        return max(map(self._coverage.get_cost, self._list_charges(expected)), default=inf)

    def take(self, launched: NodeClaim) -> None:
        self._coverage.add(self._bill.get_charge(launched))

    def take_cheapest(self, planned: NewNodeClaim) -> NewNodeClaim:
        """Return the claim, pinned if that costs less, and count it against the commitments."""
        usual = predict_charge(self._list_charges(planned))
        chosen = (usual and self.pin(planned, self._coverage.get_cost(usual))) or planned
        if charge := predict_charge(self._list_charges(chosen)):
            self._coverage.add(charge)
        return chosen


def prefer_committed(
    ctx: DisruptionContext,
    nodes: Sequence[Candidate],
    plan: SchedulingResult,
    launched: Sequence[NodeClaim],
) -> SchedulingResult:
    """Put replacements that are due at any price on covered capacity, where that costs less.

    If a replacement of these nodes has failed before, the cloud keeps its full choice. ``launched``
    are the earlier replacements of the same command, which its bill leaves out.
    """
    if not plan.node_claims or ctx.bill is None:
        return plan
    if any(ctx.view.failures(FailureCause.REPLACEMENT, c.node.uid) for c in nodes):
        return plan
    capacity = CommittedCapacity(ctx, ctx.bill, nodes)
    for claim in launched:
        capacity.take(claim)
    node_claims = tuple(map(capacity.take_cheapest, plan.node_claims))
    is_allowed = not pool_limits.check_launch_limits(ctx, nodes, node_claims)
    return replace(plan, node_claims=node_claims) if is_allowed else plan


def check_bill(
    ctx: DisruptionContext, command: Disruption, nodes: Sequence[Candidate]
) -> RemovalRejection | None:
    """Return a rejection unless the replacements lower the bill, whatever they launch as."""
    if not command.replacements or ctx.bill is None:
        return None
    removed = [candidate.node for candidate in nodes]
    coverage, charges = ctx.bill.without(removed), []
    for spec in command.replacements:
        claim = ctx.view.node_claim(spec.name)
        if claim is not None and claim.is_launched:
            charges.append(ctx.bill.get_charge(claim))
        elif options := list_spec_charges(ctx.view, spec):
            charges.append(max(options, key=coverage.get_cost))
    if (saving := ctx.bill.get_saving(removed, charges)) > 0:
        return None
    effect = f"raise the bill by {format_usd_per_h(-saving)}" if saving else "not lower the bill"
    return RemovalRejection(Reason.NOT_CHEAPER, f"the replacement would {effect} ({SETTING})")


def explain(
    bill: Bill, rejection: RemovalRejection, nodes: Sequence[Candidate]
) -> RemovalRejection:
    """Add to a rejection on price that commitments pay for the nodes, if they do."""
    if rejection.reason not in {Reason.NOT_CHEAPER, Reason.LOW_SAVINGS_OR_COOLDOWN}:
        return rejection
    price = sum(bill.get_charge(candidate.node).usd_per_h for candidate in nodes)
    billed = bill.get_saving(candidate.node for candidate in nodes)
    if isclose(billed, price, abs_tol=1e-6):
        return rejection
    if bill.problem:
        message = f"it may be prepaid, but {SETTING} is invalid: {bill.problem}"
    elif billed <= 0:
        message = f"commitments pay for it, so moving its pods saves nothing ({SETTING})"
    else:
        message = (
            f"commitments pay for all but {format_usd_per_h(billed)} of its "
            f"{format_usd_per_h(price)} ({SETTING}): {rejection.cause}"
        )
        return replace(rejection, cause=message)
    return RemovalRejection(Reason.NOT_CHEAPER, message)
