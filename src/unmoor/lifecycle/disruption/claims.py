"""Builds the replacement NodeClaims that Karpenter launches, and checks what it made of them.

A claim inherits nothing from its NodePool, so it carries the pool's whole template and Karpenter's
hash. Karpenter does not know what a claim is meant to save, so it names one capacity type besides
"reserved", and only the instance types and zones whose prices are acceptable. The exception is a
claim for which no known type fits: it has only the requirements of its pool and its pods.
"""

from __future__ import annotations

from collections.abc import Container, Iterator, Mapping, Sequence
from contextlib import suppress
from math import inf
from typing import Any

import msgspec
from msgspec.structs import replace

from unmoor.engine import node_classes
from unmoor.engine.node_prices import NodePrices, find_overlays
from unmoor.engine.results import NewNodeClaim
from unmoor.engine.scheduling.instance_selection import OfferingChoice
from unmoor.engine.scheduling.min_values import MinValues, check_min_values
from unmoor.engine.scheduling.nodes import (
    available_offerings,
    offering_filter,
    offering_values,
    pick_label_value,
)
from unmoor.lifecycle.disruption import capacity, record
from unmoor.lifecycle.effects import Create
from unmoor.lifecycle.provisioning import node_claim_template
from unmoor.lifecycle.provisioning.node_claim_template import NodeClaimPurpose
from unmoor.lifecycle.step import Step
from unmoor.model import device_resources, names, requirement, resources
from unmoor.model.cloudprovider import capacity_reservations
from unmoor.model.cloudprovider.overlays import find_matching
from unmoor.model.cloudprovider.types import InstanceType
from unmoor.model.disruption import Disruption, ReplacementSpec
from unmoor.model.duration import format_duration
from unmoor.model.failures import FailureCause
from unmoor.model.formatting import format_usd_per_h
from unmoor.model.karpenter.node_claim import (
    CLAIM_LAUNCHED,
    NodeClaim,
    NodeClaimRequirement,
    NodeClaimResources,
)
from unmoor.model.karpenter.node_pool import NodePool, node_requirements
from unmoor.model.kinds import NODE_CLAIMS
from unmoor.model.moment import Moment
from unmoor.model.quantity import QuantityError
from unmoor.model.requirement import IN, Requirement, Requirements
from unmoor.model.resources import Resources
from unmoor.model.state.snapshot import View
from unmoor.model.validation import truncate_text
from unmoor.policy.context.bill import has_commitments
from unmoor.policy.cost.savings import NodePricer
from unmoor.policy.methods.registry import get_method_spec
from unmoor.policy.modes import permission
from unmoor.policy.provisioning import limits, offerings

CAPACITY_TYPE_ORDER = (names.SPOT, names.ON_DEMAND)
"""Karpenter's own order of preference, when no reservation has room."""
MAX_PRICE_MARKUP = 2.0
"""A type that replaces a drifted or expired node may cost this multiple of the cheapest."""


def create(
    view: View,
    command: Disruption,
    pending: Sequence[ReplacementSpec],
    purpose: NodeClaimPurpose,
    moment: Moment,
) -> Step[Any]:
    """Create the claims, once Karpenter has had time to hash the current template of each pool."""
    pools = [pool for spec in pending if (pool := view.node_pool(spec.node_pool))]
    seen_at = (pool.written.seen_at for pool in pools if pool.written)
    due_at = max((at + view.settings.timing.node_pool_hash_delay_s for at in seen_at), default=0)
    if moment.mono < due_at:
        return Step(wake_at=due_at)
    fitting, effects = limits.fit_types(view, pending), []
    unavailable = offerings.get_unavailable_offerings(view, moment)
    order, affordable = _list_capacity_types(view, command), _get_affordable_price(view, command)
    for spec, pool in zip(pending, pools, strict=True):
        planned = record.to_new_node_claim(
            command, replace(spec, instance_types=fitting[spec.name])
        )
        if planned.has_unknown_type:
            effects.append(_build_create(view, pool, planned, {}, purpose))
            continue
        types = node_classes.resolve_for_pool(view, pool.name)
        available = {
            it.name: it for it in offerings.mark_unavailable(tuple(types.values()), unavailable)
        }
        # If all offerings have become unavailable since the command was planned, try them anyway.
        narrowed = _narrow(planned, pool, available, order, affordable) or _narrow(
            planned, pool, types, order, affordable
        )
        if narrowed:
            narrowed = _follow_overlays(view, pool, narrowed, types)
            effects.append(_build_create(view, pool, narrowed, types, purpose))
    return Step(effects=tuple(effects))


