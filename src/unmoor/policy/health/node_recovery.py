"""Tells a node's failure or recovery from the changes of its Ready condition while it starts.

Only Ready counts, since a health agent gives its conditions a new time whenever it starts.
"""

from datetime import datetime

from unmoor.model.core.node import Node
from unmoor.model.karpenter.node_claim import CLAIM_INITIALIZED
from unmoor.model.moment import MINUTE, Moment, add_seconds
from unmoor.model.state.snapshot import View

MIN_STARTUP_S = 1 * MINUTE
"""A node this young is still starting, whatever the clock that dated its NodeClaim says."""
CLOCK_SKEW_S = 30.0
"""A node's first Ready time is from its own clock, so it may seem later than its initialization."""


def has_started(view: View, node: Node, at: datetime) -> bool:
    """Return whether the node had finished starting at this time.

    Its NodeClaim records that. A node without one is given the time that it may take to register.
    """
    if (claim := view.node_claim_for_node(node)) is not None:
        started_at, margin_s = claim.since(CLAIM_INITIALIZED), CLOCK_SKEW_S
    else:
        started_at = node.metadata.creation_timestamp
        margin_s = view.settings.timing.registration_timeout_s
    return started_at is not None and at > add_seconds(started_at, margin_s)


def get_recovery_time(view: View, node: Node, within_s: float, moment: Moment) -> datetime | None:
    """Return when a Ready node became Ready again, if that was less than ``within_s`` ago."""
    at = node.ready_changed_at
    if at is None or not moment.is_recent(at, within_s):
        return None
    is_first = at <= add_seconds(node.created_at, MIN_STARTUP_S)
    return at if not is_first and has_started(view, node, at) else None
