"""Explains why no instance type satisfies a set of requirements.

A requirement whose values no type offers is reported first, with the closest existing value, since
it is usually a typo. Otherwise the one or two requirements whose removal leaves a type are
reported, with those that they contradict. Unavailable offerings count as offered.

If a Provisioner's default requirement is the cause, the message names it and the fix. If size is
the cause, it names the largest type.
"""

from collections.abc import Collection, Iterable, Iterator, Sequence
from difflib import SequenceMatcher, get_close_matches
from itertools import combinations

import msgspec

from unmoor.engine.cluster_state import NodeClaimTemplate
from unmoor.engine.pods.pod_info import PodInfo
from unmoor.engine.reasons import Constraint, FilterFailure, FilterFailures
from unmoor.engine.scheduling.nodes import (
    NON_TYPE_LABELS,
    OFFERING_KEYS,
    available_offerings,
    filter_compatible,
    is_compatible,
    label_values,
    offering_filter,
    offering_values,
    type_label,
)
from unmoor.model import device_resources, names, resources
from unmoor.model.cloudprovider.types import InstanceType
from unmoor.model.formatting import MAX_LISTED_NAMES, format_names, join_limited, pluralize
from unmoor.model.karpenter.api import PoolTerms
from unmoor.model.karpenter.node_pool import INSTANCE_TYPE_KEYS
from unmoor.model.requirement import IN, Requirement, Requirements, parse_int
from unmoor.model.resources import PODS, Resources

MAX_REQUIREMENTS_FOR_PAIRS = 12
"""With more requirements than this, pairs are not tried, since each pair scans all types."""
MAX_TRIED_REQUIREMENTS = 100
"""The most requirements that are left out in turn to find the one that excludes all types."""
MAX_CORRECTED_VALUES = 20
"""The most unknown values for which a correction is searched."""
MIN_SIMILARITY = 0.85
"""The similarity (1 is equal) that counts as a typo; arm64 and amd64 are below it."""
MAX_COMPARED_VALUES = 1_000
"""The most values that a correction is searched among."""


def is_offered(types: Iterable[InstanceType], requirements: Requirements) -> bool:
    """Check that some compatible type has an allowed offering, available or not."""
    allows = offering_filter(requirements)
    return any(
        allows(*offering_values(offering))
        for it in filter_compatible(types, requirements)
        for offering in it.offerings
    )


def explain_requirements(
    requirements: Requirements,
    types: Sequence[InstanceType],
    defaults: Collection[str],
    max_shown: int = MAX_LISTED_NAMES,
) -> str:
    """Return why no offering satisfies the requirements, or "" if one does, or without types.

    ``defaults`` are the label keys with defaulted requirements. ``max_shown`` caps the reported
    requirements with unknown values.
    """
    if not types or is_offered(types, requirements):
        return ""
    if contradiction := find_contradiction(requirements):
        return contradiction
    if names.ZONE_ID in requirements and not _offered_values(names.ZONE_ID, types):
        return (
            f"{requirements.get(names.ZONE_ID)} cannot be evaluated, because no subnet or node "
            f"reports a zone id; require {names.ZONE} instead"
        )
    if unknown := list(_explain_unknown_values(requirements, types, defaults)):
        more = len(unknown) - max_shown
        return "; ".join(unknown[:max_shown]) + (f"; and {more} more" if more > 0 else "")
    candidates = [req for req in requirements if req.key not in NON_TYPE_LABELS]
    candidates.sort(key=lambda req: req.key not in defaults)  # Defaults first.
    max_size = 2 if len(candidates) <= MAX_REQUIREMENTS_FOR_PAIRS else 1
    for count in range(1, max_size + 1):
        for conflicting in combinations(candidates[:MAX_TRIED_REQUIREMENTS], count):
            if is_offered(types, _without(requirements, conflicting)):
                return _explain_conflict(conflicting, requirements, types, defaults)
    return "no instance type satisfies all requirements"


def find_contradiction(requirements: Requirements) -> str:
    """Name a label for which the requirements leave no value, or return ""."""
    for req in requirements:
        if req.is_unsatisfiable:
            return f"{req}, because its requirements contradict each other; change one of them"
    return ""


