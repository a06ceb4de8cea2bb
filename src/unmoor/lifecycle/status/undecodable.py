"""Reports unmoor's own objects that cannot be decoded, and the fields that it ignores in others.

An older or looser CRD may have admitted a value of the wrong type. The view keeps the last
decodable version of such an object, if any, and everything else continues.
"""

from collections.abc import Iterator
from itertools import islice
from typing import Any

from unmoor.model.karpenter.api import KarpenterApi
from unmoor.model.karpenter.ignored_fields import (
    describe_ignored_values,
    describe_unknown_fields,
    describe_unsupported_fields,
)
from unmoor.model.kinds import (
    DISRUPTIONS,
    NODE_CLAIMS,
    NODE_CLASSES,
    NODE_OVERLAYS,
    NODE_POOLS,
    Resource,
    object_ref,
    served_as,
)
from unmoor.model.moment import Moment
from unmoor.model.state.modes import get_mode
from unmoor.model.state.snapshot import View
from unmoor.steps.step import Step, report_step
from unmoor.steps.verdict import Method, Reason, Verdict

REPORTED_KINDS: tuple[Resource[Any], ...] = (DISRUPTIONS, NODE_CLAIMS, NODE_POOLS, NODE_OVERLAYS)
"""Built-in kinds are omitted: their owners would not look for unmoor's events."""
V1_KINDS: tuple[Resource[Any], ...] = (NODE_POOLS, NODE_CLASSES, NODE_OVERLAYS, NODE_CLAIMS)
MAX_EVENTS_PER_STEP = 20


def reconcile(view: View, key: str, memory: None, moment: Moment) -> Step[Any]:
    del key, memory, moment
    verdicts = tuple(
        _warning(served_as(resource.kind, view.identity.api), name, problem)
        for resource in REPORTED_KINDS
        for (_, name), problem in sorted(view.decode_errors(resource).items())
    )[:MAX_EVENTS_PER_STEP]
    return report_step(*verdicts, *islice(_find_ignored(view), MAX_EVENTS_PER_STEP))


def _find_ignored(view: View) -> Iterator[Verdict]:
    """Yield a warning for each ignored field. Of many NodeClaims with one, the first is named."""
    if view.identity.api is not KarpenterApi.V1:
        return
    launches_instances = get_mode(view.identity).launches_instances
    for resource in V1_KINDS:
        seen: set[str] = set()
        for obj in view.sorted(resource):
            # If unmoor launches the nodes itself, it refuses a class with unsupported fields.
            unsupported = () if launches_instances else describe_unsupported_fields(obj)
            unknown = describe_unknown_fields(obj)
            for problem in (*unknown, *describe_ignored_values(obj), *unsupported):
                if resource is NODE_CLAIMS and problem in seen:
                    continue
                seen.add(problem)
                yield Verdict(
                    subject=object_ref(obj),
                    method=Method.LIFECYCLE,
                    reason=Reason.INVALID,
                    message=f"{object_ref(obj)}: {problem}",
                    event="FieldIgnored",
                    is_warning=True,
                    is_blocking=False,
                )


def _warning(resource: Resource[Any], name: str, problem: str) -> Verdict:
    ref = resource.ref(name)
    return Verdict(
        subject=ref,
        method=Method.LIFECYCLE,
        reason=Reason.INVALID,
        message=(
            f'{ref} cannot be decoded: {problem}; it is ignored until the field matches "kubectl '
            f'explain {resource.plural} --recursive"'
        ),
        event="Invalid",
        is_warning=True,
    )
