"""Says whether the drifted nodes of a pool will be gone by their deadlines.

The estimate of a rollout runs the rounds forwards from now, and ``holds.deadline_schedule`` runs
them backwards from the deadline. Both take the length of a round from the latter. A deadline is
therefore reachable if the rounds are early enough without the protections that give way to it.
"""

from collections.abc import Mapping
from datetime import datetime
from typing import NamedTuple

from unmoor.drain.deadlines import rollout_deadline
from unmoor.model.moment import add_seconds
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.forecast.estimate import RolloutEstimate


class DeadlineForecast(NamedTuple):
    """The deadline of each node that remains, and the ``late`` nodes, the most urgent first."""

    deadlines: Mapping[str, datetime]
    late: tuple[str, ...]

    @property
    def at(self) -> datetime:
        """The first deadline that is missed, or else the last one."""
        return self.deadlines[self.late[0]] if self.late else max(self.deadlines.values())


def forecast(
    ctx: DisruptionContext, estimate: RolloutEstimate, margin: float = 1.0
) -> DeadlineForecast | None:
    """Return None if no node has a deadline. ``margin`` multiplies the time that the nodes need."""
    view, now = ctx.view, ctx.moment.wall
    deadlines = {
        node.name: at
        for node in filter(None, map(view.node, (*estimate.turns, *estimate.blocked)))
        if (at := rollout_deadline.get_deadline(view, node))
        if node.is_initialized or node.name in ctx.candidate_cache.candidates
        if not node.is_deleting or ctx.candidate_cache.get_counted_pods(node.name)
    }

    def is_late(name: str) -> bool:
        turn = estimate.turns.get(name)
        return turn is None or add_seconds(now, margin * turn.end_s) > deadlines[name]

    late = sorted(filter(is_late, deadlines), key=lambda name: (deadlines[name], name))
    return DeadlineForecast(deadlines, tuple(late)) if deadlines else None
