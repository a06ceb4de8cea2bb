"""Explanations of provisioner defaults."""

from __future__ import annotations

from collections.abc import Iterable

import msgspec

from unmoor.engine import blame
from unmoor.engine.refusal import Constraint, FilterFailure, FilterFailures
from unmoor.engine.scene import MachineTemplate
from unmoor.engine.sites import available_offerings, filter_compatible, is_compatible
from unmoor.engine.wish import PodInfo
from unmoor.model import names, resources
from unmoor.model.instance import InstanceType
from unmoor.model.provisioner import INSTANCE_TYPE_KEYS
from unmoor.model.requirement import Requirements
from unmoor.model.resources import PODS, Resources
from unmoor.model.wording import format_names, join_limited, pluralize

NONE_AVAILABLE = " none is to be had"
"""The part of the message that precedes the list of requirements."""


def format_requests(requests: Resources) -> str:
    """Format requests, omitting the implicit pod slot."""
    shown = {name: amount for name, amount in requests.items() if (name, amount) != (PODS, 1)}
    return join_limited(
        f"{name} {resources.humanize(name, shown[name], up=True)}" for name in sorted(shown)
    )


def no_instance_type_failure(
    types: Iterable[InstanceType], requirements: Requirements, requests: Resources
) -> FilterFailure:
    """Return the failure for no remaining type: either size, or requirements and offerings."""
    large_enough = [
        instance_type
        for instance_type in types
        if resources.fits(requests, instance_type.allocatable)
    ]
    requested = format_requests(requests)
    if not large_enough:
        return FilterFailure(
            Constraint.INSTANCE_TYPE, "resources", f"no type has room for {requested}"
        )
    message = (
        f"of {pluralize(len(large_enough), 'type')} with room for {requested}{NONE_AVAILABLE} with "
        f"{requirements}"
    )
    return FilterFailure(Constraint.INSTANCE_TYPE, "requirements", message)


def without_type_defaults(template: MachineTemplate) -> MachineTemplate | None:
    """Return the template without the defaults that exclude types; None if none are excluded."""
    if not template.excluded_types:
        return None
    return msgspec.structs.replace(
        template,
        requirements=Requirements.all_of(
            requirement
            for requirement in template.requirements
            if requirement.key not in template.defaults & INSTANCE_TYPE_KEYS
        ),
        types=template.types + template.excluded_types,
        defaults=template.defaults - INSTANCE_TYPE_KEYS,
        excluded_types=(),
    )


def explain_defaults(
    failures: FilterFailures,
    template: MachineTemplate,
    pod_info: PodInfo,
    remaining_failures: FilterFailures,
) -> FilterFailures:
    """Return the failures, naming the provisioner default wherever one is the cause.

    ``remaining_failures`` are those that would remain without the type defaults.
    """
    return tuple(
        _explain_failure(failure, template, pod_info, remaining_failures) for failure in failures
    )


def _explain_failure(
    failure: FilterFailure,
    template: MachineTemplate,
    pod_info: PodInfo,
    remaining_failures: FilterFailures,
) -> FilterFailure:
    if failure.constraint is Constraint.REQUIREMENTS and failure.subject in template.defaults:
        hint = "that is the default where there is no requirement on it: add one"
    elif failure.constraint is Constraint.INSTANCE_TYPE:
        return _explain_type_failure(failure, template, pod_info, remaining_failures)
    else:
        hint = ""
    if not hint:
        return failure
    return msgspec.structs.replace(failure, message=f"{failure.message} ({hint})")


def _explain_type_failure(
    failure: FilterFailure,
    template: MachineTemplate,
    pod_info: PodInfo,
    remaining_failures: FilterFailures,
) -> FilterFailure:
    """Once the cause is known, the full list of requirements is dropped from the message."""
    cause = _explain_excluded_types(template, pod_info, remaining_failures)
    if not cause and (blocking := _explain_blocking_requirement(template, pod_info)):
        return msgspec.structs.replace(failure, message=blocking)
    cause = cause or _explain_size(template, pod_info)
    if not cause:
        return failure
    head, separator, _ = failure.message.partition(NONE_AVAILABLE)
    return msgspec.structs.replace(failure, message=f"{head}{separator} ({cause})")


def _explain_excluded_types(
    template: MachineTemplate, pod_info: PodInfo, remaining_failures: FilterFailures
) -> str:
    """Name the types that only the defaults exclude, and the fix."""
    excluded = _fitting_types(template.excluded_types, template, pod_info)
    if not excluded or _fitting_types(template.types, template, pod_info):
        return ""
    remedy = (
        f"even with these: {remaining_failures[0]}"
        if remaining_failures
        else _remedy(excluded, template)
    )
    return (
        f"{format_names(tuple(kind.name for kind in excluded))} would do, but provisioner "
        f"{template.provisioner} says nothing of instance types, and by default gets "
        f"{_format_defaults(template)}: {remedy}"
    )


def _explain_blocking_requirement(template: MachineTemplate, pod_info: PodInfo) -> str:
    """Name the requirement that fails at any size; "" if some alternative leaves a type."""
    combined = (
        template.requirements.intersection(alternative) for alternative in pod_info.alternatives
    )
    messages = [
        blame.explain_requirements(requirements, template.types, template.defaults)
        for requirements in combined
    ]
    return messages[0] if messages and all(messages) else ""


def _explain_size(template: MachineTemplate, pod_info: PodInfo) -> str:
    """Describe the largest type that satisfies the pod's requirements."""
    requests = resources.add(template.daemon_overhead, pod_info.requests)
    combined = [
        template.requirements.intersection(alternative) for alternative in pod_info.alternatives
    ]
    compatible = [
        instance_type
        for alternative in combined
        for instance_type in filter_compatible(template.types, alternative)
        if available_offerings(instance_type, alternative)
    ]
    return blame.describe_largest_type(compatible, requests)


def _fitting_types(
    types: Iterable[InstanceType], template: MachineTemplate, pod_info: PodInfo
) -> list[InstanceType]:
    """Return the types that fit the pod and satisfy its requirements."""
    requests = resources.add(template.daemon_overhead, pod_info.requests)
    large_enough = [
        instance_type
        for instance_type in types
        if resources.fits(requests, instance_type.allocatable)
    ]
    return [
        instance_type
        for instance_type in large_enough
        if any(is_compatible(instance_type, alternative) for alternative in pod_info.alternatives)
    ]


def _remedy(types: list[InstanceType], template: MachineTemplate) -> str:
    allowed = template.requirements.get(names.INSTANCE_CATEGORY)
    missing = [category for category in _categories(types) if not allowed.allows(category)]
    if not missing:
        return f"add a requirement on {names.INSTANCE_GENERATION}"
    return f"allow {' or '.join(missing)} by a requirement on {names.INSTANCE_CATEGORY}"


def _format_defaults(template: MachineTemplate) -> str:
    chosen = sorted(template.defaults & INSTANCE_TYPE_KEYS)
    return " and ".join(str(template.requirements.get(key)) for key in chosen)


def _categories(types: list[InstanceType]) -> list[str]:
    categories = {instance_type.labels.get(names.INSTANCE_CATEGORY, "") for instance_type in types}
    return sorted(categories - {""})
