"""Describes partial drains in the same words in every report."""

from collections.abc import Iterable

from unmoor.analysis.plan.schema import PlanPartialDrain
from unmoor.model.disruption import Disruption
from unmoor.model.formatting import format_names


def list_recorded(command: Disruption) -> tuple[PlanPartialDrain, ...]:
    """Return the partial drains that the command has not dropped, in the format of a plan."""
    return tuple(
        PlanPartialDrain(drain.node.name, drain.node, tuple(drain.pods), drain.room_for)
        for drain in command.spec.partial_drains
        if drain.node.name not in command.status.excluded
    )


def describe_partial_drain(node: str, pods: Iterable[str], room_for: Iterable[str]) -> str:
    purpose = format_names([*room_for]) or "other pods"
    return f"evicts {format_names([*pods])} from {node}, which stays, to make room for {purpose}"
