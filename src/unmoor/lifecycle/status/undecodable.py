"""Reports unmoor's own objects that cannot be decoded.

An older or looser CRD may have admitted a value of the wrong type. The view keeps the last
decodable version of such an object, if any, and everything else continues.
"""

from __future__ import annotations

from typing import Any

from unmoor.lifecycle.step import Step, report_step
from unmoor.model.kinds import DISRUPTIONS, NODE_CLAIMS, NODE_POOLS, Resource, served_as
from unmoor.model.moment import Moment
from unmoor.model.state.snapshot import View
from unmoor.policy.verdict import Method, Reason, Verdict

REPORTED_KINDS: tuple[Resource[Any], ...] = (DISRUPTIONS, NODE_CLAIMS, NODE_POOLS)
"""Built-in kinds are omitted: their owners would not look for unmoor's events."""
MAX_EVENTS_PER_STEP = 20


def reconcile(view: View, key: str, memory: None, moment: Moment) -> Step[Any]:
    del key, memory, moment
    verdicts = tuple(
        _warning(served_as(resource.kind, view.identity.api), name, problem)
        for resource in REPORTED_KINDS
        for (_, name), problem in sorted(view.decode_errors(resource).items())
    )[:MAX_EVENTS_PER_STEP]
    return report_step(*verdicts)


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
