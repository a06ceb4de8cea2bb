"""Gives a hold the time at which a rollout's deadline ends it, from ``deadline_schedule``."""

from msgspec.structs import replace

from unmoor.model import names
from unmoor.model.core.node import Node
from unmoor.model.message import join_clauses
from unmoor.model.moment import HOUR, Moment, rfc3339
from unmoor.model.state.snapshot import View
from unmoor.policy.holds.deadline_schedule import get_give_way_time
from unmoor.steps.verdict import Hold, Verdict

GIVES_WAY_AT = "givesWayAt"
"""The evidence key for the time at which a rollout's deadline ends a hold."""


def add_end(view: View, node: Node, hold: Hold, moment: Moment) -> Hold:
    """Return the hold with the time at which the node's deadline ends it, or why it does not."""
    if never := hold.outlasts_deadline:
        note = f"{names.ROLLOUT_DEADLINE} does not end this wait, because {never}"
        return replace(hold, note=join_clauses(hold.note, note))
    at = get_give_way_time(view, node, moment)
    if at is None or (hold.until and hold.until <= at):
        return hold
    # Once due, the time follows the clock, so naming it would change the message in each pass.
    when = "now" if at <= moment.wall else f"by {rfc3339(at)}"
    return replace(
        hold,
        until=at,
        evidence={**hold.evidence, "until": rfc3339(at), GIVES_WAY_AT: rfc3339(at)},
        note=f"the wait ends {when} ({names.ROLLOUT_DEADLINE})",
    )


def gives_way_soon(verdict: Verdict, moment: Moment) -> bool:
    """Pods should avoid the verdict's node, since they would soon have to move again."""
    at = verdict.hold.until if verdict.hold and GIVES_WAY_AT in verdict.evidence else None
    return at is not None and at <= moment.plus(HOUR)
