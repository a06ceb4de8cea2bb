"""Checks what Karpenter has made of a replacement NodeClaim.

Each check returns why the claim must be withdrawn, or "".
"""

from unmoor.engine.node_prices import NodePrices
from unmoor.lifecycle.disruption import capacity
from unmoor.model import names
from unmoor.model.disruption import Disruption
from unmoor.model.duration import format_duration
from unmoor.model.formatting import format_usd_per_h
from unmoor.model.karpenter.node_claim import (
    CLAIM_LAUNCHED,
    NodeClaim,
)
from unmoor.model.moment import Moment
from unmoor.model.requirement import IN
from unmoor.model.state.snapshot import View
from unmoor.model.validation import truncate_text
from unmoor.policy.context.bill import has_commitments
from unmoor.policy.cost.savings import NodePricer
from unmoor.policy.methods.registry import is_cost_driven
from unmoor.policy.modes import permission
from unmoor.policy.provisioning import limits, offerings

_PRICED_LABELS = frozenset({names.INSTANCE_TYPE, names.ZONE, names.CAPACITY_TYPE})


def check(view: View, command: Disruption, claim: NodeClaim, moment: Moment) -> str:
    if not claim.is_launched:
        return capacity.describe_reported_error(claim) or _check_timeout(view, claim, moment)
    return (
        _check_offering(claim)
        or _check_limits(view, command, claim)
        or _check_price(view, command, moment)
    )


def _check_timeout(view: View, claim: NodeClaim, moment: Moment) -> str:
    """While any claim is not launched, Karpenter launches nothing for pending pods."""
    timeout_s = view.settings.timing.karpenter_launch_timeout_s
    if moment.since_s(claim.metadata.creation_timestamp) < timeout_s:
        return ""
    # The time during which Karpenter was restarting does not count.
    if moment.is_recent(permission.get_karpenter_status(view, moment).leader_since, timeout_s):
        return ""
    launched = claim.condition(CLAIM_LAUNCHED)
    cause = f" ({launched.reason}: {truncate_text(launched.message)})" if launched else ""
    return f"Karpenter did not launch it within {format_duration(timeout_s)}{cause}"


def _check_offering(claim: NodeClaim) -> str:
    for req in claim.spec.requirements:
        if req.key in _PRICED_LABELS and req.operator == IN:
            value = claim.metadata.labels.get(req.key)
            if value is not None and value not in req.values:
                return f"Karpenter launched it with {req.key}={value}, which was not requested"
    return ""


def _check_limits(view: View, command: Disruption, claim: NodeClaim) -> str:
    """A known type was checked before the launch, but an unknown one shows its size only now."""
    is_unknown = any(r.has_unknown_type and r.name == claim.name for r in command.replacements)
    pool = view.node_pool(claim.node_pool_name)
    if is_unknown and pool and (exceeded := limits.list_exceeded(view, pool)):
        return (
            f"the instance type that Karpenter chose exceeds spec.limits.{exceeded[0]} of "
            f"{pool.display_name}; raise the limit"
        )
    return ""


def _check_price(view: View, command: Disruption, moment: Moment) -> str:
    """The replacements of a command that is to save money must cost less than its nodes."""
    # With commitments, list prices prove nothing. Validation checks the bill before the drain.
    if not is_cost_driven(command) or has_commitments(view, moment.wall):
        return ""
    nodes = [node for recorded in command.spec.nodes if (node := view.node(recorded.name))]
    before = NodePricer(view).get_total_price(nodes)
    if before is None or len(nodes) < len(command.spec.nodes):
        return ""
    claims = filter(None, (view.node_claim(spec.name) for spec in command.spec.replacements))
    prices = NodePrices(view, offerings.get_types_by_name(view))
    after = sum(prices.get(c.metadata.labels) or 0 for c in claims if c.is_launched)
    if after < before:
        return ""
    return f"as launched it costs {format_usd_per_h(after)}, the nodes {format_usd_per_h(before)}"