def check_creatable(view: View, command: Disruption, spec: ReplacementSpec, pool: NodePool) -> str:
    """Return why the planned claim no longer suits its pool, or ""."""
    types = node_classes.resolve_for_pool(view, pool.name)
    planned = record.to_new_node_claim(command, spec)
    if planned.has_unknown_type:
        conflict = node_requirements(pool.as_written).first_conflict(planned.requirements)
        return (
            f"the requirements of {pool.display_name} have changed: {conflict}" if conflict else ""
        )
    if not types or _narrow(planned, pool, types, CAPACITY_TYPE_ORDER):
        return ""
    return f"{pool.display_name} allows no available offering of its instance types any more"


def _list_capacity_types(view: View, command: Disruption) -> Sequence[str]:
    """Prefer on-demand after a failed replacement, since Karpenter cannot fall back to it.

    The capacity type with the latest capacity error goes last, so that a shortage of both does not
    leave every attempt to on-demand.
    """
    has_failed = any(
        earlier.spec.method == command.spec.method
        for node in command.nodes
        for earlier in view.failures(FailureCause.REPLACEMENT, node.uid)
    )
    if not has_failed or _is_cost_driven(command):
        return CAPACITY_TYPE_ORDER
    return offerings.sort_by_last_capacity_error(view, CAPACITY_TYPE_ORDER[::-1])


def _is_cost_driven(command: Disruption) -> bool:
    method_spec = get_method_spec(command)
    return method_spec is not None and method_spec.is_cost_driven


def _narrow(
    planned: NewNodeClaim,
    pool: NodePool,
    types: Mapping[str, InstanceType],
    order: Sequence[str],
    affordable: float = inf,
) -> NewNodeClaim | None:
    """Restrict the claim to reservations and the first capacity type in ``order`` that is offered.

    A type that costs at most ``affordable`` is kept even if others are much cheaper.
    """
    allowed = planned.requirements.intersection(node_requirements(pool))
    if any(req.is_unsatisfiable for req in allowed):
        return None
    is_allowed = allowed.get(names.INSTANCE_TYPE).allows
    listed = [types[name] for name in planned.instance_types if name in types and is_allowed(name)]
    offered = [OfferingChoice(it, o) for it in listed for o in available_offerings(it, allowed)]
    if not offered:
        return None
    groups = ([c for c in offered if c.offering.capacity_type == kind] for kind in order)
    chosen = _drop_expensive(next(filter(None, groups), []), pool, affordable)
    capacity_types = {choice.offering.capacity_type for choice in chosen}
    if capacity_reservations.may_use(allowed, listed):
        # Even a reservation that seems to be full is allowed, since only the cloud knows.
        capacity_types.add(names.RESERVED)
        allows = offering_filter(allowed)
        chosen += [
            OfferingChoice(it, offering)
            for it in listed
            for _, offering in capacity_reservations.list_reserved([it])
            if allows(*offering_values(offering))
        ]
    if not chosen:
        return None
    type_names = {choice.type.name for choice in chosen}
    values = {
        names.CAPACITY_TYPE: capacity_types,
        names.INSTANCE_TYPE: type_names,
        names.ZONE: {choice.offering.zone for choice in chosen},
    }
    only = Requirements.all_of(Requirement.parse(key, IN, v) for key, v in values.items())
    ordered = tuple(it.name for it in listed if it.name in type_names)
    return replace(planned, requirements=allowed.intersection(only), instance_types=ordered)


def _follow_overlays(
    view: View, pool: NodePool, planned: NewNodeClaim, types: Mapping[str, InstanceType]
) -> NewNodeClaim:
    if pool.is_aws or not _has_price_overlay(view, pool, planned, types):
        return planned
    kept = _select_by_overlay_price(view, planned, types)
    if check_min_values(_get_min_values(pool), [types[name] for name in kept]):
        return planned
    only = Requirements.all_of([Requirement.parse(names.INSTANCE_TYPE, IN, kept)])
    return replace(
        planned, requirements=planned.requirements.intersection(only), instance_types=kept
    )


def _has_price_overlay(
    view: View, pool: NodePool, planned: NewNodeClaim, types: Mapping[str, InstanceType]
) -> bool:
    """Return whether a NodeOverlay changes the price of one of the claim's types.

    The AWS provider ranks the types by those prices only if the claim has an annotation, which
    Karpenter writes on its own claims. Another provider may always choose by list price.
    """
    overlays = find_overlays(view, pool)
    return bool(overlays) and any(
        overlay.factor is not None
        for name in planned.instance_types
        for offering in types[name].offerings
        for overlay in find_matching(types[name], offering, overlays)
    )