def check_node_pool_exists(
    info: PodInfo, node_pools: Collection[str], terms: PoolTerms
) -> FilterFailure | None:
    """Return a failure if the pod selects only NodePools that do not exist."""
    requirements = [alt.get(terms.name_label) for alt in info.alternatives]
    requested = sorted({value for req in requirements for value in req.values})
    if (
        not requested
        or any(req.is_complement for req in requirements)
        or set(requested) & set(node_pools)
    ):
        return None
    hint = _suggest(requested, node_pools)
    message = f"{terms.noun} {format_names(tuple(requested))} not found; {hint}"
    return FilterFailure(Constraint.REQUIREMENTS, terms.name_label, message)


def filter_selected_templates(
    info: PodInfo, templates: Sequence[NodeClaimTemplate]
) -> Sequence[NodeClaimTemplate]:
    """Return the templates that the pod does not exclude by name; all if it excludes all."""
    selected = [
        t
        for t in templates
        if any(alt.get(t.terms.name_label).allows(t.node_pool) for alt in info.alternatives)
    ]
    return selected or templates


def describe_largest_type(types: Iterable[InstanceType], requests: Resources) -> str:
    """Name the largest type for a resource that no type has enough of.

    Return "" if there is none.
    """
    candidates = list(types)
    for name, amount in requests.items():
        biggest = max(candidates, key=lambda it: it.allocatable.get(name, 0), default=None)
        if biggest is not None and biggest.allocatable.get(name, 0) < amount:
            if device_resources.is_device(name):
                devices = device_resources.get_display_name(name)
                return (
                    f"no type is known to publish enough {devices}; allow a type that has them, "
                    "and start one such node, for example with spec.replicas"
                )
            if not biggest.allocatable.get(name, 0):
                return f"no type has any {name}"
            available = resources.humanize(name, biggest.allocatable[name])
            return f"the largest in {name} is {biggest.name} with {available}"
    return ""


def _suggest(requested: Sequence[str], options: Collection[str]) -> str:
    matches = (closest_match(value, options) for value in requested[:MAX_CORRECTED_VALUES])
    closest = tuple(dict.fromkeys(filter(None, matches)))
    return f"did you mean {format_names(closest)}?" if closest else _format_options(options)


def closest_match(value: str, options: Collection[str]) -> str:
    """Return the closest option, or "" if none is close, or if several tie."""
    matches = get_close_matches(value, sorted(options)[:MAX_COMPARED_VALUES], 2, MIN_SIMILARITY)
    if len(matches) > 1 and _similarity(value, matches[0]) == _similarity(value, matches[1]):
        return ""
    return matches[0] if matches else ""


def _similarity(value: str, other: str) -> float:
    return SequenceMatcher(None, other, value).ratio()


def _explain_unknown_values(
    requirements: Requirements, types: Sequence[InstanceType], defaults: Collection[str]
) -> Iterator[str]:
    """Yield a message for each requirement whose values no type or offering has."""
    for req in requirements:
        options = frozenset() if req.is_complement else _offered_values(req.key, types)
        if options and req.values and not req.values & options:
            hint = _suggest(sorted(req.values), options)
            yield f"no offering matches {req}{_default_note(req, defaults)}; {hint}"


def _offered_values(key: str, types: Iterable[InstanceType]) -> frozenset[str]:
    if key in OFFERING_KEYS:
        return label_values(key, (offering for it in types for offering in it.offerings))
    return frozenset(value for it in types if (value := type_label(it, key)) is not None)


def _explain_conflict(
    conflicting: Sequence[Requirement],
    requirements: Requirements,
    types: Sequence[InstanceType],
    defaults: Collection[str],
) -> str:
    """Name the conflicting requirements, and the values that the remaining types offer."""
    [first, *_] = conflicting
    remaining = _without(requirements, conflicting)
    others = [it for it in filter_compatible(types, remaining) if is_offered((it,), remaining)]
    text = " and ".join(f"{req}{_default_note(req, defaults)}" for req in conflicting)
    offered = (
        _format_options(_offered_values(first.key, others))
        if len(conflicting) == 1
        else "change both"
    )
    return f"no type satisfies {text}{_describe_opposing(conflicting, remaining, types)}; {offered}"


