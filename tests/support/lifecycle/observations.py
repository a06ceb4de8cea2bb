"""The observations that in-memory effects leave in the view."""

from typing import Any

from unmoor.model.state.observations import QueryKind
from unmoor.steps.effects import AssumeConditions, MarkUnavailable, Nominate, Publish, RecordRanks


def recorded_observations(
    effect: Nominate | Publish | MarkUnavailable | AssumeConditions | RecordRanks,
) -> list[tuple[QueryKind, str, Any]]:
    """Return (query kind, subject, result) for each observation."""
    match effect:
        case Nominate():
            return [
                (QueryKind.NOMINATION, target, pods) for target, pods in effect.nominations.items()
            ]
        case MarkUnavailable():
            return [(effect.kind, effect.subject, effect.count)]
        case RecordRanks():
            return [(QueryKind.RANKS, "all", effect.ranks)]
        case AssumeConditions():
            return [(QueryKind.ASSUMED_CONDITIONS, effect.node_claim.uid, effect.conditions)]
        case Publish():
            return []