def _select_by_overlay_price(
    view: View, planned: NewNodeClaim, types: Mapping[str, InstanceType]
) -> tuple[str, ...]:
    """Leave out the types that would be launched first only because of their list price."""

    def get_price(instance_type: InstanceType) -> float:
        offered = available_offerings(instance_type, planned.requirements)
        return min((offering.price_usd_per_h or inf for offering in offered), default=inf)

    listed = offerings.get_types_by_name(view)
    prices = {name: get_price(types[name]) for name in planned.instance_types}
    list_prices = {name: get_price(listed.get(name, types[name])) for name in prices}
    best = min(prices, key=lambda name: prices[name])
    return tuple(
        name
        for name, price in prices.items()
        if price <= prices[best] or list_prices[name] > list_prices[best]
    )


def _drop_expensive(
    offered: list[OfferingChoice], pool: NodePool, affordable: float
) -> list[OfferingChoice]:
    """Drop the types that cost far more than the cheapest, except those that minValues needs.

    If the others have no capacity, a later command is planned with the next cheapest.
    """
    prices: dict[str, float] = {}
    for choice in offered:
        if price := choice.offering.price_usd_per_h:
            prices[choice.type.name] = max(price, prices.get(choice.type.name, 0.0))
    if not prices:
        return offered
    types = {choice.type.name: choice.type for choice in offered}
    # Spot is interrupted less often with many types, so those cheaper than on-demand are kept.
    on_demand = (
        o.price_usd_per_h or inf
        for it in types.values()
        for o in it.offerings
        if o.capacity_type == names.ON_DEMAND
    )
    floor = min(on_demand, default=inf)
    limit = max(MAX_PRICE_MARKUP * min(prices.values()), affordable, 0 if floor == inf else floor)
    ranked = sorted(types.values(), key=lambda it: (prices.get(it.name, inf), it.name))
    count = sum(prices.get(it.name, inf) <= limit for it in ranked)
    while count < len(ranked) and check_min_values(_get_min_values(pool), ranked[:count]):
        count += 1
    kept = {it.name for it in ranked[:count]}
    return [choice for choice in offered if choice.type.name in kept]


def _get_min_values(pool: NodePool) -> MinValues:
    requirements = pool.spec.template.spec.requirements
    return tuple((names.normalize_label(r.key), r.min_values) for r in requirements if r.min_values)


def _get_affordable_price(view: View, command: Disruption) -> float:
    """Return the highest price of an old node, or infinity if consolidation has set a limit."""
    if _is_cost_driven(command):
        return inf
    pricer, nodes = NodePricer(view), (view.node(node.name) for node in command.nodes)
    return max((pricer.get_price(node) or 0.0 for node in nodes if node), default=0.0)


def _build_create(
    view: View,
    pool: NodePool,
    planned: NewNodeClaim,
    types: Mapping[str, InstanceType],
    purpose: NodeClaimPurpose,
) -> Create:
    written = pool.as_written
    template = written.spec.template
    requirements = planned.requirements.intersection(node_requirements(written))
    expected = types.get(planned.instance_types[0])
    reported = {*(expected.labels if expected else ()), *view.label_aliases}
    labels = _pick_custom_labels(requirements, reported) | written.node_labels
    spec = replace(
        template.spec,
        requirements=tuple(
            _to_api(requirements.intersection(Requirements.from_labels(labels)), written)
        ),
        resources=NodeClaimResources(dict(resources.render(_cap_requests(view, pool, planned)))),
        termination_grace_period=node_claim_template.get_termination_grace_period(written),
    )
    hashes = {key: pool.metadata.annotations[key] for key in names.KARPENTER_POOL_HASHES}
    annotations = template.metadata.annotations | hashes | purpose.annotations
    annotations |= node_claim_template.build_driver_annotation(planned)
    if expected and _has_price_overlay(view, pool, planned, types):
        annotations[names.PRICE_OVERLAY_APPLIED] = names.TRUE
    effect = node_claim_template.create(view, pool, planned, planned.name, types, purpose)
    # Karpenter adds the finalizer. Without managed-by, no standalone unmoor takes the claim.
    metadata = {key: effect.body["metadata"][key] for key in ("name", "ownerReferences")}
    metadata |= {"labels": labels, "annotations": annotations}
    body = {key: effect.body[key] for key in ("apiVersion", "kind")}
    return replace(effect, body=body | {"metadata": metadata, "spec": msgspec.to_builtins(spec)})


def _cap_requests(view: View, pool: NodePool, planned: NewNodeClaim) -> Resources:
    """Return requests that rule out none of the claim's types, all of which fit its pods.

    Karpenter's provider drops every type that is too small by its own figures. Those leave out what
    a node advertises later, such as time-sliced GPUs or the resources of another device plugin.
    """
    if planned.has_unknown_type:
        requests = device_resources.without_devices(planned.requests)
        return {name: n for name, n in requests.items() if _is_known_to_provider(view, name)}
    figures = _get_provider_figures(view, pool, planned.instance_types)
    capped = {
        name: min(amount, *(figures.get(kind, {}).get(name, 0) for kind in planned.instance_types))
        for name, amount in device_resources.without_devices(planned.requests).items()
    }
    return {name: amount for name, amount in capped.items() if amount > 0}