def _describe_opposing(
    conflicting: Sequence[Requirement], remaining: Requirements, types: Sequence[InstanceType]
) -> str:
    """Name the remaining requirements without which there would be no conflict."""
    needed = [req for req in remaining if req.key not in NON_TYPE_LABELS]
    if len(conflicting) > 1 or len(needed) > MAX_REQUIREMENTS_FOR_PAIRS:
        return " together with the other requirements"
    for req in tuple(needed):
        fewer = [other for other in needed if other is not req]
        if not is_offered(types, Requirements.all_of([*conflicting, *fewer])):
            needed = fewer
    return f" together with {' and '.join(map(str, needed))}" if needed else ""


def _format_options(options: Collection[str]) -> str:
    ordered = sorted(options, key=lambda value: (parse_int(value) or 0, value))
    return f"options: {format_names(tuple(ordered))}" if options else "remove it"


def _default_note(req: Requirement, defaults: Collection[str]) -> str:
    return " (a default: add a requirement to override it)" if req.key in defaults else ""


def _without(requirements: Requirements, conflicting: Collection[Requirement]) -> Requirements:
    return Requirements.all_of(req for req in requirements if req not in conflicting)


def format_requests(requests: Resources) -> str:
    """Format requests, omitting the implicit pod slot."""
    amounts = device_resources.summarize(requests)
    shown = {name: amount for name, amount in amounts.items() if (name, amount) != (PODS, 1)}
    return join_limited(
        f"{name} {resources.humanize(name, shown[name], up=True)}" for name in sorted(shown)
    )


def no_instance_type_failure(
    types: Iterable[InstanceType], requirements: Requirements, requests: Resources
) -> FilterFailure:
    """Explain that no type is large enough, or that no large enough one is allowed and
    available.
    """
    large_enough = [it for it in types if resources.fits(requests, it.allocatable)]
    requested = format_requests(requests)
    if not large_enough:
        return FilterFailure(
            Constraint.INSTANCE_TYPE,
            "resources",
            f"no instance type is large enough for {requested}",
        )
    summary = (
        f"of {pluralize(len(large_enough), 'type')} large enough for {requested}, none is available"
    )
    message = f"{summary} with {requirements}"
    return FilterFailure(Constraint.INSTANCE_TYPE, "requirements", message, summary=summary)


def without_type_defaults(template: NodeClaimTemplate) -> NodeClaimTemplate | None:
    """Return the template without the defaults that exclude types, or None if none are excluded."""
    if not template.excluded_types:
        return None
    return msgspec.structs.replace(
        template,
        requirements=Requirements.all_of(
            req
            for req in template.requirements
            if req.key not in template.defaults & INSTANCE_TYPE_KEYS
        ),
        types=template.types + template.excluded_types,
        defaults=template.defaults - INSTANCE_TYPE_KEYS,
        excluded_types=(),
    )


def explain_defaults(
    failures: FilterFailures, template: NodeClaimTemplate, info: PodInfo, residual: FilterFailures
) -> FilterFailures:
    """Return the failures, naming the Provisioner's default requirement wherever it is the cause.

    ``residual`` are the failures that would remain without the default instance type requirements.
    """
    return tuple(_explain_failure(failure, template, info, residual) for failure in failures)


def _explain_failure(
    failure: FilterFailure, template: NodeClaimTemplate, info: PodInfo, residual: FilterFailures
) -> FilterFailure:
    if failure.constraint is Constraint.REQUIREMENTS and failure.subject == names.HOSTNAME:
        return _explain_pinned_pod(info) or failure
    if failure.constraint is Constraint.REQUIREMENTS and failure.subject in template.defaults:
        hint = f"a {template.terms.noun} default: add a requirement to override it"
        return msgspec.structs.replace(failure, message=f"{failure.message} ({hint})")
    if failure.constraint is Constraint.INSTANCE_TYPE:
        return _explain_type_failure(failure, template, info, residual)
    return failure


def _explain_pinned_pod(info: PodInfo) -> FilterFailure | None:
    """Name the volume or selector that ties the pod to existing nodes by their hostname."""
    sources = [(Constraint.VOLUME, v.claim, terms) for v in info.volumes for terms in v.topologies]
    sources.append((Constraint.NODE_AFFINITY, names.HOSTNAME, info.required_terms or ()))
    for constraint, subject, terms in sources:
        expressions = (e for term in terms for e in term.match_expressions)
        hosts = [
            v for e in expressions if (e.key, e.operator) == (names.HOSTNAME, IN) for v in e.values
        ]
        if hosts:
            return FilterFailure(constraint, subject, f"ties the pod to node {format_names(hosts)}")
    if host := info.pod.spec.node_selector.get(names.HOSTNAME):
        message = f"ties the pod to node {host}"
        return FilterFailure(Constraint.NODE_SELECTOR, names.HOSTNAME, message)
    return None


