"""NodePool limits: what remains of them, and which NodeClaims would exceed them.

A limit caps the total capacity of a NodePool's NodeClaims in one resource. It may be reached but
not exceeded, so a limit of zero allows only NodeClaims without that resource. Once any limit is
exceeded, nothing is launched. A NodeClaim that is not launched yet counts as its largest possible
type. Unparsable or negative limits allow nothing. ``limits.nodes`` is a limit like the others, of
which every NodeClaim uses one.
"""

import msgspec

from unmoor.engine.reasons import Constraint, FilterFailure
from unmoor.model import resources
from unmoor.model.karpenter.api import DEFAULT_TERMS, PoolTerms
from unmoor.model.karpenter.node_pool import NODES_LIMIT, NodePool
from unmoor.model.resources import Resources
from unmoor.model.validation import ErrorList

IN_FLIGHT_NOTE = "an unlaunched node counts as its largest possible type"
"""Explains why usage can look higher than it is, and why launches come in smaller batches."""
NODE_COUNT = "limits.nodes"
"""The key of the limit on nodes. It is not ``nodes``, which on a Provisioner names a resource."""


def get_usage(capacity: Resources) -> Resources:
    """Return what one NodeClaim of this capacity uses of its NodePool's limits."""
    return {**capacity, NODE_COUNT: 1}


class RemainingLimits(msgspec.Struct, frozen=True, kw_only=True):
    """What remains of a NodePool's limits.

    ``amounts`` has each limited resource in the units of ``model.resources``, and is negative where
    the limit is exceeded. ``has_in_flight`` means that the usage includes NodeClaims that are not
    launched yet. If the limits are invalid, ``problem`` names the field, the value and the fix.
    """

    node_pool: str
    amounts: Resources
    limits: Resources = {}
    has_in_flight: bool = False
    problem: str = ""
    terms: PoolTerms = DEFAULT_TERMS

    def check(self, usage: Resources) -> tuple[FilterFailure, ...]:
        """Return a failure for each limit that this further usage would exceed."""
        if self.problem:
            subject = self.terms.limits
            return (
                FilterFailure(
                    Constraint.NODE_POOL, subject, self.problem, destination=self.node_pool
                ),
            )
        return tuple(
            self._build_failure(name, usage.get(name, 0))
            for name in resources.exceeds(usage, self.amounts)
        )

    def _build_failure(self, name: str, amount: int) -> FilterFailure:
        remaining = self.amounts[name]
        limit = self.limits.get(name, remaining)  # Unknown limit: assume nothing is used.
        if name == NODE_COUNT:
            message = f"{self.terms.noun} {self.node_pool} has reached {name}, which is {limit}"
            shortfall = amount - remaining
            return FilterFailure(Constraint.LIMITS, NODES_LIMIT, message, shortfall, self.node_pool)
        limit_text, used, needed = resources.humanize_comparison(
            name, limit, limit - remaining, amount
        )
        message = (
            f"{self.terms.noun} {self.node_pool} is limited to {limit_text} "
            f"({self.terms.limits}), {used} "
        )
        message += "already in use" if remaining < 0 else "in use"
        if self.has_in_flight:
            message += f" or in flight ({IN_FLIGHT_NOTE})"
        if remaining >= 0:
            message += f", this node needs {needed}"
        return FilterFailure(Constraint.LIMITS, name, message, amount - remaining, self.node_pool)


def compute_remaining(node_pool: NodePool, used: Resources) -> RemainingLimits:
    """Return the limits that remain after ``used``. Never raises."""
    findings = ErrorList(node_pool.display_ref)
    findings.check_amounts(node_pool.terms.limits, node_pool.limits)
    if findings.errors:
        problem = str(findings.errors[0])
        return RemainingLimits(
            node_pool=node_pool.name, amounts={}, problem=problem, terms=node_pool.terms
        )
    limits = resources.parse_resources(node_pool.limits)
    counted = {name: used.get(name, 0) for name in limits}
    amounts = resources.subtract(limits, counted)
    return RemainingLimits(
        node_pool=node_pool.name, amounts=amounts, limits=limits, terms=node_pool.terms
    )