def _is_known_to_provider(view: View, name: str) -> bool:
    return (
        not resources.is_added_by_node(name)
        or name in names.DEVICE_RESOURCES
        or any(name in claim.status.allocatable for claim in view.all(NODE_CLAIMS).values())
    )


def _get_provider_figures(
    view: View, pool: NodePool, type_names: tuple[str, ...]
) -> dict[str, dict[str, int]]:
    """Return, by type, the lower of the modelled allocatable and that of the pool's claims.

    The provider writes its own figures into the status of a claim when it launches it.
    """
    resolved, listed = node_classes.for_node_pool(view, pool), offerings.get_types_by_name(view)
    unmeasured = replace(resolved.node_class.imported, allocatable={})
    modelled = replace(resolved, node_class=replace(resolved.node_class, imported=unmeasured))
    types = modelled.resolve(listed[name] for name in type_names if name in listed)
    figures = {it.name: dict(it.allocatable) for it in types}
    for claim in view.node_claims_launched_by(pool.name):
        if (known := figures.get(claim.metadata.labels.get(names.INSTANCE_TYPE, ""))) is not None:
            with suppress(QuantityError):
                for name, amount in resources.parse_resources(claim.status.allocatable).items():
                    known[name] = min(amount, known.get(name, amount))
    return figures


def _pick_custom_labels(requirements: Requirements, reported: Container[str]) -> dict[str, str]:
    """Choose a value for each required label that the cloud does not set.

    A claim's label would override what the cloud reports.
    """
    return {
        req.key: value
        for req in requirements
        if not (req.may_be_absent or req.key in reported or names.is_set_by_cloud(req.key))
        and (value := pick_label_value(req) if req.is_complement else min(req.values, default=""))
    }


def _to_api(requirements: Requirements, pool: NodePool) -> Iterator[NodeClaimRequirement]:
    """Yield requirements that every v1 CRD accepts, also one without Gte and Lte."""
    min_values = dict(_get_min_values(pool))
    for part in requirements.to_api():
        is_karpenters = names.label_domain(part.key) == names.KARPENTER_GROUP
        is_allowed = not is_karpenters or part.key in {names.CAPACITY_TYPE, names.NODE_POOL}
        if part.key == names.HOSTNAME or not is_allowed:
            continue
        count = min_values.get(part.key)
        if count and part.operator == IN:
            count = min(count, len(part.values))
        if (part.operator, part.values) == (requirement.GREATER, ("-1",)):  # The pool has "Gte 0".
            yield NodeClaimRequirement(part.key, requirement.EXISTS, (), count)
        else:
            yield NodeClaimRequirement(part.key, part.operator, part.values, count)


def check_launch(view: View, command: Disruption, claim: NodeClaim, moment: Moment) -> str:
    """Return why the claim must be withdrawn, or "".

    While any claim is not launched, Karpenter launches nothing for pending pods.
    """
    if not claim.is_launched:
        if error := capacity.describe_reported_error(claim):
            return error
        limit_s = view.settings.timing.karpenter_launch_timeout_s
        # The time during which Karpenter was restarting does not count.
        leader_since = permission.get_karpenter_status(view, moment).leader_since
        if moment.since_s(claim.metadata.creation_timestamp) < limit_s or moment.is_recent(
            leader_since, limit_s
        ):
            return ""
        launched = claim.condition(CLAIM_LAUNCHED)
        cause = f" ({launched.reason}: {truncate_text(launched.message)})" if launched else ""
        return f"Karpenter did not launch it within {format_duration(limit_s)}{cause}"
    for req in claim.spec.requirements:
        is_priced = req.key in {names.INSTANCE_TYPE, names.ZONE, names.CAPACITY_TYPE}
        value = claim.metadata.labels.get(req.key)
        if is_priced and req.operator == IN and value is not None and value not in req.values:
            return f"Karpenter launched it with {req.key}={value}, which was not requested"
    is_unknown = any(r.has_unknown_type and r.name == claim.name for r in command.replacements)
    pool = view.node_pool(claim.node_pool_name)
    if is_unknown and pool and (exceeded := limits.list_exceeded(view, pool)):
        return (
            f"the instance type that Karpenter chose exceeds spec.limits.{exceeded[0]} of "
            f"{pool.display_name}; raise the limit"
        )
    # With commitments, list prices prove nothing. Validation checks the bill before the drain.
    is_by_list_price = _is_cost_driven(command) and not has_commitments(view, moment.wall)
    return _check_price(view, command) if is_by_list_price else ""


def _check_price(view: View, command: Disruption) -> str:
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