def _explain_type_failure(
    failure: FilterFailure, template: NodeClaimTemplate, info: PodInfo, residual: FilterFailures
) -> FilterFailure:
    """Add the cause to the message, if it is known, in place of the full list of requirements."""
    cause = _explain_excluded_types(template, info, residual)
    if not cause and (blocking := _explain_blocking_requirement(template, info)):
        return msgspec.structs.replace(failure, message=blocking)
    if not cause and (unsatisfied := _explain_claims(template, info)):
        return msgspec.structs.replace(failure, message=unsatisfied)
    cause = cause or _explain_size(template, info)
    if not cause:
        return failure
    return msgspec.structs.replace(
        failure, message=f"{failure.summary or failure.message} ({cause})"
    )


def _explain_excluded_types(
    template: NodeClaimTemplate, info: PodInfo, residual: FilterFailures
) -> str:
    """Name the types that only the defaults exclude, and the fix."""
    excluded = _fitting_types(template.excluded_types, template, info)
    if not excluded or _fitting_types(template.types, template, info):
        return ""
    remedy = f"even with these: {residual[0]}" if residual else _remedy(excluded, template)
    return (
        f"{format_names(tuple(it.name for it in excluded))} would fit, but provisioner "
        f"{template.node_pool} has no instance type requirement and defaults to "
        f"{_format_defaults(template)}: {remedy}"
    )


def _explain_blocking_requirement(template: NodeClaimTemplate, info: PodInfo) -> str:
    """Name the requirement that excludes all types regardless of size.

    Return "" if there is none.
    """
    combined = (template.requirements.intersection(alt) for alt in info.alternatives)
    messages = [explain_requirements(reqs, template.types, template.defaults) for reqs in combined]
    return messages[0] if messages and all(messages) else ""


def _explain_claims(template: NodeClaimTemplate, info: PodInfo) -> str:
    """Name a resource claim that no new node would satisfy, or return ""."""
    for claim in info.pod.spec.resource_claims:
        needed = dict(claim.devices)
        if needed and not any(resources.fits(needed, it.allocatable) for it in template.types):
            return (
                f"no new node is known to satisfy its claim {claim.name}; change the claim, or "
                "allow a suitable type and start one node with such devices, for example with "
                "spec.replicas"
            )
    return ""


def _explain_size(template: NodeClaimTemplate, info: PodInfo) -> str:
    requests = resources.add(template.daemon_overhead, info.requests)
    combined = [template.requirements.intersection(alt) for alt in info.alternatives]
    compatible = [
        it
        for alt in combined
        for it in filter_compatible(template.types, alt)
        if available_offerings(it, alt)
    ]
    return describe_largest_type(compatible, requests)


def _fitting_types(
    types: Iterable[InstanceType], template: NodeClaimTemplate, info: PodInfo
) -> list[InstanceType]:
    requests = resources.add(template.daemon_overhead, info.requests)
    large_enough = [it for it in types if resources.fits(requests, it.allocatable)]
    return [it for it in large_enough if any(is_compatible(it, alt) for alt in info.alternatives)]


def _remedy(types: list[InstanceType], template: NodeClaimTemplate) -> str:
    allowed = template.requirements.get(names.INSTANCE_CATEGORY)
    missing = [category for category in _categories(types) if not allowed.allows(category)]
    if not missing:
        return f"add a requirement on {names.INSTANCE_GENERATION}"
    return f"allow {' or '.join(missing)} with a requirement on {names.INSTANCE_CATEGORY}"


def _format_defaults(template: NodeClaimTemplate) -> str:
    chosen = sorted(template.defaults & INSTANCE_TYPE_KEYS)
    return " and ".join(str(template.requirements.get(key)) for key in chosen)


def _categories(types: list[InstanceType]) -> list[str]:
    categories = {it.labels.get(names.INSTANCE_CATEGORY, "") for it in types}
    return sorted(categories - {""})
