"""Checks that the instance types of a new NodeClaim offer ``minValues`` values of a label."""

from collections.abc import Iterable, Sequence

from unmoor.engine.reasons import Constraint, FilterFailure
from unmoor.engine.scheduling.instance_selection import MAX_INSTANCE_TYPES, is_exotic
from unmoor.engine.scheduling.nodes import OFFERING_KEYS, label_values
from unmoor.model import names
from unmoor.model.cloudprovider.types import InstanceType
from unmoor.model.formatting import pluralize

MinValues = tuple[tuple[str, int], ...]
"""Label keys, each with its minimum number of values."""


def get_label_values(types: Iterable[InstanceType], key: str) -> set[str]:
    """Return the values that a label has among the available offerings of these types."""
    if key == names.INSTANCE_TYPE:
        return {instance_type.name for instance_type in types}
    if key not in OFFERING_KEYS:
        return {instance_type.labels[key] for instance_type in types if key in instance_type.labels}
    offerings = (
        offering
        for instance_type in types
        for offering in instance_type.offerings
        if offering.is_available
    )
    return set(label_values(key, offerings))


def check_min_values(minimums: MinValues, types: Sequence[InstanceType]) -> FilterFailure | None:
    """Return a failure if those of the types that a launch would request offer too few values."""
    requested = [it for it in types if not is_exotic(it)] or types
    for key, minimum in minimums:
        if (count := len(get_label_values(requested, key))) < minimum:
            message = (
                f"the instance types that fit have {pluralize(count, 'value')} of {key}; "
                f"minValues is {minimum}"
            )
            return FilterFailure(Constraint.REQUIREMENTS, key, message)
    return None


def select_for_launch(minimums: MinValues, ranked: Sequence[InstanceType]) -> tuple[str, ...]:
    """Cut the types to the size of a launch request, keeping the first that meet the minimums."""
    needed: dict[str, None] = {}
    for key, minimum in minimums:
        values: set[str] = set()
        for it in ranked:
            if len(values) < minimum and (new := get_label_values((it,), key) - values):
                values |= new
                needed[it.name] = None
    kept = set([*(needed | dict.fromkeys(it.name for it in ranked))][:MAX_INSTANCE_TYPES])
    return tuple(it.name for it in ranked if it.name in kept)
