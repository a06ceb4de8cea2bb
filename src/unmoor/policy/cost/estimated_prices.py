"""Keeps a controller beside Karpenter from moving pods for the sake of an estimated spot price.

Only consolidation is restricted: it deletes nodes and launches on-demand ones. Other methods
replace a node whatever that costs. Plans and replays have no ``PriceStatus``, so they use the
estimates.
"""

from collections.abc import Iterable, Iterator, Sequence

from msgspec.structs import replace

from unmoor.engine.cluster_state import NodeClaimTemplate
from unmoor.engine.results import NewNodeClaim
from unmoor.engine.scheduling.nodes import available_offerings, filter_available, filter_compatible
from unmoor.model import names
from unmoor.model.cloudprovider.price_status import PriceStatus
from unmoor.model.cloudprovider.types import InstanceType, Offering, has_estimated_price
from unmoor.model.karpenter.node_pool import NodePool, node_requirements
from unmoor.model.kinds import NODE_POOLS
from unmoor.model.requirement import NOT_IN, Requirement, RequirementError, Requirements
from unmoor.model.state.observations import QueryKind
from unmoor.model.state.snapshot import View
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.provisioning import offerings
from unmoor.policy.types import Candidate, RemovalRejection
from unmoor.steps.verdict import Reason

HINT = "spot prices are only estimated, so consolidation neither launches nor replaces spot nodes"
_NOT_SPOT = Requirements.all_of([Requirement.parse(names.CAPACITY_TYPE, NOT_IN, [names.SPOT])])


def get_status(view: View) -> PriceStatus | None:
    return next((found.result for _, found in view.observations(QueryKind.PRICES)), None)


def are_in_use(view: View) -> bool:
    """Return whether this is a controller that has estimates which it must not rely on."""
    status = get_status(view)
    return status is not None and status.has_estimates


def affects_pool(view: View, pool: NodePool) -> bool:
    """Return whether consolidation could launch at an estimated price in this pool."""
    return any(offering.is_estimate for offering in _list_offerings(view, pool))


def may_launch_spot(view: View, pool: NodePool) -> bool:
    """Return whether consolidation could launch a spot node in this pool."""
    return any(offering.capacity_type == names.SPOT for offering in _list_offerings(view, pool))


def _list_offerings(view: View, pool: NodePool) -> Iterator[Offering]:
    if not pool.is_consolidation_enabled:
        return
    try:
        requirements = node_requirements(pool)
    except RequirementError:
        return  # The pool is invalid, which is reported elsewhere.
    for it in filter_compatible(offerings.get_types_by_name(view).values(), requirements):
        yield from available_offerings(it, requirements)


def restrict(ctx: DisruptionContext) -> DisruptionContext:
    """Return the context for consolidation, in which no pool launches at an estimated price."""
    if not are_in_use(ctx.view) or (simulation := ctx.simulation) is None:
        return ctx
    restricted = simulation.with_templates(map(_restrict_template, simulation.state.templates))
    return ctx if restricted is simulation else ctx.with_simulation(restricted)


def excludes_spot(ctx: DisruptionContext) -> bool:
    """Return whether real prices would give consolidation more replacements to choose from."""
    view = ctx.view
    return are_in_use(view) and any(affects_pool(view, p) for p in view.sorted(NODE_POOLS))


def is_estimated(ctx: DisruptionContext, candidate: Candidate) -> bool:
    """Return whether the node's price is an estimate that must not justify a replacement."""
    labels = candidate.node.metadata.labels
    return are_in_use(ctx.view) and has_estimated_price(ctx.required_simulation.types, labels)


def check_replacement(
    ctx: DisruptionContext, nodes: Iterable[Candidate], node_claims: Sequence[NewNodeClaim]
) -> RemovalRejection | None:
    """Return a rejection if the price of a replaced node or of a replacement is an estimate."""
    if not (node_claims and are_in_use(ctx.view)):
        return None
    types = ctx.required_simulation.types
    if any(is_estimated(ctx, candidate) for candidate in nodes) or any(
        _offers_estimate(filter(None, map(types.get, claim.instance_types)), claim.requirements)
        for claim in node_claims
    ):
        return RemovalRejection(Reason.PRICE_UNKNOWN, HINT)
    return None


def _restrict_template(template: NodeClaimTemplate) -> NodeClaimTemplate:
    if not _offers_estimate(template.types, template.requirements):
        return template
    requirements = template.requirements.intersection(_NOT_SPOT)
    if not (types := filter_available(template.types, requirements)):
        cause = "it launches only spot nodes"
        problem = f"{template.terms.noun} {template.node_pool}: {cause}"
        return replace(template, types=(), problem=problem, cause=cause, is_config_valid=True)
    # The engine's caches last as long as it gets the same tuple.
    is_same = len(types) == len(template.types)
    return replace(template, requirements=requirements, types=template.types if is_same else types)


def _offers_estimate(types: Iterable[InstanceType], requirements: Requirements) -> bool:
    return any(o.is_estimate for it in types for o in available_offerings(it, requirements))
